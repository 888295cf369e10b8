//! Finds out where a path leads: through symbolic links, to a descriptor, or to a mount.
//!
//! For example, `/dev/stdout` is a link to `/proc/self/fd/1`. That looks like one more link, but stands for an open
//! descriptor, which may be a pipe or a file with a position. So [`resolve`] stops there.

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

/// Where a path leads after all its symbolic links.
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
    // Let the kernel follow the links first. It may refuse one, such as that of another user in `/tmp`, and the loop
    // below must not get around that.
    match fs::metadata(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }

    // Follow the link in the last part of the path, one in each turn. `fs::canonicalize` fails if the target is
    // missing, so it only resolves the folders.
    let mut path = path::absolute(path)?;
    for _ in 0..=MAX_LINKS {
        let (Some(folder), Some(name)) = (path.parent(), path.file_name()) else {
            // The path is the root, or ends with `..`. So it names a folder.
            return fs::canonicalize(path).map(PathTarget::Name);
        };
        let folder = fs::canonicalize(folder)?;
        let here = folder.join(name);

        // A name in `/proc/PID/fd` is the number of a descriptor.
        let lists_descriptors =
            folder.ends_with("fd") && statfs(&folder)?.f_type == PROC_SUPER_MAGIC;
        if lists_descriptors {
            let is_own = fs::canonicalize("/proc/self").is_ok_and(|own| folder.starts_with(own));
            let number: Option<RawFd> = name.to_str().and_then(|name| name.parse().ok());
            return Ok(match number {
                Some(number) if is_own => PathTarget::Descriptor(number),
                _ => PathTarget::Foreign(here),
            });
        }

        match fs::read_link(&here) {
            Ok(next) => path = folder.join(next),
            // The name is no link, or does not exist yet.
            Err(_) => return Ok(PathTarget::Name(here)),
        }
    }

    Err(Errno::LOOP.into())
}

/// Duplicates a descriptor that this process has inherited for writing.
///
/// The copy shares the position of the original. If the system forbids such a copy, the result appends instead.
pub(super) fn duplicate(number: RawFd) -> io::Result<File> {
    // The standard library can copy stdout and stderr. It has no safe way to borrow another descriptor by its number.
    match number {
        1 => return Ok(io::stdout().as_fd().try_clone_to_owned()?.into()),
        2 => return Ok(io::stderr().as_fd().try_clone_to_owned()?.into()),
        _ => {}
    }

    // Refuse the descriptors that this process has opened itself, such as the connections to the cluster. Only those
    // are closed on exec.
    let flags = flags_of(number);
    let is_inherited = !flags.contains(OFlags::CLOEXEC);
    let is_writable = flags.intersects(OFlags::WRONLY | OFlags::RDWR);
    if !is_inherited || !is_writable {
        return Err(Errno::BADF.into());
    }

    // `pidfd_getfd` copies a descriptor of any process by its number, so use it on this process.
    let copied = pidfd_open(getpid(), PidfdFlags::empty())
        .and_then(|process| pidfd_getfd(process, number, PidfdGetfdFlags::empty()));
    match copied {
        Ok(copy) => Ok(copy.into()),
        // Containers may forbid these calls, so open the file again.
        Err(_) => {
            let path = format!("/proc/self/fd/{number}");
            File::options().append(true).open(path)
        }
    }
}

/// Returns the flags of a descriptor of this process. They are empty if it is not open, or they cannot be read.
fn flags_of(number: RawFd) -> OFlags {
    let flags = super::own_number(&format!("fdinfo/{number}"), "flags:", 8);
    let bits = flags.and_then(|flags| u32::try_from(flags).ok());
    OFlags::from_bits_retain(bits.unwrap_or(0))
}

/// Returns whether something is mounted at a path. The path must have no links.
pub(super) fn is_mount_point(path: &Path) -> bool {
    let root = StatxAttributes::MOUNT_ROOT;
    match statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty()) {
        // The mask has the attributes that this kernel reports.
        Ok(found) if found.stx_attributes_mask.contains(root) => {
            found.stx_attributes.contains(root)
        }
        // Linux before 5.8 does not report mounts, so compare the device with that of the parent. This finds only a
        // folder that is on another file system.
        _ => {
            let device = |path: &Path| Some(path.symlink_metadata().ok()?.dev());
            path.is_dir() && device(path) != path.parent().and_then(device)
        }
    }
}
