//! XINFO.

use bytes::Bytes;
use common::{
    protocol::{
        Answer as Found, Consumer, Fault, Group, GroupLookup, GroupRow, Lookup, Selection, Span,
        Step,
    },
    types::{CollectionKind::Stream, Element, StreamId},
};

use super::{
    Answer, OpenRun, Plan, Reply, Request, Results,
    collections::{On, elements, found, unsigned},
    groups::{lacks_group, rows},
    integer, mismatch, option,
    streams::{id_reply, item, items},
    syntax_error,
};

/// The number of items and pending items that FULL shows without COUNT, as in Redis.
const DEFAULT_COUNT: u64 = 10;

type Fields = Vec<(&'static str, Reply)>;

/// A consumer with the replies for its pending items.
type WithPending = (Consumer, Vec<Reply>);

fn map(fields: Fields) -> Reply {
    let pairs = fields
        .into_iter()
        .map(|(name, value)| (Reply::text(name), value));
    Reply::Map(pairs.collect())
}

/// Takes the result of a step for a stream that must exist.
fn existing(results: &mut Results) -> Plan<Found> {
    match found(results)? {
        Found::Missing => Err(Fault::NoKey.into()),
        found => Ok(found),
    }
}

pub(super) fn xinfo(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let namespace = run.namespace;
    let on = |key| On(Stream, namespace, key);
    match (&*option(&request[1]), &request[2..]) {
        ("stream", [key]) => stream(on(key), run.steps),
        ("stream", [key, options @ ..]) => full(on(key), options, run.steps),
        ("groups", [key]) => {
            run.push(on(key).lookup(Lookup::Groups(GroupLookup::Groups)));
            Ok(Box::new(|results| existing(results).map(listed)))
        }
        ("consumers", [key, group]) => {
            run.push(on(key).lookup(Lookup::Groups(GroupLookup::Consumers(group.clone()))));
            let (key, group) = (key.clone(), group.clone());
            Ok(Box::new(move |results| match results.fault() {
                Some(Fault::NoGroup(_)) => Err(lacks_group(&key, &group)),
                _ => existing(results).map(listed),
            }))
        }
        _ => Err(syntax_error()),
    }
}

/// Returns the reply with groups or consumers.
fn listed(found: Found) -> Reply {
    let all = rows(found).map(|row| match row {
        GroupRow::Group(it) => {
            let counts = [
                ("consumers", unsigned(it.consumers)),
                ("pending", unsigned(it.pending)),
            ];
            let mut fields = group_fields(it);
            fields.splice(1..1, counts);
            map(fields)
        }
        GroupRow::Consumer(it) => map(vec![
            ("name", Reply::Bytes(it.name)),
            ("pending", unsigned(it.pending)),
            ("idle", unsigned(it.idle)),
            ("inactive", it.inactive.map_or(Reply::Integer(-1), unsigned)),
        ]),
        GroupRow::Pending(_) => mismatch(),
    });
    Reply::Array(all.collect())
}

fn group_fields(group: Group) -> Fields {
    vec![
        ("name", Reply::Bytes(group.name)),
        ("last-delivered-id", id_reply(group.last_delivered)),
        ("entries-read", group.read.map_or(Reply::Null, unsigned)),
        ("lag", group.lag.map_or(Reply::Null, unsigned)),
    ]
}

/// Returns the fields that both forms of STREAM have.
fn stream_fields(described: Found, first: Option<&Element>) -> Plan<Fields> {
    let Found::Stream(length, counters) = described else {
        return Err(mismatch());
    };
    let first = match first {
        Some(Element::Item(id, _)) => *id,
        _ => StreamId::MIN,
    };
    Ok(vec![
        ("length", unsigned(length)),
        // Libraries expect the numbers of the tree in Redis.
        ("radix-tree-keys", Reply::Integer(0)),
        ("radix-tree-nodes", Reply::Integer(0)),
        ("last-generated-id", id_reply(counters.last)),
        ("max-deleted-entry-id", id_reply(counters.last_removed)),
        ("entries-added", unsigned(counters.added)),
        ("recorded-first-entry-id", id_reply(first)),
    ])
}

fn stream(on: On<'_>, steps: &mut Vec<Step>) -> Plan<Answer> {
    let [first, last] = [0, -1].map(|rank| Lookup::Select(Span::Ranks(rank, rank).into()));
    let lookups = [
        Lookup::Describe,
        first,
        last,
        Lookup::Groups(GroupLookup::Groups),
    ];
    steps.extend(lookups.map(|lookup| on.lookup(lookup)));
    Ok(Box::new(|results| {
        let described = existing(results)?;
        let first = elements(found(results)?).pop();
        let last = elements(found(results)?).pop();
        let mut fields = stream_fields(described, first.as_ref())?;
        fields.extend([
            ("groups", Reply::count(rows(found(results)?).count())),
            ("first-entry", first.map_or(Reply::Null, item)),
            ("last-entry", last.map_or(Reply::Null, item)),
        ]);
        Ok(map(fields))
    }))
}

fn full(on: On<'_>, options: &[Bytes], steps: &mut Vec<Step>) -> Plan<Answer> {
    let limit = match options {
        [full] if option(full) == "full" => DEFAULT_COUNT,
        [full, name, count] if option(full) == "full" && option(name) == "count" => {
            match integer(count)? {
                0 => u64::MAX,
                count => u64::try_from(count).unwrap_or(DEFAULT_COUNT),
            }
        }
        _ => return Err(syntax_error()),
    };
    let first = Lookup::Select(Selection {
        limit,
        ..Span::ALL.into()
    });
    let lookups = [
        Lookup::Describe,
        first,
        Lookup::Groups(GroupLookup::Details { limit }),
    ];
    steps.extend(lookups.map(|lookup| on.lookup(lookup)));
    Ok(Box::new(move |results| {
        let (described, first) = (existing(results)?, elements(found(results)?));
        let mut fields = stream_fields(described, first.first())?;
        fields.push(("entries", items(Found::Elements(first))));
        fields.push(("groups", details(found(results)?, limit)));
        Ok(map(fields))
    }))
}

/// Returns the groups with their consumers, and the first pending items of each.
fn details(found: Found, limit: u64) -> Reply {
    // The answer has the current date, and its rows have ages. The reply needs dates.
    let now = if let Found::Numbered(date, _) = found {
        date
    } else {
        0
    };
    let date = |ago: u64| unsigned(now.saturating_sub(ago));

    // Turn the flat rows into a tree. The row of a group comes first, then its consumers, then its pending items. Each
    // element of `groups` has a group, its consumers, and the replies for its pending items.
    let mut groups: Vec<(Group, Vec<WithPending>, Vec<Reply>)> = Vec::new();
    for row in rows(found) {
        match (row, groups.last_mut()) {
            (GroupRow::Group(group), _) => groups.push((group, Vec::new(), Vec::new())),
            (GroupRow::Consumer(it), Some((_, consumers, _))) => consumers.push((it, Vec::new())),
            (GroupRow::Pending(it), Some((_, consumers, pending))) => {
                // A pending item is listed under its consumer, and under its group with the name of that consumer. The
                // lookup limits the items per consumer, so the limit per group is applied here.
                let mut parts = vec![id_reply(it.id), date(it.idle), unsigned(it.deliveries)];
                let consumer = it.consumer;
                if let Ok(at) = consumers.binary_search_by_key(&&consumer, |(it, _)| &it.name) {
                    consumers[at].1.push(Reply::Array(parts.clone()));
                }
                parts.insert(1, Reply::Bytes(consumer));
                pending.extend(((pending.len() as u64) < limit).then_some(Reply::Array(parts)));
            }
            (_, None) => return mismatch(),
        }
    }

    // Build the reply from the tree.
    let of_consumer = |(it, pending): (Consumer, _)| {
        map(vec![
            ("name", Reply::Bytes(it.name)),
            ("seen-time", date(it.idle)),
            ("active-time", it.inactive.map_or(Reply::Integer(-1), date)),
            ("pel-count", unsigned(it.pending)),
            ("pending", Reply::Array(pending)),
        ])
    };
    let all = groups.into_iter().map(|(group, consumers, pending)| {
        let count = unsigned(group.pending);
        let mut fields = group_fields(group);
        fields.extend([
            ("pel-count", count),
            ("pending", Reply::Array(pending)),
            (
                "consumers",
                Reply::Array(consumers.into_iter().map(of_consumer).collect()),
            ),
        ]);
        map(fields)
    });
    Reply::Array(all.collect())
}
