//! Sends changes, and splits them until each has an outcome.

use std::{sync::Arc, time::Duration};

use common::{
    Client, Error,
    types::{Entry, Get, Revision},
};

use tokio::{sync::Mutex, time::timeout};

use super::{
    change::{Action, Change, Guard, Outcome, Report, Rules, is_too_large},
    cluster::{Cluster, Destination, Transaction},
    parts::Unfinished,
    progress::Progress,
    transaction::{Builder, get_source},
};
use crate::formats::Item;

/// Writes to one namespace. See [the module](super).
pub(crate) struct Writer<'a, C = Client> {
    pub(super) cluster: &'a C,
    pub(crate) destination: Destination,
    pub(super) progress: Progress,
    /// The key whose further parts follow.
    pub(super) unfinished: Option<Unfinished>,
    /// It is locked while a change is on its way.
    in_flight: Arc<Mutex<()>>,
}

/// Stops a writer between two requests. So the outcome of each is known, and an undo can name it.
pub(crate) struct Pause(Arc<Mutex<()>>);

impl Pause {
    /// A user who has pressed Ctrl-C does not wait longer for a reply.
    const PATIENCE: Duration = Duration::from_secs(2);

    /// Waits for an event, and then for the reply to the request that is on its way. The caller drops the writing then.
    pub(crate) async fn after<T>(self, event: impl Future<Output = T>) -> T {
        let event = event.await;
        // The lock is fair, so the writer starts no further request.
        let _ = timeout(Self::PATIENCE, self.0.lock()).await;
        event
    }
}

/// What follows from one attempt to write some changes.
pub(super) enum Attempt {
    /// They all have this outcome.
    Settled(Outcome),
    /// A comparison has failed.
    Contested,
    /// They need smaller transactions.
    Split,
}

impl<'a, C: Cluster> Writer<'a, C> {
    pub(crate) fn new(cluster: &'a C, destination: Destination) -> Self {
        Self {
            cluster,
            destination,
            progress: Progress::default(),
            unfinished: None,
            in_flight: Arc::default(),
        }
    }

    pub(crate) fn pause(&self) -> Pause {
        Pause(self.in_flight.clone())
    }

    pub(crate) fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Returns whether the writer may have changed something.
    pub(crate) fn has_written(&self) -> bool {
        let progress = &self.progress;
        progress.written + progress.deleted > 0
            || progress.is_in_doubt()
            || self.remains().is_some()
    }

    pub(super) fn builder(&self) -> Builder<'_> {
        Builder {
            destination: &self.destination,
        }
    }

    /// Makes changes in their order, with as few transactions as possible. No key may come twice.
    pub(crate) async fn write(&mut self, changes: Vec<Change>, rules: Rules) -> Report {
        let mut report = Report::default();
        let mut waiting = vec![changes];

        let mut goes_on = true;
        while goes_on && let Some(group) = waiting.pop() {
            let Some(last_line) = group.last().map(|change| change.item.line) else {
                continue;
            };

            let rest = self.advance(group, rules, &mut report).await;
            goes_on = rest.is_some();
            match rest {
                // A collection is stored with its last part.
                Some(rest) if rest.is_empty() && !self.has_draft() => {
                    self.progress.line = last_line
                }
                // The first group is pushed last, so that the keys stay in order.
                Some(rest) => waiting.extend(rest.into_iter().rev()),
                None => {}
            }
        }

        report.add(waiting.into_iter().rev().flatten(), &Outcome::Unsent);
        report
    }

    /// Makes changes of values in one transaction. Returns false if a guard fails.
    pub(crate) async fn write_together(&mut self, changes: &[Change]) -> Result<bool, Error> {
        let attempt = self.send_whole(changes).await?;
        Ok(matches!(attempt, Attempt::Settled(_)))
    }

    /// Sends the write of an item with a guard that never holds. So the cluster checks it, and stores nothing.
    pub(crate) async fn rehearse(&mut self, item: Item) -> Result<(), Error> {
        let change = Change {
            item,
            action: Action::Write,
            guard: Guard::Is(Revision::MAX),
        };
        self.write_together(&[change]).await.map(drop)
    }

    /// Makes one attempt with a group of changes. Returns the groups that are left of it, or `None` to stop.
    async fn advance(
        &mut self,
        group: Vec<Change>,
        rules: Rules,
        report: &mut Report,
    ) -> Option<Vec<Vec<Change>>> {
        let attempt = match &group[..] {
            [only] if self.needs_parts(only) => self.write_part(only, rules).await,
            [_] => self.send_whole(&group).await,
            _ if group.iter().all(|change| self.may_join(change)) => self.send_whole(&group).await,
            _ => Ok(Attempt::Split),
        };

        match attempt {
            Ok(Attempt::Settled(outcome)) => settle(group, &outcome, rules, report),
            Ok(Attempt::Split) => Some(halves(group)),
            Ok(Attempt::Contested) => self.sort_out(group, rules, report).await,
            Err(error) if is_too_large(&error) => self.shrink(group, error, rules, report).await,
            Err(error) => stop(group, error, report),
        }
    }

    /// Returns whether a change can share a transaction with others.
    fn may_join(&self, change: &Change) -> bool {
        let is_part_for_etcd = self.destination.is_etcd && change.item.is_part();
        !self.needs_parts(change) && !is_part_for_etcd
    }

    /// Finds a smaller form for a group that is too large, or gives its only key up.
    async fn shrink(
        &mut self,
        mut group: Vec<Change>,
        error: Error,
        rules: Rules,
        report: &mut Report,
    ) -> Option<Vec<Vec<Change>>> {
        let [only] = &group[..] else {
            return Some(halves(group));
        };

        let exceeds_limit = matches!(error, Error::TooLarge { .. });
        if rules.splits_binary && exceeds_limit && only.item.is_long_binary() {
            let blocks = only.item.to_bitmap().into_iter();
            let change = |item| {
                vec![Change {
                    item,
                    ..only.clone()
                }]
            };
            return Some(blocks.map(change).collect());
        }

        if !rules.skips_too_large {
            return stop(group, error, report);
        }
        if let Err(error) = self.give_up(only).await {
            return stop(group, error, report);
        }
        report.add(group.pop(), &Outcome::TooLarge(error));
        Some(Vec::new())
    }

    /// Takes the keys that have made a comparison fail out of a group.
    async fn sort_out(
        &mut self,
        group: Vec<Change>,
        rules: Rules,
        report: &mut Report,
    ) -> Option<Vec<Vec<Change>>> {
        let obstacles = match self.find_obstacles(&group).await {
            Ok(obstacles) => obstacles,
            Err(error) => return stop(group, error, report),
        };

        // Smaller groups are less likely to meet a busy key. They also find a cause that keeps coming and going.
        let is_busy = obstacles.iter().all(Option::is_none);

        let (mut rest, mut stops) = (Vec::new(), false);
        for (change, obstacle) in group.into_iter().zip(obstacles) {
            match obstacle {
                Some(outcome) => {
                    stops |= rules.stop_at(&outcome);
                    report.add([change], &outcome);
                }
                None => rest.push(change),
            }
        }

        if stops {
            report.add(rest, &Outcome::Unsent);
            return None;
        }
        Some(match rest.len() {
            0 => Vec::new(),
            _ if is_busy => halves(rest),
            _ => vec![rest],
        })
    }

    /// Returns why each change cannot be made now, after a comparison has failed. A single change always has a reason.
    pub(super) async fn find_obstacles(
        &self,
        group: &[Change],
    ) -> Result<Vec<Option<Outcome>>, Error> {
        let targets = group
            .iter()
            .map(|change| self.builder().get(&change.item.key));
        let conflict = |at: usize, found: Option<&Entry>| {
            (!group[at].guard.holds(found)).then_some(Outcome::Conflict)
        };
        let mut obstacles = self.read_each(targets.collect(), conflict).await?;

        // A batch has only moves, or none.
        let sources = Vec::from_iter(group.iter().filter_map(get_source));
        let gone = self.read_each(sources, |_, found| found.is_none()).await?;
        for (obstacle, is_gone) in obstacles.iter_mut().zip(gone) {
            if is_gone {
                *obstacle = Some(Outcome::SourceGone);
            }
        }

        // The cause is gone again, but it was there.
        if let ([only], [obstacle]) = (group, &mut obstacles[..]) {
            obstacle.get_or_insert(match only.source() {
                Some(_) => Outcome::SourceChanged,
                None => Outcome::Conflict,
            });
        }
        Ok(obstacles)
    }

    /// Reads keys, and keeps only what `judge` makes of each. All their values might not fit into memory.
    pub(super) async fn read_each<T>(
        &self,
        keys: Vec<Get>,
        judge: impl Fn(usize, Option<&Entry>) -> T,
    ) -> Result<Vec<T>, Error> {
        let mut judged = Vec::with_capacity(keys.len());
        while judged.len() < keys.len() {
            for entry in self
                .cluster
                .read_first(keys[judged.len()..].to_vec())
                .await?
            {
                judged.push(judge(judged.len(), entry.as_ref()));
            }
        }
        Ok(judged)
    }

    /// Sends one transaction with changes that each have their whole key.
    async fn send_whole(&mut self, changes: &[Change]) -> Result<Attempt, Error> {
        let transaction = self.builder().whole(changes);
        self.commit(transaction, changes).await
    }

    /// Sends the transaction that makes some changes, and counts them.
    pub(super) async fn commit(
        &mut self,
        transaction: Transaction,
        changes: &[Change],
    ) -> Result<Attempt, Error> {
        let cluster = self.cluster;
        let destination = self.destination.clone();
        let request = cluster.commit(transaction, &destination);
        let Some(committed) = self.with_doubt(changes, request).await? else {
            return Ok(Attempt::Contested);
        };

        let refused = committed.refusals().count();
        self.progress.count(changes, refused, committed.revision);
        self.progress.created_namespace |= committed.has_created_namespace();
        if let Some(error) = committed.refusals().next() {
            return Err(error);
        }
        Ok(Attempt::Settled(Outcome::Done))
    }

    /// Awaits a request that makes some changes, or returns `None`. Until its reply, they count as in doubt.
    pub(super) async fn with_doubt<T>(
        &mut self,
        changes: &[Change],
        request: impl Future<Output = Result<Option<T>, Error>>,
    ) -> Result<Option<T>, Error> {
        let _in_flight = self.in_flight.lock().await;
        let touched_before = self.progress.touched.clone();
        self.progress.touched.add(changes);
        self.progress.begin_doubt(changes);

        let reply = request.await;
        match &reply {
            Err(Error::OutcomeUnknown { .. }) => {}
            Ok(Some(_)) => self.progress.doubt = None,
            // Keys that were skipped or refused must not widen the undo.
            Ok(None) | Err(_) => {
                (self.progress.doubt, self.progress.touched) = (None, touched_before)
            }
        }
        reply
    }
}

/// Gives all changes of a group one outcome.
fn settle(
    group: Vec<Change>,
    outcome: &Outcome,
    rules: Rules,
    report: &mut Report,
) -> Option<Vec<Vec<Change>>> {
    report.add(group, outcome);
    (!rules.stop_at(outcome)).then(Vec::new)
}

/// Ends a batch with the error of a group.
fn stop(group: Vec<Change>, error: Error, report: &mut Report) -> Option<Vec<Vec<Change>>> {
    report.add(group, &Outcome::Failed);
    report.error = Some(error);
    None
}

fn halves(mut group: Vec<Change>) -> Vec<Vec<Change>> {
    let second_half = group.split_off(group.len().div_ceil(2));
    vec![group, second_half]
}
