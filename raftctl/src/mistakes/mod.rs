//! Recognizes common mistakes in the arguments of a command, and says what the user probably meant.

pub(crate) mod creation;
pub(crate) mod folder;
pub(crate) mod grant;
pub(crate) mod pattern;
pub(crate) mod typo;
