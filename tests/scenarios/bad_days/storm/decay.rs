//! Damages the files of one member, at rest or while it runs. The others have all that it needs, so it must repair
//! them, unless it has lost a whole part of its log.

use std::{fs, path::PathBuf, time::Duration};

use common::types::{Operation, Put, Txn};
use rand::{
    RngExt,
    seq::{IndexedRandom, IteratorRandom},
};
use simulator::Machine;

use super::{Promise, Storm, faults::MAX_DEGREE, operator::BULK, plan::one_of};
use crate::harness::{
    faults::{
        disks::{
            log::Segment,
            state::{flip, snapshot},
        },
        list::Fault,
    },
    simulation::tell,
};

const SEAL: &str = "snapshot/seal";

/// The checksum and the content of the seal are within this many bytes. Zeros follow.
const SEAL_BYTES: usize = 48;

/// A member that cannot read a page in this much of the end of its log may not know its vote, and must be replaced.
const LAST_BYTES: usize = 3 * 4096;

/// A running member has replaced a damaged file within this time after a comparison.
const REPLACED_WITHIN: Duration = Duration::from_secs(8);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Damage {
    SnapshotBit,
    ShortSnapshot,
    MissingSnapshot,
    /// A bit in the header of a segment.
    HeaderBit,
    /// A bit of an entry, of any age.
    EntryBit,
    /// A bit of a vote or of a truncation.
    VoteBit,
    SealBit,
    /// The disk cannot read a sector with an entry.
    BrokenSector,
    /// The seal of another member takes the place of the own one, as after a careless copy.
    ForeignSeal,
    /// A segment loses its end, or all of it.
    ShortSegment,
    MissingSegment,
}

impl Damage {
    const ALL: [Self; 13] = [
        Self::SnapshotBit,
        Self::SnapshotBit,
        Self::ShortSnapshot,
        Self::MissingSnapshot,
        Self::HeaderBit,
        Self::EntryBit,
        Self::VoteBit,
        Self::SealBit,
        Self::SealBit,
        Self::BrokenSector,
        Self::ForeignSeal,
        Self::ShortSegment,
        Self::MissingSegment,
    ];

    /// Returns whether the member may be unable to tell its vote or the end of its log. It must then be replaced.
    fn may_be_fatal(self) -> bool {
        matches!(self, Self::ShortSegment | Self::MissingSegment)
    }

    /// Returns whether a comparison finds it. A header may be that of a segment which is not in use yet.
    fn is_found_by_a_comparison(self) -> bool {
        self != Self::HeaderBit
    }
}

impl Storm {
    pub(super) async fn decay(&mut self) {
        // With a snapshot, the log alone can no longer rebuild the state.
        if self.rng.random_ratio(3, 4) {
            self.compact().await;
        }
        let victim = self.victim().await;

        // A member that lags must not be the source of the repair, and may need the damaged files itself.
        let others = (0..self.plan.members).filter(|it| *it != victim);
        let laggard = others.choose(&mut self.rng).expect("another member");
        if self.rng.random() {
            self.begin(laggard, Fault::Killed).await;
            self.await_sound().await;
            if self.rng.random() {
                self.compact().await;
            }
        }
        if self.rng.random_ratio(1, 3) {
            self.write_a_large_entry().await;
        }
        self.pass(self.stretch(Duration::from_millis(500))).await;

        let mut damages = Vec::from_iter(Damage::ALL.sample(&mut self.rng, 2).copied());
        damages.truncate(self.rng.random_range(1..=2));
        let may_be_fatal = damages.iter().any(|it| it.may_be_fatal());
        let is_findable = damages.iter().all(|it| it.is_found_by_a_comparison());
        let is_running = !may_be_fatal && self.rng.random_ratio(1, 3);
        let ending = one_of(&mut self.rng, &[Fault::Killed, Fault::Stopped]);
        if !is_running {
            self.begin(victim, ending).await;
        }
        for damage in damages {
            self.cause(victim, damage);
        }
        if may_be_fatal {
            self.doubtful.insert(victim);
        }

        self.decayed = Some(victim);
        if is_running {
            self.end(|_| true).await;
            if is_findable && self.rng.random() {
                self.replace_files_in_time(victim).await;
            }
            self.pass_up_to(Duration::from_secs(3)).await;
            self.begin(victim, ending).await;
        }

        // The repair needs space, and time to read.
        match self.rng.random_range(0..6) {
            0 => {
                self.begin_to_a_degree(victim, Fault::FullDisk, MAX_DEGREE)
                    .await;
                self.end(|it| it.fault != Fault::FullDisk).await;
                self.pass_up_to(Duration::from_secs(3)).await;
            }
            1 => {
                self.begin(victim, Fault::SlowDisk).await;
                self.end(|it| it.fault != Fault::SlowDisk).await;
                self.pass_up_to(Duration::from_secs(1)).await;
            }
            _ => {}
        }

        // A vote before the repair could elect the member that lags.
        if self.rng.random_ratio(1, 3) {
            for other in (0..self.plan.members).filter(|it| ![victim, laggard].contains(it)) {
                self.begin(other, Fault::Killed).await;
            }
            self.end(|it| [victim, laggard].contains(&it.member)).await;
            self.pass_up_to(Duration::from_secs(4)).await;
        }
        self.end(|_| true).await;

        // The power may fail during the repair.
        if self.rng.random_ratio(1, 3) {
            self.pass_up_to(Duration::from_millis(300)).await;
            self.begin(victim, Fault::PowerCut).await;
            self.end(|_| true).await;
        }
        self.await_sound().await;
        self.settle_members().await;
        self.decayed = None;
        self.doubtful.clear();
    }

    /// Starts a comparison, which also checks the files. The member must replace the damaged ones while it still has their
    /// content, so that its next start needs no other member.
    async fn replace_files_in_time(&mut self, victim: usize) {
        self.await_sound().await;
        self.compare_at(victim).await;
        self.pass(self.stretch(REPLACED_WITHIN)).await;

        let before = self.repairs(victim);
        self.restart(victim).await;
        self.await_sound().await;
        if self.repairs(victim) > before {
            let what = format!("n{} finds its damage only at a start", victim + 1);
            self.violated(Promise::KeepsRunning, Some(victim), what);
        }
    }

    /// Writes an entry that is larger than the pieces in which members read and send their log.
    async fn write_a_large_entry(&self) {
        let put = |key| Operation::Put(Put::new(BULK, key, vec![4; 540_000]));
        let txn = Txn {
            then: vec![put("large"), put("larger")],
            ..Txn::default()
        };

        let client = self.client();
        let _ = client.write(txn).await;
        let _ = client.namespace(BULK).delete_prefix("large").await;
    }

    /// Damages a file, if the member has one of that kind.
    pub(super) fn cause(&mut self, member: usize, damage: Damage) -> Option<()> {
        self.damaged.insert(member);
        let data = self.cluster.members()[member].data().to_owned();
        let segments = Segment::all(&data);
        let segment = segments.choose(&mut self.rng)?;
        let mut anywhere_in = |path: PathBuf| {
            let size = fs::metadata(&path).ok()?.len() as usize;
            Some((path, (0..size).choose(&mut self.rng)?))
        };

        let (path, offset) = match damage {
            Damage::SnapshotBit | Damage::ShortSnapshot | Damage::MissingSnapshot => {
                anywhere_in(snapshot(&data))?
            }
            Damage::SealBit | Damage::ForeignSeal => (
                Some(data.join(SEAL)).filter(|path| path.exists())?,
                self.rng.random_range(0..SEAL_BYTES),
            ),
            Damage::ShortSegment | Damage::MissingSegment => (
                segment.path().to_owned(),
                segment.used().choose(&mut self.rng)?,
            ),
            Damage::HeaderBit => (
                segment.path().to_owned(),
                segment.header().choose(&mut self.rng)?,
            ),
            Damage::VoteBit => {
                let record = segment.votes_and_truncations().choose(&mut self.rng)?;
                (
                    segment.path().to_owned(),
                    record + self.rng.random_range(0..40),
                )
            }
            Damage::BrokenSector => {
                let entries = segment.sealed_entries();
                let starts = entries.iter().map(|(_, bytes)| bytes.start);
                let last = starts.clone().max()?;
                let early = starts.filter(|start| start + LAST_BYTES < last);
                (segment.path().to_owned(), early.choose(&mut self.rng)?)
            }
            Damage::EntryBit => {
                let (_, bytes) = segment.sealed_entries().into_iter().choose(&mut self.rng)?;
                (segment.path().to_owned(), self.rng.random_range(bytes))
            }
        };

        tell(format_args!(
            "{damage:?} at offset {offset} of {}",
            path.display()
        ));
        match damage {
            Damage::MissingSnapshot | Damage::MissingSegment => {
                fs::remove_file(path).expect("file")
            }
            Damage::ShortSnapshot | Damage::ShortSegment => {
                let file = fs::File::options().write(true).open(path).expect("file");
                file.set_len(offset as u64).expect("length");
            }
            Damage::BrokenSector => Machine::break_sector(&path, offset as u64),
            Damage::ForeignSeal => {
                let other = &self.cluster.members()[(member + 1) % self.plan.members];
                fs::copy(other.data().join(SEAL), path).ok()?;
            }
            _ => flip(&path, offset),
        }
        Some(())
    }
}
