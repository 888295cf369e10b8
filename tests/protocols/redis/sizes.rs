//! Ordinary work fits within the limits of a small member, and larger work within those of a large one.

use std::sync::{
    Barrier,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use hyper::Method;

use crate::harness::{
    cluster::{Cluster, Http, wait_for},
    resp::{Client, command, eval},
};

/// Returns the reply to a transaction with this many small commands.
fn transaction(client: &mut Client, count: usize) -> String {
    let sets = (0..count).map(|key| command(&format!("SET k{key} 1")));
    let all = [command("MULTI")]
        .into_iter()
        .chain(sets)
        .chain([command("EXEC")]);
    client.pipeline(&Vec::from_iter(all)).pop().expect("reply")
}

async fn a_small_member_takes_ordinary_work() {
    let cluster = Cluster::start(&["--max-memory", "256MiB"]).await;
    let mut client = Client::connect(cluster.address(cluster.follower().await));
    assert!(transaction(&mut client, 12_000).starts_with("[OK"));
    assert!(transaction(&mut client, 20_000).starts_with("-EXECABORT"));

    // A job has other fields beside its data.
    let data = "v".repeat(1 << 20);
    let commands = ["HSET job name mail data", "XADD jobs 1-1 name mail data"];
    assert_eq!(
        client.pipeline(&commands.map(|it| command(it).arg(&data).to_owned())),
        ["2", "1-1"]
    );
    let read = eval("return redis.call('HGET', 'job', 'data')");
    assert_eq!(client.pipeline(&[read]), ["1048576 bytes"]);

    // Queues name all keys that an old job may have. Only those that exist take room in the log.
    let trim = eval(
        "for id = 0, 11999 do
            local job = 'k' .. id
            redis.call('DEL', job, job .. (':logs'):rep(50), job .. (':dependencies'):rep(20))
        end
        return redis.call('DBSIZE')",
    );
    assert_eq!(client.pipeline(&[trim]), ["2"]);
}

// In real time, a busy machine can make the script exceed its time limit.
simulated!(a_small_member_takes_ordinary_work);

#[tokio::test]
async fn limits_grow_with_the_memory_of_the_smallest_voter() {
    let mut cluster = Cluster::start(&[]).await;
    if cluster.details(0).await.expect("details").max_memory_bytes < 3 << 30 {
        return crate::harness::skip("this machine has less than 4 GiB");
    }
    let mut client = Client::connect(cluster.address(cluster.follower().await));
    assert!(transaction(&mut client, 40_000).starts_with("[OK"));
    let large =
        eval("for key = 1, 8 do redis.call('SET', key, ('v'):rep(1e6)) end return ('v'):rep(4e6)");
    assert_eq!(client.pipeline(&[large]), ["4000000 bytes"]);

    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    cluster.member(follower).kill();
    cluster.member(follower).set(&["--max-memory", "256MiB"]);
    cluster.member(follower).start();
    let mut client = Client::connect(cluster.address(leader));
    wait_for("the limits shrink", async || {
        client.pipeline(&[eval("return ('v'):rep(4e6)")])[0]
            .starts_with("-ERR")
            .then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_client_and_a_script_read_more_than_a_reply_between_members_holds() {
    let cluster = Cluster::start(&["--max-memory", "256MiB"]).await;
    let mut client = Client::connect(cluster.address(cluster.follower().await));
    let push = command("RPUSH jobs").arg(vec![0_u8; 1 << 20]).to_owned();
    client.pipeline(&vec![push; 40]);
    let mut read = |commands: &str| client.run(commands).replace("1048576 bytes", "#");
    assert!(read("LRANGE jobs 0 -1").contains("too many elements"));
    let twenty = format!("[{}]", ["#"; 20].join(" "));
    // The later commands run after the read, and the earlier ones before it.
    assert_eq!(
        read(
            "LTRIM jobs 0 19; LRANGE jobs 0 -1; LLEN jobs; CLIENT NO-TOUCH ON; LRANGE jobs 0 -1; LPOP jobs"
        ),
        format!("OK; {twenty}; 20; OK; {twenty}; #")
    );
    let script = eval("return #redis.call('LRANGE', 'jobs', 0, -1)");
    assert_eq!(client.pipeline(&[script]), ["19"]);
}

#[tokio::test]
async fn a_transaction_reads_and_copies_more_than_a_reply_between_members_holds() {
    let cluster = Cluster::start(&["--max-memory", "512MiB"]).await;
    let mut client = Client::connect(cluster.address(cluster.follower().await));
    let value = vec![0_u8; 1 << 20];
    client.pipeline(&vec![command("RPUSH jobs").arg(&value).to_owned(); 12]);
    let add = |id| {
        command(&format!("XADD log {id}-1 f"))
            .arg(&value)
            .to_owned()
    };
    client.pipeline(&Vec::from_iter((1..=9).map(add)));
    let mut run = |commands: &str| {
        let replies = client.run(commands).replace("1048576 bytes", "#");
        replies.replace("QUEUED; ", "")
    };
    let jobs = format!("[{}]", ["#"; 12].join(" "));
    assert_eq!(
        run("SET name a; MULTI; GET name; LRANGE jobs 0 -1; EXEC"),
        format!("OK; OK; [a {jobs}]")
    );
    assert_eq!(run("COPY jobs copy; COPY log other; XLEN other"), "1; 1; 9");
    let streams = run("XREAD STREAMS log other 0 0");
    assert_eq!(streams.matches('#').count(), 18, "{streams}");

    // A transaction that is still too large deletes nothing.
    let refused =
        run("MULTI; LRANGE jobs 0 -1; LRANGE copy 0 -1; LRANGE jobs 0 -1; DEL jobs; EXEC");
    assert!(refused.contains("the limit is"), "{refused}");
    assert_eq!(
        run("MULTI; LRANGE jobs 0 -1; GET name; LLEN copy; DEL jobs; LLEN jobs; EXEC"),
        format!("OK; [{jobs} a 12 1 0]")
    );

    // The results of all commands count together.
    run("SETBIT bits 160000000 1");
    let refused = run("MULTI; LLEN copy; GETRANGE bits 0 -1; GETRANGE bits 0 -1; EXEC");
    assert!(refused.contains("the limit is"), "{refused}");
    let fields = command("HSET hash f").arg(vec![b'v'; 1_000_000]).to_owned();
    assert_eq!(client.pipeline(&[fields]), ["1"]);
    let reads = "HGETALL hash; ".repeat(10);
    let refused = client.run(&format!("MULTI; {reads}DEL hash; EXEC; EXISTS hash"));
    assert!(refused.ends_with("read fewer keys; 1"), "{refused}");
}

#[tokio::test]
async fn a_transaction_empties_a_large_buffer_while_its_producer_runs() {
    let cluster = Cluster::single(&[]).await;
    for (add, read) in [("LPUSH", "LRANGE jobs 0 -1"), ("SADD", "SMEMBERS jobs")] {
        let mut client = Client::connect(cluster.address(0));
        let large = |number| command(add).arg(("jobs", vec![number; 1 << 20])).to_owned();
        client.pipeline(&Vec::from_iter((0..12_u8).map(large)));

        // The producer stops only after the first transaction, which must not fail.
        let (has_started, is_taken) = (Barrier::new(2), AtomicBool::new(false));
        let mut take = || client.run(&format!("MULTI; {read}; DEL jobs; EXEC"));
        let (first, produced) = std::thread::scope(|scope| {
            let producer = scope.spawn(|| {
                let mut producer = Client::connect(cluster.address(0));
                has_started.wait();
                let numbers = (0..).take_while(|_| !is_taken.load(Relaxed));
                numbers
                    .map(|number| producer.run(&format!("{add} jobs @{number}")))
                    .fold(0, |count, _| count + 1)
            });
            has_started.wait();
            let first = take();
            is_taken.store(true, Relaxed);
            (first, producer.join().expect("the producer ends"))
        });

        assert_eq!(first.matches("1048576 bytes").count(), 12, "{first}");
        assert_eq!((first + &take()).matches('@').count(), produced);
    }
}

#[tokio::test]
#[ignore = "test-load: heavy load"]
async fn stalled_readers_of_a_large_list_do_not_end_a_member() {
    const MEMORY: u64 = 4 << 30;
    let mut cluster = Cluster::prepare(1, &[]);
    cluster.member(0).limit_memory(MEMORY);
    let mut cluster = cluster.started().await;
    if cluster.details(0).await.expect("details").max_memory_bytes < 2 << 30 {
        return crate::harness::skip("this machine has less than 4 GiB");
    }
    let mut client = Client::connect(cluster.address(0));
    let push = command("RPUSH jobs")
        .arg(vec!["v".repeat(500); 1000])
        .to_owned();
    client.pipeline(&vec![push.clone(); 16]);
    assert_eq!(
        client.run("COPY jobs copy DB 1; COPY jobs copy; LLEN copy"),
        "1; 1; 16000"
    );
    client.pipeline(&vec![push; 119]);
    let mut readers = Vec::from_iter((0..50).map(|_| Client::connect(cluster.address(0))));
    readers
        .iter_mut()
        .for_each(|it| it.send("LRANGE jobs 0 -1"));
    let mut http = Http::new(cluster.address(0));
    wait_for("stalled readers make room for others", async || {
        assert_eq!(client.run("LLEN jobs"), "135000");
        let metrics = http.send(Method::GET, "/metrics", &[], "").await.ok()?;
        let metrics = String::from_utf8_lossy(metrics.body()).into_owned();
        let evicted = metrics
            .lines()
            .find_map(|it| it.strip_prefix("raftnode_evicted_clients_total "))?;
        (evicted.parse::<u64>().ok()? >= 6).then_some(())
    })
    .await;
    let peak = cluster.member(0).peak_memory();
    assert!(peak < MEMORY / 4, "the member took {peak} bytes");
    drop(readers);
    assert_eq!(client.run("LRANGE jobs 0 -1").len(), 135_000 * 501 + 1);
}

#[tokio::test]
async fn a_delivery_ends_before_the_item_that_exceeds_its_reply() {
    let cluster = Cluster::single(&["--max-value-bytes", "8MiB"]).await;
    let mut client = Client::connect(cluster.address(0));
    client.run("XGROUP CREATE jobs g 0 MKSTREAM");
    for size in [3 << 20, 7 << 20] {
        client.pipeline(&[command("XADD jobs * f").arg("v".repeat(size)).to_owned()]);
    }
    for (read, pending) in [
        ("XREADGROUP GROUP g ada STREAMS jobs >", "[[ada 1]]]"),
        ("XREADGROUP GROUP g ada STREAMS jobs >", "[[ada 2]]]"),
        ("XAUTOCLAIM jobs g bob 0 0", "[[ada 1] [bob 1]]]"),
    ] {
        assert!(client.run(read).contains(" bytes"), "{read}");
        assert!(client.run("XPENDING jobs g").ends_with(pending), "{read}");
    }
}

async fn a_large_removal_runs_in_parts_and_in_order() {
    let cluster = Cluster::single(&["--max-memory", "500MiB"]).await;
    let mut client = Client::connect(cluster.address(0));
    for (removal, replies) in [
        ("XADD s MINID 45 * f v; XLEN s", "; 7"),
        ("XTRIM s MINID ~ 49 LIMIT 41; XLEN s", "41; 9"),
    ] {
        client.run("DEL s");
        for id in 1..=50 {
            client.pipeline(&[command(&format!("XADD s {id} f"))
                .arg(vec![0_u8; 1 << 20])
                .to_owned()]);
        }
        let found = client.run(removal);
        assert!(
            found.ends_with(replies) && !found.starts_with('-'),
            "{found}"
        );
    }
}

simulated!(a_large_removal_runs_in_parts_and_in_order);

#[tokio::test]
async fn a_bitmap_of_user_ids_is_a_string_and_survives_an_export() {
    let cluster = Cluster::start(&[]).await;
    let follower = cluster.follower().await;
    let (mut client, raftctl) = (
        Client::connect(cluster.address(follower)),
        cluster.raftctl(follower),
    );
    assert_eq!(
        client.run("SETBIT all 4294967295 1; SETBIT all 9 1; SETBIT few 9 1; SETBIT few 7999999 0; APPEND few !; GET few"),
        "0; 0; 0; 0; 1000001; 1000001 bytes"
    );
    assert!(
        client.run("GET all").contains("GETRANGE") && client.run("MGET all").contains("GETRANGE")
    );
    assert!(
        raftctl
            .run(&["get", "default", "few"])
            .text()
            .starts_with("\0@\0")
    );
    let export = raftctl.run(&["-q", "export", "default"]).text();
    raftctl
        .run_with_input(export.as_bytes(), &["-q", "import", "1"])
        .prints("");
    assert_eq!(
        client.run("SELECT 1; TYPE all; BITOP XOR new all few; BITCOUNT new; BITPOS new 1 2000000; COPY new old; STRLEN old"),
        "OK; string; 536870912; 3; 4294967295; 1; 536870912"
    );
    assert_eq!(
        client.run("SELECT 0; GETDEL few; EXISTS few all"),
        "OK; 1000001 bytes; 1"
    );
    raftctl
        .run(&["-q", "undo", "default", "few", "--yes"])
        .prints("");
    assert_eq!(client.run("DEL all; SETBIT few 200000000 1"), "1; 0");
    let source = format!("redis://{}/0", cluster.address(follower));
    raftctl.run(&["import", "2", &source]);
    assert_eq!(
        client.run("SELECT 2; STRLEN few; BITCOUNT few"),
        "OK; 25000001; 4"
    );
    raftctl
        .run(&["-q", "ns", "create", "3", "--max-value", "8KiB"])
        .prints("");
    assert!(
        client
            .run("SELECT 3; SETBIT few 800000 1")
            .starts_with("OK; -")
    );
}
