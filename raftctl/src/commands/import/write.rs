//! Passes the batches of an import to the writer, and says how far it has come.
//!
//! Each batch is written before the next one. So nothing after an error is stored.

use common::Client;

use super::{
    Args, Invocation,
    lists::Lists,
    preview,
    settings::{self, Created},
    source::Reader,
};
use crate::{
    formats::{Item, read::excerpt},
    operations::transfer::{
        Action, Change, Guard, OnConflict, Outcome, Rules, Writer, note_silence, place::Unit,
    },
    output::{Failure, Output, warning},
};

/// An import and its progress.
pub(super) struct Import<'a> {
    client: &'a Client,
    args: &'a Args,
    unit: Unit,
    lists: Lists<'a>,
    pub(super) writer: Writer<'a>,
    pub(super) skipped: u64,
    pub(super) unchanged: u64,
    /// The namespace, if it was created with the settings of an export.
    pub(super) configured: Option<Created>,
}

impl<'a> Import<'a> {
    pub(super) fn new(client: &'a Client, args: &'a Args, reader: &Reader) -> Self {
        Self {
            client,
            args,
            unit: reader.unit,
            lists: Lists::new(client, args, reader.unit),
            writer: Writer::new(client, args.destination(reader)),
            skipped: 0,
            unchanged: 0,
            configured: None,
        }
    }

    /// Checks the source if it can be read twice, and writes all batches.
    pub(super) async fn run(
        &mut self,
        reader: &mut Reader,
        invocation: &Invocation,
    ) -> Result<(), Failure> {
        let (args, output) = (self.args, &invocation.output);
        let mut next = reader.next(output).await?;

        if next.is_some() && reader.can_restart() {
            preview::check(next, reader, self.client, args, output).await?;
            reader.restart(args, output)?;
            next = reader.next(output).await?;
        }

        self.create_namespace(reader, invocation).await?;
        while let Some(batch) = next {
            patiently(self.write(batch), reader, output).await?;
            next = reader.next(output).await?;
        }
        Ok(())
    }

    /// Creates the namespace, if the source has its settings.
    pub(super) async fn create_namespace(
        &mut self,
        reader: &mut Reader,
        invocation: &Invocation,
    ) -> Result<(), Failure> {
        let Some(settings) = reader.settings.take() else {
            return Ok(());
        };
        self.writer.destination.is_etcd |= settings.etcd;

        let created = settings::create(self.args, settings, self.client, invocation);
        self.configured = patiently(created, reader, &invocation.output).await?;
        Ok(())
    }

    async fn write(&mut self, batch: Vec<Item>) -> Result<(), Failure> {
        let line = batch.first().map_or(0, |item| item.line);
        let settled = self.lists.settle(batch).await?;
        self.skipped += settled.skipped;

        let on_conflict = self.args.on_conflict;
        let rules = Rules {
            skips_conflicts: on_conflict == OnConflict::Skip,
            skips_too_large: self.args.skip_unfit,
            splits_binary: self.unit == Unit::Key,
        };

        // The deletes come first, so that a list is no mixture even if the batch takes several transactions.
        let delete = |key| Change::new(Item::new(line, key, ""), Action::Delete, Guard::Any);
        let deletes = settled.deletes.into_iter().map(|old| delete(old.key));
        let items = settled.items.into_iter();
        let changes = deletes.chain(items.map(|item| Change::write(item, on_conflict)));
        let report = self.writer.write(changes.collect(), rules).await;

        for (Change { item, .. }, outcome) in &report.outcomes {
            match outcome {
                Outcome::Conflict if !rules.skips_conflicts => {
                    return Err(self.unit.exists(item));
                }
                Outcome::Conflict => self.skipped += 1,
                Outcome::TooLarge(error) => {
                    self.skipped += 1;
                    let reason = Failure::from(error.clone()).cause();
                    warning(&format!("skipped {}: {reason}", excerpt(&item.key)));
                }
                _ => {}
            }
        }

        report.result(self.unit)
    }

    /// Returns the advice for an import that has stopped halfway.
    pub(super) fn resumption(&self) -> &'static str {
        match self.args.rule() {
            OnConflict::Overwrite => "run the same command again to import the rest",
            // `skip` would keep the first part of a list.
            OnConflict::Fail if !self.lists.is_empty() => {
                "import the rest with --on-conflict overwrite"
            }
            OnConflict::Skip | OnConflict::Fail => "import the rest with --on-conflict skip",
        }
    }

    /// Describes the progress. The changes of `--replace` are not in the order of the source.
    pub(super) fn stored(&self) -> String {
        let lines = (!self.args.replace).then_some(self.unit);
        self.writer.describe("imported", self.skipped, lines)
    }
}

/// Awaits a request, and tells the user if that takes long.
pub(super) async fn patiently<T>(
    request: impl Future<Output = T>,
    reader: &Reader,
    output: &Output,
) -> T {
    note_silence(request, "import", &reader.bar, output).await
}
