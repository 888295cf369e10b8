//! Compares a source with the namespace, before an import without `--replace` writes, or for its dry run.

use common::Client;

use super::{Args, lists::Lists, source::Reader, write::patiently};
use crate::{
    commands::plans::change,
    formats::Item,
    operations::transfer::{OnConflict, check::Check, place},
    output::{Failure, Output, Table, text::counted},
};

/// The numbers of keys in a dry run.
#[derive(Default)]
pub(super) struct Counts {
    added: u64,
    changed: u64,
    deleted: u64,
    kept: u64,
    skipped: u64,
}

/// Lists the keys that an import would add, change or delete. Then fails if the import would.
pub(super) async fn run(
    reader: &mut Reader,
    client: &Client,
    args: &Args,
    output: &Output,
) -> Result<(), Failure> {
    let first = reader.next(output).await?;
    let counts = check(first, reader, client, args, output).await?;
    reader.bar.finish_and_clear();

    let (added, changed, kept) = (counted(counts.added, "key"), counts.changed, counts.kept);
    let mut effect = format!("add {added}, change {changed} and keep {kept}");
    for (verb, count) in [("delete", counts.deleted), ("skip", counts.skipped)] {
        if count > 0 {
            effect += &format!("; it would {verb} {}", counted(count, "key"));
        }
    }
    output.note(format!("nothing was written: the import would {effect}"));

    if args.on_conflict == OnConflict::Fail && changed + counts.deleted + kept > 0 {
        return Err(place::conflict("some keys exist".to_owned()));
    }
    Ok(())
}

/// Reads a source from the batch `next` to its end, and fails if the cluster would refuse a key. A dry run first
/// lists and counts all changes.
pub(super) async fn check(
    mut next: Option<Vec<Item>>,
    reader: &mut Reader,
    client: &Client,
    args: &Args,
    output: &Output,
) -> Result<Counts, Failure> {
    let destination = args.destination(reader);
    let options = args.options(&destination, reader.unit);
    let mut check = patiently(Check::start(client, options, reader.unit), reader, output).await?;

    let mut lists = Lists::new(client, args, reader.unit);
    let (mut table, mut counts, mut checked) = (Table::default(), Counts::default(), Ok(()));
    while let Some(batch) = next {
        let settled = patiently(lists.settle(batch), reader, output).await?;
        let (batch, deletes) = (settled.items, settled.deletes);
        for old in &deletes {
            check.free(old.key.len() as u64 + old.size);
        }

        let stored = patiently(check.lookup(&batch), reader, output).await?;
        if checked.is_ok() {
            checked = patiently(check.batch(&batch, &stored), reader, output).await;
        }

        if args.dry_run {
            counts.kept += settled.skipped;
            counts.deleted += deletes.len() as u64;
            let mut records =
                Vec::from_iter(deletes.iter().map(|old| change(&old.key, None, true)));

            let keys = batch.iter().zip(stored);
            for (item, stored) in keys.filter(|(item, _)| item.ends_key() && !item.is_block()) {
                let is_same = !item.is_repeat && stored.is_some_and(|old| check.is_same(item, old));
                let exists = stored.is_some() || item.is_repeat;
                match exists {
                    _ if args.skip_unfit && check.misfits.contains(&item.key) => continue,
                    false => counts.added += 1,
                    true if is_same || args.on_conflict == OnConflict::Skip => {
                        counts.kept += 1;
                        continue;
                    }
                    true => counts.changed += 1,
                }
                records.push(change(&item.key, Some(item), exists));
            }
            reader.bar.suspend(|| output.list(&mut table, &records))?;
        } else if checked.is_err() {
            break;
        }
        next = reader.next(output).await?;
    }

    reader.bar.suspend(|| output.flush())?;
    checked?;
    patiently(check.end(reader.settings.is_some()), reader, output).await?;
    counts.skipped = reader.skipped + check.misfits.count();
    Ok(counts)
}
