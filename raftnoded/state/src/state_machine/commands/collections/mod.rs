//! Collections: lists, sets, sorted sets, large hashes, streams and bitmaps.
//!
//! The entry of a collection has its [record](crate::state_machine::layout::collection), and each element is stored
//! separately. So a change costs the same at any length. Each change also rewrites the entry, so revisions, watches,
//! expiry and quotas treat a collection like any other key.
//!
//! | file | job |
//! | --- | --- |
//! | [`writer`] | Changes the records of one collection. Lower layers have their format, and read them. |
//! | [`list`], [`set`], [`stream`], [`hash`], [`bitmap`] | The operations of each type. [`set`] also has sorted sets. |
//! | [`group`] | The consumer groups of streams. |
//! | [`series`] | Takes consecutive steps on one collection as one change. |
//! | [`merge`] | Adds a newer collection to one that an undo brings back. |
//! | [`reread`] | Repeats a large read, and returns what has changed. |
//! | [`shrink`] | Does a part of a large removal. |
//! | [`combine`], [`sample`], [`page`] | Unions, random elements, and listings. |
//!
//! # Invariants
//!
//! - A collection has an id, which is never reused. See [`parts`](crate::state_machine::derived::parts).
//! - Only a stream can be empty.
//! - A step happens completely or not at all.
//!
//! # Caveats
//!
//! There is no index of ranks, which would slow every write. Finding a rank in a sorted set scans up to it.

pub(super) mod bitmap;
mod combine;
pub(crate) mod group;
pub(crate) mod hash;
mod list;
pub(super) mod merge;
pub(crate) mod page;
pub(crate) mod reread;
pub(crate) mod sample;
pub(super) mod series;
mod set;
pub(super) mod shrink;
mod stream;
mod writer;

use bytes::Bytes;
use common::{
    protocol::{Answer, End, Fault, GroupChange, Lookup, Mutation, OnCollection, Span, StepResult},
    types::{CollectionKind, Element, Lifetime, StreamId},
};
use raftnoded_base::engine::Reader;

use crate::state_machine::context::meter::{Meter, check_answer};
use crate::state_machine::context::{
    bits::{self, Bits},
    elements::State,
};
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::globals::clock;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::{Store, net};
use page::scan;
use writer::{Target, Writer};

/// Runs a read at a time of the clock.
pub(crate) fn look_up(
    state: State<'_>,
    step: &OnCollection<Lookup>,
    now: u64,
) -> Result<StepResult, StoreError> {
    let (namespace, key, kind) = (&step.namespace, &step.key, step.kind);
    let found = state.find(namespace, key)?;

    // A small hash is stored as a value. So if a read of a hash finds a value, return the whole entry to the caller.
    // That includes a bitmap that counts as a value.
    if let Some(found) = &found
        && kind == CollectionKind::Hash
    {
        if found.value(namespace, key).is_ok() {
            return Ok(StepResult::Entry(Some(found.entry(key.clone(), false, 0))));
        }
        if bits::is_value(state.reader, found)? {
            state.meter.add(found.size());
            return Ok(StepResult::Entry(bits::entry(state.reader, found, key, 0)?));
        }
    }

    // `first` is the key of the step, as the first source of a combination.
    let first = (namespace.as_str(), key);
    let elements = || state.elements(found.as_ref(), kind);
    let answer = match &step.operation {
        Lookup::Length => number(elements()?.len()),
        Lookup::Find(names) => Answer::Elements(set::find(&elements()?, names)?),
        Lookup::Select(_) | Lookup::Describe | Lookup::Groups(_) if found.is_none() => {
            Answer::Missing
        }
        Lookup::Select(selection) => Answer::Elements(elements()?.select(selection)?),
        Lookup::Count(span) => number(elements()?.count(span)?),
        Lookup::Rank { name, from } => set::rank(&elements()?, name, *from)?,
        Lookup::Search {
            value,
            from,
            skip,
            limit,
            within,
        } => {
            let ranks = list::search(&elements()?, value, *from, (*skip, *limit), *within)?;
            Answer::Numbers(ranks)
        }
        Lookup::Scan { cursor, count } => scan(&elements()?, *cursor, *count)?,
        Lookup::Sample(sample) => Answer::Elements(sample::choose(&elements()?, *sample)?),
        Lookup::Combine(combination) => {
            Answer::Elements(combine::combine(state, first, kind, combination)?)
        }
        Lookup::CountCommon { others, limit } => {
            number(combine::count_common(state, first, kind, others, *limit)?)
        }
        Lookup::Groups(lookup) => group::read::look_up(elements()?, lookup, now)?,
        Lookup::Bits(lookup) => Bits::of(state, found.as_ref())?.look_up(lookup)?,
        Lookup::Describe => {
            let record = elements()?.record;
            Answer::Stream(record.length, record.counters)
        }
    };

    check_answer(&answer, state.meter.max_reply())?;
    Ok(StepResult::Found(answer))
}

/// Returns the length of a collection.
///
/// # Errors
/// If the key has another type.
pub fn length(
    reader: &dyn Reader,
    namespace: &str,
    key: &[u8],
    kind: CollectionKind,
) -> Result<u64, StoreError> {
    let meter = Meter::default();
    let state = State::new(reader, clock(reader)?, &meter);
    Ok(state
        .elements(state.find(namespace, key)?.as_ref(), kind)?
        .len())
}

/// Runs a write.
pub(crate) fn mutate(
    store: &mut Store<'_>,
    step: &OnCollection<Mutation>,
) -> Result<Answer, StoreError> {
    if !step.operation.suits(step.kind) {
        return Err(Fault::Unsupported.into());
    }
    metered(store, |store, meter| {
        let answer = run(store, Target::of(step, meter), &step.operation)?;
        check_answer(&answer, meter.max_reply())?;
        Ok(answer)
    })
}

/// Runs a step within its limits, and undoes it if it fails.
fn metered<T>(
    store: &mut Store<'_>,
    step: impl FnOnce(&mut Store<'_>, &Meter) -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    let meter = Meter::new(store.policy);
    let result = store.atomically(|store| step(store, &meter));
    store.cost.add(meter.work());
    result
}

/// Passes a mutation to the code for its type of collection.
fn run(
    store: &mut Store<'_>,
    target: Target<'_>,
    mutation: &Mutation,
) -> Result<Answer, StoreError> {
    match mutation {
        // These change lists. A pop also applies to sorted sets.
        Mutation::Push {
            end,
            values,
            only_existing,
        } => target.change(store, |list| {
            if !(*only_existing && list.is_new()) {
                list::push(list, *end, values)?;
            }
            Ok(number(list.len()))
        }),
        Mutation::Pop { others, end, count } => pop(store, target, others, *end, *count),
        Mutation::Move { from, to, onto } => net::as_whole(store, |store| {
            list::move_value(store, target, *from, to, *onto)
        })
        .map(|(answer, _)| answer),
        Mutation::Replace { rank, value } => {
            target.change(store, |list| list::replace(list, *rank, value))
        }
        Mutation::Insert { pivot, side, value } => {
            target.change(store, |list| list::insert(list, pivot, *side, value))
        }
        Mutation::RemoveValue { value, from, limit } => {
            target.change(store, |list| list::remove(list, value, *from, *limit))
        }
        Mutation::Keep(first, last) => target.change(store, |list| list::keep(list, *first, *last)),

        // These change sets and sorted sets.
        Mutation::Add(elements, rule) => target.change(store, |set| set::add(set, elements, *rule)),
        Mutation::AddScore(name, by, rule) => {
            target.change(store, |set| set::add_score(set, name, *by, *rule))
        }
        Mutation::Remove(names) => target.change(store, |set| set::remove(set, names).map(number)),
        Mutation::RemoveSpan(span) => target.change(store, |set| set::remove_span(set, span)),
        Mutation::PopRandom(sample) => target.change(store, |set| set::pop_random(set, *sample)),
        Mutation::MoveMember { name, to } => {
            net::as_whole(store, |store| set::move_member(store, target, name, to))
                .map(|(answer, _)| answer)
        }

        // These replace the key with elements from their sources, which may include the key itself.
        Mutation::StoreSelection(source, selection) => {
            let source = target.with_key(source).read(store)?;
            let elements = source.select(selection)?;
            save(store, target, &elements)
        }
        Mutation::StoreCopy(source) => {
            let source = target.with_key(source).read(store)?;
            let elements = source.select(&Span::ALL.into())?;
            save(store, target, &elements)
        }
        Mutation::StoreCombination(first, combination) => {
            let (state, first) = (State::of(store, target.meter), (target.namespace, first));
            let elements = combine::combine(state, first, target.kind, combination)?;
            save(store, target, &elements)
        }

        // These change streams.
        Mutation::Append {
            id,
            fields,
            only_existing,
            trim,
        } => {
            let (answer, has_trimmed) = target.change(store, |stream| {
                if *only_existing && stream.is_new() {
                    return Ok((Answer::Missing, false));
                }

                // The append adds one item. So if the stream has not grown, it was trimmed.
                let before = stream.len();
                Ok((
                    stream::append(stream, *id, fields, *trim)?,
                    stream.len() <= before,
                ))
            })?;

            if has_trimmed {
                store
                    .notifications
                    .notify(target.namespace, target.key, "xtrim");
            }
            Ok(answer)
        }
        Mutation::Trim(trim) => {
            target.change(store, |stream| stream::trim(stream, *trim).map(number))
        }
        Mutation::RemoveItems(ids) => target.change(store, |stream| stream::remove(stream, ids)),
        Mutation::SetCounters {
            last,
            added,
            last_removed,
        } => target.change(store, |stream| {
            stream::set_counters(stream, *last, *added, *last_removed)
        }),

        // The first part of a load replaces the key. Later parts add to it, so it must still exist.
        Mutation::Load {
            elements,
            is_first,
            last_id,
            lifetime,
        } => {
            let writer = match is_first {
                true => Writer::replacing(store, target)?,
                false => Writer::open(store, target)?,
            };
            if writer.is_new() && !is_first {
                return Err(Fault::NoKey.into());
            }
            load(writer, elements, *last_id, *lifetime)
        }

        Mutation::SetBits(fields) => bitmap::set(store, target, fields),
        Mutation::CombineBits(operator, sources) => {
            bitmap::combine(store, target, *operator, sources)
        }

        Mutation::StoreSorted(values) => save(
            store,
            target,
            &Vec::from_iter(values.iter().cloned().map(Element::Plain)),
        ),

        // A delivery may read several streams, so it opens each one itself.
        Mutation::Group(name, GroupChange::Deliver(delivery)) => {
            group::change::deliver(store, target, name, delivery)
        }
        Mutation::Group(name, change) => {
            target.change(store, |stream| group::change::change(stream, name, change))
        }
    }
}

/// Removes elements from an end of the first key that has any.
fn pop(
    store: &mut Store<'_>,
    target: Target<'_>,
    others: &[Bytes],
    end: End,
    count: u64,
) -> Result<Answer, StoreError> {
    for (position, key) in (0..).zip([target.key].into_iter().chain(others)) {
        let popped = target.with_key(key).change(store, |writer| {
            match target.kind == CollectionKind::List {
                _ if writer.is_new() => Ok(None),
                true => list::pop(writer, end, count).map(Some),
                false => set::take(writer, Span::ALL, end, count).map(Some),
            }
        })?;
        if let Some(elements) = popped {
            return Ok(Answer::Numbered(position, elements));
        }
    }
    Ok(Answer::Missing)
}

/// Replaces a key of any type, and its expiry.
fn save(
    store: &mut Store<'_>,
    target: Target<'_>,
    elements: &[Element],
) -> Result<Answer, StoreError> {
    let bytes: u64 = elements.iter().map(Element::size).sum();
    if store.has(Feature::LargeStores) && bytes <= store.policy.max_changed() {
        target.meter.start_copy();
    }

    let writer = Writer::replacing(store, target)?;
    load(writer, elements, None, Lifetime::Default)
}

fn load(
    mut writer: Writer<'_, '_>,
    elements: &[Element],
    last_id: Option<StreamId>,
    lifetime: Lifetime,
) -> Result<Answer, StoreError> {
    let kind = writer.kind();
    for element in elements {
        match element {
            Element::Plain(value) if kind == CollectionKind::List => {
                list::extend(&mut writer, End::Back, std::slice::from_ref(value))?;
            }
            Element::Field(..) if kind == CollectionKind::Bitmap => {
                let (start, bytes) = element.block().ok_or(Fault::Unsupported)?;
                bitmap::write(&mut writer, start, bytes)?;
            }
            Element::Item(id, _) => stream::load(&mut writer, *id, element)?,
            Element::OfGroup(row) => group::change::load(&mut writer, row)?,
            Element::Plain(_) | Element::Scored(..) | Element::Field(..) | _ => {
                writer.set(element)?;
            }
        }
    }
    if let Some(last_id) = last_id.filter(|_| kind == CollectionKind::Stream) {
        let counters = writer.counters();
        counters.last = counters.last.max(last_id);
    }
    let length = writer.len();
    writer.finish(lifetime)?;
    Ok(number(length))
}

fn number(count: u64) -> Answer {
    Answer::Number(i64::try_from(count).unwrap_or(i64::MAX))
}
