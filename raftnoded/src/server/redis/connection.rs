//! One connection: it reads commands, checks its client, and runs the commands in batches.

use std::{future::pending, io, pin::pin, sync::Arc};

use bytes::Bytes;
use common::{
    Error,
    protocol::Step,
    token::{InvalidToken, Token},
    transport::{MAX_HANDSHAKE_BYTES, Socket},
    types::MAX_LISTED_CLIENTS,
};
use raftnoded_base::process::{connections::PendingLogin, patience::Patience};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::{
    ARGUMENT_BYTES, Backend, Failed, Outcome, Server,
    attend::CHECK_EVERY,
    batch::{Batch, Pending},
    commands::{self, Planned, Unbatched},
    link::Link,
    pipeline::{MAX_BYTES, MAX_STEPS, store_if},
    session::{Origin, Session},
    shedding::Shedding,
};
use crate::{
    redis::{
        commands::{Draft, Steps, downgrade},
        reply::Reply,
        request::{Malformed, Parser, Request},
    },
    server::{peer::Newcomer, rpc::HELLO_TIMEOUT},
    service::{
        Caller, Identity, Protocol, TakenJobs, Visit,
        budget::{Purpose, Reserved, Usage, Use},
    },
};

/// The size of the longest reply to CLIENT LIST.
const CLIENT_LIST_BYTES: usize = MAX_LISTED_CLIENTS * 512;

pub(super) struct Connection<'a> {
    pub(super) server: &'a Server,
    pub(super) sender: Identity,
    pub(super) backend: Arc<Backend>,
    pub(super) link: Link,
    pub(super) session: Session,
    pub(super) jobs: TakenJobs,
    /// Cancelled when the member stops.
    pub(super) stopping: CancellationToken,
    /// Tells [`attend`](Self::attend) that a request takes long.
    pub(super) patience: Patience,
    caller: Caller,
    visit: &'a Visit,
    is_closed: bool,
    needs_login: bool,
    /// Present until the client of a closed cluster has sent its first valid token.
    pending_login: Option<PendingLogin>,
}

fn is_named(request: &Request, name: &str) -> bool {
    let given = request.first();
    given.is_some_and(|given| given.eq_ignore_ascii_case(name.as_bytes()))
}

/// Takes the token out of AUTH or HELLO.
fn take_token(request: &mut Request) -> Option<Result<Token, InvalidToken>> {
    let mut token = None;
    if is_named(request, "auth") && matches!(request.len(), 2 | 3) {
        token = request.pop();
    } else if is_named(request, "hello") && request.len() <= MAX_STEPS {
        // The options follow the version. The other one has one value.
        let mut at = 2;
        while let Some(option) = request.get(at) {
            match option.eq_ignore_ascii_case(b"auth") && at + 3 <= request.len() {
                true => token = request.drain(at..at + 3).next_back(),
                false => at += 2,
            }
        }
    }
    let token = token?;
    let text = str::from_utf8(&token).map_err(|_| InvalidToken);
    Some(text.and_then(str::parse))
}

impl<'a> Connection<'a> {
    pub(super) fn new(
        server: &'a Server,
        socket: Socket,
        newcomer: Newcomer<'a>,
        stopping: CancellationToken,
    ) -> Self {
        let is_closed = server.gateway.service.keys().is_some();
        let caller = Caller::new(&socket, Protocol::Redis);
        let origin = Origin::new(newcomer.visit.id as i64, &socket);
        let session = Session::new(&server.gateway, &server.sentinel, origin);
        let mut link = Link::new(socket, Usage::new(newcomer.account.clone()));
        link.reads_ahead = !is_closed;
        Self {
            server,
            sender: Identity::Cluster,
            backend: Arc::clone(&server.backends.cluster),
            link,
            session,
            jobs: TakenJobs::default(),
            stopping,
            patience: Patience::new(CHECK_EVERY),
            caller,
            visit: newcomer.visit,
            is_closed,
            needs_login: is_closed,
            pending_login: is_closed.then_some(newcomer.pending_login),
        }
    }

    /// Runs commands until the client or the member ends the connection.
    pub(super) async fn serve(&mut self) -> io::Result<()> {
        let stopping = self.stopping.clone();
        let mut parser = Parser::new(self.session.bounds.max_run_bytes());
        let login_deadline = Instant::now() + HELLO_TIMEOUT;
        let mut stopped = pin!(stopping.cancelled());
        let mut shedding = Shedding::new(&self.server.gateway.service);
        loop {
            let mut requests = Vec::new();
            let mut bytes = 0;
            let is_full = |count, bytes| count == MAX_STEPS || bytes > MAX_BYTES;
            let mut malformed = None;
            while !is_full(requests.len(), bytes) && malformed.is_none() {
                match parser.next(&mut self.link.input) {
                    Ok(Some(request)) => {
                        bytes += request.iter().map(Bytes::len).sum::<usize>();
                        requests.push(request);
                    }
                    Ok(None) => break,
                    Err(error) => malformed = Some(error),
                }
            }
            let has_more = is_full(requests.len(), bytes);
            if !requests.is_empty() && malformed != Some(Malformed::http()) {
                self.visit.count(requests.len());
                self.execute(requests, bytes).await?;
                let settings = &self.session.settings;
                self.visit.set_names(&settings.name, &settings.namespace);
                self.link.usage.account().set_spared(settings.no_evict);
            }
            if let Some(Malformed(reason)) = malformed {
                let error = Reply::error(format!("Protocol error: {reason}"));
                return self.link.reply(error, self.session.settings.version).await;
            }
            self.deliver().await?;
            self.link.send().await?;
            self.link.usage.hold(Use::Commands, parser.memory());
            self.link.usage.hold(Use::Session, self.session.memory());
            if self.needs_login && self.link.input.len() > MAX_HANDSHAKE_BYTES {
                let error = Reply::Error("NOAUTH send AUTH before a large command".to_owned());
                return self.link.reply(error, self.session.settings.version).await;
            }
            if self.session.closing || stopping.is_cancelled() {
                return Ok(());
            }
            self.link.usage.pace().await;
            if has_more {
                continue;
            }
            let is_stranger = self.pending_login.is_some();
            let too_late = async {
                match is_stranger {
                    true => sleep_until(login_deadline).await,
                    false => pending().await,
                }
            };
            let has_input = tokio::select! {
                biased;
                has_input = self.link.receive() => has_input?,
                () = &mut stopped => false,
                () = too_late => false,
                () = shedding.due(), if !self.session.is_with_sentinel() => false,
                due = self.session.await_message() => due.map(|()| true)?,
            };
            if !has_input || (is_stranger && Instant::now() >= login_deadline) {
                return Ok(());
            }
        }
    }

    /// Runs commands whose arguments have `bytes`.
    async fn execute(&mut self, requests: Vec<Request>, bytes: usize) -> io::Result<()> {
        let arguments = requests.iter().map(Vec::len).sum::<usize>();
        if arguments > MAX_STEPS && !self.needs_login {
            let parsed = bytes + arguments * size_of::<Bytes>();
            self.link.usage.hold(Use::Commands, parsed);
            self.link.room().await?;
        }
        let planned = bytes + (arguments - requests.len()) * ARGUMENT_BYTES;
        self.link.usage.hold(Use::Commands, planned);
        let mut batch = Batch::with_capacity(requests.len());
        for request in requests {
            if self.session.closing {
                break;
            }

            let request_bytes = request.iter().map(Bytes::len).sum::<usize>();
            let steps_before = batch.steps.len();
            let is_check_due = self
                .link
                .usage
                .count_work(request_bytes + request.len() * ARGUMENT_BYTES);
            let pending = match self.plan(request, &mut batch).await {
                Ok(pending) => pending,
                Err(Failed::Reply(reply)) => Some(Pending::Ready(reply)),
                Err(Failed::Connection(error)) => return Err(error),
            };
            if let Some(pending) = pending {
                batch.push(self.session.settings.version, pending);
            }
            if batch.is_full() {
                self.finish(&mut batch).await?;
            }

            // Only the planning of a get or a put is known to take little time.
            let added = batch.steps.since(steps_before);
            let was_quick = matches!(added, [Step::Get(_) | Step::Put(_) | Step::PutTyped(_)]);
            if is_check_due || !was_quick {
                self.link.usage.pace().await;
            }
        }
        self.finish(&mut batch).await
    }

    /// Adds the steps of a command to the batch, or runs the command after the batch. Returns its reply,
    /// unless the batch has that, too.
    async fn plan(&mut self, mut request: Request, batch: &mut Batch) -> Outcome<Option<Pending>> {
        if self.is_closed
            && let Some(reply) = self.authenticate(&mut request, batch).await?
        {
            return Ok(Some(Pending::Ready(reply)));
        }
        let command = match commands::plan(&mut self.session, request) {
            Planned::Reply(reply) => return Ok(Some(Pending::Ready(reply))),
            Planned::Steps(draft) if draft.is_all_or_none() => {
                return Box::pin(self.add_all_or_none(draft, batch)).await;
            }
            Planned::Steps(draft) => {
                return self.add_permitted(draft, &mut batch.steps).await.map(Some);
            }
            Planned::Unbatched(command) => command,
        };
        self.finish(batch).await?;
        // Boxed to keep the connection's future small.
        let reply = Box::pin(self.run_unbatched(command)).await;
        self.link.usage.resume();
        Ok(Some(Pending::Ready(reply?)))
    }

    /// Checks the client of a closed cluster. Returns the reply to a request that needs nothing else.
    async fn authenticate(
        &mut self,
        request: &mut Request,
        batch: &mut Batch,
    ) -> Outcome<Option<Reply>> {
        let token = take_token(request);
        let is_reset = is_named(request, "reset") && request.len() == 1;
        if token.is_some() && self.session.in_transaction() {
            self.session.break_transaction();
            return Err(Reply::error("AUTH does not work in MULTI").into());
        }
        if token.is_some() || is_reset {
            // The commands before it have the rights of the former user.
            self.finish(batch).await?;
        }
        if is_reset {
            (self.needs_login, self.link.reads_ahead) = (true, false);
            self.visit.set_sender(None);
        }
        let code = match token {
            Some(_) => "WRONGPASS",
            None if !self.needs_login || is_reset || is_named(request, "quit") => return Ok(None),
            None => "NOAUTH",
        };
        let service = &self.server.gateway.service;
        match service.authenticate(self.caller, token).await {
            Ok(sender) => {
                (self.needs_login, self.link.reads_ahead) = (false, true);
                self.pending_login = None;
                self.sender = sender;
                self.visit.set_sender(Some(sender));
                let client = self.server.gateway.client(sender);
                self.backend = self.server.backends.get(sender, &client);
                self.session
                    .log_in(service.accounts().of(sender).as_deref());
                Ok(is_named(request, "auth").then_some(Reply::OK))
            }
            Err(Error::Unauthenticated { message }) => {
                Err(Reply::Error(format!("{code} {message}")).into())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Adds the steps of a command, unless the user may not run it. Then the others in the batch still run.
    pub(super) async fn add_permitted(
        &mut self,
        draft: Draft,
        steps: &mut Steps,
    ) -> Outcome<Pending> {
        let before = steps.len();
        let pending = self.add(draft, steps).await?;
        if self.sender == Identity::Cluster {
            return Ok(pending);
        }

        let service = &self.server.gateway.service;
        let added = &steps[before..steps.len()];
        if let Err(error) = service.check_steps(self.sender, added).await {
            steps.truncate(before);
            return Err(error.into());
        }
        Ok(pending)
    }

    /// Adds the steps of a command.
    pub(super) async fn add(&mut self, draft: Draft, steps: &mut Steps) -> io::Result<Pending> {
        let (namespace, bounds) = (&self.session.settings.namespace, self.session.bounds);
        let before = steps.len();
        let call = if draft.takes_long() {
            let (namespace, mut moved) = (namespace.clone(), std::mem::take(steps));
            let add = move || (draft.add_to(&mut moved, &namespace, &bounds), moved);
            let call;
            (call, *steps) = self.offload(add).await?;
            call
        } else {
            draft.add_to(steps, namespace, &bounds)
        };
        steps.downgrade(before, |feature| self.server.gateway.service.has(feature));
        Ok(call.map_or_else(Pending::Ready, Pending::Waiting))
    }

    /// Runs long work on another thread.
    pub(super) async fn offload<T: Send + 'static>(
        &mut self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let done = self.link.usage.account().offload(work).await;
        done.map_err(io::Error::other)
    }

    async fn run_unbatched(&mut self, command: Unbatched) -> Outcome<Reply> {
        match command {
            Unbatched::Count => self.count().await,
            Unbatched::Flush(namespaces) => self.flush(namespaces).await,
            Unbatched::Watch(keys) => self.watch(keys).await,
            Unbatched::Exec(transaction) => self.exec(transaction).await,
            Unbatched::StoreIf(compare, mut steps) => {
                downgrade(&mut steps, |feature| {
                    self.server.gateway.service.has(feature)
                });
                let backend = self.backend.clone();
                let stored = self
                    .attend(store_if(&backend.client, compare, &steps))
                    .await??;
                Ok(Reply::Integer(stored.is_some().into()))
            }
            Unbatched::Scan(scan) => self.scan(scan).await,
            Unbatched::Keys(pattern) => self.keys(pattern).await,
            Unbatched::Info(sections) => self.info(sections).await,
            Unbatched::Block(awaited, draft) => self.block(awaited, draft).await,
            Unbatched::Subscribe(kind, names) => self.subscribe(kind, names).await,
            Unbatched::Unsubscribe(kind, names) => self.unsubscribe(kind, names).await,
            Unbatched::Census(census) => self.census(census).await,
            Unbatched::Notify(set) => self.set_notifications(set).await,
            Unbatched::Wait(count, timeout) => self.await_replicas(count, timeout).await,
            Unbatched::Sentinel(request) => self.ask_sentinel(request).await,
            Unbatched::Role => {
                self.update_role().await;
                commands::role(&self.session).map_err(Into::into)
            }
            Unbatched::Clients(selection) => {
                let _reserved = self.expect(CLIENT_LIST_BYTES).await?;
                let clients = self.server.gateway.service.clients(self.sender);
                Ok(Reply::text(selection.lines(&self.session, &clients)))
            }
        }
    }

    /// Waits until there is memory for a reply of up to `bytes` from outside the pipeline. The caller reports
    /// the actual size before it drops the result.
    pub(super) async fn expect(&mut self, bytes: usize) -> Outcome<Reserved> {
        if bytes == 0 && !self.link.usage.is_charged() {
            return Ok(Reserved::default());
        }
        loop {
            self.link.room().await?;
            // No deadline, because Redis clients do not retry.
            let account = self.link.usage.account();
            let reserved = account.reserve(Purpose::Results, bytes).await;
            if self.link.usage.has_room() {
                return Ok(reserved);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_token_is_taken_from_a_request() {
        for (sent, has_token, left) in [
            ("AUTH secret", true, "AUTH"),
            ("auth name secret", true, "auth name"),
            ("AUTH a b secret", false, "AUTH a b secret"),
            (
                "HELLO 3 AUTH name secret SETNAME x",
                true,
                "HELLO 3 SETNAME x",
            ),
            (
                "HELLO 3 SETNAME auth AUTH name secret",
                true,
                "HELLO 3 SETNAME auth",
            ),
            ("HELLO 3 AUTH name", false, "HELLO 3 AUTH name"),
            ("SET auth a", false, "SET auth a"),
        ] {
            let mut request: Request = sent.split(' ').map(Bytes::from).collect();
            assert_eq!(take_token(&mut request).is_some(), has_token, "{sent}");
            assert_eq!(request, left.split(' ').collect::<Vec<_>>());
        }
    }
}
