//! Hashes: JSON objects of strings, or collections if they are large. See [`Fields`].

use std::collections::BTreeMap;

use bytes::Bytes;
use common::{
    Rejection,
    json::Fields,
    protocol::{Answer as Found, Lookup, Span, StepResult},
    types::{CollectionKind, Element, ValueChange},
};
use raftnoded_base::limits::{MAX_COMMAND_BYTES, MAX_SAMPLE};
use raftnoded_state::state_machine::sample_positions;

use super::{
    Answer, OpenRun, Plan, Reply, Request,
    collections::{
        ElementScan, On, align, elements, first_name, found, name, names, number, sample,
        sample_with,
    },
    distinct, integer, option,
    strings::edit,
    wrong_number,
};
use crate::redis::reply::WRONG_TYPE;

/// Reads a hash. A JSON value comes whole, and is parsed here, so that other clients do not wait for that.
fn look(
    key: &Bytes,
    lookup: Lookup,
    run: &mut OpenRun,
    reply: impl FnOnce(Found) -> Reply + Send + 'static,
) -> Plan<Answer> {
    run.push(On(CollectionKind::Hash, run.namespace, key).lookup(lookup.clone()));
    Ok(Box::new(move |results| {
        let Some(StepResult::Entry(_)) = results.0.front() else {
            return found(results).map(reply);
        };
        let fields = results
            .value()?
            .map_or_else(|| Some(Fields::default()), |it| Fields::parse(&it));
        look_in(
            fields.ok_or_else(|| Reply::Error(WRONG_TYPE.to_owned()))?,
            &lookup,
        )
        .map(reply)
    }))
}

/// Answers a lookup in the fields of a JSON value, as a large hash with the same fields would.
fn look_in(fields: Fields, lookup: &Lookup) -> Plan<Found> {
    let length = fields.0.len();

    // Convert each field once, so that a field that is in the reply many times shares its value.
    let all = fields
        .0
        .into_iter()
        .map(|(name, value)| Element::Field(name.into(), value.into()));

    let found = match lookup {
        Lookup::Length => Found::Number(length as i64),
        Lookup::Find(names) => {
            let by_name: BTreeMap<_, _> = all.map(|it| (it.name().clone(), it)).collect();
            Found::Elements(
                names
                    .iter()
                    .filter_map(|name| by_name.get(name).cloned())
                    .collect(),
            )
        }
        Lookup::Sample(sample) if sample.repeats && sample.count > MAX_SAMPLE => {
            return Err(Reply::too_many());
        }
        Lookup::Sample(sample) => {
            let (all, positions): (Vec<_>, _) = (all.collect(), sample_positions(*sample, length));
            Found::Elements(
                positions
                    .into_iter()
                    .filter_map(|at| all.get(at).cloned())
                    .collect(),
            )
        }
        // The other lookups get all fields. For a scan, the cursor 0 says that it is complete.
        _ => Found::Numbered(0, all.collect()),
    };

    match found.size() > MAX_COMMAND_BYTES as u64 {
        true => Err(Reply::too_large()),
        false => Ok(found),
    }
}

fn value(field: Option<Element>) -> Reply {
    match field {
        Some(Element::Field(_, value)) => Reply::Bytes(value),
        _ => Reply::Null,
    }
}

fn with_values(found: Found) -> Vec<(Reply, Reply)> {
    elements(found)
        .into_iter()
        .map(|it| (name(&it), value(Some(it))))
        .collect()
}

/// Reads the field that is the last argument.
fn one(request: &Request, run: &mut OpenRun, reply: fn(Option<Element>) -> Reply) -> Plan<Answer> {
    let find = Lookup::Find(request[2..].to_vec());
    look(&request[1], find, run, move |found| {
        reply(elements(found).pop())
    })
}

/// Reads some fields, and replies with an item for each name.
fn find_each(
    key: &Bytes,
    names: Vec<Bytes>,
    run: &mut OpenRun,
    reply: fn(Option<Element>) -> Reply,
) -> Plan<Answer> {
    let find = Lookup::Find(names.clone());
    look(key, find, run, move |found| align(&names, found, reply))
}

fn all(request: &Request, run: &mut OpenRun, reply: fn(Found) -> Reply) -> Plan<Answer> {
    look(&request[1], Lookup::Select(Span::ALL.into()), run, reply)
}

pub(super) fn hget(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    one(&request, run, value)
}

pub(super) fn hexists(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    one(&request, run, |field| {
        Reply::Integer(field.is_some().into())
    })
}

pub(super) fn hstrlen(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    one(&request, run, |field| match value(field) {
        Reply::Bytes(value) => Reply::count(value.len()),
        _ => Reply::Integer(0),
    })
}

pub(super) fn hmget(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    find_each(&request[1], request[2..].to_vec(), run, value)
}

/// HTTL, HPERSIST and their other forms. No field expires, so each one that exists has -1.
pub(super) fn httl(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    if option(&request[2]) != "fields" {
        return Err(Reply::error(
            "Mandatory argument FIELDS is missing or not at the right position",
        ));
    }
    let names = request[4..].to_vec();
    if usize::try_from(integer(&request[3])?) != Ok(names.len()) {
        return Err(Reply::error(
            "The `numfields` parameter must match the number of arguments",
        ));
    }
    let ttl = |field: Option<Element>| Reply::Integer(if field.is_some() { -1 } else { -2 });
    find_each(&request[1], names, run, ttl)
}

pub(super) fn hgetall(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    all(&request, run, |found| Reply::Map(with_values(found)))
}

pub(super) fn hkeys(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    all(&request, run, names)
}

pub(super) fn hvals(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    all(&request, run, |found| {
        Reply::Array(elements(found).into_iter().map(Some).map(value).collect())
    })
}

pub(super) fn hlen(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    look(&request[1], Lookup::Length, run, number)
}

pub(super) fn hscan(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let scan = ElementScan::parse(&request, Some("novalues"))?;
    look(&request[1], scan.lookup.clone(), run, |found| {
        scan.reply(found)
    })
}

pub(super) fn hrandfield(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let (chosen, reply): (_, fn(Found) -> Reply) = match sample_with(&request, "withvalues")? {
        None => (sample(1)?, first_name),
        Some((chosen, false)) => (chosen, names),
        Some((chosen, true)) => (chosen, |found| Reply::Pairs(with_values(found))),
    };
    look(&request[1], Lookup::Sample(chosen), run, reply)
}

fn pairs(request: &Request, name: &str) -> Plan<ValueChange> {
    let (pairs, rest) = request[2..].as_chunks::<2>();
    if !rest.is_empty() {
        return Err(wrong_number(name));
    }
    let pairs = pairs.iter();
    Ok(ValueChange::SetFields {
        fields: pairs
            .map(|[name, value]| (name.clone(), value.clone()))
            .collect(),
        only_new: false,
    })
}

pub(super) fn hset(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let change = pairs(&request, "hset")?;
    edit(&request[1], change, run)
}

pub(super) fn hmset(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let set = edit(&request[1], pairs(&request, "hmset")?, run)?;
    Ok(Box::new(|results| set(results).map(|_| Reply::OK)))
}

pub(super) fn hsetnx(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let change = ValueChange::SetFields {
        fields: vec![(request[2].clone(), request[3].clone())],
        only_new: true,
    };
    edit(&request[1], change, run)
}

pub(super) fn hdel(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let change = ValueChange::RemoveFields(distinct(&request[2..]));
    edit(&request[1], change, run)
}

pub(super) fn hincrby(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let change = ValueChange::IncrementField {
        field: request[2].clone(),
        by: integer(&request[3])?,
    };
    let add = edit(&request[1], change, run)?;
    Ok(Box::new(|results| {
        if let Some(Rejection::NotAnInteger { .. }) = results.rejection() {
            return Err(Reply::error("hash value is not an integer"));
        }
        add(results)
    }))
}
