//! The supported commands.
//!
//! Most become steps of a [`Run`](common::types::Run), with a function that makes the reply from their
//! results. So the commands of a pipeline share log entries. The server runs the others: [`OnSession`] and [`Alone`].

mod bits;
mod bloom;
mod collections;
#[cfg(test)]
mod fuzz;
mod groups;
mod hashes;
mod inspection;
mod keys;
mod lists;
mod messages;
mod pattern;
mod scan;
mod sets;
mod sketches;
mod sorted_sets;
mod steps;
mod stream_info;
mod streams;
mod strings;
mod subcommands;
mod table;

use std::{str::FromStr, sync::LazyLock};

use bytes::Bytes;
use common::{protocol::Step, types::Get};
use raftnoded_base::limits::{MAX_COMMAND_KEYS, MAX_SETTING_BYTES};
use raftnoded_state::hub::Hub;

use super::{
    expiry::Calendar,
    reply::{Reply, Version},
    request::Request,
};
pub(crate) use collections::{Awaited, On, elements, found, millis_to_wait};
pub(crate) use keys::{read_typed, type_of, typed};
pub(crate) use pattern::Pattern;
pub(crate) use scan::{Scan, add_bookmark, cursor_of, find_bookmark};
use steps::Add;
pub(crate) use steps::{Call, Draft, Limits, Results, Steps, results_size};
pub(crate) use strings::msetnx;
pub(crate) use table::{COMMANDS, Row, describe};

/// No option is longer.
const MAX_OPTION_BYTES: usize = 64;

/// Makes the reply to a command from the results of its steps. `Err` is an error reply, too.
pub(crate) type Answer = Box<dyn FnOnce(&mut Results) -> Result<Reply, Reply> + Send>;

pub(crate) type Plan<T> = Result<T, Reply>;

/// The run that gets the steps of a command, and the namespace in which they work.
pub(crate) struct OpenRun<'a> {
    namespace: &'a str,
    steps: &'a mut Vec<Step>,
}

impl OpenRun<'_> {
    fn push(&mut self, step: Step) {
        self.steps.push(step);
    }

    /// Adds a step that reads a key.
    fn read(&mut self, key: &Bytes) {
        self.push(get(self.namespace, key));
    }
}

/// Adds the steps of a command.
pub(crate) type AddSteps = fn(Request, &mut OpenRun) -> Plan<Answer>;

/// The same for a command that sets or reads an expiry.
pub(crate) type AddTimed = fn(Request, &mut OpenRun, &Calendar) -> Plan<Answer>;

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
pub(crate) enum Handler {
    /// Adds steps to a run.
    Steps(AddSteps),
    /// Adds steps that may depend on the date.
    Timed(AddTimed),
    /// Adds steps, and parses the values that they read.
    Inspects(AddSteps),
    /// Adds steps, and converts the elements that they return.
    Lists(AddSteps),
    /// Like `Lists`. Outside transactions and scripts, it is repeated until it has a result.
    Blocks(AddSteps, fn(&Request) -> Plan<Option<Awaited>>),
    /// Publishes a message.
    Message,
    /// Runs on the leader: a script, or a [procedure](super::script::procedures).
    Script,
    /// Adds a step for each key and value. Either all are stored or none.
    StoresPairs(AddSteps),
    /// Needs only the state of the connection.
    Session(OnSession),
    /// Runs between two runs.
    Unbatched(Alone),
}

/// The commands that need only the state of a connection.
#[derive(Clone, Copy)]
pub(crate) enum OnSession {
    Auth,
    Client,
    Command,
    Config,
    Discard,
    Echo,
    Hello,
    Multi,
    Ping,
    Quit,
    Reset,
    Role,
    Select,
    Sentinel,
    Time,
    Unwatch,
    Wait,
}

/// The commands that run between two runs.
#[derive(Clone, Copy)]
pub(crate) enum Alone {
    DbSize,
    Exec,
    FlushAll,
    FlushDb,
    Info,
    Keys,
    MSetNx,
    PubSub,
    Scan,
    Subscription,
    Watch,
}

/// A command with its steps, or with what else it needs.
pub(crate) enum Drafted {
    Steps(Draft),
    Session(OnSession, Request),
    Unbatched(Alone, Request),
}

impl Handler {
    /// Returns the handler of the same command in a transaction.
    pub(crate) fn in_transaction(self) -> Self {
        match self {
            // They must see the earlier commands, which only the leader can arrange.
            Self::Unbatched(Alone::DbSize | Alone::Keys | Alone::MSetNx | Alone::Scan) => {
                Self::Script
            }
            other => other,
        }
    }

    /// Prepares a command in a namespace. A message counts its receivers in `hub`, and a script replies in `version`.
    pub(crate) fn draft(
        self,
        request: Request,
        namespace: &str,
        version: Version,
        hub: Option<&Hub>,
        calendar: impl FnOnce() -> Calendar,
    ) -> Drafted {
        let (add, kind) = match self {
            Self::Steps(add) => (Add::Steps(add), Kind::Plain),
            Self::Timed(add) => (Add::Timed(add, calendar()), Kind::Plain),
            Self::Inspects(add) => (Add::Steps(add), Kind::Inspects),
            Self::Lists(add) | Self::Blocks(add, _) => (Add::Steps(add), Kind::Lists),
            Self::StoresPairs(add) => (Add::Steps(add), Kind::StoresPairs),
            Self::Message => {
                let receivers = messages::receivers(hub, namespace, &request);
                (Add::Message(receivers), Kind::Plain)
            }
            Self::Script => (Add::Script(version), Kind::Plain),
            Self::Session(command) => return Drafted::Session(command, request),
            Self::Unbatched(command) => return Drafted::Unbatched(command, request),
        };
        Drafted::Steps(Draft::new(add, kind, request))
    }
}

/// A command of a script.
pub(crate) enum Scripted {
    Steps(Draft),
    /// It has no steps, and the right number of arguments.
    Other(Request),
}

/// Plans a command of a script.
pub(crate) fn plan_scripted(
    hub: Option<&Hub>,
    calendar: impl FnOnce() -> Calendar,
    namespace: &str,
    request: Request,
) -> Plan<Scripted> {
    let (_, handler) = look_up(&request).map_err(Unfit::in_script)?;
    if matches!(handler, Handler::Script) {
        return Ok(Scripted::Other(request));
    }
    Ok(
        match handler.draft(request, namespace, Version::Two, hub, calendar) {
            Drafted::Steps(draft) => Scripted::Steps(draft),
            Drafted::Session(_, request) | Drafted::Unbatched(_, request) => {
                Scripted::Other(request)
            }
        },
    )
}

/// The names in [`COMMANDS`] as numbers, which are faster to compare.
static NUMBERS: LazyLock<Vec<u128>> = LazyLock::new(|| {
    COMMANDS
        .iter()
        .map(|it| as_number(it.0.as_bytes()))
        .collect()
});

/// Returns the first 16 bytes of a name in lowercase. The numbers have the order of the names.
fn as_number(name: &[u8]) -> u128 {
    let start = &name[..name.len().min(size_of::<u128>())];
    let append = |number: u128, byte: &u8| number << 8 | u128::from(byte.to_ascii_lowercase());
    let padding = 8 * (size_of::<u128>() - start.len()) as u32;
    start.iter().fold(0, append).unbounded_shl(padding)
}

/// Returns the row of a command.
pub(crate) fn row_of(name: &[u8]) -> Option<&'static Row> {
    let row = &COMMANDS[NUMBERS.binary_search(&as_number(name)).ok()?];
    row.0.as_bytes().eq_ignore_ascii_case(name).then_some(row)
}

/// Looks a command up, and checks the number of its arguments.
pub(crate) fn find(request: &Request) -> Result<(&'static str, Handler), Reply> {
    look_up(request).map_err(Reply::from)
}

/// Returns whether a request is a command that only reads keys.
pub(crate) fn only_reads(request: &Request) -> bool {
    let row = request.first().and_then(|name| row_of(name));
    matches!(row, Some((_, _, _, table::Effect::Read, _)))
}

fn look_up(request: &Request) -> Result<(&'static str, Handler), Unfit> {
    let given = request.first().map_or(&b""[..], |name| name);
    let Some(&(name, arity, handler, ..)) = row_of(given) else {
        return Err(Unfit::Unknown(option(given).escape_debug().to_string()));
    };
    if !has_arity(request, arity) {
        return Err(Unfit::WrongNumber(name.to_owned()));
    }

    let is_setting = matches!(handler, Handler::Session(_)) || name == "info";
    let sizes = request.iter().map(|part| part.len() + 1);
    if is_setting && !matches!(name, "echo" | "ping") && sizes.sum::<usize>() > MAX_SETTING_BYTES {
        return Err(Unfit::TooLong(name));
    }

    // COMMAND also works without a subcommand.
    let (rows @ [_, ..], Some(given)) = (subcommands::of(name), request.get(1)) else {
        return Ok((name, handler));
    };
    let subcommand = option(given);
    let (arity, handler) = match rows.iter().find(|row| row.1 == subcommand) {
        Some(&(_, _, arity, _)) => (arity, handler),
        None if subcommand == "help" => (2, Handler::Steps(subcommands::help)),
        None => return Err(Unfit::UnknownSubcommand(name, subcommand)),
    };
    if !has_arity(request, arity) {
        return Err(Unfit::WrongNumber(format!("{name}|{subcommand}")));
    }
    Ok((name, handler))
}

/// Returns whether a request has this number of arguments, or at least that many if the number is negative.
fn has_arity(request: &Request, arity: i64) -> bool {
    let count = i64::try_from(request.len()).unwrap_or(i64::MAX);
    count == arity || (arity < 0 && count >= -arity)
}

/// Why a request fits no command. Each variant has the name of the command.
enum Unfit {
    Unknown(String),
    UnknownSubcommand(&'static str, String),
    WrongNumber(String),
    TooLong(&'static str),
}

impl Unfit {
    /// Returns the error in the words that Redis has for scripts. Libraries look for them.
    fn in_script(self) -> Reply {
        let unknown = |what: String| {
            Reply::error(format!("Unknown Redis command called from script: {what}"))
        };
        match self {
            Self::Unknown(name) => unknown(unknown_command(&name)),
            Self::UnknownSubcommand(name, given) => unknown(unknown_subcommand(name, &given)),
            Self::WrongNumber(_) => {
                Reply::error("Wrong number of args calling Redis command from script")
            }
            Self::TooLong(_) => self.into(),
        }
    }
}

impl From<Unfit> for Reply {
    fn from(unfit: Unfit) -> Self {
        match unfit {
            Unfit::Unknown(name) => Self::error(unknown_command(&name)),
            Unfit::UnknownSubcommand(name, given) => Self::error(unknown_subcommand(name, &given)),
            Unfit::WrongNumber(name) => wrong_number(&name),
            Unfit::TooLong(name) => {
                let name = name.to_uppercase();
                Self::error(format!("{name} has at most {MAX_SETTING_BYTES} bytes"))
            }
        }
    }
}

fn unknown_command(name: &str) -> String {
    format!("unknown command '{name}': raftnode does not support it")
}

fn unknown_subcommand(command: &str, name: &str) -> String {
    let (command, name) = (command.to_uppercase(), name.escape_debug());
    format!("unknown subcommand '{name}': raftnode does not support it. Try {command} HELP.")
}

/// Returns the reply to TIME.
pub(crate) fn time(calendar: &Calendar) -> Reply {
    let now = calendar.date.now();
    let parts = [now.as_secs(), now.subsec_micros().into()];
    Reply::Array(parts.map(|part| Reply::text(part.to_string())).into())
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

/// Parses an argument as text.
pub(crate) fn parse<T: FromStr>(argument: &[u8]) -> Option<T> {
    str::from_utf8(argument).ok()?.parse().ok()
}

/// Parses a decimal number without leading zeros or a plus sign.
pub(crate) fn integer(argument: &[u8]) -> Result<i64, Reply> {
    parse::<i64>(argument)
        .filter(|number| number.to_string().as_bytes() == argument)
        .ok_or_else(|| Reply::error("value is not an integer or out of range"))
}

/// Parses an [`integer`]. A negative one gets the message `error`.
fn not_negative(argument: &[u8], error: &str) -> Plan<u64> {
    u64::try_from(integer(argument)?).map_err(|_| Reply::error(error))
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

/// Returns a step that asks about a key. A cache does not count that as a use.
fn inspect(namespace: &str, key: &Bytes) -> Step {
    get_with(Bytes::new(), namespace, key)
}

/// The same as a use of the key.
fn visit(namespace: &str, key: &Bytes) -> Step {
    get_with(Bytes::from_static(b"use"), namespace, key)
}

/// Returns a step that reads a key. With any item, it does not join the blocks of a bitmap.
fn get_with(item: Bytes, namespace: &str, key: &Bytes) -> Step {
    Step::Get(Get {
        items: vec![item],
        ..Get::new(namespace, key.clone())
    })
}

/// Adds a step for each key. Returns their number.
fn get_all(keys: &[Bytes], run: &mut OpenRun, get: fn(&str, &Bytes) -> Step) -> Plan<usize> {
    if keys.len() > MAX_COMMAND_KEYS {
        return Err(Reply::error(format!(
            "a command reads at most {MAX_COMMAND_KEYS} keys; send several"
        )));
    }
    let steps = keys.iter().map(|key| get(run.namespace, key));
    run.steps.extend(steps);
    Ok(keys.len())
}

/// Returns each name once, for commands in which a second time changes nothing.
pub(crate) fn distinct(names: &[Bytes]) -> Vec<Bytes> {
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
        assert!(NUMBERS.is_sorted_by(|a, b| a < b));
    }
}
