//! Blocking file operations that several layers share.

use std::{fs, io, path::Path};

/// Makes a file durable, or the creations, renames and removals in a directory.
pub fn sync(path: &Path) -> io::Result<()> {
    fs::File::open(path)?.sync_all()
}

/// Removes a file or a directory, if it exists. It does not follow a symbolic link.
pub fn remove(path: &Path) -> io::Result<()> {
    ignore_missing(match path.is_dir() {
        true => fs::remove_dir_all(path),
        false => fs::remove_file(path),
    })
}

/// Counts a removal as a success if there was nothing to remove.
pub fn ignore_missing(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
