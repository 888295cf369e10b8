//! Sets.

use bytes::Bytes;
use common::{
    protocol::{
        AddRule, Aggregate, Answer as Found, Combination, Lookup, Mutation, SetOperator, Span, Step,
    },
    types::{CollectionKind::Set, Element},
};

use super::{
    Answer, Plan, Reply, Request,
    collections::{
        ElementScan, On, align, count_common, counted_keys, elements, first_name, name, names,
        number, pop_count, sample,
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

pub(super) fn sadd(namespace: &str, request: Request, steps: &mut Vec<Step>) -> Plan<Answer> {
    let members = request[2..].iter().cloned().map(Element::Plain);
    let add = Mutation::Add(members.collect(), AddRule::default());
    On(Set, namespace, &request[1]).change(add, steps, number)
}

pub(super) fn srem(namespace: &str, request: Request, steps: &mut Vec<Step>) -> Plan<Answer> {
    On(Set, namespace, &request[1]).change(Mutation::Remove(request[2..].to_vec()), steps, number)
}

pub(super) fn scard(namespace: &str, request: Request, steps: &mut Vec<Step>) -> Plan<Answer> {
    On(Set, namespace, &request[1]).look(Lookup::Length, steps, number)
}

pub(super) fn sismember(namespace: &str, request: Request, steps: &mut Vec<Step>) -> Plan<Answer> {
    let find = Lookup::Find(request[2..].to_vec());
    On(Set, namespace, &request[1]).look(find, steps, |found| Reply::count(elements(found).len()))
}

pub(super) fn smismember(namespace: &str, request: Request, steps: &mut Vec<Step>) -> Plan<Answer> {
    let names = request[2..].to_vec();
    On(Set, namespace, &request[1]).look(Lookup::Find(names.clone()), steps, move |found| {
        align(&names, found, |member| {
            Reply::Integer(member.is_some().into())
        })
    })
}

pub(super) fn smembers(namespace: &str, request: Request, steps: &mut Vec<Step>) -> Plan<Answer> {
    On(Set, namespace, &request[1]).look(Lookup::Select(Span::ALL.into()), steps, members)
}

pub(super) fn sscan(namespace: &str, request: Request, steps: &mut Vec<Step>) -> Plan<Answer> {
    let scan = ElementScan::parse(&request, None)?;
    On(Set, namespace, &request[1]).look(scan.lookup.clone(), steps, |found| scan.reply(found))
}

pub(super) fn spop(namespace: &str, request: Request, steps: &mut Vec<Step>) -> Plan<Answer> {
    let count = pop_count(&request)?;
    let pop = Mutation::PopRandom(sample(count.unwrap_or(1).cast_signed())?);
    On(Set, namespace, &request[1]).change(
        pop,
        steps,
        if count.is_some() { members } else { first_name },
    )
}

pub(super) fn srandmember(
    namespace: &str,
    request: Request,
    steps: &mut Vec<Step>,
) -> Plan<Answer> {
    let (count, reply): (_, fn(Found) -> Reply) = match &request[2..] {
        [] => (1, first_name),
        [count] => (integer(count)?, names),
        _ => return Err(syntax_error()),
    };
    On(Set, namespace, &request[1]).look(Lookup::Sample(sample(count)?), steps, reply)
}

pub(super) fn smove(namespace: &str, request: Request, steps: &mut Vec<Step>) -> Plan<Answer> {
    let (to, name) = (request[2].clone(), request[3].clone());
    On(Set, namespace, &request[1]).change(Mutation::MoveMember { name, to }, steps, number)
}

/// SUNION, SINTER and SDIFF.
pub(super) fn combine<const OPERATOR: usize>(
    namespace: &str,
    request: Request,
    steps: &mut Vec<Step>,
) -> Plan<Answer> {
    let combine = Lookup::Combine(combination(OPERATOR, &request[1..]));
    On(Set, namespace, &request[1]).look(combine, steps, members)
}

pub(super) fn store<const OPERATOR: usize>(
    namespace: &str,
    request: Request,
    steps: &mut Vec<Step>,
) -> Plan<Answer> {
    let store =
        Mutation::StoreCombination(request[2].clone(), combination(OPERATOR, &request[2..]));
    On(Set, namespace, &request[1]).change(store, steps, number)
}

pub(super) fn sintercard(namespace: &str, request: Request, steps: &mut Vec<Step>) -> Plan<Answer> {
    let errors = [
        "numkeys should be greater than 0",
        "Number of keys can't be greater than number of args",
    ];
    let (keys, options) = counted_keys(&request[1..], errors)?;
    On(Set, namespace, &keys[0]).look(count_common(keys, options)?, steps, number)
}
