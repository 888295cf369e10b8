//! Lets the timers of openraft follow the model of time.
//!
//! openraft takes its timeouts once, at the start. But it recomputes each deadline by adding a timeout to an instant
//! whose type the application chooses. Our [`Instant`] multiplies such a timeout by the ratio of the current election
//! timeout to the configured one. So elections, leases and the pauses of a leader without a majority all grow together.
//!
//! For example, the setting is 500 ms, and slow disks have raised the election timeout to 750 ms. When openraft adds its
//! lease of 1 s to an instant, the result is 1.5 s later.
//!
//! The clock itself is the real one. Durations below the election timeout, such as the heartbeat, stay as they are.

use std::{
    ops::{Add, AddAssign, Sub, SubAssign},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use super::Timing;

tokio::task_local! {
    /// The timing of the member to which a task of openraft belongs.
    static TIMING: Option<Arc<Timing>>;
}

/// Runs code of openraft with the timeouts of a member.
pub(crate) fn scope<F: Future>(timing: Arc<Timing>, work: F) -> impl Future<Output = F::Output> {
    TIMING.scope(Some(timing), work)
}

/// Gives a new task the timeouts of the current one.
pub(crate) fn inherit<F: Future>(task: F) -> impl Future<Output = F::Output> {
    TIMING.scope(TIMING.try_with(Clone::clone).ok().flatten(), task)
}

/// Converts a duration that is at least the election timeout. `convert` gets its nanoseconds and the ratio.
fn scale(duration: Duration, convert: impl FnOnce(f64, f64) -> f64) -> Duration {
    let scaled = TIMING.try_with(|timing| {
        let timing = timing
            .as_ref()
            .filter(|timing| duration >= timing.setting)?;

        let ratio = timing.election.load(Relaxed) as f64 / nanos(timing.setting);
        Some(Duration::from_nanos(convert(nanos(duration), ratio) as u64))
    });

    // Short durations stay as they are, and so do all outside a `scope`.
    scaled.ok().flatten().unwrap_or(duration)
}

fn nanos(duration: Duration) -> f64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX) as f64
}

fn stretched(timeout: Duration) -> Duration {
    scale(timeout, |nanos, ratio| nanos * ratio)
}

/// A moment for openraft.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instant(pub(crate) tokio::time::Instant);

impl openraft::Instant for Instant {
    fn now() -> Self {
        Self(tokio::time::Instant::now())
    }

    fn checked_add(&self, timeout: Duration) -> Option<Self> {
        self.0.checked_add(stretched(timeout)).map(Self)
    }

    fn checked_sub(&self, timeout: Duration) -> Option<Self> {
        self.0.checked_sub(stretched(timeout)).map(Self)
    }

    /// openraft compares this age with its configured lease, so it shrinks by the same ratio.
    fn saturating_duration_since(&self, earlier: Self) -> Duration {
        scale(*self - earlier, |nanos, ratio| nanos / ratio)
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, timeout: Duration) -> Self {
        Self(self.0 + stretched(timeout))
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, timeout: Duration) {
        *self = *self + timeout;
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, timeout: Duration) -> Self {
        Self(self.0 - stretched(timeout))
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, timeout: Duration) {
        *self = *self - timeout;
    }
}

impl Sub for Instant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.0.saturating_duration_since(earlier.0)
    }
}

#[cfg(test)]
mod tests {
    use openraft::Instant as _;

    use super::*;

    #[tokio::test]
    async fn a_failed_election_stretches_the_lease_but_not_the_heartbeat() {
        let [heartbeat, setting, lease] = [100, 300, 600].map(Duration::from_millis);
        let timing = Arc::new(Timing::new(1, setting));
        for term in [1, 2] {
            timing.voted(term, 1, false);
        }
        let now = Instant::now();
        let task = async move {
            assert_eq!(now + heartbeat - now, heartbeat);
            assert_eq!(now + lease - now, 2 * lease);
            assert_eq!((now + lease).saturating_duration_since(now), lease);
        };
        let spawning = async { tokio::spawn(inherit(task)).await };
        scope(timing, spawning).await.unwrap();
        assert_eq!(now + lease - now, lease);
    }
}
