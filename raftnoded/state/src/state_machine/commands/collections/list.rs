//! Lists. Their positions have no gaps, so any rank takes one lookup.

use bytes::Bytes;
use common::{
    protocol::{Answer, End, Fault},
    types::Element,
};
use raftnoded_base::limits::MANY_ELEMENTS;

use super::{
    number,
    writer::{Target, Writer},
};
use crate::state_machine::context::elements::{Elements, ranks, to_usize};
use crate::state_machine::context::removals::Removal;
use crate::state_machine::layout::collection::{self, Use};
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;

/// Adds the values of a client one after the other.
pub(super) fn push(
    list: &mut Writer<'_, '_>,
    end: End,
    values: &[Bytes],
) -> Result<(), StoreError> {
    list.note_use(Use::Push, end);
    extend(list, end, values)
}

/// Like [`push`], for a list that is loaded. That says nothing about the end at which its producers push.
pub(super) fn extend(
    list: &mut Writer<'_, '_>,
    end: End,
    values: &[Bytes],
) -> Result<(), StoreError> {
    let mut new: Vec<_> = values.iter().cloned().map(Element::Plain).collect();
    let rank = match end {
        End::Front => {
            new.reverse();
            0
        }
        // Without `Feature::ExactMerges`, a merge reads from the positions at which end a queue grows.
        End::Back if list.has(Feature::KeptParts) => return list.append(&new),
        End::Back => list.len(),
    };
    list.splice(rank..rank, &new).map(drop)
}

pub(super) fn pop(
    list: &mut Writer<'_, '_>,
    end: End,
    count: u64,
) -> Result<Vec<Element>, StoreError> {
    list.note_use(Use::Pop, end);
    let (length, count) = (list.len(), count.min(list.len()));
    match end {
        End::Front => list.splice(0..count, &[]),
        End::Back => {
            let mut popped = list.splice(length - count..length, &[])?;
            popped.reverse();
            Ok(popped)
        }
    }
}

pub(super) fn move_value(
    store: &mut Store<'_>,
    source: Target<'_>,
    from: End,
    to: &Bytes,
    onto: End,
) -> Result<Answer, StoreError> {
    let push_all = |list: &mut Writer<'_, '_>, moved: &[Element]| {
        let mut values = moved.iter().map(Element::name);
        values.try_for_each(|value| push(list, onto, std::slice::from_ref(value)))
    };
    let moved = source.change(store, |list| {
        let moved = pop(list, from, 1)?;
        // Otherwise a list with one value would lose its expiry.
        if to == source.key {
            push_all(list, &moved)?;
        }
        Ok(moved)
    })?;
    if to != source.key && !moved.is_empty() {
        source
            .with_key(to)
            .change(store, |list| push_all(list, &moved))?;
    }
    Ok(Answer::Elements(moved))
}

pub(super) fn replace(
    list: &mut Writer<'_, '_>,
    rank: i64,
    value: &Bytes,
) -> Result<Answer, StoreError> {
    match ranks(rank, rank, list.len()) {
        _ if list.is_new() => Err(Fault::NoKey.into()),
        one if one.is_empty() => Err(Fault::NoRank.into()),
        one => list
            .splice(one, &[Element::Plain(value.clone())])
            .map(|_| number(1)),
    }
}

/// Returns the ranks of a value, in the order of the search.
pub(super) fn search(
    list: &Elements<'_>,
    value: &Bytes,
    from: End,
    (mut skip, limit): (u64, u64),
    within: u64,
) -> Result<Vec<u64>, StoreError> {
    let wanted = collection::encode(&Element::Plain(value.clone()));
    let (mut found, mut records) = (Vec::new(), (0..).zip(list.all(from).take(to_usize(within))));
    while (found.len() as u64) < limit
        && let Some((distance, record)) = records.next()
    {
        match (record?.1 == wanted, from) {
            (false, _) => {}
            (true, _) if skip > 0 => skip -= 1,
            (true, End::Front) => found.push(distance),
            (true, End::Back) => found.push(list.len().saturating_sub(distance + 1)),
        }
    }
    Ok(found)
}

pub(super) fn insert(
    list: &mut Writer<'_, '_>,
    pivot: &Bytes,
    side: End,
    value: &Bytes,
) -> Result<Answer, StoreError> {
    let found = search(&list.read(), pivot, End::Front, (0, 1), u64::MAX)?;
    let Some(rank) = found
        .first()
        .map(|rank| rank + u64::from(side == End::Back))
    else {
        return Ok(Answer::Number(if list.is_new() { 0 } else { -1 }));
    };
    list.splice(rank..rank, &[Element::Plain(value.clone())])?;
    Ok(number(list.len()))
}

pub(super) fn remove(
    list: &mut Writer<'_, '_>,
    value: &Bytes,
    from: End,
    limit: u64,
) -> Result<Answer, StoreError> {
    let found = search(&list.read(), value, from, (0, limit), u64::MAX)?;
    if let missing @ 1.. = limit - found.len() as u64 {
        list.note_removal(Removal::Value(value.clone(), from, missing));
    }

    if found.len() > 1 && found.len() as u64 == list.len() && list.may_clear() {
        list.clear()?;
    } else if let (Some(one), Some(other)) = (found.first(), found.last()) {
        let ranks = *one.min(other)..one.max(other) + 1;
        let mut kept = list.read().ranked(ranks.clone())?;
        kept.retain(|element| element.name() != value);
        list.splice(ranks, &kept)?;
    }
    Ok(number(found.len() as u64))
}

pub(super) fn keep(list: &mut Writer<'_, '_>, first: i64, last: i64) -> Result<Answer, StoreError> {
    let (length, kept) = (list.len(), ranks(first, last, list.len()));
    let count = kept.end - kept.start;
    if count == 0 && list.may_clear() {
        list.clear()?;
    } else if length - count > count.max(MANY_ELEMENTS) {
        let kept = list.read().ranked(kept)?;
        list.restart()?;
        list.splice(0..0, &kept)?;
    } else {
        list.splice(kept.end..length, &[])?;
        list.splice(0..kept.start, &[])?;
    }
    Ok(number(length - count))
}
