//! COPY.

use bytes::Bytes;
use common::{
    protocol::{
        Answer, BitOperator, GroupLookup, GroupRow, Lookup, Mutation, Span, Step, StepResult,
        TypedPut,
    },
    types::{CollectionKind, Element, Get, Lifetime, Put},
};

use super::{Failure, Host, Reply};
use crate::redis::{
    commands::{On, elements, found, option, read_typed, syntax_error, typed},
    request::Request,
};

impl Host<'_, '_, '_> {
    pub(in crate::redis::script) fn copy(&mut self, request: &Request) -> Result<Reply, Failure> {
        let (mut options, mut namespace, mut replaces) =
            (request[3..].iter(), self.namespace.clone(), false);
        while let Some(argument) = options.next() {
            match &*option(argument) {
                "replace" => replaces = true,
                "db" => namespace = self.database(options.next().ok_or_else(syntax_error)?)?,
                _ => return Err(syntax_error().into()),
            }
        }
        if namespace == self.namespace && request[1] == request[2] {
            return Err(Reply::error("source and destination objects are the same").into());
        }
        let source = std::mem::replace(&mut self.namespace, namespace);
        let copied = self.copy_from(&source, &request[1], &request[2], replaces);
        self.namespace = source;
        Ok(Reply::Integer(copied?.into()))
    }

    /// Copies a key into the selected database. Returns whether it did.
    fn copy_from(
        &mut self,
        source: &str,
        from: &Bytes,
        to: &Bytes,
        replaces: bool,
    ) -> Result<bool, Failure> {
        // Read the source key with its type and its date of expiry. The date stays in `results` until the copy exists.
        let date = Step::GetDate(Get::new(source, from.clone()));
        let mut results = self.take(read_typed(source, from).into_iter().chain([date]))?;
        let Some((entry, value_type)) = typed(&mut results)? else {
            return Ok(false);
        };

        if !replaces && self.command("exists", &[to])? != Reply::Integer(0) {
            return Ok(false);
        }

        // Write the copy.
        let steps = match entry.collection() {
            // Copy a bitmap within a namespace as an OR of one source, so that its blocks stay out of the log.
            Some(it) if it.kind == CollectionKind::Bitmap && source == self.namespace => {
                vec![
                    On(it.kind, source, to)
                        .mutation(Mutation::CombineBits(BitOperator::Or, vec![from.clone()])),
                ]
            }
            Some(collection) => self.steps_to_copy(On(collection.kind, source, from), to)?,
            None if entry.bloom.is_some() => {
                return Err(Reply::error("a Bloom filter cannot be copied").into());
            }
            None => vec![
                TypedPut {
                    put: Put::new(&self.namespace, to.clone(), entry.value),
                    value_type,
                }
                .into(),
            ],
        };
        for step in steps {
            self.take([step])?.next()?;
        }

        // Give the copy the expiry of the source: its date if one is stored, or else its remaining TTL.
        match (results.next()?, entry.ttl) {
            (StepResult::Date(Some(date)), _) => {
                self.command("pexpireat", &[to, &date.to_string().into()])?
            }
            (_, Some(ttl)) => {
                self.command("pexpire", &[to, &ttl.as_millis().to_string().into()])?
            }
            (_, None) => return Ok(true),
        };
        Ok(true)
    }

    fn look_up(&mut self, on: On<'_>, lookup: Lookup) -> Result<Answer, Failure> {
        Ok(found(&mut self.take([on.lookup(lookup)])?)?)
    }

    /// Returns the steps that copy a collection to a key in the selected database. `from` has the kind, the namespace
    /// and the key of the source.
    fn steps_to_copy(&mut self, from: On<'_>, to: &Bytes) -> Result<Vec<Step>, Failure> {
        let load = |elements, is_first| Mutation::Load {
            elements,
            is_first,
            last_id: None,
            lifetime: if is_first {
                Lifetime::Default
            } else {
                Lifetime::Keep
            },
        };

        // Copy the elements.
        let mut mutations = Vec::new();
        if from.1 == self.namespace {
            // Let each member copy them from its own state, so that they stay out of the log.
            mutations.push(Mutation::StoreCopy(from.2.clone()));
        } else {
            let all = elements(self.look_up(from, Lookup::Select(Span::ALL.into()))?);
            mutations.push(load(all, true));
        }

        // A stream also has counters and consumer groups.
        if from.0 == CollectionKind::Stream
            && let Answer::Stream(_, counters) = self.look_up(from, Lookup::Describe)?
        {
            let mut rows = elements(self.look_up(
                from,
                Lookup::Groups(GroupLookup::Details { limit: u64::MAX }),
            )?);
            for row in &mut rows {
                // Clear the lag, so that the load keeps `read` instead of deriving it. The copy has the same counters,
                // so `read` still holds.
                if let Element::OfGroup(row) = row
                    && let GroupRow::Group(group) = &mut **row
                {
                    group.lag = None;
                }
            }

            mutations.push(Mutation::SetCounters {
                last: counters.last,
                added: Some(counters.added),
                last_removed: Some(counters.last_removed),
            });
            mutations.extend((!rows.is_empty()).then(|| load(rows, false)));
        }

        let on = On(from.0, &self.namespace, to);
        Ok(mutations.into_iter().map(|it| on.mutation(it)).collect())
    }
}
