//! Lets many requests of one task share a timer.
//!
//! Nearly every request ends long before its deadline, so a dedicated timer is started and stopped for nothing. A task
//! that runs many requests polls each through [`hosting`], which tells it when to poll that request again.

use std::{
    cell::Cell,
    future::poll_fn,
    task::{Poll, Waker},
    time::Instant,
};

use tokio::time;

/// The request that is being polled.
#[derive(Clone, Copy)]
struct Hosted {
    /// Identifies its waker. The host cannot poll a future that has another one.
    waker: *const (),
    /// The earliest deadline for which it waits.
    due: Option<Instant>,
}

thread_local! {
    static HOSTED: Cell<Option<Hosted>> = const { Cell::new(None) };
}

/// Runs `poll`, which polls a request with `waker` and must not panic. Returns its result, and the time at which the
/// caller must poll the request again.
#[inline]
pub fn hosting<T>(waker: &Waker, poll: impl FnOnce() -> T) -> (T, Option<Instant>) {
    let (waker, due) = (waker.data(), None);
    let outer = HOSTED.replace(Some(Hosted { waker, due }));
    let result = poll();
    (result, HOSTED.replace(outer).and_then(|it| it.due))
}

/// Waits until a deadline has passed. It uses the timer of the host, if there is one.
pub fn passed(deadline: Instant) -> impl Future<Output = ()> + Unpin {
    let mut own_timer = None;
    poll_fn(move |context| match HOSTED.get() {
        Some(Hosted { waker, due }) if waker == context.waker().data() => {
            if time::Instant::now() >= deadline.into() {
                return Poll::Ready(());
            }
            let due = Some(due.map_or(deadline, |due| due.min(deadline)));
            HOSTED.set(Some(Hosted { waker, due }));
            Poll::Pending
        }
        _ => own_timer
            .get_or_insert_with(|| Box::pin(time::sleep_until(deadline.into())))
            .as_mut()
            .poll(context),
    })
}

#[cfg(test)]
mod tests {
    use std::{task::Context, time::Duration};

    use futures::{FutureExt, StreamExt, future::join, stream::FuturesUnordered};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn host(request: &mut (impl Future + Unpin)) -> (bool, Option<Instant>) {
        let waker = Waker::noop();
        hosting(waker, || {
            let context = &mut Context::from_waker(waker);
            request.poll_unpin(context).is_ready()
        })
    }

    #[tokio::test(start_paused = true)]
    async fn the_host_learns_each_deadline_in_turn() {
        let [first, second] = [1, 2].map(|it| time::Instant::now().into_std() + it * SECOND);
        let mut request = join(passed(second), passed(first));
        for expected in [(false, Some(first)), (false, Some(second)), (true, None)] {
            assert_eq!(host(&mut request), expected);
            time::advance(SECOND).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_future_with_another_waker_has_its_own_timer() {
        let deadline = time::Instant::now().into_std() + SECOND;
        let mut nested = FuturesUnordered::from_iter([passed(deadline)]);
        assert_eq!(host(&mut nested.next()), (false, None));
        nested.next().await;
        assert!(time::Instant::now() >= deadline.into());
    }
}
