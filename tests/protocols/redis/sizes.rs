//! Ordinary work fits within the limits of a small member, and larger work within those of a large one.

use crate::harness::{
    cluster::Cluster,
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
async fn limits_grow_with_the_memory() {
    let cluster = Cluster::start(&[]).await;
    if cluster.details(0).await.expect("details").max_memory_bytes < 3 << 30 {
        return crate::harness::skip("this machine has less than 4 GiB");
    }
    let mut client = Client::connect(cluster.address(cluster.follower().await));
    assert!(transaction(&mut client, 40_000).starts_with("[OK"));
    let large =
        eval("for key = 1, 8 do redis.call('SET', key, ('v'):rep(1e6)) end return ('v'):rep(4e6)");
    assert_eq!(client.pipeline(&[large]), ["4000000 bytes"]);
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
