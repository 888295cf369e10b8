//! Sets and sorted sets.

use std::collections::BTreeSet;

use bytes::Bytes;
use common::{
    protocol::{AddRule, Answer, End, Fault, Sample, Selection, Span},
    types::{Element, Score},
};

use super::{
    number, sample,
    writer::{Target, Writer},
};
use crate::state_machine::context::elements::Elements;
use crate::state_machine::context::removals::Removal;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;

pub(super) fn find(set: &Elements<'_>, names: &[Bytes]) -> Result<Vec<Element>, StoreError> {
    let mut found = Vec::new();
    for name in names {
        if let Some(element) = set.named(name)? {
            set.state.meter.hold(1, element.size())?;
            found.push(element);
        }
    }
    Ok(found)
}

/// Counts from both ends at once, so the highest ranks are as quick as the lowest.
pub(super) fn rank(set: &Elements<'_>, name: &Bytes, from: End) -> Result<Answer, StoreError> {
    let element = set.named(name)?;
    let Some((place, _)) = element.as_ref().and_then(|it| set.record.ordered(it)) else {
        return Ok(Answer::Missing);
    };
    let (last, mut rank) = (set.len().saturating_sub(1), 0);
    for (distance, (front, back)) in (0..).zip(set.all(End::Front).zip(set.all(End::Back))) {
        let (is_front, is_back) = (front?.0 == place, back?.0 == place);
        if is_front || is_back {
            let is_own_end = (is_front && from == End::Front) || (is_back && from == End::Back);
            let from_other_end = last.saturating_sub(distance);
            rank = if is_own_end { distance } else { from_other_end };
            break;
        }
    }
    Ok(Answer::Numbered(rank, element.into_iter().collect()))
}

fn allows(rule: AddRule, old: Option<&Element>, new: &Element) -> bool {
    match old {
        None => !rule.only_existing,
        Some(old) => {
            !rule.only_new
                && (!rule.only_higher || new.score() > old.score())
                && (!rule.only_lower || new.score() < old.score())
        }
    }
}

/// Returns whether anything changed.
fn replace(
    set: &mut Writer<'_, '_>,
    old: Option<&Element>,
    new: &Element,
) -> Result<bool, StoreError> {
    match old {
        Some(old) if old == new => return Ok(false),
        Some(old) => set.remove(old)?,
        None => {}
    }
    set.insert(new).map(|()| true)
}

pub(super) fn add(
    set: &mut Writer<'_, '_>,
    elements: &[Element],
    rule: AddRule,
) -> Result<Answer, StoreError> {
    let mut counts = vec![0, 0];
    for new in elements {
        let old = set.read().named(new.name())?;
        if allows(rule, old.as_ref(), new) && replace(set, old.as_ref(), new)? {
            counts[usize::from(old.is_some())] += 1;
        }
    }
    Ok(Answer::Numbers(counts))
}

pub(super) fn add_score(
    set: &mut Writer<'_, '_>,
    name: &Bytes,
    by: Score,
    rule: AddRule,
) -> Result<Answer, StoreError> {
    let old = set.read().named(name)?;
    if old.is_some() && rule.only_new {
        return Ok(Answer::Elements(Vec::new()));
    }
    let sum = old.as_ref().and_then(Element::score).map_or(0.0, f64::from) + f64::from(by);
    let new = Element::Scored(name.clone(), sum.try_into().map_err(|_| Fault::NotANumber)?);
    if !allows(rule, old.as_ref(), &new) {
        return Ok(Answer::Elements(Vec::new()));
    }
    replace(set, old.as_ref(), &new)?;
    Ok(Answer::Elements(vec![new]))
}

/// Removes members or fields, and returns their number.
pub(super) fn remove(set: &mut Writer<'_, '_>, names: &[Bytes]) -> Result<u64, StoreError> {
    let before = set.len();
    for name in names {
        set.note_removal(Removal::Member(name.clone()));
    }

    // The removal of all members at once is a delete. That of the last one is how a worker finishes its job.
    if before > 1 && names.len() as u64 >= before && set.may_clear() && has_only(set, names)? {
        set.clear()?;
        return Ok(before);
    }

    for name in names {
        if let Some(element) = set.read().named(name)? {
            set.remove(&element)?;
        }
    }
    Ok(before - set.len())
}

/// Returns whether each member of a set has one of some names.
fn has_only(set: &Writer<'_, '_>, names: &[Bytes]) -> Result<bool, StoreError> {
    let mut found = 0;
    for name in BTreeSet::from_iter(names) {
        found += u64::from(set.read().named(name)?.is_some());
    }
    Ok(found == set.len())
}

/// Removes the first elements of a span from one of its ends, and returns them.
pub(super) fn take(
    set: &mut Writer<'_, '_>,
    span: Span,
    from: End,
    limit: u64,
) -> Result<Vec<Element>, StoreError> {
    let mut selection = Selection::from(span);
    (selection.from, selection.limit) = (from, limit);
    let elements = set.read().select(&selection)?;
    elements
        .iter()
        .try_for_each(|element| set.discard(element))?;
    Ok(elements)
}

pub(super) fn remove_span(set: &mut Writer<'_, '_>, span: &Span) -> Result<Answer, StoreError> {
    let before = set.len();
    let is_all = before > 0 && set.read().is_all(span);
    // The bounds of a span may lie around all members, although they do not show that.
    let may_be_all = matches!(span, Span::Names(..)) && set.may_clear();
    if (is_all && set.may_clear()) || (may_be_all && set.read().count(span)? == before) {
        set.clear()?;
    } else if is_all {
        set.restart()?;
    } else {
        take(set, span.clone(), End::Front, u64::MAX)?;
    }
    Ok(number(before - set.len()))
}

pub(super) fn pop_random(set: &mut Writer<'_, '_>, sample: Sample) -> Result<Answer, StoreError> {
    let distinct = Sample {
        repeats: false,
        ..sample
    };
    let chosen = sample::choose(&set.read(), distinct)?;
    chosen.iter().try_for_each(|element| set.discard(element))?;
    Ok(Answer::Elements(chosen))
}

pub(super) fn move_member(
    store: &mut Store<'_>,
    source: Target<'_>,
    name: &Bytes,
    to: &Bytes,
) -> Result<Answer, StoreError> {
    let set = source.read(store)?;
    let found = set.named(name)?;
    if set.len() > 0 {
        // Its type is checked even if the member is missing.
        source.with_key(to).read(store)?;
    }
    if let Some(element) = found.as_ref().filter(|_| to != source.key) {
        source.change(store, |set| set.discard(element))?;
        let elements = std::slice::from_ref(element);
        source
            .with_key(to)
            .change(store, |set| add(set, elements, AddRule::default()))?;
    }
    Ok(number(found.is_some().into()))
}
