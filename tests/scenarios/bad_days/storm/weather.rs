//! The conditions that all members share: their kind of disk, their network and their name server.

use std::time::Duration;

use rand::{RngExt, rngs::StdRng};
use simulator::Lookup;

use super::plan::one_of;

/// If a sync and a round trip take this long together, each bound doubles.
const STEP: Duration = Duration::from_millis(250);

/// The timeout after which a resolver asks its second server.
const SLOW_LOOKUP: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Weather {
    pub(super) sync_time: Duration,
    /// The longest one between two members.
    pub(super) round_trip: Duration,
    /// Whether some members are nearer to each other.
    pub(super) is_uneven: bool,
    pub(super) lookup: Lookup,
}

impl Weather {
    /// Draws that of a good data center.
    pub(super) fn fair(rng: &mut StdRng) -> Self {
        Self {
            sync_time: Duration::from_millis(one_of(rng, &[0, 1, 1, 5, 25])),
            round_trip: Duration::from_millis(one_of(rng, &[0, 0, 4, 20])),
            is_uneven: false,
            lookup: Lookup::Instant,
        }
    }

    /// Makes one or two of the conditions bad.
    pub(super) fn worsen(mut self, has_host_names: bool, rng: &mut StdRng) -> Self {
        // The limit itself is likely, because it is promised.
        let up_to = |most: u64, rng: &mut StdRng| {
            Duration::from_millis(rng.random_range(50..most * 6 / 5).min(most))
        };
        for _ in 0..rng.random_range(1..=2) {
            match rng.random_range(0..if has_host_names { 4 } else { 2 }) {
                0 => self.sync_time = up_to(1000, rng),
                1 => (self.round_trip, self.is_uneven) = (up_to(500, rng), rng.random_ratio(1, 3)),
                2 => self.lookup = Lookup::Slow(SLOW_LOOKUP),
                _ => self.lookup = Lookup::Failing,
            }
        }
        self
    }

    /// Lets the name server answer. A member that starts or moves needs that.
    pub(super) fn with_name_server(mut self) -> Self {
        if self.lookup == Lookup::Failing {
            self.lookup = Lookup::Instant;
        }
        self
    }

    /// Returns the time that bytes take between two members.
    pub(super) fn delay(self, one: usize, other: usize) -> Duration {
        let nearness = if self.is_uneven {
            [1, 20, 2][(one + other) % 3]
        } else {
            1
        };
        self.round_trip / 2 / nearness
    }

    /// Converts a time that is enough on loopback with fast disks.
    pub(super) fn stretch(self, time: Duration) -> Duration {
        let steps = (self.sync_time + self.round_trip).div_duration_f64(STEP);
        let lookups = if matches!(self.lookup, Lookup::Slow(_)) {
            2.0
        } else {
            0.0
        };
        // Some protocols have only whole seconds.
        Duration::from_secs(time.mul_f64(1.0 + steps + lookups).as_secs())
    }
}
