//! `undo --to`, the undo of an import, and large changes. The script `undo` has the simpler cases.

use std::{
    io::Write,
    process::{Command, Stdio},
};

use ::redis::cmd;
use serde_json::{Value, json};

use super::{
    exec::{Running, done},
    history::{fails, object, run, write},
    put, single,
};
use crate::harness::{
    cluster::{Cluster, Raftctl, Run, Terminal, finish, program, wait_for},
    faults::failpoints,
    resp,
};

/// Runs printed commands in a shell. They must succeed.
#[track_caller]
fn shell(cluster: &Cluster, script: &str) -> Run {
    let mut shell = Command::new("bash");
    shell
        .env_clear()
        .env("RAFTCTL_ENDPOINTS", cluster.address(0));
    shell.env("PROGRAMS", program("raftctl").with_file_name(""));
    shell.args([
        "--norc",
        "-eo",
        "pipefail",
        "-c",
        &format!("PATH=$PROGRAMS\n{script}"),
    ]);
    let ran = finish(
        shell.current_dir(cluster.directory()).stdin(Stdio::null()),
        None,
    );
    assert_eq!(ran.code, 0, "{script}\n{}", ran.stderr);
    ran
}

/// Confirms the undo at the end of a text.
#[track_caller]
fn follow(cluster: &Cluster, text: &str) -> Run {
    let start = text
        .rfind("raftctl undo")
        .unwrap_or_else(|| panic!("no undo: {text}"));
    shell(cluster, &format!("{} --yes", text[start..].trim()))
}

#[track_caller]
pub(super) fn has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}

fn contents(raftctl: &Raftctl, namespace: &str) -> Value {
    serde_json::from_str(&run(raftctl, &format!("export {namespace} --format json")).text())
        .expect("JSON")
}

/// Returns the lines of an import.
pub(super) fn lines(prefix: &str, count: usize, value: &str) -> String {
    let line = |number| {
        format!(
            "{}\n",
            json!({"key": format!("{prefix}{number}"), "value": value})
        )
    };
    (0..count).map(line).collect()
}

pub(super) fn import(raftctl: &Raftctl, arguments: &str, input: &str) -> Run {
    let line = format!("import --format jsonl {arguments}");
    raftctl.run_with_input(input.as_bytes(), &Vec::from_iter(line.split(' ')))
}

#[tokio::test]
async fn going_back_does_what_the_preview_has_shown_or_nothing() {
    let (cluster, raftctl, direct) = single().await;
    let good = put(&direct, "a", "good").await.revision;
    put(&direct, "a", "bad").await;
    let undo = format!("undo default --to {good}");
    fails(&raftctl, &undo, 10, "confirmation_required");
    for empty in [
        "--to=",
        "--to 0",
        "--to 1s --prefix=",
        " --to 1s",
        "--to 1s --unless-changed-since=",
    ] {
        fails(&raftctl, &format!("undo default {empty} --yes"), 2, "usage");
    }

    let seen = write(&raftctl, &format!("{undo} --dry-run"));
    let mut terminal = Terminal::raftctl(cluster.address(0), &Vec::from_iter(undo.split(' ')));
    terminal.expect("revert  a\n-bad\n+good\n");
    terminal.expect("Continue?");
    put(&direct, "b", "new").await;
    terminal.press("y");
    let (shown, code) = terminal.finish();
    assert_eq!(code, 4, "{shown}");
    let outdated = fails(
        &raftctl,
        &format!("{undo} --unless-changed-since {seen} -y"),
        4,
        "undo_conflict",
    );
    assert_eq!(outdated["key"], "b");

    let undone = follow(
        &cluster,
        &run(&raftctl, &format!("{undo} --dry-run")).stderr,
    );
    assert_eq!(contents(&raftctl, "default"), json!({"a": "good"}));
    for again in ["", " --yes", " --dry-run"] {
        has(
            &done(&raftctl, &format!("{undo}{again}")),
            "nothing to undo",
        );
    }
    follow(&cluster, &undone.stderr);
    assert_eq!(
        contents(&raftctl, "default"),
        json!({"a": "bad", "b": "new"})
    );
    write(&raftctl, &format!("{undo} a --yes"));
    assert_eq!(
        contents(&raftctl, "default"),
        json!({"a": "good", "b": "new"})
    );
    assert_eq!(
        object(&raftctl, "undo default --to 0s --yes")["restored"],
        0
    );
}

#[tokio::test]
async fn the_advice_gets_a_state_from_a_backup() {
    let folder = tempfile::tempdir().expect("directory");
    let folder = folder.path().to_str().expect("path");
    let cluster = Cluster::single(&["--backup-dir", folder]).await;
    let raftctl = cluster.raftctl(0);
    let advice = |line: &str, code| {
        let error = fails(&raftctl, line, 4, code);
        let hint = error["hint"].as_str().expect("hint").lines();
        Vec::from_iter(hint.filter(|line| line.starts_with("  "))).join("\n")
    };
    done(&raftctl, "ns create off --history off");
    shell(
        &cluster,
        "raftctl put off k old; raftctl snapshot save FILE; raftctl put off k new",
    );
    let script = advice("undo off k --to 1h", "no_history");
    assert!(shell(&cluster, &script).text().ends_with("old"));

    write(&raftctl, "put shop a/1 good");
    done(
        &raftctl,
        &format!("backup schedule set daily file://{folder} --every 1d"),
    );
    done(&raftctl, "backup run daily");
    let good = write(&raftctl, "put shop b kept");
    write(&raftctl, "put shop a/1 bad");
    done(&raftctl, "backup run daily");
    done(&raftctl, "history purge shop --all --yes");
    let script = advice(
        &format!("undo shop --prefix a/ --to {good} --yes"),
        "compacted",
    );
    shell(
        &cluster,
        script.strip_suffix(" --dry-run").expect("dry run"),
    );
    assert_eq!(
        contents(&raftctl, "shop"),
        json!({"a/1": "good", "b": "kept"})
    );

    // No backup is that old, and the advised command says so.
    let script = advice("undo shop --to 1h", "compacted");
    let (extract, _) = script.split_once(" | ").expect("pipe");
    let refused = shell(&cluster, &format!("! {extract}"));
    has(&refused.stderr, "has no such backup");
}

#[tokio::test]
async fn the_undo_of_an_import_leaves_out_what_others_write_meanwhile() {
    let (_cluster, raftctl, direct) = single().await;
    let mut command = raftctl.command();
    command.args(["import", "default", "--format", "jsonl", "--batch", "10"]);
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("raftctl");
    let mut input = child.stdin.take().expect("stdin");
    input
        .write_all(lines("k", 100, &"v".repeat(4000)).as_bytes())
        .expect("write");
    wait_for("the import has begun", async || {
        (run(&raftctl, "get default k0").code == 0).then_some(())
    })
    .await;
    put(&direct, "kept", "v").await;
    drop(input);
    let said = child.wait_with_output().expect("exit").stderr;
    let said = String::from_utf8_lossy(&said);
    let (_, printed) = said.trim().split_once(": raftctl ").expect("undo");
    done(&raftctl, &format!("{printed} --yes"));
    run(&raftctl, "count default").prints("1\n");
}

#[tokio::test]
async fn an_undo_spares_the_rest_of_a_pipeline_and_a_new_list() {
    let (cluster, raftctl, _) = single().await;
    let mut redis = resp::Client::connect(cluster.address(0));
    redis.pipeline(
        &["red", "green", "blue"].map(|color| cmd("SET").arg("color").arg(color).clone()),
    );
    has(
        &done(&raftctl, "undo default color --dry-run"),
        "-blue\n+green\n",
    );
    let before = write(&raftctl, "undo default color --yes");
    assert_eq!(redis.run("GET color; RPUSH old a b c"), "green; 3");
    assert_eq!(redis.run("RENAME old new; SET color black"), "OK; OK");

    // The list cannot go back, so a script must accept the partial result.
    let rollback = format!("undo default --to {before} --yes");
    let refused = run(&raftctl, &rollback);
    has(&refused.stderr, "--skip-unfit");
    assert_eq!(
        (refused.code, redis.run("GET color").as_str()),
        (4, "black")
    );

    let partial = run(&raftctl, &format!("{rollback} --skip-unfit"));
    has(&partial.stderr, "key \"new\" is skipped");
    assert_eq!(partial.code, 0);
    assert_eq!(redis.run("GET color; LLEN new"), "green; 3");
}

#[tokio::test]
#[ignore = "test-all: needs failpoints"]
async fn a_large_change_shows_progress_survives_ctrl_c_and_delays_readers() {
    let mut cluster = Cluster::prepare(1, &[]);
    // Each piece takes longer than a frame of the progress bar.
    failpoints::set(cluster.member(0), &["apply.before=delay(300ms)"]);
    let cluster = cluster.started().await;
    let raftctl = cluster.raftctl(0);
    import(&raftctl, "-q big --batch 10000", &lines("k", 20_000, "v")).prints("");
    write(&raftctl, "put big stays here");

    let mut delete = Terminal::raftctl(cluster.address(0), &["del", "big", "--prefix", "k", "-y"]);
    delete.expect(",000 keys");
    delete.press("\x03");
    let (shown, code) = delete.finish();
    assert_eq!(code, 130, "{shown}");
    let (_, revision) = shown
        .split_once("the cluster finishes the delete as revision ")
        .expect(&shown);

    let save = format!("snapshot save {}/backup", cluster.directory().display());
    let readers = [
        ("export big", "\"keys\":\"1\""),
        ("exec big -- /usr/bin/env", "STAYS=here"),
        ("watch big --initial", "stays"),
        (&save, "saved 1 key"),
    ];
    let readers = readers.map(|(line, expected)| {
        let line = format!("--timeout 2s {line}");
        (
            Running::start(&raftctl, &Vec::from_iter(line.split(' '))),
            expected,
        )
    });
    for (reader, expected) in readers {
        wait_for(expected, async || {
            reader.stdout().contains(expected).then_some(())
        })
        .await;
    }

    let undo = Terminal::raftctl(
        cluster.address(0),
        &["undo", "big", "--revision", revision.trim(), "-y"],
    );
    undo.expect("/20,000 keys");
    let (shown, code) = undo.finish();
    assert_eq!(code, 0, "{shown}");
    run(&raftctl, "count big").prints("20001\n");
}
