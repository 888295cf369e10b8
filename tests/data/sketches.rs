//! HyperLogLogs and Bloom filters through all protocols.

use ::redis::{Client, Connection, RedisResult, cmd};
use serde_json::json;

use crate::harness::{
    cluster::{Cluster, wait_for},
    curl::Http,
    redis_server::Redis,
    skip,
};

fn connect(cluster: &Cluster) -> Connection {
    let client = Client::open(format!("redis://{}", cluster.address(0))).expect("URL");
    client.get_connection().expect("connection")
}

#[tokio::test]
#[ignore = "test-all: needs redis-server"]
async fn hyperloglogs_are_the_same_as_in_redis() {
    let cluster = Cluster::single(&[]).await;
    let Some((_server, mut theirs)) = Redis::start(cluster.directory(), &[]).await else {
        return skip("this machine has no redis-server");
    };
    let mut ours = connect(&cluster);
    let mut compare = || -> RedisResult<()> {
        let mut added = 0;
        for size in [0, 1, 2, 10, 100, 500, 1000, 2000, 5000, 20_000, 100_000_u32] {
            for both in [&mut ours, &mut theirs] {
                let elements: Vec<_> = (added..size).map(|it| format!("element {it}")).collect();
                let parts = elements.chunks(1000);
                let empty = [&elements[..0]];
                for part in parts.chain(empty) {
                    cmd("PFADD").arg("k").arg(part).exec(both)?;
                }
            }
            added = size;
            let count = |redis: &mut Connection, key| cmd("PFCOUNT").arg(key).query::<u64>(redis);
            let counted = count(&mut ours, "k")?;
            assert_eq!(counted, count(&mut theirs, "k")?, "{size} elements");
            let get = |redis: &mut Connection| cmd("GET").arg("k").query::<Vec<u8>>(redis);
            let (our, their) = (get(&mut ours)?, get(&mut theirs)?);
            // Redis caches the count in the bytes 8 to 15.
            assert_eq!(our[..8], their[..8], "{size} elements");
            assert!(
                our[16..] == their[16..],
                "the registers of {size} elements differ"
            );
            cmd("SET").arg("copy").arg(&their).exec(&mut ours)?;
            cmd("SET").arg("copy").arg(&our).exec(&mut theirs)?;
            assert_eq!(count(&mut ours, "copy")?, counted);
            assert_eq!(count(&mut theirs, "copy")?, counted);
        }
        Ok(())
    };
    compare().expect("both reply");
}

#[tokio::test]
async fn visitors_are_counted_through_any_member_and_protocol() {
    let cluster = Cluster::start(&[]).await;
    let http = Http::new(&cluster);
    let raftctl = cluster.raftctl(1);
    let monday = "/v1/kv/default/monday";
    let post =
        |path: String, body: &str| http.send("POST", &path, &["-d", body]).expect(200).json();
    let add = post(
        format!("{monday}?op=hll-add"),
        r#"{"items": ["a", "b"], "items_b64": ["Yw=="]}"#,
    );
    assert_eq!(add["changed"], true);
    let again = raftctl.run(&["hll", "add", "default", "monday", "c", "-o", "json"]);
    assert_eq!(again.objects()[0]["changed"], false);
    let lines: String = (0..5000).map(|line| format!("{line}\n")).collect();
    let piped = raftctl.run_with_input(lines.as_bytes(), &["hll", "add", "default", "tuesday"]);
    assert!(
        piped.text().starts_with("OK  5 000 elements  revision "),
        "{piped:?}"
    );
    raftctl
        .run(&["hll", "count", "default", "monday"])
        .prints("3\n");
    let list = raftctl.run(&["ls", "default"]).text();
    assert!(list.contains("HyperLogLog with about 3 elements"), "{list}");

    // An element in both counts once.
    let both = raftctl.run(&["hll", "count", "default", "monday", "tuesday"]);
    let count: u64 = both.text().trim().parse().expect("number");
    assert!(count.abs_diff(5003) < 200, "{count}");
    let merged = raftctl.run(&["hll", "merge", "default", "week", "monday", "tuesday"]);
    assert_eq!(merged.code, 0, "{merged:?}");
    assert_eq!(
        post("/v1/kv/default/week?op=hll-count".to_owned(), ""),
        json!({"count": count})
    );
    let counted = cmd("PFCOUNT")
        .arg("week")
        .query::<u64>(&mut connect(&cluster));
    assert_eq!(counted.expect("PFCOUNT"), count);

    raftctl
        .run(&["put", "-q", "default", "text", "hello"])
        .prints("");
    let wrong = raftctl.run(&["hll", "add", "default", "text", "a"]);
    assert_eq!(wrong.code, 1);
    assert!(
        wrong.stderr.contains("is not a HyperLogLog"),
        "{}",
        wrong.stderr
    );
    http.send("POST", "/v1/kv/default/text?op=hll-count", &[])
        .fails(409, "wrong_type");
    cluster.assert_replicas_equal("default").await;
}

#[tokio::test]
async fn bloom_filters_work_with_every_protocol_and_survive_an_export() {
    let mut cluster = Cluster::start(&[]).await;
    let http = Http::new(&cluster);
    let raftctl = cluster.raftctl(1);
    let run = |arguments: &[&str]| raftctl.run(&[&["bloom"], arguments].concat());
    let created = run(&[
        "create",
        "default",
        "seen",
        "--capacity",
        "2000",
        "--error",
        "0.1%",
    ]);
    assert_eq!(created.code, 0, "{created:?}");
    assert_eq!(
        run(&["create", "default", "seen", "--capacity", "5"]).code,
        4
    );
    let lines: String = (0..1500).map(|line| format!("{line}\n")).collect();
    let piped = raftctl.run_with_input(lines.as_bytes(), &["bloom", "add", "default", "seen"]);
    assert!(piped.text().ends_with(" of 1 500 items\n"), "{piped:?}");
    let all = raftctl.run_with_input(lines.as_bytes(), &["bloom", "check", "default", "seen"]);
    assert_eq!((all.code, all.text().matches("maybe").count()), (0, 1500));
    // The hash key is random, so any one item may be a false positive.
    let absent = |items: [&'static str; 3]| {
        let is_absent = |&item: &&str| run(&["check", "default", "seen", item]).code == 3;
        items.into_iter().find(is_absent).expect("absent item")
    };
    let new = absent(["new", "now", "not"]);
    run(&["check", "default", "seen", "7", new]).is(
        3,
        format!("ITEM  FOUND\n7     maybe\n{new}   no\n"),
        "",
    );

    let seen = "/v1/kv/default/seen";
    let post = |op: &str, body: &str| http.send("POST", &format!("{seen}?op={op}"), &["-d", body]);
    let added = post("bloom-add", &json!({"items": ["7", new]}).to_string())
        .expect(200)
        .json();
    assert_eq!(added["added"], json!([false, true]));
    let other = absent(["other", "second", "third"]);
    let checked = post("bloom-check", &json!({"items": [new, other]}).to_string())
        .expect(200)
        .json();
    assert_eq!(checked, json!({"found": [true, false]}));
    assert_eq!(post("bloom-info", "").expect(200).json()["capacity"], 2000);
    let wrong = http.get(seen).fails(409, "wrong_type");
    assert!(
        wrong["detail"].to_string().contains("is a Bloom filter"),
        "{wrong}"
    );

    let mut redis = connect(&cluster);
    let mut ask = |line: &str| -> RedisResult<::redis::Value> {
        let mut words = line.split(' ');
        let mut command = cmd(words.next().expect("name"));
        for word in words {
            command.arg(word);
        }
        command.query(&mut redis)
    };
    let int = ::redis::Value::Int;
    assert_eq!(
        ask(&format!("BF.MEXISTS seen {new} {other}")),
        Ok(::redis::Value::Array(vec![int(1), int(0)]))
    );
    assert_eq!(ask("BF.ADD small a"), Ok(int(1)));
    assert_eq!(
        ask("TYPE small"),
        Ok(::redis::Value::SimpleString("MBbloom--".to_owned()))
    );
    assert!(
        ask("GET small")
            .expect_err("no value")
            .to_string()
            .contains("kind of value")
    );
    assert_eq!(
        ask("BF.RESERVE fixed 0.01 2 NONSCALING"),
        Ok(::redis::Value::Okay)
    );
    let full = ask("BF.MADD fixed a b c").expect_err("full").to_string();
    assert!(full.contains("non scaling filter is full"), "{full}");
    assert_eq!(
        ask("BF.EXISTS fixed a"),
        Ok(int(0)),
        "all items are added, or none"
    );

    // An import restores it. So does a restart.
    let exported = raftctl.run(&["export", "default"]);
    assert_eq!(exported.code, 0, "{}", exported.stderr);
    let import = |how| {
        let arguments = ["import", "copy", "-", "--on-conflict", how];
        raftctl.run_with_input(&exported.stdout, &arguments)
    };
    let imported = import("fail");
    assert!(
        imported.text().starts_with("OK  imported 3  "),
        "{imported:?}"
    );
    assert_eq!(import("fail").code, 4);
    assert_eq!(import("overwrite").code, 0);
    cluster.kill_all();
    cluster.start_all();
    let all = wait_for("the cluster answers", async || {
        let all = raftctl.run_with_input(lines.as_bytes(), &["bloom", "check", "copy", "seen"]);
        (all.code != 6 && all.code != 5).then_some(all)
    })
    .await;
    assert_eq!(
        (all.code, all.text().matches("maybe").count()),
        (0, 1500),
        "{}",
        all.stderr
    );
    let info = |namespace| run(&["info", namespace, "seen", "-o", "plain"]).text();
    assert_eq!(info("copy"), info("default"));
    let table = raftctl.run(&["ls", "copy", "seen"]).text();
    assert!(
        table.contains(" of 2 000 items, error rate 0.098 %"),
        "{table}"
    );
}
