//! Values and numbers.

use bytes::Bytes;
use common::{
    protocol::{AddFloat, ExpiringWrite, Fault, Step, TypedPut},
    types::{
        Comparison, Condition, Delete, Edit, Increment, Lifetime, Put, Score, Target, Touch,
        TouchWhen, ValueChange, ValueType,
    },
};

use super::{
    Answer, Limits, OpenRun, Plan, Reply, Request, arguments, get_all, integer, not_negative,
    option, parse, syntax_error, wrong_number,
};
use crate::redis::expiry::{Calendar, Expiry, Unit};

/// Returns a put whose value stays a string, even if it looks like a hash.
fn string(put: Put) -> TypedPut {
    let value_type = ValueType::of_string(&put.value);
    TypedPut { put, value_type }
}

pub(super) fn get(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    run.read(&request[1]);
    Ok(Box::new(|results| Ok(Reply::maybe(results.value()?))))
}

pub(super) fn mget(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let count = get_all(&request[1..], run, super::get)?;
    Ok(Box::new(move |results| {
        // A key of another type counts as missing.
        let values = (0..count).map(|_| match results.value() {
            Err(error) if error.is_wrong_type() => Ok(Reply::Null),
            value => value.map(Reply::maybe),
        });
        values.collect::<Result<_, _>>().map(Reply::Array)
    }))
}

pub(super) fn set(request: Request, run: &mut OpenRun, calendar: &Calendar) -> Plan<Answer> {
    let mut put = Put::new(run.namespace, request[1].clone(), request[2].clone());
    let mut timed: Option<(Unit, &Bytes)> = None;

    // An option may be repeated, but not combined with its alternatives. `EX 10 EX 20` uses the last value.
    let mut options = request[3..].iter();
    while let Some(argument) = options.next() {
        match &*option(argument) {
            "nx" if put.condition != Some(Condition::Present) => {
                put.condition = Some(Condition::Absent)
            }
            "xx" if put.condition != Some(Condition::Absent) => {
                put.condition = Some(Condition::Present)
            }
            "get" => put.previous = true,
            "keepttl" if timed.is_none() => put.lifetime = Lifetime::Keep,
            name if put.lifetime == Lifetime::Default => {
                let unit = Unit::parse(name).ok_or_else(syntax_error)?;
                if timed.is_some_and(|(earlier, _)| earlier != unit) {
                    return Err(syntax_error());
                }
                timed = Some((unit, options.next().ok_or_else(syntax_error)?));
            }
            _ => return Err(syntax_error()),
        }
    }

    let mut expiry = None;
    if let Some((unit, time)) = timed {
        let given = calendar.positive(integer(time)?, unit, "set")?;
        (put.lifetime, expiry) = (Lifetime::Ttl(given.ttl), Some(given));
    }

    if expiry.is_some_and(Expiry::has_passed) {
        return set_expired(put, run);
    }

    let previous = put.previous;

    // With NX and GET, read the key first, because a rejected write does not return the existing value.
    let reads = previous && put.condition == Some(Condition::Absent);
    if reads {
        run.read(&request[1]);
    }

    let write = ExpiringWrite::Put(string(put));
    run.push(expiry.unwrap_or_default().step(write));

    Ok(Box::new(move |results| {
        let existing = match reads {
            true => results.value()?,
            false => None,
        };

        Ok(match results.stored()? {
            Some(reply) if previous => Reply::maybe(reply.previous.map(|entry| entry.value)),
            Some(_) => Reply::OK,
            // The condition did not hold, so nothing was written.
            None => Reply::maybe(existing),
        })
    }))
}

/// Stores a value with a date in the past: nobody can see it, but it replaces the existing one.
fn set_expired(put: Put, run: &mut OpenRun) -> Plan<Answer> {
    let (key, condition, previous) = (put.key, put.condition, put.previous);
    if condition == Some(Condition::Absent) {
        run.read(&key);
        return Ok(Box::new(move |results| match previous {
            true => results.value().map(Reply::maybe),
            false => Ok(results.entry()?.map_or(Reply::OK, |_| Reply::Null)),
        }));
    }
    if previous {
        return take(&key, run);
    }
    run.push(Step::Delete(Delete::new(run.namespace, vec![key])));
    Ok(Box::new(move |results| {
        let existed = results
            .existing::<Delete>()?
            .is_some_and(|it| it.deleted > 0);
        Ok(match existed || condition.is_none() {
            true => Reply::OK,
            false => Reply::Null,
        })
    }))
}

fn set_for(
    request: Request,
    run: &mut OpenRun,
    calendar: &Calendar,
    (unit, name): (Unit, &str),
) -> Plan<Answer> {
    let [key, time, value] = arguments(request);
    let lifetime = Lifetime::Ttl(calendar.positive(integer(&time)?, unit, name)?.ttl);
    let timed = Put {
        lifetime,
        ..Put::new(run.namespace, key, value)
    };
    run.push(string(timed).into());
    Ok(Box::new(|results| results.next().map(|_| Reply::OK)))
}

pub(super) fn setex(request: Request, run: &mut OpenRun, calendar: &Calendar) -> Plan<Answer> {
    set_for(request, run, calendar, (Unit::Seconds, "setex"))
}

pub(super) fn psetex(request: Request, run: &mut OpenRun, calendar: &Calendar) -> Plan<Answer> {
    set_for(request, run, calendar, (Unit::Milliseconds, "psetex"))
}

pub(super) fn setnx(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let [key, value] = arguments(request);
    let put = Put {
        condition: Some(Condition::Absent),
        ..Put::new(run.namespace, key, value)
    };
    run.push(string(put).into());
    Ok(Box::new(|results| {
        Ok(Reply::Integer(results.stored()?.is_some().into()))
    }))
}

pub(super) fn getset(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let [key, value] = arguments(request);
    let put = Put {
        previous: true,
        ..Put::new(run.namespace, key, value)
    };
    run.push(string(put).into());
    Ok(Box::new(|results| {
        let previous = results.stored()?.and_then(|reply| reply.previous);
        Ok(Reply::maybe(previous.map(|entry| entry.value)))
    }))
}

pub(super) fn getdel(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    take(&request[1], run)
}

/// Deletes a key, and replies with its value.
fn take(key: &Bytes, run: &mut OpenRun) -> Plan<Answer> {
    run.push(Step::Delete(Delete {
        previous: true,
        ..Delete::new(run.namespace, vec![key.clone()])
    }));
    Ok(Box::new(|results| {
        let deleted = results.existing::<Delete>()?;
        let entry = deleted.and_then(|mut it| it.previous.pop());
        Ok(Reply::maybe(entry.map(|entry| entry.value)))
    }))
}

pub(super) fn getex(request: Request, run: &mut OpenRun, calendar: &Calendar) -> Plan<Answer> {
    // `lifetime` stays `None` if the command leaves the expiry as it is.
    let mut lifetime = None;
    let mut timed: Option<(Unit, &Bytes)> = None;

    // As in SET, an option may be repeated, but not combined with its alternatives. The last time counts.
    let mut options = request[2..].iter();
    while let Some(argument) = options.next() {
        match &*option(argument) {
            "persist" if timed.is_none() => lifetime = Some(Lifetime::Forever),
            name if lifetime.is_none() => {
                let unit = Unit::parse(name).ok_or_else(syntax_error)?;
                if timed.is_some_and(|(earlier, _)| earlier != unit) {
                    return Err(syntax_error());
                }
                timed = Some((unit, options.next().ok_or_else(syntax_error)?));
            }
            _ => return Err(syntax_error()),
        }
    }

    let mut expiry = Expiry::default();
    if let Some((unit, time)) = timed {
        expiry = calendar.positive(integer(time)?, unit, "getex")?;

        // A date in the past deletes the key, as GETDEL does.
        if expiry.has_passed() {
            return take(&request[1], run);
        }
        lifetime = Some(Lifetime::Ttl(expiry.ttl));
    }

    // Read the value, and then change its expiry in a second step.
    let key = &request[1];
    run.read(key);
    let touches = lifetime.is_some();
    run.steps.extend(lifetime.map(|lifetime| {
        expiry.step(ExpiringWrite::TouchValue(Touch {
            namespace: run.namespace.to_owned(),
            key: key.clone(),
            lifetime,
            when: TouchWhen::Always,
        }))
    }));

    Ok(Box::new(move |results| {
        let value = results.value()?;
        if touches {
            results.existing::<Touch>()?;
        }
        Ok(Reply::maybe(value))
    }))
}

/// Returns the pairs of MSET or MSETNX.
fn pairs(namespace: &str, request: &Request, name: &str) -> Plan<Vec<TypedPut>> {
    let (pairs, rest) = request[1..].as_chunks::<2>();
    match rest {
        [] => Ok(pairs
            .iter()
            .map(|[key, value]| string(Put::new(namespace, key.clone(), value.clone())))
            .collect()),
        _ => Err(wrong_number(name)),
    }
}

pub(super) fn mset(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let pairs = pairs(run.namespace, &request, "mset")?;
    let count = pairs.len();
    run.steps.extend(pairs.into_iter().map(Step::from));
    Ok(Box::new(move |results| {
        for _ in 0..count {
            results.next()?;
        }
        Ok(Reply::OK)
    }))
}

/// Returns the comparisons and the steps of MSETNX.
pub(crate) fn msetnx(
    namespace: &str,
    request: &Request,
    limits: &dyn Limits,
) -> Plan<(Vec<Comparison>, Vec<Step>)> {
    // Each pair is a comparison and an operation, which count 64 bytes each.
    let checked = limits.check_size(request.len() * 64);
    checked.map_err(|error| Reply::from(&error))?;
    let pairs = pairs(namespace, request, "msetnx")?;
    let absent = |TypedPut { put, .. }: &TypedPut| Comparison {
        namespace: put.namespace.clone(),
        key: put.key.clone(),
        target: Target::Exists(false),
    };
    let compare = pairs.iter().map(absent).collect();
    Ok((compare, pairs.into_iter().map(Step::from).collect()))
}

fn add(key: &Bytes, by: i64, run: &mut OpenRun) -> Plan<Answer> {
    run.push(Step::Increment(Increment {
        namespace: run.namespace.to_owned(),
        key: key.clone(),
        by,
        lifetime: Lifetime::Keep,
    }));
    Ok(Box::new(|results| {
        Ok(Reply::Integer(results.of::<Increment>()?.value))
    }))
}

pub(super) fn incr(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    add(&request[1], 1, run)
}

pub(super) fn incrby(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    add(&request[1], integer(&request[2])?, run)
}

pub(super) fn decr(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    add(&request[1], -1, run)
}

pub(super) fn decrby(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let by = integer(&request[2])?.checked_neg();
    let by = by.ok_or_else(|| Reply::error("decrement would overflow"))?;
    add(&request[1], by, run)
}

/// INCRBYFLOAT, or HINCRBYFLOAT with a field.
pub(super) fn add_float(mut request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let by = request.pop().unwrap_or_default();
    let number = parse::<Score>(&by).ok_or(Fault::NotAFloat)?;
    let field = request.get(2).cloned();
    let is_hash = field.is_some();
    if is_hash && f64::from(number).is_infinite() {
        return Err(Reply::error("value is NaN or Infinity"));
    }
    run.push(Step::AddFloat(Box::new(AddFloat {
        namespace: run.namespace.to_owned(),
        key: request[1].clone(),
        field,
        by,
    })));
    Ok(Box::new(move |results| {
        match (results.fault(), results.of::<Box<AddFloat>>()) {
            (Some(Fault::NotAFloat), _) if is_hash => {
                Err(Reply::error("hash value is not a float"))
            }
            (Some(Fault::NotANumber), _) => {
                Err(Reply::error("increment would produce NaN or Infinity"))
            }
            (_, sum) => sum.map(Reply::Bytes),
        }
    }))
}

/// Changes a part of a value, and replies with a number.
pub(super) fn edit(key: &Bytes, change: ValueChange, run: &mut OpenRun) -> Plan<Answer> {
    run.push(Step::Edit(Edit {
        namespace: run.namespace.to_owned(),
        key: key.clone(),
        change,
    }));
    Ok(Box::new(|results| {
        Ok(Reply::Integer(results.of::<Edit>()?.result))
    }))
}

pub(super) fn append(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let change = ValueChange::Append(request[2].clone());
    edit(&request[1], change, run)
}

pub(super) fn setrange(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let offset = not_negative(&request[2], "offset is out of range")?;
    let bytes = request[3].clone();
    let change = ValueChange::Overwrite { offset, bytes };
    edit(&request[1], change, run)
}
