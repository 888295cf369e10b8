//! Repeats a slow attempt without giving it up.
//!
//! A late reply may mean a slow link, or a connection that a partition has swallowed. The first needs patience, and the
//! second a new connection. Doing both spares the guess.

use std::{io, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use tokio::time::timeout;

/// Starts another attempt after each `pause`. Returns the first success. Fails when the first attempt does.
pub(super) async fn hedged<T, F: Future<Output = io::Result<T>>>(
    pause: Duration,
    attempt: impl Fn() -> F,
) -> io::Result<T> {
    let others = async {
        let mut running = FuturesUnordered::new();
        loop {
            let success = async {
                while let Some(result) = running.next().await {
                    if let Ok(value) = result {
                        return value;
                    }
                }
                std::future::pending().await
            };
            match timeout(pause, success).await {
                Ok(value) => return value,
                Err(_) => running.push(attempt()),
            }
        }
    };
    tokio::select! {
        biased;
        result = attempt() => result,
        value = others => Ok(value),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::time::sleep;

    use super::*;

    /// Returns the attempt that wins. Each has its duration in seconds, and whether it succeeds.
    async fn winner(attempts: &[(u64, bool)]) -> Option<usize> {
        let started = Cell::new(0);
        let attempt = || async {
            let number = started.replace(started.get() + 1);
            let (seconds, succeeds) = attempts[number];
            sleep(Duration::from_secs(seconds)).await;
            succeeds
                .then_some(number)
                .ok_or(io::ErrorKind::TimedOut.into())
        };
        hedged(Duration::from_secs(10), attempt).await.ok()
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_success_counts() {
        assert_eq!(winner(&[(15, true), (15, true)]).await, Some(0));
        assert_eq!(winner(&[(15, true), (0, false)]).await, Some(0));
        assert_eq!(
            winner(&[(99, false), (99, false), (1, true)]).await,
            Some(2)
        );
        assert_eq!(winner(&[(1, false)]).await, None);
    }
}
