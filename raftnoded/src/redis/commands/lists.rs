//! Lists.

use common::{
    protocol::{Answer as Found, End, Lookup, Mutation, Span},
    types::{CollectionKind::List, Element},
};

use super::{
    Answer, OpenRun, Plan, Reply, Request,
    collections::{
        Awaited, Pop, at_least, end, first_name, name, names, number, pop_count, timeout, unsigned,
    },
    integer, mismatch, option, syntax_error, wrong_number,
};

const ENDS: [&str; 2] = ["left", "right"];

const fn side(is_left: bool) -> End {
    if is_left { End::Front } else { End::Back }
}

/// LPUSH, RPUSH, LPUSHX and RPUSHX.
pub(super) fn push<const LEFT: bool, const EXISTING: bool>(
    request: Request,
    run: &mut OpenRun,
) -> Plan<Answer> {
    let push = Mutation::Push {
        end: side(LEFT),
        values: request[2..].to_vec(),
        only_existing: EXISTING,
    };
    run.change(List, &request[1], push, number)
}

pub(super) fn pop<const LEFT: bool>(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    if request.len() > 3 {
        return Err(wrong_number(if LEFT { "lpop" } else { "rpop" }));
    }
    let count = pop_count(&request)?;
    let pop = Mutation::Pop {
        others: Vec::new(),
        end: side(LEFT),
        count: count.unwrap_or(1),
    };
    run.change(List, &request[1], pop, move |found| match (count, found) {
        (None, found) => first_name(found),
        (Some(_), Found::Missing) => Reply::NullArray,
        (Some(_), found) => names(found),
    })
}

pub(super) fn blocking_pop<const LEFT: bool>(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    Pop::one(&request, side(LEFT))?.add(List, run, |popped| popped.iter().map(name).collect())
}

pub(super) fn await_pop(request: &Request) -> Plan<Option<Awaited>> {
    Awaited::of_pop(List, request)
}

fn nested(popped: &[Element]) -> Vec<Reply> {
    vec![Reply::Array(popped.iter().map(name).collect())]
}

pub(super) fn lmpop(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    Pop::parse(&request[1..], ENDS)?.add(List, run, nested)
}

pub(super) fn blmpop(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    timeout(&request[1])?;
    Pop::parse(&request[2..], ENDS)?.add(List, run, nested)
}

pub(super) fn await_many(request: &Request) -> Plan<Option<Awaited>> {
    Awaited::of_many(List, request, ENDS)
}

/// LMOVE and RPOPLPUSH, and their blocking forms, which have a timeout as their last argument.
pub(super) fn lmove(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let (from, onto, rest) = match &request[3..] {
        [from, onto, rest @ ..] => (end(from, ENDS)?, end(onto, ENDS)?, rest),
        rest => (End::Back, End::Front, rest),
    };
    rest.first().map(|it| timeout(it)).transpose()?;
    let to = request[2].clone();
    let transfer = Mutation::Move { from, to, onto };
    run.change(List, &request[1], transfer, first_name)
}

pub(super) fn await_move(request: &Request) -> Plan<Option<Awaited>> {
    Awaited::new(List, &request[1..2], timeout(&request[request.len() - 1])?)
}

pub(super) fn llen(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    run.look(List, &request[1], Lookup::Length, number)
}

pub(super) fn lindex(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let rank = integer(&request[2])?;
    let select = Lookup::Select(Span::Ranks(rank, rank).into());
    run.look(List, &request[1], select, first_name)
}

pub(super) fn lrange(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let span = Span::Ranks(integer(&request[2])?, integer(&request[3])?);
    run.look(List, &request[1], Lookup::Select(span.into()), names)
}

pub(super) fn lset(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let (rank, value) = (integer(&request[2])?, request[3].clone());
    let replace = Mutation::Replace { rank, value };
    run.change(List, &request[1], replace, |_| Reply::OK)
}

pub(super) fn linsert(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let insert = Mutation::Insert {
        side: end(&request[2], ["before", "after"])?,
        pivot: request[3].clone(),
        value: request[4].clone(),
    };
    run.change(List, &request[1], insert, number)
}

/// In these commands, 0 stands for no limit.
fn or_all(count: u64) -> u64 {
    if count == 0 { u64::MAX } else { count }
}

pub(super) fn lrem(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let count = integer(&request[2])?;
    let remove = Mutation::RemoveValue {
        value: request[3].clone(),
        from: side(count >= 0),
        limit: or_all(count.unsigned_abs()),
    };
    run.change(List, &request[1], remove, number)
}

pub(super) fn ltrim(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let keep = Mutation::Keep(integer(&request[2])?, integer(&request[3])?);
    run.change(List, &request[1], keep, |_| Reply::OK)
}

pub(super) fn lpos(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    // `within` is MAXLEN: the number of elements to compare, or 0 for all.
    let (mut rank, mut count, mut within) = (1, None, 0);
    for pair in request[3..].chunks(2) {
        let [name, value] = pair else {
            return Err(syntax_error());
        };
        match &*option(name) {
            "rank" => rank = integer(value)?,
            "count" => count = Some(at_least(0, value, "COUNT can't be negative")?),
            "maxlen" => within = at_least(0, value, "MAXLEN can't be negative")?,
            _ => return Err(syntax_error()),
        }
    }

    match rank {
        0 => Err(Reply::error(
            "RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to \
             start from the end of the list",
        )),
        i64::MIN => Err(Reply::error("value is out of range")),
        _ => Ok(()),
    }?;

    // The rank says which match comes first. A negative rank searches from the end of the list.
    let search = Lookup::Search {
        value: request[2].clone(),
        from: side(rank > 0),
        skip: rank.unsigned_abs() - 1,
        limit: count.map_or(1, or_all),
        within: or_all(within),
    };

    // With COUNT, the reply is an array, even for a single match.
    run.look(List, &request[1], search, move |found| {
        match (found, count) {
            (Found::Numbers(ranks), None) => ranks.first().copied().map_or(Reply::Null, unsigned),
            (Found::Numbers(ranks), Some(_)) => {
                Reply::Array(ranks.into_iter().map(unsigned).collect())
            }
            _ => mismatch(),
        }
    })
}
