//! What `raftctl` and `raftnoded` share with the user's shell: its quotes, and the directories that it names.

use std::{env, path::PathBuf};

/// Returns whether a shell gives a byte no special meaning, wherever it stands in a word.
pub fn is_plain(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"._-/:@+,".contains(&byte)
}

/// Returns the word that a shell reads as exactly this text. It has quotes only if it needs them.
pub fn quoted(text: &str) -> String {
    match !text.is_empty() && text.bytes().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

/// Returns the directory for the user's configuration, unless neither `XDG_CONFIG_HOME` nor `HOME` is set.
pub fn config_directory() -> Option<PathBuf> {
    directory("XDG_CONFIG_HOME").or_else(|| Some(directory("HOME")?.join(".config")))
}

/// Returns the default data directory of the user's member, unless neither `XDG_STATE_HOME` nor `HOME` is set.
pub fn data_directory() -> Option<PathBuf> {
    let default = || Some(directory("HOME")?.join(".local/state"));
    Some(
        directory("XDG_STATE_HOME")
            .or_else(default)?
            .join("raftnoded"),
    )
}

/// Returns the directory that a variable names. An empty variable counts as missing.
pub fn directory(variable: &str) -> Option<PathBuf> {
    let value = env::var_os(variable).filter(|value| !value.is_empty());
    value.map(PathBuf::from)
}
