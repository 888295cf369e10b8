use std::{fs, ops::Range, path::PathBuf};

use rand::{RngExt, SeedableRng, rngs::StdRng};
use tempfile::TempDir;

use super::*;
use crate::{
    raft::types::{Payload, Proposal, Vote},
    wal::Options,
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
    log.save_vote(&Vote::new_committed(term, 1)).await.unwrap();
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
        log.save_vote(&Vote::new(6, 3)).await.unwrap();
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
        DamagedLog::read(self.directory.path(), applied).unwrap()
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
            Some(Vote::new(6, 3)),
            "{what}"
        );
    }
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
    let vote = Some(Vote::new(6, 3));
    assert_eq!(
        rewritten(sample.read(Some(at(5, 28)))).await,
        (vote, sample.entries[29..].to_vec())
    );
    assert_eq!(
        rewritten(sample.read(Some(at(6, 27)))).await,
        (vote, Vec::new())
    );
}
