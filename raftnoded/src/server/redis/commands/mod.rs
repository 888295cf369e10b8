//! The supported commands.
//!
//! Most become steps of a [`Run`](common::types::Run), with a function that makes the reply from their
//! results. So the commands of a pipeline share log entries. The others run alone, between two runs.

mod bloom;
mod clients;
mod connection;
#[cfg(test)]
mod fuzz;
mod hashes;
mod keys;
mod pattern;
mod scan;
mod server;
mod sketches;
mod steps;
mod strings;

use bytes::Bytes;
use common::types::{Get, Step, Txn};

use super::{
    reply::Reply,
    request::Request,
    session::{Session, Transaction},
};
pub(super) use keys::type_of;
pub(super) use pattern::Pattern;
pub(super) use scan::{Cursors, Scan};
pub(super) use server::{Sections, info};
pub(super) use steps::{Call, Draft, Results, Steps, results_size};

/// The maximum number of keys that a command reads.
const MAX_KEYS: usize = 128 * 1024;

/// The maximum size of a command about the connection or the server, unless it returns its argument.
const MAX_SETTING_BYTES: usize = 4096;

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
    StoresPairs,
}

/// Commands by kind.
#[derive(Clone, Copy)]
enum Handler {
    /// Adds steps to a run.
    Steps(AddSteps),
    /// Adds steps, and parses the values that they read.
    Inspects(AddSteps),
    /// Adds a step for each key and value. Either all are stored or none.
    StoresPairs(AddSteps),
    /// Needs only the state of the connection.
    Session(fn(&mut Session, Request) -> Plan<Reply>),
    /// Runs between two runs.
    Unbatched(fn(&mut Session, Request) -> Plan<Unbatched>),
}
use Handler::{Inspects as I, Session as C, Steps as S, StoresPairs as P, Unbatched as A};

/// Names, and the number of arguments with the name: the least, if it is negative. Ordered by name.
#[rustfmt::skip]
const COMMANDS: &[(&str, i64, Handler)] = &[
    ("append", 3, S(strings::append)),
    ("auth", -2, C(connection::auth)),
    ("bf.add", 3, S(bloom::add_one)),
    ("bf.exists", 3, S(bloom::exists)),
    ("bf.info", -2, S(bloom::info)),
    ("bf.madd", -3, S(bloom::madd)),
    ("bf.mexists", -3, S(bloom::mexists)),
    ("bf.reserve", -4, S(bloom::reserve)),
    ("client", -2, C(connection::client)),
    ("command", -1, C(server::command)),
    ("config", -2, C(server::config)),
    ("dbsize", 1, A(|_, _| Ok(Unbatched::Count))),
    ("decr", 2, S(strings::decr)),
    ("decrby", 3, S(strings::decrby)),
    ("del", -2, S(keys::del)),
    ("discard", 1, C(|session, _| session.discard())),
    ("echo", 2, C(|_, mut request| Ok(Reply::maybe(request.pop())))),
    ("exec", 1, A(|session, _| session.take_transaction().map(Unbatched::Exec))),
    ("exists", -2, S(keys::exists)),
    ("expire", -3, S(keys::expire)),
    ("expireat", -3, S(keys::expireat)),
    ("expiretime", 2, S(keys::expiretime)),
    ("flushall", -1, A(keys::flushall)),
    ("flushdb", -1, A(keys::flushdb)),
    ("get", 2, S(strings::get)),
    ("getdel", 2, S(strings::getdel)),
    ("getex", -2, S(strings::getex)),
    ("getrange", 4, S(strings::getrange)),
    ("getset", 3, S(strings::getset)),
    ("hdel", -3, S(hashes::hdel)),
    ("hello", -1, C(connection::hello)),
    ("hexists", 3, I(hashes::hexists)),
    ("hget", 3, I(hashes::hget)),
    ("hgetall", 2, I(hashes::hgetall)),
    ("hincrby", 4, S(hashes::hincrby)),
    ("hkeys", 2, I(hashes::hkeys)),
    ("hlen", 2, I(hashes::hlen)),
    ("hmget", -3, I(hashes::hmget)),
    ("hmset", -4, S(hashes::hmset)),
    ("hscan", -3, I(hashes::hscan)),
    ("hset", -4, S(hashes::hset)),
    ("hsetnx", 4, S(hashes::hsetnx)),
    ("hstrlen", 3, I(hashes::hstrlen)),
    ("hvals", 2, I(hashes::hvals)),
    ("incr", 2, S(strings::incr)),
    ("incrby", 3, S(strings::incrby)),
    ("info", -1, A(server::sections)),
    ("keys", 2, A(scan::keys)),
    ("mget", -2, S(strings::mget)),
    ("mset", -3, P(strings::mset)),
    ("msetnx", -3, A(strings::msetnx)),
    ("multi", 1, C(|session, _| session.multi())),
    ("persist", 2, S(keys::persist)),
    ("pexpire", -3, S(keys::pexpire)),
    ("pexpireat", -3, S(keys::pexpireat)),
    ("pexpiretime", 2, S(keys::pexpiretime)),
    ("pfadd", -2, S(sketches::pfadd)),
    ("pfcount", -2, I(sketches::pfcount)),
    ("pfmerge", -2, S(sketches::pfmerge)),
    ("ping", -1, C(connection::ping)),
    ("psetex", 4, S(strings::psetex)),
    ("pttl", 2, S(keys::pttl)),
    ("quit", -1, C(|session, _| session.quit())),
    ("rename", 3, S(keys::rename)),
    ("renamenx", 3, S(keys::renamenx)),
    ("reset", 1, C(|session, _| session.reset())),
    ("role", 1, C(server::role)),
    ("scan", -2, A(scan::scan)),
    ("select", 2, C(connection::select)),
    ("sentinel", -2, C(server::sentinel)),
    ("set", -3, S(strings::set)),
    ("setex", 4, S(strings::setex)),
    ("setnx", 3, S(strings::setnx)),
    ("setrange", 4, S(strings::setrange)),
    ("strlen", 2, S(strings::strlen)),
    ("substr", 4, S(strings::getrange)),
    ("time", 1, C(server::time)),
    ("touch", -2, S(keys::exists)),
    ("ttl", 2, S(keys::ttl)),
    ("type", 2, I(keys::kind)),
    ("unlink", -2, S(keys::del)),
    ("unwatch", 1, C(|session, _| session.unwatch())),
    ("watch", -2, A(keys::watch)),
];

/// Commands that run in a transaction's place, not in it.
const NEVER_QUEUED: [&str; 6] = ["multi", "exec", "discard", "watch", "reset", "quit"];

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
    Txn(Txn),
    Scan(Scan),
    Keys(Pattern),
    Info(Sections),
    Clients(clients::Selection),
}

/// Plans a command.
pub(super) fn plan(session: &mut Session, request: Request) -> Planned {
    let (name, handler) = match find(&request) {
        Ok(found) => found,
        Err(error) => {
            session.break_transaction();
            return Planned::Reply(error);
        }
    };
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
    run(session, handler, request)
}

/// Plans a command of a transaction.
pub(super) fn plan_queued(session: &mut Session, request: Request) -> Planned {
    match find(&request) {
        Ok((_, handler)) => run(session, handler, request),
        Err(error) => Planned::Reply(error),
    }
}

fn run(session: &mut Session, handler: Handler, request: Request) -> Planned {
    let draft = |add, kind, request| Ok(Planned::Steps(Draft { add, kind, request }));
    let planned = match handler {
        Handler::Session(reply) => reply(session, request).map(Planned::Reply),
        Handler::Unbatched(alone) => alone(session, request).map(Planned::Unbatched),
        Handler::Steps(add) => draft(add, Kind::Plain, request),
        Handler::Inspects(add) => draft(add, Kind::Inspects, request),
        Handler::StoresPairs(add) => draft(add, Kind::StoresPairs, request),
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

fn wrong_number(name: &str) -> Reply {
    Reply::error(format!("wrong number of arguments for '{name}' command"))
}

fn syntax_error() -> Reply {
    Reply::error("syntax error")
}

fn unsupported(command: &str, subcommand: &str) -> Reply {
    let subcommand = subcommand.to_uppercase();
    Reply::error(format!(
        "raftnode does not support {command} {} with these arguments",
        subcommand.escape_debug()
    ))
}

/// Parses a decimal number without leading zeros or a plus sign.
fn integer(argument: &[u8]) -> Result<i64, Reply> {
    let number = str::from_utf8(argument)
        .ok()
        .and_then(|text| text.parse::<i64>().ok());
    number
        .filter(|number| number.to_string().as_bytes() == argument)
        .ok_or_else(|| Reply::error("value is not an integer or out of range"))
}

/// Returns an option in lower case.
fn option(argument: &[u8]) -> String {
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
    if keys.len() > MAX_KEYS {
        return Err(Reply::error(format!(
            "a command reads at most {MAX_KEYS} keys; send several"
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

fn mismatch() -> Reply {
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
