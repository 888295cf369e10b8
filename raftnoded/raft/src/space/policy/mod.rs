//! Decides which writes a leader accepts, and whether another member should lead. It reads no clock, and takes no lock.
//!
//! A write needs room on the leader and on a majority of the voters. Followers report their [`Level`] with each reply,
//! and full memory counts as a full disk. The rules are:
//!
//! - If the leader is full and a majority has space, it hands leadership over.
//! - Otherwise, if it is full or a majority is, it accepts only writes that free space, such as deletes, and those
//!   whose [`Class`] has an overdraft. They use the disk reserve.
//! - If even its own reserve or that of a majority is nearly used up, it accepts nothing.
//!
//! A disk that hangs does not fail a write; it never returns. Its leader hands over, too, if the others are faster.

#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use raftnoded_base::process::{disk::Level, thresholds::reserve};
use raftnoded_state::state_machine::Class;

/// A disk hangs if one write or sync takes this long.
pub(crate) const HANG_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a leader's memory must be full before another member should lead. With equal limits, the
/// followers become full a moment later.
const MEMORY_GRACE: Duration = Duration::from_secs(2);

/// The pause between two handovers. It doubles, up to the maximum.
const MIN_PAUSE: Duration = Duration::from_secs(10);
const MAX_PAUSE: Duration = Duration::from_secs(300);

/// The measurements for one decision.
#[derive(Clone, Debug)]
pub(crate) struct Readings {
    pub now: Instant,
    pub leads: bool,
    /// A leader that is being removed is no voter.
    pub is_voter: bool,
    pub disk: Level,
    pub memory: Level,
    pub other_voters: Vec<Level>,
    pub disk_hangs: bool,
    /// Whether a majority has stored what this disk still syncs. If all disks are slow, a handover only adds an election.
    pub others_are_faster: bool,
    /// How long a handover may take.
    pub handover_timeout: Duration,
}

/// The state that is kept between decisions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Previous {
    /// When the memory was last seen not to be full.
    had_memory: Instant,
    /// The last attempt since this member was well.
    handover: Option<Handover>,
}

impl Previous {
    pub(crate) fn at_start(now: Instant) -> Self {
        Self {
            had_memory: now,
            handover: None,
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Handover {
    began: Instant,
    /// The time until the next one may begin.
    pause: Duration,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Decision {
    pub accepts: Accepts,
    /// Why a handover should begin now, if one should.
    pub hand_over: Option<HandoverCause>,
    pub next: Previous,
}

/// The writes that a leader accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Accepts {
    #[default]
    All,
    /// Nothing until another member leads.
    HandingOver,
    /// Writes that free space, or that have an overdraft.
    Deletes(Full),
    Nothing(Full),
}

impl Accepts {
    /// Returns why writes are rejected, if they are.
    pub(crate) fn cause(self) -> Option<Full> {
        match self {
            Self::All | Self::HandingOver => None,
            Self::Deletes(full) | Self::Nothing(full) => Some(full),
        }
    }
}

/// The resource that is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Full {
    Disk,
    Memory,
    OtherVoters,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HandoverCause {
    DiskHangs,
    Full,
}

/// The answer to one write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Accept,
    /// Another member is about to lead.
    Retry,
    Reject,
}

/// Decides for the time until the next readings.
pub(crate) fn decide(readings: &Readings, previous: &Previous) -> Decision {
    let now = readings.now;
    let mut next = *previous;
    if readings.memory < Level::Full {
        next.had_memory = now;
    }
    let own = if now - next.had_memory < MEMORY_GRACE {
        readings.disk
    } else {
        readings.disk.max(readings.memory)
    };
    if own < Level::Full && !readings.disk_hangs {
        next.handover = None;
    }
    if !readings.leads {
        return Decision {
            accepts: Accepts::All,
            hand_over: None,
            next,
        };
    }

    let is_due = next
        .handover
        .is_none_or(|last| now - last.began >= last.pause);
    let hand_over = handover_cause(readings, own).filter(|_| is_due);
    if hand_over.is_some() {
        let pause = next
            .handover
            .map_or(MIN_PAUSE, |last| MAX_PAUSE.min(last.pause * 2));
        next.handover = Some(Handover { began: now, pause });
    }
    let is_handing_over = next
        .handover
        .is_some_and(|last| now - last.began < readings.handover_timeout);
    Decision {
        accepts: accepted_writes(readings, own, is_handing_over),
        hand_over,
        next,
    }
}

fn handover_cause(readings: &Readings, own: Level) -> Option<HandoverCause> {
    if readings.disk_hangs && readings.others_are_faster {
        Some(HandoverCause::DiskHangs)
    } else if own >= Level::Full && is_majority_below(Level::Full, readings, own) {
        Some(HandoverCause::Full)
    } else {
        None
    }
}

fn accepted_writes(readings: &Readings, own: Level, is_handing_over: bool) -> Accepts {
    if is_majority_below(Level::Full, readings, own) {
        match own {
            Level::Ok | Level::Low => return Accepts::All,
            // The reserve lasts until the next leader takes over.
            Level::Full if is_handing_over => return Accepts::All,
            Level::Exhausted if is_handing_over => return Accepts::HandingOver,
            Level::Full | Level::Exhausted => {}
        }
    }
    let full = full_part(readings.disk, readings.memory).unwrap_or(Full::OtherVoters);
    if own < Level::Exhausted && is_majority_below(Level::Exhausted, readings, own) {
        Accepts::Deletes(full)
    } else {
        Accepts::Nothing(full)
    }
}

fn is_majority_below(bound: Level, readings: &Readings, own: Level) -> bool {
    let own = readings.is_voter.then_some(&own);
    let voters = readings.other_voters.iter().chain(own);
    let below = voters.clone().filter(|level| **level < bound);
    below.count() > voters.count() / 2
}

/// Returns the full resource of a member, if there is one.
pub(super) fn full_part(disk: Level, memory: Level) -> Option<Full> {
    if disk >= Level::Full {
        Some(Full::Disk)
    } else if memory >= Level::Full {
        Some(Full::Memory)
    } else {
        None
    }
}

/// Judges a write by the last decision, and by the disk as it is now: its level, its free bytes and its reserve.
#[inline]
pub(super) fn judge(
    accepts: Accepts,
    class: Class,
    disk: Level,
    free: u64,
    reserve: u64,
) -> Verdict {
    let has_space = disk < Level::Exhausted;
    let has_overdraft = || {
        let full = reserve::FULL.of(reserve);
        let overdraft = class.overdraft(full - reserve::KEPT.of(reserve));
        class > Class::Data && free >= full.saturating_sub(overdraft)
    };
    match accepts {
        Accepts::All if has_space => Verdict::Accept,
        Accepts::All | Accepts::HandingOver => Verdict::Retry,
        Accepts::Deletes(_) if has_space && has_overdraft() => Verdict::Accept,
        Accepts::Deletes(_) | Accepts::Nothing(_) => Verdict::Reject,
    }
}
