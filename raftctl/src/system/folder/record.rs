//! The record of what an export has written into a folder.

use std::{
    collections::HashSet,
    fs::{self, Metadata},
    io::{self, Write},
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::{Path, PathBuf},
};

use walkdir::WalkDir;

use super::is_reserved;
use crate::{output::text::escape, system::replacement::Replacement};

/// A file or folder inside a folder.
pub(super) struct Item {
    pub(super) path: PathBuf,
    pub(super) metadata: Metadata,
    /// Its line in the record. That of a file changes if somebody edits the file.
    pub(super) line: String,
}

impl Item {
    /// Looks at a path inside `root`. Does not follow a link.
    pub(super) fn at(root: &Path, path: &Path) -> io::Result<Self> {
        let it = root.join(path).symlink_metadata()?;
        let name = escape(path.as_os_str().as_bytes());
        let line = match (it.is_dir(), it.is_file()) {
            (true, _) => format!("{name}/"),
            (_, true) => format!("{name}\t{}\t{}.{}", it.len(), it.mtime(), it.mtime_nsec()),
            // An export writes nothing of this kind.
            _ => format!("{name}\tspecial"),
        };
        Ok(Self {
            path: path.to_owned(),
            metadata: it,
            line,
        })
    }

    /// Removes a file or an empty folder, unless somebody has edited it.
    pub(super) fn remove(&self, root: &Path) -> io::Result<()> {
        let path = root.join(&self.path);
        if self.metadata.is_dir() {
            fs::remove_dir(path)
        } else if Self::at(root, &self.path)?.line == self.line {
            fs::remove_file(path)
        } else {
            Ok(())
        }
    }
}

/// Returns everything in a folder, each subfolder before its contents. Omits the reserved names unless `all`.
pub(super) fn items(root: &Path, all: bool) -> impl Iterator<Item = io::Result<Item>> {
    let entries = WalkDir::new(root).min_depth(1).into_iter();
    let entries = entries
        .filter_entry(move |it| all || it.depth() > 1 || !is_reserved(it.file_name().as_ref()));
    entries.map(move |entry| {
        let entry = entry?;
        let path = entry.path().strip_prefix(root).map_err(io::Error::other)?;
        Item::at(root, path)
    })
}

/// Writes a record. It has both states of the folder, so it is right on either side of a crash.
pub(super) fn write(path: &Path, old: &[Item], new: &[Item]) -> io::Result<()> {
    let (mut text, mut seen) = (String::new(), HashSet::new());
    for item in old.iter().chain(new).filter(|it| seen.insert(&it.line)) {
        text.extend([&item.line, "\n"]);
    }
    let (replacement, mut file) = Replacement::start(path.to_owned())?;
    file.write_all(text.as_bytes())?;
    replacement.finish(file)
}
