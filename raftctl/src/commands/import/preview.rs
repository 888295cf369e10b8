//! `raftctl import --dry-run`: compares a source with the namespace.

use common::{Client, types::Lifetime};

use super::{Args, OnConflict, check::Check, source::Reader};
use crate::{
    commands::elements::summary,
    output::{Failure, Output, Record, Table, Tone, Value, text::counted, warning},
};

/// Lists the keys that an import would add or change. Then fails if the cluster would refuse one.
pub(super) async fn run(
    reader: &mut Reader,
    client: &Client,
    args: &Args,
    output: &Output,
) -> Result<(), Failure> {
    let mut check = Check::start(client, args, reader.unit).await?;
    let (mut table, mut checked) = (Table::default(), Ok(()));
    let (mut added, mut changed, mut kept) = (0, 0, 0);
    while let Some(batch) = reader.next(output).await? {
        let stored = check.lookup(&batch).await?;
        checked = checked.and_then(|()| check.batch(&batch, &stored));
        let mut records = Vec::new();
        let keys = batch.iter().zip(stored);
        for (item, stored) in keys.filter(|(item, _)| item.ends_key() && !item.is_block()) {
            let is_same = !item.is_repeat && stored.is_some_and(|it| check.is_same(item, it));
            let (count, action, tone) = match stored {
                None if !item.is_repeat => (&mut added, "add", Tone::Good),
                _ if is_same || args.on_conflict == OnConflict::Skip => {
                    kept += 1;
                    continue;
                }
                _ => (&mut changed, "change", Tone::Warning),
            };
            *count += 1;
            let ttl = match item.lifetime {
                Lifetime::Ttl(ttl) => Some(ttl),
                _ => None,
            };
            let record = Record::new().field("action", action).tone(tone);
            let record = record.field("key", &item.key).tone(Tone::Accent);
            let shown = item.collection.as_ref().map(|part| summary(part.so_far));
            let record = record.field("value", &item.value).shown(shown).last();
            records.push(record.field("ttl_ms", ttl.map(Value::Millis)));
        }
        if !records.is_empty() {
            reader.bar.suspend(|| output.list(&mut table, &records))?;
        }
    }
    reader.bar.finish_and_clear();
    output.flush()?;
    checked?;
    check.finish().await?;
    output.note(&format!(
        "nothing was written: the import would add {}, change {changed} and keep {kept}",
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
