//! The setting of keyspace notifications: messages that tell Redis clients about changes of keys.

use std::fmt::{self, Write};

use serde::{Deserialize, Serialize};

/// The letters of `notify-keyspace-events` in Redis. Their positions are stored, so append new ones.
const LETTERS: &[u8] = b"g$lshzxetdnKE";

/// The letter `A` stands for the first ten.
const ALL: u16 = (1 << 10) - 1;

/// Replaces the setting of some namespaces. They need not exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetNotifications {
    pub namespaces: Vec<String>,
    pub notified: Notified,
}

/// The classes of events that are announced, and the kinds of their channels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notified(u16);

fn bit(letter: u8) -> Option<u16> {
    let position = LETTERS.iter().position(|it| *it == letter);
    position
        .map(|at| 1 << at)
        .or((letter == b'A').then_some(ALL))
}

impl Notified {
    /// Returns `None` if a letter is unknown.
    pub fn parse(letters: &[u8]) -> Option<Self> {
        let add = |bits, letter: &u8| Some(bits | bit(*letter)?);
        letters.iter().try_fold(0, add).map(Self)
    }

    pub fn has(self, letter: u8) -> bool {
        bit(letter).is_some_and(|bits| self.0 & bits == bits)
    }
}

impl fmt::Display for Notified {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rest = *self;
        if self.has(b'A') {
            f.write_char('A')?;
            rest.0 &= !ALL;
        }
        let mut letters = LETTERS.iter().filter(|it| rest.has(**it));
        letters.try_for_each(|it| f.write_char(char::from(*it)))
    }
}
