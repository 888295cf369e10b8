//! Writes small files that only their owner may read, such as keys, tokens and settings.

use std::{
    fs,
    io::{self, Write},
    path::Path,
};

use super::failure::Failure;

/// Replaces a file atomically. Only the owner can read it.
pub fn replace(path: &Path, content: &(impl AsRef<[u8]> + ?Sized)) -> Result<(), Failure> {
    let write = || -> io::Result<()> {
        let directory = match path.parent() {
            Some(parent) if parent != Path::new("") => parent,
            _ => Path::new("."),
        };
        let mut file = tempfile::NamedTempFile::new_in(directory)?;
        file.write_all(content.as_ref())?;
        file.as_file().sync_all()?;
        file.persist(path).map_err(|error| error.error)?;
        fs::File::open(directory)?.sync_all()
    };
    write().map_err(Failure::io("write", path))
}
