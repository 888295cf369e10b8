//! Hands each [`Unbatched`] command to the layer that runs it. The commands before it have their replies by then.

use common::types::MAX_LISTED_CLIENTS;

use super::{
    blocking::{BlockingCommand, await_replicas},
    commands::{self, Unbatched},
    context::Context,
    keyspace,
    lines::Lines,
    listing::{self, Bookmarks},
    outcome::Outcome,
    pipeline::store_if,
    pubsub, sentinel, transaction, watch,
};
use crate::redis::reply::Reply;

/// The size of the longest reply to CLIENT LIST.
const CLIENT_LIST_BYTES: usize = MAX_LISTED_CLIENTS * 512;

/// The state that the unbatched commands of all connections share.
pub(super) struct Dispatcher {
    bookmarks: Bookmarks,
    lines: Lines,
}

impl Dispatcher {
    pub(super) fn new() -> Self {
        Self {
            bookmarks: Bookmarks::new(),
            lines: Lines::default(),
        }
    }

    /// Runs a command, and returns its reply.
    pub(super) async fn run(
        &self,
        context: &mut Context<'_>,
        command: Unbatched,
    ) -> Outcome<Reply> {
        let service = context.service();

        match command {
            Unbatched::Watch(keys) => watch::watch(context, keys).await,
            Unbatched::Exec(queued) => transaction::exec(context, queued).await,
            Unbatched::StoreIf(compare, steps) => {
                let backend = context.backend().clone();
                let stored = context
                    .attend(store_if(&backend.client, compare, &steps))
                    .await??;
                Ok(Reply::Integer(stored.is_some().into()))
            }

            Unbatched::Count => keyspace::count(context).await,
            Unbatched::Flush(namespaces) => keyspace::flush(context, namespaces).await,
            Unbatched::Info(sections) => keyspace::info(context, &self.lines, sections).await,
            Unbatched::Notify(set) => keyspace::set_notifications(context, set).await,
            Unbatched::Scan(scan) => listing::scan(context, &self.bookmarks, scan).await,
            Unbatched::Keys(pattern) => listing::keys(context, pattern).await,

            Unbatched::Block(awaited, draft) => {
                BlockingCommand::new(&self.lines, awaited, draft)
                    .run(context)
                    .await
            }
            Unbatched::Wait(count, timeout) => {
                await_replicas(context, &self.lines, count, timeout).await
            }

            Unbatched::Subscribe(kind, names) => pubsub::subscribe(context, kind, names).await,
            Unbatched::Unsubscribe(kind, names) => pubsub::unsubscribe(context, kind, names).await,
            Unbatched::Census(census) => pubsub::census(context, census).await,

            Unbatched::Sentinel(request) => {
                // The client's master may have just died.
                sentinel::survey(service).await;
                let session = &context.session;
                Ok(session.sentinel.answer(&session.asker(), request)?)
            }
            Unbatched::Role => {
                context.session.asker().update_role().await;
                commands::role(&context.session).map_err(Into::into)
            }
            Unbatched::Clients(selection) => {
                let _reserved = context.reserve(CLIENT_LIST_BYTES).await?;
                let clients = service.clients(context.sender());
                Ok(Reply::text(selection.lines(&context.session, &clients)))
            }
        }
    }
}
