//! Words of the commands that the program prints. A shell must read them as they are meant.

use std::path::{self, Path};

pub use common::shell::quoted;

/// Returns a flag with its value. A separate value with a leading dash would be another flag.
pub fn flag(name: &str, value: &str) -> String {
    let separator = if value.starts_with('-') { '=' } else { ' ' };
    format!("--{name}{separator}{}", quoted(value))
}

/// Returns the flag that names a data directory for `raftnoded`.
pub fn data_dir(directory: &Path) -> String {
    flag("data-dir", &directory.to_string_lossy())
}

/// Returns the flag that names a data directory for `raftctl`. The path is absolute, because the
/// member occupies the shell that started it.
pub fn local(directory: &Path) -> String {
    let directory = path::absolute(directory).unwrap_or_else(|_| directory.to_owned());
    format!("--local={}", quoted(&directory.to_string_lossy()))
}
