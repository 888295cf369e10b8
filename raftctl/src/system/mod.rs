//! The local machine: child processes, the editor, files, input, prompts and signals.

pub(crate) mod child;
pub(crate) mod editor;
pub(crate) mod file;
pub(crate) mod folder;
pub(crate) mod input;
pub(crate) mod prompt;
pub(crate) mod signals;
