//! Collections. The state machine limits the elements that a step reads or changes.

use std::{iter, ops::Bound, slice};

use bytes::Bytes;
use common::{
    Error,
    protocol::{
        BITMAP_BLOCK_BYTES, BitLookup, Candidates, GroupChange, GroupLookup, HasLargeHashes,
        Lookup, Mutation, OnCollection, ReadGroups, ReadSteps, Reread, Rows, Selection,
        SetLargeHashes, Span, Step,
    },
    types::{Element, MAX_KEY_BYTES, OperationKind, ReadElements},
};
use raftnoded_base::limits::MAX_REPLY;
use raftnoded_state::state_machine::cost::estimate::DataUse;

use super::{
    AnyCommand, AnyQuery, Audit, Checked, Class, CommandPayload, CommandRules, Cost, Footprint,
    Label, Plan, QueryPayload, QueryRules, Rights, Shape, Uses, may_run, of_step,
};
use crate::service::limits::{
    check_fixed, check_key, check_key_bytes, check_lifetime, check_name, check_size, fields_size,
    invalid,
};

/// The overhead of each element and key in a request.
const PART_BYTES: usize = 8;

/// The storage overhead of an element.
const RECORD_BYTES: usize = 256;

/// A change of a group reserves memory for at most this many rows. Most deliveries have far fewer items than their limit.
const USUAL_ROWS: u64 = 100;

/// A read of more elements runs on another thread.
const FEW_ELEMENTS: u64 = 100;

/// The additional keys and the values of an operation.
#[derive(Default)]
struct Contents<'a> {
    /// Keys that it reads.
    sources: [&'a [Bytes]; 2],
    /// Keys that it may change.
    targets: &'a [Bytes],
    /// The name of a consumer group and that of a consumer, or empty ones.
    names: [&'a [u8]; 2],
    /// The number of values, their size, and the size of the largest.
    values: (usize, usize, usize),
    /// The most elements that it returns.
    returned: u64,
}

fn measure(sizes: impl IntoIterator<Item = usize>) -> (usize, usize, usize) {
    let add =
        |(count, bytes, largest): (_, _, usize), size| (count + 1, bytes + size, largest.max(size));
    sizes.into_iter().fold((0, 0, 0), add)
}

fn size_of_item(fields: &[(Bytes, Bytes)]) -> usize {
    fields_size(fields.iter().map(|(name, value)| (name, value)))
}

impl<'a> Contents<'a> {
    /// Returns contents with a number of values, their size, and the size of the largest.
    fn measured(values: (usize, usize, usize)) -> Self {
        Self {
            values,
            ..Self::default()
        }
    }

    fn values<'v>(values: impl IntoIterator<Item = &'v Bytes>) -> Self {
        Self::measured(measure(values.into_iter().map(Bytes::len)))
    }

    /// Returns contents with values of one size, such as ids and weights.
    fn uniform(count: usize, size: usize) -> Self {
        Self::measured(measure(iter::repeat_n(size, count)))
    }

    fn elements(elements: &[Element]) -> Self {
        let (mut count, mut bytes, mut largest) = (0, 0, 0);
        for element in elements {
            let (parts, counted) = if let Element::Item(_, fields) = element {
                (1 + fields.len(), size_of_item(fields))
            } else if let Element::Field(name, value) = element {
                (1, fields_size([(name, value)]))
            } else {
                (1, element.name().len())
            };
            // Without the overhead for quotas, so that an import accepts what a command has stored.
            let size = (element.size() as usize).saturating_sub(16 * parts);
            (count, bytes, largest) = (count + parts, bytes + size, largest.max(counted));
        }
        Self::measured((count, bytes, largest))
    }

    fn span(span: &Span) -> Self {
        let Span::Names(low, high) = span else {
            return Self::default();
        };
        Self::values([low, high].into_iter().filter_map(|bound| match bound {
            Bound::Included(name) | Bound::Excluded(name) => Some(name),
            Bound::Unbounded => None,
        }))
    }

    fn reading(self, sources: [&'a [Bytes]; 2]) -> Self {
        Self { sources, ..self }
    }

    fn changing(self, targets: &'a [Bytes]) -> Self {
        Self { targets, ..self }
    }

    fn returning(self, returned: u64) -> Self {
        Self { returned, ..self }
    }

    fn keys(&self) -> impl Iterator<Item = &'a Bytes> {
        self.sources.into_iter().flatten().chain(self.targets)
    }

    fn check<O>(&self, step: &OnCollection<O>, max_value_bytes: usize) -> Result<usize, Error> {
        check_key(&step.namespace, &step.key)?;
        self.keys().try_for_each(|key| check_key_bytes(key))?;
        self.names.into_iter().try_for_each(check_group_name)?;
        let (count, bytes, largest) = self.values;
        check_size("element", largest, max_value_bytes)?;
        let keys: usize = self.keys().map(|key| PART_BYTES + key.len()).sum();
        let names: usize = self.names.iter().map(|name| name.len()).sum();
        Ok(step.key.len() + keys + names + bytes + count * PART_BYTES)
    }

    fn rights(&self, namespace: &str, user: &Rights<'_>) -> Checked {
        self.targets
            .iter()
            .try_for_each(|key| user.write(namespace, key))?;
        self.sources
            .into_iter()
            .flatten()
            .try_for_each(|key| user.read(namespace, key))
    }

    fn cost(
        &self,
        growth: Cost,
        (namespace, key): (&'a str, &'a Bytes),
        uses: Uses<'_, 'a>,
    ) -> Cost {
        // No reply has room for more values of the default maximum size.
        for _ in 0..self.returned.min(MAX_REPLY >> 20) {
            uses(DataUse::Returns(namespace, key));
        }
        growth.with_parts(self.values.0 + self.keys().count())
    }
}

/// The names of groups and consumers are parts of stored keys.
fn check_group_name(name: &[u8]) -> Result<(), Error> {
    check_fixed("name", name.len(), MAX_KEY_BYTES)
}

fn of_group_lookup(lookup: &GroupLookup) -> Contents<'_> {
    let (names, returned): ([&[u8]; 2], _) = match lookup {
        GroupLookup::Groups | GroupLookup::Details { .. } => (Default::default(), u64::MAX),
        GroupLookup::Consumers(group) | GroupLookup::Summary(group) => ([group, &[]], u64::MAX),
        GroupLookup::Pending {
            group,
            consumer,
            limit,
            ..
        } => {
            // A value of the default maximum size has room for this many of the largest rows.
            (
                [group, consumer.as_deref().unwrap_or_default()],
                limit.div_ceil(100),
            )
        }
    };
    Contents {
        names,
        ..Contents::default().returning(returned)
    }
}

/// Returns the contents, and the most rows that the change adds.
fn of_group_change<'a>(group: &'a Bytes, change: &'a GroupChange) -> (Contents<'a>, u64) {
    let of = |consumer: &'a [u8], ids: usize| Contents {
        names: [group, consumer],
        values: (ids, 16 * ids, 0),
        ..Contents::default()
    };
    match change {
        GroupChange::Create { .. } => (of(&[], 0), 1),
        GroupChange::Rewind(_) | GroupChange::Destroy => (of(&[], 0), 0),
        GroupChange::AddConsumer(consumer) => (of(consumer, 0), 1),
        GroupChange::RemoveConsumer(consumer) => (of(consumer, 0), 0),
        GroupChange::Acknowledge(ids) => (of(&[], ids.len()), 0),
        GroupChange::Deliver(it) => {
            let most = it.limit.saturating_mul(1 + it.others.len() as u64);
            let contents = of(&it.consumer, it.after.len()).returning(most);
            (contents.changing(&it.others), most.max(1))
        }
        GroupChange::Claim(it) => match &it.candidates {
            Candidates::Named { ids, .. } => (
                of(&it.consumer, ids.len()).returning(ids.len() as u64),
                1 + ids.len() as u64,
            ),
            Candidates::From { limit, .. } => (of(&it.consumer, 0).returning(*limit), 1),
        },
    }
}

/// Returns the most elements that a selection has.
fn length_of(selection: &Selection) -> u64 {
    match selection.span {
        Span::Ranks(first, last) if (first < 0) == (last < 0) => {
            last.abs_diff(first).saturating_add(1)
        }
        Span::Ranks(..) | Span::Scores(..) | Span::Names(..) | Span::Ids(..) => u64::MAX,
    }
    .min(selection.limit)
}

fn of_lookup(lookup: &Lookup) -> Contents<'_> {
    let contents = match lookup {
        Lookup::Length | Lookup::Describe | Lookup::CountCommon { .. } => Contents::default(),
        Lookup::Find(names) => Contents::values(names).returning(names.len() as u64),
        Lookup::Select(selection) => {
            Contents::span(&selection.span).returning(length_of(selection))
        }
        Lookup::Count(span) => Contents::span(span),
        Lookup::Rank { name: value, .. } | Lookup::Search { value, .. } => {
            Contents::values([value]).returning(1)
        }
        Lookup::Groups(lookup) => of_group_lookup(lookup),
        Lookup::Bits(BitLookup::Fields(fields)) => Contents::uniform(fields.len(), 16),
        Lookup::Bits(_) => Contents::default(),
        Lookup::Scan { .. } => Contents::default().returning(2),
        Lookup::Sample(sample) => Contents::default().returning(sample.count),
        Lookup::Combine(it) => Contents::uniform(it.weights.len(), 0).returning(u64::MAX),
    };
    contents.reading([lookup.sources(), &[]])
}

/// Returns the contents, and whether the mutation can add data. One that moves data must work in a full cluster,
/// because workers take their jobs with it.
fn of_mutation(mutation: &Mutation) -> (Contents<'_>, bool) {
    let none = Contents::default();
    match mutation {
        Mutation::Push { values, .. } | Mutation::StoreSorted(values) => {
            (Contents::values(values), true)
        }
        Mutation::SetBits(fields) => (Contents::uniform(fields.len(), 16), true),
        Mutation::CombineBits(_, sources) => (none.reading([sources, &[]]), true),
        Mutation::Pop { others, count, .. } => (none.changing(others).returning(*count), false),
        Mutation::Move { to, .. } => (none.changing(slice::from_ref(to)).returning(1), false),
        Mutation::Replace { value, .. } | Mutation::AddScore(value, ..) => {
            (Contents::values([value]), true)
        }
        Mutation::Insert { pivot, value, .. } => (Contents::values([pivot, value]), true),
        Mutation::RemoveValue { value, .. } => (Contents::values([value]), false),
        Mutation::Keep(..) | Mutation::Trim(_) | Mutation::SetCounters { .. } => (none, false),
        Mutation::Add(elements, _) | Mutation::Load { elements, .. } => {
            (Contents::elements(elements), true)
        }
        Mutation::Remove(names) => (Contents::values(names), false),
        Mutation::RemoveSpan(span) => (Contents::span(span), false),
        Mutation::PopRandom(sample) => (none.returning(sample.count), false),
        Mutation::MoveMember { name, to } => {
            let member = Contents::values([name]);
            (member.changing(slice::from_ref(to)), false)
        }
        Mutation::StoreSelection(source, selection) => {
            let sources = [slice::from_ref(source), &[]];
            (Contents::span(&selection.span).reading(sources), true)
        }
        Mutation::StoreCopy(source) => (none.reading([slice::from_ref(source), &[]]), true),
        Mutation::StoreCombination(first, it) => {
            let sources = [slice::from_ref(first), &it.others];
            let weights = Contents::uniform(it.weights.len(), 0);
            (weights.reading(sources), true)
        }
        Mutation::Append { fields, .. } => {
            let sizes = fields.iter().map(|(name, value)| name.len() + value.len());
            let values = (2 * fields.len(), sizes.sum(), size_of_item(fields));
            (Contents::measured(values), true)
        }
        Mutation::Group(name, change) => (of_group_change(name, change).0, false),
        Mutation::RemoveItems(ids) => (Contents::uniform(ids.len(), 16), false),
    }
}

impl CommandPayload for Box<OnCollection<Lookup>> {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |lookup, bounds| of_lookup(&lookup.operation).check(lookup, bounds.max_value_bytes),
        rights: |lookup, user| {
            user.read(&lookup.namespace, &lookup.key)?;
            of_lookup(&lookup.operation).rights(&lookup.namespace, user)
        },
        cost: |lookup, uses| {
            // A hash may be a value.
            let contents = of_lookup(&lookup.operation);
            let returned = contents.returned.max(1);
            contents.returning(returned).cost(
                Cost::NO_GROWTH,
                (&lookup.namespace, &lookup.key),
                uses,
            )
        },
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |lookup| {
            Label::query(
                OperationKind::Read,
                Footprint::key(&lookup.namespace, &lookup.key),
            )
        },
    };
}

impl CommandPayload for Box<Reread> {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |reread, bounds| {
            let lookup = AnyCommand::limits(&reread.lookup, bounds)?;
            Ok(lookup + size_of_val(&reread.known[..]))
        },
        rights: |reread, user| AnyCommand::rights(&reread.lookup, user),
        cost: |reread, uses| AnyCommand::cost(&reread.lookup, uses),
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |reread| AnyCommand::activity(&reread.lookup),
    };
}

impl CommandPayload for Box<OnCollection<Mutation>> {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |mutation, bounds| {
            if !mutation.operation.suits(mutation.kind) {
                return Err(invalid(format!(
                    "a {} has no such operation",
                    mutation.kind.as_str()
                )));
            }
            if let Mutation::Load {
                lifetime, elements, ..
            } = &mutation.operation
            {
                check_lifetime(*lifetime)?;
                let rows = elements.iter().filter_map(Element::of_group);
                rows.flat_map(|row| row.names())
                    .try_for_each(check_group_name)?;
            }
            let (contents, _) = of_mutation(&mutation.operation);
            contents.check(mutation, bounds.max_value_bytes)
        },
        rights: |mutation, user| {
            user.write(&mutation.namespace, &mutation.key)?;
            of_mutation(&mutation.operation)
                .0
                .rights(&mutation.namespace, user)
        },
        cost: |mutation, uses| {
            let (contents, grows) = of_mutation(&mutation.operation);
            let (count, bytes, _) = contents.values;
            let rows = if let Mutation::Group(name, change) = &mutation.operation {
                of_group_change(name, change).1.min(USUAL_ROWS) as usize
            } else {
                0
            };
            let growth = match grows {
                // Consumers must be able to finish the items that fill the cluster.
                false if rows > 0 => {
                    let names: usize = contents.names.iter().map(|name| name.len()).sum();
                    Cost::adds(rows * (RECORD_BYTES + names)).with_class(Class::Work)
                }
                false => Cost::REMOVES,
                // The size of a copy is unknown.
                true if !contents.sources[0].is_empty() => Cost::adds(1 << 20),
                true if matches!(mutation.operation, Mutation::SetBits(_)) => Cost::adds(
                    mutation.key.len() + count * (RECORD_BYTES + BITMAP_BLOCK_BYTES as usize),
                ),
                // A sorted set has each member twice.
                true => Cost::adds(mutation.key.len() + 2 * bytes + count * RECORD_BYTES),
            };
            contents.cost(growth, (&mutation.namespace, &mutation.key), uses)
        },
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |mutation| {
            Label::write(
                mutation.kind.as_str(),
                Footprint::key(&mutation.namespace, &mutation.key),
            )
        },
    };
}

impl QueryPayload for ReadSteps {
    const RULES: QueryRules<Self> = QueryRules {
        limits: |read| {
            read.0.iter().try_for_each(|step| {
                if let Step::Lookup(it) = step {
                    return of_lookup(&it.operation).check(it, usize::MAX).map(drop);
                }
                let (Step::Get(get) | Step::GetDate(get) | Step::GetType(get)) = step else {
                    return Err(invalid("a read has a step that writes"));
                };
                AnyQuery::limits(get)
            })
        },
        rights: |read, user| may_run(&read.0, user),
        parts: |read| Cost::of_all(read.0.iter().map(|step| of_step(step).cost(&mut |_| {}))).parts,
        plan: |read| {
            let is_quick = |step: &Step| {
                let Step::Lookup(lookup) = step else {
                    return true;
                };
                matches!(
                    &lookup.operation,
                    Lookup::Length
                        | Lookup::Describe
                        | Lookup::Bits(BitLookup::Length | BitLookup::Fields(_))
                ) || matches!(&lookup.operation, Lookup::Find(names) if names.len() <= 2)
                    || matches!(&lookup.operation, Lookup::Select(it) if is_near_an_end(it) && length_of(it) <= FEW_ELEMENTS)
            };
            if read.0.iter().all(is_quick) {
                Plan::Keys
            } else {
                Plan::Elements
            }
        },
        activity: |read| Label::query(OperationKind::Read, Footprint::Steps(&read.0)),
    };
}

/// Returns whether a selection skips few elements.
fn is_near_an_end(selection: &Selection) -> bool {
    selection.skip <= FEW_ELEMENTS
        && match selection.span {
            Span::Ranks(first, _) => first.unsigned_abs() <= FEW_ELEMENTS,
            Span::Scores(..) | Span::Ids(..) => true,
            Span::Names(..) => false,
        }
}

impl QueryPayload for ReadElements {
    const RULES: QueryRules<Self> = QueryRules {
        limits: |read| check_key(&read.namespace, &read.key),
        rights: |read, user| user.read(&read.namespace, &read.key),
        parts: |_| 0,
        plan: |read| read.view.map_or(Plan::Lookup, Plan::InView),
        activity: |read| {
            Label::query(
                OperationKind::Read,
                Footprint::key(&read.namespace, &read.key),
            )
        },
    };
}

impl QueryPayload for ReadGroups {
    const RULES: QueryRules<Self> = QueryRules {
        limits: |groups| {
            if let Rows::Consumers(name) | Rows::Pending(name) = &groups.rows {
                check_group_name(name)?;
            }
            groups.read.limits()
        },
        rights: |groups, user| groups.read.rights(user),
        parts: |_| 0,
        // It may count the items of a lag.
        plan: |groups| groups.read.view.map_or(Plan::Scan, Plan::InView),
        activity: |groups| groups.read.activity(),
    };
}

impl CommandPayload for SetLargeHashes {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |set, _| check_name(&set.namespace).map(|()| 0),
        rights: |set, user| user.manage(&set.namespace),
        cost: |_, _| Cost::NO_GROWTH,
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |set| Some(Audit::before("change namespace", &set.namespace)),
        activity: |set| Label::write("set large hashes", Footprint::Namespace(&set.namespace)),
    };
}

impl QueryPayload for HasLargeHashes {
    const RULES: QueryRules<Self> = QueryRules {
        limits: |query| check_name(&query.namespace),
        rights: |query, user| user.describe(&query.namespace),
        parts: |_| 0,
        plan: |_| Plan::Lookup,
        activity: |_| Label::query(OperationKind::Read, Footprint::Cluster),
    };
}
