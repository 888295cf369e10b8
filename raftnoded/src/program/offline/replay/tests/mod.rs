//! Searches in a folder that a cluster of one has written.

mod salvage;
mod storages;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use common::{
    protocol::{Command, Revert, Reverted, Run, Step},
    types::{
        Count, Delete, DeleteNamespace, DeletePrefix, FeatureLevel, Lifetime, Put, WatchTarget,
    },
};
use raftnoded_base::engine::{Batch, Engine, Memory};
use raftnoded_state::state_machine::{Policy, Position, SnapshotWriter};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tempfile::TempDir;

use super::*;
use crate::{
    backup::{file_name, log::LogWriter},
    program::offline::{Choice, CommandLine, Found, Outcome, Search},
};

const CLUSTER: u128 = 7;

/// The date at which the clock of the cluster is zero.
const START: u64 = 1_800_000_000_000;

/// A state with its whole log, and the folder of its schedule.
struct Live {
    engine: Memory,
    /// The index of an entry is its place.
    log: Vec<RawEntry>,
    /// The hash of the state at each revision without a running large change.
    hashes: BTreeMap<u64, u64>,
    clock: u64,
    date: u64,
    cluster: u128,
    root: Arc<TempDir>,
    schedule: &'static str,
}

impl Live {
    fn new() -> Self {
        Self::at_level(SUPPORTED_LEVEL)
    }

    fn at_level(level: FeatureLevel) -> Self {
        let engine = Memory::new();
        let mut batch = Batch::new(&engine);
        state_machine::initialize(&mut batch).unwrap();
        engine.write(batch.into_writes()).unwrap();
        let mut live = Self {
            engine,
            log: Vec::new(),
            hashes: BTreeMap::new(),
            clock: 0,
            date: START,
            cluster: CLUSTER,
            root: Arc::new(TempDir::new().unwrap()),
            schedule: "nightly",
        };
        live.write(Command::RaiseLevel(level));
        live
    }

    /// Returns one with a base at revision 10, and the log files 11-20, 21-30 and 31-40.
    fn with_three_files() -> (Self, PathBuf, [PathBuf; 3]) {
        let mut live = Self::new();
        live.put_until(10);
        let base = live.base();
        live.put_until(40);
        let files = [11, 21, 31].map(|first| live.ship(first, first + 9));
        (live, base, files)
    }

    fn revision(&self) -> u64 {
        self.log.len() as u64 - 1
    }

    /// Applies an entry, a second after the last one.
    fn propose(&mut self, mut encoded: Vec<u8>) {
        (self.clock, self.date) = (self.clock + 1000, self.date + 1000);
        state_machine::stamp(&mut encoded, self.clock, self.date);
        let index = self.log.len() as u64;
        let position = Position { term: 1, index };
        let mut applier = Applier::new(&self.engine).unwrap();
        let proposal = Proposal::decode(&encoded).unwrap();
        let _ = applier.apply(index, proposal).unwrap();
        let writes = applier.finish(Some(position)).writes;
        self.engine.write(writes).unwrap();
        let entry = RawEntry::of_command(position, encoded.into());
        self.log.push(entry);
        let running = state_machine::large_changes(&self.engine).unwrap();
        if running.is_empty() {
            let hash = state_machine::hash(&self.engine).unwrap();
            self.hashes.insert(index, hash);
        }
    }

    fn write(&mut self, command: impl Into<Command>) {
        self.propose(encode(&command.into()));
    }

    fn put_until(&mut self, revision: u64) {
        while self.revision() < revision {
            self.write(Put::new("default", format!("k{}", self.log.len()), "v"));
        }
    }

    fn folder(&self) -> PathBuf {
        let path = format!("{:032x}/{}", self.cluster, self.schedule);
        let folder = self.root.path().join(path);
        fs::create_dir_all(folder.join(log::FOLDER)).unwrap();
        folder
    }

    fn back_up(&self, kind: Kind, date: u64) -> PathBuf {
        let mut writer = SnapshotWriter::new(self.engine.snapshot(), self.cluster).unwrap();
        if kind == Kind::Plain {
            writer = writer.for_backup();
        }
        let chunks = Vec::from_iter(std::iter::from_fn(|| writer.next_chunk().unwrap()));
        let name = file_name(date, self.revision(), "n1", kind, false);
        let path = self.folder().join(name);
        fs::write(&path, chunks.concat()).unwrap();
        path
    }

    fn base(&self) -> PathBuf {
        self.back_up(Kind::Base(self.log.last().map(log::hash)), self.date)
    }

    fn ship(&self, first: u64, last: u64) -> PathBuf {
        self.store(self.cluster, &self.log[first as usize - 1..=last as usize])
    }

    /// Writes a log file. The first of the entries is only its link.
    fn store(&self, cluster_id: u128, entries: &[RawEntry]) -> PathBuf {
        let mut writer = LogWriter::new(cluster_id, Some(log::hash(&entries[0]))).unwrap();
        for entry in &entries[1..] {
            writer.push(entry.clone()).unwrap();
        }
        let date = entries.last().and_then(date_of).unwrap();
        let (file, chunks) = writer.finish(date).unwrap().unwrap();
        let path = self.folder().join(log::FOLDER).join(file.name());
        fs::write(&path, chunks.concat()).unwrap();
        path
    }

    fn date_at(&self, revision: u64) -> u64 {
        date_of(&self.log[revision as usize]).unwrap()
    }

    fn url(&self) -> &str {
        self.root.path().to_str().unwrap()
    }

    fn search(&self, choice: Choice) -> Result<Found, Failure> {
        outcome(self.url(), choice)?.found()
    }

    /// Returns the revision of the found backup and the warnings. A replayed state must be that of the cluster.
    fn find(&self, choice: Choice) -> (u64, String) {
        let found = self.search(choice).unwrap();
        let (header, _) = state_machine::verify(found.source.open().unwrap()).unwrap();
        let revision = header.applied.unwrap().index;
        if let Source::Replayed { scratch, .. } = &found.source {
            let hash = state_machine::hash(&*scratch.engine).unwrap();
            assert_eq!(hash, self.hashes[&revision], "{revision}");
        }
        (revision, found.warnings.join("\n"))
    }

    #[track_caller]
    fn assert_finds(&self, choice: Choice, revision: u64) {
        assert_eq!(self.find(choice), (revision, String::new()));
    }

    #[track_caller]
    fn assert_warns(&self, choice: Choice, revision: u64, warning: &str) {
        let (found, warnings) = self.find(choice);
        assert!(warnings.contains(warning), "{warnings}");
        assert_eq!(found, revision);
    }

    fn error(&self, choice: Choice) -> String {
        self.search(choice).err().expect("error").to_string()
    }

    /// Asserts that `--latest` fails, and that its advice works.
    #[track_caller]
    fn assert_breaks(&self, last_good: u64, cause: &str) {
        let error = self.error(Choice::Latest);
        let mark = Mark {
            revision: last_good,
            date: self.date_at(last_good),
        };
        let advice = format!("{mark}: raftnoded restore URL --before {}", last_good + 1);
        assert!(error.contains(cause) && error.ends_with(&advice), "{error}");
        assert_eq!(self.find(before(last_good + 1)).0, last_good);
    }
}

fn command_line() -> CommandLine {
    let words = ["restore", "URL"].map(str::to_owned);
    CommandLine::new(words.into_iter(), "URL", None)
}

fn outcome(url: &str, choice: Choice) -> Result<Outcome, Failure> {
    outcome_for(url, choice, false)
}

fn outcome_for(url: &str, choice: Choice, salvages: bool) -> Result<Outcome, Failure> {
    let search = Search {
        choice,
        command: &command_line(),
        patience: Duration::ZERO,
        workplace: &Workplace(Vec::new()),
        salvages,
    };
    search.run(&Folder::open(url)?)
}

fn encode(command: &Command) -> Vec<u8> {
    let policy = Policy {
        create_namespaces: true,
        max_value_bytes: 1 << 20,
        room: Some(1 << 30),
        ..Policy::default()
    };
    state_machine::encode(command, None, policy, Author::default())
}

fn before(revision: u64) -> Choice {
    Choice::Before(Limit::Revision(revision))
}

fn before_date(date: u64) -> Choice {
    Choice::Before(Limit::Date(date))
}

fn delete_prefix(namespace: &str) -> Command {
    Command::DeletePrefix(DeletePrefix {
        namespace: namespace.to_owned(),
        prefix: "k".into(),
    })
}

fn undo(namespace: &str, changes: Reverted) -> Command {
    Command::Revert(Revert {
        namespace: namespace.to_owned(),
        target: WatchTarget::Prefix("k".into()).into(),
        changes,
        unchanged_since: None,
    })
}

fn damage(file: &Path) {
    let mut bytes = fs::read(file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(file, bytes).unwrap();
}

/// Returns entries of another history, which has left this one at the entry with the place `from`.
fn diverged(entries: &[RawEntry], from: usize) -> Vec<RawEntry> {
    let mut entries = entries.to_vec();
    for entry in &mut entries[from..] {
        entry.position.term += 1;
    }
    entries
}

fn random_entry(random: &mut StdRng, revision: u64) -> Vec<u8> {
    let namespace = ["default", "a", "b"][random.random_range(0..3)];
    let key = format!("k{}", random.random_range(0..8));
    let earlier = revision.saturating_sub(random.random_range(0..30));
    let command = match random.random_range(0..40) {
        0..16 => Put::new(namespace, key, revision.to_string()).into(),
        16..20 => Command::Put(Put {
            lifetime: Lifetime::Ttl(Duration::from_secs(random.random_range(1..20))),
            ..Put::new(namespace, key, "brief")
        }),
        20..24 => Command::Delete(Delete {
            namespace: namespace.to_owned(),
            keys: vec![key.into()],
            condition: None,
            previous: false,
        }),
        24..26 => delete_prefix(namespace),
        26..30 => undo(namespace, Reverted::Latest),
        30..35 => undo(namespace, Reverted::After(earlier.into())),
        35 => Command::DeleteNamespace(DeleteNamespace {
            name: namespace.to_owned(),
            only_if_empty: false,
        }),
        36 => return Upkeep::Reclaim { limit: 2 }.encode(),
        _ => return Upkeep::Expire { limit: 2 }.encode(),
    };
    encode(&command)
}

#[test]
fn a_base_and_its_log_give_the_state_of_each_revision() {
    for seed in 0..2 {
        let mut live = Live::at_level(SUPPORTED_LEVEL - 1);
        let (mut random, mut shipped) = (StdRng::seed_from_u64(seed), 0_u64);
        for revision in 1..=300 {
            match revision {
                150 => live.write(Command::RaiseLevel(SUPPORTED_LEVEL)),
                _ => live.propose(random_entry(&mut random, revision)),
            }
            if revision % 100 == 30 {
                live.base();
            }
            if revision == 300 || random.random_range(0..20) == 0 {
                // A new leader may upload entries again.
                let again = random.random_range(0..40_u64).saturating_sub(20);
                live.ship(shipped.saturating_sub(again) + 1, revision);
                shipped = revision;
            }
        }
        live.assert_finds(Choice::Latest, 300);
        // Its base has the earlier level.
        live.assert_finds(before(201), 200);
        for _ in 0..15 {
            let revision = random.random_range(31..300);
            live.assert_finds(before(revision + 1), revision);
            live.assert_finds(before_date(live.date_at(revision + 1)), revision);
        }
    }
}

#[test]
fn the_result_has_no_deleted_value() {
    let mut live = Live::new();
    live.write(Put::new("default", "k", "secret"));
    live.base();
    live.write(delete_prefix("default"));
    live.ship(2, 2);
    let (found, mut stream) = (live.search(Choice::Latest).unwrap(), Vec::new());
    std::io::copy(&mut found.source.open().unwrap(), &mut stream).unwrap();
    assert!(!stream.windows(6).any(|it| it == b"secret"));
}

#[test]
fn a_missing_damaged_or_foreign_file_ends_the_log() {
    let (live, _, [_, second, _]) = Live::with_three_files();
    damage(&second);
    live.assert_breaks(20, "cannot be read");
    live.assert_finds(before_date(live.date_at(15)), 14);
    let error = live.error(before_date(live.date_at(25)));
    assert!(error.ends_with("--before 21"), "{error}");
    live.store(CLUSTER + 1, &live.log[20..=30]);
    live.assert_breaks(20, "belongs to another cluster");
    fs::remove_file(second).unwrap();
    live.assert_breaks(20, "lacks the revisions 21 to 30");
}

#[test]
fn a_damaged_last_file_is_not_taken_for_the_end() {
    let (live, _, [.., last]) = Live::with_three_files();
    damage(&last);
    live.assert_breaks(30, "cannot be read");
}

#[test]
fn another_file_or_schedule_replaces_a_damaged_file() {
    let (mut live, base, [first, second, _]) = Live::with_three_files();
    damage(&second);
    live.ship(18, 33);
    live.assert_finds(Choice::Latest, 40);
    damage(&first);
    live.schedule = "second";
    fs::copy(&base, live.folder().join(base.file_name().unwrap())).unwrap();
    live.ship(11, 25);
    live.assert_warns(before(24), 23, "cannot be read");
    live.assert_breaks(25, "cannot be read");
}

#[test]
fn an_older_base_replaces_a_damaged_one() {
    let (mut live, older, _) = Live::with_three_files();
    let newer = live.base();
    live.put_until(50);
    live.ship(41, 50);
    damage(&newer);
    live.assert_warns(Choice::Latest, 50, "cannot be read");
    fs::copy(&older, &newer).unwrap();
    live.assert_warns(Choice::Latest, 50, "another revision");
    damage(&older);
    assert!(live.error(Choice::Latest).contains("--salvage"));
}

#[test]
fn a_log_replaces_a_damaged_plain_backup() {
    let (mut live, ..) = Live::with_three_files();
    live.schedule = "monthly";
    damage(&live.back_up(Kind::Plain, live.date));
    live.assert_warns(Choice::Latest, 40, "cannot be read");
}

#[test]
fn a_damaged_plain_backup_is_named_with_the_last_good_state() {
    let (mut live, _, [_, second, _]) = Live::with_three_files();
    let [older, newer] = [50, 60].map(|revision| {
        live.put_until(revision);
        live.back_up(Kind::Plain, live.date)
    });
    fs::write(newer, "").unwrap();
    live.assert_breaks(50, "r60-n1.snap cannot be read");
    assert!(
        live.error(before_date(live.date + 1000))
            .ends_with("--before 51")
    );

    damage(&older);
    live.assert_breaks(40, "r50-n1.snap cannot be read");
    fs::remove_file(second).unwrap();
    live.assert_breaks(20, "r50-n1.snap cannot be read");
}

#[test]
fn two_histories_are_refused() {
    for (first, last, from, last_good) in [
        // The link to the base, the last entry of the base, the link to another file, and an overlap.
        (11, 15, 0, 10),
        (8, 15, 2, 10),
        (41, 45, 0, 40),
        (22, 28, 4, 24),
    ] {
        let (mut live, ..) = Live::with_three_files();
        live.put_until(45);
        live.store(CLUSTER, &diverged(&live.log[first - 1..=last], from));
        live.assert_breaks(last_good, "another history");
    }
}

#[test]
fn an_entry_of_a_newer_release_ends_the_log() {
    let (mut live, ..) = Live::with_three_files();
    live.put_until(45);
    let mut payload = live.log[43].payload.to_vec();
    payload[0] = state_machine::COMMAND_VERSION + 1;
    live.log[43].payload = payload.into();
    live.ship(41, 45);
    live.assert_breaks(42, "revision 43 needs a newer program");
}

#[test]
fn a_moment_outside_the_log_gets_the_nearest_earlier_state() {
    let (mut live, _, [first, ..]) = Live::with_three_files();
    live.assert_warns(before_date(live.date + 1), 40, "nearest earlier");
    let error = live.error(before(42));
    assert!(error.contains("try again") && error.ends_with("--before 41"));
    assert!(live.error(before(10)).contains("earliest has revision 10"));
    let error = live.error(before_date(live.date_at(10)));
    assert!(error.contains("no such backup"), "{error}");
    fs::remove_file(first).unwrap();
    live.assert_warns(before(15), 10, "nearest earlier");
    live.assert_warns(before_date(live.date_at(15)), 10, "nearest earlier");
    live.put_until(50);
    live.back_up(Kind::Plain, live.date);
    live.assert_finds(Choice::Latest, 50);
}

#[test]
fn a_date_that_has_occurred_twice_is_refused() {
    let (mut live, ..) = Live::with_three_files();
    let (once, twice) = (live.date_at(15), live.date_at(35));
    live.date -= 20_000;
    live.put_until(70);
    live.ship(41, 50);
    live.ship(51, 70);
    let error = live.error(before_date(twice));
    let commands = "raftnoded restore URL --before 35\nraftnoded restore URL --before 55";
    assert!(error.ends_with(commands), "{error}");
    live.assert_finds(before_date(once), 14);
    live.assert_finds(before_date(live.date_at(65)), 64);

    // No entry has the first of these dates.
    (live.clock, live.date) = (live.clock + 600_000, live.date + 1000);
    live.put_until(80);
    live.ship(71, 80);
    let error = live.error(before_date(live.date_at(75)));
    let commands = "raftnoded restore URL --before 71\nraftnoded restore URL --before 75";
    assert!(error.ends_with(commands), "{error}");
}

#[test]
fn a_plain_backup_gets_no_log_and_counts_by_the_date_of_its_state() {
    let mut live = Live::new();
    live.put_until(10);
    live.back_up(Kind::Plain, live.date);
    live.put_until(30);
    // Earlier releases wrote the date of the claim.
    live.back_up(Kind::Plain, live.date_at(20));
    live.assert_finds(before_date(live.date_at(25)), 10);
    live.assert_finds(before_date(live.date_at(30)), 10);
    live.assert_finds(before_date(live.date + 1000), 30);
    live.assert_finds(before(31), 30);
    live.assert_warns(before(30), 10, "nearest earlier");
    live.put_until(40);
    live.ship(11, 40);
    live.assert_warns(Choice::Latest, 30, "is not used");
}

#[test]
fn a_large_change_is_whole_or_absent() {
    let (mut live, all) = (Live::new(), u64::from(PIECE_KEYS) + 200);
    let put = |number| Step::Put(Put::new("default", format!("k{number}"), "v"));
    for half in [0..all / 2, all / 2..all] {
        live.write(Command::Run(Run {
            steps: half.map(put).collect(),
            ..Run::default()
        }));
    }
    live.base();
    let limit = PIECE_KEYS;
    live.write(delete_prefix("default"));
    for _ in 0..2 {
        live.propose(Upkeep::Advance { revision: 3, limit }.encode());
    }
    live.write(undo("default", Reverted::Revision(3)));
    let running = state_machine::large_changes(&live.engine).unwrap();
    let revert = running[0].unplanned().unwrap();
    let plan = state_machine::plan_revert(&live.engine, revert, 0, live.date, limit);
    let (revision, decision) = (6, Box::new(plan.unwrap().accept(true)));
    live.propose(Upkeep::Decide { revision, decision }.encode());
    live.propose(Upkeep::Advance { revision, limit }.encode());
    live.ship(3, 8);
    for (revision, keys) in [(2, all), (3, 0), (4, 0), (6, 0), (7, all), (8, all)] {
        let (found, state) = (live.search(before(revision + 1)).unwrap(), Memory::new());
        state_machine::restore(found.source.open().unwrap(), &state, None).unwrap();
        let count = Count {
            namespace: "default".to_owned(),
            ..Count::default()
        };
        let counted = state_machine::count(&state, &count).unwrap();
        assert_eq!(counted, keys, "{revision}");
        assert_eq!(found.warnings.len(), usize::from(revision == 6));
    }
}
