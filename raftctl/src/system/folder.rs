//! Folders that are replaced in one step.
//!
//! The new files are written to a folder beside the target, and the two swap their names. A record beside the target,
//! `.NAME.raftctl`, lists the files that were written. A folder with anything else is never replaced, and only listed
//! files are removed.

use std::{
    collections::HashSet,
    env,
    fs::{self, DirBuilder, File, Permissions},
    io::{self, Write},
    os::unix::{
        ffi::OsStrExt,
        fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, chown},
    },
    path::{self, Path, PathBuf},
};

use bytes::Bytes;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use tempfile::NamedTempFile;
use walkdir::WalkDir;

use crate::output::{
    Exit, Failure,
    text::{escape, quote},
};

/// A file or folder inside a folder.
struct Item {
    path: PathBuf,
    is_folder: bool,
    /// Its line in the record. That of a file changes if somebody edits the file.
    line: String,
}

/// Replaces a folder with one that has these files. Their paths must stay inside it.
///
/// Without a `mode` for the files, only the user can read them.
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
    // A symbolic link stays one.
    let target = fs::canonicalize(target).or_else(|_| path::absolute(target));
    let target = target.map_err(failed)?;
    let is_current = env::current_dir().is_ok_and(|current| current.starts_with(&target));
    let (Some(parent), Some(name), false) = (target.parent(), target.file_name(), is_current)
    else {
        return Err(refused("it is or contains the working directory"));
    };
    let record = parent.join(format!(".{}.raftctl", escape(name.as_bytes())));
    let existing = fs::metadata(&target).ok();
    let mut old = Vec::new();
    if let Some(existing) = &existing {
        if !existing.is_dir() {
            return Err(refused("it is not a folder"));
        }
        let recorded = fs::read_to_string(&record).unwrap_or_default();
        let recorded: HashSet<&str> = recorded.lines().collect();
        for item in items(&target) {
            let item = item.map_err(failed)?;
            if !recorded.contains(item.line.as_str()) {
                let path = quote(item.path.as_os_str().as_bytes());
                return Err(refused(&format!("something else has written {path} in it")));
            }
            old.push(item);
        }
    }
    let swap = || {
        let mut staged = tempfile::Builder::new()
            .prefix(".raftctl-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent)?;
        if let Some(existing) = &existing {
            // Only root may give a folder away.
            let _ = chown(&staged, None, Some(existing.gid()));
            let _ = chown(&staged, Some(existing.uid()), None);
        }
        let permissions = match (&existing, mode) {
            (Some(existing), None) => existing.permissions(),
            _ => folder_permissions(mode),
        };
        let new = fill(staged.path(), files, mode)?;
        fs::set_permissions(&staged, permissions)?;
        // The record has both states, so it is right on either side of a crash.
        let mut lines = NamedTempFile::new_in(parent)?;
        let text = old.iter().chain(&new).map(|item| item.line.clone() + "\n");
        lines.write_all(text.collect::<String>().as_bytes())?;
        lines.as_file().sync_all()?;
        lines.persist(&record)?;
        match old.is_empty() {
            true => fs::rename(&staged, &target)?,
            false => renameat_with(CWD, staged.path(), CWD, &target, RenameFlags::EXCHANGE)?,
        }
        staged.disable_cleanup(true);
        File::open(parent)?.sync_all()?;
        remove(staged.path(), &old);
        Ok(())
    };
    swap().map_err(|error: io::Error| match error.kind() {
        io::ErrorKind::ResourceBusy | io::ErrorKind::CrossesDevices => {
            failed(error).with_hint("a mount point cannot be replaced; name a folder inside it")
        }
        _ => failed(error),
    })
}

/// Returns everything in a folder, each subfolder after its contents. Does not follow links.
fn items(root: &Path) -> impl Iterator<Item = io::Result<Item>> {
    let entries = WalkDir::new(root).min_depth(1).contents_first(true);
    entries.into_iter().map(move |entry| {
        let entry = entry?;
        let path = entry.path().strip_prefix(root).map_err(io::Error::other)?;
        let (name, it) = (escape(path.as_os_str().as_bytes()), entry.metadata()?);
        let line = match it.is_dir() {
            true => format!("{name}/"),
            false => format!("{name}\t{}\t{}.{}", it.len(), it.mtime(), it.mtime_nsec()),
        };
        Ok(Item {
            path: path.to_owned(),
            is_folder: it.is_dir(),
            line,
        })
    })
}

/// Writes files into an empty folder, so that they survive a power cut.
fn fill(root: &Path, files: &[(PathBuf, Bytes)], mode: Option<u32>) -> io::Result<Vec<Item>> {
    let group = fs::metadata(root)?.gid();
    let (mut folders, mut options) = (DirBuilder::new(), File::options());
    folders.recursive(true).mode(0o700);
    options.write(true).create_new(true).mode(0o600);
    for (path, content) in files {
        let path = root.join(path);
        folders.create(path.parent().unwrap_or(root))?;
        options.open(path)?.write_all(content)?;
    }
    let items: Vec<Item> = items(root).collect::<io::Result<_>>()?;
    for item in &items {
        let path = root.join(&item.path);
        let file = File::open(&path)?;
        // The user may not be in the group.
        let _ = chown(&path, None, Some(group));
        file.set_permissions(match item.is_folder {
            true => folder_permissions(mode),
            false => Permissions::from_mode(mode.unwrap_or(0o600)),
        })?;
        file.sync_all()?;
    }
    File::open(root)?.sync_all()?;
    Ok(items)
}

/// Those who may read the files may enter their folders.
fn folder_permissions(files: Option<u32>) -> Permissions {
    let read = files.unwrap_or(0) & 0o044;
    Permissions::from_mode(0o700 | read | (read >> 2))
}

/// Removes the old items and their folder. A file that somebody has added or edited since the check stays.
fn remove(root: &Path, old: &[Item]) {
    let old: HashSet<&str> = old.iter().map(|item| item.line.as_str()).collect();
    let found: Vec<Item> = items(root).flatten().collect();
    for item in found.iter().filter(|it| old.contains(it.line.as_str())) {
        let path = root.join(&item.path);
        let _ = match item.is_folder {
            true => fs::remove_dir(path),
            false => fs::remove_file(path),
        };
    }
    if fs::remove_dir(root).is_err_and(|error| error.kind() != io::ErrorKind::NotFound) {
        let root = quote(root.as_os_str().as_bytes());
        crate::output::warning(&format!(
            "files that changed during the export are in {root}"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str, content: &'static str) -> [(PathBuf, Bytes); 1] {
        [(path.into(), content.into())]
    }

    #[test]
    fn a_folder_is_replaced_as_a_whole() {
        let parent = tempfile::tempdir().unwrap();
        let target = parent.path().join("out");
        let mode = |path| fs::metadata(target.join(path)).unwrap().mode() & 0o777;
        replace(&target, &file("a/b", "1"), None).unwrap();
        assert_eq!(["", "a", "a/b"].map(mode), [0o700, 0o700, 0o600]);
        replace(&target, &file("a", "2"), Some(0o640)).unwrap();
        assert_eq!(["", "a"].map(mode), [0o750, 0o640]);
        assert_eq!(fs::read(target.join("a")).unwrap(), b"2");
        replace(&target, &[], None).unwrap();
        assert_eq!(fs::read_dir(&target).unwrap().count(), 0);
        // The folder and its record.
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 2);
    }

    #[test]
    fn a_file_that_was_added_or_edited_is_never_lost() {
        for name in ["a", "notes"] {
            let parent = tempfile::tempdir().unwrap();
            let target = parent.path().join("out");
            replace(&target, &file("a", "1"), None).unwrap();
            fs::write(target.join(name), "mine").unwrap();
            let failure = replace(&target, &file("a", "2"), None).unwrap_err();
            assert_eq!(failure.code(), "folder_in_use");
            assert_eq!(fs::read(target.join(name)).unwrap(), b"mine");
        }
    }
}
