//! The messages for full and hanging disks.

use std::time::Duration;

use bytesize::ByteSize;
use common::types::{Problem, ProblemCode};
use raftnoded_base::process::disk::Disk;

pub(super) fn disk_low(disk: &Disk) -> Problem {
    with_figures(ProblemCode::DiskLow, "disk space is low", disk)
}

pub(super) fn disk_full(disk: &Disk) -> Problem {
    with_figures(ProblemCode::DiskFull, "the disk is full", disk)
}

pub(super) fn log_waits(disk: &Disk) -> Problem {
    let what = "the log has no space for its next file";
    with_figures(ProblemCode::DiskFull, what, disk)
}

pub(super) fn store_waits(disk: &Disk) -> Problem {
    let what = "the disk is full, and the store waits for space";
    with_figures(ProblemCode::DiskFull, what, disk)
}

pub(super) fn snapshot_postponed(disk: &Disk) -> Problem {
    let what = "no space for a snapshot, so the log grows";
    with_figures(ProblemCode::SnapshotPostponed, what, disk)
}

pub(super) fn no_room_for_copy(disk: &Disk, needed: u64) -> Problem {
    let message = format!(
        "a repair or a snapshot from the leader would not fit: it needs {} of disk space, and {} are free",
        ByteSize(needed),
        ByteSize(disk.free())
    );
    Problem::new(ProblemCode::NoRoomForCopy, message)
}

pub(super) fn disk_hangs(waiting: Duration) -> Problem {
    let seconds = waiting.as_secs();
    let message = format!("the disk hangs: a write to the log has taken {seconds} s so far");
    Problem::new(ProblemCode::DiskHangs, message)
}

pub(crate) fn voters_full(names: &[String], voters: usize) -> Problem {
    let message = format!(
        "the disk or memory of {} is full, and {} of {voters} voters must store each write",
        names.join(", "),
        voters / 2 + 1
    );
    Problem::new(ProblemCode::VotersFull, message)
}

fn with_figures(code: ProblemCode, what: &str, disk: &Disk) -> Problem {
    let message = format!(
        "{what}: {} of {} are free, {} are needed for snapshots and compactions, and {} are kept in reserve \
         (--disk-reserve)",
        ByteSize(disk.free()),
        ByteSize(disk.total()),
        ByteSize(disk.store_room()),
        ByteSize(disk.reserve())
    );
    Problem::new(code, message)
}
