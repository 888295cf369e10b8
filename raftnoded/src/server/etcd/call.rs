//! One call of a client that has logged in: its deadline, and its ways to the service.

use std::{pin::pin, sync::Arc, time::Duration};

use axum::{http::HeaderMap, response::Response};
use common::{
    Error,
    protocol::{
        Command, Outcome,
        etcd::{Action, Answer, Page, Reply, Txn, Write},
    },
    types::{Consistency, Revision},
};
use hyper::body::Incoming;
use raftnoded_base::limits::max_etcd_request;
use tokio::time::Instant;

use super::{
    connection::{Charge, Connection},
    encoding::{Encoding, Message},
    messages::{Done, Header},
    requests::{self, Requests},
    routes::Route,
    status::{self, Status},
    waiting::Waiting,
};
use crate::{
    server::MAX_TIMEOUT,
    service::{
        self, Dismissal, Identity, Service, Stay, Unfit,
        budget::{Account, Purpose, Reserved, size},
        etcd::Watches,
    },
};

/// The longest wait for a leader in a fast cluster, as in etcd. The client then tries another member.
const LEADER_TIMEOUT: Duration = Duration::from_secs(7);

/// The longest deadline that is used. It must fit in an instant.
const FAR: Duration = Duration::from_secs(365 * 24 * 3600);

/// A larger request is decoded on another thread.
const INLINE_BYTES: usize = 64 << 10;

/// The memory of an open stream, with its buffer for a client that reads slowly.
const STREAM_BYTES: usize = 16 << 10;

#[derive(Clone)]
pub(super) struct Call {
    pub(super) connection: Arc<Connection>,
    pub(super) encoding: Encoding,
    sender: Identity,
    pub(super) namespace: String,
    pub(super) waiting: Waiting,
}

/// Parses the header `grpc-timeout`: up to eight digits, and a unit.
pub(super) fn parse_timeout(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "H" => Duration::from_secs(3600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    Some(unit.saturating_mul(number.parse().ok()?).min(FAR))
}

impl Call {
    pub(super) async fn start(
        connection: Arc<Connection>,
        (route, encoding): (Route, Encoding),
        headers: &HeaderMap,
    ) -> Result<Self, Status> {
        let timeout = headers.get("grpc-timeout");
        let timeout = timeout.and_then(|it| parse_timeout(it.to_str().ok()?));
        let needs_leader = headers.get(match encoding {
            Encoding::Grpc => "hasleader",
            Encoding::Json => "grpc-metadata-hasleader",
        });
        let needs_leader = needs_leader.is_some_and(|it| it == "true");

        let (sender, namespace) = connection.log_in(headers).await?;

        let service = connection.service();
        let waiting = Waiting {
            service: Arc::clone(service),
            stay: Stay::until(timeout.map(|it| Instant::now().into_std() + it)),
            reports_no_leader: match route {
                // The library for Go always asks for a leader here, and that error would end its keep-alive
                // permanently.
                Route::KeepAlive => false,
                // A stream that started at a fit member should move to another one first. That member reports the error
                // if no member has a leader.
                Route::Watch | Route::Observe => {
                    needs_leader && service.fitness().unfit().is_some()
                }
                _ => true,
            },
        };

        // A client that asks for a leader would rather get an error than wait at a member without one. The call waits
        // only if the member is still starting.
        match needs_leader.then(|| service.fitness().unfit()).flatten() {
            Some(_) if service.is_in_contact() => {}
            // Boxed to keep the request's future small.
            Some(Unfit::Starting) => Box::pin(waiting.wait(service.fitness().fit())).await?,
            Some(unfit) => return Err(waiting.status(Dismissal::Unfit(unfit))),
            None => {}
        }

        Ok(Self {
            connection,
            encoding,
            sender,
            namespace,
            waiting,
        })
    }

    /// Returns the same call for work that continues after the client has left.
    pub(super) fn without_deadline(&self) -> Self {
        let mut call = self.clone();
        call.waiting.stay.deadline = None;
        call
    }

    pub(super) fn service(&self) -> &Arc<Service> {
        self.connection.service()
    }

    pub(super) fn account(&self) -> &Account {
        &self.connection.peer.account
    }

    pub(super) fn sender(&self) -> Identity {
        self.sender
    }

    /// Returns until when a request that starts now may wait for memory, or read.
    pub(super) fn deadline(&self) -> Instant {
        let latest = Instant::now() + MAX_TIMEOUT;
        let own = self.waiting.stay.deadline;
        own.map_or(latest, |own| latest.min(own.into()))
    }

    /// Returns how long a request that starts now may wait for the cluster.
    fn patience(&self) -> Duration {
        let left = self.deadline().saturating_duration_since(Instant::now());
        left.min(LEADER_TIMEOUT + 3 * self.service().allowance())
    }

    /// Returns the context of a read that starts now.
    pub(super) fn context(&self) -> service::Call {
        service::Call::new(self.sender, self.patience())
    }

    pub(super) fn header(&self, revision: Revision) -> Option<Header> {
        Some(self.service().etcd_header(revision).into())
    }

    /// Returns the header for a response that depends on no revision.
    pub(super) fn latest_header(&self) -> Option<Header> {
        self.header(self.service().etcd_revision())
    }

    /// Reads the only request of a call, and converts it. Its memory must stay until the call ends.
    ///
    /// A message of many empty parts takes 50 times its size. So `convert` must refuse such a one.
    pub(super) async fn receive<M: Message, T: Send + 'static>(
        &self,
        body: Incoming,
        convert: fn(M) -> Result<T, Status>,
    ) -> Result<(T, Reserved), Status> {
        let limit = max_etcd_request(self.service().bounds().max_value_bytes);
        let (encoding, connection) = (self.encoding, &*self.connection);
        let (bytes, memory) =
            requests::whole(body, (encoding, limit), connection, self.deadline()).await?;
        let is_small = bytes.len() <= INLINE_BYTES;
        let decode = move || convert(encoding.decode(bytes, limit)?);
        let request = match is_small {
            true => decode(),
            // Boxed to keep the request's future small.
            false => Box::pin(self.account().decode(decode)).await?,
        };
        Ok((request?, memory))
    }

    /// Reads the only request of a call, which has no lists.
    pub(super) async fn receive_plain<M: Message>(
        &self,
        body: Incoming,
    ) -> Result<(M, Reserved), Status> {
        self.receive(body, Ok).await
    }

    /// Counts a call that stays open for as long as the client likes, and keeps `bytes` of its request.
    pub(super) fn charge_stream(&self, bytes: usize) -> Result<Charge, Status> {
        self.connection.charge(STREAM_BYTES + bytes)
    }

    /// Starts to read the requests of a stream.
    pub(super) fn requests(&self, body: Incoming) -> Requests {
        Requests::new(body, self.encoding)
    }

    /// Returns a set of watches for this call.
    pub(super) fn watches(&self) -> Result<Watches, Error> {
        let tenant = (self.sender, &*self.namespace);
        self.service().etcd_watches(tenant, self.account())
    }

    /// Applies a command. Returns its reply, and the memory to send it.
    pub(super) async fn write(&self, action: Action) -> Result<(Reply, Reserved), Status> {
        let namespace = self.namespace.clone();
        let command = Command::Etcd(Write { namespace, action });
        let (account, service) = (self.account(), self.service());
        let results = service
            .reserve_results(account, &command, self.deadline())
            .await?;
        let client = self.connection.gateway.client(self.sender);
        let reply = match client.with_timeout(self.patience()).apply(&command).await? {
            Outcome::Etcd(reply) => reply,
            Outcome::Deleted(deleted) => Reply {
                revision: deleted.revision,
                answers: vec![Answer::Deleted(Page {
                    count: deleted.deleted,
                    ..Page::default()
                })],
            },
            _ => return Err(mismatch()),
        };
        // The write cannot run again, so this waits without a deadline.
        let bytes = size::of_etcd(&reply) * self.encoding.growth();
        let memory = account.reserve(Purpose::Replies, bytes).await;
        drop(results);
        Ok((reply, memory))
    }

    /// Runs a transaction. One without writes is a read, and is not in the log.
    pub(super) async fn run(
        &self,
        txn: Txn,
        consistency: Consistency,
    ) -> Result<(Reply, Reserved), Status> {
        let _memory = self.service().admit_etcd(self.account(), &txn)?;
        if !txn.only_reads() {
            return self.write(Action::Txn(txn)).await;
        }
        let (context, request) = (self.context(), (self.namespace.clone(), txn));
        let times = (&context, self.deadline().into_std());
        let memory = (self.account(), self.encoding.growth());
        let (service, is_stale) = (self.service(), consistency.is_stale());
        // A client cannot tell that a reply is old if the member has the current term.
        let consistency = match is_stale.then(|| service.fitness().unfit()).flatten() {
            Some(Unfit::Starting | Unfit::Behind) => Consistency::Linearizable,
            _ => consistency,
        };
        let reading = pin!(service.read_etcd(times, request, consistency, memory));
        Ok(match consistency.is_stale() && !service.is_in_contact() {
            // It needs no leader.
            true => reading.await?,
            false => self.waiting.wait(reading).await??,
        })
    }

    /// Returns the response with a message, for which memory is reserved if it is large.
    pub(super) async fn send(
        &self,
        message: impl Message,
        memory: Reserved,
    ) -> Result<Response, Status> {
        let (encoding, size) = (self.encoding, message.encoded_len());
        let encode = move || encoding.encode(&message, false);
        Ok(encoding.respond(self.account().compute(size, encode).await?, memory))
    }

    /// Returns the response with a small message.
    pub(super) fn reply(&self, message: &impl Message) -> Response {
        self.encoding.reply(message)
    }

    /// Returns the response that has only a header.
    pub(super) fn done(&self, revision: Revision) -> Response {
        let header = self.header(revision);
        self.reply(&Done { header })
    }
}

/// Returns the error for an answer that does not belong to its request.
pub(super) fn mismatch() -> Status {
    Status::own(
        status::Code::Internal,
        "the reply belongs to another request",
    )
}
