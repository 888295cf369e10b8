//! The consumer groups of streams.

use bytes::Bytes;
use common::{
    protocol::{
        Answer as Found, Candidates, Claim, Claimed, Delivered, Delivery, End, Fault, GroupChange,
        GroupLookup, GroupRow, Lookup, Mutation, Start,
    },
    types::{CollectionKind::Stream, Element, StreamId},
};

use super::{
    Answer, OpenRun, Plan, Reply, Request, Results,
    collections::{On, elements, found, number, unsigned},
    integer, mismatch, option,
    streams::{READ_LIMIT, Read, bound, id, id_reply, item, items, parse_ids},
    syntax_error,
};

/// The number of items that XAUTOCLAIM takes without COUNT, as in Redis.
const DEFAULT_CLAIMED: u64 = 100;

/// Returns the error for a group that is missing, or whose stream is.
fn no_group(key: &[u8], group: &[u8], context: &str) -> Reply {
    let [key, group] = [key, group].map(String::from_utf8_lossy);
    Reply::Error(format!(
        "NOGROUP No such key '{key}' or consumer group '{group}'{context}"
    ))
}

/// Returns the error for a stream that lacks a group.
pub(super) fn lacks_group(key: &[u8], group: &[u8]) -> Reply {
    let [key, group] = [key, group].map(String::from_utf8_lossy);
    Reply::Error(format!(
        "NOGROUP No such consumer group '{group}' for key name '{key}'"
    ))
}

/// Takes the result of a step for a group that must exist.
fn of_group(results: &mut Results, key: &[u8], group: &[u8]) -> Plan<Found> {
    match (results.fault(), found(results)) {
        (Some(Fault::NoGroup(_) | Fault::NoKey), _) | (_, Ok(Found::Missing)) => {
            Err(no_group(key, group, ""))
        }
        (_, found) => found,
    }
}

pub(super) fn rows(found: Found) -> impl Iterator<Item = GroupRow> {
    elements(found)
        .into_iter()
        .filter_map(|element| match element {
            Element::OfGroup(row) => Some(*row),
            _ => None,
        })
}

/// Parses `id [MKSTREAM] [ENTRIESREAD count]`. Also returns whether the flag is there.
fn start(arguments: &[Bytes], may_create: bool) -> Plan<(Start, bool)> {
    let (given, options) = arguments.split_first().ok_or_else(syntax_error)?;
    let (mut options, mut read, mut creates_stream) = (options.iter(), None, false);
    while let Some(argument) = options.next() {
        match &*option(argument) {
            "mkstream" if may_create => creates_stream = true,
            "entriesread" => match integer(options.next().ok_or_else(syntax_error)?)? {
                ..-1 => return Err(Reply::error("value for ENTRIESREAD must be positive or -1")),
                count => read = u64::try_from(count).ok(),
            },
            _ => return Err(syntax_error()),
        }
    }
    let after = match &given[..] {
        b"$" => None,
        b"-" | b"+" if !may_create => Some(bound(given, End::Front)?),
        _ => Some(id(given, 0)?),
    };
    Ok((Start { after, read }, creates_stream))
}

pub(super) fn xgroup(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let [_, _, key, group, rest @ ..] = &request[..] else {
        return Err(syntax_error());
    };

    // Choose the change, and the function that turns its result into the reply.
    let (change, reply): (_, fn(Found) -> Reply) = match (&*option(&request[1]), rest) {
        ("create", [_, ..]) => {
            let (start, creates_stream) = start(rest, true)?;
            (
                GroupChange::Create {
                    start,
                    creates_stream,
                },
                |found| match found {
                    Found::Number(0) => {
                        Reply::Error("BUSYGROUP Consumer Group name already exists".to_owned())
                    }
                    _ => Reply::OK,
                },
            )
        }
        ("setid", [_, ..]) => (GroupChange::Rewind(start(rest, false)?.0), |_| Reply::OK),
        ("destroy", []) => (GroupChange::Destroy, number),
        ("createconsumer", [name]) => (GroupChange::AddConsumer(name.clone()), number),
        ("delconsumer", [name]) => (GroupChange::RemoveConsumer(name.clone()), number),
        _ => return Err(syntax_error()),
    };

    let (key, group) = (key.clone(), group.clone());
    run.push(On(Stream, run.namespace, &key).mutation(Mutation::Group(group.clone(), change)));

    Ok(Box::new(move |results| match results.fault() {
        // Keep the first words of this message as in Redis, because libraries look for them.
        Some(Fault::NoKey) => Err(Reply::error(
            "The XGROUP subcommand requires the key to exist. CREATE with MKSTREAM adds an empty stream.",
        )),
        Some(Fault::NoGroup(_)) => Err(lacks_group(&key, &group)),
        _ => found(results).map(reply),
    }))
}

pub(super) fn xreadgroup(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let read = Read::parse(&request)?;
    let missing = || Reply::error("Missing GROUP option for XREADGROUP");
    let (group, consumer) = read.group.clone().ok_or_else(missing)?;

    // Collect the key and the id of each stream. `>` asks for new items, and an id asks for the consumer's pending
    // items after it.
    let (mut keys, mut after) = (Vec::new(), Vec::new());
    for (given, key) in read.positions() {
        keys.push(request[key].clone());
        after.push(match &request[given][..] {
            b">" => None,
            b"$" => {
                return Err(Reply::error(
                    "The $ ID is meaningless in the context of XREADGROUP: use > for new items, or an ID for pending ones",
                ));
            }
            given => Some(id(given, 0)?),
        });
    }

    // One step reads all streams. It names the first stream as its key, and the rest in `others`.
    let delivery = Delivery {
        consumer,
        others: keys[1..].to_vec(),
        after: after.clone(),
        limit: read.limit,
        needs_ack: read.needs_ack,
    };
    let deliver = Mutation::Group(group.clone(), GroupChange::Deliver(delivery));
    run.push(On(Stream, run.namespace, &keys[0]).mutation(deliver));

    Ok(Box::new(move |results| {
        if let Some(Fault::NoGroup(position)) = results.fault() {
            let key = keys.get(position as usize).ok_or_else(mismatch)?;
            return Err(no_group(key, &group, " in XREADGROUP with GROUP option"));
        }
        let Found::Delivered(delivered) = found(results)? else {
            return Err(mismatch());
        };

        // Omit a stream that has no new items. A stream that was asked for pending items is always in the reply.
        let mut streams = Vec::new();
        for ((key, after), found) in keys.into_iter().zip(after).zip(delivered) {
            if after.is_some() || !found.is_empty() {
                streams.push((Reply::Bytes(key), items(Found::Elements(found))));
            }
        }
        Ok(if streams.is_empty() {
            Reply::NullArray
        } else {
            Reply::Groups(streams)
        })
    }))
}

pub(super) fn xack(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let ids = parse_ids(&request[3..])?;
    let acknowledge = Mutation::Group(request[2].clone(), GroupChange::Acknowledge(ids));
    run.change(Stream, &request[1], acknowledge, number)
}

/// Parses a time or a count. A negative one is 0.
fn amount(argument: &[u8]) -> Plan<u64> {
    Ok(u64::try_from(integer(argument)?).unwrap_or(0))
}

pub(super) fn xpending(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let (key, group) = (request[1].clone(), request[2].clone());
    let (min_idle, range) = match &request[3..] {
        [name, millis, range @ ..] if option(name) == "idle" => (amount(millis)?, range),
        range => (0, range),
    };
    let (lookup, reply): (_, fn(Found) -> Reply) = match range {
        [] if request.len() == 3 => (GroupLookup::Summary(group.clone()), summary),
        [first, last, count, consumer @ ..] if consumer.len() < 2 => {
            let lookup = GroupLookup::Pending {
                group: group.clone(),
                limit: amount(count)?,
                ids: (bound(first, End::Front)?, bound(last, End::Back)?),
                consumer: consumer.first().cloned(),
                min_idle,
            };
            (lookup, pending)
        }
        _ => return Err(syntax_error()),
    };
    run.push(On(Stream, run.namespace, &key).lookup(Lookup::Groups(lookup)));
    Ok(Box::new(move |results| {
        of_group(results, &key, &group).map(reply)
    }))
}

fn summary(found: Found) -> Reply {
    let (mut ends, mut consumers, mut total) = (Vec::new(), Vec::new(), 0);
    for row in rows(found) {
        match row {
            GroupRow::Pending(it) => ends.push(id_reply(it.id)),
            GroupRow::Consumer(it) => {
                total += it.pending;
                consumers.push(Reply::Array(vec![
                    Reply::Bytes(it.name),
                    Reply::text(it.pending.to_string()),
                ]));
            }
            GroupRow::Group(_) => {}
        }
    }
    ends.resize(2, Reply::Null);
    let consumers = if total == 0 {
        Reply::NullArray
    } else {
        Reply::Array(consumers)
    };
    Reply::Array(
        [unsigned(total)]
            .into_iter()
            .chain(ends)
            .chain([consumers])
            .collect(),
    )
}

fn pending(found: Found) -> Reply {
    let all = rows(found).map(|row| match row {
        GroupRow::Pending(it) => Reply::Array(vec![
            id_reply(it.id),
            Reply::Bytes(it.consumer),
            unsigned(it.idle),
            unsigned(it.deliveries),
        ]),
        GroupRow::Group(_) | GroupRow::Consumer(_) => mismatch(),
    });
    Reply::Array(all.collect())
}

/// Returns the claim of `key group consumer min-idle-time`, without options.
fn claim_of(request: &Request, candidates: Candidates) -> Plan<Claim> {
    let command = option(&request[0]).to_uppercase();
    let invalid = |_| Reply::error(format!("Invalid min-idle-time argument for {command}"));
    Ok(Claim {
        consumer: request[3].clone(),
        candidates,
        min_idle: amount(&request[4]).map_err(invalid)?,
        only_ids: false,
        delivered: Delivered::Ago(0),
        deliveries: None,
        last: None,
    })
}

/// Adds the step of a claim. `reply` gets the reply for the items, and the rest of the result.
fn add_claim(
    request: &Request,
    claim: Claim,
    run: &mut OpenRun,
    reply: fn(Reply, Claimed) -> Reply,
) -> Plan<Answer> {
    let (key, group, only_ids) = (request[1].clone(), request[2].clone(), claim.only_ids);
    let change = Mutation::Group(group.clone(), GroupChange::Claim(claim));
    run.push(On(Stream, run.namespace, &key).mutation(change));
    Ok(Box::new(move |results| {
        let Found::Claimed(mut claimed) = of_group(results, &key, &group)? else {
            return Err(mismatch());
        };
        let taken = std::mem::take(&mut claimed.items)
            .into_iter()
            .map(|element| match element {
                Element::Item(id, _) if only_ids => id_reply(id),
                element => item(element),
            });
        Ok(reply(Reply::Array(taken.collect()), *claimed))
    }))
}

pub(super) fn xclaim(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let ids: Vec<StreamId> = request[5..].iter().map_while(|it| id(it, 0).ok()).collect();
    let mut options = request[5 + ids.len()..].iter();
    let mut claim = claim_of(&request, Candidates::Named { ids, force: false })?;
    while let Some(argument) = options.next() {
        let mut value = || options.next().ok_or_else(syntax_error);
        match (&*option(argument), &mut claim.candidates) {
            ("force", Candidates::Named { force, .. }) => *force = true,
            ("justid", _) => claim.only_ids = true,
            ("idle", _) => claim.delivered = Delivered::Ago(amount(value()?)?),
            // A negative date counts as now.
            ("time", _) => claim.delivered = Delivered::At(integer(value()?)?.cast_unsigned()),
            ("retrycount", _) => claim.deliveries = u64::try_from(integer(value()?)?).ok(),
            ("lastid", _) => claim.last = Some(id(value()?, 0)?),
            (other, _) => {
                return Err(Reply::error(format!(
                    "Unrecognized XCLAIM option '{}'",
                    other.escape_debug()
                )));
            }
        }
    }
    add_claim(&request, claim, run, |items, _| items)
}

pub(super) fn xautoclaim(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let (first, mut limit, mut only_ids) =
        (bound(&request[5], End::Front)?, DEFAULT_CLAIMED, false);
    let mut options = request[6..].iter();
    while let Some(argument) = options.next() {
        match &*option(argument) {
            "justid" => only_ids = true,
            "count" => match integer(options.next().ok_or_else(syntax_error)?) {
                Ok(count @ 1..) if count <= i64::MAX / 16 => limit = count.cast_unsigned(),
                _ => return Err(Reply::error("COUNT must be > 0")),
            },
            _ => return Err(syntax_error()),
        }
    }
    // The client continues at the id in the reply.
    let limit = limit.min(READ_LIMIT);
    let claim = Claim {
        only_ids,
        ..claim_of(&request, Candidates::From { first, limit })?
    };
    add_claim(&request, claim, run, |items, claimed| {
        let lost = claimed.lost.into_iter().map(id_reply).collect();
        Reply::Array(vec![id_reply(claimed.next), items, Reply::Array(lost)])
    })
}
