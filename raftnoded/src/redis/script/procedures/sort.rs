//! SORT and SORT_RO.

use bytes::Bytes;
use common::{
    protocol::Mutation,
    types::{CollectionKind, MAX_KEY_BYTES, Score},
};

use super::{Allowance, Failure, Host, Reply, bytes_of};
use crate::redis::{
    commands::{On, integer, option, parse, syntax_error},
    reply::WRONG_TYPE,
    request::Request,
};

#[derive(Default)]
struct Options {
    /// The pattern of the keys with the weights.
    by: Option<Bytes>,
    /// The patterns of the keys that replace each element in the result.
    gets: Vec<Bytes>,
    skip: usize,
    limit: Option<usize>,
    is_descending: bool,
    is_text: bool,
    target: Option<Bytes>,
}

impl Options {
    fn parse(arguments: &[Bytes], may_store: bool) -> Result<Self, Reply> {
        let (mut options, mut arguments) = (Self::default(), arguments.iter());
        while let Some(argument) = arguments.next() {
            let mut value = || arguments.next().cloned().ok_or_else(syntax_error);
            match &*option(argument) {
                order @ ("asc" | "desc") => options.is_descending = order == "desc",
                "alpha" => options.is_text = true,
                "by" => {
                    // One pattern without `*` turns the sorting off, wherever it stands.
                    let (new, old) = (value()?, options.by.take());
                    options.by = old.filter(|it| !it.contains(&b'*')).or(Some(new));
                }
                "get" => options.gets.push(value()?),
                "store" if may_store => options.target = Some(value()?),
                "limit" => {
                    options.skip = usize::try_from(integer(&value()?)?).unwrap_or(0);
                    options.limit = usize::try_from(integer(&value()?)?).ok();
                }
                _ => return Err(syntax_error()),
            }
        }
        Ok(options)
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Weight {
    Number(Score),
    Text(Option<Bytes>),
}

/// Parses a weight. A missing or empty one is 0.
fn number(text: Option<Bytes>) -> Result<Weight, Reply> {
    let text = text.filter(|it| !it.is_empty()).unwrap_or("0".into());
    parse(text.trim_ascii_start())
        .map(Weight::Number)
        .ok_or_else(|| Reply::error("One or more scores can't be converted into double"))
}

impl Host<'_, '_, '_> {
    pub(in crate::redis::script) fn sort(
        &mut self,
        request: &Request,
        may_store: bool,
    ) -> Result<Reply, Failure> {
        let (key, mut options) = (&request[1], Options::parse(&request[2..], may_store)?);
        let (first, last) = (&"0".into(), &"-1".into());

        // Read all elements, with the command that suits the type of the key. A missing key is an empty list.
        let Reply::Text(kind) = self.command("type", &[key])? else {
            return Err(syntax_error().into());
        };
        let all = match kind {
            "list" | "none" => self.command("lrange", &[key, first, last])?,
            "zset" => self.command("zrange", &[key, first, last])?,
            "set" => self.command("smembers", &[key])?,
            _ => Reply::Null,
        };
        let (Reply::Array(all) | Reply::Set(all)) = all else {
            return Err(Reply::Error(WRONG_TYPE.to_owned()).into());
        };
        let mut all = all.into_iter().filter_map(bytes_of).collect::<Vec<_>>();

        // `left` is the remaining allowance, which each use of a pattern reduces.
        let mut left = self.allowance();

        // A BY pattern without `*` turns the sorting off. But a set has no order to keep, so it is sorted as text.
        let mut keeps_order = options.by.as_ref().is_some_and(|it| !it.contains(&b'*'));
        if keeps_order && kind == "set" {
            (keeps_order, options.by, options.is_text) = (false, None, true);
        }
        if !keeps_order {
            all = self.ordered(all, &options, &mut left)?;
        } else if options.is_descending {
            all.reverse();
        }

        // Apply LIMIT, and replace each element with the values of the GET patterns, if there are any.
        let mut result = Vec::new();
        for element in all
            .into_iter()
            .skip(options.skip)
            .take(options.limit.unwrap_or(usize::MAX))
        {
            for pattern in &options.gets {
                result.push(self.substitute(pattern, &element, &mut left)?);
            }
            result.extend(options.gets.is_empty().then_some(Some(element)));
        }

        let Some(target) = &options.target else {
            return Ok(Reply::Array(result.into_iter().map(Reply::maybe).collect()));
        };

        // STORE replaces the target with a list, in which a missing value is an empty string.
        let values: Vec<_> = result.into_iter().map(Option::unwrap_or_default).collect();
        let count = values.len();
        let list = On(CollectionKind::List, &self.namespace, target);
        self.take([list.mutation(Mutation::StoreSorted(values))])?
            .next()?;
        Ok(Reply::count(count))
    }

    fn ordered(
        &mut self,
        all: Vec<Bytes>,
        options: &Options,
        left: &mut Allowance,
    ) -> Result<Vec<Bytes>, Failure> {
        let mut weighted = Vec::with_capacity(all.len());
        for element in all {
            let text = match &options.by {
                Some(pattern) => self.substitute(pattern, &element, left)?,
                None => Some(element.clone()),
            };
            weighted.push((
                if options.is_text {
                    Weight::Text(text)
                } else {
                    number(text)?
                },
                element,
            ));
        }

        // As in Redis, the elements decide between equal numbers, but elements with equal texts keep their order.
        weighted.sort_by(|one, other| {
            let order = match options.is_text {
                true => one.0.cmp(&other.0),
                false => one.cmp(other),
            };
            match options.is_descending {
                true => order.reverse(),
                false => order,
            }
        });
        Ok(weighted.into_iter().map(|(_, element)| element).collect())
    }

    /// Returns what a pattern names for an element: itself (`#`), a value (`name:*`), or a field (`name:*->field`).
    fn substitute(
        &mut self,
        pattern: &Bytes,
        element: &Bytes,
        left: &mut Allowance,
    ) -> Result<Option<Bytes>, Failure> {
        let Some(star) = pattern.iter().position(|it| *it == b'*') else {
            let found = (pattern == "#").then(|| element.clone());
            left.spend(pattern.len() + element.len())?;
            return Ok(found);
        };
        let arrow =
            (star..pattern.len().saturating_sub(2)).find(|at| pattern[*at..].starts_with(b"->"));
        let key = [
            &pattern[..star],
            element,
            &pattern[star + 1..arrow.unwrap_or(pattern.len())],
        ]
        .concat();
        // No key has such a name.
        if !(1..=MAX_KEY_BYTES).contains(&key.len()) {
            return left.spend(key.len()).map(|()| None);
        }
        let found = match arrow {
            Some(at) => self.value("hget", &[&key.into(), &pattern.slice(at + 2..)], left),
            None => self.value("get", &[&key.into()], left),
        };
        match found {
            Err(Failure::Error(error)) if error.is_wrong_type() => Ok(None),
            found => found,
        }
    }
}
