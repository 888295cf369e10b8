//! `raftctl export --format`.

mod readers;
mod targets;

use std::{fs, io::Read, process::Stdio};

use rustix::process::Signal;

use super::{
    exec::{Running, done, reader},
    put, single,
};
use crate::harness::cluster::{Access, Cluster, Raftctl};

#[tokio::test]
async fn a_folder_stays_current_when_the_leader_dies() {
    let mut cluster = Access::Closed.start(3, &[]).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let admin = cluster.raftctl(follower);
    done(&admin, "put default app/db/host a");
    done(&admin, "put default app/../outside x");
    let folder = cluster.directory().join("config");
    let path = folder.to_str().expect("path");

    let reload = format!("--exec=cat '{path}/db/host'");
    let line = [
        "-q",
        "export",
        "default",
        path,
        "--prefix=app/",
        "--format=dir",
        "--watch",
        "--skip-unfit",
        &reload,
    ];
    let mut export = Running::start(&reader(&cluster, leader), &line);
    export.prints("a").await;
    export.notes("skipped key \"app/../outside\"").await;
    assert!(!cluster.directory().join("outside").exists());

    cluster.member(leader).kill();
    cluster.leader().await;
    done(&admin, "--timeout 30s put default app/db/host b");
    export.prints("ab").await;

    fs::write(folder.join("notes"), "mine").expect("file");
    done(&admin, "--timeout 30s put default app/db/host c");
    export.notes("something else has written \"notes\"").await;
    fs::remove_file(folder.join("notes")).expect("the file is still there");
    export.prints("abc").await;
    export.send(Signal::TERM);
    assert_eq!(export.exit_code().await, Some(143));
}

#[tokio::test]
async fn a_watch_retries_its_command_and_restores_its_file() {
    let (cluster, raftctl, direct) = single().await;
    put(&direct, "a", "1").await;
    let file = cluster.directory().join("app.env");
    let mut command = raftctl.command();
    command.args("-q export default app.env --format=docker --watch --exec".split(' '));
    command
        .arg("! mkdir failed && cat app.env")
        .current_dir(cluster.directory());
    let export = Running::spawn(&mut command);
    export.notes("exited with 1").await;
    export.prints("A=1\n").await;
    fs::remove_file(&file).expect("file");
    export.prints("A=1\nA=1\n").await;
    fs::write(&file, "edited").expect("file");
    export.send(Signal::HUP);
    export.prints("A=1\nA=1\nA=1\n").await;
}

#[tokio::test]
async fn no_empty_result_replaces_a_good_target() {
    let (cluster, raftctl, direct) = single().await;
    put(&direct, "app/a", "1").await;
    done(&raftctl, "hll add default sketches/a ada");
    let export = |line: String| raftctl.run(&line.split(' ').collect::<Vec<_>>());

    for (format, inside) in [("csv", ""), ("dir", "/a"), ("jsonl", "")] {
        let path = cluster.directory().join(format).display().to_string();
        let line = format!("export default {path} --format={format}");
        let content = || fs::read(format!("{path}{inside}")).ok();
        for option in ["--allow-empty", "--yes"] {
            done(&raftctl, &format!("{line} --prefix=app/"));
            let before = content();
            assert_eq!(export(format!("{line} --prefix=none/")).code, 3);
            assert_eq!(content(), before);
            done(&raftctl, &format!("{line} --prefix=none/ {option}"));
            assert_ne!(content(), before);
        }
    }
    let all_skipped = "export default --format=env --prefix=sketches/ --skip-unfit";
    assert_eq!(export(all_skipped.to_owned()).code, 3);

    let path = cluster.directory().join("watched").display().to_string();
    let line = [
        "export",
        "default",
        &path,
        "--prefix=app/",
        "--format=env",
        "--watch",
    ];
    let mut watch = Running::start(&raftctl, &line);
    watch.shows("\n").await;
    done(&raftctl, "del default app/a");
    watch.notes("stays in use: there are no keys").await;
    assert_eq!(fs::read_to_string(&path).expect("file"), "A='1'\n");
}

#[tokio::test]
async fn an_export_to_a_pipe_keeps_its_revision_when_the_leader_dies() {
    let mut cluster = Cluster::start(&[]).await;
    let raftctl = Raftctl::new(&cluster.endpoints());
    let line = |number| format!("{{\"key\":\"k{number:04}\",\"value\":\"{number:0100}\"}}\n");
    let lines = String::from_iter((0..9000).map(line));
    let imported = raftctl.run_with_input(lines.as_bytes(), &["import", "default"]);
    assert_eq!(imported.code, 0, "{imported:?}");
    let mut command = raftctl.command();
    command.args(["export", "default", "--timeout", "30s"]);
    let mut export = command.stdout(Stdio::piped()).spawn().expect("raftctl");
    // The full pipe holds it back.
    let (mut pipe, mut text) = (export.stdout.take().expect("pipe"), String::new());
    pipe.read_exact(&mut [0]).expect("the first byte");
    let leader = cluster.leader().await;
    let space = cluster.client().await.namespace("default");
    space.put("k8999", "later").await.expect("put");
    cluster.member(leader).kill();
    pipe.read_to_string(&mut text).expect("text");
    assert!(export.wait().expect("exit").success());
    assert!(text.contains(&lines));
}
