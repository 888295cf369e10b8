//! Damages the files of one member, at rest or while it runs. The others have all that it needs, so it must repair
//! them, unless it has lost a whole part of its log.

use std::{fs, path::PathBuf, time::Duration};

use common::{
    protocol::Compare,
    types::{Operation, Put, Txn},
};
use rand::{
    RngExt,
    seq::{IndexedRandom, IteratorRandom},
};

use super::{Storm, operator::BULK, plan::one_of};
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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Damage {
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
    /// A segment loses its end, or all of it.
    ShortSegment,
    MissingSegment,
}

impl Damage {
    const ALL: [Self; 10] = [
        Self::SnapshotBit,
        Self::SnapshotBit,
        Self::ShortSnapshot,
        Self::MissingSnapshot,
        Self::HeaderBit,
        Self::EntryBit,
        Self::VoteBit,
        Self::SealBit,
        Self::ShortSegment,
        Self::MissingSegment,
    ];

    /// Returns whether the member may be unable to tell its vote or the end of its log. It must then be replaced.
    fn may_be_fatal(self) -> bool {
        matches!(self, Self::ShortSegment | Self::MissingSegment)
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

            // A comparison also checks the files.
            if self.rng.random() {
                let route = self.cluster.address(victim).into();
                let _ = self.client().compare_at(route, Compare::Start).await;
            }
            self.pass_up_to(Duration::from_secs(3)).await;
            self.begin(victim, ending).await;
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
    fn cause(&mut self, member: usize, damage: Damage) -> Option<()> {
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
            Damage::SealBit => anywhere_in(data.join("snapshot/seal"))?,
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
            _ => flip(&path, offset),
        }
        Some(())
    }
}
