//! Keys: their existence, names and expiry.

use std::time::Duration;

use bytes::Bytes;
use common::{
    Rejection,
    json::Fields,
    protocol::{ExpiringWrite, Step, StepResult},
    types::{
        CollectionKind, Condition, Delete, Entry, Get, Lifetime, Rename, Touch, TouchWhen,
        ValueType,
    },
};

use super::{
    Answer, MAX_OPTION_BYTES, OpenRun, Plan, Reply, Request, Results, distinct, get_all, inspect,
    integer, mismatch, option, visit,
};
use crate::redis::expiry::{Calendar, Unit};

fn delete(namespace: &str, keys: Vec<Bytes>) -> Step {
    Step::Delete(Delete::new(namespace, keys))
}

fn deleted(results: &mut Results) -> Result<Reply, Reply> {
    let deleted = results.existing::<Delete>()?.map_or(0, |it| it.deleted);
    Ok(Reply::Integer(deleted.cast_signed()))
}

pub(super) fn del(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    run.push(delete(run.namespace, distinct(&request[1..])));
    Ok(Box::new(deleted))
}

/// EXISTS, or TOUCH if the command uses the keys. A key given twice counts twice.
pub(super) fn exists<const USES: bool>(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let count = get_all(&request[1..], run, if USES { visit } else { inspect })?;
    Ok(Box::new(move |results| {
        let mut existing = 0;
        for _ in 0..count {
            existing += usize::from(results.entry()?.is_some());
        }
        Ok(Reply::count(existing))
    }))
}

/// Returns the type of a key, as the command TYPE names it.
pub(crate) fn type_of(entry: &Entry, value_type: Option<ValueType>) -> &'static str {
    match entry.collection() {
        Some(collection) if collection.kind == CollectionKind::Bitmap => "string",
        Some(collection) => collection.kind.as_str(),
        None if entry.bloom.is_some() => "MBbloom--",
        None if value_type == Some(ValueType::Text) => "string",
        None if Fields::parse(&entry.value).is_some() => "hash",
        None => "string",
    }
}

/// Returns the steps that read a key with its type.
pub(crate) fn read_typed(namespace: &str, key: &Bytes) -> [Step; 2] {
    [
        Step::GetType(Get::new(namespace, key.clone())),
        inspect(namespace, key),
    ]
}

/// Takes the results of [`read_typed`].
pub(crate) fn typed(results: &mut Results) -> Plan<Option<(Entry, Option<ValueType>)>> {
    let StepResult::Type(value_type) = results.next()? else {
        return Err(mismatch());
    };
    Ok(results.entry()?.map(|entry| (entry, value_type)))
}

pub(super) fn kind(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    run.steps.extend(read_typed(run.namespace, &request[1]));
    Ok(Box::new(|results| {
        let found = typed(results)?;
        Ok(Reply::Text(found.map_or("none", |(entry, value_type)| {
            type_of(&entry, value_type)
        })))
    }))
}

fn rename_to(request: &Request, condition: Option<Condition>, run: &mut OpenRun) {
    run.push(Step::Rename(Rename {
        namespace: run.namespace.to_owned(),
        from: request[1].clone(),
        to: request[2].clone(),
        condition,
    }));
}

fn renamed(results: &mut Results) -> Result<(), Reply> {
    match results.existing::<Rename>()? {
        Some(reply) if reply.found => Ok(()),
        _ => Err(Reply::error("no such key")),
    }
}

pub(super) fn rename(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    rename_to(&request, None, run);
    Ok(Box::new(|results| renamed(results).map(|()| Reply::OK)))
}

pub(super) fn renamenx(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    rename_to(&request, Some(Condition::Absent), run);
    Ok(Box::new(|results| {
        if let Some(Rejection::ConditionFailed { .. }) = results.rejection() {
            return Ok(Reply::Integer(0));
        }
        renamed(results).map(|()| Reply::Integer(1))
    }))
}

fn touch(namespace: &str, key: &Bytes, lifetime: Lifetime, when: TouchWhen) -> ExpiringWrite {
    ExpiringWrite::Touch(Touch {
        namespace: namespace.to_owned(),
        key: key.clone(),
        lifetime,
        when,
    })
}

fn touched(results: &mut Results) -> Result<Reply, Reply> {
    let changed = results.existing::<Touch>()?.is_some_and(|it| it.changed);
    Ok(Reply::Integer(changed.into()))
}

pub(super) fn persist(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let (lifetime, when) = (Lifetime::Forever, TouchWhen::Expires);
    run.push(touch(run.namespace, &request[1], lifetime, when).into());
    Ok(Box::new(touched))
}

fn expire_in(
    request: Request,
    run: &mut OpenRun,
    calendar: &Calendar,
    (unit, name): (Unit, &str),
) -> Plan<Answer> {
    let expiry = calendar.expiry(integer(&request[2])?, unit, name)?;

    // Combine the options NX, XX, GT and LT into one condition.
    let mut when = None;
    for argument in &request[3..] {
        let new = match &*option(argument) {
            "nx" => TouchWhen::Forever,
            "xx" => TouchWhen::Expires,
            "gt" => TouchWhen::Later,
            "lt" => TouchWhen::Earlier,
            _ => {
                let other = argument[..argument.len().min(MAX_OPTION_BYTES)].escape_ascii();
                return Err(Reply::error(format!("Unsupported option {other}")));
            }
        };

        when = match (when, new) {
            (None, new) => Some(new),
            (Some(old), new) if old == new => Some(new),

            // GT implies XX, because a key without expiry already expires later than any date.
            (Some(TouchWhen::Expires), TouchWhen::Later)
            | (Some(TouchWhen::Later), TouchWhen::Expires) => Some(TouchWhen::Later),
            (Some(TouchWhen::Expires), TouchWhen::Earlier)
            | (Some(TouchWhen::Earlier), TouchWhen::Expires) => {
                return Err(Reply::error("raftnode does not support XX with LT"));
            }
            (
                Some(TouchWhen::Later | TouchWhen::Earlier),
                TouchWhen::Later | TouchWhen::Earlier,
            ) => {
                return Err(Reply::error(
                    "GT and LT options at the same time are not compatible",
                ));
            }
            _ => {
                return Err(Reply::error(
                    "NX and XX, GT or LT options at the same time are not compatible",
                ));
            }
        };
    }

    let key = &request[1];

    // A time in the past deletes the key. That also holds with LT, because the past is earlier than any expiry.
    if expiry.has_passed() && matches!(when, None | Some(TouchWhen::Earlier)) {
        run.push(delete(run.namespace, vec![key.clone()]));
        return Ok(Box::new(deleted));
    }

    // Otherwise set the TTL. This also covers a time in the past with NX, XX or GT, because a delete cannot depend on
    // the expiry. A TTL of zero hides the key from the next step on.
    let (lifetime, when) = (Lifetime::Ttl(expiry.ttl), when.unwrap_or_default());
    run.push(expiry.step(touch(run.namespace, key, lifetime, when)));
    Ok(Box::new(touched))
}

pub(super) fn expire(request: Request, run: &mut OpenRun, calendar: &Calendar) -> Plan<Answer> {
    expire_in(request, run, calendar, (Unit::Seconds, "expire"))
}

pub(super) fn pexpire(request: Request, run: &mut OpenRun, calendar: &Calendar) -> Plan<Answer> {
    expire_in(request, run, calendar, (Unit::Milliseconds, "pexpire"))
}

pub(super) fn expireat(request: Request, run: &mut OpenRun, calendar: &Calendar) -> Plan<Answer> {
    expire_in(request, run, calendar, (Unit::UnixSeconds, "expireat"))
}

pub(super) fn pexpireat(request: Request, run: &mut OpenRun, calendar: &Calendar) -> Plan<Answer> {
    let unit = Unit::UnixMilliseconds;
    expire_in(request, run, calendar, (unit, "pexpireat"))
}

/// When a key expires.
struct End {
    ttl: Duration,
    /// The time since 1970.
    date: Duration,
}

/// Replies with a number made from the expiry, -1 without one, or -2 for a missing key.
fn end(
    request: &Request,
    run: &mut OpenRun,
    calendar: &Calendar,
    number: fn(End) -> u128,
) -> Plan<Answer> {
    let date = calendar.date.clone();
    run.push(inspect(run.namespace, &request[1]));
    run.push(Step::GetDate(Get::new(run.namespace, request[1].clone())));
    Ok(Box::new(move |results| {
        let ttl = match results.entry()?.map(|entry| entry.ttl) {
            None => return Ok(Reply::Integer(-2)),
            Some(None) => return Ok(Reply::Integer(-1)),
            Some(Some(ttl)) => ttl,
        };
        let now = date.now();
        let end = match results.next() {
            Ok(StepResult::Date(Some(stored))) => {
                let date = Duration::from_millis(stored);
                // A member's copy of the clock is late by one commit, which would make the TTL end after the date.
                let ttl = ttl.min(date.saturating_sub(now));
                End { ttl, date }
            }
            _ => End {
                ttl,
                date: now.saturating_add(ttl),
            },
        };
        Ok(Reply::Integer(
            i64::try_from(number(end)).unwrap_or(i64::MAX),
        ))
    }))
}

fn rounded(time: Duration) -> u128 {
    (time.as_millis() + 500) / 1000
}

pub(super) fn ttl(request: Request, run: &mut OpenRun, calendar: &Calendar) -> Plan<Answer> {
    end(&request, run, calendar, |it| rounded(it.ttl))
}

pub(super) fn pttl(request: Request, run: &mut OpenRun, calendar: &Calendar) -> Plan<Answer> {
    end(&request, run, calendar, |it| it.ttl.as_millis())
}

pub(super) fn expiretime(request: Request, run: &mut OpenRun, calendar: &Calendar) -> Plan<Answer> {
    end(&request, run, calendar, |it| rounded(it.date))
}

pub(super) fn pexpiretime(
    request: Request,
    run: &mut OpenRun,
    calendar: &Calendar,
) -> Plan<Answer> {
    end(&request, run, calendar, |it| it.date.as_millis())
}
