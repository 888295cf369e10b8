//! Replaces the content of a regular file, and keeps everything else that it has.
//!
//! The content is first written to a temporary file. That one gets the attributes and then the name of the old file, so
//! a reader finds one of the two. No new file can stand for an old one that has hard links, is mounted, or has an owner
//! that we cannot set. Then the complete content is copied into the old file, and a reader may find a mixture.

use std::{
    fs::{File, Metadata},
    io::{self, ErrorKind, Read, Seek},
    os::unix::{
        ffi::OsStrExt,
        fs::{MetadataExt, OpenOptionsExt},
    },
    path::{Path, PathBuf},
};

use rustix::{
    fs::{FallocateFlags, MemfdFlags, OFlags, fallocate, memfd_create},
    io::Errno,
    process::geteuid,
};
use tempfile::{NamedTempFile, TempPath};

use super::attributes::{self, Writable};
use crate::output::text::quote;

/// The next content of a file.
pub(super) struct Replacement {
    path: PathBuf,
    /// The name of the temporary file, unless the folder of the file cannot be written.
    beside: Option<TempPath>,
    /// The permissions, instead of those of the old file.
    pub(super) mode: Option<u32>,
    /// Whether the old file is overwritten only if it cannot be replaced at all.
    pub(super) spares_old: bool,
}

impl Replacement {
    /// Starts to replace or create the file at an absolute path without links. Also returns the temporary file.
    pub(super) fn start(path: PathBuf) -> io::Result<(Self, File)> {
        // Only the user can read it: exports and backups contain all secrets.
        let (file, beside) = match NamedTempFile::new_in(folder(&path)) {
            Ok(temporary) => {
                let (file, name) = temporary.into_parts();
                (file, Some(name))
            }
            Err(error) if is_forbidden(&error) && path.exists() => {
                open_in_place(&path)?;
                // A container may have no folder that can be written.
                let in_memory = |_| memfd_create("raftctl", MemfdFlags::CLOEXEC).map(File::from);
                (tempfile::tempfile().or_else(in_memory)?, None)
            }
            Err(error) => return Err(error),
        };
        let replacement = Self {
            path,
            beside,
            mode: None,
            spares_old: false,
        };
        Ok((replacement, file))
    }

    /// Gives the file the content of the temporary file, so that it survives a power cut.
    pub(super) fn finish(self, mut file: File) -> io::Result<()> {
        let Self {
            path,
            beside,
            mode,
            spares_old,
        } = self;
        let is_kept = match path.symlink_metadata() {
            Ok(old) if old.is_file() => {
                beside.is_some() && attributes::copy(&path, &old, &file, mode) && old.nlink() == 1
            }
            _ => true,
        };
        if let Some(beside) = beside.filter(|_| is_kept || spares_old) {
            if let Some(mode) = mode {
                attributes::set_mode(&file, mode)?;
            }
            file.sync_all()?;
            match beside.persist(&path) {
                Ok(()) => return File::open(folder(&path))?.sync_all(),
                // The file is mounted.
                Err(failed) if failed.error.kind() == ErrorKind::ResourceBusy => {}
                Err(failed) => return Err(failed.error),
            }
        }
        check_in_place(&path, mode)?;
        file.rewind()?;
        overwrite(&path, &file, file.metadata()?.len(), mode)?.sync_all()
    }

    /// Creates the file like [`Replacement::finish`], but replaces none.
    pub(super) fn finish_new(self, file: File) -> io::Result<()> {
        file.sync_all()?;
        let beside = self.beside.ok_or(Errno::EXIST)?;
        beside.persist_noclobber(&self.path)?;
        File::open(folder(&self.path))?.sync_all()
    }
}

fn folder(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn is_forbidden(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem
    )
}

/// Checks that a file that no new one can stand for can be overwritten, and get `mode`.
pub(super) fn check_in_place(path: &Path, mode: Option<u32>) -> io::Result<()> {
    let user = geteuid();
    let can_get_mode = |old: Metadata| {
        mode.is_none_or(|it| it == attributes::mode(&old))
            || user.is_root()
            || user.as_raw() == old.uid()
    };
    match open_in_place(path)
        .and_then(|old| old.metadata())
        .map(can_get_mode)
    {
        Ok(true) => Ok(()),
        Err(error) if error.kind() != ErrorKind::PermissionDenied => Err(error),
        _ => Err(cannot_keep(path)),
    }
}

/// Returns the error for a file or folder that this user could only replace with one that its readers may be unable to use.
pub(super) fn cannot_keep(path: &Path) -> io::Error {
    let path = quote(path.as_os_str().as_bytes());
    io::Error::other(format!(
        "{path} would lose its owner, group, ACL or hard links; write it as its owner, or remove it first"
    ))
}

fn open_in_place(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options
        .write(true)
        .custom_flags(OFlags::NOFOLLOW.bits() as i32);
    options.open(path).or_else(|error| {
        // A rename would replace a read-only file, too.
        let is_denied = error.kind() == ErrorKind::PermissionDenied;
        let _writable = is_denied.then(|| Writable::new(path));
        options.open(path)
    })
}

/// Writes `length` bytes over the content of a file, and returns it. A full disk leaves the old content, if the file
/// system can reserve space.
pub(super) fn overwrite(
    path: &Path,
    mut content: impl Read,
    length: u64,
    mode: Option<u32>,
) -> io::Result<File> {
    let mut file = open_in_place(path)?;
    if let Err(error @ (Errno::NOSPC | Errno::DQUOT | Errno::FBIG)) =
        fallocate(&file, FallocateFlags::KEEP_SIZE, 0, length)
    {
        return Err(error.into());
    }
    if let Some(mode) = mode {
        attributes::set_mode(&file, mode)?;
    }
    io::copy(&mut content, &mut file)?;
    file.set_len(length)?;
    Ok(file)
}
