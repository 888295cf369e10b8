//! Plans the moves of `raftctl mv`, and reads a key again if another client has changed it.
//!
//! The cluster renames each key, so its contents need not be read.

use bytes::Bytes;
use common::types::{KeyName, Revision, WatchTarget};

use super::{
    Job,
    source::{self, Event, Left},
    survey,
};
use crate::{
    formats::Item,
    operations::transfer::{
        Action, Change, Guard, OnConflict, Outcome, Rules, Writer, expiry::Expiries, place::Unit,
    },
    output::Failure,
};

/// How often a key is read again because another client has changed it.
const ATTEMPTS: u32 = 5;

pub(super) struct Mover<'a, 'w> {
    pub(super) job: &'a Job<'a>,
    pub(super) writer: &'a mut Writer<'w>,
    pub(super) left: &'a Left,
    /// The number of keys whose new name exists.
    pub(super) skipped: &'a mut u64,
    /// It is `None` if the move needs no note on the TTLs that it overwrites.
    pub(super) expiries: &'a mut Option<Expiries<'w>>,
    /// A later write to the destination is never overwritten.
    pub(super) began: Revision,
    /// The keys of the source that must be read again.
    pub(super) changed: Vec<Bytes>,
}

impl Mover<'_, '_> {
    /// Moves all keys.
    pub(super) async fn run(&mut self) -> Result<(), Failure> {
        let (job, left) = (self.job, self.left);
        let take = async |event| {
            self.take(event).await?;
            self.read_again().await
        };
        source::read(job, &[job.route.source()], true, left, take)
            .await
            .map(drop)
    }

    /// Moves the keys that have changed since they were read.
    async fn read_again(&mut self) -> Result<(), Failure> {
        let (job, left) = (self.job, self.left);
        for _ in 0..ATTEMPTS {
            if self.changed.is_empty() {
                break;
            }
            self.changed.sort();
            let keys = Vec::from_iter(self.changed.drain(..).map(WatchTarget::Key));
            let take = async |event| self.take(event).await;
            source::read(job, &keys, true, left, take).await?;
        }

        for key in self.changed.drain(..) {
            left.add(&key, "other clients keep changing it", job);
        }
        Ok(())
    }

    async fn take(&mut self, event: Event) -> Result<(), Failure> {
        let job = self.job;
        if let Event::Batch(batch) = event {
            job.patiently(self.move_batch(batch)).await?;
        }

        job.bar
            .set_position(self.writer.progress().written + *self.skipped);
        Ok(())
    }

    async fn move_batch(&mut self, batch: Vec<Item>) -> Result<(), Failure> {
        if let Some(expiries) = self.expiries.as_mut() {
            expiries.look_out(&batch).await;
        }

        let (job, on_conflict) = (self.job, self.job.args.on_conflict);
        let rules = Rules {
            skips_conflicts: on_conflict != OnConflict::Fail,
            ..Rules::default()
        };
        let changes = Vec::from_iter(batch.into_iter().map(|item| self.change(item)));
        let report = self.writer.write(changes, rules).await;

        for (Change { item, .. }, outcome) in &report.outcomes {
            let old_key = || job.route.old_key(&item.key);
            match (outcome, on_conflict) {
                (Outcome::Conflict { .. }, OnConflict::Fail) => {
                    return Err(survey::conflict(&item.key, &job.route));
                }
                (Outcome::Conflict { .. }, OnConflict::Skip) => *self.skipped += 1,
                (Outcome::Conflict { .. }, OnConflict::Overwrite) => {
                    let reason = "another client has written its new name during the move";
                    self.left.add(&old_key(), reason, job);
                }
                (Outcome::SourceChanged, _) => self.changed.push(old_key()),
                _ => {}
            }
        }

        report.result(Unit::Key)
    }

    fn change(&self, item: Item) -> Change {
        let route = &self.job.route;
        let source = KeyName::new(&route.from.namespace, route.old_key(&item.key));
        let action = Action::Rename(source);

        let guard = match self.job.args.on_conflict {
            OnConflict::Overwrite => Guard::NotAfter(self.began),
            OnConflict::Skip | OnConflict::Fail => Guard::ABSENT,
        };
        Change {
            item,
            action,
            guard,
        }
    }
}
