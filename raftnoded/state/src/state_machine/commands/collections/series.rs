//! Consecutive steps that change one collection in the same way.
//!
//! A transaction may push many jobs, and before feature level 6 the clients of a queue shared a log entry.
//!
//! Most of the work of a push is for the key: the lookup, the quota, the
//! history and the event. So a series of steps does that once. It is one change, with one version and one event.

use std::mem::discriminant;

use common::{
    protocol::{Answer, End, GroupChange, Mutation, OnCollection, Step},
    types::CollectionKind,
};
use raftnoded_base::limits::{MAX_REPLY, SERIES_ELEMENTS, SERIES_WORK};

use super::{
    bitmap, group, list, metered, number, set, stream,
    writer::{Target, Writer},
};
use crate::state_machine::context::{elements::to_usize, meter::check_answer};
use crate::state_machine::layout::collection::Use;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;

const _: () = assert!(SERIES_WORK < MAX_REPLY);

/// Takes the first steps together, and returns their answers. There are none unless the steps form a series.
///
/// # Errors
/// If any step fails. Nothing has changed then.
pub(crate) fn mutate_series(
    store: &mut Store<'_>,
    steps: &[Step],
) -> Result<Vec<Answer>, StoreError> {
    let [Step::Mutate(first), Step::Mutate(second), ..] = steps else {
        return Ok(Vec::new());
    };

    // A step belongs to the series if it has the collection and the kind of operation of the first one.
    let belongs = |step: &OnCollection<Mutation>| {
        (&step.key, &step.namespace, step.kind) == (&first.key, &first.namespace, first.kind)
            // Quotas see only the sum of a series, so it must not both grow and shrink. The steps of
            // consumers may, because they have an overdraft.
            && discriminant(&step.operation) == discriminant(&first.operation)
            && step.operation.suits(step.kind)
    };
    if !belongs(second) {
        return Ok(Vec::new());
    }

    let series = steps.iter().map_while(|step| {
        let Step::Mutate(step) = step else {
            return None;
        };
        belongs(step).then_some(&step.operation)
    });

    // Take the steps as one change, until they have done enough work. The caller continues with the rest.
    metered(store, |store, meter| {
        Target::of(first, meter).change(store, |writer| {
            let series = series.take_while(|_| meter.work() < SERIES_WORK);
            let answers = if let Mutation::Pop { end, .. } = first.operation
                && first.kind == CollectionKind::List
            {
                pop_all(writer, end, series)?
            } else {
                take_all(writer, series)?
            };

            answers
                .iter()
                .try_for_each(|it| check_answer(it, MAX_REPLY))?;
            Ok(answers)
        })
    })
}

/// Reads the values of all pops with one scan. On RocksDB, that is faster than a lookup for each.
fn pop_all<'a>(
    list: &mut Writer<'_, '_>,
    from: End,
    mut series: impl Iterator<Item = &'a Mutation>,
) -> Result<Vec<Answer>, StoreError> {
    let (mut answers, mut popped) = (Vec::new(), Vec::new());
    let values = list.read();
    let mut records = values.all(from);
    // A pop from an empty list goes on to other keys, so it runs alone.
    while (popped.len() as u64) < values.len()
        && let Some(&Mutation::Pop { end, count, .. }) = series.next()
        && end == from
        && to_usize(count) <= SERIES_ELEMENTS
    {
        let elements = values.collect(records.by_ref().take(to_usize(count)))?;
        popped.extend_from_slice(&elements);
        answers.push(Answer::Numbered(0, elements));
    }
    drop(records);
    list.note_use(Use::Pop, from);
    list.shorten(from, &popped)?;
    Ok(answers)
}

/// Takes steps until one must run alone.
fn take_all<'a>(
    writer: &mut Writer<'_, '_>,
    mut series: impl Iterator<Item = &'a Mutation>,
) -> Result<Vec<Answer>, StoreError> {
    let mut answers = Vec::new();
    // A step that creates the key decides its expiry, so it runs alone.
    while writer.len() > 0
        && let Some(mutation) = series.next()
        && let Some(answer) = take(writer, mutation)?
    {
        answers.push(answer);
    }
    Ok(answers)
}

/// Changes a collection that has elements. Returns `None` for an operation that must run alone.
#[expect(clippy::wildcard_enum_match_arm, reason = "any step can run alone")]
fn take(writer: &mut Writer<'_, '_>, mutation: &Mutation) -> Result<Option<Answer>, StoreError> {
    // A step with many elements runs alone. It would gain nothing, and do its work twice if the series fails.
    Ok(Some(match mutation {
        Mutation::Push { end, values, .. } if values.len() <= SERIES_ELEMENTS => {
            list::push(writer, *end, values)?;
            number(writer.len())
        }
        Mutation::Add(elements, rule) if elements.len() <= SERIES_ELEMENTS => {
            set::add(writer, elements, *rule)?
        }
        // Each change of a value needs a version and an event, so it runs alone if the bitmap counts as a value.
        Mutation::SetBits(fields) if fields.len() <= SERIES_ELEMENTS && !writer.is_value() => {
            bitmap::set_in_blocks(writer, fields)?
        }
        Mutation::AddScore(name, by, rule) => set::add_score(writer, name, *by, *rule)?,
        Mutation::Remove(names) if names.len() <= SERIES_ELEMENTS => {
            number(set::remove(writer, names)?)
        }
        Mutation::Append {
            id,
            fields,
            trim: None,
            ..
        } if fields.len() <= SERIES_ELEMENTS => stream::append(writer, *id, fields, None)?,
        // A delivery from several streams changes other keys, too, so it runs alone.
        Mutation::Group(name, change @ GroupChange::Deliver(it)) if it.others.is_empty() => {
            group::change::change(writer, name, change)?
        }
        Mutation::Group(name, change @ GroupChange::Acknowledge(ids))
            if ids.len() <= SERIES_ELEMENTS =>
        {
            group::change::change(writer, name, change)?
        }
        _ => return Ok(None),
    }))
}
