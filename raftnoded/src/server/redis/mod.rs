//! The Redis protocol. Clients of Redis can use the cluster, and no acknowledged write is lost.
//!
//! - [`request`] and [`reply`]: the bytes of the protocol.
//! - [`commands`]: one function for each command.
//! - [`session`]: the state of a connection, with its transaction.
//! - [`pipeline`]: runs the commands of all connections together.
//!
//! A connection reads all complete commands, runs them, and sends the replies. What arrives in between is
//! the next batch, so batches grow with the load.
//!
//! # Caveats
//!
//! - A database is a namespace: `--redis-databases` names the first ones.
//! - A hash is a JSON object of strings, which HTTP and `raftctl` read and write.
//! - If the member that has the connection dies, the client does not know whether its last command ran.

mod commands;
mod expiry;
mod pipeline;
mod reply;
mod request;
mod session;

use std::{
    collections::VecDeque,
    future::pending,
    io,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use common::{
    Client, Error, Rejection,
    token::{InvalidToken, Token},
    transport::{MAX_HANDSHAKE_BYTES, Socket},
    types::{Comparison, Entry, Get, Run, RunReply, Step, StepResult, Target},
};
use futures::{TryStreamExt, future::poll_immediate};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{Gateway, rpc::HELLO_TIMEOUT};
use crate::{
    connections::{Capacity, PendingLogin},
    service::{Caller, Identity, Protocol},
};
use commands::{Answer, Cursors, Pattern, Planned, Results, Scan, Unbatched};
use pipeline::{Pipeline, only_read};
use reply::{Reply, Version};
use request::{Malformed, Parser, Request};
use session::{Session, Transaction};

/// How long a command may take, for example while there is no leader.
const TIMEOUT: Duration = Duration::from_secs(5);

/// How long a client may pause within a command, and while it receives replies.
const PAUSE: Duration = Duration::from_secs(30);

/// The maximum number of commands in a batch.
const MAX_BATCH: usize = 1000;

/// A batch is complete when its commands have this size.
const MAX_BATCH_BYTES: usize = 256 * 1024;

/// The maximum number of keys that a connection reads at once.
const MAX_READS: usize = 64;

/// Replies are sent when they have this size.
const MAX_REPLY_BYTES: usize = 1 << 20;

/// The maximum size of the keys or values in the reply to one command.
const MAX_COMMAND_BYTES: usize = 64 << 20;

/// Runs the commands of connections with the same rights.
pub(super) struct Backend {
    pub(super) client: Client,
    pipeline: Pipeline,
}

impl Backend {
    pub(super) fn new(client: Client) -> Arc<Self> {
        let client = client.with_timeout(TIMEOUT);
        Arc::new(Self {
            pipeline: Pipeline::new(&client),
            client,
        })
    }
}

/// Serves connections.
pub(super) struct Server {
    gateway: Arc<Gateway>,
    cursors: Cursors,
    /// The namespaces of the databases 0, 1, 2, ...
    databases: Arc<[String]>,
    last_id: AtomicI64,
}

impl Server {
    pub(super) fn new(gateway: Arc<Gateway>, databases: Vec<String>) -> Self {
        Self {
            gateway,
            cursors: Cursors::new(),
            databases: databases.into(),
            last_id: AtomicI64::new(0),
        }
    }

    /// Serves one connection until it ends, or until `stopping` is cancelled and the commands that were
    /// read have their replies.
    pub(super) async fn serve(
        &self,
        mut socket: Socket,
        capacity: Capacity,
        pending_login: PendingLogin,
        stopping: CancellationToken,
    ) -> io::Result<()> {
        if capacity == Capacity::Exceeded {
            socket
                .write_all(b"-ERR max number of clients reached\r\n")
                .await?;
            return socket.shutdown().await;
        }
        let id = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
        let mut connection = Connection {
            server: self,
            caller: Caller::new(&socket, Protocol::Redis),
            sender: Identity::Cluster,
            backend: self.gateway.backend(Identity::Cluster),
            pending_login: self.gateway.service.keys().map(|_| pending_login),
            socket,
            session: Session::new(&self.gateway, &self.databases, id),
            output: BytesMut::new(),
        };
        let ended = connection.serve_requests(stopping).await;
        connection.flush().await?;
        connection.socket.shutdown().await?;
        ended
    }

    async fn scan(&self, client: &Client, scan: Scan) -> Result<Reply, Reply> {
        let namespace = client.namespace(scan.namespace);
        let mut list = namespace.list(scan.pattern.prefix()).limit(scan.count);
        if scan.kind.is_none() {
            list = list.keys_only();
        }
        if scan.cursor != 0 {
            // Starting again would return keys twice.
            let position = self.cursors.position(scan.cursor);
            list = list.page(position.ok_or_else(|| Reply::error("unknown cursor; scan again"))?);
        }
        let Some(page) = existing(list.reply().await)? else {
            let keys = Reply::Array(Vec::new());
            return Ok(Reply::Array(vec![Reply::text("0"), keys]));
        };
        let cursor = page.next.map_or(0, |position| self.cursors.add(position));
        let wanted = |entry: &Entry| {
            let kind = scan.kind.as_ref();
            kind.is_none_or(|kind| commands::type_of(entry).eq_ignore_ascii_case(kind))
        };
        let keys = page.entries.into_iter();
        let keys = keys.filter(|entry| scan.pattern.matches(&entry.key) && wanted(entry));
        let keys = keys.map(|entry| Reply::Bytes(entry.key));
        Ok(Reply::Array(vec![
            Reply::text(cursor.to_string()),
            Reply::Array(keys.collect()),
        ]))
    }
}

impl Backend {
    async fn flush(&self, namespaces: Vec<String>) -> Result<Reply, Reply> {
        for namespace in namespaces {
            let deleted = self.client.namespace(namespace).delete_prefix("").await;
            existing(deleted)?;
        }
        Ok(Reply::OK)
    }

    async fn keys(&self, namespace: String, pattern: Pattern) -> Result<Reply, Reply> {
        let namespace = self.client.namespace(namespace);
        let entries = namespace.list(pattern.prefix()).keys_only().entries();
        let mut entries = pin!(entries);
        let (mut keys, mut bytes) = (Vec::new(), 0);
        while let Some(entry) = existing(entries.try_next().await)?.flatten() {
            if pattern.matches(&entry.key) {
                bytes += entry.key.len();
                keys.push(Reply::Bytes(entry.key));
            }
            if bytes > MAX_COMMAND_BYTES {
                return Err(Reply::error("too many keys match; use SCAN"));
            }
        }
        Ok(Reply::Array(keys))
    }
}

/// Returns `None` if the namespace does not exist: it is an empty database.
fn existing<T>(result: Result<T, Error>) -> Result<Option<T>, Reply> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => Ok(None),
        Err(error) => Err(Reply::from(&error)),
    }
}

/// Commands that run together, with their replies in order.
#[derive(Default)]
struct Batch {
    steps: Vec<Step>,
    /// Each has the version of the protocol at its command, because HELLO can change it.
    replies: Vec<(Version, Pending)>,
    bytes: usize,
}

enum Pending {
    Ready(Reply),
    /// It needs the results of this number of steps.
    Waiting(usize, Answer),
}

struct Connection<'a> {
    server: &'a Server,
    caller: Caller,
    sender: Identity,
    backend: Arc<Backend>,
    /// Present until the client of a closed cluster has sent a valid token.
    pending_login: Option<PendingLogin>,
    socket: Socket,
    session: Session,
    /// Replies that were not sent yet.
    output: BytesMut,
}

/// Takes the token out of AUTH or HELLO.
fn take_token(request: &mut Request) -> Option<Result<Token, InvalidToken>> {
    let name = request.first()?;
    let token = if name.eq_ignore_ascii_case(b"auth") {
        request.get(1)?;
        request.pop()?
    } else if name.eq_ignore_ascii_case(b"hello") {
        let mut parts = request.iter();
        let at = parts.position(|part| part.eq_ignore_ascii_case(b"auth"))?;
        let end = request.len().min(at + 3);
        request.drain(at..end).nth(2)?
    } else {
        return None;
    };
    let text = str::from_utf8(&token).map_err(|_| InvalidToken);
    Some(text.and_then(str::parse))
}

impl Connection<'_> {
    /// Checks the client of a closed cluster. `token` is from the request. Returns the reply to a request that
    /// does not run.
    async fn authenticate(
        &mut self,
        request: &Request,
        token: Option<Result<Token, InvalidToken>>,
    ) -> Option<Reply> {
        let service = &self.server.gateway.service;
        service.keys()?;
        let code = match token {
            Some(_) => "WRONGPASS",
            None if self.pending_login.is_none() => return None,
            None => "NOAUTH",
        };
        match service.authenticate(self.caller, token).await {
            Ok(sender) => {
                self.pending_login = None;
                self.sender = sender;
                self.backend = self.server.gateway.backend(sender);
                self.session.log_in(service.account(sender).as_deref());
                let is_auth = request.first()?.eq_ignore_ascii_case(b"auth");
                is_auth.then_some(Reply::OK)
            }
            Err(Error::Unauthenticated { message }) => {
                Some(Reply::Error(format!("{code} {message}")))
            }
            Err(error) => Some(Reply::from(&error)),
        }
    }

    /// Plans a command, unless the user may not run it. Then the others in the batch still run.
    async fn plan(&mut self, request: Request, steps: &mut Vec<Step>) -> Planned {
        let before = steps.len();
        let planned = commands::plan(&mut self.session, request, steps);
        let service = &self.server.gateway.service;
        match service.check_steps(self.sender, &steps[before..]).await {
            Ok(()) => planned,
            Err(error) => {
                steps.truncate(before);
                Planned::Reply(Reply::from(&error))
            }
        }
    }

    async fn serve_requests(&mut self, stopping: CancellationToken) -> io::Result<()> {
        let mut parser = Parser::new(self.session.bounds.max_frame_bytes());
        let mut input = BytesMut::new();
        let login_deadline = Instant::now() + HELLO_TIMEOUT;
        let mut stopped = pin!(stopping.cancelled());
        let mut requests = Vec::new();
        loop {
            let mut bytes = 0;
            let malformed = loop {
                if requests.len() == MAX_BATCH || bytes > MAX_BATCH_BYTES {
                    break None;
                }
                match parser.next(&mut input) {
                    Ok(Some(request)) => {
                        bytes += request.iter().map(Bytes::len).sum::<usize>();
                        requests.push(request);
                    }
                    Ok(None) => break None,
                    Err(malformed) => break Some(malformed),
                }
            };
            let has_more = !requests.is_empty() && !input.is_empty();
            self.execute(&mut requests, bytes).await?;
            if let Some(Malformed(reason)) = malformed {
                self.write(&Reply::error(format!("Protocol error: {reason}")));
                return Ok(());
            }
            self.flush().await?;
            let needs_login = self.pending_login.is_some();
            if needs_login && input.len() > MAX_HANDSHAKE_BYTES {
                self.write(&Reply::Error(
                    "NOAUTH send AUTH before a large command".to_owned(),
                ));
                return Ok(());
            }
            if self.session.closing || stopping.is_cancelled() {
                return Ok(());
            }
            if has_more {
                continue;
            }
            requests.shrink_to(MAX_READS);
            input.reserve(16 * 1024);
            let is_partial = !input.is_empty();
            let too_slow = async {
                match (needs_login, is_partial) {
                    (true, _) => sleep_until(login_deadline).await,
                    (false, true) => sleep(PAUSE).await,
                    (false, false) => pending().await,
                }
            };
            let read = tokio::select! {
                biased;
                read = self.socket.read_buf(&mut input) => read?,
                () = &mut stopped => 0,
                () = too_slow => 0,
            };
            if read == 0 || (needs_login && Instant::now() >= login_deadline) {
                return Ok(());
            }
        }
    }

    async fn execute(&mut self, requests: &mut Vec<Request>, bytes: usize) -> io::Result<()> {
        let mut batch = Batch {
            steps: Vec::with_capacity(requests.len()),
            replies: Vec::with_capacity(requests.len()),
            bytes,
        };
        for mut request in requests.drain(..) {
            if self.session.closing {
                break;
            }
            let is_closed = self.server.gateway.service.keys().is_some();
            let token = is_closed.then(|| take_token(&mut request)).flatten();
            if token.is_some() {
                // The commands before it have the rights of the former user.
                batch.bytes = bytes;
                self.finish(std::mem::take(&mut batch)).await?;
            }
            let planned = match self.authenticate(&request, token).await {
                Some(reply) => Planned::Reply(reply),
                None => self.plan(request, &mut batch.steps).await,
            };
            let pending = match planned {
                Planned::Reply(reply) => Pending::Ready(reply),
                Planned::Steps(count, answer) => Pending::Waiting(count, answer),
                Planned::Unbatched(command) => {
                    batch.bytes = bytes;
                    self.finish(std::mem::take(&mut batch)).await?;
                    Pending::Ready(
                        self.run_unbatched(command)
                            .await
                            .unwrap_or_else(|error| error),
                    )
                }
            };
            batch.replies.push((self.session.version, pending));
        }
        batch.bytes = bytes;
        self.finish(batch).await
    }

    /// Runs the steps of a batch and writes its replies.
    async fn finish(&mut self, batch: Batch) -> io::Result<()> {
        let mut work = Work {
            steps: batch.steps,
            bytes: batch.bytes,
        };
        let mut results = Results(VecDeque::new());
        let mut failed: Option<Reply> = None;
        for (version, pending) in batch.replies {
            let reply = match pending {
                Pending::Ready(reply) => reply,
                Pending::Waiting(count, answer) => match &failed {
                    Some(failed) => failed.clone(),
                    None => match work
                        .fetch(count, &mut results.0, &self.backend.pipeline)
                        .await
                    {
                        Ok(true) => results.answer(count, answer),
                        Ok(false) => Reply::error("the reply is too large; read fewer keys"),
                        // The rest of the batch does not run.
                        Err(error) => failed.insert(Reply::from(&error)).clone(),
                    },
                },
            };
            reply.write(&mut self.output, version);
            if self.output.len() > MAX_REPLY_BYTES {
                self.flush().await?;
            }
        }
        Ok(())
    }

    async fn run_unbatched(&mut self, command: Unbatched) -> Result<Reply, Reply> {
        let backend = Arc::clone(&self.backend);
        match command {
            Unbatched::Count(namespace) => {
                let count = backend.client.namespace(namespace).count("").await;
                let count = existing(count)?.unwrap_or_default();
                Ok(Reply::Integer(i64::try_from(count).unwrap_or(i64::MAX)))
            }
            Unbatched::Flush(namespaces) => backend.flush(namespaces).await,
            Unbatched::Watch(keys) => {
                let found = backend.client.get_many(keys.clone()).await;
                let found = found.map_err(|error| Reply::from(&error))?;
                let comparisons = keys.into_iter().zip(found).map(|(get, entry)| {
                    let revision = entry.map_or(0, |entry| entry.revision);
                    let Get { namespace, key, .. } = get;
                    Comparison {
                        namespace,
                        key,
                        target: Target::Revision(common::types::Operator::Equal, revision),
                    }
                });
                self.session.watch(comparisons.collect())
            }
            Unbatched::Exec(transaction) => self.run_transaction(transaction).await,
            Unbatched::Txn(txn) => match backend.client.write(txn).await {
                Ok(reply) => Ok(Reply::Integer(reply.succeeded.into())),
                Err(error) => Err(Reply::from(&error)),
            },
            Unbatched::Scan(scan) => self.server.scan(&backend.client, scan).await,
            Unbatched::Keys(namespace, pattern) => backend.keys(namespace, pattern).await,
            Unbatched::Info => {
                let namespaces = backend.client.namespaces().await;
                let namespaces = namespaces.map_err(|error| Reply::from(&error))?;
                Ok(Reply::text(commands::info(&self.session, &namespaces)))
            }
        }
    }

    /// Runs the commands of a transaction as one log entry.
    async fn run_transaction(&mut self, transaction: Transaction) -> Result<Reply, Reply> {
        let namespace = self.session.namespace.clone();
        let reply = self.run_queued(transaction).await;
        if let Err(_) | Ok(Reply::NullArray) = reply {
            // A SELECT in the transaction has no effect, either.
            self.session.namespace = namespace;
        }
        reply
    }

    async fn run_queued(&mut self, transaction: Transaction) -> Result<Reply, Reply> {
        let mut steps = Vec::new();
        let mut replies = Vec::with_capacity(transaction.requests.len());
        for request in transaction.requests {
            replies.push(
                match commands::plan_queued(&mut self.session, request, &mut steps) {
                    Planned::Reply(reply) => Pending::Ready(reply),
                    Planned::Steps(count, answer) => Pending::Waiting(count, answer),
                    Planned::Unbatched(_) => {
                        Pending::Ready(Reply::error("it does not work in MULTI"))
                    }
                },
            );
        }
        let run = Run {
            compare: transaction.watched,
            steps,
            all_or_none: true,
        };
        let results = match run.compare.is_empty() && run.steps.is_empty() {
            true => Vec::new(),
            false => match self.backend.client.write(run).await {
                Ok(RunReply { results: None, .. }) => return Ok(Reply::NullArray),
                Ok(RunReply { results, .. }) => results.unwrap_or_default(),
                Err(error) => return Err(Reply::from(&error)),
            },
        };
        let mut results = Results(results.into());
        let replies = replies.into_iter().map(|pending| match pending {
            Pending::Ready(reply) => reply,
            Pending::Waiting(count, answer) => results.answer(count, answer),
        });
        Ok(Reply::Array(replies.collect()))
    }

    fn write(&mut self, reply: &Reply) {
        reply.write(&mut self.output, self.session.version);
    }

    async fn flush(&mut self) -> io::Result<()> {
        if self.output.is_empty() {
            return Ok(());
        }
        while !self.output.is_empty() {
            unless_stalled(self.socket.write_buf(&mut self.output)).await?;
        }
        // TLS buffers the bytes that the socket did not accept.
        unless_stalled(self.socket.flush()).await
    }
}

/// Fails a write after [`PAUSE`]. Most writes finish at once and need no timer.
async fn unless_stalled<T>(write: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let mut write = pin!(write);
    match poll_immediate(&mut write).await {
        Some(written) => written,
        None => timeout(PAUSE, write).await?,
    }
}

/// Returns the size of the value that was read.
fn value_bytes(result: &StepResult) -> usize {
    match result {
        StepResult::Entry(Some(entry)) => entry.value.len(),
        _ => 0,
    }
}

/// The steps of a batch that did not run yet.
struct Work {
    steps: Vec<Step>,
    bytes: usize,
}

impl Work {
    /// Runs steps until there are `count` results. Returns false if they are too large, and forgets them.
    async fn fetch(
        &mut self,
        count: usize,
        results: &mut VecDeque<StepResult>,
        pipeline: &Pipeline,
    ) -> Result<bool, Error> {
        let mut bytes = 0;
        while results.len() < count {
            if bytes > MAX_COMMAND_BYTES {
                // Only reads have results of this size, so the others of this command need not run.
                let unread = count - results.len();
                self.steps.drain(..unread.min(self.steps.len()));
                results.clear();
                return Ok(false);
            }
            let mut next = std::mem::take(&mut self.steps);
            let later = match only_read(&next) {
                true => next.split_off(next.len().min(MAX_READS)),
                false => Vec::new(),
            };
            let (more, rest) = pipeline.run(next, self.bytes).await?;
            self.steps = rest;
            self.steps.extend(later);
            bytes += more.iter().map(value_bytes).sum::<usize>();
            match results.is_empty() {
                true => *results = more.into(),
                false => results.extend(more),
            }
        }
        Ok(true)
    }
}
