//! Finds lists that an import without `--replace` mixes with older ones.

use std::{
    collections::{BTreeSet, HashMap},
    future::ready,
    hash::{BuildHasher, RandomState},
    pin::pin,
};

use bytes::Bytes;
use common::{
    Client, Error, Rejection,
    types::{Entry, ValueType},
};
use futures::{StreamExt, TryStreamExt, stream};

use super::Args;
use crate::{
    formats::{Item, read::excerpt, shape},
    operations::transfer::OnConflict,
    output::{Failure, Output, Tally, text::grouped, warning},
};

/// A larger source is no configuration, and its check would take long.
const MAX_KEYS: usize = 200_000;

/// The number of lists that are read at a time.
const PARALLEL: usize = 16;

/// The keys of a document, and its lists.
#[derive(Default)]
pub(super) struct Lists {
    seed: RandomState,
    /// The hashes of each key and its value.
    values: HashMap<u64, u64>,
    /// The prefix of the elements of each list.
    prefixes: BTreeSet<Bytes>,
}

impl Lists {
    pub(super) fn add(&mut self, item: &Item) {
        if self.values.len() > MAX_KEYS {
            return;
        }
        let key = &item.key;
        self.values
            .insert(self.seed.hash_one(key), self.seed.hash_one(&item.value));
        // Java properties number their elements in brackets.
        let is_first = |at: &usize| {
            matches!(
                &key[*at..],
                b"/0" | [b'/', b'0', b'/', ..] | [b'[', b'0', b']', ..]
            )
        };
        if let Some(at) = (0..key.len()).find(is_first) {
            self.prefixes.insert(key.slice(..=at));
        } else if item.value_type == Some(ValueType::Json)
            && matches!(&item.value[..], b"[]" | b"{}" | b"null" | b"~" | b"")
        {
            self.prefixes.insert([key, &b"/"[..]].concat().into());
        }
    }

    /// Warns of each list that has other elements than in the source. It works before and after the import.
    pub(super) async fn check(&self, client: &Client, args: &Args, output: &Output) {
        if self.values.len() > MAX_KEYS && !self.prefixes.is_empty() {
            let most = grouped(MAX_KEYS as u64);
            return warning(&format!(
                "the source has more than {most} keys, so old elements of its lists may stay unnoticed"
            ));
        }

        // Drop the prefixes of nested lists, because the scan of the outer list reads their keys, too. The prefixes are
        // sorted, so an inner one follows its outer one.
        let mut outermost = Vec::from_iter(&self.prefixes);
        outermost.dedup_by(|inner, outer| inner.starts_with(outer));
        let mut found = stream::iter(outermost)
            .map(|it| self.old_key(it, client, args))
            .buffered(PARALLEL);

        let mut warnings = Tally::default();
        while let Some(old) = found.next().await {
            match old {
                Ok(None) | Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => {}
                Ok(Some(key)) => {
                    let text = format!(
                        "a list differs from the source, because the old key {} stays; --replace makes a prefix equal to a file",
                        excerpt(key)
                    );
                    output.verbose(&text);
                    warnings.add("list", &text);
                }
                Err(error) => {
                    warning(&format!(
                        "old elements of lists may stay unnoticed: {}",
                        Failure::from(error).cause()
                    ));
                    break;
                }
            }
        }

        warnings.lines().for_each(|line| warning(&line));
    }

    /// Returns the first key of a list that the import leaves different from the source.
    async fn old_key(
        &self,
        prefix: &Bytes,
        client: &Client,
        args: &Args,
    ) -> Result<Option<Bytes>, Error> {
        let skips = args.on_conflict == OnConflict::Skip;
        let is_old = |entry: &Entry| match self.values.get(&self.seed.hash_one(&entry.key)) {
            Some(value) => skips && *value != self.seed.hash_one(&entry.value),
            None => {
                entry.key.get(prefix.len()).is_some_and(u8::is_ascii_digit)
                    && !shape::is_names_key(&entry.key)
            }
        };
        let mut list = client.namespace(&args.namespace).list(prefix.clone());
        if !skips {
            list = list.keys_only();
        }
        let mut old = pin!(list.entries().try_filter(|entry| ready(is_old(entry))));
        Ok(old.try_next().await?.map(|entry| entry.key))
    }
}
