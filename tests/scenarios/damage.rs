//! Scenario 10: files of a stopped member are damaged.
//!
//! | damage | at the next start |
//! | --- | --- |
//! | an incomplete record at the end of the log | the record is removed, and the member continues |
//! | elsewhere in the log | the member repairs its log |
//! | the last copy of the vote | exit code 3; the message names the file |
//! | missing entries and no copy of the seal, after an orderly stop | exit code 3; the message names entry and directory |
//! | the same after a kill | the leader detects it; exit code 3, also at further starts |
//! | a table of RocksDB | the member repairs its state, at the latest after a read |
//! | the identity file | exit code 3; the message names the file |
//!
//! The other members continue. Then the files are restored, or the member is replaced.
//!
//! Damage at random places must end in one of the [outcomes](Outcome), and no client may get a wrong value.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use common::{
    client::Backup,
    types::{Consistency, Put},
};
use rand::{RngExt, seq::IteratorRandom};

use crate::harness::{
    cluster::{client_of, copy_directory, wait_for},
    faults::disks::{
        log::Segment,
        state::{self, flip},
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

/// The messages that name a remedy have one of these.
const REMEDIES: [&str; 4] = [
    "put a copy of it back",
    "replace the member",
    "start again",
    "run the newer program",
];

/// How a start with a damaged file may end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Healed,
    Unharmed,
    /// The member has exited, and has named a remedy.
    Refused,
}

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

    /// Starts the member, and reads all its data. Restores its files if it exits. Then waits until all members are
    /// equal.
    async fn outcome(&mut self) -> Outcome {
        // The limit of repairs is for a real disk.
        let _ = fs::remove_file(self.data.join("snapshot/repairs"));
        let (cluster, index) = (&mut self.run.cluster, self.index);
        let before = cluster.members()[index].stderr().len();
        cluster.member(index).start();
        let has_exited = wait_for("the member serves all its data, or exits", async || {
            if cluster.member(index).has_exited() {
                return Some(true);
            }
            // The scan after the start reads all records.
            let stderr = cluster.members()[index].stderr();
            stderr[before..].contains("data compared").then_some(())?;
            let (address, consistency) = (cluster.address(index), Consistency::Linearizable);
            let client = client_of(address);
            let backup = Backup::open(&client, address, consistency, READ_WITHIN).await;
            backup.ok()?.write_to(&mut tokio::io::sink()).await.ok()?;
            Some(false)
        })
        .await;
        let stderr = cluster.members()[index].stderr().split_off(before);
        self.run.confirm_fault(DAMAGE);
        if has_exited {
            assert!(REMEDIES.iter().any(|it| stderr.contains(it)), "{stderr}");
            self.restore_files();
            self.restart().await;
            return Outcome::Refused;
        }
        self.run.recover().await;
        let stderr = self.run.cluster.members()[index].stderr();
        match stderr[before..].contains(" repaired\"") {
            true => Outcome::Healed,
            false => Outcome::Unharmed,
        }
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

    for damage in [Segment::flip_in_the_middle, Segment::flip_in_the_header] {
        member.stop(false).await;
        member.run.start_fault(DAMAGE, "a byte of the log");
        let fullest = Segment::all(&member.data)
            .into_iter()
            .max_by_key(Segment::len);
        damage(fullest.expect("segment"));
        assert_eq!(member.outcome().await, Outcome::Healed);
    }

    member.stop(false).await;
    let name = Segment::last(&member.data).name();
    member
        .rejects(
            "the header of the last segment",
            |data| Segment::last(data).lose_header(),
            &[&*name, "may have lost its vote", "replace the member"],
        )
        .await;
    member.restart().await;
}

/// Cuts the log, and removes the file that would let the member repair it.
fn lose_end_and_seal(data: &Path) {
    Segment::last(data).cut();
    fs::remove_file(data.join("snapshot/seal")).expect("copy of the seal");
}

/// The member itself detects missing entries after an orderly stop.
async fn lose_log_after_stop(member: &mut Damaged) {
    member.stop(true).await;
    member
        .rejects(
            "missing entries after an orderly stop",
            lose_end_and_seal,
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
    lose_end_and_seal(&member.data);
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

async fn damage_state(member: &mut Damaged) {
    compact(&member.run).await;
    for what in ["a damaged state", "a missing state"] {
        member.stop(false).await;
        member.run.start_fault(DAMAGE, what);
        // A single table or block might never be read again.
        for (path, size) in state::of_state(&member.data) {
            match what {
                "a damaged state" => flip(&path, size.saturating_sub(5)),
                _ => fs::remove_file(path).expect("file"),
            }
        }
        member.run.wait_for_calls(CALLS).await;
        assert_eq!(member.outcome().await, Outcome::Healed, "{what}");
    }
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
            "an identity file of garbage",
            |data| fs::write(data.join("identity.toml"), [0xaa; 300]).expect("identity"),
            &[&*name, "is damaged", "replace the member"],
        )
        .await;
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
    Segment::last(&damaged.data).lose_header();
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

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-load: a long fault scenario"]
async fn s10_files_are_damaged() {
    let mut member = Damaged::new("rocksdb").await;
    damage_log(&mut member).await;
    lose_log_after_kill(&mut member).await;
    lose_log_after_stop(&mut member).await;
    damage_state(&mut member).await;
    damage_identity(&mut member).await;
    replace(&mut member).await;
    member.run.finish(10 * CALLS).await;
}

/// Returns the files of a data directory that have content, by their kind.
fn files_by_kind(data: &Path) -> BTreeMap<String, Vec<PathBuf>> {
    let mut kinds = BTreeMap::<_, Vec<_>>::new();
    for path in state::files(data) {
        let name = path.strip_prefix(data).expect("below").to_string_lossy();
        let kind = name.replace(|it: char| it.is_ascii_digit(), "");
        if !kind.starts_with("damaged-state/") && used_bytes(&path) > 0 {
            kinds.entry(kind).or_default().push(path);
        }
    }
    kinds
}

/// Returns the size of a file without the zeros at its end.
fn used_bytes(path: &Path) -> usize {
    let bytes = fs::read(path).expect("file");
    bytes.iter().rposition(|it| *it != 0).map_or(0, |at| at + 1)
}

/// Flips a bit at a random place in each trial. The state gets every other trial, and all files share the rest.
async fn damage_at_random(store: &'static str, trials: usize) {
    let mut member = Damaged::new(store).await;
    compact(&member.run).await;
    let mut outcomes = BTreeMap::<_, usize>::new();
    let first: usize = member.run.rng.random_range(0..100);
    for trial in 0..trials {
        member.stop(true).await;
        let kinds = Vec::from_iter(files_by_kind(&member.data));
        let is_state = |kind: &str| kind.ends_with(".sst") || kind.ends_with(".snap");
        let (kind, files) = match trial % 2 {
            0 => kinds.iter().find(|it| is_state(&it.0)).expect("state"),
            _ => &kinds[(first + trial / 2) % kinds.len()],
        };
        let path = &files[member.run.rng.random_range(0..files.len())];
        let offset = member.run.rng.random_range(0..used_bytes(path));
        let what = format!("offset {offset} of {}", path.display());
        member.run.start_fault(DAMAGE, &what);
        flip(path, offset);
        let outcome = member.outcome().await;
        eprintln!("{what}: {outcome:?}");
        *outcomes.entry((kind.clone(), outcome)).or_default() += 1;
        if trial % 20 == 19 {
            member.run.restart_workloads().await;
        }
    }
    for ((kind, outcome), count) in outcomes {
        eprintln!("{count:4} {kind}: {outcome:?}");
    }
    member.run.finish(CALLS).await;
}

/// Flips a bit at a random place of a log, after a kill or an orderly stop under load.
async fn damage_logs(store: &'static str, trials: usize) {
    let mut member = Damaged::new(store).await;
    let mut outcomes = BTreeMap::<_, usize>::new();
    for trial in 0..trials {
        member.stop(trial % 2 == 0).await;
        let segments = Segment::all(&member.data);
        let places = segments
            .iter()
            .flat_map(|it| it.used().map(move |offset| (it.path(), offset)));
        let (path, offset) = places.choose(&mut member.run.rng).expect("a byte");
        member
            .run
            .start_fault(DAMAGE, format!("offset {offset} of {}", path.display()));
        flip(path, offset);
        *outcomes.entry(member.outcome().await).or_default() += 1;
        if trial % 20 == 19 {
            member.run.restart_workloads().await;
        }
    }
    eprintln!("{outcomes:?}");
    assert!(
        outcomes
            .get(&Outcome::Refused)
            .is_none_or(|it| it * 20 <= trials)
    );
    member.run.finish(CALLS).await;
}

mod on_request {
    use crate::harness::variable;

    async fn random_places(store: &'static str) {
        super::damage_at_random(store, variable("DAMAGE_TRIALS", 100)).await;
    }

    on_both_stores!(random_places, "on request: 100 trials for each store");

    async fn random_bytes_of_logs(store: &'static str) {
        super::damage_logs(store, variable("DAMAGE_TRIALS", 100)).await;
    }

    on_both_stores!(
        random_bytes_of_logs,
        "on request: 100 trials for each store"
    );
}
