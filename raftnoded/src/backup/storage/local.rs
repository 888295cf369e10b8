//! Folders on a file system.
//!
//! The listing is not that of `object_store`, which fails at the first folder that it cannot read, and hides
//! unfinished uploads.

use std::{
    collections::HashSet,
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Component, Path, PathBuf},
};

use super::{Folders, StorageError};
use crate::backup::{is_cluster, is_name, log, parse_file_name};

/// Returns the root of the folders that may be used, and the path of a folder below it.
pub(super) fn locate(path: &Path, folders: Folders<'_>) -> Result<(PathBuf, String), StorageError> {
    let (root, below) = match folders {
        Folders::Any => {
            let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
            (PathBuf::from("/"), path)
        }
        Folders::Below(None) => return Err(outside(path, "not set")),
        Folders::Below(Some(directory)) => {
            let root = fs::canonicalize(directory).map_err(|error| {
                let directory = directory.display();
                StorageError::new(format!("cannot use --backup-dir {directory}: {error}"))
            })?;
            let given = std::path::absolute(directory).unwrap_or_else(|_| root.clone());
            let below = path.strip_prefix(given).or(path.strip_prefix(&root));
            let below = below.map_err(|_| outside(path, &root.to_string_lossy()))?;
            (root, below.to_owned())
        }
    };
    let mut names = Vec::new();
    for part in below.components() {
        match part {
            Component::Normal(name) => names.push(name.to_string_lossy()),
            Component::ParentDir => {
                return Err(StorageError::new(
                    "the path of a backup must not contain \"..\"",
                ));
            }
            _ => {}
        }
    }
    Ok((root, names.join("/")))
}

fn outside(path: &Path, allowed: &str) -> StorageError {
    StorageError::new(format!(
        "{} is not below --backup-dir, which is {allowed}. It must be a folder that all members share",
        path.display()
    ))
}

/// Returns the relative path and the size of each file in a folder. A missing folder is empty. Blocks.
pub(super) fn files(root: &Path, recursive: bool) -> Result<Vec<(String, u64)>, StorageError> {
    let mut found = Vec::new();
    // Links may form a loop.
    let mut visited = HashSet::new();
    let mut left = vec![(root.to_owned(), String::new())];
    while let Some((folder, prefix)) = left.pop() {
        let opened = fs::metadata(&folder).and_then(|it| Ok((it, fs::read_dir(&folder)?)));
        let unreadable =
            |error| StorageError::new(format!("cannot read {}: {error}", folder.display()));
        let entries = match opened {
            Ok((it, entries)) if visited.insert((it.dev(), it.ino())) => entries,
            Ok(_) => continue,
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(_) if folder != root && !is_for_backups(&folder) => continue,
            Err(error) => return Err(unreadable(error)),
        };
        for entry in entries {
            let entry = entry.map_err(unreadable)?;
            let path = entry.path();
            let (Ok(name), Ok(it)) = (entry.file_name().into_string(), fs::metadata(&path)) else {
                continue;
            };
            if it.is_file() {
                found.push((format!("{prefix}{name}"), it.len()));
            } else if it.is_dir() && recursive {
                left.push((path, format!("{prefix}{name}/")));
            }
        }
    }
    Ok(found)
}

/// Returns the names in a folder. Blocks.
pub(super) fn names(folder: &Path) -> Result<Vec<String>, StorageError> {
    let entries = fs::read_dir(folder)
        .map_err(|error| StorageError::new(format!("cannot read {}: {error}", folder.display())))?;
    let names = entries.flatten().map(|entry| entry.file_name());
    Ok(names.filter_map(|name| name.into_string().ok()).collect())
}

/// Returns whether a folder has the name of a cluster, of a schedule in one, or of its log. Skipping it could hide the
/// newest state.
fn is_for_backups(folder: &Path) -> bool {
    let mut names = folder.iter().rev().filter_map(|name| name.to_str());
    let (name, parent) = (names.next().unwrap_or_default(), names.next());
    if name == log::FOLDER && folder.parent().is_some_and(has_backups) {
        return true;
    }
    is_cluster(name) || (is_name(name) && parent.is_some_and(is_cluster))
}

fn has_backups(folder: &Path) -> bool {
    let names = names(folder).unwrap_or_default();
    names.iter().any(|name| parse_file_name(name, 0).is_some())
}
