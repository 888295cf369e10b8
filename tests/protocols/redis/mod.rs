//! The Redis protocol: popular libraries with their default settings, and malformed requests.
//!
//! ```text
//! blocking     commands that wait for an element
//! caches       a full namespace or cluster evicts keys
//! collections  expiry and large hashes
//! jobs         job queues survive killed leaders and a full cluster
//! messages     subscribers on all members, and keyspace notifications
//! replies      the reply to each command, in RESP2 and in RESP3
//! scripts      Lua in a cluster
//! semantics    commands mean what they mean in Redis
//! sentinel     clients survive killed members
//! sizes        ordinary work fits within the limits
//! suite        Redis's own tests
//! ```

mod blocking;
mod caches;
mod collections;
mod jobs;
mod messages;
mod replies;
mod scripts;
mod semantics;
mod sentinel;
mod sizes;
mod suite;

use std::{
    collections::BTreeSet,
    io::{Read, Write},
    net::TcpStream,
    path::PathBuf,
    process::Command,
    sync::LazyLock,
};

use ::redis::{Commands, RedisResult};
use futures::future::join_all;
use tokio::time::timeout;

use crate::{
    harness::{
        background::BackgroundClient,
        cluster::{Cluster, DEFAULT_TIMEOUT},
        packages,
        resp::{Client, command, eval},
        wire::connect,
    },
    protocols::hostile::memory_bytes,
};

/// The copies of the Node.js programs. A second copy would truncate a file that a process is loading.
static NODE: LazyLock<PathBuf> = LazyLock::new(|| packages::node("protocols/redis"));

/// Returns a command that runs a program in this folder.
pub(crate) fn program(name: &str) -> Command {
    if name.ends_with(".mjs") {
        let mut node = Command::new("node");
        node.arg(NODE.join(name));
        return node;
    }
    let file = packages::directory("protocols/redis").join(name);
    for (extension, interpreter) in [(".rb", "ruby"), (".php", "php")] {
        if name.ends_with(extension) {
            let mut command = Command::new(interpreter);
            command.arg(file);
            return command;
        }
    }
    let mut python = Command::new("python3");
    python
        .arg("-B")
        .arg(file)
        .env("PYTHONPATH", packages::python("protocols/redis"));
    python
}

#[tokio::test]
#[ignore = "test-clients: needs Python and Node.js"]
async fn popular_libraries_work_with_every_member() {
    let cluster = Cluster::start(&[]).await;
    let programs = [
        "symfony_tags.php",
        "bitmapist_app.py",
        "redis_py.py",
        "flask_app.py",
        "django_app.py",
        "node_redis.mjs",
        "ioredis.mjs",
        "express_app.mjs",
        "keyv.mjs",
    ];
    let cache = [
        "-q",
        "ns",
        "create",
        "1",
        "--max-keys",
        "50",
        "--evict-policy",
        "volatile-lru",
    ];
    cluster.raftctl(0).run(&cache).prints("");
    // Each has its own database.
    let urls = |database: usize| {
        [0, 1, 2].map(|index| format!("redis://{}/{database}", cluster.address(index)))
    };
    let runs = (1..).zip(programs).map(async |(database, name)| {
        let mut command = tokio::process::Command::from(program(name));
        let running = command.args(urls(database)).kill_on_drop(true).output();
        // Most libraries try to connect forever.
        let output = timeout(DEFAULT_TIMEOUT, running).await;
        let output = output.unwrap_or_else(|_| panic!("{name} does not end"));
        let output = output.expect("program starts");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{name} failed: {stderr}");
    });
    join_all(runs).await;
}

/// redis-rs: values that expire, pipelines, transactions, hashes and scans.
#[tokio::test]
async fn the_library_for_rust_works_with_every_member() -> RedisResult<()> {
    let cluster = Cluster::start(&[]).await;
    let connect = |index| {
        ::redis::Client::open(format!("redis://{}/0", cluster.address(index)))?.get_connection()
    };
    let (mut one, mut two, mut three) = (connect(0)?, connect(1)?, connect(2)?);

    let () = one.set_ex("greeting", "hello", 60)?;
    assert_eq!(two.get::<_, String>("greeting")?, "hello");
    assert!(three.ttl::<_, i64>("greeting")? > 0);

    let mut pipeline = ::redis::pipe();
    for _ in 0..100 {
        pipeline.incr("visits", 1);
    }
    let visits: Vec<u64> = pipeline.query(&mut one)?;
    assert!(visits.into_iter().eq(1..=100));

    let () = one.set("stock", 10)?;
    let mut attempts = 0;
    let sold: (i64,) = ::redis::transaction(&mut one, &["stock"], |connection, pipeline| {
        let stock: i64 = connection.get("stock")?;
        attempts += 1;
        if attempts == 1 {
            // Another client sells one in between, so the library repeats this function.
            let () = two.decr("stock", 1)?;
        }
        let pipeline = pipeline.set("stock", stock - 1).ignore();
        pipeline.incr("sold", 1).query(connection)
    })?;
    assert_eq!((attempts, sold), (2, (1,)));
    assert_eq!(three.get::<_, i64>("stock")?, 8);

    let () = one.hset_multiple("cart", &[("tea", 2), ("milk", 1)])?;
    assert_eq!(two.hincr::<_, _, _, i64>("cart", "tea", 1)?, 3);
    let cart: Vec<(String, i64)> = three.hgetall("cart")?;
    assert_eq!(cart, [("milk".to_owned(), 1), ("tea".to_owned(), 3)]);

    let users: Vec<_> = (0..100)
        .map(|user| (format!("user:{user}"), user))
        .collect();
    let () = one.mset(&users)?;
    let found = two.scan_match("user:*")?;
    let found = found.collect::<RedisResult<Vec<String>>>()?;
    assert_eq!(three.del::<_, usize>(found)?, 100);
    Ok(())
}

/// Sends bytes and reads the reply that arrives first.
fn exchange(socket: &mut TcpStream, request: &[u8]) -> String {
    // The member may close the connection before it has read everything.
    let _ = socket.write_all(request);
    let mut reply = [0; 4096];
    let length = socket.read(&mut reply).unwrap_or(0);
    String::from_utf8_lossy(&reply[..length]).into_owned()
}

async fn a_transaction_that_does_not_run_selects_no_database() {
    let cluster = Cluster::single(&[]).await;
    let mut socket = connect(cluster.address(0));
    for (request, reply) in [
        ("WATCH k", "+OK\r\n"),
        ("SET k 1", "+OK\r\n"),
        ("MULTI", "+OK\r\n"),
        ("SELECT other", "+QUEUED\r\n"),
        ("EXEC", "*-1\r\n"),
        ("GET k", "$1\r\n1\r\n"),
    ] {
        let line = format!("{request}\r\n");
        assert_eq!(exchange(&mut socket, line.as_bytes()), reply, "{request}");
    }
}

simulated!(a_transaction_that_does_not_run_selects_no_database);

async fn a_scan_continues_on_any_member_and_in_scripts() {
    let cluster = Cluster::start(&[]).await;
    let mut clients = [0, 1, 2].map(|index| Client::connect(cluster.address(index)));
    clients[0].pipeline(&[eval("for i = 1, 100 do redis.call('SET', i, i) end")]);
    let (mut cursor, mut keys) = ("0".to_owned(), Vec::new());
    for turn in 0.. {
        let scan = match turn % 4 {
            3 => eval(&format!("return redis.call('SCAN', '{cursor}')")),
            _ => command(&format!("SCAN {cursor}")),
        };
        let reply = clients[turn % 3].pipeline(&[scan]).remove(0);
        let mut words = reply.split(['[', ']', ' ']).filter(|it| !it.is_empty());
        cursor = words.next().expect("cursor").to_owned();
        keys.extend(words.map(|it| it.parse::<u32>().expect("key")));
        if cursor == "0" {
            break;
        }
        if turn == 0 {
            let replies = clients[1].run(&format!("SELECT 1; SCAN {cursor}; SELECT 0"));
            assert_eq!(replies, "OK; -ERR unknown cursor; scan again; OK");
        }
        // A script does not wait for a cursor, so it needs a member that has one already.
        if turn % 4 == 2 {
            clients[cluster.leader().await].run(&format!("SCAN {cursor}"));
        }
    }
    keys.sort_unstable();
    assert!(keys.into_iter().eq(1..=100));
}

simulated!(a_scan_continues_on_any_member_and_in_scripts);

async fn a_cursor_outlasts_the_memory_of_its_member() {
    let mut cluster = Cluster::single(&[]).await;
    let first = Client::connect(cluster.address(0)).run("MSET a 1 b 2 c 3; SCAN 0 COUNT 2");
    let cursor = first.split(['[', ' ']).nth(2).expect("cursor");
    cluster.kill_all();
    cluster.start_all();
    cluster.settled().await;
    let replies =
        Client::connect(cluster.address(0)).run(&format!("SCAN {cursor}; DEL b; SCAN {cursor}"));
    assert_eq!(replies, "[0 [c]]; 1; [0 [a c]]");
}

simulated!(a_cursor_outlasts_the_memory_of_its_member);

async fn wait_counts_the_members_that_have_the_writes() {
    let mut cluster = Cluster::start(&[]).await;
    let leader = cluster.leader().await;
    let mut client = Client::connect(cluster.address(leader));
    assert_eq!(client.run("SET k 1; WAIT 1 0; WAIT 2 0"), "OK; 1; 2");
    cluster.member((leader + 1) % 3).kill();
    assert_eq!(client.run("SET k 2; WAIT 2 100"), "OK; 1");
}

simulated!(wait_counts_the_members_that_have_the_writes);

async fn libraries_can_inspect_commands_keys_and_the_server() {
    let cluster = Cluster::single(&[]).await;
    let mut client = Client::connect(cluster.address(0));
    for (commands, replies) in [
        (
            "COMMAND INFO json.set BLPOP",
            "[nil [blpop -3 [write blocking] 1 -2 1 [@write @blocking] [] [] []]]",
        ),
        ("HSET cart tea 2; HTTL cart FIELDS 2 tea milk", "1; [-1 -2]"),
        (
            "SET n 12; OBJECT ENCODING n; OBJECT ENCODING cart; OBJECT ENCODING none",
            "OK; int; listpack; nil",
        ),
        ("MEMORY USAGE n; MEMORY USAGE none SAMPLES 0", "3; nil"),
    ] {
        assert_eq!(client.run(commands), replies);
    }
    let info = client.run("INFO server clients memory");
    for field in [
        "uptime_in_days:0",
        "connected_clients:1",
        "used_memory_human:",
        "used_memory_peak_human:",
    ] {
        assert!(info.contains(field), "{info}");
    }
}

simulated!(libraries_can_inspect_commands_keys_and_the_server);

async fn a_random_key_can_be_any_key() {
    let cluster = Cluster::single(&[]).await;
    let mut client = Client::connect(cluster.address(0));
    let sets = Vec::from_iter((0..30).map(|key| command(&format!("SET k{key} 1"))));
    client.pipeline(&[sets, vec![command("SET k 1")]].concat());
    let found = client.pipeline(&vec![command("RANDOMKEY"); 3000]);
    assert_eq!(BTreeSet::from_iter(found).len(), 31);
}

simulated!(a_random_key_can_be_any_key);

async fn a_reply_has_the_version_that_was_selected_before_its_command() {
    let cluster = Cluster::single(&[]).await;
    let mut socket = connect(cluster.address(0));
    let replies = exchange(&mut socket, b"GET k\r\nHELLO 3\r\nGET k\r\n");
    assert!(replies.starts_with("$-1\r\n%7\r\n"), "{replies}");
    assert!(replies.ends_with("\r\n_\r\n"), "{replies}");
}

simulated!(a_reply_has_the_version_that_was_selected_before_its_command);

async fn a_reply_that_is_too_large_does_not_shift_the_next_ones() {
    let cluster = Cluster::single(&[]).await;
    let url = format!("redis://{}", cluster.address(0));
    let client = ::redis::Client::open(url).expect("URL");
    let mut connection = client.get_connection().expect("connection");
    let large = vec![b'x'; 1 << 20];
    let () = connection.set("large", large).expect("SET");
    let () = connection.set("small", "s").expect("SET");
    let mut socket = connect(cluster.address(0));
    let request = format!("MGET{}\r\nGET small\r\n", " large".repeat(70));
    let replies = exchange(&mut socket, request.as_bytes());
    let expected = "-ERR the reply is too large; read fewer keys\r\n$1\r\ns\r\n";
    assert_eq!(&replies[..replies.len().min(200)], expected);
}

simulated!(a_reply_that_is_too_large_does_not_shift_the_next_ones);

#[tokio::test]
async fn malformed_requests_do_not_affect_other_clients() {
    let cluster = Cluster::single(&[]).await;
    let background = BackgroundClient::start(cluster.client().await);
    let before = memory_bytes(&cluster);
    let address = cluster.address(0).to_owned();
    let attack = tokio::task::spawn_blocking(move || {
        let nested = "*1\r\n".repeat(100_000);
        let endless = "*1\r\n$".to_owned() + &"1".repeat(100_000);
        for (request, error) in [
            (&*nested, "Protocol error: expected '$', got '*'"),
            (&endless, "Protocol error: too big bulk count string"),
            (
                "*2147483647\r\n",
                "Protocol error: invalid multibulk length",
            ),
            (
                "*1\r\n$536870912\r\n",
                "Protocol error: invalid bulk length",
            ),
            ("*1\r\n$-1\r\n", "Protocol error: invalid bulk length"),
            ("GET 'a\r\n", "Protocol error: unbalanced quotes in request"),
            ("GEOPOS places a\r\n", "unknown command 'geopos'"),
        ] {
            let reply = exchange(&mut connect(&address), request.as_bytes());
            assert!(reply.contains(error), "{error:?} is not in {reply:?}");
        }
        // A slow client is served, too.
        let mut slow = connect(&address);
        let (last, start) = b"*2\r\n$4\r\nECHO\r\n$2\r\n\r\n\r\n"
            .split_last()
            .expect("bytes");
        for byte in start {
            slow.write_all(&[*byte]).expect("it is sent");
        }
        assert_eq!(exchange(&mut slow, &[*last]), "$2\r\n\r\n\r\n");

        // Large values that never arrive, and replies that nobody reads.
        let value = "v".repeat(1 << 20);
        let set = format!("*3\r\n$3\r\nSET\r\n$5\r\nlarge\r\n$1048576\r\n{value}\r\n");
        assert_eq!(exchange(&mut connect(&address), set.as_bytes()), "+OK\r\n");
        let half = "*3\r\n$3\r\nSET\r\n$4\r\nhalf\r\n$1048576\r\nv";
        let unread = "GET large\r\n".repeat(1000);
        let requests = [half, &unread].into_iter().cycle().take(100);
        let held = requests.map(|request| {
            let mut socket = connect(&address);
            socket.write_all(request.as_bytes()).expect("it is sent");
            socket
        });
        held.collect::<Vec<_>>()
    });
    let held = attack.await.expect("attack");
    background.makes_progress().await;
    let grown = memory_bytes(&cluster).saturating_sub(before);
    assert!(grown < 512 << 20, "idle clients need {grown} bytes");
    drop(held);
    background.makes_progress().await;
    background.finish().await;
}
