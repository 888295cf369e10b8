//! Backups that pass through pipes, or exceed the memory.

use std::{
    io::Read,
    process::{Command, Stdio},
};

use crate::harness::cluster::{Cluster, Run, daemon, finish, program};

/// Returns a cluster with values of 1 MB in the namespace `large` and one key in `default`, and its backup.
async fn saved(values: usize) -> (Cluster, Vec<u8>) {
    let cluster = Cluster::single(&["--fsync", "never"]).await;
    let client = cluster.client().await;
    for number in 0..values {
        let space = client.namespace("large");
        let put = space.put(number.to_string(), vec![b'x'; 1_000_000]);
        put.await.expect("put");
    }
    let space = client.namespace("default");
    space.put("key", "saved").await.expect("put");
    let run = cluster.raftctl(0).run(&["snapshot", "save", "-"]);
    assert_eq!(run.code, 0, "{}", run.stderr);
    (cluster, run.stdout)
}

fn piped(command: &mut Command, backup: &[u8]) -> Run {
    finish(command.stdin(Stdio::piped()), Some(backup))
}

#[tokio::test]
async fn a_broken_pipe_is_neither_a_backup_nor_a_restore() {
    let (mut cluster, backup) = saved(3).await;
    let mut save = cluster.raftctl(0).command();
    save.args(["snapshot", "save", "-"]).stderr(Stdio::piped());
    let mut child = save.stdout(Stdio::piped()).spawn().expect("raftctl");
    let mut reader = child.stdout.take().expect("pipe");
    reader.read_exact(&mut [0; 8]).expect("first bytes");
    drop(reader);
    let ended = child.wait_with_output().expect("exit");
    assert_eq!(ended.status.code(), Some(1), "{ended:?}");

    cluster.member(0).kill();
    cluster.member(0).wipe();
    let data = cluster.members()[0].data().to_owned();
    let (mut restore, mut extract) = (daemon(), daemon());
    restore.args(["restore", "-", "--name", "n1", "--data-dir"]);
    restore.arg(&data);
    extract.args(["extract", "-", "--namespace", "default"]);
    for (bytes, reason) in [
        (&backup[..0], "truncated"),
        (&backup[..backup.len() / 2], "truncated"),
        (&backup[..backup.len() - 1], "truncated"),
        (b"-----BEGIN PGP MESSAGE-----", "not a raftnode snapshot"),
    ] {
        for command in [&mut restore, &mut extract] {
            let run = piped(command, bytes);
            assert!(run.code == 3 && run.stderr.contains(reason), "{run:?}");
            assert!(run.stdout.is_empty() && !data.exists(), "{run:?}");
        }
    }
    let extracted = piped(&mut extract, &backup);
    assert_eq!(extracted.objects()[1]["value"], "saved", "{extracted:?}");
    let restored = piped(&mut restore, &backup);
    assert_eq!(restored.code, 0, "{restored:?}");
    let text = restored.text();
    assert!(text.contains(" --listen 127.0.0.1:7420\n"), "{text}");
    assert!(!text.contains("raftnode 0.3"), "{text}");
    let cluster = cluster.started().await;
    assert_eq!(cluster.replica(0, "large").await.len(), 3);
}

#[tokio::test]
#[ignore = "test-all: needs RocksDB"]
async fn a_backup_may_exceed_the_memory() {
    const VALUES: usize = 130;
    let (cluster, backup) = saved(VALUES).await;
    let temporary = tempfile::tempdir().expect("directory");
    let limited = |arguments: &[&str]| {
        let mut command = Command::new("prlimit");
        command.args([&format!("--data={}", 128 << 20), "--core=0"]);
        command.arg(program("raftnoded")).args(arguments);
        command.env("TMPDIR", temporary.path());
        piped(command.current_dir(cluster.directory()), &backup)
    };
    for (namespace, keys) in [("default", 1), ("large", VALUES)] {
        let run = limited(&["extract", "-", "--namespace", namespace]);
        assert_eq!(run.code, 0, "{}", run.stderr);
        assert_eq!(run.text().lines().count(), keys + 2);
    }
    assert_eq!(temporary.path().read_dir().expect("directory").count(), 0);

    let restore = ["restore", "-", "--data-dir", "restored"];
    let refused = limited(&restore);
    assert_eq!(refused.code, 2, "{refused:?}");
    assert!(refused.stderr.contains("--store rocksdb"), "{refused:?}");
    assert!(!cluster.directory().join("restored").exists());
    let restored = limited(&[&restore[..], &["--store", "rocksdb"]].concat());
    assert_eq!(restored.code, 0, "{restored:?}");
}
