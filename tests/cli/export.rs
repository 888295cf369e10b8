//! `raftctl export --format`.

use std::{fs, os::unix::fs::MetadataExt};

use rustix::process::Signal;

use super::{
    exec::{Running, done, reader},
    put, single,
};
use crate::harness::cluster::Access;

#[tokio::test]
async fn keys_are_written_in_each_format() {
    let (cluster, raftctl, direct) = single().await;
    let before = put(&direct, "app/db/host", "it's").await.revision;
    put(&direct, "app/port", "007").await;
    let export = |options: &str| done(&raftctl, &format!("export default --prefix app/ {options}"));
    let env = "DB_HOST='it'\\''s'\nPORT='007'\n";
    assert_eq!(export("--format env"), env);
    let json = "{\n  \"db/host\": \"it's\",\n  \"port\": \"007\"\n}\n";
    assert_eq!(export("--format json"), json);
    let past = export(&format!("--format yaml --keep-prefix --revision {before}"));
    assert_eq!(past, "\"app/db/host\": \"it's\"\n");

    let file = cluster.directory().join("app.env");
    for (options, mode) in [("", 0o600), (" --mode 640", 0o640), ("", 0o640)] {
        export(&format!("--format env {}{options}", file.display()));
        assert_eq!(fs::read_to_string(&file).expect("file"), env);
        assert_eq!(fs::metadata(&file).expect("file").mode() & 0o777, mode);
    }
    let file = file.to_str().expect("path");
    let failed = raftctl.run(&[
        "-q",
        "export",
        "default",
        file,
        "--format=env",
        "--exec=exit 3",
    ]);
    failed.is(1, "", "error: the command of --exec exited with 3\n");
    for options in ["--format=dir", "--watch", "--strict"] {
        assert_eq!(raftctl.run(&["export", "default", options]).code, 2);
    }
}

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
    // A command that fails does not end the watch.
    let reload = format!("--exec=cat '{path}/db/host'; exit 1");
    let line = [
        "-q",
        "export",
        "default",
        path,
        "--prefix=app/",
        "--format=dir",
        "--watch",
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
async fn a_misspelled_prefix_does_not_empty_a_file() {
    let cluster = Access::Open.start(1, &[]).await;
    let file = cluster.directory().join("app.env");
    std::fs::write(&file, "A='1'\n").expect("file");
    let path = file.to_str().expect("path");
    let line = ["export", "default", path, "--format=env", "--prefix=none/"];
    assert_eq!(cluster.raftctl(0).run(&line).code, 10);
    assert_eq!(std::fs::read(&file).expect("file"), b"A='1'\n");
}
