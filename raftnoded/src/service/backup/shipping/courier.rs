//! Gets a request to the storage through any member that can reach it.
//!
//! The member that has last succeeded goes first. If it fails or is late, all members try at once, and the first success
//! counts. Two equal uploads do no harm. A late attempt is not cancelled, because the storage may only be slow. But it
//! gets company, because a request can be lost without any error.

use std::{collections::BTreeSet, time::Duration};

use common::{protocol::Shipped, types::NodeId};
use futures::{StreamExt, stream::FuturesUnordered};
use tokio::time::{Instant, sleep};

/// The shortest and the longest wait for an attempt, before further ones begin. An upload starts 10 seconds after the
/// last one, and must end within 15.
const MIN_PATIENCE: Duration = Duration::from_secs(2);
const MAX_PATIENCE: Duration = Duration::from_secs(4);

/// The longest wait while the log is behind anyway. Further uploads would only compete for the bandwidth then.
const LONG_PATIENCE: Duration = Duration::from_secs(30);

/// Delivers one kind of request.
pub(super) struct Courier {
    /// The member that has last succeeded.
    preferred: NodeId,
    /// Twice the time that it has taken.
    patience: Duration,
    /// Whether more requests wait than the storage takes.
    pub(super) has_backlog: bool,
}

impl Courier {
    pub(super) fn new(own: NodeId) -> Self {
        Self {
            preferred: own,
            patience: MIN_PATIENCE,
            has_backlog: false,
        }
    }

    /// Returns the first success of a member. Without one, it returns a finding about the storage or the log, and
    /// otherwise the first error.
    pub(super) async fn deliver<F: Future<Output = Result<Shipped, String>>>(
        &mut self,
        members: &[NodeId],
        attempt: impl Fn(NodeId) -> F,
    ) -> Result<Shipped, String> {
        let start = |member: NodeId| {
            let (began, running) = (Instant::now(), attempt(member));
            async move { (member, running.await, began.elapsed()) }
        };
        if !members.contains(&self.preferred) {
            self.preferred = *members.first().ok_or("the cluster has no members")?;
        }

        // The first attempt of each member runs to its end. Repeated ones are replaced in each round.
        let mut firsts = FuturesUnordered::from_iter([start(self.preferred)]);
        let mut repeats = FuturesUnordered::new();
        let mut untried = BTreeSet::from_iter(members.iter().copied());
        untried.remove(&self.preferred);

        let mut failures = Failures::default();
        let began = Instant::now();
        let mut patience = match self.has_backlog {
            true => self.patience,
            false => self.patience.min(MAX_PATIENCE),
        };
        let mut round = std::pin::pin!(sleep(patience));
        loop {
            let ended = tokio::select! {
                biased;
                Some(ended) = firsts.next() => Some(ended),
                Some(ended) = repeats.next() => Some(ended),
                () = &mut round => None,
            };

            match ended {
                Some((
                    member,
                    Ok(done @ (Shipped::Listed { .. } | Shipped::Uploaded { .. })),
                    took,
                )) => {
                    self.preferred = member;
                    self.patience = (2 * took).clamp(MIN_PATIENCE, LONG_PATIENCE);
                    return Ok(done);
                }
                Some((_, failed, _)) => {
                    failures.note(failed);
                    if untried.is_empty() && firsts.is_empty() {
                        return failures.verdict();
                    }
                    if untried.is_empty() {
                        continue;
                    }
                }
                // A member that hangs must not hold back what another one has found.
                None if untried.is_empty() && failures.is_final(began.elapsed()) => {
                    return failures.verdict();
                }
                None => {
                    let tried = members.iter().filter(|it| !untried.contains(it));
                    repeats = tried.map(|member| start(*member)).collect();
                    patience = LONG_PATIENCE.min(patience + MIN_PATIENCE);
                }
            }

            firsts.extend(std::mem::take(&mut untried).into_iter().map(start));
            round.as_mut().reset(Instant::now() + patience);
        }
    }
}

/// The attempts that have not succeeded.
#[derive(Default)]
struct Failures {
    /// [`Shipped::Purged`] or [`Shipped::NoBase`].
    finding: Option<Shipped>,
    error: Option<String>,
}

impl Failures {
    fn note(&mut self, failed: Result<Shipped, String>) {
        match failed {
            // A member that reports purged entries has found the base, so it sees the right storage.
            Ok(_) if self.finding == Some(Shipped::Purged) => {}
            Ok(finding) => self.finding = Some(finding),
            Err(error) => drop(self.error.get_or_insert(error)),
        }
    }

    /// Returns whether the finding stands after this long, although some members have not replied.
    fn is_final(&self, waited: Duration) -> bool {
        match self.finding {
            // An empty mount point replies at once, and the real share may be slow.
            Some(Shipped::NoBase) => waited >= LONG_PATIENCE,
            Some(_) => true,
            None => false,
        }
    }

    fn verdict(self) -> Result<Shipped, String> {
        self.finding.ok_or(self.error.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    const NEVER: u64 = 100_000;

    type Reply = (u64, Result<Shipped, String>);

    fn stored(seconds: u64) -> Reply {
        let (last, age) = (7, Duration::ZERO);
        (seconds, Ok(Shipped::Uploaded { last, age }))
    }

    fn refused() -> Reply {
        (0, Err("refused".to_owned()))
    }

    /// Delivers a request among members whose attempts give these replies after some seconds. The last reply of each
    /// repeats. Returns the seconds and the result, and the number of attempts.
    async fn deliver(courier: &mut Courier, replies: &[&[Reply]]) -> (Reply, usize) {
        let (began, counts) = (Instant::now(), RefCell::new(vec![0; replies.len()]));
        let members = Vec::from_iter(0..replies.len() as u64);
        let result = courier.deliver(&members, |member| {
            let (replies, count) = (
                replies[member as usize],
                &mut counts.borrow_mut()[member as usize],
            );
            let (seconds, result) = replies[(*count).min(replies.len() - 1)].clone();
            *count += 1;
            async move {
                sleep(Duration::from_secs(seconds)).await;
                result
            }
        });
        let result = result.await;
        let attempts = counts.borrow().iter().sum();
        ((began.elapsed().as_secs(), result), attempts)
    }

    #[tokio::test(start_paused = true)]
    async fn another_member_takes_over_and_then_goes_first() {
        for (own, seconds) in [
            (refused(), 0),
            (stored(NEVER), 2),
            ((0, Ok(Shipped::NoBase)), 0),
        ] {
            let courier = &mut Courier::new(0);
            let replies: [&[Reply]; 3] = [&[own], &[stored(NEVER)], &[stored(0)]];
            assert_eq!(deliver(courier, &replies).await.0, stored(seconds));
            assert_eq!(deliver(courier, &replies).await, (stored(0), 1));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_request_is_repeated_and_a_slow_one_completes() {
        let courier = &mut Courier::new(0);
        let lost = [stored(NEVER), stored(0)];
        assert_eq!(deliver(courier, &[&lost]).await, (stored(2), 2));

        assert_eq!(deliver(courier, &[&[stored(12)]]).await.0, stored(12));
        courier.has_backlog = true;
        assert_eq!(deliver(courier, &[&[stored(12)]]).await, (stored(12), 1));

        // A slow upload in the past does not delay the next one.
        courier.has_backlog = false;
        assert_eq!(deliver(courier, &[&lost]).await.0, stored(4));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_share_wins_against_an_empty_mount_point() {
        let replies: [&[Reply]; 2] = [&[(0, Ok(Shipped::NoBase))], &[stored(9)]];
        assert_eq!(deliver(&mut Courier::new(0), &replies).await.0, stored(9));
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_needs_all_members_and_a_finding_waits_for_none_that_hangs() {
        let courier = &mut Courier::new(0);
        let all_refused = deliver(courier, &[&[refused()], &[refused()]]).await;
        assert_eq!(all_refused, (refused(), 2));

        let (purged, no_base) = ((0, Ok(Shipped::Purged)), (1, Ok(Shipped::NoBase)));
        let replies: [&[Reply]; 3] = [&[purged], &[no_base], &[stored(NEVER)]];
        assert_eq!(deliver(courier, &replies).await.0, (2, Ok(Shipped::Purged)));
    }
}
