//! `raftctl health --wait`.

use std::{
    io::{BufRead, BufReader, Read},
    process::Stdio,
};

use crate::harness::cluster::{Access, Cluster, FAST_ELECTIONS, Raftctl, free_port, wait_for};

/// Starts `health --wait`, and calls `repair` after its first check has failed. Returns its stdout and stderr.
fn wait_for_repair(raftctl: &Raftctl, repair: impl FnOnce()) -> (String, String) {
    let mut child = raftctl
        .command()
        .args(["health", "--wait", "1m", "--verbose"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("raftctl starts");
    let mut stderr = BufReader::new(child.stderr.take().expect("pipe"));
    let mut steps = String::new();
    stderr.read_line(&mut steps).expect("stderr");
    repair();
    stderr.read_to_string(&mut steps).expect("stderr");
    let output = child.wait_with_output().expect("raftctl exits");
    assert!(steps.contains("waiting: "), "{steps}");
    assert!(output.status.success(), "{steps}");
    (String::from_utf8_lossy(&output.stdout).into_owned(), steps)
}

/// Starts `health --wait`, and starts the members after its first check has failed.
fn wait_for_start(raftctl: &Raftctl, cluster: &mut Cluster) {
    let (text, steps) = wait_for_repair(raftctl, || cluster.start_all());
    assert!(!steps.contains("another cluster"), "{steps}");
    assert!(text.starts_with("healthy: "), "{text}");
    assert!(text.ends_with("3 of 3 members up\n"), "{text}");
    assert_eq!(text.lines().count(), 1, "{text}");
}

#[tokio::test]
async fn waiting_ends_when_a_new_cluster_has_formed() {
    let mut cluster = Cluster::prepare(3, &[]);
    let raftctl = cluster.raftctl(0);
    wait_for_start(&raftctl, &mut cluster);
    raftctl.run(&["put", "-q", "default", "k", "v"]).prints("");
}

#[tokio::test]
async fn waiting_survives_a_restart_of_a_closed_cluster_but_not_a_missing_token() {
    let mut cluster = Access::Closed.start(3, &[]).await;
    let raftctl = cluster.raftctl(0);
    cluster.kill_all();
    wait_for_start(&raftctl, &mut cluster);

    let run = Raftctl::new(cluster.address(0)).run(&["health", "--wait"]);
    assert_eq!(run.code, 8, "{run:?}");
    assert!(!run.stderr.contains("not healthy after"), "{run:?}");
}

#[tokio::test]
async fn waiting_warns_if_another_cluster_has_taken_the_address() {
    let mut cluster = Cluster::start(&[]).await;
    cluster.member(2).kill();

    // n1 returns empty, as a cluster by itself.
    let (text, steps) = wait_for_repair(&cluster.raftctl(0), || {
        cluster.kill_all();
        let stray = cluster.member(0);
        stray.wipe();
        stray.unset("--peers");
        stray.start();
    });
    assert!(text.ends_with("1 of 1 members up\n"), "{text}");
    assert!(
        steps.contains("warning: this is another cluster"),
        "{steps}"
    );
}

#[tokio::test]
async fn after_the_time_limit_the_exit_code_is_that_of_the_last_check() {
    let mut cluster = Cluster::start(&FAST_ELECTIONS).await;
    let raftctl = cluster.raftctl(0);
    for (index, code, health, reason) in [
        (2, 1, "degraded: ", "n3 unreachable"),
        (1, 6, "no quorum: ", "1 of 3 voters up"),
    ] {
        cluster.member(index).kill();
        let run = wait_for(health, async || {
            Some(raftctl.run(&["health", "--wait", "200ms"])).filter(|run| run.code == code)
        })
        .await;
        assert!(run.text().starts_with(health), "{}", run.text());
        let error = "error: the cluster is not healthy after 200ms: ";
        assert!(run.stderr.starts_with(error), "{}", run.stderr);
        assert!(run.stderr.contains(reason), "{}", run.stderr);
    }
}

#[test]
fn the_error_names_a_member_that_never_responds() {
    let address = format!("127.0.0.1:{}", free_port());
    let run = Raftctl::new(&address).run(&["health", "--wait=200ms", "-o", "json"]);
    assert_eq!((run.code, run.text().as_str()), (5, ""));
    let error: serde_json::Value = serde_json::from_str(&run.stderr).expect("JSON");
    assert_eq!(error["code"], "not_healthy");
    let text = |field: &str| error[field].as_str().expect("string");
    assert!(text("message").contains(&address), "{error}");
    assert!(text("hint").contains("raftnoded is running"), "{error}");
}
