//! The first screen and the table views of the dashboard, and users with few grants, on a terminal of 80x24.

use std::{ffi::OsStr, fs, time::Duration};

use super::tui::{answer, quit};
use crate::{
    harness::cluster::{Cluster, Kind, Raftctl, Screen, finish, wait_for},
    security::closed::{local, start, wait_for_level},
};

/// Confirms a dialog without fields.
const CONFIRM: &str = "\t\r";

fn open(endpoints: &str, variables: &[(&str, &OsStr)]) -> Screen {
    let size = (80, 24);
    Screen::open(endpoints, &[], &Kind { size, variables })
}

fn open_as(cluster: &Cluster, token: &str) -> Screen {
    open(cluster.address(0), &[("RAFTCTL_TOKEN", token.as_ref())])
}

/// Runs raftctl with all rights, and returns its output.
fn run(cluster: &Cluster, arguments: &[&str]) -> String {
    let run = local(cluster, 0, arguments);
    assert_eq!(run.code, 0, "{}", run.stderr);
    run.text().trim().to_owned()
}

/// Waits for a line with all these words.
fn expect_row(screen: &Screen, words: &[&str]) {
    screen.wait(&words.join(" "), |screen| {
        let has_all = |line: &str| {
            let cells = || line.split([' ', '│', '▌']);
            words.iter().all(|word| cells().any(|cell| cell == *word))
        };
        screen.text().lines().any(has_all)
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_overview_has_the_changed_keys_and_the_log_has_the_expired_ones() {
    let cluster = start(1, &[]).await;
    wait_for_level(&cluster).await;
    run(&cluster, &["ns", "create", "cache", "--history", "off"]);
    run(&cluster, &["put", "cache", "page", "secret", "--ttl", "1h"]);
    run(&cluster, &["put", "shop", "cart/1", "secret"]);
    let mut screen = open_as(&cluster, &run(&cluster, &["user", "add", "ops", "admin"]));
    expect_row(&screen, &["put", "cache", "page"]);
    expect_row(&screen, &["put", "shop", "cart/1"]);
    assert!(!screen.text().contains("secret"), "{}", screen.text());

    run(&cluster, &["del", "shop", "cart/1"]);
    run(
        &cluster,
        &["put", "cache", "brief", "secret", "--ttl", "2s"],
    );
    expect_row(&screen, &["delete", "shop", "cart/1"]);
    expect_row(&screen, &["expire", "cache", "brief"]);
    screen.press("3");
    expect_row(&screen, &["expire", "cache", "brief"]);
    expect_row(&screen, &["expire", "(none", "expired)"]);
    quit(screen);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_is_released_and_a_lease_revoked() {
    let cluster = Cluster::single(&["--slow-request", "0ms"]).await;
    let client = cluster.client().await;
    let jobs = client.namespace("jobs");
    let ttl = Duration::from_secs(3600);
    let enqueue = |value| jobs.lock("deploy").ttl(ttl).value(value).enqueue();
    let _first = enqueue("first").await.expect("a place");
    let second = enqueue("second").await.expect("a place");

    let mut screen = open(cluster.address(0), &[]);
    screen.expect("live");
    assert!(screen.header().contains(cluster.address(0)));
    screen.press(":locks\r");
    expect_row(&screen, &["deploy", "jobs", "first", "1", "59m"]);
    screen.press("\x04");
    screen.expect("The waiter gets the lock.");
    answer(&mut screen, CONFIRM);
    expect_row(&screen, &["deploy", "second", "0"]);
    assert!(second.is_held().await.expect("a read"));

    screen.press(":leases\r");
    expect_row(&screen, &[&second.lease().to_string(), "1h", "1"]);
    screen.press("\r");
    screen.expect("deploy/");
    screen.press(":leases\r");
    expect_row(&screen, &[&second.lease().to_string(), "1h", "1"]);
    screen.press("\x04");
    screen.expect("Deletes the lease and 1 key.");
    answer(&mut screen, CONFIRM);
    screen.expect("There are no leases.");
    assert_eq!(jobs.holder(b"deploy").await.expect("a read"), None);

    jobs.put("last", "value").await.expect("a put");
    screen.press(":slow\r/put\r");
    expect_row(&screen, &["n1", "put", "jobs"]);
    screen.press(":clients\r");
    expect_row(&screen, &["n1", "rpc"]);
    quit(screen);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_admin_manages_backups_tokens_and_users() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().to_str().expect("a path");
    let cluster = start(1, &["--backup-dir", path]).await;
    let url = format!("file://{path}");
    run(
        &cluster,
        &[
            "backup",
            "schedule",
            "set",
            "yearly",
            &url,
            "--cron",
            "0 0 1 1 *",
        ],
    );
    run(&cluster, &["user", "add", "app", "write:shop"]);
    let mut screen = open_as(&cluster, &run(&cluster, &["user", "add", "ops", "admin"]));
    screen.expect("live");

    screen.press(":backups\r");
    expect_row(&screen, &["yearly", "ok"]);
    screen.press("r");
    screen.expect("Run schedule yearly");
    answer(&mut screen, CONFIRM);
    screen.expect("started yearly");
    screen.wait("the size of the backup", |screen| {
        screen.text().contains(" B ") || screen.text().contains("KiB")
    });
    screen.press("p");
    screen.expect("Pause schedule yearly");
    answer(&mut screen, CONFIRM);
    screen.expect("paused yearly");
    expect_row(&screen, &["yearly", "paused", "*"]);
    screen.press("\r");
    expect_row(&screen, &["file", "date"]);
    screen.press("v");
    screen.expect("Verify a backup");
    answer(&mut screen, CONFIRM);
    screen.expect("the backup is valid");

    screen.press(":users\r");
    expect_row(&screen, &["app", "1", "write:shop"]);
    screen.press("t");
    expect_row(&screen, &["token", "label"]);
    screen.press("\x04");
    screen.expect("Requests of user app");
    answer(&mut screen, CONFIRM);
    screen.expect("There are no tokens.");
    screen.press(":users\r");
    expect_row(&screen, &["app", "0", "write:shop"]);
    screen.press("\x04");
    screen.expect("Remove user app");
    screen.press("app\r\r");
    screen.expect("removed user app");
    assert!(!run(&cluster, &["user", "ls"]).contains("app"));
    quit(screen);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_with_few_grants_see_their_keys_and_are_never_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    let log = directory.path().join("audit.log");
    let cluster = start(1, &["--audit-log", log.to_str().expect("a path")]).await;
    // Only then does a new namespace get a history.
    wait_for_level(&cluster).await;
    run(&cluster, &["put", "shop", "cart/1", "apples"]);
    for (user, grant) in [("shop", "write:shop"), ("carts", "read:shop/cart/")] {
        let mut screen = open_as(&cluster, &run(&cluster, &["user", "add", user, grant]));
        screen.expect("cart/1");
        let header = screen.header();
        assert!(
            header.contains(&format!("user {user}  {grant}")),
            "{header}"
        );
        for (keys, text) in [
            ("H", "following"),
            ("1", "needs the grant monitor"),
            ("4", "▌shop"),
            ("6", "live, 0 changes"),
            (":users\r", "needs the grant admin"),
            (":locks\r", "Nobody holds a lock."),
            (":ns other\r", "needs the grant read:other"),
        ] {
            screen.press(keys);
            screen.expect(text);
        }
        quit(screen);
    }
    run(&cluster, &["put", "shop", "prices", "3"]);
    let add = ["user", "add", "watcher", "monitor", "read:shop/cart/"];
    let screen = open_as(&cluster, &run(&cluster, &add));
    expect_row(&screen, &["put", "shop", "cart/1"]);
    assert!(!screen.text().contains("prices"), "{}", screen.text());
    quit(screen);
    // The lines are in order, so a refusal would come before this one.
    run(&cluster, &["user", "add", "last-user", "monitor"]);
    let lines = wait_for("the last audit line", async || {
        let lines = fs::read_to_string(&log).ok();
        lines.filter(|lines| lines.contains("last-user"))
    });
    let lines = lines.await;
    assert!(!lines.contains("forbidden"), "{lines}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_context_switches_the_cluster_and_the_token() {
    let cluster = start(1, &[]).await;
    run(&cluster, &["put", "shop", "cart/1", "apples"]);
    let home = tempfile::tempdir().expect("a directory");
    let variables = [("XDG_CONFIG_HOME", home.path().as_os_str())];
    let raftctl = |arguments: &[&str], token: &str| {
        let mut command = Raftctl::new("").command();
        let command = command.envs(variables).env("RAFTCTL_TOKEN", token);
        let run = finish(command.args(arguments), Some(b""));
        assert_eq!(run.code, 0, "{}", run.stderr);
        run.text()
    };
    for (name, grant) in [("app", "write:shop"), ("ops", "admin")] {
        let token = run(&cluster, &["user", "add", name, grant]);
        raftctl(&["login", cluster.address(0), "--name", name], &token);
    }
    let before = raftctl(&["context", "ls"], "");

    let mut screen = open("", &variables);
    screen.expect("live");
    screen.press(":contexts\r");
    expect_row(&screen, &["app", cluster.address(0)]);
    screen.press("\r");
    screen.expect("cart/1");
    assert!(screen.header().starts_with(" app  user app"));
    assert_eq!(raftctl(&["context", "ls"], ""), before);
    quit(screen);
}
