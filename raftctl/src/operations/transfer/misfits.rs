//! Finds the keys that are too large, and names them all.
//!
//! The cluster is the judge: a [`Rehearsal`] sends it a real write whose guard never holds. One such write stands for a
//! whole batch, because it has the longest key, the largest value and the longest TTL. If the cluster refuses it, each
//! half of the batch gets its own. A key that is no larger than an accepted write needs none.

use std::{
    collections::{BTreeMap, HashSet},
    slice,
    time::Duration,
};

use bytes::Bytes;
use common::{
    Client, Error, ErrorCode,
    types::{Element, Lifetime},
};

use super::{Writer, change::is_too_large, check::Options, place::Unit};
use crate::{
    formats::{Item, read::excerpt},
    output::{Failure, text::counted, warning},
};

/// The sizes of a write that a limit may apply to.
#[derive(Clone, Copy, Default, PartialEq)]
struct Sizes {
    is_nameless: bool,
    key: usize,
    /// The size of the value, or of the largest name or value in an element.
    value: usize,
    /// The size of the largest element as a whole.
    element: u64,
    /// The longest name of a consumer group or of a consumer.
    group_name: usize,
    ttl: Duration,
}

impl Sizes {
    fn max(self, other: Self) -> Self {
        Self {
            is_nameless: self.is_nameless || other.is_nameless,
            key: self.key.max(other.key),
            value: self.value.max(other.value),
            element: self.element.max(other.element),
            group_name: self.group_name.max(other.group_name),
            ttl: self.ttl.max(other.ttl),
        }
    }

    /// Returns by how much each size of the contents exceeds that of another write.
    fn beyond(self, other: Self) -> (usize, u64, usize) {
        (
            self.value.saturating_sub(other.value),
            self.element.saturating_sub(other.element),
            self.group_name.saturating_sub(other.group_name),
        )
    }
}

/// Asks the cluster whether it would accept some writes.
pub(super) struct Rehearsal<'a> {
    pub(super) writer: Writer<'a>,
    splits_binary: bool,
    /// The largest sizes that the cluster has accepted, for values and for collections.
    accepted: [Option<Sizes>; 2],
    /// The first key that was checked.
    first: Option<Item>,
    /// Whether the write of a value has shown that the namespace exists, or would be created.
    has_namespace: bool,
}

impl<'a> Rehearsal<'a> {
    pub(super) fn new(client: &'a Client, options: Options<'_>) -> Self {
        Self {
            writer: Writer::new(client, options.destination.clone()),
            splits_binary: options.splits_binary,
            accepted: [None; 2],
            first: None,
            has_namespace: false,
        }
    }

    /// Returns the error for each item that does not fit, by its position.
    pub(super) async fn run(
        &mut self,
        items: &[&Item],
        unit: Unit,
    ) -> Result<BTreeMap<usize, Error>, Failure> {
        let mut refusals = BTreeMap::new();
        for has_elements in [false, true] {
            let of_kind =
                (0..items.len()).filter(|at| items[*at].collection.is_some() == has_elements);
            let mut groups = vec![Vec::from_iter(of_kind)];

            while let Some(mut group) = groups.pop() {
                let accepted = self.accepted[usize::from(has_elements)];
                group.retain(|at| {
                    accepted.is_none_or(|known| known.max(self.sizes(items[*at])) != known)
                });
                let Some(stand_in) = self.stand_in(group.iter().map(|at| items[*at]), accepted)
                else {
                    continue;
                };

                match self.try_write(stand_in.clone()).await {
                    // Other collections of the group may be larger in another respect.
                    Ok(()) if has_elements => groups.push(group),
                    Ok(()) => {}
                    Err(error) if !is_too_large(&error) && error.code() != ErrorCode::Invalid => {
                        return Err(unit.refused(&[stand_in], error));
                    }
                    Err(error) if group.len() == 1 => drop(refusals.insert(group[0], error)),
                    Err(_) => {
                        let second_half = group.split_off(group.len() / 2);
                        groups.extend([second_half, group]);
                    }
                }
            }
        }
        Ok(refusals)
    }

    fn sizes(&self, item: &Item) -> Sizes {
        // The blocks of a bitmap always fit.
        let is_split = self.splits_binary && item.is_long_binary();
        let rows = elements(item).filter_map(Element::of_group);
        let group_names = rows.flat_map(|row| row.names()).map(|name| name.len());

        Sizes {
            element: elements(item).map(Element::size).max().unwrap_or(0),
            group_name: group_names.max().unwrap_or(0),
            is_nameless: item.key.is_empty(),
            key: item.key.len(),
            value: if is_split { 0 } else { largest_value(item) },
            ttl: match item.lifetime {
                Lifetime::Ttl(ttl) => ttl,
                _ => Duration::ZERO,
            },
        }
    }

    /// Returns one item with the longest key and TTL of these, and the contents that are furthest beyond the accepted ones.
    /// It has no lease, which a write would grant.
    fn stand_in<'i>(
        &self,
        items: impl Iterator<Item = &'i Item> + Clone,
        accepted: Option<Sizes>,
    ) -> Option<Item> {
        let sizes = items
            .clone()
            .map(|item| self.sizes(item))
            .reduce(Sizes::max)?;
        let longest = items
            .clone()
            .max_by_key(|item| (item.key.is_empty(), item.key.len()))?;
        let largest =
            items.max_by_key(|item| self.sizes(item).beyond(accepted.unwrap_or_default()))?;

        let mut item = Item::new(largest.line, longest.key.clone(), Bytes::new());
        match &largest.collection {
            Some(part) => item.collection = Some(part.clone()),
            None => item.value = vec![0; sizes.value].into(),
        }
        if !sizes.ttl.is_zero() {
            item.lifetime = Lifetime::Ttl(sizes.ttl);
        }
        Some(item)
    }

    /// Rehearses a write, and notes its sizes if they pass.
    async fn try_write(&mut self, item: Item) -> Result<(), Error> {
        let has_elements = item.collection.is_some();
        let sizes = Sizes {
            value: largest_value(&item),
            ..self.sizes(&item)
        };
        let without_value = Item::new(item.line, item.key.clone(), Bytes::new());

        // The sizes are checked before the namespace.
        match self.writer.rehearse(item).await {
            Ok(()) => self.has_namespace |= !has_elements,
            Err(error) if error.code() == ErrorCode::NamespaceNotFound => {}
            Err(error) => return Err(error),
        }

        self.first.get_or_insert(without_value);
        let accepted = &mut self.accepted[usize::from(has_elements)];
        *accepted = Some(accepted.unwrap_or_default().max(sizes));
        Ok(())
    }

    /// Fails if the namespace is missing, and a write would not create it.
    pub(super) async fn require_namespace(&mut self, unit: Unit) -> Result<(), Failure> {
        let Some(item) = self.first.clone().filter(|_| !self.has_namespace) else {
            return Ok(());
        };
        let rehearsed = self.writer.rehearse(item.clone()).await;
        rehearsed.map_err(|error| unit.refused(&[item], error))
    }
}

/// The keys that do not fit.
pub(crate) struct Misfits {
    unit: Unit,
    is_dry_run: bool,
    /// Whether the command goes on without them.
    are_skipped: bool,
    keys: HashSet<Bytes>,
    /// The first one that the command cannot skip.
    first: Option<(Item, Error)>,
}

impl Misfits {
    pub(super) fn new(unit: Unit, options: Options<'_>) -> Self {
        Self {
            unit,
            is_dry_run: options.dry_run,
            are_skipped: options.skips_too_large,
            keys: HashSet::new(),
            first: None,
        }
    }

    pub(crate) fn contains(&self, key: &Bytes) -> bool {
        self.keys.contains(key)
    }

    pub(crate) fn count(&self) -> u64 {
        self.keys.len() as u64
    }

    /// Names a key in a warning. The first one has the error of the command instead.
    pub(super) fn add(&mut self, item: &Item, error: Error) {
        // The key may share its memory with a large value.
        if !self.keys.insert(Bytes::copy_from_slice(&item.key)) {
            return;
        }

        let is_skipped = self.are_skipped && is_too_large(&error);
        if !is_skipped && self.first.is_none() {
            self.first = Some((Item::new(item.line, item.key.clone(), Bytes::new()), error));
            return;
        }

        // A real run names the keys when it skips them.
        if self.is_dry_run || !is_skipped {
            let reason = Failure::from(error).cause();
            warning(&format!(
                "key {} does not fit: {reason}",
                excerpt(&item.key)
            ));
        }
    }

    /// Returns the error for the first key, unless the command skips them all.
    pub(super) fn failure(&self) -> Option<Failure> {
        let (item, error) = self.first.clone()?;
        let failure = self.unit.refused(slice::from_ref(&item), error);
        if self.count() == 1 {
            return Some(failure);
        }

        let message = format!(
            "{failure}; in all, {} do not fit",
            counted(self.count(), "key")
        );
        Some(failure.with_message(message))
    }
}

/// Returns the size of the value of an item, or that of the largest name or value among its elements.
pub(super) fn largest_value(item: &Item) -> usize {
    let larger = |name: &Bytes, value: &Bytes| name.len().max(value.len());
    let of_element = |element: &Element| match element {
        Element::Plain(value) | Element::Scored(value, _) => value.len(),
        Element::Field(name, value) => larger(name, value),
        Element::Item(_, fields) => {
            let sizes = fields.iter().map(|(name, value)| larger(name, value));
            sizes.max().unwrap_or(0)
        }
        _ => 0,
    };

    elements(item)
        .map(of_element)
        .max()
        .unwrap_or(item.value_size())
}

pub(super) fn elements(item: &Item) -> impl Iterator<Item = &Element> {
    item.collection.iter().flat_map(|part| &part.elements)
}
