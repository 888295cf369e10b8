//! Moves between folders, and marks the rows for an action.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use common::{
    protocol::{Browse, BrowseItem, Window},
    types::{CollectionKind, Revision, WatchTarget},
};

use super::{
    Browser,
    search::{RESULTS, Search},
};
use crate::tui::{
    Shared,
    text::{self, escape, grouped, parse_prefix},
};

impl Browser {
    pub(super) fn selected_item(&mut self) -> Option<BrowseItem> {
        self.relist();
        let at = self.table.position(&self.list());
        self.pages.items().get(at).cloned()
    }

    /// Returns the selected key, unless a folder is selected.
    pub(crate) fn selected_key(&mut self) -> Option<Bytes> {
        Some(self.selected_item()?.entry()?.key.clone())
    }

    /// Points the elements at the selected row if it is a collection. Returns whether it is.
    pub(crate) fn select_collection(&mut self) -> bool {
        let item = self.selected_item();
        let entry = item.as_ref().and_then(BrowseItem::entry);
        let found = entry.and_then(|it| Some((&it.key, it.collection()?)));
        let Some((namespace, (key, collection))) = self.namespace.as_ref().zip(found) else {
            return false;
        };
        if !self.elements.is_about(key) {
            self.detail.pane.rewind();
        }
        self.elements.open(namespace, key, collection);
        true
    }

    /// Returns why the selected key has no value to edit or copy, if that is so.
    pub(crate) fn lacks_value(&mut self) -> Option<String> {
        let item = self.selected_item()?;
        let (entry, name) = (item.entry()?, text::key(item.name(), 24));
        if entry.bloom.is_some() {
            return Some(format!("{name} is a Bloom filter, which has no value"));
        }
        // A get assembles the value of a hash.
        let kind = entry.collection()?.kind;
        (kind != CollectionKind::Hash)
            .then(|| format!("{name} is a {}: Enter opens its elements", kind.as_str()))
    }

    /// Returns the marked rows, or else the selected one.
    pub(crate) fn targets(&mut self) -> Vec<WatchTarget> {
        let target = |name: &Bytes, is_folder: bool| match is_folder {
            true => WatchTarget::Prefix(name.clone()),
            false => WatchTarget::Key(name.clone()),
        };
        let selected = self.selected_item();
        // From now on, the history must cover the keys that were found.
        if self.missing.take().is_some() {
            self.in_keys.clone_from(&self.listing.criteria.in_keys);
            self.table.filter = escape(&self.listing.prefix);
        }
        if self.table.marked.is_empty() {
            return Vec::from_iter(selected.map(|it| target(it.name(), it.entry().is_none())));
        }
        let marked = self.table.marked.iter();
        marked
            .map(|name| target(name, self.marked_folders.contains(name)))
            .collect()
    }

    /// Returns the revisions at which the values matched a search. A later value may not match.
    pub(crate) fn matched(&self) -> BTreeMap<Bytes, Revision> {
        let search = self.search.as_ref().filter(|_| !self.in_values.is_empty());
        search.map(|it| it.matched.clone()).unwrap_or_default()
    }

    /// Returns whether a search, marks or a selected folder suggest fewer keys than the prefix has.
    pub(crate) fn is_narrowed(&mut self) -> bool {
        self.selected_folder().is_some() || self.search.is_some() || !self.table.marked.is_empty()
    }

    fn selected_folder(&mut self) -> Option<Bytes> {
        let item = self.selected_item().filter(|it| it.entry().is_none())?;
        Some(item.name().clone())
    }

    /// Marks the selected row or all rows. Rows that all have a mark lose it.
    pub(super) fn mark(&mut self, all: bool, shared: &mut Shared) {
        let selected = self.selected_item();
        let items = if all {
            self.pages.items()
        } else {
            selected.as_slice()
        };

        // `new` is the number of rows that have no mark yet.
        let marked = &mut self.table.marked;
        let new = items
            .iter()
            .filter(|it| !marked.contains(it.name()))
            .count();
        if marked.len() + new > RESULTS {
            let most = grouped(RESULTS as u64);
            return shared.show_error(format!(
                "at most {most} rows can be marked; a folder counts as one"
            ));
        }

        // Mark all of the rows if any is new. Otherwise, remove their marks.
        for item in items {
            marked.remove(item.name());
            self.marked_folders.remove(item.name());
            if new > 0 {
                marked.insert(item.name().clone());
                if item.entry().is_none() {
                    self.marked_folders.insert(item.name().clone());
                }
            }
        }

        // After a single row, move to the next one. After all rows, say so if some are not loaded.
        let is_partial = self.pages.more() != (false, false)
            || self.search.as_ref().is_some_and(Search::is_partial);
        if !all {
            self.table.step(&self.list(), 1);
        } else if new > 0 && is_partial {
            shared.show_message(format!(
                "marked only the {} loaded rows; there are more",
                items.len()
            ));
        }
    }

    pub(crate) fn unmark(&mut self) {
        self.table.marked.clear();
        self.marked_folders.clear();
    }

    /// Removes the marks of rows that have vanished.
    pub(super) fn unmark_unlisted(&mut self) {
        let listed = BTreeSet::from_iter(self.pages.items().iter().map(BrowseItem::name));
        self.table
            .marked
            .retain(|name| listed.contains(name) || !self.pages.covers(name));
    }

    /// Selects the first or the last key. Returns false if the table or the pane can do that without a request.
    pub(crate) fn jump(&mut self, goal: Window) -> bool {
        self.pages.goal = (self.search.is_none() && !self.detail.pane.focused).then_some(goal);
        self.pages.goal.is_some()
    }

    /// Shows the next or the previous page of the selected collection.
    pub(super) fn turn(&mut self, forward: bool) {
        if let Some(key) = self.selected_key()
            && self.elements.is_about(&key)
            && self.elements.turn(forward)
        {
            self.detail.pane.rewind();
        }
    }

    /// Returns the innermost open folder. The user has typed the rest of the prefix.
    pub(super) fn folder(&self) -> &str {
        let is_open = |folder: &&String| {
            self.table.filter.starts_with(*folder) && folder.starts_with(&self.root)
        };
        self.trail.iter().rfind(is_open).unwrap_or(&self.root)
    }

    /// Opens the selected folder, or moves the focus between the keys and the value.
    pub(crate) fn enter(&mut self) {
        if !self.enter_folder() {
            self.detail.pane.focused ^= true;
        }
    }

    /// Opens the selected row if it is a folder. Returns whether it is.
    pub(crate) fn enter_folder(&mut self) -> bool {
        let Some(prefix) = self.selected_folder() else {
            return false;
        };
        self.open_folder(escape(prefix));
        true
    }

    fn open_folder(&mut self, folder: String) {
        let left = parse_prefix(&self.table.filter);
        let ascends =
            self.trail.last() == Some(&self.table.filter) && folder.len() < self.table.filter.len();
        self.table.set_filter(&folder);
        self.trail
            .retain(|it| folder.starts_with(it) && *it != folder);
        self.trail.push(folder);
        self.detail.pane.focused = false;
        self.relist();
        if ascends {
            self.pages.goal = Some(Window::Around(left));
        }
    }

    /// Returns the folder from which the user came to the prefix.
    fn origin(&self) -> Option<String> {
        let filter = &self.table.filter;
        let is_outer =
            |it: &&String| filter.starts_with(*it) && *it != filter && it.starts_with(&self.root);
        self.trail.iter().rfind(is_outer).cloned()
    }

    pub(super) fn go_to_parent(&mut self) {
        if std::mem::take(&mut self.detail.pane.focused) {
            return;
        }
        let parent = self.origin().or_else(|| {
            let prefix = parse_prefix(&self.table.filter);
            let (_, rest) = prefix.split_last()?;
            let end = rest
                .iter()
                .rposition(|it| Browse::SEPARATORS.contains(it))?;
            Some(escape(&rest[..=end])).filter(|it| it.starts_with(&self.root))
        });
        self.open_folder(parent.unwrap_or_else(|| self.root.clone()));
    }

    /// Takes back the last step: a running search, marks, a search, an order or a prefix. Returns false if there is
    /// none. `root` is the shortest prefix that the user may read.
    pub(crate) fn back(&mut self, root: String) -> bool {
        self.root = root;
        if self.search.as_mut().is_some_and(Search::cancel) {
            return true;
        }
        if !self.table.marked.is_empty() {
            self.unmark();
        } else if !self.in_keys.is_empty() || !self.in_values.is_empty() {
            (self.in_keys, self.in_values) = Default::default();
        } else if self.table.column > 0 || self.table.descending {
            (self.table.column, self.table.descending) = (0, false);
        } else if self
            .visited
            .take_if(|it| *it == self.table.filter)
            .is_some()
        {
            return false;
        } else if self.table.filter != self.root {
            self.open_folder(self.origin().unwrap_or_else(|| self.root.clone()));
        } else {
            return false;
        }
        true
    }
}
