//! Lets a batch grow while its requests keep arriving.
//!
//! Otherwise the clients that just got their replies miss the next batch, and two groups take turns with half its size.

/// The maximum number of turns of the event loop that a batch waits.
const MAX_TURNS: usize = 8;

/// Lets other tasks run until the number of `waiting` requests stops growing, or is `enough`.
///
/// Each turn is a system call. So a request does not wait if it is alone, and the `last` batch had no more than one.
pub async fn gather(last: usize, waiting: impl Fn() -> usize, enough: usize) {
    let (mut count, mut idle_turns) = (waiting(), 0);
    if count.max(last) <= 1 {
        return;
    }
    for _ in 0..MAX_TURNS {
        // The first turn may only send replies.
        if idle_turns == 2 || count >= enough {
            return;
        }
        tokio::task::yield_now().await;
        let before = std::mem::replace(&mut count, waiting());
        idle_turns += usize::from(count == before);
    }
}
