//! Makes a list one value for an import without `--replace`.
//!
//! The elements of a list are numbered keys. Writing them one by one would leave the end of a longer list, and programs
//! would read a list that no file ever had. So `--on-conflict` applies to a list as a whole.

use std::{
    collections::{BTreeSet, HashSet},
    future::ready,
};

use bytes::Bytes;
use common::{Client, Error, ErrorCode, types::Entry};
use futures::{StreamExt, TryStreamExt, stream};

use super::Args;
use crate::{
    formats::{
        Item,
        read::excerpt,
        shape::{index, steps},
    },
    operations::transfer::{
        OnConflict, keep_strings, lists::Finder, place::Unit, plan::reason_to_spare,
    },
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
    /// The stems of the maps that have a number as a name. The source itself says that these are no lists.
    with_ids: HashSet<Bytes>,
    stored: Finder<'a>,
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
            with_ids: HashSet::new(),
            stored: Finder::new(client, &args.namespace),
        }
    }

    /// Returns whether the source has had no list so far.
    pub(super) fn is_empty(&self) -> bool {
        self.seen.is_empty()
    }

    /// Applies `--on-conflict` to the lists that begin in a batch. A string that is overwritten stays a string.
    pub(super) async fn settle(&mut self, mut items: Vec<Item>) -> Result<Settled, Failure> {
        if self.args.on_conflict == OnConflict::Overwrite {
            keep_strings(self.client, &self.args.namespace, &mut items).await?;
            if !self.args.skip_unfit {
                self.check_others(&items).await?;
            }
        }

        let elements = items
            .iter()
            .filter_map(|item| Some((item, item.list.clone()?)));
        let begun = Vec::from_iter(elements.filter(|(_, stem)| self.seen.insert(stem.clone())));
        let reads = begun.iter().map(|(_, stem)| self.read(stem));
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
        items.retain(|item| {
            !self
                .skipped
                .contains(item.list.as_deref().unwrap_or_default())
        });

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
        let root = self.args.prefix.clone().unwrap_or_default();
        let mut stems = BTreeSet::new();
        for item in items.iter().filter(|item| item.is_leaf) {
            // A scalar takes the place of a folder with its name. A list has only maps above it.
            let path = match &item.list {
                Some(stem) => stem.slice(..stem.len() - 1),
                None => [&item.key, &b"/"[..]].concat().into(),
            };
            for (stem, name) in steps(&path).filter(|(stem, _)| stem.len() > root.len()) {
                match index(name) {
                    Some(_) => self.with_ids.insert(stem),
                    None => stems.insert(stem),
                };
            }
        }
        stems.retain(|stem| !self.with_ids.contains(stem));

        let Some((stem, _)) = self.stored.find(&root, stems).await?.into_iter().next() else {
            return Ok(());
        };
        let message = format!("the list {} would stay beside its new value", excerpt(stem));
        let hint = "delete the list first; if the numbers are ids, --skip-unfit leaves their keys";
        Err(Failure::new(Exit::PRECONDITION, "exists", message).with_hint(hint))
    }

    /// Returns the stored keys in the place of a list, which may also be a value or a map.
    async fn read(&self, stem: &Bytes) -> Result<Vec<Entry>, Error> {
        let name = stem.slice(..stem.len() - 1);
        let end = [&name[..], &[stem[name.len()] + 1]].concat();
        let space = self.client.namespace(&self.args.namespace);
        let range = space.list(name.clone()).end(end).entries();

        let is_inside = |entry: &Entry| ready(entry.key == name || entry.key.starts_with(stem));
        match range.try_filter(is_inside).try_collect().await {
            Err(error) if error.code() == ErrorCode::NamespaceNotFound => Ok(Vec::new()),
            stored => stored,
        }
    }
}
