//! Scenario 10: files of a stopped member are damaged.
//!
//! | damage | at the next start |
//! | --- | --- |
//! | an incomplete record at the end of the log | the record is removed, and the member continues |
//! | elsewhere in the log | exit code 3; the message names file and offset |
//! | missing entries after an orderly stop | exit code 3; the message names entry and directory |
//! | missing entries after a kill | the leader detects it; exit code 3, also at further starts |
//! | the snapshot of the memory store | exit code 3; the message names the file |
//! | a RocksDB table | exit code 3, or an error for every read of the damaged block |
//! | the identity file | exit code 3; the message names the file |
//!
//! The other members continue. Then the files are restored, or the member is replaced.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use common::{
    client::Backup,
    types::{Consistency, Put},
};
use rand::RngExt;

use crate::harness::{
    cluster::{client_of, copy_directory, wait_for},
    faults::disks::{
        log::Segment,
        sections::{self, flip},
    },
    run::{Plan, Run},
};

/// Number of acknowledged calls between two faults.
const CALLS: usize = 40;

const DAMAGE: &str = "damaged files";

/// Timeout for each part of a backup.
const READ_WITHIN: Duration = Duration::from_secs(5);

/// Exit code for an unusable data directory.
const UNUSABLE: Option<i32> = Some(3);

/// A run, and the member with damaged files.
struct Damaged {
    run: Run,
    /// The stopped member.
    index: usize,
    data: PathBuf,
    /// A copy of the undamaged data directory.
    backup: PathBuf,
}

impl Damaged {
    async fn new(store: &'static str) -> Self {
        let run = Run::start(Plan::new(store)).await;
        Self {
            backup: run.cluster.directory().join("backup"),
            data: PathBuf::new(),
            index: 0,
            run,
        }
    }

    /// Stops a random follower, and copies its data directory.
    async fn stop(&mut self, in_order: bool) {
        self.run.wait_for_calls(CALLS).await;
        let leader = self.run.leader().await;
        self.index = (leader + self.run.rng.random_range(1..3)) % 3;
        self.data = self.run.cluster.members()[self.index].data().to_owned();
        self.run.cluster.synced(self.index).await;
        let member = self.run.cluster.member(self.index);
        if in_order {
            member.terminate();
            assert!(member.exited().await.success());
        } else {
            member.kill();
        }
        if self.backup.exists() {
            fs::remove_dir_all(&self.backup).expect("old copy is removed");
        }
        copy_directory(&self.data, &self.backup);
    }

    /// Asserts that the member does not start. Returns its error message.
    async fn refused(&mut self, what: &str) -> String {
        self.run.start_fault(DAMAGE, what);
        let (code, stderr) = self.run.cluster.member(self.index).refused().await;
        assert_eq!(code, UNUSABLE, "{what}: {stderr}");
        self.run.confirm_fault(DAMAGE);
        stderr
    }

    fn restore_files(&self) {
        fs::remove_dir_all(&self.data).expect("damaged files are removed");
        copy_directory(&self.backup, &self.data);
    }

    /// Starts the member, and waits until the cluster has recovered.
    async fn restart(&mut self) {
        self.run.wait_for_calls(CALLS).await;
        self.run.restart(self.index).await;
        self.run.recover().await;
    }

    /// Damages files, asserts that the member does not start, and restores the files.
    async fn rejects(&mut self, what: &str, change: impl FnOnce(&Path), words: &[&str]) {
        change(&self.data);
        let stderr = self.refused(what).await;
        assert_contains(what, &stderr, words);
        self.restore_files();
    }
}

#[track_caller]
fn assert_contains(what: &str, stderr: &str, words: &[&str]) {
    for words in words {
        assert!(
            stderr.contains(words),
            "{what}: {words:?} is not in {stderr}"
        );
    }
}

async fn damage_log(member: &mut Damaged) {
    member.stop(false).await;
    member.run.start_fault(DAMAGE, "an incomplete record");
    Segment::last(&member.data).tear();
    member.restart().await;
    let process = &member.run.cluster.members()[member.index];
    let message = "wal: truncating an incomplete record";
    assert_eq!(process.events(message).len(), 1, "{}", process.stderr());
    member.run.confirm_fault(DAMAGE);

    member.stop(false).await;
    let name = Segment::last(&member.data).name();
    let offset = [&*name, "is damaged at offset", "replace the member"];
    member
        .rejects(
            "the middle of the log",
            |data| Segment::last(data).flip_in_the_middle(),
            &offset,
        )
        .await;
    member
        .rejects(
            "the header of a segment",
            |data| Segment::last(data).flip_in_the_header(),
            &[&*name, "is damaged at offset 0"],
        )
        .await;
    member.restart().await;
}

/// The member itself detects missing entries after an orderly stop.
async fn lose_log_after_stop(member: &mut Damaged) {
    member.stop(true).await;
    member
        .rejects(
            "missing entries after an orderly stop",
            |data| Segment::last(data).cut(),
            &["lacks entry", "replace the member", "wal"],
        )
        .await;
    member.restart().await;
}

/// Only the leader can detect missing entries after a kill, if the member was never stopped in order.
async fn lose_log_after_kill(member: &mut Damaged) {
    member.stop(false).await;
    let leader = member.run.leader().await;
    let process = member.run.cluster.members()[leader].process_id();
    assert!(Segment::last(&member.data).len() > 10, "too few records");
    Segment::last(&member.data).cut();
    let what = "missing entries after a kill";
    let stderr = member.refused(what).await;
    let by = format!("(says n{})", leader + 1);
    assert_contains(what, &stderr, &["lacks entry", &by, "replace the member"]);

    // The leader continues, and reports the loss.
    assert_eq!(member.run.leader().await, leader);
    let leading = &member.run.cluster.members()[leader];
    assert_eq!(leading.process_id(), process);
    let message = "a member has lost acknowledged log entries: replace it";
    assert_eq!(leading.events(message).len(), 1);
    let status = member.run.cluster.status(leader).await.expect("status");
    let alarm = format!("n{} has lost acknowledged log", member.index + 1);
    let alarms = status.alarms;
    assert!(
        alarms.iter().any(|found| found.contains(&alarm)),
        "{alarms:?}"
    );

    // The member remembers it.
    let stderr = member.refused("the same at the next start").await;
    assert_contains(what, &stderr, &["lacks entry", "replace the member"]);
    member.restore_files();
    member.restart().await;
}

async fn damage_snapshot(member: &mut Damaged) {
    compact(&member.run).await;
    member.stop(false).await;
    let path = sections::snapshot(&member.data);
    let name = path.to_string_lossy().into_owned();
    for (section, offset) in sections::offsets(&path) {
        member
            .rejects(
                section,
                |data| flip(&sections::snapshot(data), offset),
                &[&*name, "cannot be used", "replace the member"],
            )
            .await;
    }
    member
        .rejects(
            "a missing snapshot",
            |data| fs::remove_file(sections::snapshot(data)).expect("snapshot"),
            &[&*name, "is missing", "replace the member"],
        )
        .await;
    member.restart().await;
}

/// Waits until every member has purged its log.
async fn compact(run: &Run) {
    let client = run.cluster.client().await;
    wait_for("all logs are purged", async || {
        // Write more than the members retain.
        let put = Put::new("default", "filler", vec![7; 64 << 10]);
        client.write(put).await.ok()?;
        let done = run.cluster.raftctl(0).run(&["snapshot", "trigger"]);
        assert_eq!(done.code, 0, "{done:?}");
        for index in 0..3 {
            let purged = run.cluster.status(index).await?.purged;
            (purged > 0).then_some(())?;
        }
        Some(())
    })
    .await;
}

async fn damage_table(member: &mut Damaged) {
    compact(&member.run).await;
    member.stop(false).await;
    let tables = tables(&member.data.join("db"));
    let table = tables.last().expect("table");
    let length = fs::metadata(table).expect("table").len() as usize;
    let name = table.file_name().expect("name").to_string_lossy();
    for (part, offset) in [
        ("the first block of a table", 10),
        ("the footer of a table", length - 5),
    ] {
        flip(table, offset);
        member.run.start_fault(DAMAGE, part);
        let error = table_error(member, &name).await;
        assert_contains(part, &error, &["damaged", &name]);
        member.run.confirm_fault(DAMAGE);
        member.run.cluster.member(member.index).kill();
        member.restore_files();
    }
    member.restart().await;
}

/// Starts the member and reads all data. Returns the error of the member or of the read.
async fn table_error(member: &mut Damaged, table: &str) -> String {
    let (run, index) = (&mut member.run, member.index);
    let before = run.cluster.members()[index].stderr().len();
    run.cluster.member(index).start();
    wait_for("the damaged table is detected", async || {
        if run.cluster.member(index).has_exited() {
            return Some(run.cluster.members()[index].stderr()[before..].to_owned());
        }
        let address = run.cluster.address(index);
        let backup = Backup::open(
            &client_of(address),
            address,
            Consistency::STALE,
            READ_WITHIN,
        )
        .await;
        let read = backup.ok()?.write_to(&mut tokio::io::sink()).await;
        // Ignore errors of a closed connection.
        let error = read.err().map(|error| error.to_string());
        error.filter(|error| error.contains(table))
    })
    .await
}

fn tables(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).expect("directory") {
        let path = entry.expect("entry").path();
        if path.is_dir() {
            found.extend(tables(&path));
        } else if path.extension().is_some_and(|end| end == "sst") {
            found.push(path);
        }
    }
    found.sort();
    found
}

async fn damage_identity(member: &mut Damaged) {
    member.stop(false).await;
    let name = member.data.join("identity.toml");
    let name = name.to_string_lossy().into_owned();
    for offset in [2, 15, 40] {
        member
            .rejects(
                "the identity file",
                |data| flip(&data.join("identity.toml"), offset),
                &[&*name, "is damaged", "replace the member"],
            )
            .await;
    }
    member
        .rejects(
            "a missing identity file",
            |data| fs::remove_file(data.join("identity.toml")).expect("identity"),
            &[&*name, "is missing", "replace the member"],
        )
        .await;
    member.restart().await;
}

/// Replaces the member instead of restoring its files.
async fn replace(damaged: &mut Damaged) {
    damaged.stop(false).await;
    Segment::last(&damaged.data).flip_in_the_middle();
    damaged.refused("the log of a member to replace").await;
    let cluster = &mut damaged.run.cluster;
    cluster.member(damaged.index).wipe();
    cluster.allow_rejoin(damaged.index);
    damaged.run.restart(damaged.index).await;
    let (cluster, index) = (&damaged.run.cluster, damaged.index);
    wait_for("the new member becomes a voter", async || {
        let status = cluster.status(index).await?;
        let voters = status.members.iter().filter(|member| member.voter).count();
        (status.id > 3 && voters == 3 && status.members.len() == 3).then_some(())
    })
    .await;
    damaged.run.recover().await;
}

async fn s10_files_are_damaged(store: &'static str) {
    let mut member = Damaged::new(store).await;
    damage_log(&mut member).await;
    lose_log_after_kill(&mut member).await;
    lose_log_after_stop(&mut member).await;
    match store {
        "memory" => damage_snapshot(&mut member).await,
        _ => damage_table(&mut member).await,
    }
    damage_identity(&mut member).await;
    replace(&mut member).await;
    member.run.finish(10 * CALLS).await;
}

scenario!(s10_files_are_damaged);
