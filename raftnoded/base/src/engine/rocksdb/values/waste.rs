//! Frees the space of values that no key has.
//!
//! Most files become empty by themselves, because their values are replaced at about the same age. If the others waste
//! too much, the emptiest ones are *evacuated*: their remaining values move to the active file.

use std::path::PathBuf;

use ::rocksdb as rdb;

use super::{
    Values, file, index,
    write::{Change, NewValue},
};
use crate::engine::{EngineError, rocksdb::handle::Handle};

/// One flush is followed by the evacuation of at most this many files' worth of values.
const EVACUATED_FILES: u64 = 4;

/// A store that is short of space evacuates files until the waste is this fraction of its values.
const SCARCE_FRACTION: u64 = 32;

/// The size of a file, and that of its values which have a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    pub file: u64,
    pub size: u64,
    pub live: u64,
}

impl Usage {
    pub fn waste(self) -> u64 {
        self.size.saturating_sub(self.live)
    }
}

/// How much waste may stay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tolerance {
    /// As much as the values take. If they are replaced at random, evacuations then copy about a quarter of them.
    Usual,
    /// Only what is not worth the copying.
    Scarce,
    None,
}

/// Returns the files to evacuate so that at most `allowed` bytes are wasted. Those that free the most for each copied
/// byte come first.
fn choose(mut files: Vec<Usage>, allowed: u64) -> Vec<Usage> {
    let share = |file: &Usage| file.live as f64 / file.size.max(1) as f64;
    files.sort_by(|a, b| share(a).total_cmp(&share(b)));

    let mut waste: u64 = files.iter().map(|file| file.waste()).sum();
    let is_needed = |file: &Usage| {
        let is_needed = waste > allowed;
        waste -= file.waste();
        is_needed
    };
    files.into_iter().take_while(is_needed).collect()
}

impl Values {
    fn allowed_waste(&self, tolerance: Tolerance) -> u64 {
        let live = self.current().live_bytes();
        match tolerance {
            // A small store would otherwise copy its few values after each flush.
            Tolerance::Usual => live
                .max(self.limits.file_bytes)
                .min(self.limits.waste_bytes),
            Tolerance::Scarce => live / SCARCE_FRACTION,
            Tolerance::None => 0,
        }
    }

    /// Returns whether the files are so small that all of them may be waste.
    pub fn are_few(&self) -> bool {
        let files = self.current();
        let least_allowed = self.limits.file_bytes.min(self.limits.waste_bytes);
        files.live_bytes() + files.waste_bytes() <= least_allowed
    }

    /// Returns the files that must be evacuated, the emptiest first.
    pub fn wasteful_files(&self, tolerance: Tolerance) -> Vec<Usage> {
        // The sizes are wrong while a batch changes them.
        let _writer = self.writer.lock();
        let files = self.current().iter().map(|file| file.usage()).collect();
        choose(files, self.allowed_waste(tolerance))
    }

    /// Returns the paths of the files with these numbers, and of all that are retired.
    pub fn paths_with_retired(&self, numbers: impl Iterator<Item = u64>) -> Vec<PathBuf> {
        let named = numbers.map(|number| self.directory.join(file::name(number)));
        named.chain(self.retired.paths()).collect()
    }

    /// Returns whether views keep so many retired files that further evacuations would only take space.
    pub fn is_held_up(&self) -> bool {
        self.retired.delete_all();
        self.retired.bytes() >= self.most_evacuated()
    }

    /// Returns whether so much is wasted that the store must not wait for its next regular flush.
    pub fn is_overdue(&self) -> bool {
        let most = 2 * self.allowed_waste(Tolerance::Usual) + self.most_evacuated();
        self.current().waste_bytes() > most
    }

    fn most_evacuated(&self) -> u64 {
        EVACUATED_FILES * self.limits.file_bytes
    }

    /// Returns the free disk space that the next evacuations may take for a while.
    pub fn evacuation_bytes(&self) -> u64 {
        let files = self.current();
        let partly_used = files
            .iter()
            .map(|it| it.usage())
            .filter(|it| it.waste() > 0);
        let movable: u64 = partly_used.map(|it| it.live).sum();
        movable.min(self.most_evacuated())
    }
}

impl Handle {
    /// Evacuates some files if there is too much waste. The next flush deletes them.
    pub fn limit_waste(&self) -> Result<(), EngineError> {
        let mut copied = 0;
        for usage in self.values.wasteful_files(Tolerance::Usual) {
            if copied >= self.values.most_evacuated() {
                break;
            }
            copied += usage.live;

            match self.evacuate(usage.file) {
                // Nothing is lost. The member notices a full disk by itself, and then shrinks its store.
                Err(EngineError::Full { .. }) => break,
                evacuated => evacuated?,
            }
        }
        Ok(())
    }

    /// Moves the values of a file that have a key to another one.
    pub fn evacuate(&self, file: u64) -> Result<(), EngineError> {
        self.check_background()?;
        let writer = &mut *self.values.writer.lock();
        writer.active.take_if(|active| active.file().number == file);

        let owners = index::owners(&self.db, rdb::ReadOptions::default(), file..file + 1);
        let owners: Vec<_> = self.damage.remember(owners.collect())?;

        let mut change = Change::default();
        for (place, key) in &owners {
            change.unlink(key, *place);
        }

        let files = self.values.current();
        let values = owners.into_iter().map(|(place, key)| {
            Ok(NewValue {
                key,
                value: self.damage.remember(files.read(place))?,
                fingerprint: place.fingerprint,
            })
        });
        self.append(writer, &mut change, values)?;
        self.commit(change)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_emptiest_files_go_until_the_waste_is_allowed() {
        let sizes = [(100, 90), (100, 0), (10, 1), (100, 100), (100, 40)];
        let usage = |((size, live), file)| Usage { file, size, live };
        let files = Vec::from_iter(sizes.into_iter().zip(0..).map(usage));
        let chosen =
            |allowed| Vec::from_iter(choose(files.clone(), allowed).iter().map(|it| it.file));

        assert_eq!(chosen(179), [0; 0]);
        assert_eq!(chosen(78), [1, 2]);
        assert_eq!(chosen(10), [1, 2, 4]);
        assert_eq!(chosen(0), [1, 2, 4, 0]);
    }
}
