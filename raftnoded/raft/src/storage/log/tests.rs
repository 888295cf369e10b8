use std::path::Path;

use openraft::storage::{IOFlushed, RaftLogStorage};
use tempfile::TempDir;

use super::*;
use crate::types::{Payload, Proposal};

fn open(directory: &Path, segment_bytes: u32) -> LogStore {
    let options = Options {
        segment_bytes,
        fsync: true,
    };
    let on_failure = Box::new(|error: &io::Error| panic!("{error}"));
    LogStore::open(directory.join("wal"), options, on_failure).unwrap()
}

/// Returns the bytes left in the active segment.
fn left(log: &LogStore) -> u32 {
    (16 << 10) - log.shared.wal.end().offset()
}

#[tokio::test]
async fn the_marks_of_a_purge_survive_in_two_segments() {
    let owner = MemberId {
        cluster: 7,
        node: 1,
        incarnation: 1,
    };
    let mut split = 0;
    // Each of the four records is the last one in its segment once.
    for room in (0..=256).step_by(8) {
        let directory = tempfile::tempdir().unwrap();
        let mut log = open(directory.path(), 16 << 10);
        log.set_owner(owner).await.unwrap();
        log.save_vote(&Vote::new(1.into(), 1)).await.unwrap();
        log.save_committed(Some(log_id(1, 0))).await.unwrap();
        let head = u32::try_from(raftnoded_base::wal::encoded_size(0)).unwrap();
        let payload = left(&log).saturating_sub(head + room);
        let id = log_id(1, 0);
        let entry = Entry {
            log_id: id,
            payload: Payload::Normal(Proposal(vec![0; payload as usize].into())),
        };
        log.append([entry], IOFlushed::noop()).await.unwrap();
        let before = log.shared.wal.end().segment();
        log.purge(id).await.unwrap();
        split += u32::from(left(&log) > (11 << 10) && log.shared.wal.end().segment() > before);
        // Makes everything durable, and removes the released segments.
        log.save_vote(&Vote::new(2.into(), 1)).await.unwrap();
        log.close().unwrap();

        let mut log = open(directory.path(), 16 << 10);
        let state = log.get_log_state().await.unwrap();
        assert_eq!(state.last_purged_log_id, Some(id), "{room} bytes of room");
        assert_eq!(log.owner(), Some(owner), "{room} bytes of room");
        let next = Entry {
            log_id: log_id(2, 1),
            payload: Payload::Blank,
        };
        log.append([next], IOFlushed::noop()).await.unwrap();
        log.close().unwrap();
        open(directory.path(), 16 << 10);
    }
    assert!(split > 0, "no purge reached into the next segment");
}

#[tokio::test]
async fn a_log_can_begin_after_a_restored_state() {
    let directory = TempDir::new().unwrap();
    let applied = state_machine::Position {
        term: 7,
        index: 1_000,
    };
    let info = MemberInfo {
        name: "n1".to_owned(),
        ..MemberInfo::default()
    };
    // A crash may leave a first attempt.
    let log = open(directory.path(), 64 << 10);
    log.append_unsynced(&[mark(record::PURGE, log_id(7, 1_000))])
        .unwrap();
    log.close().unwrap();

    let log = open(directory.path(), 64 << 10);
    assert!(!log.has_entries());
    log.begin_after(applied, 1, info.clone()).await.unwrap();
    log.close().unwrap();
    let mut log = open(directory.path(), 64 << 10);
    assert!(log.has_entries());
    let state = log.get_log_state().await.unwrap();
    assert_eq!(state.last_purged_log_id, Some(log_id(7, 1_000)));
    assert_eq!(state.last_log_id, Some(log_id(7, 1_001)));
    let vote = log.state().index.vote.unwrap();
    assert_eq!((vote.leader_id.term.0, vote.committed), (7, false));
    let entries = log.read_files(1_001, 1_002, 1 << 20).unwrap();
    let Payload::Membership(membership) = &entries[0].payload else {
        panic!("{entries:?}");
    };
    assert_eq!(membership.voter_ids().collect::<Vec<_>>(), [1]);
    assert_eq!(membership.get_node(&1), Some(&info));
}

async fn append(log: &mut LogStore, index: u64, bytes: usize) {
    let payload = match bytes {
        0 => Payload::Blank,
        bytes => Payload::Normal(Proposal(vec![0; bytes].into())),
    };
    let entry = Entry {
        log_id: log_id(1 + index / 10, index),
        payload,
    };
    log.append([entry], IOFlushed::noop()).await.unwrap();
}

fn indexes(log: &LogStore, count: usize) -> Vec<u64> {
    let lines = log.tail(count).unwrap();
    lines.iter().map(|line| line.index).collect()
}

#[tokio::test]
async fn the_tail_is_the_same_from_memory_and_from_the_files() {
    let directory = TempDir::new().unwrap();
    let mut log = open(directory.path(), 8 << 20);
    assert!(indexes(&log, 5).is_empty());
    append(&mut log, 0, 0).await;
    for index in 1..=30 {
        append(&mut log, index, 10).await;
    }
    let told = log.tail(500).unwrap();
    assert_eq!(told.len(), 31);
    assert_eq!(
        (told[0].index, told[0].term, &told[0].content),
        (0, 1, &Content::Blank)
    );
    let command = Content::Command(vec![0; 10].into());
    assert_eq!((told[30].term, &told[30].content), (4, &command));
    // A header of 40 bytes, padded to a multiple of 8.
    assert_eq!((told[0].size, told[30].size), (40, 56));
    assert_eq!(indexes(&log, 3), [28, 29, 30]);
    assert!(indexes(&log, 0).is_empty());
    log.close().unwrap();

    let mut log = open(directory.path(), 8 << 20);
    assert_eq!(log.tail(500).unwrap(), told);
    assert_eq!(indexes(&log, 3), [28, 29, 30]);
    // Some entries come from the files, some from memory.
    append(&mut log, 31, 10).await;
    assert_eq!(indexes(&log, 3), [29, 30, 31]);
    log.truncate_after(Some(log_id(3, 29))).await.unwrap();
    assert_eq!(indexes(&log, 2), [28, 29]);
    log.purge(log_id(3, 28)).await.unwrap();
    assert_eq!(indexes(&log, 500), [29]);
}

#[tokio::test]
async fn the_tail_has_few_large_entries_but_always_the_last() {
    let directory = TempDir::new().unwrap();
    let mut log = open(directory.path(), 8 << 20);
    for index in 0..=6 {
        append(&mut log, index, 1 << 20).await;
    }
    assert_eq!(indexes(&log, 500), [4, 5, 6]);
    append(&mut log, 7, 6 << 20).await;
    assert_eq!(indexes(&log, 500), [7]);
    log.close().unwrap();
    assert_eq!(indexes(&open(directory.path(), 8 << 20), 500), [7]);
}

#[tokio::test]
async fn the_log_continues_after_the_state_of_another_member() {
    // The state is within the log, contradicts its end in an earlier or a later term, or is beyond it.
    for ((term, index), last) in [
        ((3, 6), (3, 9)),
        ((2, 7), (2, 7)),
        ((4, 7), (4, 7)),
        ((4, 20), (4, 20)),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let mut log = open(directory.path(), 16 << 10);
        log.save_vote(&Vote::new_committed(3.into(), 2))
            .await
            .unwrap();
        let entries = (0..10).map(|index| Entry {
            log_id: log_id(if index < 5 { 1 } else { 3 }, index),
            payload: Payload::Blank,
        });
        log.append(entries, IOFlushed::noop()).await.unwrap();
        log.raise_term(term, 1).await.unwrap();
        let applied = state_machine::Position { term, index };
        log.continue_after(applied).await.unwrap();
        log.close().unwrap();

        let log = open(directory.path(), 16 << 10);
        assert_eq!(log.state().index.last(), Some(log_id(last.0, last.1)));
        let vote = match term {
            4 => Vote::new(4.into(), 1),
            _ => Vote::new_committed(3.into(), 2),
        };
        assert_eq!(log.vote(), Some(vote));
    }
}

#[tokio::test]
async fn a_log_is_complete_only_with_its_first_entry() {
    let directory = TempDir::new().unwrap();
    let mut log = open(directory.path(), 16 << 10);
    assert!(log.is_pristine() && !log.is_complete());
    log.save_vote(&Vote::new(1.into(), 1)).await.unwrap();
    assert!(!log.is_pristine());

    for index in 0..3 {
        append(&mut log, index, 1).await;
    }
    assert!(log.is_complete());
    log.purge(log_id(1, 0)).await.unwrap();
    assert!(!log.is_complete());
}

#[tokio::test]
async fn a_truncation_of_all_entries_survives_a_restart() {
    let directory = TempDir::new().unwrap();
    let mut log = open(directory.path(), 16 << 10);
    append(&mut log, 0, 1).await;
    log.truncate_after(None).await.unwrap();
    log.close().unwrap();
    assert!(!open(directory.path(), 16 << 10).has_entries());
}
