//! Reads consumer groups as rows.

use std::collections::BTreeMap;

use bytes::Bytes;
use common::{
    protocol::{
        Answer, Consumer, End, Group, GroupLookup, GroupRow, Pending, ReadGroups, Rows, Span,
    },
    types::{CollectionKind, Element, ElementPage, Rejection, StreamId},
};
use raftnoded_base::engine::Reader;
use raftnoded_base::limits::{MAX_PAGE, PAGE_BYTES};
use serde::{Deserialize, Serialize};

use super::{
    ALL, CONSUMERS, ConsumerRecord, GroupRecord, PendingRecord, find, get, groups, named, require,
    since,
};
use crate::state_machine::commands::collections::page::start_page;
use crate::state_machine::context::elements::{Elements, State, to_usize};
use crate::state_machine::context::meter::Meter;
use crate::state_machine::layout::{globals::clock, proposal, time::Epoch};
use crate::state_machine::reads::kv::page_limit;
use crate::state_machine::refusal::StoreError;

/// The most items that one page counts for the lags of its groups.
const MAX_COUNTED: usize = 200_000;

/// A group at a time of the clock.
struct Shown<'a> {
    stream: Elements<'a>,
    name: Bytes,
    record: GroupRecord,
    now: u64,
}

type Row = Result<GroupRow, StoreError>;

impl Shown<'_> {
    fn group(&self) -> Group {
        Group {
            name: self.name.clone(),
            last_delivered: self.record.last,
            read: self.record.read,
            lag: self.record.lag(&self.stream.record),
            consumers: self.record.consumers,
            pending: self.record.pending,
        }
    }

    /// Returns the consumers from a name on.
    fn consumers(&self, first: &[u8]) -> impl Iterator<Item = Row> {
        named(self.stream.state, (self.record.id, CONSUMERS), first).map(|found| {
            let (name, it): (_, ConsumerRecord) = found?;
            Ok(GroupRow::Consumer(Consumer {
                group: self.name.clone(),
                name,
                pending: it.pending,
                idle: since(it.seen, self.now),
                inactive: it.active.map(|time| since(time, self.now)),
            }))
        })
    }

    fn row(&self, found: Result<(StreamId, PendingRecord), StoreError>) -> Row {
        let (id, it) = found?;
        Ok(GroupRow::Pending(Pending {
            group: self.name.clone(),
            id,
            consumer: it.consumer,
            idle: since(it.delivered, self.now),
            deliveries: it.deliveries,
        }))
    }

    fn pending(&self, ids: (StreamId, StreamId), from: End) -> impl Iterator<Item = Row> {
        let all = self.record.pending(self.stream.state, ids, from);
        all.map(|found| self.row(found))
    }

    /// Adds the group, its consumers, and the first pending items of each.
    fn add_details(&self, limit: u64, rows: &mut Collected<'_>) -> Result<(), StoreError> {
        rows.add([Ok(GroupRow::Group(self.group()))])?;
        let mut wanted = BTreeMap::new();
        for row in self.consumers(&[]) {
            if let Ok(GroupRow::Consumer(it)) = &row {
                wanted.insert(it.name.clone(), it.pending.min(limit));
            }
            rows.add([row])?;
        }
        let (mut left, mut pending) = (wanted.values().sum::<u64>(), self.pending(ALL, End::Front));
        while left > 0
            && let Some(row) = pending.next().transpose()?
        {
            if let Some(own @ 1..) = wanted.get_mut(row.names()[1]) {
                (*own, left) = (*own - 1, left - 1);
                rows.add([Ok(row)])?;
            }
        }
        Ok(())
    }
}

/// Rows that stay in memory.
struct Collected<'a>(&'a Meter, Vec<Element>);

impl Collected<'_> {
    fn add(&mut self, rows: impl IntoIterator<Item = Row>) -> Result<(), StoreError> {
        for row in rows {
            let element = Element::from(row?);
            self.0.hold(2, element.size())?;
            self.1.push(element);
        }
        Ok(())
    }
}

/// Runs a read at a time of the clock.
pub(crate) fn look_up(
    stream: Elements<'_>,
    lookup: &GroupLookup,
    now: u64,
) -> Result<Answer, StoreError> {
    let show = |(name, record)| Shown {
        stream,
        name,
        record,
        now,
    };
    let one = |name: &Bytes| require(&stream, name).map(|record| show((name.clone(), record)));

    let mut rows = Collected(stream.state.meter, Vec::new());
    match lookup {
        GroupLookup::Groups => {
            rows.add(groups(&stream, &[]).map(|found| Ok(GroupRow::Group(show(found?).group()))))?
        }
        GroupLookup::Consumers(name) => rows.add(one(name)?.consumers(&[]))?,

        // A summary has the first and the last pending item, and the consumers that have pending items.
        GroupLookup::Summary(name) => {
            let group = one(name)?;
            for end in [End::Front, End::Back] {
                rows.add(group.pending(ALL, end).take(1))?;
            }
            let is_idle = |row: &Row| matches!(row, Ok(GroupRow::Consumer(it)) if it.pending == 0);
            rows.add(group.consumers(&[]).filter(|row| !is_idle(row)))?;
        }

        GroupLookup::Pending {
            group,
            ids,
            consumer,
            min_idle,
            limit,
        } => {
            let group = one(group)?;
            let all: Box<dyn Iterator<Item = Row>> = match consumer {
                None => Box::new(group.pending(*ids, End::Front)),
                Some(name) => {
                    let found = get(stream.state, &group.record.consumer_place(name))?;
                    let own =
                        found.map(|it| group.record.pending_of(stream.state, (name, &it), *ids));
                    Box::new(own.into_iter().flatten().map(|found| group.row(found)))
                }
            };

            let is_recent =
                |row: &Row| matches!(row, Ok(GroupRow::Pending(it)) if it.idle < *min_idle);
            rows.add(all.filter(|row| !is_recent(row)).take(to_usize(*limit)))?;
        }

        GroupLookup::Details { limit } => {
            for found in groups(&stream, &[]) {
                show(found?).add_details(*limit, &mut rows)?;
            }
        }
    }

    Ok(Answer::Numbered(
        Epoch::of(stream.state.reader)?.date(now),
        rows.1,
    ))
}

/// Returns about how many items a group has yet to deliver, or `None` if there is no such group.
pub fn backlog(
    reader: &dyn Reader,
    namespace: &str,
    key: &[u8],
    group: &[u8],
) -> Result<Option<u64>, StoreError> {
    let meter = Meter::default();
    let state = State::new(reader, clock(reader)?, &meter);
    let stream = state.elements(state.find(namespace, key)?.as_ref(), CollectionKind::Stream)?;
    let of_group = |it: GroupRecord| match stream.len() > 0 && it.last < stream.record.high.into() {
        true => it.lag(&stream.record).unwrap_or(stream.len()).max(1),
        false => 0,
    };
    Ok(find(&stream, group)?.map(of_group))
}

/// Counts the lag of a group if its counters do not tell it, and subtracts the counted items from `countable`.
fn with_lag(mut group: Group, stream: Elements<'_>, countable: &mut usize) -> Group {
    if let (None, Some(next)) = (group.lag, group.last_delivered.next()) {
        let span = Span::Ids(next, StreamId::MAX);
        // Its own meter ends the count, and not the page, if the items are large.
        let meter = Meter::default();
        let state = State::new(stream.state.reader, stream.state.clock, &meter);
        let items = Elements { state, ..stream };
        let mut counted = items.within(&span, End::Front).take(*countable);
        let count = counted.try_fold(0, |count, found| found.map(|_| count + 1));
        let count = count.unwrap_or(*countable);
        group.lag = (count < *countable).then_some(count as u64);
        *countable -= count;
    }
    group
}

/// The row with which a page starts, after the name of its group.
#[derive(Serialize, Deserialize)]
enum Position {
    Group,
    Consumer(Bytes),
    Pending(StreamId),
}

/// Returns a page of rows, with their times until `now`.
///
/// # Errors
/// [`Rejection::NamespaceNotFound`]; [`Rejection::InvalidPage`]
pub fn read_groups(
    reader: &dyn Reader,
    query: &ReadGroups,
    now: u64,
) -> Result<ElementPage, StoreError> {
    let ReadGroups { read, rows } = query;
    let meter = Meter::default();
    let (mut page, stream) = start_page(reader, &meter, read, now)?;
    let Some(stream) = stream else {
        return Ok(page);
    };

    // `only` is the name of the one group to read, if the query has one.
    let (only, has_consumers, has_pending) = match rows {
        Rows::All => (None, true, true),
        Rows::Groups => (None, false, false),
        Rows::Consumers(name) => (Some(name), true, false),
        Rows::Pending(name) => (Some(name), false, true),
    };

    // The token has the group and the row with which this page starts.
    let (first, start): (Bytes, _) = match &read.page {
        Some(token) => postcard::from_bytes(token).map_err(|_| Rejection::InvalidPage)?,
        None => (only.cloned().unwrap_or_default(), Position::Group),
    };

    // `countable` is the number of items that this page may still count for the lags of its groups.
    let (limit, mut bytes, mut countable) = (page_limit(read.limit, MAX_PAGE), 0, MAX_COUNTED);
    for found in groups(&stream, &first) {
        let (name, record) = found?;
        if only.is_some_and(|only| *only != name) {
            break;
        }

        // Only the group of the token resumes in the middle.
        let start = if name == first {
            &start
        } else {
            &Position::Group
        };
        let shown = Shown {
            stream,
            name,
            record,
            now,
        };

        // The rows of a group are the group itself, its consumers, and its pending items. Skip those before `start`:
        // `consumer` and `id` are the first consumer and the first item to return.
        let (group, consumer, id) = match start {
            Position::Group => (Some(shown.group()), Some(&[][..]), StreamId::MIN),
            Position::Consumer(name) => (None, Some(&name[..]), StreamId::MIN),
            Position::Pending(id) => (None, None, *id),
        };
        let group = group.map(|group| Ok(GroupRow::Group(with_lag(group, stream, &mut countable))));
        let consumers = consumer
            .filter(|_| has_consumers)
            .map(|first| shown.consumers(first));
        let pending = has_pending.then(|| shown.pending((id, StreamId::MAX), End::Front));

        // Add rows until the page is full. The first row that is left out becomes the token.
        for row in group
            .into_iter()
            .chain(consumers.into_iter().flatten())
            .chain(pending.into_iter().flatten())
        {
            let row = row?;
            if page.elements.len() >= limit || bytes > PAGE_BYTES as u64 {
                let position = match row {
                    GroupRow::Group(_) => Position::Group,
                    GroupRow::Consumer(it) => Position::Consumer(it.name),
                    GroupRow::Pending(it) => Position::Pending(it.id),
                };
                page.next = Some(proposal::extend(Vec::new(), &(&shown.name, position)).into());
                return Ok(page);
            }

            let element = Element::from(row);
            bytes += element.size();
            page.elements.push(element);
        }
    }

    Ok(page)
}
