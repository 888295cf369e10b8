//! A folder. The path of each file is a key, and its exact bytes are the value.
//!
//! Nothing outside the folder is read: a link counts only if it leads to a file inside.
//!
//! Kubernetes keeps the files of a mounted ConfigMap or Secret in a folder such as `..2026_01_02`. The link `..data`
//! names that folder, and each visible name is a link through `..data`. Only the visible names become keys.

use std::{
    ffi::OsStr,
    fs::{self, File},
    io::{self, Read},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use common::transport::MAX_REPLY_BYTES;

use super::Sink;
use crate::{
    formats::Item,
    output::{Failure, text::quote},
    system::folder::is_reserved,
};

/// The link to the current files of a mount.
const DATA: &str = "..data";

/// Reads the files in the order of their names.
///
/// # Errors
/// If a file cannot be read or is too large.
pub(crate) fn read(root: &Path, sink: &mut Sink) -> Result<(), Failure> {
    let root = root.canonicalize().map_err(|error| failure(root, &error))?;
    let mut open = entries(&root, Path::new(""))?;
    let mut number = 0;
    while let Some((path, name)) = open.pop() {
        let key = name.as_os_str().as_bytes();
        let kind = path
            .symlink_metadata()
            .map_err(|error| failure(&path, &error))?;
        let is_inside = || path.canonicalize().is_ok_and(|it| it.starts_with(&root));

        // These belong to an export, to the file system or to Git.
        if is_reserved(&name) || kind.is_dir() && name.ends_with(".git") {
            continue;
        }

        if kind.is_dir() {
            open.extend(entries(&path, &name)?);
        } else if !path.is_file() || kind.is_symlink() && !is_inside() {
            sink.skip(key, "it is not a file in this folder")?;
        } else {
            let value = content(&path).map_err(|error| failure(&path, &error))?;
            number += 1;
            sink.item(Item::new(number, key.to_vec(), value))?;
        }
    }
    Ok(())
}

/// Returns the path and the key of each entry of a folder, in descending order.
fn entries(folder: &Path, key: &Path) -> Result<Vec<(PathBuf, PathBuf)>, Failure> {
    let names = fs::read_dir(folder).and_then(|all| all.map(|it| Ok(it?.file_name())).collect());
    let mut names: Vec<_> = names.map_err(|error| failure(folder, &error))?;
    names.sort_unstable();
    // The link is read once, so an update of the mount cannot mix two versions.
    let version = current_version(folder);
    names.retain(|name| version.is_none() || !is_internal(name));
    let entry = |name| {
        let path = folder.join(&name);
        let is_mounted = || {
            path.read_link()
                .is_ok_and(|it| it == Path::new(DATA).join(&name))
        };
        let mounted = version
            .as_ref()
            .filter(|_| is_mounted())
            .map(|it| it.join(&name));
        (
            mounted.filter(|it| it.exists()).unwrap_or(path),
            key.join(name),
        )
    };
    Ok(names.into_iter().rev().map(entry).collect())
}

/// Returns the folder with the files of a mount.
fn current_version(folder: &Path) -> Option<PathBuf> {
    let version = folder.join(DATA).canonicalize().ok()?;
    let name = version.file_name()?;
    (version.parent() == Some(folder) && is_internal(name) && name != DATA).then_some(version)
}

fn is_internal(name: &OsStr) -> bool {
    name.as_bytes().starts_with(b"..")
}

fn content(path: &Path) -> io::Result<Vec<u8>> {
    let mut value = Vec::new();
    let mut file = File::open(path)?.take(MAX_REPLY_BYTES as u64 + 1);
    if file.read_to_end(&mut value)? > MAX_REPLY_BYTES {
        let message = format!("it is larger than {} MiB", MAX_REPLY_BYTES >> 20);
        return Err(io::Error::other(message));
    }
    Ok(value)
}

fn failure(path: &Path, error: &io::Error) -> Failure {
    let name = quote(path.as_os_str().as_bytes());
    Failure::io(format!("cannot read {name}"), error)
}
