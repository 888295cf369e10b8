//! Notices a request that takes long, without a timer for each request.
//!
//! A new timer that is due soon makes tokio wake its own thread, which costs two system calls. So one timer keeps
//! running from request to request.

use std::{
    future::poll_fn,
    pin::Pin,
    task::{Poll, ready},
    time::Duration,
};

use tokio::time::{Instant, Sleep, sleep_until};

/// A timer for requests that follow each other.
pub struct Patience {
    timer: Pin<Box<Sleep>>,
    period: Duration,
}

impl Patience {
    pub fn new(period: Duration) -> Self {
        Self {
            timer: Box::pin(sleep_until(Instant::now())),
            period,
        }
    }

    /// Waits for a request, for at least one period and at most two. Returns `None` if it takes longer.
    pub async fn wait<F: Future>(&mut self, mut request: Pin<&mut F>) -> Option<F::Output> {
        let mut is_late = false;
        poll_fn(|context| {
            if let Poll::Ready(result) = request.as_mut().poll(context) {
                return Poll::Ready(Some(result));
            }
            loop {
                ready!(self.timer.as_mut().poll(context));
                if std::mem::replace(&mut is_late, true) {
                    return Poll::Ready(None);
                }
                self.timer.as_mut().reset(Instant::now() + self.period);
            }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, pin::pin};

    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_gets_between_one_period_and_two() {
        const PERIOD: Duration = Duration::from_millis(100);
        let mut patience = Patience::new(PERIOD);
        for _ in 0..10 {
            assert!(patience.wait(pin!(sleep(PERIOD / 10 * 9))).await.is_some());
        }
        let began = Instant::now();
        assert!(patience.wait(pin!(pending::<()>())).await.is_none());
        assert!((PERIOD..=2 * PERIOD).contains(&began.elapsed()));
    }
}
