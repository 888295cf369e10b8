//! `raftctl import --dry-run`: compares a source with the namespace.

use bytes::Bytes;
use common::{Client, types::Lifetime};

use super::{Args, source::Reader};
use crate::{
    formats::Item,
    operations::transfer::{OnConflict, check::Check},
    output::{
        Failure, Output, Record, Table, Tone, Value, describe::summary, text::counted, warning,
    },
};

/// Lists the keys that an import would add or change. Then fails if the cluster would refuse one.
pub(super) async fn run(
    reader: &mut Reader,
    client: &Client,
    args: &Args,
    output: &Output,
) -> Result<(), Failure> {
    let mut next = reader.next(output).await?;
    let destination = args.destination(reader);
    let mut check =
        Check::start(client, args.options(&destination, reader.unit), reader.unit).await?;

    let (mut table, mut checked) = (Table::default(), Ok(()));
    let (mut added, mut changed, mut kept) = (0, 0, 0);
    while let Some(batch) = next {
        let stored = check.lookup(&batch).await?;
        if checked.is_ok() {
            checked = check.batch(&batch, &stored).await;
        }

        let mut records = Vec::new();
        let keys = batch.iter().zip(stored);
        for (item, stored) in keys.filter(|(item, _)| item.ends_key() && !item.is_block()) {
            if args.skip_too_large && check.misfits.contains(&item.key) {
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
    reader.lists.check(client, args, output).await;
    let skipped = match reader.skipped + check.misfits.count() {
        0 => String::new(),
        count => format!("; it would skip {}", counted(count, "key")),
    };
    output.note(&format!(
        "nothing was written: the import would add {}, change {changed} and keep {kept}{skipped}",
        counted(added, "key")
    ));
    if args.on_conflict == OnConflict::Fail && changed + kept > 0 {
        let text = "some keys exist, so it needs --on-conflict overwrite or --on-conflict skip";
        match output.is_quiet() {
            true => warning(text),
            false => output.note(text),
        }
    }
    Ok(())
}

/// Describes the change of a key.
pub(super) fn change(key: &Bytes, new: Option<&Item>, exists: bool) -> Record {
    let (action, tone) = match (new, exists) {
        (None, _) => ("delete", Tone::Bad),
        (_, false) => ("add", Tone::Good),
        (_, true) => ("change", Tone::Warning),
    };
    let ttl = match new.map(|it| it.lifetime) {
        Some(Lifetime::Ttl(ttl)) => Some(Value::Millis(ttl)),
        _ => None,
    };
    let shown = new.and_then(|it| Some(summary(it.collection.as_ref()?.so_far)));
    let record = Record::new().field("action", action).tone(tone);
    let record = record.field("key", key).tone(Tone::Accent);
    let record = record
        .field("value", new.map(|it| &it.value))
        .shown(shown)
        .last();
    record.field("ttl_ms", ttl)
}
