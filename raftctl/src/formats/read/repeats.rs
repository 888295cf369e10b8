//! Finds keys that come twice in a source.

use bytes::Bytes;

use super::{excerpt, seen::Seen};
use crate::{
    formats::{Item, OnConflict},
    output::{Exit, Failure},
};

pub(super) struct Repeats {
    rule: OnConflict,
    seen: Seen,
    /// Any key above this one is new. So the check of a sorted source is cheap, and complete at any size.
    highest: Bytes,
    /// Whether the next item is a further part of a collection.
    is_within_key: bool,
    /// Whether the latest key came before.
    is_repeat: bool,
}

impl Repeats {
    pub(super) fn new(rule: OnConflict) -> Self {
        Self {
            rule,
            seen: Seen::default(),
            highest: Bytes::new(),
            is_within_key: false,
            is_repeat: false,
        }
    }

    /// Marks an item whose key came before. Returns a warning, if there is one.
    pub(super) fn check(&mut self, item: &mut Item) -> Result<Option<String>, Failure> {
        let is_within_key = std::mem::replace(&mut self.is_within_key, !item.ends_key());
        let warning = match is_within_key || item.is_block() {
            true => None,
            false => self.start(item)?,
        };
        item.is_repeat = self.is_repeat;
        Ok(warning)
    }

    fn start(&mut self, item: &Item) -> Result<Option<String>, Failure> {
        let line = item.line;
        self.is_repeat = false;
        if item.key > self.highest {
            self.highest = item.key.clone();
            self.seen.append(&item.key, line);
            return Ok(None);
        }
        let Some(earlier) = self.seen.replace(&item.key, line) else {
            return Ok(None);
        };
        self.is_repeat = true;
        let key = excerpt(&item.key);
        let found = format!("line {line}: key {key} is also in line {earlier}");

        // Taking each element from the first or the last of two lists would mix them.
        match item.list.as_ref().map_or(self.rule, |_| OnConflict::Fail) {
            OnConflict::Skip => Ok(Some(format!("{found}; the first value counts"))),
            OnConflict::Overwrite => Ok(Some(format!("{found}; the last value counts"))),
            OnConflict::Fail => Err(Failure::new(Exit::PRECONDITION, "exists", found).with_hint(
                "remove or rename one of them; --on-conflict skip keeps the first value, and overwrite the last",
            )),
        }
    }
}
