//! A private folder in which an export prepares the next state of its target.

use std::{
    ffi::OsString,
    fs::{self, File, Permissions},
    io,
    os::unix::{
        ffi::OsStrExt,
        fs::{MetadataExt, PermissionsExt},
    },
    path::{Path, PathBuf},
};

use rustix::{
    fs::{FlockOperation, flock},
    process::geteuid,
};

/// The number of random characters at the end of the name of a workspace.
const RANDOM: usize = 12;

/// A folder beside a record. It is locked while it is in use, and removed when it is dropped.
pub(super) struct Workspace {
    pub(super) path: PathBuf,
    /// It is open before the first write, so that `syncfs` reports the errors of all.
    pub(super) handle: File,
}

impl Workspace {
    /// Waits for another export with this record, and removes what a killed one has left.
    pub(super) fn create(record: &Path) -> io::Result<Self> {
        let home = record.parent().unwrap_or(record);
        let mut prefix = OsString::from(record.file_name().unwrap_or_default());
        prefix.push("-tmp-");
        // An abandoned workspace has secrets, and hard links that would make the files look shared.
        for entry in fs::read_dir(home).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let rest = name.as_bytes().strip_prefix(prefix.as_bytes());
            if rest.is_some_and(|it| it.len() == RANDOM && it.iter().all(u8::is_ascii_alphanumeric))
                && (entry.metadata()).is_ok_and(|it| it.is_dir() && it.uid() == geteuid().as_raw())
                && let Ok(handle) = File::open(entry.path())
                && flock(&handle, FlockOperation::LockExclusive).is_ok()
            {
                discard(&entry.path());
            }
        }
        let folder = tempfile::Builder::new()
            .prefix(&prefix)
            .rand_bytes(RANDOM)
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(home)?;
        let handle = File::open(&folder)?;
        // If the file system has no locks, no other export gets one either.
        let _ = flock(&handle, FlockOperation::LockExclusive);
        let path = folder.keep();
        Ok(Self { path, handle })
    }
}

impl Drop for Workspace {
    fn drop(&mut self) {
        discard(&self.path);
    }
}

fn discard(path: &Path) {
    if fs::remove_dir_all(path).is_err() {
        unlock(path);
        let _ = fs::remove_dir_all(path);
    }
}

/// Lets the owner empty a folder that has read-only subfolders.
pub(super) fn unlock(root: &Path) {
    for entry in walkdir::WalkDir::new(root).into_iter().flatten() {
        if entry.file_type().is_dir() {
            let _ = fs::set_permissions(entry.path(), Permissions::from_mode(0o700));
        }
    }
}
