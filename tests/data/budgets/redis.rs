//! The commands of the Redis protocol.

use std::{collections::BTreeSet, io::Write, iter::repeat_n, thread};

use ::redis::Cmd;

use super::{Limited, collections};
use crate::harness::{
    resp::{Client, command},
    wire::connect,
};

/// The size of a large value. It leaves room for appends.
pub(super) const LARGE: usize = 1_000_000;

/// The error of a transaction that reads and writes too much.
pub(super) const TOO_MUCH_WORK: &str = "stored values, the limit is 536870912";

/// The number of keys with the longest name.
const LONG_KEYS: usize = 300;

/// Expensive uses of a command.
pub(super) struct Row {
    name: String,
    commands: Vec<Cmd>,
    expected: Expected,
    is_long: bool,
}

impl Row {
    /// Marks a row that works for seconds. On a slow machine, the member may report a timeout before it has the reply.
    pub(super) fn long(self) -> Self {
        Self {
            is_long: true,
            ..self
        }
    }
}

fn is_timeout(error: &str) -> bool {
    error.contains("no majority has confirmed it in time") || error.contains("no reply within")
}

pub(super) enum Expected {
    /// No reply is an error.
    Success,
    /// The last reply is an error with this text.
    Refusal(&'static str),
}
use Expected::{Refusal, Success};

/// Returns a command with further arguments.
pub(super) fn with<T: AsRef<[u8]>>(words: &str, more: impl IntoIterator<Item = T>) -> Cmd {
    let mut command = command(words);
    for argument in more {
        command.arg(argument.as_ref());
    }
    command
}

pub(super) fn numbers(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(|number| number.to_string())
}

pub(super) fn pairs(count: usize) -> impl Iterator<Item = String> {
    numbers(count).flat_map(|number| [format!("field:{number}"), format!("{number:>16}")])
}

fn long_key(number: usize) -> String {
    format!("{number:a>4096}")
}

pub(super) fn row(name: &str, commands: impl IntoIterator<Item = Cmd>, expected: Expected) -> Row {
    Row {
        name: name.to_ascii_lowercase(),
        commands: commands.into_iter().collect(),
        expected,
        is_long: false,
    }
}

/// A pipeline that repeats a command.
pub(super) fn repeated(words: &str, count: usize) -> Row {
    let name = words.split(' ').next().unwrap_or_default();
    row(name, repeat_n(command(words), count), Success)
}

/// One command with further arguments.
pub(super) fn one<T: AsRef<[u8]>>(
    words: &str,
    more: impl IntoIterator<Item = T>,
    expected: Expected,
) -> Row {
    let name = words.split(' ').next().unwrap_or_default();
    row(name, [with(words, more)], expected)
}

pub(super) fn transaction(words: &str, count: usize, expected: Expected) -> Row {
    let queued = repeat_n(command(words), count);
    let commands = [command("MULTI")].into_iter().chain(queued);
    row("exec", commands.chain([command("EXEC")]), expected)
}

/// The keys that the table uses.
fn data() -> Vec<Cmd> {
    let large = "v".repeat(LARGE);
    let mut commands = vec![
        with("SET large", [&large]),
        with("SET journal", [&large]),
        // Spaces around a number are ignored.
        with("SET padded", [" ".repeat(LARGE) + "1"]),
        with("HSET wide f", [&large]),
        with("HSET long", ["a".repeat(LARGE / 10), String::new()]),
        with("HSET hash", pairs(10_000)),
        with("PFADD dense", numbers(20_000)),
    ];
    commands.extend((0..LONG_KEYS).map(|number| with("SET", [long_key(number), "v".to_owned()])));
    commands
}

#[rustfmt::skip]
fn table() -> Vec<Row> {
    let large = "v".repeat(LARGE);
    let slow_pattern = format!("*{}b", "a".repeat(2000));
    let too_large = || Refusal("the reply is too large");
    let too_slow = || Refusal("the pattern takes too long");
    let too_long = || Refusal("at most 4096 bytes");
    let stores = |name: &str, words: &str| row(name, repeat_n(with(words, [&large]), 4), Success);
    let mut rows = vec![
        // Replies that are much larger than their commands.
        repeated("GET large", 600),
        one("MGET", repeat_n("large", 60), Success),
        one("MGET", repeat_n("large", 1000), too_large()),
        one("MGET", numbers(131_072), Success),
        one("MGET", repeat_n("k", 300_000), Refusal("at most 131072 keys")),
        one("EXISTS", repeat_n("large", 1000), too_large()),
        one("TOUCH", repeat_n("large", 1000), too_large()),
        one("HMGET wide", repeat_n("f", 60), Success),
        one("HMGET wide", repeat_n("f", 200_000), too_large()),
        one("PFCOUNT", repeat_n("dense", 150_000), Success),
        one("BF.MEXISTS filter", numbers(100_000), Success),
        row("watch", [with("WATCH", repeat_n("large", 16_384)), command("UNWATCH")], Success),
        row("watch", [with("WATCH", numbers(16_384)), with("WATCH", ["k"])], Refusal("at most 16384 keys")),
        row("unwatch", [with("WATCH", (0..LONG_KEYS).map(long_key)), command("UNWATCH")], Success),
        transaction("GET large", 1000, Refusal("8388608")),
        transaction("COMMAND LIST", 10_000, too_large()),
        row("multi", [command("MULTI")].into_iter().chain(repeat_n(with("SET k", [&large]), 3)), Refusal("a transaction has at most")),
        row("discard", [command("MULTI"), with("SET k", [&large]), command("DISCARD")], Success),
        // Patterns.
        one("KEYS", ["*"], Success),
        one("KEYS", [&slow_pattern], too_slow()),
        one("SCAN 0 COUNT 10000 MATCH", [&slow_pattern], too_slow()),
        one("HSCAN long 0 MATCH", [&slow_pattern], too_slow()),
        repeated("SCAN 0 MATCH hash* TYPE hash", 10),
        // Commands about the connection and the server.
        one("AUTH default", [&large], too_long()),
        one("CLIENT SETNAME", [&large], too_long()),
        one("COMMAND LIST FILTERBY PATTERN", [&large], too_long()),
        one("CONFIG GET", repeat_n("*", 100_000), too_long()),
        one("HELLO 2 SETNAME", [&large], too_long()),
        one("INFO", repeat_n("all", 100_000), too_long()),
        one("QUIT", [&large], too_long()),
        one("SELECT", [&large], too_long()),
        one("SENTINEL MASTER", [&large], too_long()),
        stores("echo", "ECHO"),
        stores("ping", "PING"),
        // Large writes.
        stores("set", "SET k"),
        stores("setex", "SETEX k 1000"),
        stores("psetex", "PSETEX k 1000000"),
        stores("setnx", "SETNX k"),
        stores("getset", "GETSET k"),
        repeated("GETDEL k", 100),
        one("MSET", pairs(5000), Success),
        one("MSET", repeat_n("k", 300_000), Refusal("--max-value-bytes")),
        one("MSETNX", pairs(5000), Success),
        one("MSETNX", repeat_n("k", 300_000), Refusal("--max-value-bytes")),
        one("DEL", repeat_n("k", 300_000), Success),
        one("UNLINK", numbers(10_000), Success),
        one("PFADD dense", numbers(150_000), Success),
        one("PFMERGE union", repeat_n("dense", 150_000), Success),
        one("BF.MADD filter", numbers(20_000), Success),
        row("bf.reserve", [command("BF.RESERVE huge 0.000001 1000000000000")], Refusal("at most 256 MiB")),
        one("BITOP XOR bits", repeat_n("large", 20), Success),
        one("BITOP XOR bits", repeat_n("large", 100_000), Refusal("changed nothing")),
        one("BITFIELD bits", (0..20_000).flat_map(|it| ["INCRBY".into(), "i64".into(), (400 * it).to_string(), "1".into()]), Success),
        one("BITFIELD_RO large", repeat_n(["GET", "i64", "7"], 50_000).flatten(), Success),
        one("SETBIT sparse 4294967295", ["1"], Success),
        one("BITOP NOT bits", ["sparse"], Refusal("changed nothing")),
        one("GETRANGE sparse 0", ["-1"], Refusal("GETRANGE")),
        one("COMMAND INFO", repeat_n("get", 1000), Success),
        one("WAIT 100", ["50"], Success),
        // Small writes that change a large value.
        repeated("APPEND journal x", 100),
        transaction("APPEND journal x", 800, Refusal(TOO_MUCH_WORK)).long(),
        repeated("HSET hash field:1 v", 200),
        row("rename", ["RENAME large moved", "RENAME moved large"].repeat(20).into_iter().map(command), Success),
        row("renamenx", ["RENAMENX large moved", "RENAMENX moved large"].repeat(20).into_iter().map(command), Success),
        row("persist", ["EXPIRE large 1000", "PERSIST large"].repeat(20).into_iter().map(command), Success),
    ];
    // Each of them parses the whole hash.
    let hashes = [
        "HGET hash f", "HEXISTS hash f", "HSTRLEN hash f", "HLEN hash", "HGETALL hash", "HKEYS hash", "HVALS hash",
        "TYPE hash", "HMSET hash f 1", "HSETNX hash f 1", "HINCRBY hash f 1", "HDEL hash f",
        "HTTL hash FIELDS 1 f", "HPTTL hash FIELDS 1 f", "HEXPIRETIME hash FIELDS 1 f", "HPEXPIRETIME hash FIELDS 1 f",
        "HPERSIST hash FIELDS 1 f", "OBJECT ENCODING hash",
    ];
    rows.extend(hashes.map(|words| repeated(words, 10)));
    let others = [
        "STRLEN large", "GETRANGE large 0 -1", "SUBSTR large 0 -1", "TTL large", "PTTL large", "EXPIRETIME large",
        "PEXPIRETIME large", "GETEX large EX 1000", "EXPIRE large 1000", "PEXPIRE large 1000000",
        "EXPIREAT large 99999999999", "PEXPIREAT large 99999999999000", "SETRANGE journal 999999 x", "INCR padded",
        "INCRBY padded 1", "DECR padded", "DECRBY padded 1", "BF.ADD filter a", "BF.EXISTS filter a", "BF.INFO filter",
        "CLIENT LIST", "DBSIZE", "INFO", "RESET", "ROLE", "TIME", "BITCOUNT large", "BITPOS large 0", "GETBIT large 7",
        "SETBIT bits 7999999 1", "COPY large bits REPLACE", "MEMORY USAGE large", "RANDOMKEY", "COMMAND",
        "CONFIG SET notify-keyspace-events AKE",
    ];
    rows.extend(others.map(|words| repeated(words, 20)));
    rows.extend(["FLUSHDB", "FLUSHALL"].map(|words| repeated(words, 1)));
    rows
}

async fn no_command_harms_a_member(limited: &mut Limited, member: usize) {
    let listed = Client::connect(limited.cluster.address(member)).run("COMMAND LIST");
    let listed: BTreeSet<_> = listed.trim_matches(['[', ']']).split(' ').collect();
    let (table, others) = (table(), collections::table());
    assert_eq!(
        listed,
        table.iter().chain(&others).map(|row| &*row.name).collect()
    );
    no_row_harms_a_member(limited, member, &data(), table).await;
}

pub(super) async fn no_row_harms_a_member(
    limited: &mut Limited,
    member: usize,
    data: &[Cmd],
    table: Vec<Row>,
) {
    let address = limited.cluster.address(member).to_owned();
    let mut client = Client::connect(&address);
    let is_error = |reply: &&String| reply.starts_with('-') && reply.parse::<i64>().is_err();
    assert_eq!(client.pipeline(data).iter().find(is_error), None);
    let mut wrong = Vec::new();
    for Row {
        name,
        commands,
        expected,
        is_long,
    } in table
    {
        let replies = Client::connect(&address).pipeline(&commands);
        limited.assert_unharmed(&name).await;
        let (error, last) = (
            replies.iter().find(is_error),
            replies.last().filter(is_error),
        );
        match expected {
            _ if is_long && error.is_some_and(|it| is_timeout(it)) => {
                eprintln!("{name} timed out, so its reply was not checked");
            }
            Success if error.is_some() => wrong.push(format!("{name}: {error:?}")),
            Refusal(text) if !last.is_some_and(|it| it.contains(text)) => {
                wrong.push(format!("{name}: {last:?} lacks {text:?}"))
            }
            Success | Refusal(_) => {}
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test]
#[ignore = "test-load: heavy load"]
async fn commands_at_the_leader_with_the_memory_store() {
    let mut limited = Limited::start("memory").await;
    let leader = limited.cluster.leader().await;
    no_command_harms_a_member(&mut limited, leader).await;
}

#[tokio::test]
#[ignore = "test-load: heavy load"]
async fn clients_that_do_not_read_share_one_budget() {
    let mut limited = Limited::start("memory").await;
    let follower = limited.cluster.follower().await;
    let address = limited.cluster.address(follower).to_owned();
    let mut client = Client::connect(&address);
    let (key, value) = ("k".repeat(1000), "v".repeat(3000));
    let large = with("SET large", ["v".repeat(LARGE)]);
    assert_eq!(
        client.pipeline(&[large, with("SET", [&key, &value])]),
        ["OK", "OK"]
    );

    // Commands and replies are both larger than the buffers of the sockets.
    let long = vec![with("GET", [&key]); 12_000];
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let replies = Client::connect(&address).pipeline(&long);
                assert!(replies.iter().all(|reply| reply == "3000 bytes"));
            });
        }
    });
    let longest = vec![with("GET", [&key]); 60_000];
    let replies = Client::connect(&address).pipeline(&longest);
    assert!(replies.iter().all(|reply| reply == "3000 bytes"));
    limited.assert_unharmed("a long pipeline").await;

    // Together, these replies are larger than the memory.
    let mget = with("MGET", repeat_n("large", 60)).get_packed_command();
    let stuck = repeat_n(mget, 10).map(|request| {
        let mut socket = connect(&address);
        socket.write_all(&request).expect("request");
        socket
    });
    for socket in &stuck.collect::<Vec<_>>() {
        socket.peek(&mut [0]).expect("the reply starts");
    }
    assert_eq!(client.run("STRLEN large"), LARGE.to_string());
    limited.assert_unharmed("replies that nobody reads").await;
}
