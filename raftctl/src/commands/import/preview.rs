//! `raftctl import --dry-run`: compares a source with the namespace.

use common::Client;

use super::{Args, lists::Lists, source::Reader};
use crate::{
    commands::plans::change,
    operations::transfer::{
        OnConflict,
        check::{Check, Options},
    },
    output::{Failure, Output, Table, text::counted, warning},
};

/// Lists the keys that an import would add, change or delete. Then fails if the cluster would refuse one.
pub(super) async fn run(
    reader: &mut Reader,
    client: &Client,
    args: &Args,
    output: &Output,
) -> Result<(), Failure> {
    let mut next = reader.next(output).await?;
    let destination = args.destination(reader);

    // The import of a source that cannot be read twice has no check that would stop it before a cache evicts keys.
    let options = Options {
        allows_eviction: !reader.can_restart(),
        ..args.options(&destination, reader.unit)
    };
    let mut check = Check::start(client, options, reader.unit).await?;

    let (mut table, mut checked) = (Table::default(), Ok(()));
    let (mut added, mut changed, mut deleted, mut kept) = (0, 0, 0, 0);
    let mut lists = Lists::new(client, args, reader.unit);
    while let Some(batch) = next {
        let settled = lists.settle(batch).await?;
        kept += settled.skipped;
        deleted += settled.deletes.len() as u64;

        let mut records = Vec::new();
        for old in &settled.deletes {
            check.free(old.key.len() as u64 + old.size);
            records.push(change(&old.key, None, true));
        }

        let batch = settled.items;
        let stored = check.lookup(&batch).await?;
        if checked.is_ok() {
            checked = check.batch(&batch, &stored).await;
        }

        let keys = batch.iter().zip(stored);
        for (item, stored) in keys.filter(|(item, _)| item.ends_key() && !item.is_block()) {
            if args.skip_unfit && check.misfits.contains(&item.key) {
                continue;
            }
            let is_same = !item.is_repeat && stored.is_some_and(|it| check.is_same(item, it));
            let exists = stored.is_some() || item.is_repeat;
            match exists {
                false => added += 1,
                true if is_same || args.on_conflict == OnConflict::Skip => {
                    kept += 1;
                    continue;
                }
                true => changed += 1,
            }
            records.push(change(&item.key, Some(item), exists));
        }
        if !records.is_empty() {
            reader.bar.suspend(|| output.list(&mut table, &records))?;
        }
        next = reader.next(output).await?;
    }
    reader.bar.finish_and_clear();
    output.flush()?;
    checked?;
    check.end(reader.settings.is_some()).await?;

    let deletes = match deleted {
        0 => String::new(),
        count => format!(", delete {count}"),
    };
    let skipped = match reader.skipped + check.misfits.count() {
        0 => String::new(),
        count => format!("; it would skip {}", counted(count, "key")),
    };
    output.note(format!(
        "nothing was written: the import would add {}, change {changed}{deletes} and keep {kept}{skipped}",
        counted(added, "key")
    ));
    if args.on_conflict == OnConflict::Fail && changed + deleted + kept > 0 {
        let text = "some keys exist, so it needs --on-conflict overwrite or --on-conflict skip";
        match output.is_quiet() {
            true => warning(text),
            false => output.note(text),
        }
    }
    Ok(())
}
