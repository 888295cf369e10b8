//! The local machine: child processes, the editor, files, input, prompts and signals.

mod attributes;
pub(crate) mod child;
pub(crate) mod editor;
pub(crate) mod file;
pub(crate) mod folder;
pub(crate) mod input;
mod place;
pub(crate) mod prompt;
mod replacement;
pub(crate) mod signals;
