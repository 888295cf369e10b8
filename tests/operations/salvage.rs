//! `raftnoded extract` on a damaged backup, or on the damaged data directory of the only member.

use std::{collections::BTreeMap, fs, path::Path};

use serde_json::{Value, json};

use crate::harness::{
    cluster::{Cluster, DEFAULT_TIMEOUT, Run, daemon, finish, wait_for},
    faults::disks::{
        log::damage_entry,
        state::{self, damage_state},
    },
};

const KEYS: u64 = 2000;

/// Returns a value of 1 KiB that does not compress.
fn value(number: u64) -> String {
    let word = |at: u64| (number * 64 + at).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (0..64).map(|at| format!("{:016x}", word(at))).collect()
}

fn key(number: u64) -> Value {
    json!({"key": format!("k{number:04}"), "value": value(number)})
}

/// Imports lines, and waits until only the state has them.
async fn store(cluster: &Cluster, lines: impl Iterator<Item = Value>) {
    let lines = String::from_iter(lines.map(|it| format!("{it}\n")));
    let import = ["import", "default", "--on-conflict", "overwrite", "--yes"];
    let run = cluster.raftctl(0).run_with_input(lines.as_bytes(), &import);
    assert_eq!(run.code, 0, "{run:?}");
    let client = cluster.client().await;
    wait_for("a purge", async || {
        let saved = client.trigger_snapshot_of(cluster.address(0), DEFAULT_TIMEOUT);
        let saved = saved.await.ok()?;
        (saved.purged >= Some(saved.index)).then_some(())
    })
    .await;
}

async fn start(store: &str) -> Cluster {
    Cluster::single(&["--store", store, "--log-retain", "0"]).await
}

/// Extracts a namespace, and checks that no file changes.
fn extract(data: &Path, namespace: &str) -> Run {
    let read = |path| (fs::read(&path).expect("file"), path);
    let files = || Vec::from_iter(state::files(data).into_iter().map(read));
    let (before, mut command) = (files(), daemon());
    command.arg("extract").arg(data);
    let run = finish(command.args(["--namespace", namespace]), None);
    assert!(files() == before, "a file has changed");
    run
}

fn values(run: &Run) -> BTreeMap<String, String> {
    let text = |line: &Value, field: &str| Some(line[field].as_str()?.to_owned());
    let pair = |line: &Value| text(line, "key").zip(text(line, "value"));
    run.objects().iter().filter_map(pair).collect()
}

/// Returns how many keys are missing. Checks that the others are right, and that the report covers each missing one.
fn missing(run: &Run) -> usize {
    let (found, mut missing) = (values(run), 0);
    let ranges = run.stderr.lines().filter_map(|line| {
        let range = line.strip_prefix("- keys between ")?;
        range.strip_suffix(" may be missing")?.split_once(" and ")
    });
    let ranges = Vec::from_iter(ranges);
    for number in 0..KEYS {
        let key = format!("k{number:04}");
        if let Some(found) = found.get(&key) {
            assert_eq!(*found, value(number));
            continue;
        }
        let is_reported = ranges.iter().any(|(after, before)| {
            (*after == "the start" || after.trim_matches('"') < key.as_str())
                && (*before == "the end" || key.as_str() < before.trim_matches('"'))
        });
        assert!(is_reported, "{key}: {}", run.stderr);
        missing += 1;
    }
    missing
}

on_both_stores!(only_the_keys_of_a_damaged_block_are_lost);
async fn only_the_keys_of_a_damaged_block_are_lost(kind: &'static str) {
    let mut cluster = start(kind).await;
    store(&cluster, (0..KEYS).map(key)).await;
    let space = cluster.client().await.namespace("default");
    space.put("only in the log", "new").await.expect("put");
    let data = cluster.members()[0].data().to_owned();
    let mut command = daemon();
    command.arg("extract").arg(&data);
    let refused = finish(command.args(["--namespace", "default"]), None);
    assert!(refused.stderr.contains("is in use"), "{refused:?}");
    cluster.member(0).kill();
    let sound = extract(&data, "default");
    assert_eq!((sound.code, missing(&sound)), (0, 0), "{}", sound.stderr);

    damage_state(&data);
    let run = extract(&data, "default");
    let block = if kind == "memory" { 256 } else { 9 };
    assert_eq!(run.code, 3, "{}", run.stderr);
    assert!((1..=block).contains(&missing(&run)), "{}", run.stderr);
    assert_eq!(values(&run)["only in the log"], "new");

    // The first block also has the names of the namespaces.
    for (file, _) in state::of_state(&data) {
        state::flip(&file, if kind == "memory" { 1000 } else { 10 });
    }
    let unknown = extract(&data, "default");
    assert!(
        unknown.stderr.contains("extract it as lost-1"),
        "{unknown:?}"
    );
    let run = extract(&data, "lost-1");
    assert!(run.stderr.contains("the latest writes"), "{}", run.stderr);
    assert!(missing(&run) <= 2 * block, "{}", run.stderr);
}

#[tokio::test]
async fn a_missing_log_is_reported() {
    let mut cluster = start("memory").await;
    store(&cluster, (0..1).map(key)).await;
    cluster.member(0).kill();
    let data = cluster.members()[0].data();
    fs::remove_dir_all(data.join("wal")).expect("the log is removed");
    fs::create_dir(data.join("wal")).expect("folder");
    let run = extract(data, "default");
    assert_eq!((run.code, values(&run).len()), (3, 1), "{}", run.stderr);
    assert!(run.stderr.contains("it is gone"), "{}", run.stderr);
}

#[tokio::test]
async fn the_rest_of_a_damaged_list_can_be_imported() {
    let mut cluster = start("memory").await;
    let head = json!({"key": "jobs", "collection": {"type": "list", "length": KEYS}});
    let elements = (0..KEYS).map(|it| json!({"element": {"value": value(it)}}));
    let first = [json!({"raftnode_export": 1}), head].into_iter();
    let last = [json!({"end": true, "keys": "1"})];
    store(&cluster, first.chain(elements).chain(last)).await;
    cluster.member(0).kill();
    damage_state(cluster.members()[0].data());
    let run = extract(cluster.members()[0].data(), "default");
    assert!(
        run.stderr.contains("\"jobs\" may lack some"),
        "{}",
        run.stderr
    );
    let length = run.objects()[1]["collection"]["length"].as_u64();
    assert!((Some(KEYS - 256)..Some(KEYS)).contains(&length));

    drop(cluster);
    let new = Cluster::single(&[]).await;
    let imported = new
        .raftctl(0)
        .run_with_input(&run.stdout, &["import", "default"]);
    assert_eq!(imported.code, 0, "{imported:?}");
}

#[tokio::test]
#[ignore = "test-all: needs RocksDB"]
async fn a_damaged_table_hides_only_the_keys_that_it_may_have_changed() {
    let mut cluster = start("rocksdb").await;
    let changed = |number: &u64| number.is_multiple_of(50);
    let outdated = |number| json!({"key": format!("k{number:04}"), "value": "outdated"});
    let old = (0..KEYS).map(|it| if changed(&it) { outdated(it) } else { key(it) });
    store(&cluster, old).await;
    let data = cluster.members()[0].data().to_owned();
    store(&cluster, (0..KEYS).filter(changed).map(key)).await;
    cluster.member(0).kill();
    // RocksDB may have been rewriting a table, so not each file is in use.
    let mut tables = state::of_state(&data);
    tables.retain(|(_, size)| *size > 20_000);
    let mut lost = 0;
    for (table, size) in &tables {
        // A block of the newer table spans about 200 keys, and has 4 of them. Its filter may claim a few others.
        state::flip(table, size / 2);
        let run = extract(&data, "default");
        assert!(missing(&run) < 20, "{}", run.stderr);
        lost += missing(&run);
        state::flip(table, size / 2);
    }
    assert!(lost > 0, "{tables:?}");

    let current = tables[0].0.with_file_name("CURRENT");
    fs::write(current, "damaged").expect("file");
    let run = extract(&data, "default");
    assert!(run.stderr.contains("any key may be"), "{}", run.stderr);
    assert_eq!((run.code, missing(&run)), (3, 0));
}

#[tokio::test]
async fn a_damaged_log_loses_only_its_damaged_entry() {
    let mut cluster = Cluster::single(&[]).await;
    let space = cluster.client().await.namespace("orders");
    // This write also creates the namespace.
    let lost = space
        .put("first", "lost-order")
        .await
        .expect("put")
        .revision;
    for key in ["second", "third"] {
        space.put(key, "paid").await.expect("put");
    }
    cluster.member(0).kill();
    let data = cluster.members()[0].data();
    damage_entry(data, "lost-order");
    state::flip(&data.join("identity.toml"), 40);
    let run = extract(data, "orders");
    assert_eq!((run.code, values(&run).len()), (3, 2), "{}", run.stderr);
    for words in [&format!("revision {lost} is missing"), "identity.toml"] {
        assert!(run.stderr.contains(words), "{}", run.stderr);
    }
}

#[tokio::test]
async fn a_damaged_backup_is_refused_and_can_be_salvaged() {
    let cluster = start("memory").await;
    store(&cluster, (0..KEYS).map(key)).await;
    let sound = fs::read(cluster.save_backup().await).expect("backup");
    let file = cluster.directory().join("damaged.snap");
    let run =
        |command: &str, more: &[&str]| finish(daemon().arg(command).arg(&file).args(more), None);
    let salvage = || run("extract", &["--namespace", "default", "--salvage"]);
    let restored = cluster.directory().join("restored").display().to_string();
    // The header, a block and the trailer.
    for (offset, lost) in [
        (20, 0..=0),
        (sound.len() / 2, 1..=256),
        (sound.len() - 3, 0..=0),
    ] {
        fs::write(&file, &sound).expect("file");
        state::flip(&file, offset);
        for refused in [
            run("restore", &["--data-dir", &restored]),
            run("extract", &["--namespace", "default"]),
        ] {
            assert!(
                refused.code == 3
                    && refused.stdout.is_empty()
                    && refused.stderr.contains("--salvage"),
                "{refused:?}"
            );
        }
        assert!(lost.contains(&missing(&salvage())), "offset {offset}");
    }
    fs::write(&file, &sound[..sound.len() / 2]).expect("file");
    let half = salvage();
    assert!(half.code == 3 && missing(&half) < 1300, "{}", half.stderr);
}
