//! Bloom filters, with the commands of RedisBloom.

use bytes::Bytes;
use common::{
    BloomFilter, Error, Rejection,
    protocol::Step,
    types::{AddItems, Condition, Get, MAX_ITEMS},
};

use super::{
    Answer, OpenRun, Plan, Reply, Request, collections::unsigned, integer, not_negative, option,
    parse, syntax_error,
};
use crate::redis::reply::WRONG_TYPE;

fn add(
    namespace: &str,
    key: &Bytes,
    items: &[Bytes],
    filter: BloomFilter,
    condition: Option<Condition>,
) -> Step {
    Step::AddItems(AddItems {
        namespace: namespace.to_owned(),
        key: key.clone(),
        items: items.to_vec(),
        filter: Box::new(filter),
        condition,
    })
}

fn flag(flag: bool) -> Reply {
    Reply::Integer(flag.into())
}

/// Plans `BF.RESERVE key error_rate capacity [EXPANSION factor | NONSCALING]`.
pub(super) fn reserve(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let error_rate = parse(&request[2]).ok_or_else(|| Reply::error("bad error rate"))?;
    let capacity = not_negative(&request[3], "bad capacity")?;

    // EXPANSION and NONSCALING both set the expansion, where 0 stands for a filter that does not grow. Several
    // options must agree.
    let mut expansion = None;
    let mut options = request[4..].iter();
    while let Some(argument) = options.next() {
        let wanted = match &*option(argument) {
            "nonscaling" => 0,
            "expansion" => {
                let factor = u32::try_from(integer(options.next().ok_or_else(syntax_error)?)?);
                let factor = factor.ok().filter(|factor| *factor > 0);
                factor.ok_or_else(|| Reply::error("bad expansion"))?
            }
            _ => return Err(syntax_error()),
        };
        if expansion.replace(wanted).is_some_and(|old| old != wanted) {
            return Err(Reply::error("the options for the expansion conflict"));
        }
    }

    let filter = BloomFilter::new(capacity, error_rate, expansion.unwrap_or(2));
    let filter = filter.map_err(|error| match error {
        Error::Invalid { message } => Reply::error(message),
        Error::TooLarge { .. } => Reply::limit(error),
        error => Reply::from(&error),
    })?;

    // Create the filter by adding no items to a key that must not exist yet.
    let absent = Some(Condition::Absent);
    run.push(add(run.namespace, &request[1], &[], filter, absent));

    Ok(Box::new(|results| {
        if let Some(Rejection::ConditionFailed { .. }) = results.rejection() {
            return Err(Reply::error("item exists"));
        }
        results.of::<AddItems>().map(|_| Reply::OK)
    }))
}

fn add_all(request: &Request, run: &mut OpenRun, reply: fn(Vec<Reply>) -> Reply) -> Plan<Answer> {
    let parts = request[2..].chunks(MAX_ITEMS);
    let count = parts.len();
    let filter = BloomFilter::small();
    run.steps
        .extend(parts.map(|items| add(run.namespace, &request[1], items, filter.clone(), None)));
    Ok(Box::new(move |results| {
        let mut replies = Vec::new();
        for _ in 0..count {
            replies.extend(results.of::<AddItems>()?.added.into_iter().map(flag));
        }
        Ok(reply(replies))
    }))
}

fn only(mut replies: Vec<Reply>) -> Reply {
    replies.pop().unwrap_or(Reply::Null)
}

pub(super) fn add_one(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    add_all(&request, run, only)
}

pub(super) fn madd(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    add_all(&request, run, Reply::Array)
}

/// Looks up items. A missing filter has none.
fn check(request: &Request, run: &mut OpenRun, reply: fn(Vec<Reply>) -> Reply) -> Plan<Answer> {
    let parts = request[2..].chunks(MAX_ITEMS);
    let counts: Vec<_> = parts.clone().map(<[Bytes]>::len).collect();
    run.steps.extend(parts.map(|items| {
        Step::Get(Get {
            items: items.to_vec(),
            ..Get::new(run.namespace, request[1].clone())
        })
    }));
    Ok(Box::new(move |results| {
        let mut replies = Vec::new();
        for count in counts {
            match results.entry()? {
                None => replies.extend(std::iter::repeat_n(flag(false), count)),
                Some(entry) if entry.bloom.is_some() => {
                    replies.extend(entry.value.iter().map(|answer| flag(*answer == 1)));
                }
                Some(_) => return Err(Reply::Error(WRONG_TYPE.to_owned())),
            }
        }
        Ok(reply(replies))
    }))
}

pub(super) fn exists(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    check(&request, run, only)
}

pub(super) fn mexists(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    check(&request, run, Reply::Array)
}

pub(super) fn info(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    // `wanted` is the position of the requested field. These names have the same order as the fields of the reply
    // below.
    let wanted = match &request[2..] {
        [] => None,
        [field] => {
            let fields = ["capacity", "size", "filters", "items", "expansion"];
            let wanted = fields.iter().position(|name| *name == option(field));
            Some(wanted.ok_or_else(|| Reply::error("invalid information value"))?)
        }
        _ => return Err(syntax_error()),
    };

    run.read(&request[1]);

    Ok(Box::new(move |results| {
        let entry = results.entry()?.ok_or_else(|| Reply::error("not found"))?;
        let filter = entry.bloom;
        let filter = filter.ok_or_else(|| Reply::Error(WRONG_TYPE.to_owned()))?;

        let expansion = match filter.expansion {
            0 => Reply::Null,
            factor => unsigned(factor.into()),
        };
        let mut fields = vec![
            ("Capacity", unsigned(filter.capacity())),
            ("Size", unsigned(filter.size())),
            ("Number of filters", Reply::count(filter.layers.len())),
            ("Number of items inserted", unsigned(filter.items())),
            ("Expansion rate", expansion),
        ];

        let named = |(name, value)| (Reply::Text(name), value);
        Ok(match wanted {
            Some(position) => Reply::Array(vec![fields.swap_remove(position).1]),
            None => Reply::Map(fields.into_iter().map(named).collect()),
        })
    }))
}
