//! A segment with every kind of record. The fixture has one line for the header and one for each record.

use std::{fs, path::Path};

use fuzzing::released::{self, RELEASES, hex, unhex};
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use raftnoded_base::wal::{Options, encoded_size};

use super::entries;
use crate::{
    storage::log::{LogStore, index::record},
    types::{Entry, MemberId, Payload, Vote, log_id},
};

const FIXTURE: &str = "bytes/segment.txt";
const SEGMENT: &str = "segment-0000000001.wal";

/// The length of a segment's header, and the offset of its first record.
const HEADER: usize = 28;
const PAGE: usize = 4096;

/// The role of a close mark.
const CLOSE_MARK: u8 = 2;

const OWNER: MemberId = MemberId {
    cluster: 7 << 100,
    node: 2,
    incarnation: 2 << 40,
};

fn open(directory: &Path) -> LogStore {
    let options = Options {
        segment_bytes: 64 << 10,
        fsync: true,
    };
    LogStore::open(
        directory.to_owned(),
        options,
        Box::new(|error| panic!("{error}")),
    )
    .unwrap()
}

/// Writes a log, and returns its header and its records.
async fn write() -> Vec<Vec<u8>> {
    let directory = tempfile::tempdir().unwrap();
    let blank = |term, index| {
        [Entry {
            log_id: log_id(term, index),
            payload: Payload::Blank,
        }]
    };
    let mut log = open(directory.path());
    log.set_owner(OWNER).await.unwrap();
    log.save_vote(&Vote::new(1.into(), 2)).await.unwrap();
    log.append(blank(1, 0), IOFlushed::noop()).await.unwrap();
    log.truncate_after(None).await.unwrap();
    log.purge(log_id(2, 11)).await.unwrap();
    log.save_vote(&Vote::new_committed(3.into(), 1))
        .await
        .unwrap();
    log.append(entries(), IOFlushed::noop()).await.unwrap();
    log.append(blank(3, 15), IOFlushed::noop()).await.unwrap();
    log.save_committed(Some(log_id(3, 13))).await.unwrap();
    log.truncate_after(Some(log_id(3, 14))).await.unwrap();
    log.close().unwrap();

    let file = fs::read(directory.path().join(SEGMENT)).unwrap();
    let mut parts = vec![file[..HEADER].to_vec()];
    let mut rest = &file[PAGE..];
    while rest.iter().any(|byte| *byte != 0) {
        let length = u32::from_le_bytes(rest[8..12].try_into().unwrap());
        parts.push(
            rest.split_off(..encoded_size(length as usize))
                .unwrap()
                .to_vec(),
        );
    }
    parts
}

/// Clears the bytes that differ between runs: the nonce, the checksums over it, and the progress of syncs.
/// Omits the seals and the close mark, whose places depend on that progress.
fn masked(mut parts: Vec<Vec<u8>>) -> Vec<String> {
    let is_seal = |part: &[u8]| part[7] == record::VOTE && part[24..32] != [0; 8];
    parts.retain(|part| !is_seal(part) && part[6] != CLOSE_MARK);
    parts[0][16..].fill(0);
    for record in &mut parts[1..] {
        record[..4].fill(0);
        record[12..16].fill(0);
    }
    parts.iter().map(|part| hex(part)).collect()
}

#[tokio::test]
async fn records_keep_their_bytes() {
    let written = write().await;
    released::record(FIXTURE, || {
        String::from_iter(written.iter().map(|part| hex(part) + "\n"))
    });
    for release in RELEASES {
        let mut parts: Vec<_> = released::read(release, FIXTURE)
            .lines()
            .map(unhex)
            .collect();
        assert_eq!(masked(written.clone()), masked(parts.clone()), "{release}");

        let directory = tempfile::tempdir().unwrap();
        parts[0].resize(PAGE, 0);
        fs::write(directory.path().join(SEGMENT), parts.concat()).unwrap();
        let mut log = open(directory.path());
        assert_eq!(log.owner(), Some(OWNER));
        assert_eq!(log.read_committed().await.unwrap(), Some(log_id(3, 13)));
        let state = log.get_log_state().await.unwrap();
        assert_eq!(state.last_purged_log_id, Some(log_id(2, 11)));
        assert_eq!(state.last_log_id, Some(log_id(3, 14)));
        let mut reader = log.get_log_reader().await;
        assert_eq!(
            reader.read_vote().await.unwrap(),
            Some(Vote::new_committed(3.into(), 1))
        );
        assert_eq!(reader.try_get_log_entries(12..15).await.unwrap(), entries());
        log.close().unwrap();
    }
}
