//! Sorted sets.

use std::ops::Bound;

use bytes::Bytes;
use common::{
    protocol::{
        AddRule, Aggregate, Answer as Found, Combination, End, Lookup, Mutation, Selection, Span,
    },
    types::{CollectionKind::SortedSet, Element, Score},
};

use super::{
    Answer, OpenRun, Plan, Reply, Request,
    collections::{
        Awaited, ElementScan, Pop, align, count_common, counted_keys, elements, first_name, name,
        names, number, pop_count, sample, sample_with, timeout, unsigned,
    },
    integer, mismatch, option,
    sets::{DIFF, combination},
    syntax_error, wrong_number,
};
use crate::redis::float;

const ENDS: [&str; 2] = ["min", "max"];

/// The meanings of the two ends of a range, as parameters of commands. With `ANY`, options decide.
pub(super) const RANK: u8 = 0;
pub(super) const SCORE: u8 = 1;
pub(super) const LEX: u8 = 2;
pub(super) const ANY: u8 = 3;

const fn side(is_reversed: bool) -> End {
    if is_reversed { End::Back } else { End::Front }
}

fn score(argument: &[u8]) -> Plan<Score> {
    float::exact(argument).ok_or_else(|| Reply::error("value is not a valid float"))
}

fn score_of(member: Option<Element>) -> Reply {
    member
        .and_then(|it| it.score())
        .map_or(Reply::Null, Reply::Double)
}

fn first_score(found: Found) -> Reply {
    score_of(elements(found).pop())
}

fn pair(member: &Element) -> (Reply, Reply) {
    (
        name(member),
        member.score().map_or(Reply::Null, Reply::Double),
    )
}

fn pairs(found: Found) -> Reply {
    Reply::Pairs(elements(found).iter().map(pair).collect())
}

fn members(with_scores: bool) -> fn(Found) -> Reply {
    if with_scores { pairs } else { names }
}

fn flat(popped: &[Element]) -> Vec<Reply> {
    popped
        .iter()
        .flat_map(|it| <[Reply; 2]>::from(pair(it)))
        .collect()
}

fn nested(popped: &[Element]) -> Vec<Reply> {
    let pairs = popped.chunks(1).map(|one| Reply::Array(flat(one)));
    vec![Reply::Array(pairs.collect())]
}

fn span(by: u8, low: &Bytes, high: &Bytes) -> Plan<Span> {
    let score = |bound: &[u8]| {
        let parsed = match bound {
            [b'(', rest @ ..] => float::rounded(rest).map(Bound::Excluded),
            _ => float::rounded(bound).map(Bound::Included),
        };
        parsed.ok_or_else(|| Reply::error("min or max is not a float"))
    };
    let name = |bound: &Bytes| match &bound[..] {
        b"-" | b"+" => Ok(Bound::Unbounded),
        [b'(', ..] => Ok(Bound::Excluded(bound.slice(1..))),
        [b'[', ..] => Ok(Bound::Included(bound.slice(1..))),
        _ => Err(Reply::error("min or max not valid string range item")),
    };
    Ok(match by {
        SCORE => Span::Scores(score(low)?, score(high)?),
        LEX => {
            let names = Span::Names(name(low)?, name(high)?);
            if low == "+" || high == "-" {
                Span::NONE
            } else {
                names
            }
        }
        _ => Span::Ranks(integer(low)?, integer(high)?),
    })
}

/// Parses `start stop [option...]`. Also returns whether the reply has scores.
fn selection(arguments: &[Bytes], given: u8, mut is_reversed: bool) -> Plan<(Selection, bool)> {
    // `given` is the kind of range that the command implies. Only with `ANY` may options choose the kind or the
    // direction.
    let (mut by, mut with_scores, mut limit) = (given, false, None);
    let mut options = arguments[2..].iter();
    while let Some(argument) = options.next() {
        match &*option(argument) {
            "withscores" => with_scores = true,
            "limit" => {
                let (offset, count) = options
                    .next()
                    .zip(options.next())
                    .ok_or_else(syntax_error)?;
                limit = Some((integer(offset)?, integer(count)?));
            }
            "rev" if given == ANY && !is_reversed => is_reversed = true,
            "byscore" if by == ANY => by = SCORE,
            "bylex" if by == ANY => by = LEX,
            _ => return Err(syntax_error()),
        }
    }

    // A range of ranks allows only a LIMIT with the count -1, and ignores it.
    let is_ranked = matches!(by, RANK | ANY);
    if is_ranked && limit.take().is_some_and(|(_, count)| count != -1) {
        return Err(Reply::error(
            "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
        ));
    }
    if with_scores && by == LEX {
        return Err(Reply::error(
            "syntax error, WITHSCORES not supported in combination with BYLEX",
        ));
    }

    // A reversed range of scores or names gives its high end first.
    let span = match is_reversed && !is_ranked {
        true => span(by, &arguments[1], &arguments[0])?,
        false => span(by, &arguments[0], &arguments[1])?,
    };

    // A negative offset selects nothing, and a negative count selects all the rest.
    let (offset, count) = limit.unwrap_or((0, -1));
    let selection = Selection {
        span,
        from: side(is_reversed),
        skip: u64::try_from(offset).unwrap_or(0),
        limit: if offset < 0 {
            0
        } else {
            u64::try_from(count).unwrap_or(u64::MAX)
        },
    };
    Ok((selection, with_scores))
}

/// ZRANGE and its older forms.
pub(super) fn range<const BY: u8, const REVERSED: bool>(
    request: Request,
    run: &mut OpenRun,
) -> Plan<Answer> {
    let (selection, with_scores) = selection(&request[2..], BY, REVERSED)?;
    let select = Lookup::Select(selection);
    run.look(SortedSet, &request[1], select, members(with_scores))
}

pub(super) fn zrangestore(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let (selection, false) = selection(&request[3..], ANY, false)? else {
        return Err(syntax_error());
    };
    let store = Mutation::StoreSelection(request[2].clone(), selection);
    run.change(SortedSet, &request[1], store, number)
}

/// ZCOUNT and ZLEXCOUNT.
pub(super) fn count<const BY: u8>(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let count = Lookup::Count(span(BY, &request[2], &request[3])?);
    run.look(SortedSet, &request[1], count, number)
}

pub(super) fn remove_range<const BY: u8>(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let remove = Mutation::RemoveSpan(span(BY, &request[2], &request[3])?);
    run.change(SortedSet, &request[1], remove, number)
}

pub(super) fn zadd(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    // Parse the options, which come before the first score.
    let (mut rule, mut counts_changes, mut increments) = (AddRule::default(), false, false);
    let mut rest = &request[2..];
    while let Some((argument, later)) = rest.split_first() {
        // Most commands have no options, so skip the lookup for an argument that does not start with a letter.
        if !argument.first().is_some_and(u8::is_ascii_alphabetic) {
            break;
        }

        // Set the flag that the option names.
        *match &*option(argument) {
            "nx" => &mut rule.only_new,
            "xx" => &mut rule.only_existing,
            "gt" => &mut rule.only_higher,
            "lt" => &mut rule.only_lower,
            "ch" => &mut counts_changes,
            "incr" => &mut increments,
            _ => break,
        } = true;
        rest = later;
    }

    // The rest must be one or more pairs of a score and a member.
    let (pairs @ [_, ..], []) = rest.as_chunks::<2>() else {
        return Err(syntax_error());
    };

    if rule.only_new && rule.only_existing {
        return Err(Reply::error(
            "XX and NX options at the same time are not compatible",
        ));
    }
    if u8::from(rule.only_new) + u8::from(rule.only_higher) + u8::from(rule.only_lower) > 1 {
        return Err(Reply::error(
            "GT, LT, and/or NX options at the same time are not compatible",
        ));
    }

    // With INCR, the command adds to the score of one member, and replies with the new score.
    if increments {
        let [[by, member]] = pairs else {
            return Err(Reply::error(
                "INCR option supports a single increment-element pair",
            ));
        };
        let add = Mutation::AddScore(member.clone(), score(by)?, rule);
        return run.change(SortedSet, &request[1], add, first_score);
    }

    // The result counts the added members and the updated ones. The reply includes the updated ones only with CH.
    let members = pairs
        .iter()
        .map(|[given, member]| Ok(Element::Scored(member.clone(), score(given)?)));
    let add = Mutation::Add(members.collect::<Plan<_>>()?, rule);
    run.change(SortedSet, &request[1], add, move |found| match found {
        Found::Numbers(counts) if !counts_changes => unsigned(counts.first().copied().unwrap_or(0)),
        found => number(found),
    })
}

pub(super) fn zincrby(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let add = Mutation::AddScore(request[3].clone(), score(&request[2])?, AddRule::default());
    run.change(SortedSet, &request[1], add, first_score)
}

pub(super) fn zrem(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let remove = Mutation::Remove(request[2..].to_vec());
    run.change(SortedSet, &request[1], remove, number)
}

pub(super) fn zcard(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    run.look(SortedSet, &request[1], Lookup::Length, number)
}

pub(super) fn zscore(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let find = Lookup::Find(request[2..].to_vec());
    run.look(SortedSet, &request[1], find, first_score)
}

pub(super) fn zmscore(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let names = request[2..].to_vec();
    let find = Lookup::Find(names.clone());
    run.look(SortedSet, &request[1], find, move |found| {
        align(&names, found, score_of)
    })
}

pub(super) fn rank<const REVERSED: bool>(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let with_score = match &request[3..] {
        [] => false,
        [flag] if option(flag) == "withscore" => true,
        [_] => return Err(syntax_error()),
        _ => return Err(wrong_number(if REVERSED { "zrevrank" } else { "zrank" })),
    };
    let (name, from) = (request[2].clone(), side(REVERSED));
    let rank = Lookup::Rank { name, from };
    run.look(SortedSet, &request[1], rank, move |found| match found {
        Found::Numbered(rank, mut member) if with_score => {
            Reply::Array(vec![unsigned(rank), score_of(member.pop())])
        }
        Found::Numbered(rank, _) => unsigned(rank),
        Found::Missing if with_score => Reply::NullArray,
        Found::Missing => Reply::Null,
        _ => mismatch(),
    })
}

pub(super) fn pop<const MAX: bool>(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let count = pop_count(&request)?;
    let pop = Mutation::Pop {
        others: Vec::new(),
        end: side(MAX),
        count: count.unwrap_or(1),
    };
    run.change(SortedSet, &request[1], pop, move |found| match count {
        Some(_) => pairs(found),
        None => Reply::Array(flat(&elements(found))),
    })
}

pub(super) fn blocking_pop<const MAX: bool>(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    Pop::one(&request, side(MAX))?.add(SortedSet, run, flat)
}

pub(super) fn await_pop(request: &Request) -> Plan<Option<Awaited>> {
    Awaited::of_pop(SortedSet, request)
}

pub(super) fn zmpop(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    Pop::parse(&request[1..], ENDS)?.add(SortedSet, run, nested)
}

pub(super) fn bzmpop(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    timeout(&request[1])?;
    Pop::parse(&request[2..], ENDS)?.add(SortedSet, run, nested)
}

pub(super) fn await_many(request: &Request) -> Plan<Option<Awaited>> {
    Awaited::of_many(SortedSet, request, ENDS)
}

pub(super) fn zscan(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let scan = ElementScan::parse(&request, Some("noscores"))?;
    run.look(SortedSet, &request[1], scan.lookup.clone(), |found| {
        scan.reply(found)
    })
}

pub(super) fn zrandmember(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let (chosen, reply): (_, fn(Found) -> Reply) = match sample_with(&request, "withscores")? {
        None => (sample(1)?, first_name),
        Some((chosen, with_scores)) => (chosen, members(with_scores)),
    };
    run.look(SortedSet, &request[1], Lookup::Sample(chosen), reply)
}

/// Splits `numkeys key... option...`.
fn sources<'a>(command: &[u8], arguments: &'a [Bytes]) -> Plan<(&'a [Bytes], &'a [Bytes])> {
    integer(&arguments[0])?;
    let none = format!(
        "at least 1 input key is needed for '{}' command",
        option(command)
    );
    counted_keys(arguments, [&none, "syntax error"])
}

/// Returns the combination of keys, and whether the reply has scores.
fn weighted(operator: usize, keys: &[Bytes], mut options: &[Bytes]) -> Plan<(Combination, bool)> {
    let (mut combined, mut with_scores) = (combination(operator, keys), false);
    while let Some((argument, rest)) = options.split_first() {
        options = match (&*option(argument), rest) {
            ("withscores", rest) => {
                with_scores = true;
                rest
            }
            ("weights", rest) if operator != DIFF && rest.len() >= keys.len() => {
                let weights = rest[..keys.len()].iter().map(|it| float::exact(it));
                let weights = weights.collect::<Option<_>>();
                combined.weights =
                    weights.ok_or_else(|| Reply::error("weight value is not a float"))?;
                &rest[keys.len()..]
            }
            ("aggregate", [how, rest @ ..]) if operator != DIFF => {
                combined.aggregate = match &*option(how) {
                    "sum" => Aggregate::Sum,
                    "min" => Aggregate::Min,
                    "max" => Aggregate::Max,
                    _ => return Err(syntax_error()),
                };
                rest
            }
            _ => return Err(syntax_error()),
        };
    }
    Ok((combined, with_scores))
}

/// ZUNION, ZINTER and ZDIFF.
pub(super) fn combine<const OPERATOR: usize>(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let (keys, options) = sources(&request[0], &request[1..])?;
    let (combined, with_scores) = weighted(OPERATOR, keys, options)?;
    let combine = Lookup::Combine(combined);
    run.look(SortedSet, &keys[0], combine, members(with_scores))
}

pub(super) fn store<const OPERATOR: usize>(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let (keys, options) = sources(&request[0], &request[2..])?;
    let (combined, false) = weighted(OPERATOR, keys, options)? else {
        return Err(syntax_error());
    };
    let store = Mutation::StoreCombination(keys[0].clone(), combined);
    run.change(SortedSet, &request[1], store, number)
}

pub(super) fn zintercard(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let (keys, options) = sources(&request[0], &request[1..])?;
    run.look(SortedSet, &keys[0], count_common(keys, options)?, number)
}
