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
