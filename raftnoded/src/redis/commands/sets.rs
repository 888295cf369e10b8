//! Sets.

use bytes::Bytes;
use common::{
    protocol::{
        AddRule, Aggregate, Answer as Found, Combination, Lookup, Mutation, SetOperator, Span,
    },
    types::{CollectionKind::Set, Element},
};

use super::{
    Answer, OpenRun, Plan, Reply, Request,
    collections::{
        ElementScan, align, count_common, counted_keys, elements, first_name, name, names, number,
        pop_count, sample,
    },
    integer, syntax_error,
};

/// The operators, as parameters of commands.
pub(super) const UNION: usize = 0;
pub(super) const INTER: usize = 1;
pub(super) const DIFF: usize = 2;

/// Returns the combination of keys without weights.
pub(super) fn combination(operator: usize, keys: &[Bytes]) -> Combination {
    Combination {
        operator: [
            SetOperator::Union,
            SetOperator::Intersection,
            SetOperator::Difference,
        ][operator],
        others: keys[1..].to_vec(),
        weights: Vec::new(),
        aggregate: Aggregate::Sum,
    }
}

/// Sorts the members, numbers first. Redis promises no order, but programs are used to that of small sets.
fn members(found: Found) -> Reply {
    let mut members = elements(found);
    members.sort_by_cached_key(|it| integer(it.name()).map_err(|_| it.name().clone()));
    Reply::Set(members.iter().map(name).collect())
}

pub(super) fn sadd(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let members = request[2..].iter().cloned().map(Element::Plain);
    let add = Mutation::Add(members.collect(), AddRule::default());
    run.change(Set, &request[1], add, number)
}

pub(super) fn srem(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let remove = Mutation::Remove(request[2..].to_vec());
    run.change(Set, &request[1], remove, number)
}

pub(super) fn scard(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    run.look(Set, &request[1], Lookup::Length, number)
}

pub(super) fn sismember(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let find = Lookup::Find(request[2..].to_vec());
    run.look(Set, &request[1], find, |found| {
        Reply::count(elements(found).len())
    })
}

pub(super) fn smismember(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let names = request[2..].to_vec();
    let find = Lookup::Find(names.clone());
    run.look(Set, &request[1], find, move |found| {
        align(&names, found, |member| {
            Reply::Integer(member.is_some().into())
        })
    })
}

pub(super) fn smembers(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    run.look(Set, &request[1], Lookup::Select(Span::ALL.into()), members)
}

pub(super) fn sscan(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let scan = ElementScan::parse(&request, None)?;
    run.look(Set, &request[1], scan.lookup.clone(), |found| {
        scan.reply(found)
    })
}

pub(super) fn spop(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let count = pop_count(&request)?;
    let pop = Mutation::PopRandom(sample(count.unwrap_or(1).cast_signed())?);
    let reply = if count.is_some() { members } else { first_name };
    run.change(Set, &request[1], pop, reply)
}

pub(super) fn srandmember(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let (count, reply): (_, fn(Found) -> Reply) = match &request[2..] {
        [] => (1, first_name),
        [count] => (integer(count)?, names),
        _ => return Err(syntax_error()),
    };
    run.look(Set, &request[1], Lookup::Sample(sample(count)?), reply)
}

pub(super) fn smove(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let (to, name) = (request[2].clone(), request[3].clone());
    run.change(Set, &request[1], Mutation::MoveMember { name, to }, number)
}

/// SUNION, SINTER and SDIFF.
pub(super) fn combine<const OPERATOR: usize>(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let combine = Lookup::Combine(combination(OPERATOR, &request[1..]));
    run.look(Set, &request[1], combine, members)
}

pub(super) fn store<const OPERATOR: usize>(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let store =
        Mutation::StoreCombination(request[2].clone(), combination(OPERATOR, &request[2..]));
    run.change(Set, &request[1], store, number)
}

pub(super) fn sintercard(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let errors = [
        "numkeys should be greater than 0",
        "Number of keys can't be greater than number of args",
    ];
    let (keys, options) = counted_keys(&request[1..], errors)?;
    run.look(Set, &keys[0], count_common(keys, options)?, number)
}
