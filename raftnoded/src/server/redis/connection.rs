//! The loop of one connection: it reads commands, runs them in batches, and sends the replies.

use std::{future::pending, io, pin::pin};

use bytes::{Bytes, BytesMut};
use common::{protocol::Step, transport::MAX_HANDSHAKE_BYTES};
use tokio::time::{Instant, sleep_until};

use super::{
    batch::Batch,
    commands::{self, Planned},
    context::Context,
    dispatch::Dispatcher,
    limits::{ARGUMENT_BYTES, MAX_BYTES, MAX_STEPS},
    login::Login,
    outcome::{Failed, Outcome, aborted},
    pubsub,
    shedding::Shedding,
    steps::{Pending, add_permitted},
    transaction::add_all_or_none,
};
use crate::{
    redis::{
        commands::only_reads,
        reply::Reply,
        request::{Malformed, Parser, Request},
    },
    server::rpc::HELLO_TIMEOUT,
    service::{Visit, budget::Use},
};

/// The commands for one turn of the loop.
#[derive(Default)]
struct Parsed {
    requests: Vec<Request>,
    /// The size of their arguments.
    bytes: usize,
    /// The reason why the input after them is no command.
    malformed: Option<Malformed>,
}

impl Parsed {
    /// Takes complete commands from the input, until there are enough for a request of the pipeline.
    fn take(parser: &mut Parser, input: &mut BytesMut) -> Self {
        let mut parsed = Self::default();

        while !parsed.is_full() && parsed.malformed.is_none() {
            match parser.next(input) {
                Ok(Some(request)) => {
                    parsed.bytes += size_of_arguments(&request);
                    parsed.requests.push(request);
                }
                Ok(None) => break,
                Err(error) => parsed.malformed = Some(error),
            }
        }
        parsed
    }

    fn is_full(&self) -> bool {
        self.requests.len() == MAX_STEPS || self.bytes > MAX_BYTES
    }
}

fn size_of_arguments(request: &Request) -> usize {
    request.iter().map(Bytes::len).sum()
}

/// Serves one client.
pub(super) struct Connection<'a> {
    context: Context<'a>,
    login: Login<'a>,
    dispatcher: &'a Dispatcher,
    /// The entry of this connection in the list of clients.
    visit: &'a Visit,
}

impl<'a> Connection<'a> {
    pub(super) fn new(
        context: Context<'a>,
        login: Login<'a>,
        dispatcher: &'a Dispatcher,
        visit: &'a Visit,
    ) -> Self {
        Self {
            context,
            login,
            dispatcher,
            visit,
        }
    }

    /// Runs commands until the client or the member ends the connection.
    pub(super) async fn serve(&mut self) -> io::Result<()> {
        let stopping = self.context.stopping().clone();
        let mut parser = Parser::new(self.context.session.bounds.max_run_bytes());
        let login_deadline = Instant::now() + HELLO_TIMEOUT;
        let mut stopped = pin!(stopping.cancelled());
        let mut shedding = Shedding::new(self.context.service());
        let mut followed = None;

        loop {
            let revision = Some(self.context.service().settings().revision());
            // Boxed to keep the connection's future small.
            if revision != followed && Box::pin(self.follow_user()).await? {
                followed = revision;
            }
            parser.set_limit(self.follow_limits());
            let parsed = Parsed::take(&mut parser, &mut self.context.link.input);
            let may_have_more = parsed.is_full();

            // Run the commands before a malformed one, unless they are lines of an HTTP request.
            if !parsed.requests.is_empty() && parsed.malformed != Some(Malformed::http()) {
                self.visit.count(parsed.requests.len());
                self.execute(parsed.requests, parsed.bytes).await?;
                self.report_settings();
            }

            let context = &mut self.context;
            if let Some(Malformed(reason)) = parsed.malformed {
                let error = Reply::error(format!("Protocol error: {reason}"));
                return context.reply(error).await;
            }

            // Send the replies and messages, and count the memory that the connection keeps between commands.
            pubsub::deliver(context).await?;
            context.link.send().await?;
            context.link.usage.hold(Use::Commands, parser.memory());
            context.hold_session();

            if self.login.is_needed() && context.link.input.len() > MAX_HANDSHAKE_BYTES {
                let error = Reply::Error("NOAUTH send AUTH before a large command".to_owned());
                return context.reply(error).await;
            }
            if context.session.closing || stopping.is_cancelled() {
                return Ok(());
            }

            context.link.usage.pace().await;
            if may_have_more {
                continue;
            }

            // Wait for input, for a message, or for a reason to close the connection.
            let is_stranger = self.login.is_stranger();
            let too_late = async {
                match is_stranger {
                    true => sleep_until(login_deadline).await,
                    false => pending().await,
                }
            };
            let continues = tokio::select! {
                biased;
                has_input = context.link.receive() => has_input?,
                () = &mut stopped => false,
                () = too_late => false,
                () = shedding.due(), if !context.session.is_with_sentinel() => false,
                due = context.session.await_message() => due.map(|()| true)?,
            };

            // Input wins over the timer, so check the deadline again for a stranger that keeps sending.
            if !continues || (is_stranger && Instant::now() >= login_deadline) {
                return Ok(());
            }
        }
    }

    /// Gives the session and its subscriptions the current databases and grants of the user. Returns `false` if the user
    /// is unknown.
    async fn follow_user(&mut self) -> io::Result<bool> {
        let context = &mut self.context;
        let account = context.service().accounts().of(context.sender());
        if self.login.is_needed() || (self.login.is_required() && account.is_none()) {
            return Ok(false);
        }

        let session = &mut context.session;
        let selected = session.settings.namespace.clone();
        if !session.log_in(account.as_deref()) {
            return Ok(true);
        }

        // A transaction must not write to one namespace what it has read from another.
        let has_begun = session.in_transaction() || !session.watched.is_empty();
        if has_begun && session.settings.namespace != selected {
            return Err(aborted("the database of a transaction has moved"));
        }

        let renewed = pubsub::renew(context).await;
        renewed.map_err(|_| aborted("a subscription is no longer allowed"))?;
        Ok(true)
    }

    /// Gives the session the current limits of the cluster. Returns the maximum size of a command.
    fn follow_limits(&mut self) -> usize {
        let settings = self.context.service().settings();
        let (are_known, bounds) = (settings.are_known(), settings.bounds());
        self.context.session.bounds = bounds;

        match are_known {
            true => bounds.max_run_bytes(),
            false => bounds.widest().max_run_bytes(),
        }
    }

    /// Sends the remaining replies, and closes the socket.
    pub(super) async fn close(&mut self) -> io::Result<()> {
        self.context.link.close().await
    }

    /// Passes the settings that commands may have changed to the list of clients and to the budget.
    fn report_settings(&self) {
        let settings = &self.context.session.settings;
        self.visit.set_names(&settings.name, &settings.namespace);
        self.context
            .link
            .usage
            .account()
            .set_spared(settings.no_evict);
    }

    /// Runs commands whose arguments have `bytes`, and queues their replies.
    async fn execute(&mut self, requests: Vec<Request>, bytes: usize) -> io::Result<()> {
        // Planning multiplies the memory of each argument. With many arguments, wait for room first.
        let arguments = requests.iter().map(Vec::len).sum::<usize>();
        if arguments > MAX_STEPS && !self.login.is_needed() {
            let parsed_bytes = bytes + arguments * size_of::<Bytes>();
            self.context.link.usage.hold(Use::Commands, parsed_bytes);
            self.context.link.room().await?;
        }
        let planned_bytes = bytes + (arguments - requests.len()) * ARGUMENT_BYTES;
        self.context.link.usage.hold(Use::Commands, planned_bytes);

        let mut batch = Batch::with_capacity(requests.len());
        for request in requests {
            // The commands after QUIT do not run.
            if self.context.session.closing {
                break;
            }

            let work = size_of_arguments(&request) + request.len() * ARGUMENT_BYTES;
            let steps_before = batch.steps().len();
            let is_check_due = self.context.link.usage.count_work(work);

            let pending = match self.plan(request, &mut batch).await {
                Ok(pending) => pending,
                Err(Failed::Reply(reply)) => Some(Pending::Ready(reply)),
                Err(Failed::Connection(error)) => return Err(error),
            };
            if let Some(pending) = pending {
                batch.push(self.context.session.settings.version, pending);
            }
            if batch.is_full() {
                batch.finish(&mut self.context).await?;
            }

            // Let other tasks run if the time slice is over. Planning a get or a put takes little time, so these skip
            // most looks at the clock.
            let added = batch.steps().since(steps_before);
            let was_quick = matches!(added, [Step::Get(_) | Step::Put(_) | Step::PutTyped(_)]);
            if is_check_due || !was_quick {
                self.context.link.usage.pace().await;
            }
        }

        batch.finish(&mut self.context).await
    }

    /// Adds the steps of a command to the batch, or runs the command after the batch. Returns its reply,
    /// unless the batch has that, too.
    async fn plan(&mut self, mut request: Request, batch: &mut Batch) -> Outcome<Option<Pending>> {
        let context = &mut self.context;
        if self.login.is_required()
            && let Some(reply) = self.login.check(context, &mut request, batch).await?
        {
            return Ok(Some(Pending::Ready(reply)));
        }

        if !context.session.has_databases && commands::needs_database(&request) {
            // Boxed to keep the connection's future small.
            Box::pin(context.await_databases(only_reads(&request))).await?;
        }

        let unbatched = match commands::plan(&mut context.session, request) {
            Planned::Reply(reply) => return Ok(Some(Pending::Ready(reply))),
            Planned::Steps(draft) if draft.is_all_or_none() => {
                return Box::pin(add_all_or_none(context, draft, batch)).await;
            }
            Planned::Steps(draft) => {
                return add_permitted(context, draft, batch.steps_mut())
                    .await
                    .map(Some);
            }
            Planned::Unbatched(command) => command,
        };

        // The command must see the effects of those before it, so run them first.
        batch.finish(context).await?;

        // Boxed to keep the connection's future small.
        let reply = Box::pin(self.dispatcher.run(context, unbatched)).await;
        context.link.usage.resume();
        Ok(Some(Pending::Ready(reply?)))
    }
}
