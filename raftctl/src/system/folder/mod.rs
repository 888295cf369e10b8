//! Folders that an export owns.
//!
//! The next state is built in a workspace beside the target, and the two swap their names in one step. A record beside
//! the target, `.NAME.raftctl`, lists the files that were written. A folder with anything else is never changed, and
//! only listed files are removed.
//!
//! A target that no new folder can stand for is updated file by file instead. If it is a mount point, or its parent
//! cannot be written, the workspace and the record are inside it. That record is named `.raftctl`.

mod record;
mod stage;
mod workspace;

use std::{
    collections::{HashMap, HashSet},
    env,
    fs::{self, File},
    io,
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::{Path, PathBuf},
};

use bytes::Bytes;
use rustix::{
    fs::{Access, CWD, RenameFlags, access, renameat_with},
    io::Errno,
};

use super::{
    attributes::{self, Writable},
    place::{self, PathTarget, is_mount_point},
};
use crate::output::{
    self, Exit, Failure,
    text::{escape, quote},
};
use record::Item;
use stage::Staged;
use workspace::Workspace;

/// The name of a record inside its folder.
const RECORD: &str = ".raftctl";

/// Whether a path inside a folder belongs to the export or to the file system, and so to no key.
pub(crate) fn is_reserved(path: &Path) -> bool {
    let first = path.iter().next().unwrap_or_default().as_bytes();
    let rest = first.strip_prefix(RECORD.as_bytes());
    first == b"lost+found" || matches!(rest, Some([] | [b'-', ..]))
}

/// Replaces the files of a folder. Their paths must stay inside it, and must not be reserved.
///
/// Without a `mode` for the files, they keep theirs, and only the user can read new ones.
///
/// # Errors
/// If the folder has other files than this function wrote, or cannot be written.
pub(crate) fn replace(
    target: &Path,
    files: &[(PathBuf, Bytes)],
    mode: Option<u32>,
) -> Result<(), Failure> {
    let shown = target.display();
    let failed = |error: io::Error| Failure::io(format!("cannot write {shown}"), &error);
    let refused = |reason: &str| {
        let message = format!("cannot replace {shown}: {reason}");
        Failure::new(Exit::PRECONDITION, "folder_in_use", message)
            .with_hint("the export needs a separate folder; name a new one")
    };
    let target = match place::resolve(target).map_err(failed)? {
        PathTarget::Name(target) if target.is_dir() || !target.exists() => target,
        _ => return Err(refused("it is not a folder")),
    };
    let is_current = env::current_dir().is_ok_and(|current| current.starts_with(&target));
    let (Some(parent), Some(name), false) = (target.parent(), target.file_name(), is_current)
    else {
        return Err(refused("it is or contains the working directory"));
    };
    let beside = parent.join(format!(".{}{RECORD}", escape(name.as_bytes())));
    let inside = target.join(RECORD);
    let is_fixed =
        target.exists() && (inside.exists() || is_mount_point(&target) || !is_writable(parent));
    let record = if is_fixed { &inside } else { &beside };
    let workspace = Workspace::create(record).map_err(failed)?;

    // The workspace may have waited for another export, so the folder is read after that.
    let root = Item::at(&target, Path::new("")).ok();
    let recorded = [&beside, &inside].map(|it| fs::read_to_string(it).unwrap_or_default());
    let recorded: HashSet<&str> = recorded.iter().flat_map(|text| text.lines()).collect();
    let mut old = Vec::new();
    for item in root.iter().flat_map(|_| record::items(&target, !is_fixed)) {
        let item = item.map_err(failed)?;
        let path = || quote(item.path.as_os_str().as_bytes());
        if is_mount_point(&target.join(&item.path)) {
            return Err(refused(&format!("{} in it is a mount point", path())));
        }
        if !recorded.contains(item.line.as_str()) {
            let reason = format!("something else has written {} in it", path());
            return Err(refused(&reason));
        }
        old.push(item);
    }

    let write = || {
        let new = stage::build(&workspace, &target, root.iter().chain(&old), files, mode)?;
        record::write(record, &old, &new.items)?;
        if !is_fixed && new.keeps_folders && swap(&new.root, &target, old.is_empty())? {
            File::open(parent)?.sync_all()?;
            return rescue(&new.root, old.iter().chain(&new.items), parent);
        }
        merge(&workspace, &new, &target, &old, mode.is_some())
    };
    write().map_err(failed)
}

fn is_writable(folder: &Path) -> bool {
    access(folder, Access::WRITE_OK).is_ok()
}

/// Swaps the staged folder and the target. An empty target is only replaced. Returns false if the file system cannot.
fn swap(staged: &Path, target: &Path, is_empty: bool) -> io::Result<bool> {
    // A folder that moves to another parent is written.
    let _writable = [staged, target].map(Writable::new);
    let flags = match is_empty {
        true => RenameFlags::empty(),
        false => RenameFlags::EXCHANGE,
    };
    match renameat_with(CWD, staged, CWD, target, flags) {
        Ok(()) => Ok(true),
        // NFS cannot swap names, and an overlay cannot rename a folder of its image.
        Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP | Errno::XDEV | Errno::BUSY) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Looks for files that somebody has added or edited in the old folder since the check, and moves them to `parent`.
fn rescue<'a>(root: &Path, known: impl Iterator<Item = &'a Item>, parent: &Path) -> io::Result<()> {
    let known: HashSet<&str> = known.map(|item| item.line.as_str()).collect();
    let found: Vec<Item> = record::items(root, true).flatten().collect();
    if found.iter().all(|it| known.contains(it.line.as_str())) {
        // The old folder is in the workspace, and goes with it.
        return Ok(());
    }
    workspace::unlock(root);
    for item in found.iter().rev() {
        if known.contains(item.line.as_str()) {
            let _ = item.remove(root);
        }
    }
    let mut name = tempfile::Builder::new();
    let kept = name.prefix(".raftctl-kept-").tempdir_in(parent)?.keep();
    fs::rename(root, &kept)?;
    let kept = quote(kept.as_os_str().as_bytes());
    output::warning(&format!(
        "files that changed during the export are in {kept}"
    ));
    Ok(())
}

/// Moves the staged files into the target one by one. Its folders stay, but get new permissions if `sets_modes`.
fn merge(
    workspace: &Workspace,
    new: &Staged,
    target: &Path,
    old: &[Item],
    sets_modes: bool,
) -> io::Result<()> {
    let root = Item::at(&new.root, Path::new(""))?;
    let staged = new.items.iter();
    let staged: HashMap<&Path, &Item> = staged.map(|it| (it.path.as_path(), it)).collect();

    // Remove the old items that are gone, or that change between file and folder. The reverse order empties a folder
    // before it is removed. `folders` collects the folders that stay. `unchanged` collects the files whose staged
    // version is a link to the old one.
    let mut folders = HashMap::from([(root.path.as_path(), &root)]);
    let mut unchanged = HashSet::new();
    for item in old.iter().rev() {
        let (path, is_folder) = (item.path.as_path(), item.metadata.is_dir());
        match staged.get(path) {
            Some(next) if next.metadata.is_dir() != is_folder => item.remove(target)?,
            Some(next) if is_folder => {
                folders.insert(path, *next);
            }
            Some(next) if next.metadata.ino() == item.metadata.ino() => {
                unchanged.insert(path);
            }
            Some(_) => {}
            None => item.remove(target)?,
        }
    }

    // Move the new and changed items into the folders that stay.
    for path in new.items.iter().map(|item| item.path.as_path()) {
        // Skip the items inside a new folder, because that folder moves with its contents.
        let has_parent = path.parent().is_some_and(|it| folders.contains_key(it));
        if has_parent && !folders.contains_key(path) && !unchanged.contains(path) {
            fs::rename(new.root.join(path), target.join(path))?;
        }
    }

    for (path, next) in folders.iter().filter(|_| sets_modes) {
        // Ignore a failure, because the folder may belong to somebody else, as a volume does.
        let _ = File::open(target.join(path))
            .and_then(|it| attributes::set_mode(&it, attributes::mode(&next.metadata)));
    }

    stage::sync(workspace, target, folders.into_keys().collect())
}

#[cfg(test)]
mod tests;
