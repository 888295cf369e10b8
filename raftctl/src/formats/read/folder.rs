//! A folder. The path of each file is a key, and its exact bytes are the value.
//!
//! Nothing outside the folder is read: a link counts only if it leads to a file inside.

use std::{
    fs::File,
    io::{self, Read},
    os::unix::ffi::OsStrExt,
    path::Path,
};

use common::transport::MAX_REPLY_BYTES;
use walkdir::WalkDir;

use super::Sink;
use crate::{
    formats::Item,
    output::{Failure, text::quote},
};

/// Reads the files in the order of their names.
///
/// # Errors
/// If a file cannot be read or is too large.
pub(crate) fn read(root: &Path, sink: &mut Sink) -> Result<(), Failure> {
    let failure = |path: &Path, error: &io::Error| {
        let name = quote(path.as_os_str().as_bytes());
        Failure::io(format!("cannot read {name}"), error)
    };
    let root = root.canonicalize().map_err(|error| failure(root, &error))?;
    let mut entries = WalkDir::new(&root)
        .min_depth(1)
        .sort_by_file_name()
        .into_iter();
    let mut number = 0;
    while let Some(entry) = entries.next() {
        let entry = entry.map_err(|error| {
            let path = error.path().unwrap_or(&root).to_owned();
            failure(&path, &error.into())
        })?;
        let path = entry.path();
        let key = path
            .strip_prefix(&root)
            .unwrap_or(path)
            .as_os_str()
            .as_bytes();
        if entry.file_type().is_dir() {
            if entry.file_name() == ".git" {
                sink.warn(format!("skipped {}: it belongs to Git", quote(key)));
                entries.skip_current_dir();
            }
            continue;
        }
        let is_inside = || path.canonicalize().is_ok_and(|it| it.starts_with(&root));
        if !path.is_file() || entry.path_is_symlink() && !is_inside() {
            sink.warn(format!("skipped {}: not a file in this folder", quote(key)));
            continue;
        }
        let mut value = Vec::new();
        let read = File::open(path).and_then(|file| {
            file.take(MAX_REPLY_BYTES as u64 + 1)
                .read_to_end(&mut value)
        });
        if read.map_err(|error| failure(path, &error))? > MAX_REPLY_BYTES {
            let message = format!("it is larger than {} MiB", MAX_REPLY_BYTES >> 20);
            return Err(failure(path, &io::Error::other(message)));
        }
        number += 1;
        sink.item(Item::new(number, key.to_vec(), value))?;
    }
    Ok(())
}
