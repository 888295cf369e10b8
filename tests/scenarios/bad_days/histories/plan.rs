//! The random parameters of a history.
//!
//! Each history changes its members, but has only a few kinds of trouble. Mixing everything would hide rare states.

use std::{fmt, time::Duration};

use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};

use crate::harness::cluster::{Access, Cluster, FAST_ELECTIONS};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// A member is added, removed or replaced.
    Change,
    Replace,
    /// A voter is down across a few changes.
    Absence,
    /// Only a random majority of the voters runs.
    BareMajority,
    /// The members drop their log, so that the absent and the new ones need a snapshot.
    Compaction,
    OldImage,
    RemovedReturns,
    /// Clients also know an empty node or an old image.
    Decoys,
    /// A spare takes the vote of a voter that stays away.
    Takeover,
    Damage,
    /// A learner comes, and is promoted or goes. Or a voter is demoted for a while.
    Learner,
    /// A voter restarts with new addresses.
    Move,
    /// The operator or a node asks for something that would do harm.
    Mistake,
    /// Another node takes the addresses of a voter.
    Stranger,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Trouble {
    Interruptions,
    Absences,
    Images,
    Damage,
    Upkeep,
    Spares,
}

impl Trouble {
    const ALL: [Self; 6] = [
        Self::Upkeep,
        Self::Interruptions,
        Self::Absences,
        Self::Images,
        Self::Damage,
        Self::Spares,
    ];

    /// Returns the steps that cause it. A step that is listed twice is twice as likely.
    fn steps(self) -> &'static [Step] {
        use Step::*;
        match self {
            Self::Interruptions => &[Replace, Replace],
            Self::Absences => &[
                Absence,
                Absence,
                Absence,
                Absence,
                BareMajority,
                RemovedReturns,
            ],
            Self::Images => &[OldImage, OldImage, OldImage, Decoys, Decoys, RemovedReturns],
            Self::Spares => &[Takeover, Takeover, Takeover],
            Self::Damage => &[Damage, Damage, Damage],
            Self::Upkeep => &[
                Learner, Learner, Move, Move, Mistake, Mistake, Mistake, Stranger, Stranger,
            ],
        }
    }
}

pub(super) struct Plan {
    pub(super) access: Access,
    pub(super) founders: usize,
    /// The number of steps.
    pub(super) length: usize,
    /// Each step is drawn from these.
    pub(super) steps: Vec<Step>,
    pub(super) interrupts_changes: bool,
    pub(super) ends_in_recovery: bool,
    pub(super) compacts: bool,
    pub(super) sync_time: Duration,
    pub(super) round_trip: Duration,
}

pub(super) fn one_of<T: Copy>(rng: &mut StdRng, choices: &[T]) -> T {
    *choices.choose(rng).expect("choices")
}

impl Plan {
    pub(super) fn draw(rng: &mut StdRng) -> Self {
        // One kind of trouble is certain, and each other one is rare.
        let main = one_of(rng, &Trouble::ALL);
        let mut troubles = Trouble::ALL.to_vec();
        troubles.retain(|trouble| *trouble == main || rng.random_ratio(1, 6));

        let mut steps = vec![Step::Change; 4];
        steps.extend(troubles.iter().flat_map(|trouble| trouble.steps()));
        let compacts = rng.random_ratio(1, 4);
        if compacts {
            steps.push(Step::Compaction);
        }

        // Only the image of a sole voter can lead by itself.
        let founders = match main {
            Trouble::Images => one_of(rng, &[1, 1, 1, 2, 3]),
            Trouble::Spares => one_of(rng, &[2, 3, 3, 3, 5]),
            _ => one_of(rng, &[1, 1, 2, 3, 3, 3, 5]),
        };

        Self {
            access: one_of(rng, &[Access::Open, Access::Closed]),
            founders,
            length: rng.random_range(4..=7),
            steps,
            interrupts_changes: troubles.contains(&Trouble::Interruptions),
            ends_in_recovery: rng.random(),
            compacts,
            sync_time: Duration::from_millis(one_of(rng, &[0, 1, 5, 25])),
            round_trip: Duration::from_millis(one_of(rng, &[0, 0, 4, 20])),
        }
    }

    pub(super) fn has_images(&self) -> bool {
        self.steps.contains(&Step::OldImage)
    }

    pub(super) fn settings(&self) -> Vec<&'static str> {
        let log_retain = if self.compacts { "0" } else { "64MiB" };
        let settings = [
            ["--log-retain", log_retain],
            ["--log-segment", "2MiB"],
            FAST_ELECTIONS,
        ];
        settings.concat()
    }

    /// Sets the speed of the disks and links of all machines that exist now.
    pub(super) fn apply_conditions(&self, cluster: &Cluster) {
        cluster.set_sync_time(self.sync_time);
        cluster.set_round_trip(self.round_trip);
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let access = match self.access {
            Access::Open => "an open",
            Access::Closed => "a closed",
        };
        write!(
            f,
            "a history of {} steps for {access} cluster of {}; a sync takes {:?}, and a round trip {:?}; \
             interruptions: {}; the steps: {:?}",
            self.length,
            self.founders,
            self.sync_time,
            self.round_trip,
            self.interrupts_changes,
            self.steps,
        )
    }
}
