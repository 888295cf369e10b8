//! Decides how a connection continues with a command, and runs the commands that need its session.
//!
//! [`redis::commands`](crate::redis::commands) has all others.

mod clients;
mod connection;
mod server;
mod unbatched;

use std::time::Duration;

use bytes::Bytes;
use common::{
    protocol::{SetNotifications, Step, TopicKind},
    types::Comparison,
};

use super::{
    sentinel,
    session::{Session, Transaction},
};
use crate::redis::{
    commands::{
        Awaited, COMMANDS, Draft, Drafted, Handler, OnSession, Pattern, Plan, Scan, find, integer,
        option, syntax_error, time, unsupported, wrong_number,
    },
    reply::Reply,
    request::Request,
};
pub(super) use server::role;
pub(super) use server::{Sections, info, replicas};
pub(super) use unbatched::Census;

/// Commands that control a transaction, such as MULTI and EXEC.
const NEVER_QUEUED: [&str; 6] = ["multi", "exec", "discard", "watch", "reset", "quit"];

/// Commands for a subscriber in version 2 of the protocol, besides those that change its subscriptions.
const WHILE_LISTENING: [&str; 3] = ["ping", "quit", "reset"];

/// How a command continues.
pub(super) enum Planned {
    Reply(Reply),
    Steps(Draft),
    Unbatched(Unbatched),
}

/// A command that runs between two runs.
pub(super) enum Unbatched {
    /// Counts the keys of the selected database.
    Count,
    /// Deletes all keys of namespaces.
    Flush(Vec<String>),
    Watch(Vec<Bytes>),
    Exec(Transaction),
    /// Replies 1 if the comparisons held, else 0.
    StoreIf(Vec<Comparison>, Vec<Step>),
    Scan(Scan),
    Keys(Pattern),
    Info(Sections),
    Clients(clients::Selection),
    Block(Awaited, Draft),
    Subscribe(TopicKind, Vec<Bytes>),
    Unsubscribe(TopicKind, Vec<Bytes>),
    Census(Census),
    Notify(SetNotifications),
    /// Waits until this many other members have all acknowledged writes.
    Wait(i64, Option<Duration>),
    Sentinel(Request),
    Role,
}

/// Returns whether planning a command needs the databases. Probes and the clients of a Sentinel need none, so a member
/// answers them before it has found a leader.
pub(super) fn needs_database(request: &Request) -> bool {
    let is_for_sentinel =
        |kind: TopicKind| sentinel::are_events(request[1..].iter().map(|name| (kind, name)));

    match find(request) {
        Ok((_, Handler::Session(command))) => {
            matches!(
                command,
                OnSession::Select | OnSession::Config | OnSession::Multi
            )
        }
        Ok(("subscribe", _)) => !is_for_sentinel(TopicKind::Channel),
        Ok(("psubscribe", _)) => !is_for_sentinel(TopicKind::Pattern),
        Ok((name, _)) => name != "info" && !name.ends_with("unsubscribe"),
        Err(_) => false,
    }
}

/// Plans a command. A GET or a SET outside a transaction becomes [`Planned::Steps`].
pub(super) fn plan(session: &mut Session, request: Request) -> Planned {
    // An unknown or malformed command also fails the transaction that it is part of.
    let (name, handler) = match find(&request) {
        Ok(found) => found,
        Err(_) if request.first().is_some_and(|name| option(name) == "exec") => {
            // The client takes the transaction for finished, so its next commands must not be queued.
            let _ = session.discard();
            return Planned::Reply(Reply::Error(
                "EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command".to_owned(),
            ));
        }
        Err(error) => {
            session.break_transaction();
            return Planned::Reply(error);
        }
    };
    session.role = session.role.after(name);

    if session.only_listens() && !name.ends_with("subscribe") && !WHILE_LISTENING.contains(&name) {
        return Planned::Reply(Reply::error(format!(
            "Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
        )));
    }

    // After MULTI, commands are only queued. EXEC plans them.
    if session.in_transaction() && !NEVER_QUEUED.contains(&name) {
        if let Handler::Unbatched(_) = handler.in_transaction() {
            session.break_transaction();
            let name = name.to_uppercase();
            return Planned::Reply(Reply::error(format!("{name} does not work in MULTI")));
        }
        return Planned::Reply(session.queue(request));
    }

    // These commands are unbatched here, although a transaction answers them from the session alone.
    let unbatched = match handler {
        Handler::Session(OnSession::Client) => {
            clients::Selection::of(&request).map(|selection| selection.map(Unbatched::Clients))
        }
        Handler::Session(OnSession::Sentinel) => {
            return Planned::Unbatched(Unbatched::Sentinel(request));
        }
        Handler::Session(OnSession::Role) => return Planned::Unbatched(Unbatched::Role),
        Handler::Session(OnSession::Config) => server::set_config(session, &request),
        Handler::Session(OnSession::Wait) => {
            Some(server::wait(&request).map(|(count, timeout)| Unbatched::Wait(count, timeout)))
        }
        _ => None,
    };
    if let Some(planned) = unbatched {
        return planned.map_or_else(Planned::Reply, Planned::Unbatched);
    }

    // A blocking command has the steps of one attempt, and repeats them while it waits.
    let awaited = match handler {
        Handler::Blocks(_, awaited) => awaited(&request).transpose(),
        _ => None,
    };
    match (run(session, handler, request), awaited) {
        (_, Some(Err(error))) => Planned::Reply(error),
        (Planned::Steps(draft), Some(Ok(awaited))) => {
            Planned::Unbatched(Unbatched::Block(awaited, draft))
        }
        (planned, _) => planned,
    }
}

/// Plans a command of a transaction.
pub(super) fn plan_queued(session: &mut Session, request: Request) -> Planned {
    match find(&request) {
        Ok((_, handler)) => run(session, handler.in_transaction(), request),
        Err(error) => Planned::Reply(error),
    }
}

/// Drafts the steps of a command, or else answers it from the session or parses it as an unbatched one.
fn run(session: &mut Session, handler: Handler, request: Request) -> Planned {
    let (settings, hub) = (&session.settings, session.gateway.service.hub().ok());
    let calendar = || session.gateway.service.calendar();
    let drafted = handler.draft(
        request,
        &settings.namespace,
        settings.version,
        hub,
        calendar,
    );

    let planned = match drafted {
        Drafted::Steps(mut draft) => {
            if session.settings.no_touch {
                draft.avoid_touching();
            }
            Ok(Planned::Steps(draft))
        }
        Drafted::Session(command, request) => reply(session, command, request).map(Planned::Reply),
        Drafted::Unbatched(command, request) => {
            unbatched::plan(session, command, request).map(Planned::Unbatched)
        }
    };
    planned.unwrap_or_else(Planned::Reply)
}

fn reply(session: &mut Session, command: OnSession, mut request: Request) -> Plan<Reply> {
    match command {
        OnSession::Auth => connection::auth(request),
        OnSession::Client => connection::client(session, request),
        OnSession::Command => server::command(request),
        OnSession::Config => server::config(session, request),
        OnSession::Discard => session.discard(),
        OnSession::Echo => Ok(Reply::maybe(request.pop())),
        OnSession::Hello => connection::hello(session, request),
        OnSession::Multi => session.multi(),
        OnSession::Ping => connection::ping(session, request),
        OnSession::Quit => session.quit(),
        OnSession::Reset => session.reset(),
        OnSession::Role => server::role(session),
        OnSession::Select => connection::select(session, request),
        OnSession::Sentinel => session.sentinel.answer(&session.asker(), request),
        OnSession::Time => Ok(time(&session.gateway.service.calendar())),
        OnSession::Unwatch => session.unwatch(),
        OnSession::Wait => server::wait(&request).map(|_| Reply::Integer(replicas(session))),
    }
}
