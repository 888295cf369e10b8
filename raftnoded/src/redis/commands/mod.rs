//! The supported commands.
//!
//! Most become steps of a [`Run`](common::types::Run), with a function that makes the reply from their
//! results. So the commands of a pipeline share log entries. The others run alone, between two runs.

mod bloom;
mod clients;
mod collections;
mod connection;
#[cfg(test)]
mod fuzz;
mod hashes;
mod keys;
mod lists;
mod messages;
mod pattern;
mod scan;
mod server;
mod sets;
mod sketches;
mod sorted_sets;
mod steps;
mod streams;
mod strings;
mod table;

use bytes::Bytes;
use common::{
    protocol::{Step, TopicKind},
    types::{Get, Txn},
};

use super::{
    reply::Reply,
    request::Request,
    session::{Session, Transaction},
};
use crate::{
    limits::{MAX_COMMAND_KEYS, MAX_SETTING_BYTES},
    service::Service,
};
pub(crate) use collections::Awaited;
pub(crate) use keys::type_of;
pub(crate) use messages::Census;
pub(crate) use pattern::Pattern;
pub(crate) use scan::{Cursors, Scan};
pub(crate) use server::{Sections, info, time};
use steps::Add;
pub(crate) use steps::{Call, Draft, Results, Steps, results_size};
use table::COMMANDS;

/// No option is longer.
const MAX_OPTION_BYTES: usize = 64;

/// Makes the reply to a command from the results of its steps. `Err` is an error reply, too.
type Answer = Box<dyn FnOnce(&mut Results) -> Result<Reply, Reply> + Send>;

type Plan<T> = Result<T, Reply>;

/// Adds the steps of a command in a namespace.
type AddSteps = fn(&str, Request, &mut Vec<Step>) -> Plan<Answer>;

/// The effect of a command with steps. See [`Handler`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Plain,
    Inspects,
    Lists,
    StoresPairs,
}

/// Commands by kind.
#[derive(Clone, Copy)]
enum Handler {
    /// Adds steps to a run.
    Steps(AddSteps),
    /// Adds steps, and parses the values that they read.
    Inspects(AddSteps),
    /// Adds steps, and converts the elements that they return.
    Lists(AddSteps),
    /// Like `Lists`. Outside transactions and scripts, it is repeated until it has a result.
    Blocks(AddSteps, fn(&Request) -> Plan<Option<Awaited>>),
    /// Publishes a message.
    Message,
    /// Runs on the leader.
    Script,
    /// Adds a step for each key and value. Either all are stored or none.
    StoresPairs(AddSteps),
    /// Needs only the state of the connection.
    Session(fn(&mut Session, Request) -> Plan<Reply>),
    /// Runs between two runs.
    Unbatched(fn(&mut Session, Request) -> Plan<Unbatched>),
}

/// Commands that run in a transaction's place, not in it.
const NEVER_QUEUED: [&str; 6] = ["multi", "exec", "discard", "watch", "reset", "quit"];

/// Commands for a subscriber in version 2 of the protocol, besides those that change its subscriptions.
const WHILE_LISTENING: [&str; 3] = ["ping", "quit", "reset"];

/// How a command continues.
pub(crate) enum Planned {
    Reply(Reply),
    Steps(Draft),
    Unbatched(Unbatched),
}

/// A command that runs between two runs.
pub(crate) enum Unbatched {
    /// Counts the keys of the selected database.
    Count,
    /// Deletes all keys of namespaces.
    Flush(Vec<String>),
    Watch(Vec<Bytes>),
    Exec(Transaction),
    /// Replies 1 if the comparisons held, else 0.
    Txn(Txn),
    Scan(Scan),
    Keys(Pattern),
    Info(Sections),
    Clients(clients::Selection),
    Block(Awaited, Draft),
    Subscribe(TopicKind, Vec<Bytes>),
    Unsubscribe(TopicKind, Vec<Bytes>),
    Census(Census),
}

/// Plans a command.
pub(crate) fn plan(session: &mut Session, request: Request) -> Planned {
    let (name, handler) = match find(&request) {
        Ok(found) => found,
        Err(error) => {
            session.break_transaction();
            return Planned::Reply(error);
        }
    };
    if session.only_listens() && !name.ends_with("subscribe") && !WHILE_LISTENING.contains(&name) {
        return Planned::Reply(Reply::error(format!(
            "Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
        )));
    }
    if session.in_transaction() && !NEVER_QUEUED.contains(&name) {
        if let Handler::Unbatched(_) = handler {
            session.break_transaction();
            let name = name.to_uppercase();
            return Planned::Reply(Reply::error(format!("{name} does not work in MULTI")));
        }
        return Planned::Reply(session.queue(request));
    }
    if name == "client"
        && let Some(selection) = clients::Selection::of(&request)
    {
        return selection.map_or_else(Planned::Reply, |it| {
            Planned::Unbatched(Unbatched::Clients(it))
        });
    }
    if let Handler::Blocks(add, awaited) = handler
        && let Some(awaited) = awaited(&request).transpose()
    {
        let draft = Draft {
            add: Add::Steps(add),
            kind: Kind::Lists,
            request,
        };
        return awaited.map_or_else(Planned::Reply, |it| {
            Planned::Unbatched(Unbatched::Block(it, draft))
        });
    }
    run(session, handler, request)
}

/// A command of a script.
pub(crate) enum Scripted {
    Steps(Draft),
    /// It has no steps, and the right number of arguments.
    Other(Request),
}

/// Plans a command of a script.
pub(crate) fn plan_scripted(
    service: &Service,
    namespace: &str,
    request: Request,
) -> Plan<Scripted> {
    let (_, handler) = find(&request).map_err(|error| match error {
        // Libraries look for these words.
        Reply::Error(text) if text.starts_with("ERR unknown command") => Reply::error(format!(
            "Unknown Redis command called from script: {}",
            &text[4..]
        )),
        Reply::Error(text) if text.starts_with("ERR wrong number") => {
            Reply::error("Wrong number of args calling Redis command from script")
        }
        error => error,
    })?;
    Ok(match steps_of(handler, service, namespace, &request) {
        Some((add, kind)) => Scripted::Steps(Draft { add, kind, request }),
        None => Scripted::Other(request),
    })
}

/// Returns how a command adds its steps, unless it needs a session.
fn steps_of(
    handler: Handler,
    service: &Service,
    namespace: &str,
    request: &Request,
) -> Option<(Add, Kind)> {
    Some(match handler {
        Handler::Steps(add) => (Add::Steps(add), Kind::Plain),
        Handler::Inspects(add) => (Add::Steps(add), Kind::Inspects),
        Handler::Lists(add) | Handler::Blocks(add, _) => (Add::Steps(add), Kind::Lists),
        Handler::StoresPairs(add) => (Add::Steps(add), Kind::StoresPairs),
        Handler::Message => (
            Add::Message(messages::receivers(service, namespace, request)),
            Kind::Plain,
        ),
        Handler::Script | Handler::Session(_) | Handler::Unbatched(_) => return None,
    })
}

/// Plans a command of a transaction.
pub(crate) fn plan_queued(session: &mut Session, request: Request) -> Planned {
    match find(&request) {
        Ok((_, handler)) => run(session, handler, request),
        Err(error) => Planned::Reply(error),
    }
}

fn run(session: &mut Session, handler: Handler, request: Request) -> Planned {
    let settings = &session.settings;
    let planned = match handler {
        Handler::Session(reply) => reply(session, request).map(Planned::Reply),
        Handler::Unbatched(alone) => alone(session, request).map(Planned::Unbatched),
        _ => {
            let steps = steps_of(
                handler,
                &session.gateway.service,
                &settings.namespace,
                &request,
            );
            let (add, kind) = steps.unwrap_or((Add::Script(settings.version), Kind::Plain));
            Ok(Planned::Steps(Draft { add, kind, request }))
        }
    };
    planned.unwrap_or_else(Planned::Reply)
}

fn find(request: &Request) -> Result<(&'static str, Handler), Reply> {
    let given = request.first().map_or(&b""[..], |name| name);
    let lowercase = given.iter().map(u8::to_ascii_lowercase);
    let found = COMMANDS.binary_search_by(|(name, _, _)| name.bytes().cmp(lowercase.clone()));
    let Ok(found) = found else {
        let name = option(given);
        let name = name.escape_debug();
        return Err(Reply::error(format!(
            "unknown command '{name}': raftnode does not support it"
        )));
    };
    let (name, arity, handler) = COMMANDS[found];
    let count = i64::try_from(request.len()).unwrap_or(i64::MAX);
    if count != arity && (arity > 0 || count < -arity) {
        return Err(wrong_number(name));
    }
    let is_setting = matches!(handler, Handler::Session(_)) || name == "info";
    let sizes = request.iter().map(|part| part.len() + 1);
    if is_setting && !matches!(name, "echo" | "ping") && sizes.sum::<usize>() > MAX_SETTING_BYTES {
        let name = name.to_uppercase();
        return Err(Reply::error(format!(
            "{name} has at most {MAX_SETTING_BYTES} bytes"
        )));
    }
    Ok((name, handler))
}

pub(crate) fn wrong_number(name: &str) -> Reply {
    Reply::error(format!("wrong number of arguments for '{name}' command"))
}

pub(crate) fn syntax_error() -> Reply {
    Reply::error("syntax error")
}

pub(crate) fn unsupported(command: &str, subcommand: &str) -> Reply {
    let subcommand = subcommand.to_uppercase();
    Reply::error(format!(
        "raftnode does not support {command} {} with these arguments",
        subcommand.escape_debug()
    ))
}

/// Parses a decimal number without leading zeros or a plus sign.
pub(crate) fn integer(argument: &[u8]) -> Result<i64, Reply> {
    let number = str::from_utf8(argument)
        .ok()
        .and_then(|text| text.parse::<i64>().ok());
    number
        .filter(|number| number.to_string().as_bytes() == argument)
        .ok_or_else(|| Reply::error("value is not an integer or out of range"))
}

/// Returns an option in lower case.
pub(crate) fn option(argument: &[u8]) -> String {
    let argument = &argument[..argument.len().min(MAX_OPTION_BYTES)];
    String::from_utf8_lossy(argument).to_ascii_lowercase()
}

/// Takes the arguments after the name. Their number was checked.
fn arguments<const N: usize>(request: Request) -> [Bytes; N] {
    let mut arguments = request.into_iter().skip(1);
    std::array::from_fn(|_| arguments.next().unwrap_or_default())
}

fn get(namespace: &str, key: &Bytes) -> Step {
    Step::Get(Get::new(namespace, key.clone()))
}

/// Adds a step for each key. Returns their number.
fn get_all(namespace: &str, keys: &[Bytes], steps: &mut Vec<Step>) -> Plan<usize> {
    if keys.len() > MAX_COMMAND_KEYS {
        return Err(Reply::error(format!(
            "a command reads at most {MAX_COMMAND_KEYS} keys; send several"
        )));
    }
    steps.extend(keys.iter().map(|key| get(namespace, key)));
    Ok(keys.len())
}

/// Returns each name once, for commands in which a second time changes nothing.
fn distinct(names: &[Bytes]) -> Vec<Bytes> {
    let mut names = names.to_vec();
    names.sort_unstable();
    names.dedup();
    names.shrink_to_fit();
    names
}

pub(crate) fn mismatch() -> Reply {
    Reply::error("the reply belongs to another command")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_ordered_by_name() {
        assert!(COMMANDS.is_sorted_by_key(|(name, _, _)| *name));
    }
}
