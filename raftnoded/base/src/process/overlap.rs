//! Decides how many batches are in progress at a time.
//!
//! If the members are close, the cores are the limit. One large batch at a time is then twice as fast as two small
//! ones. If they are apart, a batch mostly waits for the network, and the next one should not wait behind it.

use std::time::{Duration, Instant};

use futures::{StreamExt, stream::FuturesUnordered};
use tokio::sync::mpsc::UnboundedReceiver;

/// A round trip has room for one more batch for each such time. That is about the work of a batch.
const SPACING: Duration = Duration::from_micros(500);

/// The most batches of writes in progress.
const MAX_BATCHES: usize = 32;

/// The most rounds in progress. A round may take a connection, or have a large reply.
pub const MAX_ROUNDS: usize = 4;

/// A sample counts for at least this long.
const MEMORY: Duration = Duration::from_secs(10);

/// Returns the number of batches that may be in progress, if a majority is this far away.
pub fn batches(round_trip: Duration) -> usize {
    MAX_BATCHES.min(1 + (round_trip.as_micros() / SPACING.as_micros()) as usize)
}

/// The shortest recent round trip to a member. Unlike a mean, it does not grow with the load.
#[derive(Clone, Copy, Default)]
pub struct RoundTrip {
    /// The start of the current period, and its shortest sample.
    current: Option<(Instant, Duration)>,
    previous: Option<Duration>,
}

impl RoundTrip {
    pub fn record(&mut self, sent: Instant, answered: Instant) {
        let sample = answered - sent;
        match &mut self.current {
            Some((start, least)) if answered - *start < MEMORY => *least = sample.min(*least),
            current => self.previous = current.replace((answered, sample)).map(|it| it.1),
        }
    }

    pub fn get(&self) -> Option<Duration> {
        self.current
            .map(|(_, it)| it.min(self.previous.unwrap_or(it)))
    }
}

/// Serves a queue in rounds, until it is closed. A round takes all requests that are waiting when it begins.
pub async fn serve_rounds<T, F: Future<Output = ()>>(
    mut waiting: UnboundedReceiver<T>,
    batches: impl Fn() -> usize,
    round: impl Fn(Vec<T>) -> F,
) {
    let mut rounds = FuturesUnordered::new();
    loop {
        let (mut requests, most) = (Vec::new(), batches().min(MAX_ROUNDS));
        tokio::select! {
            biased;
            Some(()) = rounds.next() => {}
            count = waiting.recv_many(&mut requests, usize::MAX), if rounds.len() < most => match count {
                0 => return,
                _ => rounds.push(round(requests)),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_overlap_only_while_all_replies_are_slow() {
        let (mut trip, start) = (RoundTrip::default(), Instant::now());
        let mut after = |second, micros| {
            let sent = start + Duration::from_secs(second);
            trip.record(sent, sent + Duration::from_micros(micros));
            batches(trip.get().unwrap())
        };
        assert_eq!([after(0, 100), after(1, 9000), after(11, 9000)], [1; 3]);
        assert_eq!([after(22, 2000), after(23, 100)], [5, 1]);
    }
}
