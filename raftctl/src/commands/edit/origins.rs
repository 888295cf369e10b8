//! Finds the place that each part of an edited document had before, so that it can keep its type and its TTL.
//!
//! A key does not tell that. A setting may get another name, and each element of a list has its number in its key. So
//! removing the first element gives each later one the key of its neighbour.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

/// The old path of each value, table and list that an edit keeps, by its new path.
#[derive(Default)]
pub(super) struct Origins {
    old_paths: BTreeMap<Bytes, Bytes>,
    /// The old paths that have a new one.
    followed: BTreeSet<Bytes>,
}

impl Origins {
    /// Compares the keys and values before an edit with those after it.
    pub(super) fn new<'a>(
        old: impl Iterator<Item = (&'a Bytes, &'a Bytes)>,
        new: impl Iterator<Item = (&'a Bytes, &'a Bytes)>,
    ) -> Self {
        let trees = [Tree::of(old), Tree::of(new)];
        let [old, new] = trees.each_ref().map(|tree| Place { path: None, tree });
        let mut origins = Self::default();
        origins.trace(&old, &new);

        // A part has moved if it is gone, and an equal one is new. Tables and lists go first, so that they stay whole.
        let mut gone = BTreeMap::<_, Vec<_>>::new();
        for place in old.descendants() {
            if !origins.followed.contains(place.path()) {
                gone.entry(place.tree).or_default().push(place);
            }
        }
        let mut places = new.descendants();
        places.sort_by_key(|place| place.tree.children.is_empty());

        for new in places {
            let equals = gone
                .get(new.tree)
                .filter(|_| origins.get(new.path()).is_none());
            let equals = equals.into_iter().flatten();
            let free = equals.filter(|old| !origins.followed.contains(old.path()));
            if let Some(old) = free.min_by_key(|old| old.name() != new.name()) {
                origins.trace(old, &new);
            }
        }
        origins
    }

    /// Returns the old path for a new one.
    pub(super) fn get(&self, path: &[u8]) -> Option<&Bytes> {
        self.old_paths.get(path)
    }

    /// Returns each new path with its old one, in the order of the new ones.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Bytes, &Bytes)> {
        self.old_paths.iter()
    }

    /// Notes that two places are the same part, and so are their members of one name.
    fn trace(&mut self, old: &Place<'_>, new: &Place<'_>) {
        if let Some((old, new)) = old.path.clone().zip(new.path.clone()) {
            self.followed.insert(old.clone());
            self.old_paths.insert(new, old);
        }

        if let Some((old, new)) = old.elements().zip(new.elements()) {
            for (from, to) in pair_elements(&old, &new) {
                self.trace(&old[from], &new[to]);
            }
            return;
        }
        for name in new.tree.children.keys() {
            if let Some((old, new)) = old.child(name).zip(new.child(name)) {
                self.trace(&old, &new);
            }
        }
    }
}

/// The contents at and below a path.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct Tree<'a> {
    value: Option<&'a Bytes>,
    children: BTreeMap<&'a [u8], Tree<'a>>,
}

impl<'a> Tree<'a> {
    fn of(keys: impl Iterator<Item = (&'a Bytes, &'a Bytes)>) -> Self {
        let mut root = Self::default();
        for (key, value) in keys {
            let names = key.split(|byte| *byte == b'/');
            let leaf = names.fold(&mut root, |tree, name| {
                tree.children.entry(name).or_default()
            });
            leaf.value = Some(value);
        }
        root
    }
}

/// A part of a document.
struct Place<'a> {
    /// The whole document has none.
    path: Option<Bytes>,
    tree: &'a Tree<'a>,
}

impl Place<'_> {
    fn path(&self) -> &[u8] {
        self.path.as_deref().unwrap_or_default()
    }

    fn name(&self) -> Option<&[u8]> {
        self.path().rsplit(|byte| *byte == b'/').next()
    }

    fn child(&self, name: &[u8]) -> Option<Self> {
        let tree = self.tree.children.get(name)?;
        let names = Vec::from_iter(self.path.as_deref().into_iter().chain([name]));
        let path = Some(names.join(&b'/').into());
        Some(Self { path, tree })
    }

    /// Returns the children in their order, if their names count from 0 without a gap.
    fn elements(&self) -> Option<Vec<Self>> {
        let numbers = 0..self.tree.children.len();
        numbers
            .map(|number| self.child(number.to_string().as_bytes()))
            .collect()
    }

    /// Returns all parts below this one. Each comes before its own parts.
    fn descendants(&self) -> Vec<Self> {
        let mut all = Vec::new();
        let names = self.tree.children.keys();
        for child in names.filter_map(|name| self.child(name)) {
            let below = child.descendants();
            all.push(child);
            all.extend(below);
        }
        all
    }
}

/// Returns the old and the new position of each element that a list keeps.
fn pair_elements<'a>(old: &[Place<'a>], new: &[Place<'a>]) -> Vec<(usize, usize)> {
    let (mut pairs, mut left) = (Vec::new(), BTreeMap::<_, BTreeSet<usize>>::new());

    // An element stays if it is at the same place.
    let stays = |at: usize| {
        old.get(at)
            .zip(new.get(at))
            .is_some_and(|(old, new)| old.tree == new.tree)
    };
    for (at, element) in old.iter().enumerate() {
        match stays(at) {
            true => pairs.push((at, at)),
            false => drop(left.entry(element.tree).or_default().insert(at)),
        }
    }

    // It has moved if an equal one is elsewhere.
    let mut unmatched = Vec::new();
    for at in (0..new.len()).filter(|at| !stays(*at)) {
        match left.get_mut(new[at].tree).and_then(BTreeSet::pop_first) {
            Some(from) => pairs.push((from, at)),
            None => unmatched.push(at),
        }
    }

    // The others were edited. If their number has changed, too, nothing tells which is which, so they count as new.
    let left = BTreeSet::from_iter(left.into_values().flatten());
    if left.len() == unmatched.len() {
        pairs.extend(left.into_iter().zip(unmatched));
    }
    pairs
}
