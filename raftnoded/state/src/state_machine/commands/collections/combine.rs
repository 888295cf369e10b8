//! Unions, intersections and differences of sets.

use std::collections::{BTreeMap, btree_map::Entry};

use bytes::Bytes;
use common::{
    protocol::{Aggregate, Combination, End, SetOperator},
    types::{CollectionKind, Element, Score},
};

use crate::state_machine::context::elements::{self, Elements, State};
use crate::state_machine::layout::{collection, entry::Found};
use crate::state_machine::refusal::StoreError;

/// A set with the factor for its scores.
struct Source<'a>(Elements<'a>, f64);

impl Source<'_> {
    /// Returns the members with their weighted scores.
    fn members(&self) -> impl Iterator<Item = Result<(Bytes, f64), StoreError>> {
        self.0.stored(End::Front).map(|found| {
            let (place, stored) = found?;
            let element = collection::decode(&place, &stored)?;
            Ok((element.name().clone(), or_zero(self.weighted(&element))))
        })
    }

    fn weighted(&self, element: &Element) -> f64 {
        element.score().map_or(1.0, f64::from) * self.1
    }
}

/// Redis takes zero for the sum of both infinities, and for infinity times zero.
fn or_zero(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

fn aggregate(how: Aggregate, one: f64, other: f64) -> f64 {
    match how {
        Aggregate::Sum => or_zero(one + other),
        Aggregate::Min => one.min(other),
        Aggregate::Max => one.max(other),
    }
}

fn sources<'a>(
    state: State<'a>,
    (namespace, first): (&str, &Bytes),
    kind: CollectionKind,
    others: &[Bytes],
    weights: &[Score],
) -> Result<Vec<Source<'a>>, StoreError> {
    let keys = [first].into_iter().chain(others).enumerate();
    let sources = keys.map(|(position, key)| {
        let found = state.find(namespace, key)?;
        let record = found.as_ref().and_then(Found::collection);
        let is_set = record.is_some_and(|it| it.kind == CollectionKind::Set);
        let kind = if is_set { CollectionKind::Set } else { kind };
        let weight = weights.get(position).copied().map_or(1.0, f64::from);
        Ok(Source(state.elements(found.as_ref(), kind)?, weight))
    });
    sources.collect()
}

/// Returns the members of the first source that all others have.
fn common<'s>(
    sources: &'s [Source<'_>],
    how: Aggregate,
) -> impl Iterator<Item = Result<(Bytes, f64), StoreError>> + 's {
    let in_all = move |member: Result<(Bytes, f64), StoreError>| {
        let (name, mut score) = member?;
        for other in &sources[1..] {
            match other.0.named(&name)? {
                Some(element) => score = aggregate(how, score, other.weighted(&element)),
                None => return Ok(None),
            }
        }
        Ok(Some((name, score)))
    };
    sources[0]
        .members()
        .map(in_all)
        .filter_map(Result::transpose)
}

/// Returns the combined members in the order of a sorted set.
pub(super) fn combine(
    state: State<'_>,
    first: (&str, &Bytes),
    kind: CollectionKind,
    combination: &Combination,
) -> Result<Vec<Element>, StoreError> {
    let (how, others) = (combination.aggregate, &combination.others);
    let mut sources = sources(state, first, kind, others, &combination.weights)?;
    if combination.operator != SetOperator::Difference {
        // Start with the smallest set, because it limits an intersection. In this order, sums are also rounded as in
        // Redis.
        sources.sort_by_key(|source| source.0.len());
    }

    // `add` puts a member into the result, or aggregates its score with the one that is already there.
    let mut scores = BTreeMap::new();
    let mut add = |member: Result<(Bytes, f64), StoreError>| {
        let (name, score) = member?;
        match scores.entry(name) {
            Entry::Occupied(mut known) => drop(known.insert(aggregate(how, *known.get(), score))),
            Entry::Vacant(new) => {
                state.meter.hold(1, new.key().len() as u64)?;
                new.insert(score);
            }
        }
        Ok::<_, StoreError>(())
    };

    match combination.operator {
        SetOperator::Union => sources.iter().flat_map(Source::members).try_for_each(add)?,
        SetOperator::Intersection => common(&sources, how).try_for_each(add)?,
        SetOperator::Difference => {
            'members: for member in sources[0].members() {
                let (name, score) = member?;
                for other in &sources[1..] {
                    if other.0.named(&name)?.is_some() {
                        continue 'members;
                    }
                }
                add(Ok((name, score)))?;
            }
        }
    }

    // The map is ordered by name, and the sort is stable. So members with equal scores stay in that order.
    let element = |(name, score): (Bytes, f64)| match kind == CollectionKind::SortedSet {
        true => Element::Scored(name, score.try_into().unwrap_or_default()),
        false => Element::Plain(name),
    };
    let mut elements: Vec<_> = scores.into_iter().map(element).collect();
    elements.sort_by_key(Element::score);
    Ok(elements)
}

pub(super) fn count_common(
    state: State<'_>,
    first: (&str, &Bytes),
    kind: CollectionKind,
    others: &[Bytes],
    limit: u64,
) -> Result<u64, StoreError> {
    let mut sources = sources(state, first, kind, others, &[])?;
    sources.sort_by_key(|source| source.0.len());
    let mut members = common(&sources, Aggregate::Sum).take(elements::to_usize(limit));
    members.try_fold(0, |count, member| member.map(|_| count + 1))
}
