//! `raftctl import --dry-run`: compares a source with the namespace.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
};

use common::{Error, Rejection, client::Namespace, types::Lifetime};

use super::{OnConflict, source::Reader};
use crate::{
    commands::elements::summary,
    formats::Item,
    output::{Failure, Output, Record, Table, Tone, Value, text::counted},
};

/// Lists the keys that an import would add or change.
pub(super) async fn run(
    reader: &mut Reader,
    space: &Namespace,
    on_conflict: OnConflict,
    output: &Output,
) -> Result<(), Failure> {
    let mut table = Table::default();
    let (mut added, mut changed, mut kept) = (0, 0, 0);
    // A source may repeat a key. Hashes of keys and values keep the memory small.
    let (hasher, mut earlier) = (RandomState::new(), HashMap::new());
    while let Some(mut batch) = reader.next(output).await? {
        batch.retain(|item| item.filter.as_ref().is_none_or(|it| it.blocks.is_empty()));
        batch.retain(Item::ends_key);
        if batch.is_empty() {
            continue;
        }
        let keys: Vec<_> = batch.iter().map(|item| item.key.clone()).collect();
        let entries = match space.get_many(keys).await {
            Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => vec![None; batch.len()],
            entries => entries?,
        };
        let mut records = Vec::new();
        for (item, entry) in batch.iter().zip(entries) {
            let ttl = match item.lifetime {
                Lifetime::Ttl(ttl) => Some(ttl),
                _ => None,
            };
            let new = hasher.hash_one((&item.value, ttl.is_some()));
            let stored = entry.map(|it| hasher.hash_one((&it.value, it.ttl.is_some())));
            let old = earlier.insert(hasher.hash_one(&item.key), new).or(stored);
            let is_same = old == Some(new) && item.filter.is_none() && item.collection.is_none();
            let (count, action, tone) = match old {
                None => (&mut added, "add", Tone::Good),
                Some(_) if is_same || on_conflict == OnConflict::Skip => {
                    kept += 1;
                    continue;
                }
                Some(_) => (&mut changed, "change", Tone::Warning),
            };
            *count += 1;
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
    output.note(&format!(
        "nothing was written: the import would add {}, change {changed} and keep {kept}",
        counted(added, "key")
    ));
    if on_conflict == OnConflict::Fail && changed + kept > 0 {
        output.note("some keys exist, so it needs --on-conflict overwrite or --on-conflict skip");
    }
    Ok(())
}
