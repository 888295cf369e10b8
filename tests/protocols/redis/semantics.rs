//! Commands mean what they mean in Redis.

use std::{
    io::{Read, Write},
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use common::transport::{self, Credentials};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::exchange;
use crate::{
    harness::{
        cluster::{Cluster, DEFAULT_TIMEOUT, client_of, free_port, wait_for},
        resp::{Client, command},
        wire::connect,
    },
    security::closed,
};

async fn no_argument_is_ignored() {
    let cluster = Cluster::single(&[]).await;
    let mut client = Client::connect(cluster.address(0));
    assert_eq!(client.run("SET k v; HSET h a 1"), "OK; 1");
    for wrong in [
        "FLUSHALL help",
        "FLUSHDB nonsense",
        "FLUSHDB SYNC ASYNC",
        "AUTH default a b",
        "BF.RESERVE f 0.1 10 NONSCALING EXPANSION 2",
        "CLIENT NO-EVICT maybe",
        "CLIENT SETINFO colour red",
        "CLIENT SETNAME two\nlines",
        "COMMAND COUNT more",
        "COMMAND GETKEYS GET k",
        "HELLO 2 SETNAME name nonsense",
        "HSCAN h 0 COUNT 0",
        "SENTINEL MASTER",
        "SENTINEL MASTERS more",
    ] {
        let reply = client.run(wrong);
        assert!(reply.starts_with("-ERR "), "{wrong}: {reply}");
    }
    for (commands, replies) in [
        ("DBSIZE; CLIENT GETNAME", "2; nil"),
        (
            "INFO keyspace",
            "# Keyspace\r\ndb0:keys=2,expires=0,avg_ttl=0\r\n",
        ),
        ("INFO nonsense", ""),
        ("CONFIG GET DATABASES", "[databases 16]"),
        ("COMMAND LIST FILTERBY PATTERN FLUSH*", "[flushall flushdb]"),
        ("BF.ADD f a; MGET k f", "1; [v nil]"),
        (
            "MULTI; SET new v; DBSIZE; KEYS n*; EXEC",
            "OK; QUEUED; QUEUED; QUEUED; [OK 4 [new]]",
        ),
        ("INFO cluster", "# Cluster\r\ncluster_enabled:0\r\n"),
        ("FLUSHDB ASYNC; DBSIZE", "OK; 0"),
    ] {
        assert_eq!(client.run(commands), replies, "{commands}");
    }
    for (select, fields) in [("3", " db=3 "), ("default", " db=0 "), ("carts", " db=-1 ")] {
        let info = client.run(&format!("SELECT {select}; CLIENT INFO"));
        assert!(
            info.contains(" addr=127.0.0.1:") && info.contains(fields),
            "{info}"
        );
    }
}

simulated!(no_argument_is_ignored);

#[tokio::test]
async fn flushall_empties_the_selected_namespace_and_no_other_without_a_number() {
    let cluster = Cluster::single(&[]).await;
    let mut client = Client::connect(cluster.address(0));
    client.run("SET k v; SELECT other; SET k v; SELECT carts; SET k v");
    assert_eq!(
        client.run("FLUSHALL; DBSIZE; SELECT 0; DBSIZE; SELECT other; DBSIZE"),
        "OK; 0; OK; 0; OK; 1"
    );
}

#[tokio::test]
async fn tools_see_the_load_and_the_libraries_of_clients() {
    let cluster = Cluster::single(&[]).await;
    let [mut tool, mut program] = [(); 2].map(|()| Client::connect(cluster.address(0)));
    program.run("CLIENT SETINFO lib-name shop; CLIENT SETINFO lib-ver 1.2");
    assert!(
        tool.run("CLIENT LIST")
            .contains(" lib-name=shop lib-ver=1.2\n")
    );
    let mut count = |name: &str| {
        let info = tool.run("INFO stats") + &tool.run("INFO clients");
        let line = info.lines().find_map(|it| it.strip_prefix(name));
        line.expect(name).parse::<u64>().expect("number")
    };
    let before = count("total_commands_processed:");
    program.run("PING; PING; PING");
    assert_eq!(count("total_commands_processed:"), before + 5);
    drop(program);
    wait_for("the connection ends", async || {
        (count("connected_clients:") == 1).then_some(())
    })
    .await;
    assert_eq!(count("total_connections_received:"), 2);
    assert!(count("total_commands_processed:") >= before + 11);
}

async fn an_expiry_in_the_past_hides_the_key_at_once() {
    let cluster = Cluster::single(&[]).await;
    let mut client = Client::connect(cluster.address(0));
    // The commands of a transaction run at one time.
    for (before, command, replies) in [
        ("SET k old", "SET k new EXAT 1", "[OK 0]"),
        ("SET k old", "SET k new PXAT 1 GET", "[old 0]"),
        ("SET k old", "SET k new EXAT 1 XX", "[OK 0]"),
        ("SET k old", "SET k new EXAT 1 NX", "[nil 1]"),
        ("SET k old", "SET k new EXAT 1 NX GET", "[old 1]"),
        ("DEL k", "SET k new EXAT 1", "[OK 0]"),
        ("DEL k", "SET k new EXAT 1 XX", "[nil 0]"),
        ("DEL k", "SET k new EXAT 1 NX", "[OK 0]"),
        ("SET k old", "SET k new EXAT 1 NX NX", "[nil 1]"),
        ("SET k old", "SET k new EXAT 1 XX XX", "[OK 0]"),
        ("SET k old", "SET k new EXAT 4000000000 EXAT 1", "[OK 0]"),
        ("SET k old", "GETEX k PXAT 1", "[old 0]"),
        ("SET k old", "EXPIRE k 0", "[1 0]"),
        ("SET k old", "EXPIRE k -1 NX", "[1 0]"),
        ("SET k old", "PEXPIRE k -1 XX", "[0 1]"),
        ("SET k old EX 100", "EXPIREAT k 1 XX", "[1 0]"),
        ("SET k old EX 100", "EXPIREAT k 1 NX", "[0 1]"),
        ("SET k old EX 100", "PEXPIREAT k 1 GT", "[0 1]"),
        ("SET k old EX 100", "PEXPIREAT k 1 LT", "[1 0]"),
    ] {
        client.run(&format!("{before}; MULTI; {command}; EXISTS k"));
        assert_eq!(client.run("EXEC"), replies, "{before}; {command}");
    }
}

simulated!(an_expiry_in_the_past_hides_the_key_at_once);

async fn getex_accepts_a_repeated_option_but_no_alternative() {
    let cluster = Cluster::single(&[]).await;
    let mut client = Client::connect(cluster.address(0));

    // The commands of a transaction run at one time, so the TTL is exact.
    for (options, replies) in [("EX 10 EX 20", "[v 20]"), ("PERSIST PERSIST", "[v -1]")] {
        client.run(&format!("SET k v EX 100; MULTI; GETEX k {options}; TTL k"));
        assert_eq!(client.run("EXEC"), replies, "{options}");
    }

    for options in ["EX 10 PX 20", "EX 10 PERSIST", "PERSIST EX 10", "EX 10 EX"] {
        let reply = client.run(&format!("GETEX k {options}"));
        assert!(reply.contains("syntax error"), "{options}: {reply}");
    }
}

simulated!(getex_accepts_a_repeated_option_but_no_alternative);

#[tokio::test]
async fn mset_stores_all_keys_or_none() {
    let cluster = Cluster::single(&[]).await;
    let created = cluster
        .raftctl(0)
        .run(&["ns", "create", "1", "--max-keys", "2"]);
    assert_eq!(created.code, 0, "{}", created.stderr);
    let mut client = Client::connect(cluster.address(0));
    client.run("SELECT 1");
    let large = "v".repeat(600_000);
    for commands in [
        "MSET a 1 b 2 c 3",
        "MSETNX a 1 b 2 c 3",
        "MULTI; MSET a 1 b 2 c 3; EXEC",
        "MULTI; MSET a 1 b 2 c 3; EXPIRE a 100; EXEC",
        "MULTI; INCR c; MSET a 1 b 2; EXEC",
        &format!("MSET a {large} b {large} c 3"),
    ] {
        let replies = client.run(&format!("{commands}; DBSIZE"));
        assert!(
            replies.contains("-OOM ") && replies.ends_with("; 0"),
            "{commands:.50}: {replies}"
        );
    }
    assert_eq!(client.run(&format!("MSET a {large} b {large}")), "OK");
    // A full namespace has room for new values.
    let replies = client.run("MULTI; MSET a 1 b 2; MGET a b; EXEC");
    assert_eq!(replies, "OK; QUEUED; QUEUED; [OK [1 2]]");

    // The commands of several connections share a log entry, but not their errors.
    let address = cluster.address(0);
    thread::scope(|scope| {
        for (words, start) in [("MSET a 1 b 1", "OK"), ("MSET a 2 c 2", "-OOM ")].repeat(2) {
            scope.spawn(move || {
                let mut client = Client::connect(address);
                client.run("SELECT 1");
                let replies = client.pipeline(&vec![command(words); 10]);
                assert!(
                    replies.iter().all(|it| it.starts_with(start)),
                    "{replies:?}"
                );
            });
        }
    });
    assert_eq!(client.run("MGET a b c"), "[1 1 nil]");
}

/// The keys are too many for one page, or their values are too large.
async fn pipelined_msets_keep_their_order_and_each_has_a_revision() {
    let cluster = Cluster::single(&[]).await;
    let mut client = Client::connect(cluster.address(0));
    let before = cluster.status(0).await.expect("status").last_log;
    let mset = |number| command(&format!("MSET a {number} b {number}"));
    let mut commands: Vec<_> = (1..=500).map(mset).collect();
    commands.extend(["MSET a 1 b", "GET a", "MSET a 0 b 0", "GET b"].map(command));
    let replies = client.pipeline(&commands);
    assert!(replies[..500].iter().all(|reply| reply == "OK"));
    assert!(replies[500].starts_with("-ERR"), "{}", replies[500]);
    assert_eq!(replies[501..], ["500", "OK", "0"]);
    let entries = cluster.status(0).await.expect("status").last_log - before;
    assert!((501..510).contains(&entries), "{entries}");
}

simulated!(pipelined_msets_keep_their_order_and_each_has_a_revision);

#[tokio::test]
async fn mget_never_shows_a_part_of_mset() {
    let cluster = Cluster::single(&["--fsync", "never"]).await;
    let address = cluster.address(0);
    let mut reader = Client::connect(address);
    let set = command("SET large").arg("v".repeat(700_000)).to_owned();
    assert_eq!(reader.pipeline(&[set]), ["OK"]);
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let writing = scope.spawn(|| {
            let mut writer = Client::connect(address);
            for number in (0..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                assert_eq!(writer.run(&format!("MSET a {number} b {number}")), "OK");
            }
        });
        // Two missing keys would be equal, too.
        while !writing.is_finished() && reader.run("GET a") == "nil" {}
        // The last two exceed a request, and the reply to a transaction.
        let between = [
            (" missing", 2000),
            (" large", 2),
            (" missing", 20_000),
            (" large", 15),
        ];
        let between = between.map(|(key, count)| key.repeat(count));
        let replies = between.iter().cycle().take(20);
        let replies: Vec<_> = replies
            .map(|keys| reader.run(&format!("MGET a{keys} b")))
            .collect();
        is_done.store(true, Ordering::Relaxed);
        for reply in replies {
            let mut values = reply.trim_matches(['[', ']']).split(' ');
            assert_eq!(values.next(), values.next_back());
        }
    });
}

#[tokio::test]
async fn keys_shows_a_renamed_key_once() {
    let cluster = Cluster::single(&["--fsync", "never"]).await;
    let address = cluster.address(0);
    let mut reader = Client::connect(address);

    // Several pages of long names lie between the two names.
    let fill = |number| command(&format!("SET m{number:04000} 1"));
    reader.pipeline(&Vec::from_iter((0..600).map(fill)));
    assert_eq!(reader.run("SET a 1"), "OK");

    let is_done = AtomicBool::new(false);
    let replies = thread::scope(|scope| {
        scope.spawn(|| {
            let mut writer = Client::connect(address);
            while !is_done.load(Ordering::Relaxed) {
                assert_eq!(writer.run("RENAME a z"), "OK");
                assert_eq!(writer.run("RENAME z a"), "OK");
            }
        });
        let replies = Vec::from_iter((0..20).map(|_| reader.run("KEYS ?")));
        is_done.store(true, Ordering::Relaxed);
        replies
    });
    let is_one_name = |reply: &String| reply == "[a]" || reply == "[z]";
    assert!(replies.iter().all(is_one_name), "{replies:?}");
}

async fn watch_sees_every_change_through_any_member() {
    // The history of watches is not needed.
    let cluster = Cluster::start(&["--watch-history", "0"]).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    for (watcher, other) in [(leader, follower), (follower, leader)] {
        let [mut watcher, mut other] =
            [watcher, other].map(|it| Client::connect(cluster.address(it)));
        for (before, change, exec) in [
            ("DEL k", "SET k 1; DEL k", "nil"),
            ("DEL k", "SET k 1; RENAME k j", "nil"),
            ("DEL k", "SET k 1; FLUSHDB", "nil"),
            ("SET k 1", "SET k 1", "nil"),
            ("SET k 1", "EXPIRE k 100", "nil"),
            ("SET k 1", "EXPIRE k 100; PERSIST k", "nil"),
            ("SET k 1 EX 100", "PERSIST k", "nil"),
            ("SET k 1 EX 100", "GETEX k EX 200", "nil"),
            ("SET k 1; EXPIRE k 100", "SET j 1; DEL j", "[OK]"),
            ("SET k 1; DEL k", "DEL k; EXPIRE k 100", "[OK]"),
            ("SET k 1", "PERSIST k; EXPIRE k 100 XX; SETNX k 2", "[OK]"),
        ] {
            other.run(before);
            assert_eq!(watcher.run("WATCH k k"), "OK");
            other.run(change);
            let replies = watcher.run("WATCH k; MULTI; SET result 1; EXEC");
            assert_eq!(
                replies,
                format!("OK; OK; QUEUED; {exec}"),
                "{before}; {change}"
            );
        }
    }
}

simulated!(watch_sees_every_change_through_any_member);

#[tokio::test]
async fn watch_sees_a_change_while_exec_is_on_its_way() {
    let cluster = Cluster::start(&["--fsync", "never"]).await;
    let members = [cluster.leader().await, cluster.follower().await];
    let [mut other, mut watcher] = members.map(|it| Client::connect(cluster.address(it)));
    let changes = [
        "SET new 1; DEL new",
        "EXPIRE old 100; PERSIST old",
        "SET unwatched 1",
    ];
    assert_eq!(other.run("SET old 1"), "OK");

    for change in changes.iter().cycle().take(150) {
        let before = watcher.run("INCR round; WATCH old new; MULTI; GET round");
        let (round, _) = before.split_once(';').expect("replies");

        // The two transactions race. If the watcher's comes second, it sees the next round.
        let replies = thread::scope(|scope| {
            scope.spawn(|| other.run(&format!("MULTI; {change}; INCR round; EXEC")));
            watcher.run("EXEC")
        });
        match *change == "SET unwatched 1" {
            true => assert_ne!(replies, "nil"),
            false => assert!(
                replies == "nil" || replies == format!("[{round}]"),
                "{change}"
            ),
        }
    }
}

async fn reset_logs_out() {
    let cluster = closed::start(1, &[]).await;
    let client = client_of(cluster.address(0));
    let token = client.credentials().and_then(Credentials::token);
    let token = token.expect("token").reveal();
    let socket = transport::connect(cluster.address(0), client.credentials());
    let mut socket = socket.await.expect("connection");
    let requests =
        format!("auth {token}\r\nset k v\r\nreset\r\nget k\r\nauth {token}\r\nget k\r\nquit\r\n");
    socket
        .write_all(requests.as_bytes())
        .await
        .expect("requests");
    socket.flush().await.expect("requests");
    let mut replies = String::new();
    let read = tokio::time::timeout(DEFAULT_TIMEOUT, socket.read_to_string(&mut replies));
    read.await.expect("the connection ends").expect("replies");
    assert!(
        replies.starts_with("+OK\r\n+OK\r\n+RESET\r\n-NOAUTH "),
        "{replies}"
    );
    assert!(
        replies.ends_with("\r\n+OK\r\n$1\r\nv\r\n+OK\r\n"),
        "{replies}"
    );
}

simulated!(reset_logs_out);

async fn the_body_of_an_http_request_does_not_run() {
    let cluster = Cluster::single(&[]).await;
    let mut client = Client::connect(cluster.address(0));
    client.run("SET k kept");
    for head in ["PUT http://localhost/k HTTP/1.0", "Host: localhost"] {
        // The first command selects the protocol.
        let mut socket = connect(cluster.address(0));
        assert_eq!(exchange(&mut socket, b"PING\r\n"), "+PONG\r\n");
        let request = format!("{head}\r\n\r\nFLUSHALL\r\n");
        socket.write_all(request.as_bytes()).expect("request");
        let mut reply = String::new();
        socket
            .read_to_string(&mut reply)
            .expect("the connection ends");
        assert!(reply.contains("this is HTTP"), "{reply}");
    }
    assert_eq!(client.run("GET k"), "kept");
}

simulated!(the_body_of_an_http_request_does_not_run);

async fn the_redis_port_waits_for_the_first_command() {
    let port = format!("127.0.0.1:{}", free_port());
    let cluster = Cluster::single(&["--redis-listen", &port]).await;
    let mut early = connect(&port);
    assert_eq!(Client::connect(&port).run("PING"), "PONG");
    // The port for all protocols closes a silent connection.
    let closed = connect(cluster.address(0)).read(&mut [0]);
    assert_eq!(closed.expect("the connection ends"), 0);
    assert_eq!(exchange(&mut early, b"PING\r\n"), "+PONG\r\n");
}

simulated!(the_redis_port_waits_for_the_first_command);
