//! Writes the keys of a copy or a move, and reports how that has ended.
//!
//! The cluster renames each key of a move, so its contents need not be read.

use common::{
    protocol::Retention,
    types::{Entry, KeyName},
};

use super::{
    Job,
    route::Side,
    source::{self, Event, Left},
    survey::{self, Survey},
};
use crate::{
    commands::{
        selection::Scope,
        undo::offer::{Offer, Written},
    },
    formats::Item,
    operations::transfer::{
        Action, Change, Guard, OnConflict, Outcome, Rules, Writer, place::Unit,
    },
    output::{Failure, Hint},
    system::signals::Signals,
};

struct Transfer<'a> {
    job: &'a Job<'a>,
    survey: &'a Survey,
    writer: Writer<'a>,
    /// The number of keys that the user has asked to skip.
    skipped: u64,
    /// The keys that the destination has refused for their size.
    too_large: Left,
    /// The keys that other clients have kept from moving. No option excuses them.
    missed: Left,
}

pub(super) async fn run(job: &Job<'_>, survey: &Survey) -> Result<(), Failure> {
    let output = job.output();
    let mut signals = Signals::listen()?;
    let mut transfer = Transfer {
        job,
        survey,
        writer: Writer::new(job.client, job.destination()),
        skipped: 0,
        too_large: Left::default(),
        missed: Left::default(),
    };

    let pause = transfer.writer.pause();
    let ended = tokio::select! {
        ended = transfer.write_all() => ended.map(|()| None),
        caught = pause.after(signals.next()) => Ok(Some(caught)),
    };
    job.bar.finish_and_clear();

    // If a draft stays, the description of the transfer names it.
    tokio::select! {
        _ = transfer.writer.discard_draft(&job.impatient) => {}
        _ = signals.next() => {}
    }

    if let Ok(None) = ended {
        job.confirm(transfer.writer.progress(), transfer.skipped)?;
    }
    let offer = transfer.offer();

    let caught = ended.map_err(|failure| transfer.explain(failure, offer.as_ref()))?;
    if caught.is_some() {
        let (done, next) = (transfer.describe(), transfer.resumption());
        output.note(format!("interrupted: {done}; {next}"));
    }
    if let Some(offer) = offer {
        offer.print(output);
    }
    caught.map_or(Ok(()), |caught| Err(caught.into()))
}

impl Transfer<'_> {
    /// Writes all keys. Fails if one is left out or behind, unless the user has allowed that.
    async fn write_all(&mut self) -> Result<(), Failure> {
        let job = self.job;
        let take = async |event| {
            match event {
                Event::Batch(batch) => job.patiently(self.write(batch)).await?,
                Event::Abandoned => job.patiently(self.writer.abandon_key()).await?,
            }
            job.bar
                .set_position(self.writer.progress().written + self.skipped);
            Ok(())
        };
        let unfit = source::read(job, job.is_move(), take).await?;
        for left in [unfit, std::mem::take(&mut self.too_large)] {
            self.skipped += left.count();
            left.excuse(job)?;
        }

        // A move leaves its source empty, so a key that was created there in the meantime is left behind.
        if job.is_move() && job.route.is_prefix {
            let is_new = |entry: &Entry| {
                entry.create_revision > self.survey.revision
                    && !job.route.is_at_destination(&entry.key)
            };
            let created = survey::keys_where(&job.route.from, is_new, job);
            for key in job.patiently(created).await? {
                let reason = "another client has created it during the move";
                self.missed.add(&key, reason, job);
            }
        }
        std::mem::take(&mut self.missed).require_none()
    }

    async fn write(&mut self, batch: Vec<Item>) -> Result<(), Failure> {
        let (job, on_conflict) = (self.job, self.job.args.on_conflict);
        let rules = Rules {
            skips_conflicts: on_conflict != OnConflict::Fail,
            skips_too_large: job.args.skip_unfit,
            ..Rules::default()
        };
        let changes = Vec::from_iter(batch.into_iter().map(|item| self.change(item)));
        let report = self.writer.write(changes, rules).await;

        for (Change { item, .. }, outcome) in &report.outcomes {
            let mut miss = |reason| self.missed.add(&job.route.old_key(&item.key), reason, job);
            match (outcome, on_conflict) {
                (Outcome::Conflict, OnConflict::Fail) => {
                    return Err(survey::conflict(&item.key, &job.route));
                }
                (Outcome::Conflict, OnConflict::Skip) => self.skipped += 1,
                (Outcome::Conflict, OnConflict::Overwrite) => {
                    miss("another client has written its new name in the meantime");
                }
                (Outcome::SourceChanged, _) => miss("other clients keep changing it"),
                (Outcome::TooLarge(_), _) => {
                    let key = job.route.old_key(&item.key);
                    self.too_large
                        .add(&key, "it is too large for the destination", job);
                }
                _ => {}
            }
        }

        report.result(Unit::Key)
    }

    fn change(&self, item: Item) -> Change {
        let (route, on_conflict) = (&self.job.route, self.job.args.on_conflict);
        if !self.job.is_move() {
            return Change::write(item, on_conflict);
        }

        // A move never overwrites what another client has written since it began.
        let guard = match on_conflict {
            OnConflict::Overwrite => Guard::NotAfter(self.survey.revision),
            OnConflict::Skip | OnConflict::Fail => Guard::ABSENT,
        };
        let source = KeyName::new(&route.from.namespace, route.old_key(&item.key));
        Change::new(item, Action::Rename(source), guard)
    }

    /// Returns how to revert the writes.
    fn offer(&self) -> Option<Offer> {
        let (job, route) = (self.job, &self.job.route);

        // The undo of either side moves keys back. Only that of the destination also restores what they overwrote.
        let way_back = self.survey.way_back.as_ref();
        let needs_source = job.is_move()
            && job.args.on_conflict != OnConflict::Overwrite
            && !route.is_within_namespace()
            && way_back.is_some_and(|way_back| way_back.retention == Retention::NoHistory);
        let (Side { namespace, name }, way_back) = match needs_source {
            true => (&route.from, None),
            false => (&route.to, way_back),
        };

        let scope = match route.is_prefix {
            true => Scope::new(namespace, None, Some(name)),
            false => Scope::new(namespace, Some(name), None),
        };
        let written = Written::within(scope, self.writer.progress())?;
        Some(written.offer(way_back, job.invocation.program()))
    }

    /// Returns a clause such as "moved 12 keys, skipped 3".
    fn describe(&self) -> String {
        self.writer
            .describe(self.job.verb.past(), self.skipped, None)
    }

    /// Returns how to continue after an interruption.
    fn resumption(&self) -> String {
        let (job, verb) = (self.job, self.job.verb.noun());
        let meets_own_keys = !job.is_move() || job.route.contains_destination();
        match meets_own_keys && job.args.on_conflict == OnConflict::Fail {
            true => format!("{verb} the rest with --on-conflict skip"),
            false => format!("run the same command again to {verb} the rest"),
        }
    }

    /// Adds to a failure what was written before it, and how to revert that.
    fn explain(&self, failure: Failure, offer: Option<&Offer>) -> Failure {
        if !self.writer.has_written() {
            return failure;
        }

        let progress = self.writer.progress();
        let hint = failure.hint().filter(|_| !progress.is_in_doubt());
        let mut lines = vec![hint.unwrap_or_else(|| self.resumption().into())];
        lines.extend(offer.map(|offer| offer.text.clone().into()));
        let message = format!("{}; {}", failure.cause(), self.describe());
        progress
            .retell(&failure, message)
            .with_hint(Hint::lines(lines))
    }
}
