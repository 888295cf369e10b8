//! Tests [`Client::embedded`].

use futures::future::BoxFuture;
use tarpc::{client::RpcError, context::Context};

use super::*;
use crate::{
    transport::LATEST_PROTOCOL,
    types::{Consistency, Get, GetReply, Query, QueryReply},
};

/// A member in this process.
struct Inside {
    /// Its port, which the client must not use.
    port: Played,
    leader: Leader,
    /// The puts and gets so far, each with `follow_leader`.
    calls: Mutex<Vec<(bool, String)>>,
}

impl Inside {
    /// Creates member 1 and its client. The member leads, unless it gets another `leader`.
    async fn start(leader: Option<&Played>) -> (Arc<Self>, Client) {
        let port = Played::start(1, Greeting::Busy, Behaviour::HangUp).await;
        let member = Arc::new(Self {
            leader: leader.unwrap_or(&port).leader.clone(),
            port,
            calls: Mutex::default(),
        });
        (
            Arc::clone(&member),
            Client::embedded(member, TEST_TIMEOUT, None),
        )
    }
}

impl EmbeddedMember for Inside {
    fn address(&self) -> &str {
        &self.port.leader.address
    }

    fn welcome(&self) -> Welcome {
        Welcome {
            protocol: LATEST_PROTOCOL,
            cluster_id: String::new(),
            node_id: 1,
            leader: Some(self.leader.clone()),
            members: Vec::new(),
            max_request_bytes: 5_000,
            lineage: None,
        }
    }

    fn call(
        &self,
        follow_leader: bool,
        _: Context,
        request: DataRequest,
    ) -> BoxFuture<'_, Result<DataResponse, RpcError>> {
        let note = |call| self.calls.lock().push((follow_leader, call));
        let response = match request {
            DataRequest::Greet { .. } => DataResponse::Greet(Ok(self.welcome())),
            DataRequest::Write { command, .. } => DataResponse::Write(Ok(match command {
                Command::OpenSession(_) => Outcome::Session(100),
                Command::Put(put) => {
                    note(format!("put {:?} {:?}", put.key, put.value));
                    Outcome::Put(PutReply {
                        revision: 7,
                        version: 1,
                        namespace_created: false,
                        previous: None,
                    })
                }
                other => panic!("{other:?}"),
            })),
            DataRequest::Read {
                query: Query::Get(get),
                ..
            } => {
                note(format!("get {:?}", get.key));
                if get.key == "void" {
                    return Box::pin(std::future::pending());
                }
                DataResponse::Read(Ok(QueryReply::Entry(GetReply {
                    entry: None,
                    revision: 8,
                    staleness: None,
                })))
            }
            other => panic!("{other:?}"),
        };
        Box::pin(async { Ok(response) })
    }
}

async fn get(client: &Client, key: &'static str) -> Result<u64, Error> {
    let reply = client.read(Get::new("default", key), Consistency::Linearizable);
    reply.await.map(|reply| reply.revision)
}

#[tokio::test]
async fn the_member_is_called_without_a_connection() {
    let (member, client) = Inside::start(None).await;
    assert_eq!(client.write(put("k")).await.unwrap().revision, 7);
    assert_eq!(get(&client, "k").await, Ok(8));
    let calls = [r#"put b"k" b"value""#, r#"get b"k""#].map(|call| (true, call.to_owned()));
    assert_eq!(*member.calls.lock(), calls);
    assert_eq!(member.port.greeted(), 0);
}

#[tokio::test]
async fn another_leader_is_reached_over_the_network() {
    let leader = Played::start(2, Greeting::Leads, Behaviour::Done).await;
    let (member, client) = Inside::start(Some(&leader)).await;
    assert_eq!(client.write(put("k")).await.unwrap().revision, 2);
    assert_eq!(*member.calls.lock(), []);
    assert_eq!(member.port.greeted(), 0);
}

#[tokio::test]
async fn a_call_that_hangs_ends_at_the_timeout() {
    let (_, client) = Inside::start(None).await;
    let hasty = client.with_timeout(Duration::from_millis(50));
    let late = get(&hasty, "void").await;
    assert!(
        matches!(late, Err(Error::DeadlineExceeded { .. })),
        "{late:?}"
    );
    assert_eq!(get(&client, "k").await, Ok(8));
}
