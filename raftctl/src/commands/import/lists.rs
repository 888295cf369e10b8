//! Makes a list one value for an import without `--replace`.
//!
//! The elements of a list are numbered keys. Writing them one by one would leave the end of a longer list, and programs
//! would read a list that no file ever had. So `--on-conflict` applies to a list as a whole.

use std::{collections::HashSet, future::ready};

use bytes::Bytes;
use common::{
    Client, Error, ErrorCode,
    types::{Entry, ValueType},
};
use futures::{StreamExt, TryStreamExt, stream};

use super::Args;
use crate::{
    formats::{Item, read::excerpt, shape::folders_above},
    operations::transfer::{OnConflict, lists, place::Unit, plan::reason_to_spare},
    output::{Exit, Failure},
};

/// The number of lists that are read at a time.
const PARALLEL: usize = 64;

/// The lists in one pass over a source. Each is known by its [stem](Item::list).
pub(super) struct Lists<'a> {
    client: &'a Client,
    args: &'a Args,
    unit: Unit,
    seen: HashSet<Bytes>,
    /// The lists that stay as they are stored.
    skipped: HashSet<Bytes>,
    /// The stems of the maps and scalars so far.
    others: HashSet<Bytes>,
}

/// A batch after `--on-conflict` was applied to its lists.
pub(super) struct Settled {
    /// The keys to write.
    pub(super) items: Vec<Item>,
    /// The stored keys of its lists that the new lists lack.
    pub(super) deletes: Vec<Entry>,
    /// The number of keys that are left out, because their list exists.
    pub(super) skipped: u64,
}

impl<'a> Lists<'a> {
    pub(super) fn new(client: &'a Client, args: &'a Args, unit: Unit) -> Self {
        Self {
            client,
            args,
            unit,
            seen: HashSet::new(),
            skipped: HashSet::new(),
            others: HashSet::new(),
        }
    }

    /// Returns whether the source has had no list so far.
    pub(super) fn is_empty(&self) -> bool {
        self.seen.is_empty()
    }

    /// Applies `--on-conflict` to the lists that begin in a batch.
    pub(super) async fn settle(&mut self, mut items: Vec<Item>) -> Result<Settled, Failure> {
        if self.args.on_conflict == OnConflict::Overwrite && !self.args.skip_unfit {
            self.check_others(&items).await?;
        }

        let mut begun = Vec::from_iter(items.iter().filter_map(|item| Some((item, stem(item)?))));
        begun.retain(|(_, stem)| self.seen.insert(stem.clone()));

        let reads = begun.iter().map(|(first, stem)| self.read(first, stem));
        let stored: Vec<Vec<Entry>> = stream::iter(reads).buffered(PARALLEL).try_collect().await?;

        let mut replaced = Vec::new();
        for ((first, stem), entries) in begun.into_iter().zip(stored) {
            let Some(old) = entries.first() else { continue };
            match self.args.on_conflict {
                OnConflict::Skip => self.skipped.extend([stem]),
                OnConflict::Fail if !self.args.dry_run => {
                    let existing = Item::new(first.line, old.key.clone(), "");
                    return Err(self.unit.exists(&existing));
                }
                OnConflict::Fail | OnConflict::Overwrite => replaced.extend(entries),
            }
        }

        let count = items.len();
        items.retain(|item| stem(item).is_none_or(|stem| !self.skipped.contains(&stem)));

        let written: HashSet<_> = items.iter().map(|item| &item.key).collect();
        let mut deletes = Vec::new();
        for old in replaced {
            match reason_to_spare(&old) {
                _ if written.contains(&old.key) => {}
                Some(reason) => self.args.allow_sparing(&old.key, reason)?,
                None => deletes.push(old),
            }
        }

        Ok(Settled {
            skipped: (count - items.len()) as u64,
            items,
            deletes,
        })
    }

    /// Refuses a map or a scalar in the place of a stored list. Its elements would stay, but they may also have ids.
    async fn check_others(&mut self, items: &[Item]) -> Result<(), Failure> {
        let root = self.args.prefix.as_ref().map_or(0, Bytes::len);
        let mut stems = Vec::new();
        for item in items.iter().filter(|item| item.is_leaf) {
            let path: Bytes = match stem(item) {
                Some(stem) => stem.slice(..stem.len() - 1),
                None => [&item.key, &b"/"[..]].concat().into(),
            };
            for folder in folders_above(&path).filter(|folder| folder.len() > root) {
                // A map with numbers as names says itself that they are ids.
                let has_ids = path.get(folder.len() + 1).is_some_and(u8::is_ascii_digit);
                let stem = path.slice(..=folder.len());
                if self.others.insert(stem.clone()) && !has_ids {
                    stems.push(stem);
                }
            }
        }

        let (client, namespace) = (self.client, &self.args.namespace);
        let reads = stems
            .iter()
            .map(|stem| lists::read(client, namespace, stem.clone()));
        let stored: Vec<_> = stream::iter(reads).buffered(PARALLEL).try_collect().await?;
        let Some(at) = stored.iter().position(Option::is_some) else {
            return Ok(());
        };
        let message = format!(
            "the list {} would stay beside its new value",
            excerpt(&stems[at])
        );
        let hint = "delete the list first; if the numbers are ids, --skip-unfit leaves their keys";
        Err(Failure::new(Exit::PRECONDITION, "exists", message).with_hint(hint))
    }

    /// Returns the stored keys in the place of the list that begins with an item.
    async fn read(&self, first: &Item, stem: &Bytes) -> Result<Vec<Entry>, Error> {
        let space = self.client.namespace(&self.args.namespace);
        let name = stem.slice(..stem.len() - 1);
        let after = |start: &[u8], byte: u8| [start, &[byte]].concat();

        // A list replaces a value and a map, too. An empty value replaces only a list. `:` follows the digits in ASCII.
        let range = match first.list {
            Some(_) => space
                .list(name.clone())
                .end(after(&name, stem[name.len()] + 1)),
            None => space
                .list(stem.clone())
                .start(after(stem, b'0'))
                .end(after(stem, b':')),
        };
        let is_inside = |entry: &Entry| ready(entry.key == name || entry.key.starts_with(stem));
        let stored: Vec<Entry> = match range.entries().try_filter(is_inside).try_collect().await {
            Err(error) if error.code() == ErrorCode::NamespaceNotFound => Vec::new(),
            stored => stored?,
        };

        // Numbers that do not start at 0 are names, such as ids.
        let is_first = |entry: &Entry| matches!(entry.key[stem.len()..], [b'0'] | [b'0', b'/', ..]);
        match first.list.is_some() || stored.iter().any(is_first) {
            true => Ok(stored),
            false => Ok(Vec::new()),
        }
    }
}

/// Returns the stem of the list that an item belongs to. A null and an empty map may stand where a list was.
fn stem(item: &Item) -> Option<Bytes> {
    let is_empty = item.is_leaf
        && item.value_type == Some(ValueType::Json)
        && matches!(&item.value[..], b"{}" | b"null" | b"~" | b"");
    let below = || is_empty.then(|| [&item.key, &b"/"[..]].concat().into());
    item.list.clone().or_else(below)
}
