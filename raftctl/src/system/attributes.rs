//! The owner, the permissions and the extended attributes of files and folders. An ACL is an extended attribute.

use std::{
    fs::{File, Metadata, Permissions},
    io,
    os::unix::fs::{MetadataExt, PermissionsExt, fchown},
    path::Path,
};

use rustix::{
    fs::{XattrFlags, fgetxattr, flistxattr, fremovexattr, fsetxattr, lgetxattr, llistxattr},
    io::Errno,
};

/// These describe or trust the old content. A write would remove or change them, too.
const OF_CONTENT: [&[u8]; 3] = [b"security.capability", b"security.evm", b"security.ima"];

/// Returns the bits that `chmod` sets.
pub(super) fn mode(metadata: &Metadata) -> u32 {
    metadata.mode() & 0o7777
}

/// Sets the bits of `chmod`. Only the owner may do that, so it is not tried without need.
pub(super) fn set_mode(file: &File, wanted: u32) -> io::Result<()> {
    match mode(&file.metadata()?) == wanted {
        true => Ok(()),
        false => file.set_permissions(Permissions::from_mode(wanted)),
    }
}

/// Gives a new file or folder the attributes of the old one at `path`, as far as it can. Returns whether it has all.
///
/// `chosen` replaces the old permissions.
pub(super) fn copy(path: &Path, old: &Metadata, new: &File, chosen: Option<u32>) -> bool {
    // Only root may give a file away, but a member of the group may still set that.
    let _ = fchown(new, None, Some(old.gid()));
    let extended = copy_extended(path, new);
    let _ = fchown(new, Some(old.uid()), None);
    // The rights of the old group must not go to another one.
    let has_group = new.metadata().is_ok_and(|new| new.gid() == old.gid());
    let kept = if has_group {
        mode(old)
    } else {
        mode(old) & !0o070 | (mode(old) & 0o007) << 3
    };
    let permissions = set_mode(new, chosen.unwrap_or(kept));
    // Some file systems have one owner for all files, and refuse every change. So only the result counts.
    let is_same = |new: Metadata| (new.uid(), new.gid()) == (old.uid(), old.gid());
    extended.is_ok() && permissions.is_ok() && new.metadata().is_ok_and(is_same)
}

fn copy_extended(path: &Path, new: &File) -> io::Result<()> {
    let mut wanted = names(|buffer| llistxattr(path, buffer))?;
    // A new file inherits the default ACL of its folder.
    for name in names(|buffer| flistxattr(new, buffer))? {
        if !wanted.contains(&name) && !name.starts_with(b"security.") {
            fremovexattr(new, name)?;
        }
    }
    // The ACL comes last, because it can take away the right to set the others.
    wanted.sort_by_key(|name| name.starts_with(b"system."));
    let mut copied = Ok(());
    for name in wanted.iter().map(Vec::as_slice) {
        let copy = || {
            let value = sized(|buffer| lgetxattr(path, name, buffer))?;
            match sized(|buffer| fgetxattr(new, name, buffer)) {
                // A security policy may forbid even a change to the same label.
                Ok(inherited) if inherited == value => Ok(()),
                _ => fsetxattr(new, name, &value, XattrFlags::empty()),
            }
        };
        copied = copied.and(copy());
    }
    Ok(copied?)
}

fn names(list: impl Fn(&mut [u8]) -> Result<usize, Errno>) -> Result<Vec<Vec<u8>>, Errno> {
    let list = match sized(list) {
        Err(Errno::NOTSUP | Errno::NOSYS) => Vec::new(),
        list => list?,
    };
    let names = list.split(|byte| *byte == 0);
    let names = names.filter(|name| !name.is_empty() && !OF_CONTENT.contains(name));
    Ok(names.map(<[u8]>::to_vec).collect())
}

/// Reads an attribute or a list of them. Most are short, and none has more than 64 KiB.
fn sized(read: impl Fn(&mut [u8]) -> Result<usize, Errno>) -> Result<Vec<u8>, Errno> {
    let attempt = |size| {
        let mut bytes = vec![0; size];
        let length = read(&mut bytes)?;
        bytes.truncate(length);
        Ok(bytes)
    };
    match attempt(256) {
        Err(Errno::RANGE) => attempt(64 * 1024),
        result => result,
    }
}

/// Lets the owner write a read-only file or folder, until it is dropped.
pub(super) struct Writable(File, u32);

impl Writable {
    /// Returns nothing if the owner can write already, or if we are not the owner.
    pub(super) fn new(path: &Path) -> Option<Self> {
        let file = File::open(path).ok()?;
        let before = mode(&file.metadata().ok()?);
        let is_granted = before & 0o200 == 0 && set_mode(&file, before | 0o200).is_ok();
        is_granted.then(|| Self(file, before))
    }
}

impl Drop for Writable {
    fn drop(&mut self) {
        let _ = set_mode(&self.0, self.1);
    }
}

/// Helpers for the tests of files and folders.
#[cfg(test)]
pub(super) mod tests {
    use std::io::Write;

    use rustix::fs::setxattr;

    use super::*;

    pub(crate) const ACL: &str = "system.posix_acl_access";
    pub(crate) const DEFAULT_ACL: &str = "system.posix_acl_default";

    pub(crate) fn attribute(path: &Path, name: &str) -> Option<Vec<u8>> {
        sized(|buffer| lgetxattr(path, name, buffer)).ok()
    }

    pub(crate) fn label(path: &Path) {
        setxattr(path, "user.label", &[b'x'; 300], XattrFlags::empty()).unwrap();
    }

    /// Lets one further user read, and returns the ACL. Reports a skipped test if the file system lacks ACLs or
    /// attributes of users.
    pub(crate) fn grant(path: &Path, name: &str, user: u32) -> Option<Vec<u8>> {
        // The version, and the rights of the owner, the user, the group, the mask and all others.
        let mut acl = 2_u32.to_le_bytes().to_vec();
        for (tag, rights) in [(1_u16, 7_u16), (2, 5), (4, 0), (16, 5), (32, 0)] {
            let id = if tag == 2 { user } else { u32::MAX };
            acl.extend(
                [
                    &tag.to_le_bytes()[..],
                    &rights.to_le_bytes(),
                    &id.to_le_bytes(),
                ]
                .concat(),
            );
        }
        let has_labels = lgetxattr(path, "user.label", &mut [0_u8; 1]) != Err(Errno::NOTSUP);
        if has_labels && setxattr(path, name, &acl, XattrFlags::empty()).is_ok() {
            return Some(acl);
        }
        assert!(std::env::var_os("CI").is_none(), "CI needs ACLs");
        let _ = writeln!(io::stderr(), "SKIPPED: the temporary folder has no ACLs");
        None
    }
}
