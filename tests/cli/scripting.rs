//! The options for scripts.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use super::{
    exec::{Running, done},
    put, single,
};
use crate::harness::cluster::{Raftctl, Run, finish};

fn run(raftctl: &Raftctl, line: &str) -> Run {
    raftctl.run_with_input(b"unread\n", &line.split(' ').collect::<Vec<_>>())
}

#[tokio::test]
async fn any_text_can_be_a_value_or_a_default() {
    let (_cluster, raftctl, _) = single().await;
    for text in ["-", "", "-qy", "--", "--help"] {
        let run = |line: &str| run(&raftctl, &line.replace('@', text));
        run("put -q default k --value=@").prints("");
        run("get default k --default other").prints(text);
        run("get default missing --default=@").prints(text);
        run("get -q missing k --default=@").prints(text);
        run("hll add -q default count --value=@").prints("");
        run("bloom add -q default seen --value=@").prints("");
        run("bloom check -q default seen -- @").prints("");
    }
    run(&raftctl, "hll count default count").prints("5\n");
    let json = run(&raftctl, "get default missing --default x -o json").objects();
    assert!(json[0]["value"] == "x" && json[0]["default"] == true);
}

#[tokio::test]
async fn a_list_for_xargs_has_the_exact_keys() {
    let (_cluster, raftctl, direct) = single().await;
    for key in ["-n", "a\tb\\n\n", "z\0z"] {
        put(&direct, key, "value").await;
    }
    run(&raftctl, "ls default -0 --end z").prints("-n\0a\tb\\n\n\0");
    run(&raftctl, "ls default missing/ --null").prints("");
    let refused = run(&raftctl, "ls default z -0");
    assert_eq!((refused.code, refused.text()), (1, String::new()));
    assert!(
        refused
            .stderr
            .contains(r#""z\x00z", which has a zero byte"#)
    );
}

#[tokio::test]
async fn a_wait_for_a_key_outlasts_an_outage() {
    let (mut cluster, raftctl, _) = single().await;
    let mut get = Running::start(&raftctl, &["get", "later", "k", "--wait", "5m"]);
    get.notes("waiting up to 5m").await;
    cluster.kill_all();
    get.notes("the watch is interrupted").await;
    cluster.start_all();
    cluster.leader().await;
    done(&raftctl, "put later k2 other");
    done(&raftctl, "put later k value");
    assert_eq!(get.exit_code().await, Some(0), "{}", get.stderr());
    assert_eq!(get.stdout(), "value");

    run(&raftctl, "get later k --wait 5m").prints("value");
    run(&raftctl, "get later k --wait 0s").prints("value");
    run(&raftctl, "get -q later never --wait 10ms --default x").prints("x");
    assert_eq!(run(&raftctl, "get later k --wait 1s --at 1s").code, 2);
}

/// The commands that run the words after them.
const STARTERS: [&str; 5] = [
    "exec default --",
    "exec default --watch --",
    "lock other name --",
    "elect other name value --",
    "register other key value --",
];

/// Another process writes the file. If this one had it open, so could the child of another test, and then it cannot run.
pub(super) fn write_program(path: &Path, contents: &[u8]) {
    let mut write = Command::new("sh");
    write
        .args(["-c", r#"cat > "$0" && chmod +x "$0""#])
        .arg(path);
    finish(write.stdin(Stdio::piped()), Some(contents)).prints("");
}

/// Runs raftctl in a folder. Its subfolder `bin` is in `PATH`, and has the editor.
fn run_in(folder: &Path, raftctl: &Raftctl, line: &str) -> Run {
    let mut command = raftctl.command();
    let path = format!("{}/bin:/usr/bin:/bin", folder.display());
    command.current_dir(folder).env("PATH", path);
    command.env("VISUAL", "job").arg("-q").args(line.split(' '));
    finish(command.stdin(Stdio::null()), None)
}

#[tokio::test]
async fn a_script_needs_no_first_line() {
    let (cluster, raftctl, direct) = single().await;
    put(&direct, "color", "blue").await;
    let folder = cluster.directory();
    fs::create_dir(folder.join("bin")).expect("folder");
    let run = |line: &str| run_in(folder, &raftctl, line);
    let script = b"echo \"ran $# $1 $COLOR${RAFTNODE_LOCK_NAME:+held}\"; exit $2\n\0archive";
    write_program(&folder.join("bin/job"), script);
    for (starter, variable) in STARTERS.iter().zip(["blue", "blue", "held", "held", ""]) {
        for program in ["bin/job", "job"] {
            let printed = format!("ran 2 $HOME;* {variable}\n");
            run(&format!("{starter} {program} $HOME;* 42")).is(42, &printed, "");
        }
    }
    for line in [
        "watch default --from-rev 1 --count 1 --exec job",
        "export default settings.env --format env --exec job",
        "edit default color",
    ] {
        let run = run(line);
        let printed = run.text() + &run.stderr;
        assert!(
            run.code == 0 && printed.contains("ran "),
            "{line}: {printed}"
        );
    }
}

#[tokio::test]
async fn a_file_that_cannot_run_is_not_read_as_a_script() {
    let (cluster, raftctl, direct) = single().await;
    put(&direct, "color", "blue").await;
    let folder = cluster.directory();
    let foreign = b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0\x02\0\xff\xff\necho ran\n";
    write_program(&folder.join("foreign"), foreign);
    write_program(&folder.join("windows"), b"#!/bin/sh\r\necho ran\r\n");
    for (program, code, text) in [
        ("./foreign", 126, "format error"),
        ("./windows", 127, "check the line with #!"),
    ] {
        for starter in STARTERS {
            let run = run_in(folder, &raftctl, &format!("{starter} {program}"));
            assert_eq!((run.code, run.text()), (code, String::new()), "{starter}");
            assert!(run.stderr.contains(text), "{starter}: {}", run.stderr);
        }
    }
}
