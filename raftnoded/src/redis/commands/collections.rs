//! Shared helpers for the commands on collections. The state machine implements the operations.

use std::time::Duration;

use bytes::Bytes;
use common::{
    Rejection,
    protocol::{Answer as Found, End, Lookup, Mutation, OnCollection, Sample, Step, StepResult},
    types::{CollectionKind, Element, Score},
};
use raftnoded_base::limits::MAX_WAITED_KEYS;

use super::{
    Answer, OpenRun, Pattern, Plan, Reply, Request, Results, integer, mismatch, option, parse,
    syntax_error,
};
use crate::redis::float;

/// The collection of a command.
#[derive(Clone, Copy)]
pub(crate) struct On<'a>(pub CollectionKind, pub &'a str, pub &'a Bytes);

impl On<'_> {
    fn with<T>(self, operation: T) -> Box<OnCollection<T>> {
        Box::new(OnCollection {
            namespace: self.1.to_owned(),
            key: self.2.clone(),
            kind: self.0,
            operation,
        })
    }

    pub(crate) fn lookup(self, lookup: Lookup) -> Step {
        Step::Lookup(self.with(lookup))
    }

    pub(crate) fn mutation(self, mutation: Mutation) -> Step {
        Step::Mutate(self.with(mutation))
    }
}

impl OpenRun<'_> {
    /// Adds a step that reads a collection, and replies with its result.
    pub(super) fn look(
        &mut self,
        kind: CollectionKind,
        key: &Bytes,
        lookup: Lookup,
        reply: impl FnOnce(Found) -> Reply + Send + 'static,
    ) -> Plan<Answer> {
        self.push(On(kind, self.namespace, key).lookup(lookup));
        Ok(Box::new(|results| found(results).map(reply)))
    }

    /// Adds a step that changes a collection, and replies with its result.
    pub(super) fn change(
        &mut self,
        kind: CollectionKind,
        key: &Bytes,
        mutation: Mutation,
        reply: impl FnOnce(Found) -> Reply + Send + 'static,
    ) -> Plan<Answer> {
        self.push(On(kind, self.namespace, key).mutation(mutation));
        Ok(Box::new(|results| found(results).map(reply)))
    }
}

/// Takes the result of a step for a collection.
pub(crate) fn found(results: &mut Results) -> Plan<Found> {
    if let Some(Rejection::ReplyTooLarge { .. }) = results.rejection() {
        return Err(Reply::too_many());
    }
    match results.next()? {
        StepResult::Found(found) | StepResult::Mutated(found) => Ok(found),
        _ => Err(mismatch()),
    }
}

pub(super) fn number(found: Found) -> Reply {
    match found {
        Found::Number(number) => Reply::Integer(number),
        Found::Numbers(numbers) => unsigned(numbers.iter().sum()),
        _ => mismatch(),
    }
}

pub(super) fn unsigned(number: u64) -> Reply {
    Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}

pub(crate) fn elements(found: Found) -> Vec<Element> {
    match found {
        Found::Elements(elements) | Found::Numbered(_, elements) => elements,
        _ => Vec::new(),
    }
}

pub(super) fn name(element: &Element) -> Reply {
    Reply::Bytes(element.name().clone())
}

pub(super) fn names(found: Found) -> Reply {
    Reply::Array(elements(found).iter().map(name).collect())
}

/// Replies with the only element, or null.
pub(super) fn first_name(found: Found) -> Reply {
    elements(found).first().map_or(Reply::Null, name)
}

/// Returns the element for each name that was looked up.
pub(super) fn align(names: &[Bytes], found: Found, reply: fn(Option<Element>) -> Reply) -> Reply {
    let mut found = elements(found).into_iter().peekable();
    let replies = names
        .iter()
        .map(|name| reply(found.next_if(|it| it.name() == name)));
    Reply::Array(replies.collect())
}

/// Parses a number that is at least `least`.
pub(super) fn at_least(least: u64, argument: &[u8], error: &str) -> Plan<u64> {
    let number = integer(argument).ok().and_then(|it| u64::try_from(it).ok());
    number
        .filter(|it| *it >= least)
        .ok_or_else(|| Reply::error(error))
}

/// Parses the optional count of a pop.
pub(super) fn pop_count(request: &Request) -> Plan<Option<u64>> {
    match &request[2..] {
        [] => Ok(None),
        [count] => at_least(0, count, "value is out of range, must be positive").map(Some),
        _ => Err(syntax_error()),
    }
}

/// Returns a random choice. A negative count allows repeats.
pub(super) fn sample(count: i64) -> Plan<Sample> {
    if count < -i64::MAX / 2 {
        return Err(Reply::error("value is out of range"));
    }
    Ok(Sample {
        seed: rand::random(),
        count: count.unsigned_abs(),
        repeats: count < 0,
    })
}

/// Parses `[count [WITH...]]` after the key. Returns the choice, and whether the option is there.
pub(super) fn sample_with(request: &Request, with: &str) -> Plan<Option<(Sample, bool)>> {
    let Some((count, options)) = request[2..].split_first() else {
        return Ok(None);
    };
    let chosen = sample(integer(count)?)?;
    match options {
        [] => Ok(Some((chosen, false))),
        [flag] if option(flag) == with => match chosen.count > i64::MAX as u64 / 2 {
            true => Err(Reply::error("value is out of range")),
            false => Ok(Some((chosen, true))),
        },
        _ => Err(syntax_error()),
    }
}

/// Splits arguments that start with the number of their keys.
pub(super) fn counted_keys<'a>(
    arguments: &'a [Bytes],
    errors: [&str; 2],
) -> Plan<(&'a [Bytes], &'a [Bytes])> {
    let (count, rest) = arguments.split_first().ok_or_else(syntax_error)?;
    let count = usize::try_from(at_least(1, count, errors[0])?).unwrap_or(usize::MAX);
    rest.split_at_checked(count)
        .ok_or_else(|| Reply::error(errors[1]))
}

/// Parses the rest of SINTERCARD and ZINTERCARD.
pub(super) fn count_common(keys: &[Bytes], options: &[Bytes]) -> Plan<Lookup> {
    let mut limit = 0;
    for pair in options.chunks(2) {
        match pair {
            [name, value] if option(name) == "limit" => {
                limit = at_least(0, value, "LIMIT can't be negative")?
            }
            _ => return Err(syntax_error()),
        }
    }
    Ok(Lookup::CountCommon {
        others: keys[1..].to_vec(),
        limit: if limit == 0 { u64::MAX } else { limit },
    })
}

/// A pop from the first of several keys that has elements.
pub(super) struct Pop {
    pub keys: Vec<Bytes>,
    pub end: End,
    pub count: u64,
}

impl Pop {
    /// Parses `numkeys key... END [COUNT count]`. `ends` names the front and the back.
    pub(super) fn parse(arguments: &[Bytes], ends: [&str; 2]) -> Plan<Self> {
        let (keys, rest) = counted_keys(
            arguments,
            ["numkeys should be greater than 0", "syntax error"],
        )?;
        let (side, options) = rest.split_first().ok_or_else(syntax_error)?;
        let end = end(side, ends)?;
        let count = match options {
            [] => 1,
            [name, count] if option(name) == "count" => {
                at_least(1, count, "count should be greater than 0")?
            }
            _ => return Err(syntax_error()),
        };
        let keys = keys.to_vec();
        Ok(Self { keys, end, count })
    }

    /// Parses `key... timeout`.
    pub(super) fn one(request: &Request, end: End) -> Plan<Self> {
        timeout(&request[request.len() - 1])?;
        let keys = request[1..request.len() - 1].to_vec();
        Ok(Self {
            keys,
            end,
            count: 1,
        })
    }

    /// Adds the step. The reply has the key, then the result of `rest`.
    pub(super) fn add(
        self,
        kind: CollectionKind,
        run: &mut OpenRun,
        rest: fn(&[Element]) -> Vec<Reply>,
    ) -> Plan<Answer> {
        let Self { keys, end, count } = self;
        let others = keys[1..].to_vec();
        let first = keys[0].clone();
        let pop = Mutation::Pop { others, end, count };
        run.change(kind, &first, pop, move |found| {
            let Found::Numbered(position, popped) = found else {
                return Reply::NullArray;
            };
            let key = usize::try_from(position)
                .ok()
                .and_then(|at| keys.get(at).cloned());
            let replies = [Reply::maybe(key)].into_iter().chain(rest(&popped));
            Reply::Array(replies.collect())
        })
    }
}

pub(super) fn end(argument: &[u8], [front, back]: [&str; 2]) -> Plan<End> {
    match option(argument) {
        name if name == front => Ok(End::Front),
        name if name == back => Ok(End::Back),
        _ => Err(syntax_error()),
    }
}

/// Parses the seconds that a command waits. 0 is forever.
pub(super) fn timeout(argument: &[u8]) -> Plan<Option<Duration>> {
    let seconds = parse::<Score>(argument).map(f64::from);
    let seconds = seconds.ok_or_else(|| Reply::error("timeout is not a float or out of range"))?;
    if seconds < 0.0 {
        return Err(Reply::error("timeout is negative"));
    }
    let timeout = Duration::try_from_secs_f64(seconds).ok();
    let timeout = timeout.filter(|it| i64::try_from(it.as_millis()).is_ok());
    let timeout = timeout.ok_or_else(|| Reply::error("timeout is out of range"))?;
    Ok((seconds > 0.0).then_some(timeout))
}

/// Parses the milliseconds that a command waits. 0 is forever.
pub(crate) fn millis_to_wait(argument: &[u8]) -> Plan<Option<Duration>> {
    let ms =
        integer(argument).map_err(|_| Reply::error("timeout is not an integer or out of range"))?;
    let ms = u64::try_from(ms).map_err(|_| Reply::error("timeout is negative"))?;
    Ok((ms > 0).then(|| Duration::from_millis(ms)))
}

/// The keys and the timeout of a blocking command.
pub(crate) struct Awaited {
    pub kind: CollectionKind,
    pub keys: Vec<Bytes>,
    pub timeout: Option<Duration>,
    /// The positions of the arguments `$` of XREAD, each with that of its key.
    pub latest: Vec<(usize, usize)>,
    /// The group of XREADGROUP.
    pub group: Option<Bytes>,
}

impl Awaited {
    pub(super) fn new(
        kind: CollectionKind,
        keys: &[Bytes],
        timeout: Option<Duration>,
    ) -> Plan<Option<Self>> {
        if keys.len() > MAX_WAITED_KEYS {
            return Err(Reply::error(format!(
                "a command waits for at most {MAX_WAITED_KEYS} keys"
            )));
        }
        Ok(Some(Self {
            kind,
            keys: super::distinct(keys),
            timeout,
            latest: Vec::new(),
            group: None,
        }))
    }

    /// Parses `key... timeout`.
    pub(super) fn of_pop(kind: CollectionKind, request: &Request) -> Plan<Option<Self>> {
        let last = request.len() - 1;
        Self::new(kind, &request[1..last], timeout(&request[last])?)
    }

    /// Parses `timeout numkeys key...`.
    pub(super) fn of_many(
        kind: CollectionKind,
        request: &Request,
        ends: [&str; 2],
    ) -> Plan<Option<Self>> {
        Self::new(
            kind,
            &Pop::parse(&request[2..], ends)?.keys,
            timeout(&request[1])?,
        )
    }
}

/// The arguments of SSCAN, ZSCAN and HSCAN.
pub(super) struct ElementScan {
    pub lookup: Lookup,
    pub pattern: Pattern,
    pub has_values: bool,
}

impl ElementScan {
    /// `without` is the option that omits the values.
    pub(super) fn parse(request: &Request, without: Option<&str>) -> Plan<Self> {
        let cursor = parse(&request[2]).ok_or_else(|| Reply::error("invalid cursor"))?;
        let (mut pattern, mut count, mut has_values) = (Pattern::all(), 10, true);
        let mut options = request[3..].iter();
        while let Some(argument) = options.next() {
            match &*option(argument) {
                "match" => pattern = Pattern::new(options.next().ok_or_else(syntax_error)?.clone()),
                "count" => {
                    let given = u64::try_from(integer(options.next().ok_or_else(syntax_error)?)?);
                    count = given.ok().filter(|it| *it > 0).ok_or_else(syntax_error)?;
                }
                name if Some(name) == without => has_values = false,
                _ => return Err(syntax_error()),
            }
        }
        Ok(Self {
            lookup: Lookup::Scan { cursor, count },
            pattern,
            has_values,
        })
    }

    /// Replies with the cursor and the elements that match.
    pub(super) fn reply(mut self, found: Found) -> Reply {
        let Found::Numbered(cursor, elements) = found else {
            return mismatch();
        };
        let mut items = Vec::new();
        for element in elements {
            match self.pattern.matches(element.name()) {
                Ok(true) => items.push(name(&element)),
                Ok(false) => continue,
                Err(error) => return error,
            }
            match element {
                Element::Scored(_, score) if self.has_values => {
                    items.push(Reply::text(float::text(score)))
                }
                Element::Field(_, value) if self.has_values => items.push(Reply::Bytes(value)),
                _ => {}
            }
        }
        Reply::Array(vec![Reply::text(cursor.to_string()), Reply::Array(items)])
    }
}
