//! The supported commands.
//!
//! Most become steps of a [`Run`](common::types::Run), with a function that makes the reply from their
//! results. So the commands of a pipeline are one log entry. The others run alone, between two runs.

mod bloom;
mod connection;
#[cfg(test)]
mod fuzz;
mod hashes;
mod keys;
mod scan;
mod sketches;
mod strings;

use std::collections::VecDeque;

use bytes::Bytes;
use common::{
    Rejection,
    types::{Entry, Get, PutReply, Step, StepResult, Txn},
};

use super::{
    reply::{Reply, WRONG_TYPE},
    request::Request,
    session::{Session, Transaction},
};
pub(super) use connection::info;
pub(super) use keys::type_of;
pub(super) use scan::{Cursors, Pattern, Scan};

/// Makes the reply to a command from the results of its steps. `Err` is an error reply, too.
pub(super) type Answer = Box<dyn FnOnce(&mut Results) -> Result<Reply, Reply> + Send>;

type Plan<T> = Result<T, Reply>;

/// Commands by kind.
#[derive(Clone, Copy)]
enum Handler {
    /// Adds steps to a run.
    Steps(fn(&str, Request, &mut Vec<Step>) -> Plan<Answer>),
    /// Needs only the state of the connection.
    Session(fn(&mut Session, Request) -> Plan<Reply>),
    /// Runs between two runs.
    Unbatched(fn(&mut Session, Request) -> Plan<Unbatched>),
}
use Handler::{Session as C, Steps as S, Unbatched as A};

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
    ("command", -1, C(connection::command)),
    ("config", -2, C(connection::config)),
    ("dbsize", 1, A(|session, _| Ok(Unbatched::Count(session.namespace.clone())))),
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
    ("flushall", -1, A(|session, _| Ok(Unbatched::Flush(session.databases())))),
    ("flushdb", -1, A(|session, _| Ok(Unbatched::Flush(vec![session.namespace.clone()])))),
    ("get", 2, S(strings::get)),
    ("getdel", 2, S(strings::getdel)),
    ("getex", -2, S(strings::getex)),
    ("getrange", 4, S(strings::getrange)),
    ("getset", 3, S(strings::getset)),
    ("hdel", -3, S(hashes::hdel)),
    ("hello", -1, C(connection::hello)),
    ("hexists", 3, S(hashes::hexists)),
    ("hget", 3, S(hashes::hget)),
    ("hgetall", 2, S(hashes::hgetall)),
    ("hincrby", 4, S(hashes::hincrby)),
    ("hkeys", 2, S(hashes::hkeys)),
    ("hlen", 2, S(hashes::hlen)),
    ("hmget", -3, S(hashes::hmget)),
    ("hmset", -4, S(hashes::hmset)),
    ("hscan", -3, S(hashes::hscan)),
    ("hset", -4, S(hashes::hset)),
    ("hsetnx", 4, S(hashes::hsetnx)),
    ("hstrlen", 3, S(hashes::hstrlen)),
    ("hvals", 2, S(hashes::hvals)),
    ("incr", 2, S(strings::incr)),
    ("incrby", 3, S(strings::incrby)),
    ("info", -1, A(|_, _| Ok(Unbatched::Info))),
    ("keys", 2, A(scan::keys)),
    ("mget", -2, S(strings::mget)),
    ("mset", -3, S(strings::mset)),
    ("msetnx", -3, A(strings::msetnx)),
    ("multi", 1, C(|session, _| session.multi())),
    ("persist", 2, S(keys::persist)),
    ("pexpire", -3, S(keys::pexpire)),
    ("pexpireat", -3, S(keys::pexpireat)),
    ("pexpiretime", 2, S(keys::pexpiretime)),
    ("pfadd", -2, S(sketches::pfadd)),
    ("pfcount", -2, S(sketches::pfcount)),
    ("pfmerge", -2, S(sketches::pfmerge)),
    ("ping", -1, C(connection::ping)),
    ("psetex", 4, S(strings::psetex)),
    ("pttl", 2, S(keys::pttl)),
    ("quit", -1, C(|session, _| session.quit())),
    ("rename", 3, S(keys::rename)),
    ("renamenx", 3, S(keys::renamenx)),
    ("reset", 1, C(|session, _| session.reset())),
    ("role", 1, C(connection::role)),
    ("scan", -2, A(scan::scan)),
    ("select", 2, C(connection::select)),
    ("sentinel", -2, C(connection::sentinel)),
    ("set", -3, S(strings::set)),
    ("setex", 4, S(strings::setex)),
    ("setnx", 3, S(strings::setnx)),
    ("setrange", 4, S(strings::setrange)),
    ("strlen", 2, S(strings::strlen)),
    ("substr", 4, S(strings::getrange)),
    ("time", 1, C(connection::time)),
    ("touch", -2, S(keys::exists)),
    ("ttl", 2, S(keys::ttl)),
    ("type", 2, S(keys::kind)),
    ("unlink", -2, S(keys::del)),
    ("unwatch", 1, C(|session, _| session.unwatch())),
    ("watch", -2, A(keys::watch)),
];

/// Commands that run in a transaction's place, not in it.
const NEVER_QUEUED: [&str; 7] = [
    "multi", "exec", "discard", "watch", "reset", "quit", "hello",
];

/// How a command continues.
pub(super) enum Planned {
    Reply(Reply),
    /// It has added this number of steps.
    Steps(usize, Answer),
    Unbatched(Unbatched),
}

/// A command that runs between two runs.
pub(super) enum Unbatched {
    /// Counts the keys of a namespace.
    Count(String),
    /// Deletes all keys of namespaces.
    Flush(Vec<String>),
    Watch(Vec<Get>),
    Exec(Transaction),
    /// Replies 1 if the comparisons held, else 0.
    Txn(Txn),
    Scan(Scan),
    Keys(String, Pattern),
    Info,
}

/// Plans a command. Its steps are added to `steps`.
pub(super) fn plan(session: &mut Session, request: Request, steps: &mut Vec<Step>) -> Planned {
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
    run(session, handler, request, steps)
}

/// Plans a command of a transaction.
pub(super) fn plan_queued(
    session: &mut Session,
    request: Request,
    steps: &mut Vec<Step>,
) -> Planned {
    match find(&request) {
        Ok((_, handler)) => run(session, handler, request, steps),
        Err(error) => Planned::Reply(error),
    }
}

fn run(
    session: &mut Session,
    handler: Handler,
    request: Request,
    steps: &mut Vec<Step>,
) -> Planned {
    let planned = match handler {
        Handler::Session(reply) => reply(session, request).map(Planned::Reply),
        Handler::Unbatched(alone) => alone(session, request).map(Planned::Unbatched),
        Handler::Steps(add) => {
            let before = steps.len();
            let answer = add(&session.namespace, request, steps);
            let checked = answer.and_then(|answer| {
                let mut added = steps[before..].iter();
                let checked = added.try_for_each(|step| session.bounds.check_step(step).map(drop));
                checked.map_err(|error| Reply::from(&error))?;
                Ok(Planned::Steps(steps.len() - before, answer))
            });
            if checked.is_err() {
                steps.truncate(before);
            }
            checked
        }
    };
    planned.unwrap_or_else(Planned::Reply)
}

fn find(request: &Request) -> Result<(&'static str, Handler), Reply> {
    let given = request.first().map_or(&b""[..], |name| name);
    let lowercase = given.iter().map(u8::to_ascii_lowercase);
    let found = COMMANDS.binary_search_by(|(name, _, _)| name.bytes().cmp(lowercase.clone()));
    let Ok(found) = found else {
        let name = option(&given[..given.len().min(32)]);
        let name = name.escape_debug();
        return Err(Reply::error(format!(
            "unknown command '{name}': raftnode does not support it"
        )));
    };
    let (name, arity, handler) = COMMANDS[found];
    let count = i64::try_from(request.len()).unwrap_or(i64::MAX);
    if count == arity || (arity < 0 && count >= -arity) {
        return Ok((name, handler));
    }
    Err(wrong_number(name))
}

fn wrong_number(name: &str) -> Reply {
    Reply::error(format!("wrong number of arguments for '{name}' command"))
}

fn syntax_error() -> Reply {
    Reply::error("syntax error")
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

/// The results of steps, in order.
pub(super) struct Results(pub VecDeque<StepResult>);

impl Results {
    /// Makes the reply to a command from the next `count` results.
    pub(super) fn answer(&mut self, count: usize, answer: Answer) -> Reply {
        let left = self.0.len().saturating_sub(count);
        let reply = answer(self).unwrap_or_else(|error| error);
        // After an error, some results were not read.
        self.0.drain(..self.0.len().saturating_sub(left));
        reply
    }

    /// Returns why the next step was rejected, if it was.
    fn rejection(&self) -> Option<&Rejection> {
        match self.0.front() {
            Some(StepResult::Rejected(rejection)) => Some(rejection),
            _ => None,
        }
    }

    fn next(&mut self) -> Result<StepResult, Reply> {
        match self.0.pop_front() {
            Some(StepResult::Rejected(rejection)) => Err(Reply::from(&rejection)),
            Some(StepResult::Forgotten) => Err(Reply::Error(
                "TRYAGAIN the leader changed and the value was lost; read it again".to_owned(),
            )),
            Some(result) => Ok(result),
            None => Err(mismatch()),
        }
    }

    fn entry(&mut self) -> Result<Option<Entry>, Reply> {
        match self.next()? {
            StepResult::Entry(entry) => Ok(entry),
            _ => Err(mismatch()),
        }
    }

    fn value(&mut self) -> Result<Option<Bytes>, Reply> {
        match self.entry()? {
            Some(entry) if entry.bloom.is_some() => Err(Reply::Error(WRONG_TYPE.to_owned())),
            entry => Ok(entry.map(|entry| entry.value)),
        }
    }

    /// Returns the result of a put, or `None` if its condition did not hold.
    fn stored(&mut self) -> Result<Option<PutReply>, Reply> {
        if let Some(Rejection::ConditionFailed { .. }) = self.rejection() {
            return Ok(None);
        }
        match self.next()? {
            StepResult::Put(reply) => Ok(Some(reply)),
            _ => Err(mismatch()),
        }
    }

    /// Returns the result of a step that changes existing keys, or `None` if the namespace is missing.
    fn existing(&mut self) -> Result<Option<StepResult>, Reply> {
        match self.rejection() {
            Some(Rejection::NamespaceNotFound { .. }) => Ok(None),
            _ => self.next().map(Some),
        }
    }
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
