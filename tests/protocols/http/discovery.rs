//! The routes for the members, and for the holder of a lock.

use serde_json::{Value, json};

use crate::{
    compatibility::levels::join,
    harness::{
        cluster::{Access, Cluster, FAST_ELECTIONS, wait_for},
        curl::{Http, curl},
    },
    protocols::examples::application,
};

#[tokio::test]
async fn any_token_lists_the_members_even_without_a_majority() {
    let mut cluster = Access::Closed.start(3, &FAST_ELECTIONS).await;
    let (token, ca) = application(&cluster, &["read:shop"]).await;
    let url = format!("https://{}/v1/members", cluster.address(0));
    let anonymous = curl(&["--cacert", &ca, &url]).expect("response");
    anonymous.fails(401, "unauthenticated");

    let status = cluster.status(0).await.expect("status");
    let members = cluster.client().await.members();
    assert_eq!(members.len(), 3);
    let lists = |leader: Option<&str>| {
        let listed = members.iter().map(|it| {
            json!({
                "id": it.id.to_string(),
                "name": it.name,
                "client_address": it.client_address,
                "voter": true,
                "spare": false,
                "leader": leader == Some(&it.client_address),
            })
        });
        let expected =
            json!({"cluster_id": status.cluster_id, "members": Value::from_iter(listed)});
        let reply = curl(&["--cacert", &ca, "--oauth2-bearer", &token, &url]).expect("response");
        (reply.expect(200).json() == expected).then_some(())
    };
    wait_for("the list has the leader", async || {
        lists(Some(cluster.address(cluster.leader().await)))
    })
    .await;
    cluster.member(1).kill();
    cluster.member(2).kill();
    wait_for("the list has no leader", async || lists(None)).await;
}

#[tokio::test]
async fn prometheus_discovers_the_members_even_without_a_majority() {
    let mut cluster = Access::Closed.start(3, &FAST_ELECTIONS).await;
    let (reader, ca) = application(&cluster, &["read:shop"]).await;
    let monitor = cluster
        .raftctl(0)
        .run(&["user", "add", "prometheus", "monitor"]);
    let monitor = monitor.text().trim().to_owned();
    cluster.settled().await;
    let url = format!("https://{}/metrics/targets", cluster.address(0));
    let get =
        |token: &str| curl(&["--cacert", &ca, "--oauth2-bearer", token, &url]).expect("response");
    get(&reader).expect(403);

    let members = cluster.client().await.members();
    assert_eq!(members.len(), 3);
    let expected = Value::from_iter(members.iter().map(|member| {
        json!({
            "targets": [member.client_address],
            "labels": {
                "member": member.client_address,
                "__meta_raftnode_name": member.name,
                "__meta_raftnode_id": member.id.to_string(),
                "__meta_raftnode_role": "voter",
            },
        })
    }));
    assert_eq!(get(&monitor).expect(200).json(), expected);

    cluster.member(1).kill();
    cluster.member(2).kill();
    wait_for("the member has no leader", async || {
        cluster.status(0).await?.leader.is_none().then_some(())
    })
    .await;
    assert_eq!(get(&monitor).expect(200).json(), expected);
}

#[tokio::test]
async fn only_an_operator_makes_a_learner_a_spare() {
    let mut cluster = Access::Closed.start(1, &[]).await;
    let learner = join(&mut cluster, &["--learner"]).await;
    let (monitor, ca) = application(&cluster, &["monitor"]).await;
    let send = |token: &str, method, path| {
        let url = format!("https://{}/v1/members{path}", cluster.address(learner));
        curl(&[
            "--cacert",
            &ca,
            "--oauth2-bearer",
            token,
            "-X",
            method,
            &url,
        ])
        .expect("response")
    };
    cluster.settled().await;
    send(&monitor, "PATCH", "/2?spare=true").fails(403, "forbidden");

    let added = cluster.raftctl(0).run(&["user", "add", "night", "operate"]);
    let operator = str::from_utf8(&added.stdout).expect("token").trim();
    cluster.settled().await;
    send(operator, "PATCH", "/1?spare=true").fails(400, "invalid");
    for (path, is_spare) in [("/2?spare=true", true), ("/2?spare=false", false)] {
        send(operator, "PATCH", path).expect(204);
        wait_for("the list has the role", async || {
            (send(&monitor, "GET", "").json()["members"][1]["spare"] == is_spare).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn the_holder_of_a_lock_is_the_first_in_its_queue() {
    let cluster = Cluster::start(&[]).await;
    let (http, path) = (Http::new(&cluster), "/v1/locks/jobs/a/b");
    let holder = || http.get(path).expect(200).json();
    assert_eq!(holder(), json!({"held": false}));

    // Neither a plain key nor a lock with a longer name is in the queue.
    let jobs = cluster.client().await.namespace("jobs");
    jobs.put("a/b/0000000000000001", "").await.expect("put");
    let _other = jobs.lock("a/b/c").await.expect("lock");
    let first = jobs.lock("a/b").value("ada").await.expect("lock");
    let second = jobs.lock("a/b").value(vec![0xff]).enqueue().await;
    let second = second.expect("place");
    for (contender, field, value) in [(first, "value", "ada"), (second, "value_b64", "/w==")] {
        let token = contender.token().to_string();
        assert_eq!(
            holder(),
            json!({"held": true, "token": token, field: value})
        );
        contender.release().await.expect("release");
    }
    assert_eq!(holder(), json!({"held": false}));
    http.get(&format!("{path}?consistency=stale"))
        .fails(400, "invalid");
}
