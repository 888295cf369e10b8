//! Records fixtures with the programs of a release, which are in the folder `RECORD_PROGRAMS`.

use std::{env, fs, path::Path, process::Command};

use common::{Client, ClientConfig, transport::Credentials, types::Grant};
use flate2::{Compression, write::GzEncoder};
use fuzzing::released::{self, record};
use serde_json::json;

use super::{
    collections,
    content::{self, PARTS},
    history, level2, level3, level4, log,
    setup::{Setup, connect, install_keys, token},
};
use crate::harness::cluster::{Cluster, DEFAULT_TIMEOUT, Member, finish, wait_for};

fn release() -> String {
    released::recording().expect("RECORD_RELEASE names the release")
}

fn program(name: &str) -> &'static str {
    // Without a release, nothing would be written.
    release();
    let folder = env::var("RECORD_PROGRAMS").expect("RECORD_PROGRAMS is an absolute path");
    format!("{folder}/{name}").leak()
}

fn start(cluster: &mut Cluster) {
    for member in cluster.members_mut() {
        member.set_program(program("raftnoded"));
        member.start();
    }
}

/// Adds files without their owners and dates. Skips private keys, and RocksDB's text log, which has paths.
fn pack(archive: &mut tar::Builder<GzEncoder<Vec<u8>>>, root: &Path, path: &Path) {
    if path.ends_with("tls") || path.ends_with("LOG") {
        return;
    }
    let name = path.strip_prefix(root).expect("path in the cluster");
    archive.append_path_with_name(path, name).expect("archive");
    if path.is_dir() {
        for entry in fs::read_dir(path).expect("folder") {
            pack(archive, root, &entry.expect("entry").path());
        }
    }
}

/// Returns an archive with some folders in `root`.
fn archive<'a>(root: &Path, folders: impl IntoIterator<Item = &'a Path>) -> Vec<u8> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::best()));
    archive.mode(tar::HeaderMode::Deterministic);
    for folder in folders {
        pack(&mut archive, root, folder);
    }
    let packed = archive.into_inner().and_then(GzEncoder::finish);
    packed.expect("archive")
}

async fn record_cluster(setup: Setup<'_>) {
    let has_level_1 = released::level(&release()) >= 1;
    let has_level_2 = released::level(&release()) >= 2;
    let has_level_3 = released::level(&release()) >= 3;
    let has_level_4 = released::level(&release()) >= 4;
    let (_lock, mut cluster) = setup.prepare().await;
    if setup.closed {
        // A new directory must be empty. So each member first runs alone, where no other one learns its random key.
        for member in cluster.members_mut() {
            member.set_program(program("raftnoded"));
            member.start();
            let last = member.data().join("tls/ca.pem");
            wait_for("the member creates its files", async || {
                last.exists().then_some(())
            })
            .await;
            member.kill();
        }
        install_keys(&cluster);
    }
    start(&mut cluster);
    let direct = connect(&cluster.members()[0]).await;
    let admin = setup.closed.then(|| token("root"));
    if setup.closed {
        content::add_user(&direct, "root", Grant::Admin).await;
    }
    let mut config = ClientConfig::new([cluster.address(0)]);
    config.credentials = admin.clone().map(Credentials::new);
    let client = Client::new(config);

    let mut retries = Vec::new();
    for part in PARTS {
        retries.push(content::fill(&direct, part).await);
        if setup.closed {
            content::add_user(&direct, part, Grant::Read(part.into())).await;
        }
        if has_level_1 {
            history::fill(&client, part).await;
            if !setup.closed {
                collections::fill(&client, &cluster.members()[0], part).await;
            }
        }
        if has_level_2 {
            level2::fill(&cluster.members()[0], setup, part).await;
        }
        if has_level_3 {
            level3::fill(&client, part).await;
        }
        if has_level_4 {
            level4::fill(&client, part).await;
        }
        for member in cluster.members() {
            connect(member).await;
            if part == PARTS[0] {
                client
                    .trigger_snapshot_of(member.client(), DEFAULT_TIMEOUT)
                    .await
                    .expect("snapshot");
            }
        }
    }
    let dump = content::dump(&direct, setup.closed).await;
    if has_level_1 {
        let changes = history::dump(&client).await;
        record(&setup.fixture("history.jsonl"), || changes);
        if !setup.closed {
            let elements = collections::dump(&cluster.members()[0]);
            record(&setup.fixture("collections.txt"), || elements);
        }
    }
    if has_level_2 {
        let additions = level2::dump(&cluster.members()[0], setup).await;
        record(&setup.fixture("level2.jsonl"), || additions);
    }

    let backup = cluster.directory().join("backup.snap");
    let mut save = Command::new(program("raftctl"));
    save.env_clear()
        .envs(admin.map(|token| ("RAFTCTL_TOKEN", token.reveal())));
    save.args(["-e", cluster.address(0), "snapshot", "save"]);
    let saved = finish(save.arg(&backup), None);
    assert_eq!(saved.code, 0, "{}", saved.stderr);

    cluster.kill_all();
    let directories = cluster.members().iter().map(Member::data);
    let killed = archive(cluster.directory(), directories);
    record(&setup.fixture("killed.tar.gz"), || killed);
    record(&setup.fixture("backup.snap"), || {
        fs::read(backup).expect("backup")
    });
    record(&setup.fixture("content.jsonl"), || dump);
    record(&setup.fixture("retries.json"), || {
        format!("{}\n", json!(retries))
    });
}

/// RocksDB stores the host name in its tables, so record on a machine whose name may be published.
#[tokio::test]
#[ignore = "records the fixtures of a release"]
async fn directories_and_backups() {
    for store in ["memory", "rocksdb"] {
        for closed in [false, true] {
            record_cluster(Setup { store, closed }).await;
        }
    }
}

#[tokio::test]
#[ignore = "records the fixtures of a release"]
async fn base_and_log() {
    let mut cluster = Cluster::prepare(1, &[]);
    let folder = cluster.directory().join(log::FOLDER);
    fs::create_dir(&folder).expect("folder");
    let member = cluster.member(0);
    member.set(&["--backup-dir", folder.to_str().expect("text")]);
    member.set_program(program("raftnoded"));
    let mut cluster = cluster.started().await;
    let states = log::fill(&mut cluster, &folder).await;
    record(log::STORAGE, || archive(cluster.directory(), [&*folder]));
    record(log::STATES, || format!("{:#}\n", json!(states)));
}
