//! Remembers the lines of names, to find those that come twice.
//!
//! A name takes 16 bytes, whatever its length. Its digest has 96 bits and a random seed, so no input can make two
//! names collide.

use std::{
    collections::HashMap,
    hash::{BuildHasher, Hash, Hasher, RandomState},
};

/// The number of names that are remembered. They take about 140 MB.
const MAX_NAMES: usize = 7_000_000;

type Digest = [u32; 3];

/// The latest line of each of the first [`MAX_NAMES`] names.
#[derive(Default)]
pub(super) struct Seen {
    seed: RandomState,
    lines: HashMap<Digest, u32>,
    /// Names that are not in `lines` yet. A sorted source never needs them there.
    appended: Vec<(Digest, u32)>,
}

impl Seen {
    /// Adds a name that is known to be new. That is cheaper than [`Seen::replace`].
    pub(super) fn append(&mut self, name: impl Hash, line: u64) {
        if !self.is_full() {
            self.appended.push((self.digest(name), narrow(line)));
        }
    }

    /// Sets the line of a name, and returns the earlier one.
    pub(super) fn replace(&mut self, name: impl Hash, line: u64) -> Option<u64> {
        let (digest, is_full) = (self.digest(name), self.is_full());
        let lines = self.index();
        let fits = !is_full || lines.contains_key(&digest);
        let earlier = fits.then(|| lines.insert(digest, narrow(line)));
        earlier.flatten().map(u64::from)
    }

    pub(super) fn line(&mut self, name: impl Hash) -> Option<u64> {
        let digest = self.digest(name);
        self.index().get(&digest).copied().map(u64::from)
    }

    fn is_full(&self) -> bool {
        self.lines.len() + self.appended.len() >= MAX_NAMES
    }

    fn index(&mut self) -> &mut HashMap<Digest, u32> {
        if !self.appended.is_empty() {
            self.lines.extend(std::mem::take(&mut self.appended));
        }
        &mut self.lines
    }

    fn digest(&self, name: impl Hash) -> Digest {
        let mut hasher = self.seed.build_hasher();
        name.hash(&mut hasher);
        let first = hasher.finish();
        hasher.write_u8(0);
        [first as u32, (first >> 32) as u32, hasher.finish() as u32]
    }
}

fn narrow(line: u64) -> u32 {
    line.try_into().unwrap_or(u32::MAX)
}
