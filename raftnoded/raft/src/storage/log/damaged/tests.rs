use std::{fs, ops::Range, path::PathBuf};

use raftnoded_base::{process::failure::Failure, wal::Options};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tempfile::TempDir;

use super::*;
use crate::{
    storage::log::seal::SealFile,
    types::{Payload, Proposal, Vote},
};

fn open(directory: &Path) -> LogStore {
    let options = Options {
        segment_bytes: 16 << 10,
        fsync: true,
    };
    LogStore::open(
        directory.to_owned(),
        options,
        Box::new(|error| panic!("{error}")),
    )
    .unwrap()
}

fn at(term: u64, index: u64) -> Position {
    Position { term, index }
}

/// Writes as a follower does for a new leader, whose last three entries stay uncommitted.
async fn follow(log: &mut LogStore, term: u64, indexes: Range<u64>) {
    log.save_vote(&Vote::new_committed(term.into(), 1))
        .await
        .unwrap();
    let kept = indexes
        .start
        .checked_sub(1)
        .and_then(|it| log.state().index.id(it));
    log.truncate_after(kept).await.unwrap();
    for index in indexes.clone() {
        let command = format!("<{term}:{index}>").repeat(100);
        let entry = Entry {
            log_id: log_id(term, index),
            payload: Payload::Normal(Proposal(command.into())),
        };
        log.append([entry], IOFlushed::noop()).await.unwrap();
        if index + 3 < indexes.end {
            log.save_committed(Some(log_id(term, index))).await.unwrap();
        }
        log.append_synced(&[]).unwrap().await.unwrap();
    }
}

/// A closed log of three segments, in which later leaders have replaced entries.
struct Sample {
    directory: TempDir,
    entries: Vec<Entry>,
}

impl Sample {
    async fn new() -> Self {
        let directory = TempDir::new().unwrap();
        let mut log = open(directory.path());
        for (term, indexes) in [(1, 0..12), (2, 10..13), (3, 9..20), (5, 18..30)] {
            follow(&mut log, term, indexes).await;
        }
        log.save_vote(&Vote::new(6.into(), 3)).await.unwrap();
        let entries = log.read(0, 30, usize::MAX).await.unwrap();
        log.close().unwrap();
        Self { directory, entries }
    }

    fn segment(&self, number: u32) -> PathBuf {
        self.directory
            .path()
            .join(format!("segment-{number:010}.wal"))
    }

    fn damage_entry(&self, text: &str) {
        for path in (1..=3).map(|it| self.segment(it)) {
            let mut bytes = fs::read(&path).unwrap();
            if let Some(offset) = bytes
                .windows(text.len())
                .position(|it| it == text.as_bytes())
            {
                bytes[offset] ^= 1;
                fs::write(path, bytes).unwrap();
            }
        }
    }

    fn read(&self, applied: Option<Position>) -> DamagedLog {
        DamagedLog::read(self.directory.path(), applied, None).unwrap()
    }

    /// Fills the holes, and checks that the result is the original log.
    fn assert_heals(&self, log: &DamagedLog, what: &str) {
        for hole in log.holes() {
            assert_eq!(
                position(self.entries[hole.anchor.index as usize].log_id),
                hole.anchor,
                "{what}"
            );
            assert!(log.fill(hole, self.entries.clone()), "{what}");
        }
        assert_eq!(log.holes(), [], "{what}");
        assert!(log.entries(0, u64::MAX).unwrap() == self.entries, "{what}");
        assert_eq!(
            log.state.lock().outline.vote(),
            Some(Vote::new(6.into(), 3)),
            "{what}"
        );
    }
}

#[tokio::test]
async fn a_state_must_cover_only_the_lost_entries_that_can_be_committed() {
    let sample = Sample::new().await;
    sample.damage_entry("<5:28>");
    let log = sample.read(None);
    assert_eq!(log.needed_index(None), 28);

    // The first member only lags. The second has a later leader, which has replaced the lost entry.
    assert_eq!(log.needed_index(Some(at(5, 26))), 28);
    assert_eq!(log.needed_index(Some(at(7, 27))), 27);
}

/// Returns the vote and the entries of the rewritten log.
async fn rewritten(damaged: DamagedLog) -> (Option<Vote>, Vec<Entry>) {
    let directory = TempDir::new().unwrap();
    let mut log = open(directory.path());
    Arc::new(damaged).copy_to(&mut log).await.unwrap();
    log.close().unwrap();
    let log = open(directory.path());
    (log.vote(), log.read(0, u64::MAX, usize::MAX).await.unwrap())
}

#[tokio::test]
async fn no_wrong_byte_or_lost_range_changes_the_vote_or_an_entry() {
    let sample = Sample::new().await;
    let mut rng = StdRng::seed_from_u64(1);
    for number in 1..=3 {
        let path = sample.segment(number);
        let sound = fs::read(&path).unwrap();
        let used = sound.iter().rposition(|it| *it != 0).unwrap();
        // No header is shorter than the step.
        for offset in (0..28).chain((4096..used).step_by(37)) {
            let mut bytes = sound.clone();
            bytes[offset] ^= rng.random_range(1..=255);
            if number < 3 && rng.random() {
                let end = bytes.len().min(offset + rng.random_range(1..5000));
                bytes[offset..end].fill(0);
            }
            fs::write(&path, bytes).unwrap();
            sample.assert_heals(&sample.read(None), &format!("{number}:{offset}"));
        }
        fs::write(&path, sound).unwrap();
    }
    for number in [2, 1] {
        fs::remove_file(sample.segment(number)).unwrap();
        sample.assert_heals(&sample.read(None), "a missing segment");
    }
}

#[tokio::test]
async fn a_vote_without_a_sound_copy_is_not_guessed() {
    let sample = Sample::new().await;
    fs::write(sample.segment(3), [0; 8192]).unwrap();
    let log = sample.read(None);
    assert!(!log.knows_vote() && !log.knows_end());
}

#[tokio::test]
async fn an_entry_is_dropped_only_if_the_state_covers_or_contradicts_it() {
    let sample = Sample::new().await;
    sample.damage_entry("<5:28>");
    let hole = Hole {
        first: 28,
        last: 28,
        anchor: at(5, 28),
    };
    assert_eq!(sample.read(Some(at(5, 27))).holes(), [hole]);
    let vote = Some(Vote::new(6.into(), 3));
    assert_eq!(
        rewritten(sample.read(Some(at(5, 28)))).await,
        (vote, sample.entries[29..].to_vec())
    );
    assert_eq!(
        rewritten(sample.read(Some(at(6, 27)))).await,
        (vote, Vec::new())
    );
}

/// A log with the copy of its seal.
struct Sealed(TempDir);

impl Sealed {
    /// Writes the entries 0 to 11 of term 1, and returns them.
    async fn new() -> (Self, Vec<Entry>) {
        let sealed = Self(TempDir::new().unwrap());
        let mut log = sealed.open().unwrap();
        follow(&mut log, 1, 0..12).await;
        let entries = log.read(0, 12, usize::MAX).await.unwrap();
        log.close().unwrap();
        (sealed, entries)
    }

    fn wal(&self) -> PathBuf {
        self.0.path().join("wal")
    }

    fn file(&self) -> SealFile {
        let owner = MemberId {
            cluster: u128::MAX,
            node: u64::MAX,
            incarnation: u64::MAX,
        };
        let path = self.0.path().join("seal");
        SealFile { path, owner }
    }

    fn open(&self) -> Result<LogStore, Failure> {
        let options = Options {
            segment_bytes: 64 << 10,
            fsync: true,
        };
        LogStore::open_sealed(self.wal(), options, Box::new(|_| {}), self.file())
    }

    /// Overwrites the log from the block that has a text.
    fn lose_from(&self, text: &str) {
        let path = self.wal().join("segment-0000000001.wal");
        let mut bytes = fs::read(&path).unwrap();
        let mut windows = bytes.windows(text.len());
        let offset = windows.position(|found| found == text.as_bytes()).unwrap();
        bytes[offset / 4096 * 4096..].fill(0xaa);
        fs::write(path, bytes).unwrap();
    }
}

#[tokio::test]
async fn a_lost_end_is_damage_and_takes_the_entries_that_follow() {
    for lost in ["<1:0>", "<1:11>"] {
        let (sealed, mut entries) = Sealed::new().await;
        sealed.lose_from(lost);
        for _ in 0..2 {
            assert!(sealed.open().is_err_and(|failure| failure.is_damage));
        }

        let log = DamagedLog::read(&sealed.wal(), None, sealed.file().read()).unwrap();
        let [hole] = log.holes()[..] else {
            panic!("{:?}", log.holes());
        };
        assert_eq!(hole.anchor, at(1, 11));
        log.fill(hole, entries.clone());

        // The member may have acknowledged the first of these, but not that of a later term.
        log.extend(vec![blank(1, 12), blank(2, 13)]);
        entries.push(blank(1, 12));
        assert!(rewritten(log).await == (Some(Vote::new_committed(1.into(), 1)), entries));
    }
}

/// Returns a log whose last block is lost, after a state with this last entry.
async fn with_lost_end(applied: Option<Position>) -> (Sealed, DamagedLog) {
    let (sealed, _) = Sealed::new().await;
    sealed.lose_from("<1:11>");
    let log = DamagedLog::read(&sealed.wal(), applied, sealed.file().read()).unwrap();
    (sealed, log)
}

fn blank(term: u64, index: u64) -> Entry {
    Entry {
        log_id: log_id(term, index),
        payload: Payload::Blank,
    }
}

#[tokio::test]
async fn only_the_next_entry_extends_a_log_whose_end_is_in_doubt() {
    let (_files, log) = with_lost_end(None).await;
    log.extend(vec![blank(1, 13)]);
    assert!(log.has_reached(at(1, 11)) && !log.has_reached(at(1, 12)));

    let (_files, behind_its_state) = with_lost_end(Some(at(1, 20))).await;
    assert_eq!(behind_its_state.beyond_end(), None);
    assert_eq!(Sample::new().await.read(None).beyond_end(), None);
}

#[tokio::test]
async fn an_entry_of_another_term_fills_no_hole() {
    let sample = Sample::new().await;
    sample.damage_entry("<5:28>");
    let log = sample.read(None);
    assert!(!log.fill(log.holes()[0], vec![blank(4, 28)]));
}

#[tokio::test]
async fn a_state_helps_only_if_it_covers_the_holes_and_the_own_state() {
    let sample = Sample::new().await;
    sample.damage_entry("<5:25>");
    let helps = |own, other| sample.read(Some(at(5, own))).is_whole_after(at(5, other));
    assert!(helps(20, 25));
    assert!(!helps(20, 24) && !helps(27, 26));
}

#[tokio::test]
async fn the_copy_of_the_seal_does_not_vouch_for_a_log_with_a_gap() {
    let sample = Sample::new().await;
    fs::write(sample.segment(3), [0; 8192]).unwrap();
    let (vote, last) = (Vote::new_committed(5.into(), 1), Some(at(5, 29)));
    let log = DamagedLog::read(sample.directory.path(), None, Some(Seal { vote, last })).unwrap();
    assert!(!log.knows_vote() && !log.knows_end());
}

#[tokio::test]
async fn an_outdated_copy_of_the_seal_is_no_damage() {
    // An earlier release truncates the log in the same term, and then follows another leader.
    let (sealed, _) = Sealed::new().await;
    for (term, indexes) in [(1, 5..6), (2, 3..4)] {
        let outdated = fs::read(sealed.file().path).unwrap();
        let mut log = open(&sealed.wal());
        follow(&mut log, term, indexes).await;
        log.close().unwrap();

        sealed.open().unwrap().close().unwrap();
        fs::write(sealed.file().path, outdated).unwrap();
    }
}

#[tokio::test]
async fn a_damaged_or_foreign_copy_of_the_seal_is_ignored() {
    let (sealed, _) = Sealed::new().await;
    let mut file = sealed.file();
    assert_eq!(file.read().unwrap().last, Some(at(1, 11)));
    file.owner.incarnation = 1;
    assert_eq!(file.read(), None);

    let sound = fs::read(&file.path).unwrap();
    for offset in 0..sound.len() {
        let mut bytes = sound.clone();
        bytes[offset] ^= 1;
        fs::write(&file.path, bytes).unwrap();
        assert_eq!(sealed.file().read(), None, "{offset}");
    }
}
