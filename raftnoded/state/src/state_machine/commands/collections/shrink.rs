//! Does a part of a removal that is too large for one log entry.
//!
//! A trim by age has no count that its client could lower. So the client's member repeats this step until little is
//! left, and then sends the mutation itself. Each part removes only elements that the mutation would remove at that
//! moment.

use common::{
    protocol::{Answer, End, Fault, GroupChange, Mutation, OnCollection, Span},
    types::CollectionKind,
};
use raftnoded_base::limits::{SHRINK_BYTES, SHRINK_ELEMENTS};

use super::{
    group, metered, stream,
    writer::{Target, Writer},
};
use crate::state_machine::context::elements::{ranks, skip, to_usize};
use crate::state_machine::layout::collection;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "no other mutation can shrink"
)]
pub(crate) fn shrink(
    store: &mut Store<'_>,
    step: &OnCollection<Mutation>,
) -> Result<Answer, StoreError> {
    let part = |writer: &mut Writer<'_, '_>| match &step.operation {
        other if !other.can_shrink() || !other.suits(step.kind) => Err(Fault::Unsupported.into()),
        Mutation::Trim(trim) => {
            let (span, limit) = stream::trimmed(writer.len(), *trim);
            remove_some(writer, &span, limit)
        }
        Mutation::RemoveSpan(span) => remove_some(writer, span, u64::MAX),
        Mutation::Keep(0, last) => {
            remove_some(writer, &Span::Ranks(last.saturating_add(1), -1), u64::MAX)
        }
        Mutation::Keep(first, _) => {
            remove_some(writer, &Span::Ranks(0, first.saturating_sub(1)), u64::MAX)
        }
        Mutation::Group(name, GroupChange::RemoveConsumer(consumer)) => {
            group::change::release_some(writer, name, consumer)
        }
        _ => Err(Fault::Unsupported.into()),
    };
    metered(store, |store, meter| {
        Target::of(step, meter).change(store, part)
    })
}

/// Removes some of the first `limit` elements of a span. It starts at the nearer end of the collection.
fn remove_some(writer: &mut Writer<'_, '_>, span: &Span, limit: u64) -> Result<Answer, StoreError> {
    let all = writer.read();
    let (end, records, count) = if let Span::Ranks(first, last) = *span {
        let ranks = ranks(first, last, all.len());
        let (before, after) = (ranks.start, all.len() - ranks.end);
        let end = if before <= after {
            End::Front
        } else {
            End::Back
        };
        let mut records = all.all(end);
        skip(&mut records, before.min(after))?;
        (end, records, limit.min(ranks.end - ranks.start))
    } else {
        (End::Front, all.stored_within(span, End::Front), limit)
    };
    let (mut elements, mut bytes, mut has_more) = (Vec::new(), 0, false);
    for found in records.take(to_usize(count)) {
        has_more = elements.len() >= SHRINK_ELEMENTS || bytes >= SHRINK_BYTES;
        if has_more {
            break;
        }
        let (place, stored) = found?;
        bytes += (place.len() + stored.len()) as u64;
        elements.push(collection::decode(&place, &stored)?);
    }
    match writer.kind() == CollectionKind::List {
        true => writer.shorten(end, &elements)?,
        false => elements
            .iter()
            .try_for_each(|element| writer.discard(element))?,
    }
    Ok(Answer::Shrunk(elements.len() as u64, has_more))
}
