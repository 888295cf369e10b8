//! Streams. [`groups`](super::groups) has their consumer groups, and [`stream_info`](super::stream_info) has XINFO.

use std::time::Duration;

use bytes::Bytes;
use common::{
    protocol::{
        Answer as Found, End, Fault, Lookup, Mutation, NewId, Retained, Selection, Span, Trim,
    },
    types::{CollectionKind::Stream, Element, StreamId},
};

use super::{
    Answer, OpenRun, Plan, Reply, Request,
    collections::{Awaited, On, elements, found, millis_to_wait, number},
    integer, mismatch, not_negative, option, syntax_error, wrong_number,
};

/// The most items that a trim with `~` removes, as in Redis.
const APPROXIMATE_LIMIT: u64 = 10_000;

/// The most items that a consumer gets from a stream without COUNT. It asks again for the others.
pub(super) const READ_LIMIT: u64 = 10_000;

/// The most items that a consumer gets from several streams together, even with COUNT.
const SHARED_LIMIT: u64 = 20_000;

fn invalid_id() -> Reply {
    Reply::error("Invalid stream ID specified as stream command argument")
}

/// Parses an id, whose sequence number may be missing.
pub(super) fn id(argument: &[u8], sequence: u64) -> Plan<StreamId> {
    let text = str::from_utf8(argument).map_err(|_| invalid_id())?;
    let short = || Some(StreamId::new(text.parse().ok()?, sequence));
    StreamId::parse(text).or_else(short).ok_or_else(invalid_id)
}

pub(super) fn parse_ids(arguments: &[Bytes]) -> Plan<Vec<StreamId>> {
    arguments.iter().map(|it| id(it, 0)).collect()
}

pub(super) fn id_reply(id: StreamId) -> Reply {
    Reply::text(id.to_string())
}

pub(super) fn item(element: Element) -> Reply {
    let Element::Item(id, fields) = element else {
        return mismatch();
    };
    // A group still waits for it, but the stream has lost it.
    if fields.is_empty() {
        return Reply::Array(vec![id_reply(id), Reply::NullArray]);
    }
    let fields = fields
        .into_iter()
        .flat_map(<[Bytes; 2]>::from)
        .map(Reply::Bytes);
    Reply::Array(vec![id_reply(id), Reply::Array(fields.collect())])
}

pub(super) fn items(found: Found) -> Reply {
    Reply::Array(elements(found).into_iter().map(item).collect())
}

/// The options of XADD and XTRIM.
#[derive(Default)]
struct Options<'a> {
    trim: Option<Trim>,
    only_existing: bool,
    /// The arguments after them.
    rest: &'a [Bytes],
}

/// Parses the options of XADD and XTRIM, up to the first argument that is not one.
fn options(mut rest: &[Bytes]) -> Plan<Options<'_>> {
    let (mut keep, mut is_approximate, mut limit, mut only_existing) = (None, false, None, false);

    // Each arm returns the arguments that follow its option.
    while let Some((argument, later)) = rest.split_first() {
        rest = match (&*option(argument), later) {
            ("nomkstream", later) => {
                only_existing = true;
                later
            }
            ("limit", [count, later @ ..]) => {
                limit = Some(not_negative(count, "The LIMIT argument must be >= 0.")?);
                later
            }
            ("maxlen" | "minid", [_, ..]) if keep.is_some() => {
                return Err(Reply::error(
                    "syntax error, MAXLEN and MINID options at the same time are not compatible",
                ));
            }
            (by @ ("maxlen" | "minid"), [first, later @ ..]) => {
                // The threshold may follow `~` for an approximate trim, or `=` for an exact one.
                let (threshold, later) = match later {
                    [threshold, later @ ..] if first == "~" || first == "=" => (threshold, later),
                    _ => (first, later),
                };
                is_approximate = first == "~";
                keep = Some(match by {
                    "minid" => Retained::From(id(threshold, 0)?),
                    _ => {
                        let count = not_negative(threshold, "The MAXLEN argument must be >= 0.")?;
                        Retained::Newest(count)
                    }
                });
                later
            }
            _ => break,
        };
    }

    // `limit` is the most items that the trim removes. Only an approximate trim has a limit, and LIMIT 0 lifts it.
    let limit = match limit {
        Some(_) if keep.is_none() => {
            return Err(Reply::error(
                "syntax error, LIMIT cannot be used without specifying a trimming strategy",
            ));
        }
        Some(_) if !is_approximate => {
            return Err(Reply::error(
                "syntax error, LIMIT cannot be used without the special ~ option",
            ));
        }
        None if is_approximate => APPROXIMATE_LIMIT,
        None | Some(0) => u64::MAX,
        Some(limit) => limit,
    };

    let trim = keep.map(|keep| Trim { keep, limit });
    Ok(Options {
        trim,
        only_existing,
        rest,
    })
}

pub(super) fn xadd(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let Options {
        trim,
        only_existing,
        rest,
    } = options(&request[2..])?;
    let (given, fields) = rest.split_first().ok_or_else(|| wrong_number("xadd"))?;
    let id = match (&given[..], given.strip_suffix(b"-*")) {
        (b"*", _) => NewId::Now,
        (_, Some(ms)) if !ms.contains(&b'-') => NewId::Within(id(ms, 0)?.ms()),
        _ => NewId::Exact(id(given, 0)?),
    };
    let (fields @ [_, ..], []) = fields.as_chunks::<2>() else {
        return Err(wrong_number("xadd"));
    };
    if id == NewId::Exact(StreamId::default()) {
        return Err(Reply::error(
            "The ID specified in XADD must be greater than 0-0",
        ));
    }
    let fields = fields.iter().cloned().map(Into::into).collect();
    let append = Mutation::Append {
        id,
        fields,
        only_existing,
        trim,
    };
    run.change(Stream, &request[1], append, |found| match found {
        Found::Id(id) => id_reply(id),
        _ => Reply::Null,
    })
}

pub(super) fn xtrim(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let Options {
        trim: Some(trim),
        only_existing: false,
        rest: [],
    } = options(&request[2..])?
    else {
        return Err(syntax_error());
    };
    run.change(Stream, &request[1], Mutation::Trim(trim), number)
}

pub(super) fn xdel(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let ids = parse_ids(&request[2..])?;
    run.change(Stream, &request[1], Mutation::RemoveItems(ids), number)
}

pub(super) fn xlen(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    run.look(Stream, &request[1], Lookup::Length, number)
}

/// Parses an end of a range.
pub(super) fn bound(argument: &[u8], end: End) -> Plan<StreamId> {
    let sequence = if end == End::Front { 0 } else { u64::MAX };
    match (argument, end) {
        (b"-", _) => Ok(StreamId::default()),
        (b"+", _) => Ok(StreamId::MAX),
        ([b'(', rest @ ..], End::Front) => id(rest, sequence)?
            .next()
            .ok_or_else(|| Reply::error("invalid start ID for the interval")),
        ([b'(', rest @ ..], End::Back) => id(rest, sequence)?
            .previous()
            .ok_or_else(|| Reply::error("invalid end ID for the interval")),
        _ => id(argument, sequence),
    }
}

/// XRANGE and XREVRANGE.
pub(super) fn range<const REVERSED: bool>(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let (low, high, from) = if REVERSED {
        (3, 2, End::Back)
    } else {
        (2, 3, End::Front)
    };
    let span = Span::Ids(
        bound(&request[low], End::Front)?,
        bound(&request[high], End::Back)?,
    );
    let mut limit = u64::MAX;
    for pair in request[4..].chunks(2) {
        match pair {
            [name, count] if option(name) == "count" => {
                limit = u64::try_from(integer(count)?).unwrap_or(0)
            }
            _ => return Err(syntax_error()),
        }
    }
    let select = Lookup::Select(Selection {
        from,
        limit,
        ..span.into()
    });
    run.look(Stream, &request[1], select, move |found| match found {
        Found::Elements(_) if limit == 0 => Reply::NullArray,
        found => items(found),
    })
}

/// Returns the most items of each stream for a consumer: a client that waits for items, or reads them for a group.
///
/// A consumer asks again in any case. So it gets a backlog in batches, as if the later items had not arrived yet. An error
/// for a large backlog would stop it for good.
fn batch_size(count: Option<u64>, streams: usize) -> u64 {
    let limit = count.unwrap_or(READ_LIMIT);
    match streams {
        1 => limit,
        _ => limit.min(SHARED_LIMIT.div_ceil(streams as u64)),
    }
}

/// The arguments of XREAD and XREADGROUP.
pub(super) struct Read {
    /// The most items of each stream.
    pub limit: u64,
    /// The timeout, if the command blocks.
    block: Option<Option<Duration>>,
    /// The group and the consumer.
    pub group: Option<(Bytes, Bytes)>,
    pub needs_ack: bool,
    /// The position of the first key.
    first: usize,
    streams: usize,
}

impl Read {
    pub(super) fn parse(request: &Request) -> Plan<Self> {
        let is_of_group = request[0].eq_ignore_ascii_case(b"xreadgroup");
        let (mut count, mut block, mut group, mut needs_ack, mut at) = (None, None, None, true, 1);

        // Each arm returns the number of arguments that it has used. STREAMS is the last option.
        while let [name, rest @ ..] = &request[at..] {
            at += match (&*option(name), rest) {
                ("count", [value, ..]) => {
                    let given = u64::try_from(integer(value)?).ok();
                    count = given.filter(|count| *count > 0);
                    2
                }
                ("block", [value, ..]) => {
                    block = Some(millis_to_wait(value)?);
                    2
                }
                ("group", [name, consumer, ..]) if is_of_group => {
                    group = Some((name.clone(), consumer.clone()));
                    3
                }
                ("noack", _) if is_of_group => {
                    needs_ack = false;
                    1
                }
                ("streams", _) if rest.len() % 2 == 1 => {
                    let (command, latest) = if is_of_group {
                        ("XREADGROUP", '>')
                    } else {
                        ("XREAD", '$')
                    };
                    return Err(Reply::error(format!(
                        "Unbalanced {command} list of streams: for each stream key an ID or '{latest}' must be specified."
                    )));
                }
                ("streams", [_, ..]) => {
                    // All keys come first, then an id for each.
                    let (first, streams) = (at + 1, rest.len() / 2);

                    // A plain XREAD asks what the streams have, so it gets all of that, or an error.
                    let limit = match is_of_group || block.is_some() {
                        true => batch_size(count, streams),
                        false => count.unwrap_or(u64::MAX),
                    };
                    return Ok(Self {
                        limit,
                        block,
                        group,
                        needs_ack,
                        first,
                        streams,
                    });
                }
                _ => break,
            };
        }

        Err(syntax_error())
    }

    /// Returns the positions of each id and its key.
    pub(super) fn positions(&self) -> impl Iterator<Item = (usize, usize)> {
        (self.first..self.first + self.streams).map(|key| (key + self.streams, key))
    }
}

pub(super) fn xread(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let read = Read::parse(&request)?;
    let limit = read.limit;

    // Add a lookup for each stream.
    let mut keys = Vec::new();
    for (after, key) in read.positions() {
        let selection = match &request[after][..] {
            // `$` asks only for later items, so there are none yet. `+` asks for the last item.
            b"$" => Span::NONE.into(),
            b"+" => Span::Ranks(-1, -1).into(),
            after => {
                let span = id(after, 0)?
                    .next()
                    .map_or(Span::NONE, |first| Span::Ids(first, StreamId::MAX));
                Selection {
                    limit,
                    ..span.into()
                }
            }
        };
        run.push(On(Stream, run.namespace, &request[key]).lookup(Lookup::Select(selection)));
        keys.push(request[key].clone());
    }

    // The reply omits the streams without items.
    Ok(Box::new(|results| {
        let mut streams = Vec::new();
        for key in keys {
            let found = elements(found(results)?);
            if !found.is_empty() {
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

pub(super) fn await_read(request: &Request) -> Plan<Option<Awaited>> {
    let read = Read::parse(request)?;
    let Some(timeout) = read.block else {
        return Ok(None);
    };
    let latest = read
        .positions()
        .filter(|(after, _)| request[*after] == "$")
        .collect();
    let awaited = Awaited::new(Stream, &request[read.first..][..read.streams], timeout)?;
    Ok(awaited.map(|awaited| Awaited {
        latest,
        group: read.group.map(|(name, _)| name),
        ..awaited
    }))
}

/// Replies with the last id of the stream that is the only argument. It is no command of Redis.
pub(super) fn last_id(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    run.look(Stream, &request[0], Lookup::Describe, |found| match found {
        Found::Stream(_, counters) => id_reply(counters.last),
        _ => id_reply(StreamId::default()),
    })
}

pub(super) fn xsetid(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let (last, mut added, mut last_removed) = (id(&request[2], 0)?, None, None);
    for pair in request[3..].chunks(2) {
        match pair {
            [name, count] if option(name) == "entriesadded" => {
                added = Some(not_negative(count, "entries_added must be positive")?);
            }
            [name, removed] if option(name) == "maxdeletedid" => {
                last_removed = Some(id(removed, 0)?)
            }
            _ => return Err(syntax_error()),
        }
    }
    if last_removed.is_some_and(|removed| last < removed) {
        return Err(Reply::error(
            "The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
        ));
    }
    let set = Mutation::SetCounters {
        last,
        added,
        last_removed,
    };
    run.push(On(Stream, run.namespace, &request[1]).mutation(set));
    Ok(Box::new(|results| match results.fault() {
        Some(Fault::IdTooLow) => Err(Reply::error(
            "The ID specified in XSETID is smaller than the target stream top item",
        )),
        _ => found(results).map(|_| Reply::OK),
    }))
}
