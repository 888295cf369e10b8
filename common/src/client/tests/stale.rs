//! Tests stale reads with a maximum age.

use super::*;
use crate::types::{Consistency, Get, GetReply, QueryReply, Staleness};

const MAX_AGE: Duration = Duration::from_millis(10);

/// Returns the reply of a member to a get. The revision is its id.
pub(super) fn reply(me: &Leader, script: &Mutex<Script>) -> Result<QueryReply, Error> {
    let mut script = script.lock();
    script.requests += 1;
    match &script.behaviour {
        Behaviour::Error(error) => Err(error.clone()),
        _ => Ok(QueryReply::Entry(GetReply {
            entry: None,
            revision: me.id,
            staleness: Some(Staleness {
                applied: me.id,
                age: Some(Duration::ZERO),
            }),
        })),
    }
}

fn too_stale() -> Behaviour {
    Behaviour::Error(Error::TooStale {
        age: None,
        max_age: MAX_AGE,
    })
}

async fn read(client: &Client) -> Result<u64, Error> {
    let consistency = Consistency::Stale {
        max_age: Some(MAX_AGE),
    };
    let reply = client.read(Get::new("default", "k"), consistency).await;
    reply.map(|reply| reply.revision)
}

#[tokio::test]
async fn a_member_that_is_too_old_is_skipped() {
    let old = Played::start(1, Greeting::Follows(None), too_stale()).await;
    let older = Played::start(2, Greeting::Follows(None), too_stale()).await;
    let young = Played::start(3, Greeting::Follows(None), Behaviour::Done).await;
    let client = Client::new(config([&old, &older, &young]));
    assert_eq!(read(&client).await, Ok(3));
    assert_eq!((old.requests(), older.requests()), (1, 1));
    // The next read starts at the member that replied.
    assert_eq!(read(&client).await, Ok(3));
    assert_eq!((old.requests(), older.requests()), (1, 1));
}

#[tokio::test]
async fn if_all_members_are_too_old_the_client_tries_until_its_timeout() {
    let members = [
        Played::start(1, Greeting::Follows(None), too_stale()).await,
        Played::start(2, Greeting::Follows(None), too_stale()).await,
    ];
    let mut config = config(&members);
    config.timeout = Duration::from_millis(600);
    let client = Client::new(config);
    let refused = read(&client).await;
    assert!(
        matches!(refused, Err(Error::TooStale { .. })),
        "{refused:?}"
    );
    let asked = members.each_ref().map(Played::requests);
    assert!(asked[0] > 1 && asked[1] > 1, "{asked:?}");
    // The client pauses after it has tried all members.
    assert!(asked[0] + asked[1] < 100, "{asked:?}");
    // A running request finds a member that has caught up.
    let waiting = tokio::spawn({
        let client = client.with_timeout(TEST_TIMEOUT);
        async move { read(&client).await }
    });
    members[1].becomes(Greeting::Follows(None), Behaviour::Done);
    assert_eq!(waiting.await.unwrap(), Ok(2));
}

#[tokio::test]
async fn a_leader_that_is_too_old_is_skipped() {
    let leader = Played::start(1, Greeting::Leads, too_stale()).await;
    let other = Played::start(2, Greeting::Follows(None), Behaviour::Done).await;
    let client = Client::new(config([&leader, &other]));
    assert_eq!(read(&client).await, Ok(2));
    assert_eq!(leader.requests(), 1);
}
