//! Why an attempt to catch up has failed, and when the next one may begin.
//!
//! The pause grows with each failure. It ends early if the leader sees that the obstacle may be gone.

use std::time::{Duration, Instant};

use bytesize::ByteSize;
use raftnoded_base::process::thresholds::snapshot;

use super::Outlook;

/// The first pause after an accident, after a refusal, and after a snapshot that was sent in vain.
const SHORT_PAUSE: Duration = Duration::from_millis(250);
const PAUSE: Duration = Duration::from_secs(1);
const LONG_PAUSE: Duration = Duration::from_secs(60);

/// Each further failure multiplies the pause by this, up to the maximum.
const GROWTH: u32 = 4;
const MAX_PAUSE: Duration = Duration::from_secs(300);

/// The pause for a member with too little memory. Only a restart or less data helps, and both end the pause.
const MEMORY_PAUSE: Duration = Duration::from_secs(3600);

/// Fewer broken attempts in a row cause no alarm.
const BREAKS: u32 = 3;

/// The bytes per second that a member receives, and by which the log grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rates {
    pub received: u64,
    pub written: u64,
}

impl Rates {
    pub(super) fn is_slow(&self) -> bool {
        self.received < self.written
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Obstacle {
    /// The member has refused the offer, before any data was sent.
    #[error("it declines the snapshot")]
    Declined,
    #[error("it has refused the snapshot")]
    Refused,
    #[error("the snapshot is too large for its memory")]
    TooLarge,
    #[error("the transfer of its data fails ({0})")]
    Broken(String),
    #[error(
        "it receives {}/s, but clients write {}/s",
        ByteSize(.0.received),
        ByteSize(.0.written)
    )]
    Slow(Rates),
    #[error(
        "the leader has no disk space for the log that it needs ({} so far)",
        ByteSize(*.held)
    )]
    NoDisk { held: u64, write_rate: u64 },
    #[error("the leader has no memory for the data that it needs")]
    NoMemory { write_rate: u64 },
}

impl Obstacle {
    pub(crate) fn remedy(&self) -> &'static str {
        match self {
            Self::Slow(_) => "give it a faster link or disk, or write less",
            Self::NoDisk { .. } => "free some space, or write less",
            Self::NoMemory { .. } => "give the leader more memory, or write less",
            Self::Declined | Self::Refused | Self::TooLarge | Self::Broken(_) => {
                "check its log and the network"
            }
        }
    }

    fn is_refusal(&self) -> bool {
        matches!(self, Self::Declined | Self::Refused | Self::TooLarge)
    }
}

pub(super) struct Setback {
    obstacle: Obstacle,
    /// The costly failures in a row.
    failures: u32,
    since: Instant,
    until: Instant,
    /// The smallest size of the leader's data that has failed, or is about to be tried.
    data_bytes: u64,
}

impl Setback {
    pub(super) fn new(
        obstacle: Obstacle,
        before: Option<Self>,
        had_snapshot: bool,
        data_bytes: u64,
        now: Instant,
    ) -> Self {
        let earlier = before.as_ref().map_or(0, |it| it.failures);
        let same = before.filter(|it| it.obstacle == obstacle);
        let least = same.map_or(u64::MAX, |it| it.data_bytes);
        let grown = |first: Duration| MAX_PAUSE.min(first * GROWTH.saturating_pow(earlier));
        let (pause, failures) = match obstacle {
            Obstacle::Declined => (PAUSE, 0),
            Obstacle::TooLarge => (MEMORY_PAUSE, 0),
            Obstacle::Refused => (grown(PAUSE), earlier + 1),
            Obstacle::Broken(_) => (grown(SHORT_PAUSE), earlier + 1),
            _ if had_snapshot => (grown(LONG_PAUSE), earlier + 1),
            _ => (grown(SHORT_PAUSE), earlier + 1),
        };
        Self {
            obstacle,
            failures,
            since: now,
            until: now + pause,
            data_bytes: data_bytes.min(least),
        }
    }

    pub(super) fn pauses(&self, now: Instant) -> bool {
        now < self.until
    }

    pub(super) fn end_by(&mut self, time: Instant) {
        self.until = self.until.min(time);
    }

    pub(super) fn is_break(&self) -> bool {
        matches!(self.obstacle, Obstacle::Broken(_))
    }

    pub(super) fn is_declined(&self) -> bool {
        self.obstacle == Obstacle::Declined
    }

    /// Shortens the pause if the situation has improved.
    pub(super) fn review(&mut self, leader: &Outlook) {
        if self.obstacle.is_refusal() {
            if leader.data_bytes < self.data_bytes - snapshot::SHRINKAGE.of(self.data_bytes) {
                // A delete that goes on postpones the attempt again.
                (self.data_bytes, self.until) = (leader.data_bytes, leader.now + PAUSE);
            }
            return;
        }
        let has_improved = match self.obstacle {
            Obstacle::Slow(rates) => leader.write_rate < rates.received / 4 * 3,
            Obstacle::NoDisk { held, write_rate } => {
                leader.write_rate <= write_rate / 2 || leader.spare_disk / 2 > held
            }
            Obstacle::NoMemory { write_rate } => leader.write_rate <= write_rate / 2,
            _ => false,
        };
        if has_improved || leader.lacks_majority {
            self.end_by(self.since + PAUSE);
        }
    }

    /// Returns the obstacle, unless it may be an accident, or the member reports it.
    pub(super) fn lasting_obstacle(&self) -> Option<&Obstacle> {
        let is_accident = self.is_break() && self.failures < BREAKS;
        (!is_accident && !self.obstacle.is_refusal()).then_some(&self.obstacle)
    }
}
