//! Scripts run on the leader, and all members apply their effects.

use crate::harness::{
    cluster::Cluster,
    resp::{Client, command, eval},
};

async fn all_members_know_a_loaded_script() {
    let mut cluster = Cluster::start(&[]).await;
    let leader = cluster.leader().await;
    let load = command("SCRIPT LOAD")
        .arg("return redis.call('INCR', KEYS[1])")
        .to_owned();
    let id = Client::connect(cluster.address(leader))
        .pipeline(&[load])
        .remove(0);
    let call = format!("EVALSHA {id} 1 calls");
    let mut client = Client::connect(cluster.address((leader + 1) % 3));
    assert_eq!(client.run(&call), "1");

    cluster.member(leader).kill();
    cluster.leader().await;
    assert_eq!(
        client.run(&format!("MULTI; {call}; EXEC")),
        "OK; QUEUED; [2]"
    );
    let mut other = Client::connect(cluster.address((leader + 2) % 3));
    assert_eq!(other.run("SCRIPT FLUSH"), "OK");
    let reply = client.run(&call);
    assert!(reply.starts_with("-NOSCRIPT "), "{reply}");
}

simulated!(all_members_know_a_loaded_script);

async fn time_and_chance_have_the_same_effects_everywhere(store: &str) {
    let mut cluster = Cluster::start(&["--store", store]).await;
    let script = eval(
        "local time = redis.call('TIME')
        math.randomseed(time[2])
        local text = table.concat({time[1], time[2], math.random(1e9), tostring({})}, ' ')
        redis.call('SET', 'k', text)
        return text",
    );
    let mut client = Client::connect(cluster.address(cluster.follower().await));
    let reply = client.pipeline(&[script]).remove(0);
    for is_restarted in [false, true] {
        if is_restarted {
            cluster.kill_all();
            cluster.start_all();
        }
        cluster.settled().await;
        for index in 0..3 {
            let replica = cluster.replica(index, "default").await;
            assert_eq!(replica.get(&b"k"[..]), Some(&reply.clone().into()));
        }
    }
}

on_both_stores!(time_and_chance_have_the_same_effects_everywhere);

#[tokio::test]
async fn a_failed_script_keeps_its_writes_unless_it_exceeded_a_limit() {
    let cluster = Cluster::start(&[]).await;
    let mut client = Client::connect(cluster.address(cluster.follower().await));
    let replies = client.pipeline(&[
        eval("redis.call('RPUSH', 'list', 'failed') error('on purpose')"),
        eval("redis.call('RPUSH', 'list', 'stopped') pcall(function() while true do end end)"),
        command("LRANGE list 0 -1"),
    ]);
    assert!(replies[0].contains("on purpose"), "{replies:?}");
    assert!(replies[1].contains("changed nothing"), "{replies:?}");
    assert_eq!(replies[2], "[failed]");
}

/// Unit tests are not optimized, so their stack ends before this depth.
#[tokio::test]
async fn cjson_nests_up_to_its_limit() {
    let cluster = Cluster::single(&[]).await;
    let mut client = Client::connect(cluster.address(0));
    for level in ["{t}", "{a = t}"] {
        let replies = client.pipeline(&[1000, 1001].map(|depth| {
            eval(&format!(
                "local t = 1 for i = 1, {depth} do t = {level} end
                 t = cjson.encode(t) return cjson.encode(cjson.decode(t)) == t"
            ))
        }));
        assert_eq!(replies[0], "1");
        assert!(replies[1].contains("excessive nesting"), "{replies:?}");
    }
}
