//! Files written by a newer version are rejected without changing them.

use std::fs;

use common::types::Put;

use super::levels::LATEST;
use crate::harness::cluster::Cluster;

/// Replaces a file, and asserts that the start fails with these messages.
async fn refuses(cluster: &mut Cluster, file: &str, newer: Vec<u8>, expected: &[&str]) {
    let path = cluster.members()[0].data().join(file);
    let good = fs::read(&path).expect("file");
    assert!(good != newer, "{file} is unchanged");
    fs::write(&path, &newer).expect("file");
    let (code, stderr) = cluster.member(0).refused().await;
    assert_eq!(code, Some(3), "{file}: {stderr}");
    for part in expected {
        assert!(stderr.contains(part), "{file}: {part:?} is not in {stderr}");
    }
    assert!(
        fs::read(&path).expect("file") == newer,
        "{file} was changed"
    );
    fs::write(&path, good).expect("file");
}

#[tokio::test]
async fn newer_files_are_refused() {
    let mut cluster = Cluster::single(&[]).await;
    let client = cluster.client().await;
    client
        .write(Put::new("default", "a", "1"))
        .await
        .expect("put");
    let run = cluster.raftctl(0).run(&["snapshot", "trigger"]);
    assert_eq!(run.code, 0, "{run:?}");
    cluster.member(0).terminate();
    cluster.member(0).exited().await;
    let data = cluster.members()[0].data().to_owned();

    let identity = fs::read_to_string(data.join("identity.toml")).expect("identity");
    let format = LATEST + 1;
    let newer = identity.replace(&format!("format = {format}"), "format = 99");
    let limit = format!("reads up to {format}");
    let expected = ["has format 99", &limit, "run the newer program"];
    refuses(&mut cluster, "identity.toml", newer.into(), &expected).await;

    let file = "snapshot/current.snap";
    let mut newer = fs::read(data.join(file)).expect("snapshot");
    newer[8..12].copy_from_slice(&2_u32.to_le_bytes());
    let expected = [
        "has format version 2",
        "reads up to 1",
        "run the newer program",
    ];
    refuses(&mut cluster, file, newer, &expected).await;

    let file = "wal/segment-0000000001.wal";
    let mut newer = fs::read(data.join(file)).expect("log");
    newer[8..12].copy_from_slice(&2_u32.to_le_bytes());
    let sum = crc32c::crc32c(&newer[..24]);
    newer[24..28].copy_from_slice(&sum.to_le_bytes());
    let expected = ["has format version 2", "up to 1", "newer release"];
    refuses(&mut cluster, file, newer, &expected).await;

    // With the original files, the member starts.
    cluster.member(0).start();
    cluster.leader().await;
}
