//! Histories: past states, undo and limits. The script `history` lists and purges changes.

use std::process::{Command, Stdio};

use serde_json::Value;

use super::{put, single};
use crate::harness::cluster::{Cluster, Raftctl, Run, Terminal, finish, program, wait_for};

/// Runs a command whose arguments are separated by spaces.
pub(super) fn run(raftctl: &Raftctl, line: &str) -> Run {
    raftctl.run(&line.split(' ').collect::<Vec<_>>())
}

/// Runs a command that must succeed, and returns its first JSON object.
#[track_caller]
pub(super) fn object(raftctl: &Raftctl, line: &str) -> Value {
    let done = run(raftctl, &format!("-o json {line}"));
    assert_eq!(done.code, 0, "{line}: {}", done.stderr);
    done.objects().remove(0)
}

/// Runs a write, and returns its revision.
#[track_caller]
pub(super) fn write(raftctl: &Raftctl, line: &str) -> u64 {
    let reply = object(raftctl, line);
    let revision = reply["revision"].as_str().expect("revision");
    revision.parse().expect("number")
}

/// Asserts that a command fails in this way, and returns the error.
#[track_caller]
pub(super) fn fails(raftctl: &Raftctl, line: &str, exit: i32, code: &str) -> Value {
    let failed = run(raftctl, &format!("-o json {line}"));
    assert_eq!(failed.code, exit, "{line}: {}", failed.stderr);
    let error: Value = serde_json::from_str(&failed.stderr).expect("JSON object");
    assert_eq!(error["code"], code, "{line}: {error}");
    error
}

/// Confirms the command that another one has offered, in a shell without other settings.
#[track_caller]
fn paste(offering: &Run) -> Run {
    let offer = offering.stderr.strip_prefix("note: to revert this: ");
    let offer = offer.unwrap_or_else(|| panic!("no offer: {}", offering.stderr));
    let script = format!("raftctl() {{ \"$PROGRAM\" --yes \"$@\"; }}\n{offer}");
    let mut shell = Command::new("bash");
    shell.env_clear().env("PROGRAM", program("raftctl"));
    shell.args(["--norc", "-c", &script]).stdin(Stdio::null());
    let pasted = finish(&mut shell, None);
    assert_eq!(pasted.code, 0, "{offer}{}", pasted.stderr);
    pasted
}

#[tokio::test]
async fn past_states_are_read_by_revision_and_by_date() {
    let (_cluster, raftctl, direct) = single().await;
    let empty = put(&direct, "other", "v").await.revision;
    // These need more than one page.
    for number in 0..5 {
        let (key, value) = (format!("k{number}"), vec![b'v'; 400_000]);
        direct.put("default", key, value).await.expect("put");
    }
    let full = put(&direct, "k", "old").await.revision;
    let time = object(&raftctl, "history default k")["time"].clone();
    wait_for("the date has changed", async || {
        put(&direct, "tick", "v").await;
        (object(&raftctl, "history default tick")["time"] != time).then_some(())
    })
    .await;
    write(&raftctl, "del default --prefix k --yes");

    let time = time.as_str().expect("time");
    for moment in [format!("--revision {full}"), format!("--at {time}")] {
        run(&raftctl, &format!("get default k {moment}")).prints("old");
        run(&raftctl, &format!("count default k {moment}")).prints("6\n");
        let listed = run(&raftctl, &format!("-o plain ls default k {moment}"));
        assert_eq!(listed.text().lines().count(), 6, "{}", listed.stderr);
        let exported = run(&raftctl, &format!("export default --prefix k {moment}"));
        assert_eq!(exported.objects().last().expect("end")["keys"], "6");
    }
    let first = run(&raftctl, &format!("ls default k --at {time} --limit 2"));
    let page = first
        .stderr
        .strip_prefix("next page: ")
        .expect("token")
        .trim();
    // The token names the state, so the time no longer matters.
    let rest = run(
        &raftctl,
        &format!("-o plain ls default k --at 1s --keys-only {page}"),
    );
    rest.prints("k1\nk2\nk3\nk4\n");
    let missing =
        format!("error: key \"k\" not found in namespace \"default\" at revision {empty}\n");
    run(&raftctl, &format!("get default k --revision {empty}")).is(3, "", &missing);

    let oldest = &object(&raftctl, "ns describe default")["history"]["oldest"];
    let early = fails(&raftctl, "ls default --at 2001-01-01", 4, "compacted");
    let late = fails(
        &raftctl,
        "count default --revision 999999",
        4,
        "future_revision",
    );
    assert_eq!(
        (&early["available"]["oldest"], &late["available"]["oldest"]),
        (oldest, oldest)
    );
}

#[tokio::test]
async fn undo_asks_and_never_overwrites_a_later_change() {
    let (cluster, raftctl, direct) = single().await;
    put(&direct, "k", "good").await;
    let bad = put(&direct, "k", "bad").await.revision;
    fails(&raftctl, "undo default k", 10, "confirmation_required");
    fails(&raftctl, "undo default other --yes", 3, "change_not_found");
    fails(&raftctl, "undo default --yes", 2, "usage");
    fails(&raftctl, "undo default --prefix= --yes", 2, "usage");
    let plan = object(&raftctl, "undo default --dry-run --yes");
    assert_eq!(plan["undone"], bad.to_string());
    assert_eq!(plan["keys"][0]["effect"], "revert");
    run(&raftctl, "get default k").prints("bad");

    let ask = || {
        let terminal = Terminal::raftctl(cluster.address(0), &["undo", "default", "k"]);
        terminal.expect("Continue?");
        terminal
    };
    let mut terminal = ask();
    terminal.expect("-bad\n+good\n");
    let later = put(&direct, "k", "later").await.revision;
    terminal.press("y");
    let (shown, code) = terminal.finish();
    assert_eq!(code, 4, "{shown}");
    assert!(
        shown.contains(&format!("revision {later} changed key \"k\"")),
        "{shown}"
    );
    run(&raftctl, "get default k").prints("later");

    let mut terminal = ask();
    terminal.press("y");
    let (shown, code) = terminal.finish();
    assert_eq!(code, 0, "{shown}");
    run(&raftctl, "get default k").prints("bad");
}

#[tokio::test]
async fn the_offered_command_reverts_a_delete_and_then_its_undo() {
    let (cluster, raftctl, direct) = single().await;
    // Only the option names the cluster.
    let named = |arguments: &[&str]| {
        Raftctl::new("").run(&[&["-e", cluster.address(0), "--yes"], arguments].concat())
    };
    for prefix in ["", "-it's $HOME", "a\n\\\x1b"] {
        for name in ["1", "2"] {
            let key = format!("{prefix}{name}");
            direct.put("my app", key, "v").await.expect("put");
        }
        let deleted = named(&["del", "my app", "--prefix", prefix]);
        let undone = paste(&deleted);
        raftctl.run(&["count", "my app"]).prints("2\n");
        paste(&undone);
        raftctl.run(&["count", "my app"]).prints("0\n");
    }

    put(&direct, "a", "v").await;
    put(&direct, "b", "v").await;
    let txn = cluster.directory().join("txn.json");
    let operations = r#"[{"delete": {"key": "a"}}, {"delete": {"key": "b"}}]"#;
    let document = format!(r#"{{"namespace": "default", "then": {operations}}}"#);
    std::fs::write(&txn, document).expect("file");
    paste(&named(&["txn", "-f", txn.to_str().expect("path")]));
    run(&raftctl, "count default").prints("2\n");
    run(&raftctl, "-q del default a b").prints("");
}

#[tokio::test]
async fn a_delete_warns_if_the_history_has_no_room_for_it() {
    let cluster = Cluster::start_many(1, &["--max-memory", "16MiB"]).await;
    let (raftctl, direct) = (cluster.raftctl(0), cluster.direct(0).await);
    for number in 0..14 {
        let (key, value) = (format!("k{number}"), vec![b'v'; 1_000_000]);
        direct.put("default", key, value).await.expect("put");
    }
    let deleted = run(&raftctl, "del default --prefix k --yes");
    let warning = "warning: this cannot be undone: the history could not keep it\n";
    assert_eq!((deleted.code, deleted.stderr.as_str()), (0, warning));
}
