//! Tells a caller that keeps calling from one that has called once.

use std::time::{Duration, Instant};

/// Calls must go on for this long. A member that joins is unknown to the others for a moment.
const LASTS: Duration = Duration::from_secs(2);

/// Calls have ended after this long without another one. Members check their links more often.
const ENDED: Duration = Duration::from_secs(6);

/// The latest of a series of calls.
pub(super) struct Recurring<T> {
    /// The caller, and the first and the last call of the series.
    latest: Option<(T, Instant, Instant)>,
}

impl<T: Copy> Recurring<T> {
    pub(super) fn new() -> Self {
        Self { latest: None }
    }

    pub(super) fn note(&mut self, caller: T, now: Instant) {
        let series = self.latest.filter(|(_, _, last)| now - *last < ENDED);
        let first = series.map_or(now, |(_, first, _)| first);
        self.latest = Some((caller, first, now));
    }

    /// Returns the latest caller, while the calls go on.
    pub(super) fn get(&self, now: Instant) -> Option<T> {
        let (caller, first, last) = self.latest?;
        (last - first >= LASTS && now - last < ENDED).then_some(caller)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_that_go_on_count() {
        let (mut calls, start) = (Recurring::new(), Instant::now());
        let at = |second| start + Duration::from_secs(second);
        let seen = [0, 1, 2, 20].map(|second| {
            calls.note(second, at(second));
            (calls.get(at(second)), calls.get(at(second) + ENDED))
        });
        let nothing = (None, None);
        assert_eq!(seen, [nothing, nothing, (Some(2), None), nothing]);
    }
}
