//! Troubleshooting: log level, slow requests and the debug bundle.

use std::process::Command;

use crate::harness::{
    cluster::{Cluster, wait_for},
    packages::run,
    wire::connect,
};

#[tokio::test]
async fn the_log_level_changes_without_a_restart_and_returns() {
    let cluster = Cluster::single(&[]).await;
    let raftctl = cluster.raftctl(0);
    // A member logs a connection with an unknown protocol at this level.
    let debug_events = || {
        use std::io::Write;
        let mut stranger = connect(cluster.address(0));
        let _ = stranger.write_all(&[0xff]);
        cluster.members()[0].stderr().matches("\"DEBUG\"").count()
    };
    assert_eq!(debug_events(), 0);
    let level = ["log-level", "debug"];
    raftctl
        .run(&["-o", "plain", "log-level", "debug"])
        .prints("n1\tdebug\t-\n");
    wait_for("debug events", async || (debug_events() > 0).then_some(())).await;
    let timed = raftctl.run(&[&level[..], &["--for", "50ms"]].concat());
    assert_eq!(timed.code, 0, "{}", timed.stderr);
    wait_for("the old level returns", async || {
        let log = cluster.members()[0].stderr();
        let mut changes = log
            .lines()
            .filter(|line| line.contains("log level changed"));
        changes.next_back()?.contains("\"info\"").then_some(())
    })
    .await;
    let wrong = raftctl.run(&["log-level", "raftnoded=loud"]);
    assert_eq!(wrong.code, 1, "{}", wrong.stderr);
    assert!(wrong.text().contains("expected one of"), "{}", wrong.text());
}

#[tokio::test]
async fn a_debug_bundle_has_slow_requests_and_no_secrets() {
    let mut cluster = Cluster::prepare(3, &["--slow-request", "0ms"]);
    cluster.close();
    cluster.start_all();
    let leader = cluster.leader().await;
    cluster.settled().await;
    let raftctl = cluster.raftctl(leader);
    let put = raftctl.run(&["put", "default", "a-secret-key", "a-secret-value"]);
    assert_eq!(put.code, 0, "{}", put.stderr);
    let slow = raftctl.run(&["-o", "json", "slow"]).objects();
    let found = slow.iter().find(|request| request["operation"] == "put");
    let found = found.expect("the put is listed");
    assert_eq!(found["namespace"], "default");
    assert_eq!(found["member"], format!("n{}", leader + 1));

    let file = cluster.directory().join("bundle.tar.gz");
    let path = file.to_str().expect("text");
    let saved = raftctl.run(&["debug", "bundle", path, "--interval", "10ms"]);
    assert_eq!(saved.code, 0, "{}", saved.stderr);
    let names = run(Command::new("tar").args(["-tzf", path]));
    for member in 1..=3 {
        for name in [
            "status.json",
            "metrics-1.txt",
            "metrics-2.txt",
            "settings.toml",
            "log.txt",
        ] {
            let name = format!("raftnode-debug/n{member}/{name}\n");
            assert!(names.contains(&name), "{name} is not in {names}");
        }
    }
    let content = run(Command::new("tar").args(["-xzOf", path]));
    assert!(
        content.contains("leader elected") && content.contains("slow-request"),
        "{content}"
    );
    for secret in ["a-secret", "rnt_", "rnj_", "PRIVATE"] {
        assert!(!content.contains(secret), "the bundle contains {secret}");
    }
}
