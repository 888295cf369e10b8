//! Builds the next state of a folder. Each file and subfolder gets the attributes of the one that it replaces.

use std::{
    collections::HashMap,
    fs::{self, DirBuilder, File},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, fchown},
    path::{Path, PathBuf},
};

use bytes::Bytes;
use rustix::fs::syncfs;

use super::{
    record::{self, Item},
    workspace::Workspace,
};
use crate::system::{
    attributes,
    replacement::{cannot_keep, check_in_place, overwrite},
};

/// Up to this many files and folders are synced one by one, at about a millisecond each. For more, the file system is
/// synced once, which also waits for the writes of other programs.
const MAX_SYNCS: usize = 100;

/// The next state of a folder. It survives a power cut.
pub(super) struct Staged {
    pub(super) root: PathBuf,
    /// Each subfolder comes before its contents.
    pub(super) items: Vec<Item>,
    /// Whether each folder has all attributes of the one that it replaces.
    pub(super) keeps_folders: bool,
}

struct Builder<'a> {
    target: &'a Path,
    workspace: &'a Workspace,
    root: PathBuf,
    old: HashMap<&'a Path, &'a Item>,
    mode: Option<u32>,
    /// The group and the final permissions of each folder so far.
    folders: HashMap<&'a Path, (u32, u32)>,
    keeps_folders: bool,
    written: Vec<&'a Path>,
    /// The changed files that are links to the old ones, because no new file can stand for those.
    shared: Vec<(&'a Path, &'a [u8])>,
}

/// Builds a folder with `files` in a workspace. `old` is what `target` has now, itself included.
///
/// A file that no new one can stand for is overwritten at the end, and so changes in the target, too.
pub(super) fn build<'a>(
    workspace: &'a Workspace,
    target: &'a Path,
    old: impl Iterator<Item = &'a Item>,
    files: &'a [(PathBuf, Bytes)],
    mode: Option<u32>,
) -> io::Result<Staged> {
    let mut builder = Builder {
        target,
        workspace,
        root: workspace.path.join("tree"),
        old: old.map(|item| (item.path.as_path(), item)).collect(),
        mode,
        folders: HashMap::new(),
        keeps_folders: true,
        written: Vec::new(),
        shared: Vec::new(),
    };
    builder.folder(Path::new(""))?;
    for (path, content) in files {
        builder.file(path, content)?;
    }
    builder.finish()
}

impl<'a> Builder<'a> {
    /// Creates a folder and its parents, unless it exists. Returns the group for new files in it.
    fn folder(&mut self, path: &'a Path) -> io::Result<u32> {
        if let Some((group, _)) = self.folders.get(path) {
            return Ok(*group);
        }
        let inherited = path.parent().map(|it| self.folder(it)).transpose()?;
        let staged = self.root.join(path);
        DirBuilder::new().mode(0o700).create(&staged)?;
        let folder = File::open(&staged)?;
        let old = self.old.get(path).map(|item| &item.metadata);
        let old = old.filter(|old| old.is_dir());
        match old {
            // This comes before the files, which inherit a default ACL.
            Some(old) => {
                self.keeps_folders &= attributes::copy(&self.target.join(path), old, &folder, None)
            }
            // The user may not be in the group.
            None => drop(fchown(&folder, None, inherited)),
        }
        let new = folder.metadata()?;
        let current = attributes::mode(old.unwrap_or(&new));
        let mode = match (old, self.mode) {
            (Some(_), None) => current,
            // Those who may read the files may enter their folders.
            (_, files) => {
                let read = files.unwrap_or(0) & 0o044;
                current & 0o7000 | 0o700 | read | (read >> 2)
            }
        };
        attributes::set_mode(&folder, mode | 0o700)?;
        self.folders.insert(path, (new.gid(), mode));
        Ok(new.gid())
    }

    fn file(&mut self, path: &'a Path, content: &'a [u8]) -> io::Result<()> {
        let group = self.folder(path.parent().unwrap_or(Path::new("")))?;
        let (current, staged) = (self.target.join(path), self.root.join(path));
        let old = self.old.get(path).copied();
        let old = old.filter(|old| old.metadata.is_file());

        // Link an unchanged file, so that it stays the same file, with its links and its time.
        if let Some(old) = old
            && old.metadata.len() == content.len() as u64
            && (self.mode).is_none_or(|mode| mode == attributes::mode(&old.metadata))
            && fs::read(&current).is_ok_and(|found| found == content)
            && self.link(old, &self.root, path)?
        {
            return Ok(());
        }

        let mut options = File::options();
        options.write(true).create_new(true).mode(0o600);
        let mut file = options.open(&staged)?;
        file.write_all(content)?;
        self.written.push(path);

        let Some(old) = old else {
            // A new file gets the group of its folder. Ignore a failure, because the user may not be in that group.
            let _ = fchown(&file, None, Some(group));
            return attributes::set_mode(&file, self.mode.unwrap_or(0o600));
        };

        // The new file cannot stand for the old one if it lacks an attribute, or if the old one has other links. Then
        // stage a link to the old file instead. `finish` overwrites its content.
        if attributes::copy(&current, &old.metadata, &file, self.mode) && old.metadata.nlink() == 1
        {
            return Ok(());
        }
        check_in_place(&current, self.mode)?;
        if !self.link(old, &self.workspace.path, Path::new("link"))? {
            return Err(cannot_keep(&current));
        }
        self.shared.push((path, content));
        fs::rename(self.workspace.path.join("link"), staged)
    }

    /// Gives an old file another name. Returns false if the file system refuses.
    fn link(&self, old: &Item, folder: &Path, name: &Path) -> io::Result<bool> {
        let link = folder.join(name);
        if fs::hard_link(self.target.join(&old.path), &link).is_err() {
            return Ok(false);
        }
        // Somebody may have put another file in its place since the check.
        let is_same = link.symlink_metadata()?.ino() == old.metadata.ino();
        if !is_same {
            fs::remove_file(link)?;
        }
        Ok(is_same)
    }

    fn finish(self) -> io::Result<Staged> {
        // The target must then be updated file by file. Refuse before the first file changes.
        if !self.keeps_folders && !super::is_writable(self.target) {
            return Err(cannot_keep(self.target));
        }

        for (path, (_, mode)) in &self.folders {
            if mode & 0o700 != 0o700 {
                attributes::set_mode(&File::open(self.root.join(path))?, *mode)?;
            }
        }
        for (path, content) in &self.shared {
            let length = content.len() as u64;
            overwrite(&self.root.join(path), *content, length, self.mode)?;
        }
        let changed = self.written.iter().chain(self.folders.keys());
        sync(self.workspace, &self.root, changed.copied().collect())?;
        Ok(Staged {
            items: record::items(&self.root, true).collect::<io::Result<_>>()?,
            root: self.root,
            keeps_folders: self.keeps_folders,
        })
    }
}

/// Makes files and folders in `root` survive a power cut. They are on the file system of the workspace.
pub(super) fn sync(workspace: &Workspace, root: &Path, paths: Vec<&Path>) -> io::Result<()> {
    if paths.len() > MAX_SYNCS {
        return Ok(syncfs(&workspace.handle)?);
    }
    for path in paths {
        match File::open(root.join(path)) {
            Ok(file) => file.sync_all()?,
            // Its permissions may exclude the user.
            Err(_) => return Ok(syncfs(&workspace.handle)?),
        }
    }
    Ok(())
}
