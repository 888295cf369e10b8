//! The move from Redis, and the way back.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read, Write},
    net::{TcpListener, TcpStream},
    thread,
};

use ::redis::{Cmd, Connection, Value, cmd};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{exec::Running, single};
use crate::harness::{
    cluster::{Cluster, Raftctl, free_port},
    redis_server::Redis,
    resp::{Client, command},
    skip,
};

/// Returns bytes, text, JSON, or a text that looks like the encoding of a binary field.
fn bytes(random: &mut StdRng) -> Vec<u8> {
    match random.random_range(0..8) {
        0 => Vec::from_iter((0..random.random_range(0..20)).map(|_| random.random::<u8>())),
        1 => br#"{"a":"1"}"#.to_vec(),
        2 => b"data:;base64,/w==".to_vec(),
        _ => format!("é {}", random.random_range(0..5000)).into_bytes(),
    }
}

/// Returns the commands that create a key of one type.
fn random_key(random: &mut StdRng, key: &[u8], number: usize) -> Vec<Cmd> {
    let on = |name: &str| command(name).arg(key).to_owned();
    // Some collections need several pages.
    let length = if number % 37 < 2 {
        2500
    } else {
        random.random_range(1..6)
    };
    let mut commands = Vec::from_iter((1..=length).map(|at| {
        match number % 8 {
            0 => on("SET").arg(bytes(random)).to_owned(),
            1 => on("RPUSH").arg(bytes(random)).to_owned(),
            2 => on("SADD").arg(bytes(random)).to_owned(),
            3 => {
                let scores = [f64::INFINITY, -1e-9, 1e300, random.random::<f64>()];
                on("ZADD").arg(scores[at % 4]).arg(bytes(random)).to_owned()
            }
            4 => on("HSET").arg(bytes(random)).arg(bytes(random)).to_owned(),
            5 => on("PFADD").arg(bytes(random)).to_owned(),
            6 => on("SETBIT")
                .arg(random.random_range(0..100_000))
                .arg(1)
                .to_owned(),
            _ => on("XADD")
                .arg(at)
                .arg(bytes(random))
                .arg(bytes(random))
                .to_owned(),
        }
    }));
    if number % 8 == 7 {
        commands.extend([
            on("XGROUP CREATE").arg(("new", "$")).to_owned(),
            on("XGROUP CREATE").arg(("busy", 0)).to_owned(),
            on("XGROUP CREATECONSUMER").arg(("busy", "idle")).to_owned(),
            on("XREADGROUP GROUP busy ada COUNT 700 STREAMS")
                .arg(">")
                .to_owned(),
            on("XCLAIM").arg(("busy", "bob", 0, 1)).to_owned(),
            on("XADD").arg(("9000", "f", "v")).to_owned(),
            on("XSETID").arg("9999-3").to_owned(),
        ]);
    }
    commands.extend(
        random
            .random_bool(0.3)
            .then(|| on("EXPIRE").arg(5400).to_owned()),
    );
    commands
}

/// Returns all that a program can read of each key, with its TTL in hours.
fn contents(redis: &mut Connection, database: u32) -> BTreeMap<Vec<u8>, String> {
    cmd("SELECT").arg(database).exec(redis).expect("SELECT");
    let keys: Vec<Vec<u8>> = command("KEYS *").query(redis).expect("KEYS");
    let describe = |key: Vec<u8>| {
        let mut ask = |name: &str, more: &[&str]| {
            let reply = command(name).arg(&key).arg(more).query::<Value>(redis);
            reply.expect(name)
        };
        let (kind, ttl): (String, i64) = (convert(ask("TYPE", &[])), convert(ask("TTL", &[])));
        let content = match &*kind {
            "string" => format!("{:?}", convert::<Vec<u8>>(ask("GET", &[]))),
            "list" => format!("{:?}", ask("LRANGE", &["0", "-1"])),
            "set" => format!("{:?}", convert::<BTreeSet<Vec<u8>>>(ask("SMEMBERS", &[]))),
            "zset" => format!("{:?}", ask("ZRANGE", &["0", "-1", "WITHSCORES"])),
            "hash" => format!(
                "{:?}",
                convert::<BTreeMap<Vec<u8>, Vec<u8>>>(ask("HGETALL", &[]))
            ),
            _ => {
                let mut info: BTreeMap<String, Value> = convert(ask("XINFO STREAM", &[]));
                let groups = ask("XINFO GROUPS", &[]);
                let mut pending = Vec::new();
                if groups != Value::Array(Vec::new()) {
                    let rows: Vec<Vec<Value>> =
                        convert(ask("XPENDING", &["busy", "-", "+", "9999"]));
                    // Without the idle time.
                    pending.extend(rows.iter().map(|row| [0, 1, 3].map(|at| row[at].clone())));
                }
                let mut groups: Vec<BTreeMap<String, Value>> = convert(groups);
                for group in &mut groups {
                    group.remove("entries-read");
                    // Redis does not know the lag of a group that was created at the end, but the copy may.
                    if group["name"] == Value::BulkString(b"new".into()) {
                        group.remove("lag");
                    }
                }
                let (last, items) = (info.remove("last-generated-id"), ask("XRANGE", &["-", "+"]));
                format!("{last:?} {items:?} {groups:?} {pending:?}")
            }
        };
        (key, format!("{kind} {} {content}", ttl.div_euclid(3600)))
    };
    keys.into_iter().map(describe).collect()
}

fn convert<T: ::redis::FromRedisValue>(value: Value) -> T {
    ::redis::from_redis_value(value).expect("a reply of this type")
}

#[tokio::test]
#[ignore = "test-all: needs redis-server"]
async fn data_of_every_type_comes_back_equal() {
    let (cluster, raftctl, _) = single().await;
    let Some((server, mut redis)) = Redis::start(cluster.directory(), &[]).await else {
        return skip("this machine has no redis-server");
    };
    let (mut random, mut all) = (StdRng::seed_from_u64(1), ::redis::pipe());
    for number in 0..400 {
        let key = [&bytes(&mut random)[..], number.to_string().as_bytes()].concat();
        for command in random_key(&mut random, &key, number) {
            all.add_command(command);
        }
    }
    for line in ["SETBIT sparse 20000000 1", "XADD empty MAXLEN 0 7-7 f v"] {
        all.add_command(command(line));
    }
    all.exec(&mut redis).expect("the data");
    let url = |database| format!("redis://127.0.0.1:{}/{database}", server.port);
    let imported = raftctl.run(&["-q", "import", "default", &url(0)]);
    let warning = "warning: key \"sparse\" has more than 1 MiB";
    let has_one_warning =
        imported.stderr.starts_with(warning) && imported.stderr.lines().count() == 1;
    assert!(imported.code == 0 && has_one_warning, "{imported:?}");
    raftctl
        .run(&["-q", "export", "default", &url(1)])
        .prints("");
    let (before, after) = (contents(&mut redis, 0), contents(&mut redis, 1));
    assert_eq!((before.len(), after.len()), (402, 402));
    for (key, content) in before {
        let (key, found) = (key.escape_ascii(), &after[&key]);
        assert!(
            *found == content,
            "{key}: {content:.2000}\nbecame {found:.2000}"
        );
    }
}

#[tokio::test]
#[ignore = "test-all: needs redis-server"]
async fn an_import_and_its_dry_run_name_all_that_stays_behind() {
    let (cluster, raftctl, _) = single().await;
    let Some((server, _)) = Redis::start(cluster.directory(), &[]).await else {
        return skip("this machine has no redis-server");
    };
    let address = format!("127.0.0.1:{}", server.port);
    let mut old = Client::connect(&address);
    old.run("SET long v EX 2147483647; SET  nameless; SETBIT bits 20000000 1; HSET tokens a 1 b 2");
    old.run("GEOADD places 1 1 here; CLIENT TRACKING off; SLOWLOG GET");
    let library = "#!lua name=shop\nredis.register_function('seven', function() return 7 end)";
    assert_eq!(
        old.pipeline(&[command("FUNCTION LOAD").arg(library).to_owned()]),
        ["shop"]
    );
    let mut losses = vec!["cannot import \"\"", "library \"shop\""];
    match &*old.run("HEXPIRE tokens 600 FIELDS 1 a") {
        "[1]" => losses.push("cannot import \"tokens\""),
        _ => eprintln!("fields expire only from Redis 7.4 on, so that part is skipped"),
    }
    let import = [
        "import",
        "default",
        &format!("redis://{address}"),
        "-o",
        "plain",
    ];
    let refused = raftctl.run(&import);
    assert!(
        refused.code == 1 && refused.stderr.contains("--skip-unfit"),
        "{refused:?}"
    );

    let dry = raftctl.run(&[&import[..], &["--skip-unfit", "--dry-run"]].concat());
    let real = raftctl.run(&[&import[..], &["--skip-unfit"]].concat());
    for run in [&dry, &real] {
        assert!(
            run.code == 0 && losses.iter().all(|it| run.stderr.contains(it)),
            "{}",
            run.stderr
        );
    }
    let skipped = losses.len() - 1;
    assert!(
        real.text()
            .starts_with(&format!("{}\t{skipped}\t", 5 - skipped)),
        "{real:?}"
    );
    let missing =
        "errors: \"CLIENT TRACKING\" (1 call), \"FUNCTION LOAD\" (1 call), \"GEOADD\" (1 call)\n";
    assert!(dry.stderr.contains(missing), "{}", dry.stderr);
    let ttl = Client::connect(cluster.address(0)).run("TTL long");
    assert!(ttl.starts_with("315"), "{ttl}");
}

#[tokio::test]
#[ignore = "test-all: needs redis-server"]
async fn an_import_refuses_a_server_whose_scan_would_miss_keys() {
    let (cluster, raftctl, _) = single().await;
    let Some((server, _)) = Redis::start(cluster.directory(), &[]).await else {
        return skip("this machine has no redis-server");
    };
    let address = format!("127.0.0.1:{}", server.port);
    let mut old = Client::connect(&address);
    old.run("ACL SETUSER app on >secret ~* +@all -@dangerous; SET a 1; SELECT 1; SET b 2");
    let refuses = |database: &str, code, message| {
        for user in ["", "app:secret@"] {
            let run = raftctl.run(&[
                "import",
                "default",
                &format!("redis://{user}{address}{database}"),
            ]);
            assert!(run.code == code && run.stderr.contains(message), "{run:?}");
        }
    };

    refuses("", 2, "other databases");
    old.run(&format!("REPLICAOF 127.0.0.1 {}", free_port()));
    refuses("/0", 1, "is a replica");
    let run = raftctl.run(&["export", "default", &format!("redis://{address}")]);
    assert!(
        run.code == 2 && run.stderr.contains("is a replica"),
        "{run:?}"
    );
    assert_eq!(Client::connect(cluster.address(0)).run("DBSIZE"), "0");
}

#[tokio::test]
async fn the_dry_run_knows_the_commands_of_the_daemon() {
    let cluster = Cluster::single(&[]).await;
    let known = include_str!("../../raftctl/src/formats/read/redis/commands.txt");
    let (subcommands, known): (Vec<_>, Vec<_>) =
        known.split_whitespace().partition(|it| it.contains('|'));
    let mut client = ::redis::Client::open(format!("redis://{}", cluster.address(0))).expect("URL");
    let names: Vec<String> = command("COMMAND LIST").query(&mut client).expect("names");
    assert_eq!(known, names);
    let has_command = |name: &&str| name.split_once('|').is_some_and(|it| known.contains(&it.0));
    assert!(subcommands.iter().all(has_command));
}

/// A member stands in for Redis.
#[tokio::test]
async fn an_export_overwrites_nothing_unasked_and_leaves_nothing_out() {
    let (cluster, raftctl, _) = single().await;
    let mut client = Client::connect(cluster.address(0));
    client.run(
        "SET a new; RPUSH b new; SET c new EX 900; BF.ADD filter x; SELECT 1; SET b old; SET c old",
    );
    let url = format!("redis://{}/1", cluster.address(0));
    let export =
        |more: &[&str]| raftctl.run(&[&["export", "default", &url, "-o", "plain"], more].concat());

    let unfit = export(&["--on-conflict", "overwrite"]);
    assert!(
        unfit.code == 1 && unfit.stderr.contains("key \"filter\""),
        "{unfit:?}"
    );
    let refused = export(&["--skip-unfit"]);
    assert!(
        refused.code == 4 && refused.stderr.contains("key \"b\" exists in Redis"),
        "{refused:?}"
    );
    assert_eq!(client.run("KEYS *"), "[b c]");

    let skipping = export(&["--on-conflict", "skip", "--skip-unfit"]);
    assert!(
        skipping.text().starts_with("1\t") && skipping.text().ends_with("\t3\n"),
        "{skipping:?}"
    );
    assert!(
        skipping.stderr.contains("key \"filter\" is skipped"),
        "{skipping:?}"
    );
    assert_eq!(
        client.run("KEYS *; MGET a b c; TTL c"),
        "[a b c]; [new old old]; -1"
    );

    assert_eq!(
        export(&["--on-conflict", "overwrite", "--skip-unfit"]).code,
        0
    );
    assert_eq!(
        client.run("KEYS *; LRANGE b 0 -1; TTL b; GET c"),
        "[a b c]; [new]; -1; new"
    );
    assert!((800..=900).contains(&client.run("TTL c").parse().expect("TTL")));
    assert_eq!(export(&["--format", "env"]).code, 2);
}

/// A member stands in for Redis. A relay holds the first keys back until the leader of the source is gone.
#[tokio::test]
async fn an_export_keeps_its_revision_when_the_leader_dies() {
    let (mut cluster, old) = (Cluster::start(&[]).await, Cluster::single(&[]).await);
    let raftctl = Raftctl::new(&cluster.endpoints());
    let line = |number| format!("{{\"key\":\"k{number:04}\",\"value\":\"first\"}}\n");
    let lines = String::from_iter((0..9000).map(line));
    raftctl
        .run_with_input(lines.as_bytes(), &["-q", "import", "default"])
        .prints("");

    let relay = TcpListener::bind("127.0.0.1:0").expect("port");
    let url = format!("redis://{}", relay.local_addr().expect("address"));
    let mut export = Running::start(&raftctl, &["export", "default", &url, "--timeout", "30s"]);
    let (mut client, _) = relay.accept().expect("connection");
    let mut server = TcpStream::connect(old.address(0)).expect("connection");
    let clone = |stream: &TcpStream| stream.try_clone().expect("clone");
    let (mut replies, mut back) = (clone(&server), clone(&client));
    thread::spawn(move || io::copy(&mut replies, &mut back));

    let mut request = [0; 4096];
    loop {
        let length = client.read(&mut request).expect("request");
        assert!(length > 0, "{}", export.stderr());
        server.write_all(&request[..length]).expect("request");
        if String::from_utf8_lossy(&request[..length]).contains("first") {
            break;
        }
    }

    let leader = cluster.leader().await;
    let space = cluster.client().await.namespace("default");
    space.put("k8999", "later").await.expect("put");
    cluster.member(leader).kill();
    thread::spawn(move || io::copy(&mut client, &mut server));

    assert_eq!(export.exit_code().await, Some(0), "{}", export.stderr());
    assert_eq!(
        Client::connect(old.address(0)).run("DBSIZE; GET k8999"),
        "9000; first"
    );
}

#[tokio::test]
#[ignore = "test-all: needs redis-server"]
async fn a_full_redis_gets_no_part_of_a_collection() {
    let (cluster, raftctl, _) = single().await;
    let Some((server, _)) = Redis::start(cluster.directory(), &["--maxmemory", "4mb"]).await else {
        return skip("this machine has no redis-server");
    };
    let push = command("RPUSH jobs").arg("v".repeat(100_000)).to_owned();
    Client::connect(cluster.address(0)).pipeline(&vec![push; 70]);
    let address = format!("127.0.0.1:{}", server.port);
    let failed = raftctl.run(&["export", "default", &format!("redis://{address}")]);
    assert!(
        failed.code == 1 && failed.stderr.matches("maxmemory").count() == 1,
        "{failed:?}"
    );
    assert_eq!(
        Client::connect(&address).run("DBSIZE"),
        "0",
        "a draft stays"
    );
}

#[tokio::test]
#[ignore = "test-all: needs redis-server"]
async fn an_export_fails_if_redis_evicts_a_key() {
    let (cluster, raftctl, _) = single().await;
    let settings = ["--maxmemory", "4mb", "--maxmemory-policy", "volatile-lru"];
    let Some((server, _)) = Redis::start(cluster.directory(), &settings).await else {
        return skip("this machine has no redis-server");
    };
    let mut client = Client::connect(cluster.address(0));
    let push = command("RPUSH jobs").arg("v".repeat(100_000)).to_owned();
    client.pipeline(&vec![push; 70]);
    client.run("SET last 1");

    // Redis may evict only keys with a TTL, such as the draft of the queue.
    let address = format!("127.0.0.1:{}", server.port);
    let export = || {
        raftctl.run(&[
            "-v",
            "export",
            "default",
            &format!("redis://{address}"),
            "--on-conflict",
            "overwrite",
        ])
    };
    let mut redis = Client::connect(&address);
    let failed = export();
    assert!(
        failed.code == 9 && failed.stderr.contains("evicted key \"jobs\""),
        "{failed:?}"
    );
    assert_eq!(redis.run("KEYS jobs*"), "[]");

    client.run("DEL jobs");
    let pages = Vec::from_iter((0..70).map(|number| format!("page{number}")));
    let set = |page| {
        command("SETEX")
            .arg((page, 900, "v".repeat(100_000)))
            .to_owned()
    };
    client.pipeline(&Vec::from_iter(pages.iter().map(set)));

    let failed = export();
    let named = failed.stderr.split('"').nth(1).expect("a key");
    assert_eq!(failed.code, 9, "{failed:?}");
    assert_eq!(redis.run(&format!("EXISTS {named}")), "0", "{failed:?}");
}

#[tokio::test]
#[ignore = "test-all: needs redis-server"]
async fn a_check_that_redis_refuses_is_reported() {
    let (cluster, raftctl, _) = single().await;
    let Some((server, _)) = Redis::start(cluster.directory(), &[]).await else {
        return skip("this machine has no redis-server");
    };
    let address = format!("127.0.0.1:{}", server.port);
    Client::connect(&address)
        .run("ACL SETUSER app on >secret ~* +@all -@dangerous; SET session ada");

    for (way, database) in [("import", 0), ("export", 1)] {
        let run = raftctl.run(&[
            way,
            "default",
            &format!("redis://app:secret@{address}/{database}"),
        ]);
        assert!(
            run.code == 0 && run.stderr.contains("refuses INFO") == (way == "import"),
            "{run:?}"
        );
    }
}

/// A member with a higher limit stands in for Redis.
#[tokio::test]
async fn a_dry_run_names_all_keys_that_do_not_fit_and_an_option_skips_them() {
    let (cluster, raftctl, _) = single().await;
    let old = Cluster::single(&["--max-value-bytes", "4MiB"]).await;
    let large = "v".repeat(1_200_000);
    let mut client = Client::connect(old.address(0));
    client.run("MSET a 1 c 2 z 3; RPUSH short x");
    client.pipeline(
        &["SET b", "SET d", "RPUSH jobs small"].map(|line| command(line).arg(&large).to_owned()),
    );

    let url = format!("redis://{}", old.address(0));
    let import =
        |more: &[&str]| raftctl.run(&[&["import", "default", &url, "-o", "plain"], more].concat());
    let names_all = |said: &str| {
        ["\"b\"", "\"d\"", "\"jobs\""]
            .iter()
            .all(|key| said.contains(key))
    };

    let refused = import(&["--dry-run"]);
    assert!(
        refused.code == 9 && names_all(&refused.stderr),
        "{}",
        refused.stderr
    );
    assert!(
        refused.stderr.contains("--skip-unfit"),
        "{}",
        refused.stderr
    );

    let dry = import(&["--dry-run", "--skip-too-large"]);
    let expected = "would add 4 keys, change 0 and keep 0; it would skip 3 keys";
    assert!(
        dry.code == 0 && names_all(&dry.stderr) && dry.stderr.contains(expected),
        "{dry:?}"
    );

    let real = import(&["--skip-too-large"]);
    assert!(
        real.text().starts_with("4\t3\t") && names_all(&real.stderr),
        "{real:?}"
    );
    assert_eq!(
        Client::connect(cluster.address(0)).run("KEYS *"),
        "[a c short z]"
    );
}

/// Returns the commands that fill a list with this many values of 1,000 bytes.
fn long_list(key: &str, length: usize) -> Vec<Cmd> {
    let push = command("RPUSH").arg((key, "v".repeat(1000))).to_owned();
    vec![push; length]
}

#[tokio::test]
async fn a_dry_run_agrees_with_the_import_on_elements_drafts_and_caches() {
    let (_cluster, raftctl, _) = single().await;
    let old = Cluster::single(&["--max-value-bytes", "4MiB"]).await;
    let mut source = Client::connect(old.address(0));

    let url = format!("redis://{}", old.address(0));
    let both = |namespace: &str| {
        let import = ["import", namespace, &url, "--on-conflict", "overwrite"];
        let dry = raftctl.run(&[&import[..], &["--dry-run"]].concat());
        [dry.code, raftctl.run(&import).code]
    };
    let create = |line: &str| {
        let words = Vec::from_iter(["ns", "create"].into_iter().chain(line.split(' ')));
        assert_eq!(raftctl.run(&words).code, 0);
    };

    // The second stream has no value as large as the first one has, but a larger item.
    let add = |key, sizes: &[usize]| {
        let fields = Vec::from_iter(sizes.iter().map(|size| ("f", "v".repeat(*size))));
        command("XADD").arg((key, "*", fields)).to_owned()
    };
    source.pipeline(&[add("a", &[700_000]), add("b", &[600_000, 600_000])]);
    assert_eq!(both("default"), [9, 9]);

    source.pipeline(&[command("FLUSHDB"), add("a", &[30_000; 3])]);
    create("narrow --max-value 64KiB");
    assert_eq!(both("narrow"), [9, 9]);

    // The second import needs room for a draft beside the list.
    source.run("FLUSHDB");
    source.pipeline(&long_list("jobs", 3000));
    create("tight --max-bytes 4MiB");
    assert_eq!([both("tight"), both("tight")], [[0, 0], [9, 9]]);

    source.run("FLUSHDB");
    let set = |key| command("SET").arg((key, "v".repeat(10_000))).to_owned();
    source.pipeline(&Vec::from_iter((0..500).map(set)));
    create("cache --max-bytes 2MiB --evict-policy allkeys-lru");
    assert_eq!(both("cache"), [9, 9]);
}

#[tokio::test]
async fn the_offered_undo_of_a_copy_leaves_no_draft() {
    let (cluster, raftctl, _) = single().await;
    let mut client = Client::connect(cluster.address(0));
    client.pipeline(&long_list("new", 1500));
    client.run("RPUSH live a b c; RPUSH short x");

    for source in ["new", "short"] {
        let copy = [
            "cp",
            "default",
            source,
            "live",
            "--on-conflict",
            "overwrite",
        ];
        let said = raftctl.run(&copy).stderr;
        let (_, commands) = said.trim_end().split_once("to revert this").expect(&said);
        let (_, commands) = commands.split_once(": raftctl ").expect(&said);

        for command in commands.split(" && raftctl --yes ") {
            let words = Vec::from_iter(["--yes"].into_iter().chain(command.split(' ')));
            assert_eq!(raftctl.run(&words).code, 0, "{said}");
        }
        assert_eq!(
            client.run("KEYS *; LLEN live"),
            "[live new short]; 3",
            "{said}"
        );
    }
}

#[tokio::test]
#[ignore = "test-all: needs redis-server"]
async fn an_export_sends_no_collection_that_it_skips() {
    let (cluster, raftctl, _) = single().await;
    let Some((server, _)) = Redis::start(cluster.directory(), &["--maxmemory", "4mb"]).await else {
        return skip("this machine has no redis-server");
    };
    let mut client = Client::connect(cluster.address(0));
    client.pipeline(&long_list("jobs", 7000));
    client.run("SET last 1");

    let address = format!("127.0.0.1:{}", server.port);
    let mut redis = Client::connect(&address);
    redis.run("RPUSH jobs newer");

    let url = format!("redis://{address}");
    let run = raftctl.run(&["export", "default", &url, "--on-conflict", "skip"]);
    assert_eq!(run.code, 0, "{run:?}");
    assert_eq!(redis.run("LRANGE jobs 0 -1; GET last"), "[newer]; 1");
}

#[tokio::test]
#[ignore = "test-all: needs redis-server"]
async fn an_import_does_not_make_a_cache_evict_its_keys() {
    let (cluster, raftctl, _) = single().await;
    let settings = ["--maxmemory", "16mb", "--maxmemory-policy", "allkeys-lru"];
    let Some((server, _)) = Redis::start(cluster.directory(), &settings).await else {
        return skip("this machine has no redis-server");
    };
    let address = format!("127.0.0.1:{}", server.port);
    let mut redis = Client::connect(&address);
    for key in 0..200 {
        redis.pipeline(&[command("SET").arg((key, "v".repeat(50_000))).to_owned()]);
    }

    let run = raftctl.run(&["import", "default", &format!("redis://{address}")]);
    let imported = Client::connect(cluster.address(0)).run("DBSIZE");
    assert_eq!([redis.run("DBSIZE"), imported], ["200", "200"], "{run:?}");
}

/// Returns the URL of a relay for one connection. Before the page with this number, it sends the server other commands.
fn interfere(address: &str, page: usize, commands: &'static str) -> String {
    let relay = TcpListener::bind("127.0.0.1:0").expect("port");
    let url = format!("{}/0", relay.local_addr().expect("address"));
    let mut server = TcpStream::connect(address).expect("connection");
    let mut program = Some(Client::connect(address));

    thread::spawn(move || {
        let (mut client, _) = relay.accept()?;
        let (mut replies, mut back) = (server.try_clone()?, client.try_clone()?);
        thread::spawn(move || io::copy(&mut replies, &mut back));

        let (mut request, mut pages) = ([0; 4096], 0);
        while let length @ 1.. = client.read(&mut request)? {
            let text = String::from_utf8_lossy(&request[..length]);
            pages += text.matches("RANGE").count() + text.matches("SSCAN").count();
            if let Some(mut program) = program.take_if(|_| pages >= page) {
                program.run(commands);
            }
            server.write_all(&request[..length])?;
        }
        io::Result::Ok(())
    });
    format!("redis://{url}")
}

#[tokio::test]
async fn a_collection_that_vanishes_while_it_is_read_is_skipped() {
    let (cluster, raftctl, _) = single().await;
    let old = Cluster::single(&[]).await;
    let mut source = Client::connect(old.address(0));
    source.pipeline(&long_list("jobs", 2000));
    source.run("SET other 1");

    let url = interfere(old.address(0), 4, "DEL jobs");
    let run = raftctl.run(&["import", "default", &url]);
    assert!(
        run.code == 0 && run.stderr.contains("skipped \"jobs\""),
        "{run:?}"
    );
    assert_eq!(Client::connect(cluster.address(0)).run("KEYS *"), "[other]");
}

#[tokio::test]
#[ignore = "test-all: needs redis-server"]
async fn a_collection_in_use_arrives_as_one_state() {
    let (cluster, raftctl, _) = single().await;
    let Some((server, mut redis)) = Redis::start(cluster.directory(), &[]).await else {
        return skip("this machine has no redis-server");
    };
    let address = format!("127.0.0.1:{}", server.port);
    let mut source = Client::connect(&address);
    source.run("ACL SETUSER reader on >secret ~* +@read +@connection");

    // The reader may not send WATCH.
    for (user, add, change) in [
        ("", "RPUSH jobs #", "LPOP jobs 7; EXPIRE jobs 5400"),
        ("reader:secret@", "RPUSH jobs #", "LPOP jobs 7"),
        ("", "SADD jobs #", "SPOP jobs 1000"),
        ("", "XADD jobs # f v", "XTRIM jobs MAXLEN 700"),
    ] {
        let add = |number: u32| command(&add.replace('#', &number.to_string()));
        source.run("FLUSHALL");
        source.pipeline(&Vec::from_iter((1..=2000).map(add)));

        let url = interfere(&address, 3, change).replace("//", &format!("//{user}"));
        let import = raftctl.run(&["import", "default", &url, "--on-conflict", "overwrite"]);
        assert_eq!(import.code, 0, "{import:?}");

        let back = format!("redis://{address}/1");
        raftctl.run(&["-q", "export", "default", &back]).prints("");
        assert!(
            contents(&mut redis, 0) == contents(&mut redis, 1),
            "{change}"
        );
    }
}

#[tokio::test]
#[ignore = "test-all: needs redis-server"]
async fn an_import_fails_after_a_rename_or_a_change_of_a_huge_collection() {
    let (cluster, raftctl, _) = single().await;
    let Some((server, _)) = Redis::start(cluster.directory(), &[]).await else {
        return skip("this machine has no redis-server");
    };
    let address = format!("127.0.0.1:{}", server.port);
    let mut source = Client::connect(&address);
    let import = |page, change, more: &[&str]| {
        let url = interfere(&address, page, change);
        raftctl.run(
            &[
                &["import", "default", &url, "--on-conflict", "overwrite"],
                more,
            ]
            .concat(),
        )
    };

    source.run("RPUSH jobs 1; SET a 1");
    let rename = "RENAME a b; RENAME b a";
    let run = import(1, rename, &[]);
    assert!(
        run.code == 1 && run.stderr.contains("renamed keys"),
        "{run:?}"
    );
    for option in ["--dry-run", "--skip-unfit"] {
        assert_eq!(import(1, rename, &[option]).code, 0, "{option}");
    }

    let push = command("RPUSH jobs").arg("v".repeat(60_000)).to_owned();
    source.pipeline(&vec![push; 600]);
    let before = Client::connect(cluster.address(0)).run("LLEN jobs");
    let run = import(3, "LPOP jobs", &[]);
    assert!(
        run.code == 1 && run.stderr.contains("it has changed"),
        "{run:?}"
    );
    assert_eq!(Client::connect(cluster.address(0)).run("LLEN jobs"), before);
}

/// A member stands in for Redis.
#[tokio::test]
async fn a_key_loses_its_lease_in_redis_only_on_request() {
    let (cluster, raftctl, _) = single().await;
    let granted = raftctl
        .run(&["-o", "json", "lease", "grant", "15m"])
        .objects();
    let lease = granted[0]["id"].as_str().expect("an id");
    raftctl.run(&["-q", "put", "default", "a", "1"]).prints("");
    raftctl
        .run(&["-q", "put", "default", "owner", "ada", "--lease", lease])
        .prints("");

    let mut redis = Client::connect(cluster.address(0));
    redis.run("SELECT 1");
    let url = format!("redis://{}/1", cluster.address(0));
    for (option, code, keys) in [
        ("-q", 1, "[]"),
        ("--skip-unfit", 0, "[a]"),
        ("--inexact", 0, "[a owner]"),
    ] {
        let run = raftctl.run(&["export", "default", &url, "--on-conflict", "skip", option]);
        assert_eq!((run.code, &*redis.run("KEYS *")), (code, keys), "{run:?}");
    }
    assert!((800..=900).contains(&redis.run("TTL owner").parse().expect("TTL")));
}
