//! Tries both sides of each limit in `docs/reference/limits.md`, on a member with scale 1.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::TcpStream,
};

use ::redis::Cmd;
use bytes::Bytes;
use common::{
    ErrorCode,
    types::{Delete, Get, Operation, Put, Txn},
};
use hyper::Method;

use crate::harness::{
    cluster::{Cluster, Http},
    packages,
    resp::{Client, command, eval},
};

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

/// The size of the large values and elements that fill a limit.
const LARGE: usize = 1_000_000;

enum Request {
    /// Commands that must succeed, and commands that try the limit.
    Redis(Vec<Cmd>, Vec<Cmd>),
    /// A command whose reply has more nested arrays than our client library reads.
    Deep(Cmd),
    Native(Vec<Operation>),
    Get(String),
    Post(&'static str, String),
}

/// The start of a row of the manual, an amount that fits, one that does not, and the request for an amount.
type Probe = (&'static str, usize, usize, fn(usize) -> Request);

#[rustfmt::skip]
const PROBES: &[Probe] = &[
    ("key | 4 KiB", 4 * KIB, 4 * KIB + 1, |size| alone(with("SET", (text(size), "v")))),
    ("value | 1 MiB", MIB, MIB + 1, |size| alone(with("SET k", text(size)))),
    ("keys and values of a transaction | 1 MiB", MIB - KIB, MIB + KIB, |size| {
        Request::Native(vec![put("a", size / 2), put("b", size / 2)])
    }),
    ("operations, keys, fields and items of a request | 250,000", 249_999, 250_001, |count| {
        Request::Native(vec![Operation::Delete(Delete::new("default", vec!["k".into(); count]))])
    }),
    ("values in the reply to a write | 8 MiB", 8, 9, |count| {
        let gets = vec![Operation::Get(Get::new("default", "k")); count];
        Request::Native([vec![put("k", LARGE)], gets].concat())
    }),
    ("HTTP URL and headers | 32 KiB", 31 * KIB, 33 * KIB, |size| {
        Request::Get(format!("/v1/kv/default?limit={}1", "0".repeat(size)))
    }),
    ("keys of an HTTP `hll-count` | 10,000", 9_999, 10_001, |count| {
        let items = serde_json::json!({ "items": Vec::from_iter((0..count).map(|key| key.to_string())) });
        Request::Post("/v1/kv/default/k?op=hll-count", items.to_string())
    }),

    ("stored values that a transaction or script reads and writes | 512 MiB", 520, 550, |count| {
        let script = format!("for _ = 1, {count} do redis.call('GETRANGE', 'k0', 0, 0) end redis.call('SET', 'k', 1)");
        Request::Redis(values("k", 1), vec![eval(&script)])
    }),
    ("values that a `MULTI` or script leaves changed | 32 MiB", 33, 34, |count| {
        Request::Redis(values("k", count), multi((0..count).map(|key| command(&format!("APPEND k{key} v")))))
    }),
    ("size of a Redis command or `MULTI` | 2 MiB", 2 * MIB - KIB, 2 * MIB + 128 * KIB, |size| {
        alone(with("RPUSH list", vec![text(size / 4); 4]))
    }),
    ("arguments of a `MULTI` | 131,072", 131_000, 131_100, |count| {
        Request::Redis(vec![], multi([with("SREM set", vec![""; count])]))
    }),
    ("instructions of a script | 10,000,000", 9_900_000, 10_100_000, |count| {
        alone(eval(&format!("for _ = 1, {count} do end")))
    }),
    ("memory of a script | 64 MiB", 60, 68, |count| {
        alone(eval(&format!("local v, all = ('v'):rep(1e3):rep(1e3), {{}} for i = 1, {count} do all[i] = i .. v end")))
    }),
    ("writes of a script | 4 MiB", 41, 43, |count| {
        alone(eval(&format!("for key = 1, {count} do redis.call('SET', key, ('v'):rep(1e5)) end")))
    }),
    ("reply of a script, `SORT` or `KEYS` in a `MULTI` | 2 MiB", 2 * MIB - KIB, 2 * MIB + KIB, |size| {
        alone(eval(&format!("return ('v'):rep({size})")))
    }),
    ("result of one command in a script | 32 MiB", 33, 34, |count| {
        Request::Redis(list(count, LARGE), vec![eval("return #redis.call('LRANGE', 'list', 0, -1)")])
    }),
    ("elements that a read or a `MULTI` returns | 32 MiB", 33, 34, |count| {
        Request::Redis(list(count, LARGE), vec![command("LRANGE list 0 -1")])
    }),
    ("size of the elements that `COPY` or `ZRANGESTORE` stores within a database | 32 MiB", 380, 420, |size| {
        Request::Redis(sorted_set(70_000, size), vec![command("COPY board copy")])
    }),
    ("number of elements that `COPY` or `ZRANGESTORE` stores within a database | 70,000", 70_000, 100_000, |count| {
        Request::Redis(sorted_set(count, 10), vec![command("ZRANGESTORE copy board 0 -1")])
    }),
    ("elements that `COPY` copies to another database | 2 MiB", 20, 23, |count| {
        Request::Redis(list(count, 100_000), vec![command("COPY list copy DB 1")])
    }),
    ("elements that a write scans | 1,000,000", 950_000, 1_400_000, |count| {
        Request::Redis(list(count, 1), vec![command("LREM list 0 missing")])
    }),
    ("elements that a write looks up | 300,000", 280_000, 400_000, |count| {
        // Each member of one set is looked up in ten others.
        let others = (0..10).map(|set| format!("other{set}"));
        let mut setup = set("set", count / 10);
        setup.extend(others.clone().map(|other| with("SADD", (other, "m"))));
        setup.extend(set("last", count / 10));
        Request::Redis(setup, vec![with("SDIFFSTORE copy set", (Vec::from_iter(others.skip(1)), "last"))])
    }),
    ("short elements that any other write changes | 70,000", 70_000, 140_000, |count| {
        Request::Redis(set("set", count), vec![command("SUNIONSTORE copy set")])
    }),
    ("values that `SORT` looks up | 32 MiB", 33, 35, |count| {
        let setup = [values("k", count), set("set", count)].concat();
        Request::Redis(setup, vec![command("SORT set BY k* ALPHA LIMIT 0 1")])
    }),
    ("stored blocks in the result of `BITOP` | 20 MiB", 19, 24, |count| {
        Request::Redis(vec![with("SETBIT bits", (8 * count * MIB, 1))], vec![command("BITOP NOT copy bits")])
    }),

    ("values that a command reads or returns | 64 MiB", 67, 76, |count| {
        Request::Redis(values("k", 1), vec![with("MGET", vec!["k0"; count])])
    }),
    ("data that a `MULTI` returns | 8 MiB", 8, 9, |count| {
        let commands = [vec![command("SET k 1")], vec![command("GET k0"); count]];
        Request::Redis(values("k", 1), multi(commands.concat()))
    }),
    ("keys that a command reads or returns | 131,072", 131_072, 131_073, |count| alone(with("MGET", vec!["k"; count]))),
    ("elements that a write returns | 8 MiB", 8, 9, |count| {
        Request::Redis(list(count, LARGE), vec![with("LPOP list", count)])
    }),
    ("one element | 1 MiB", MIB, MIB + 1, |size| alone(with("RPUSH list", text(size)))),
    ("fields of one `HSET` or `XADD` | 1 MiB + 64 KiB", 63 * KIB, 65 * KIB, |size| {
        alone(with("XADD log *", ("a", text(MIB / 2), "b", text(MIB / 2 + size))))
    }),
    ("command about the connection or server, except `ECHO` and `PING` | 4 KiB", 4 * KIB - 100, 4 * KIB + 1, |size| {
        alone(with("CLIENT SETNAME", text(size)))
    }),
    ("keys of a blocking command | 1,000", 1000, 1001, |count| alone(with("BLPOP", (names(count, 1), "0.01")))),
    ("watched keys of a connection | 16,384", 16_384, 16_385, |count| watch(names(count, 1))),
    ("size of the watched keys of a connection | 2 MiB", 500, 550, |count| watch(names(count, 4000))),
    ("name of a consumer or group | 4 KiB", 4 * KIB, 4 * KIB + 1, |size| {
        alone(with("XGROUP CREATE log", (text(size), "$", "MKSTREAM")))
    }),
    ("`and`, `or`, `elseif` and `break` in a script | 10,000", 10_000, 10_001, |count| {
        alone(eval(&format!("local a = 1 {}", "a = a or 1 ".repeat(count))))
    }),
    ("nested tables in `cjson` and `cmsgpack.unpack` | 1,000", 1000, 1001, |depth| {
        alone(eval(&format!("cjson.decode(('['):rep({depth}) .. (']'):rep({depth}))")))
    }),
    ("nested tables in the reply of a script | 200", 200, 202, |depth| {
        Request::Deep(eval(&format!("local nest = 1 for _ = 1, {depth} do nest = {{nest}} end return nest")))
    }),
];

/// The rows that no single request can try: they depend on time, or on what else a member holds.
const NOT_PROBED: &[&str] = &[
    "keys that a transaction deletes by a non-empty prefix",
    "time of a script",
    "time to compile a script",
    "comparisons of a pattern",
    "messages waiting for a member's subscribers",
    "all stored scripts",
    "pipeline sent before reading a reply",
];

fn text(size: usize) -> String {
    "v".repeat(size)
}

/// Returns the numbers from 0 on, each with at least this many digits.
fn names(count: usize, size: usize) -> Vec<String> {
    Vec::from_iter((0..count).map(|number| format!("{number:0size$}")))
}

fn with(words: &str, arguments: impl ::redis::ToRedisArgs) -> Cmd {
    command(words).arg(arguments).to_owned()
}

fn put(key: &'static str, size: usize) -> Operation {
    Operation::Put(Put::new("default", key, text(size)))
}

fn alone(command: Cmd) -> Request {
    Request::Redis(vec![], vec![command])
}

fn multi(commands: impl IntoIterator<Item = Cmd>) -> Vec<Cmd> {
    let mut all = vec![command("MULTI")];
    all.extend(commands);
    all.push(command("EXEC"));
    all
}

fn watch(keys: Vec<String>) -> Request {
    let mut commands = Vec::from_iter(keys.chunks(100).map(|keys| with("WATCH", keys)));
    commands.extend(multi([command("SET k 1")]));
    Request::Redis(vec![], commands)
}

fn values(prefix: &str, count: usize) -> Vec<Cmd> {
    Vec::from_iter((0..count).map(|key| with(&format!("SET {prefix}{key}"), text(LARGE))))
}

fn list(count: usize, size: usize) -> Vec<Cmd> {
    let values = vec![text(size); count];
    let pushes = values.chunks((LARGE / size).min(10_000));
    Vec::from_iter(pushes.map(|values| with("RPUSH list", values)))
}

fn set(key: &str, count: usize) -> Vec<Cmd> {
    let members = names(count, 1);
    Vec::from_iter(
        members
            .chunks(10_000)
            .map(|members| with("SADD", (key, members))),
    )
}

fn sorted_set(count: usize, size: usize) -> Vec<Cmd> {
    let members = Vec::from_iter(names(count, size).into_iter().enumerate());
    Vec::from_iter(
        members
            .chunks(1000)
            .map(|members| with("ZADD board", members)),
    )
}

/// Sends a request to empty databases. Returns the reason if it is refused.
async fn refusal(cluster: &Cluster, request: Request) -> Option<String> {
    let mut redis = Client::connect(cluster.address(0));
    assert_eq!(
        redis.run("SELECT 1; FLUSHDB; SELECT 0; FLUSHDB; SET other 1"),
        "OK; OK; OK; OK; OK"
    );

    let is_error = |reply: &String| reply.starts_with('-') || reply.contains("-ERR");
    let (method, path, body) = match request {
        Request::Redis(setup, commands) => {
            for command in setup {
                assert_eq!(redis.pipeline(&[command]).into_iter().find(is_error), None);
            }
            return redis.pipeline(&commands).into_iter().find(is_error);
        }
        Request::Deep(command) => {
            let mut stream = TcpStream::connect(cluster.address(0)).expect("connection");
            stream
                .write_all(&command.get_packed_command())
                .expect("command");
            let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
            return lines.find(|line| !line.starts_with('*')).filter(is_error);
        }
        Request::Native(then) => {
            let txn = Txn {
                then,
                ..Txn::default()
            };
            let written = cluster.client().await.write(txn).await;
            return written.err().map(|error| {
                assert_eq!(error.code(), ErrorCode::TooLarge, "{error}");
                error.to_string()
            });
        }
        Request::Get(path) => (Method::GET, path, Bytes::new()),
        Request::Post(path, body) => (Method::POST, path.to_owned(), body.into()),
    };

    let mut http = Http::new(cluster.address(0));
    let headers = [("content-type", "application/json")];
    let response = http.send(method, &path, &headers, body).await;
    let response = response.expect("the member answers");
    (!response.status().is_success()).then(|| format!("{response:?}"))
}

#[tokio::test]
#[ignore = "test-all: heavy load"]
async fn each_limit_of_the_manual_is_the_real_one() {
    let cluster = Cluster::single(&["--max-memory", "1000MiB"]).await;

    let mut faults = Vec::new();
    for (row, fits, exceeds, request) in PROBES {
        if let Some(reason) = refusal(&cluster, request(*fits)).await {
            faults.push(format!("{row}: {fits} is refused: {reason:.200}"));
        }
        match refusal(&cluster, request(*exceeds)).await {
            Some(reason) => println!("{row}: {reason:.200}"),
            None => faults.push(format!("{row}: {exceeds} is accepted")),
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn each_limit_of_the_manual_has_a_probe() {
    let page =
        fs::read_to_string(packages::directory("../docs/reference/limits.md")).expect("page");
    let tables = page.split("\n\n").filter(|paragraph| {
        paragraph.starts_with("| limit | value") || paragraph.starts_with("| limit | scale")
    });
    let rows = Vec::from_iter(tables.flat_map(|table| table.lines().skip(2)));

    let known = || {
        PROBES
            .iter()
            .map(|probe| probe.0)
            .chain(NOT_PROBED.iter().copied())
    };
    for row in &rows {
        assert!(known().any(|start| row[2..].starts_with(start)), "{row}");
    }
    assert_eq!(rows.len(), known().count());
}
