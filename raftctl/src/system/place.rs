//! Finds out where a path leads: through symbolic links, to a descriptor, or to a mount.

use std::{
    fs::{self, File},
    io,
    os::{
        fd::{AsFd, RawFd},
        unix::fs::MetadataExt,
    },
    path::{self, Path, PathBuf},
};

use rustix::{
    fs::{AtFlags, CWD, OFlags, PROC_SUPER_MAGIC, StatxAttributes, StatxFlags, statfs, statx},
    io::Errno,
    process::{PidfdFlags, PidfdGetfdFlags, getpid, pidfd_getfd, pidfd_open},
};

/// Linux follows no more links than this.
const MAX_LINKS: usize = 40;

/// The end of all symbolic links of a path.
pub(super) enum PathTarget {
    /// An absolute path without links. Its last part may not exist yet.
    Name(PathBuf),
    /// A descriptor of this process, such as `/dev/stdout`.
    Descriptor(RawFd),
    /// A descriptor of another process, such as `/proc/1/fd/1`.
    Foreign(PathBuf),
}

/// Follows the links of a path, also those whose target does not exist.
pub(super) fn resolve(path: &Path) -> io::Result<PathTarget> {
    // The kernel may refuse to follow a link, such as that of another user in `/tmp`.
    match fs::metadata(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut path = path::absolute(path)?;
    for _ in 0..=MAX_LINKS {
        let (Some(folder), Some(name)) = (path.parent(), path.file_name()) else {
            return fs::canonicalize(path).map(PathTarget::Name);
        };
        let folder = fs::canonicalize(folder)?;
        let here = folder.join(name);
        if folder.ends_with("fd") && statfs(&folder)?.f_type == PROC_SUPER_MAGIC {
            let is_own = fs::canonicalize("/proc/self").is_ok_and(|own| folder.starts_with(own));
            return Ok(match name.to_str().and_then(|name| name.parse().ok()) {
                Some(number) if is_own => PathTarget::Descriptor(number),
                _ => PathTarget::Foreign(here),
            });
        }
        match fs::read_link(&here) {
            Ok(next) => path = folder.join(next),
            Err(_) => return Ok(PathTarget::Name(here)),
        }
    }
    Err(Errno::LOOP.into())
}

/// Duplicates a descriptor that this process has inherited for writing. The copy shares its position.
pub(super) fn duplicate(number: RawFd) -> io::Result<File> {
    match number {
        1 => return Ok(io::stdout().as_fd().try_clone_to_owned()?.into()),
        2 => return Ok(io::stderr().as_fd().try_clone_to_owned()?.into()),
        _ => {}
    }
    let about = fs::read_to_string(format!("/proc/self/fdinfo/{number}")).unwrap_or_default();
    let flags = about.lines().find_map(|line| line.strip_prefix("flags:"));
    let flags = flags.and_then(|flags| u32::from_str_radix(flags.trim(), 8).ok());
    let flags = OFlags::from_bits_retain(flags.unwrap_or(0));
    // Only our own descriptors, such as the connections to the cluster, are closed on exec.
    if flags.contains(OFlags::CLOEXEC) || !flags.intersects(OFlags::WRONLY | OFlags::RDWR) {
        return Err(Errno::BADF.into());
    }
    let process = pidfd_open(getpid(), PidfdFlags::empty());
    match process.and_then(|it| pidfd_getfd(it, number, PidfdGetfdFlags::empty())) {
        Ok(copy) => Ok(copy.into()),
        // Containers may forbid these calls.
        Err(_) => (File::options().append(true)).open(format!("/proc/self/fd/{number}")),
    }
}

/// Whether something is mounted at a path without links.
pub(super) fn is_mount_point(path: &Path) -> bool {
    let root = StatxAttributes::MOUNT_ROOT;
    match statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty()) {
        Ok(found) if found.stx_attributes_mask.contains(root) => {
            found.stx_attributes.contains(root)
        }
        // Before Linux 5.8, only a folder on another file system shows.
        _ => {
            let device = |path: &Path| Some(path.symlink_metadata().ok()?.dev());
            path.is_dir() && device(path) != path.parent().and_then(device)
        }
    }
}
