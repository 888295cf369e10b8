//! `raftctl cp` and `mv` beside other clients, signals and faults. The script `copy` has the simpler cases.

use std::{
    process::{Child, Stdio},
    time::Duration,
};

use common::{
    Client,
    types::{Consistency, Get, Increment, Lifetime, Touch},
};
use rustix::process::{Pid, Signal, kill_process};

use super::single;
use crate::harness::{
    cluster::{Access, Cluster, Raftctl, Terminal, wait_for},
    resp,
};

/// A move of this many keys takes many transactions.
const KEYS: u64 = 8000;

fn key(number: u64) -> String {
    format!("k/{number:05}")
}

/// Stores counters with the value 0 in `default`.
fn fill(raftctl: &Raftctl) {
    let line = |number| format!("{{\"key\":\"{}\",\"value\":\"0\"}}\n", key(number));
    let lines = String::from_iter((0..KEYS).map(line));
    let run = raftctl.run_with_input(lines.as_bytes(), &["-q", "import", "default"]);
    run.prints("");
}

async fn count(client: &Client, namespace: &str) -> u64 {
    let counted = client.namespace(namespace).count("").await;
    counted.unwrap_or_default()
}

async fn value(client: &Client, namespace: &str, key: &str) -> Option<String> {
    let get = Get::new(namespace, key.to_owned());
    let found = client.read(get, Consistency::Linearizable).await;
    let entry = found.expect("get").entry?;
    Some(String::from_utf8_lossy(&entry.value).into_owned())
}

/// A command that is stopped after its second write to the namespace `new`. It has read further keys by then.
struct Halfway(Child);

impl Halfway {
    async fn start(cluster: &Cluster, line: &str, client: &Client) -> Self {
        let mut command = Raftctl::new(&cluster.endpoints()).command();
        let command = command.args(line.split(' ')).stderr(Stdio::piped());
        let before = count(client, "new").await;
        let members = |signal| cluster.members().iter().for_each(|it| it.signal(signal));
        members(Signal::STOP);
        let halfway = Self(command.stdout(Stdio::null()).spawn().expect("raftctl"));
        // It never runs together with the members. So a turn has at most one write, however long it takes.
        wait_for("the first keys arrive", async || {
            members(Signal::STOP);
            halfway.signal(Signal::CONT);
            std::thread::sleep(Duration::from_millis(30));
            halfway.signal(Signal::STOP);
            members(Signal::CONT);
            (count(client, "new").await > before + 1000).then_some(())
        })
        .await;
        halfway
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).expect("signal");
    }

    /// Lets it continue. Returns its exit code and stderr.
    fn finish(self) -> (Option<i32>, String) {
        self.signal(Signal::CONT);
        let output = self.0.wait_with_output().expect("raftctl ends");
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        (output.status.code(), stderr)
    }
}

#[tokio::test]
async fn a_move_loses_no_write_to_either_side() {
    let (cluster, raftctl, direct) = single().await;
    let client = cluster.client().await;
    fill(&raftctl);
    let mut redis = resp::Client::connect(cluster.address(0));
    assert_eq!(redis.run("RPUSH queue a"), "1");
    let [changed, deleted, touched, taken, replaced] = [1, 2, 3, 4, 5].map(|it| key(KEYS - it));
    direct
        .put("new", replaced.clone(), "old")
        .await
        .expect("put");

    let line = "mv default new --on-conflict overwrite";
    let moving = Halfway::start(&cluster, line, &client).await;
    let increment = Increment {
        namespace: "default".to_owned(),
        key: changed.clone().into(),
        by: 1,
        ..Increment::default()
    };
    assert_eq!(client.write(increment).await.expect("incr").value, 1);
    assert_eq!(direct.delete("default", &deleted).await.unwrap().deleted, 1);
    let touch = Touch {
        namespace: "default".to_owned(),
        key: touched.clone().into(),
        lifetime: Lifetime::Ttl(Duration::from_secs(3600)),
        ..Touch::default()
    };
    assert!(client.write(touch).await.expect("touch").changed);
    direct
        .put("new", taken.clone(), "theirs")
        .await
        .expect("put");
    assert_eq!(redis.run("RPUSH queue b; SET late 1"), "2; OK");
    let (code, stderr) = moving.finish();

    assert_eq!(code, Some(4), "{stderr}");
    assert!(stderr.contains(&format!("key \"{taken}\" cannot be moved")));
    assert!(stderr.contains("key \"late\" cannot be moved"), "{stderr}");
    for (key, expected) in [
        (&changed, Some("1")),
        (&deleted, None),
        (&taken, Some("theirs")),
        (&replaced, Some("0")),
    ] {
        assert_eq!(value(&client, "new", key).await.as_deref(), expected);
    }
    let moved = direct.get("new", touched, Consistency::Linearizable).await;
    assert!(moved.expect("get").entry.expect("key").ttl.is_some());
    let queue = raftctl.run(&["get", "new", "queue", "-o", "json"]);
    assert_eq!(queue.text().matches("\"b\"").count(), 1, "{queue:?}");
    assert_eq!(count(&client, "default").await, 2);
    assert_eq!(count(&client, "new").await, KEYS);
}

#[tokio::test]
async fn an_interrupted_move_can_be_undone() {
    let (cluster, raftctl, direct) = single().await;
    let client = cluster.client().await;
    fill(&raftctl);
    let moving = Halfway::start(&cluster, "mv default new", &client).await;
    moving.signal(Signal::INT);
    let (code, stderr) = moving.finish();
    assert!(code == Some(130) && stderr.contains("interrupted: moved"));
    let (_, printed) = stderr.trim().split_once(": raftctl ").expect("undo");
    let undo = |line: &str| raftctl.run(&Vec::from_iter(line.split(' ').chain(["--yes"])));

    // The printed undo takes back all that has moved, and leaves a later write alone.
    direct.put("new", "later", "stays").await.expect("put");
    assert_eq!(undo(printed).code, 0, "{stderr}");
    assert_eq!(count(&client, "default").await, KEYS);
    assert_eq!(count(&client, "new").await, 1);
}

#[tokio::test]
async fn without_a_history_a_move_outlasts_its_leader_and_a_copy_fails() {
    let mut cluster = Cluster::start(&[]).await;
    let (client, raftctl) = (cluster.client().await, Raftctl::new(&cluster.endpoints()));
    cluster.turn_off_history("default").await;
    // The reader is only a few pages ahead of the writer.
    let line = |number| {
        format!(
            "{{\"key\":\"{}\",\"value\":\"{number:0999}\"}}\n",
            key(number)
        )
    };
    let lines = String::from_iter((0..10_000).map(line));
    let run = raftctl.run_with_input(lines.as_bytes(), &["-q", "import", "default"]);
    run.prints("");
    let all = |namespace, prefix| {
        let export = ["export", namespace, "--prefix", prefix, "--format", "csv"];
        raftctl.run(&export).stdout
    };
    let expected = all("default", "k/");
    let mut lose_leader = async |line: &str| {
        let running = Halfway::start(&cluster, line, &client).await;
        let leader = cluster.leader().await;
        cluster.member(leader).kill();
        let ended = running.finish();
        cluster.member(leader).start();
        ended
    };

    let (code, stderr) = lose_leader("cp default --prefix k/ new a/").await;
    assert_eq!(code, Some(1), "{stderr}");
    assert!(
        stderr.contains("the history lacks the revision"),
        "{stderr}"
    );

    let (code, stderr) = lose_leader("mv default --prefix k/ new b/").await;
    assert_eq!(code, Some(0), "{stderr}");
    assert!(all("new", "b/") == expected, "the keys differ");
    assert_eq!(count(&client, "default").await, 0);
}

#[tokio::test]
async fn a_move_without_the_right_to_delete_copies_nothing() {
    let cluster = Access::Closed.start(1, &[]).await;
    let admin = cluster.raftctl(0);
    admin.run(&["-q", "put", "default", "a/1", "1"]).prints("");
    let grants = ["user", "add", "ada", "read:default/a/", "write:default/b/"];
    let token = admin.run(&grants).text().trim().parse().expect("token");
    let ada = cluster.raftctl(0).with_token(Some(&token));
    let refused = ada.run(&["mv", "default", "--prefix", "a/", "b/"]);
    assert_eq!(refused.code, 8, "{refused:?}");
    admin.run(&["count", "default"]).prints("1\n");
    let copied = ada.run(&["-q", "cp", "default", "--prefix", "a/", "b/"]);
    copied.prints("");
    admin.run(&["count", "default"]).prints("2\n");
}

#[tokio::test]
async fn a_terminal_confirms_the_move_of_a_namespace_and_shows_its_progress() {
    let (cluster, raftctl, _) = single().await;
    fill(&raftctl);
    let mut terminal = Terminal::raftctl(cluster.address(0), &["mv", "default", "new"]);
    terminal.expect("Continue?");
    terminal.press("y");
    let (shown, code) = terminal.finish();
    assert!(code == 0 && shown.contains("/8,000 keys"), "{shown}");
}
