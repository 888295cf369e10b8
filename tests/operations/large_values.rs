//! RocksDB keeps large values in files of their own.

use std::{fs, path::PathBuf};

use crate::harness::{
    cluster::{Cluster, Raftctl},
    faults::disks::state::files,
};

const VALUE_BYTES: u64 = 64 << 10;

fn random_value() -> Vec<u8> {
    let mut value = vec![0; VALUE_BYTES as usize];
    rand::fill(&mut value[..]);
    value
}

#[track_caller]
fn done(raftctl: &Raftctl, line: &str, input: &[u8]) -> Vec<u8> {
    let run = raftctl.run_with_input(input, &Vec::from_iter(line.split(' ')));
    assert_eq!(run.code, 0, "{line}: {}", run.stderr);
    run.stdout
}

/// Flushes the store. Returns the contents of its value files.
fn stored(cluster: &Cluster) -> Vec<u8> {
    let member = &cluster.members()[0];
    done(
        &cluster.raftctl(0),
        &format!("snapshot trigger {}", member.name()),
        b"",
    );

    let is_value_file = |path: &PathBuf| path.extension().is_some_and(|it| it == "val");
    let paths = files(member.data()).into_iter().filter(is_value_file);
    paths.flat_map(|path| fs::read(path).unwrap()).collect()
}

#[tokio::test]
#[ignore = "test-all: needs RocksDB"]
async fn a_value_is_stored_once_and_can_be_restored_and_erased() {
    let mut cluster = Cluster::single(&["--store", "rocksdb"]).await;
    let raftctl = cluster.raftctl(0);
    let [first, second] = [(); 2].map(|()| random_value());

    // RocksDB makes such files only once its tables have the feature level.
    done(&raftctl, "put default small", b"value");
    assert_eq!(stored(&cluster).len(), 0);

    // The history takes the first value where it is.
    for (value, copies) in [(&first, 1), (&second, 2)] {
        done(&raftctl, "put default page", value);
        assert_eq!(stored(&cluster).len() as u64 / VALUE_BYTES, copies);
    }

    cluster.kill_all();
    cluster.start_all();
    cluster.leader().await;
    assert!(done(&raftctl, "get default page", b"") == second);
    done(&raftctl, "undo default page --yes", b"");
    assert!(done(&raftctl, "get default page", b"") == first);

    let has = |value: &[u8]| stored(&cluster).windows(64).any(|it| *it == value[..64]);
    assert!(has(&second));
    done(&raftctl, "history purge default page --wait --yes", b"");
    assert!(has(&first) && !has(&second));
}
