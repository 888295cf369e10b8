//! Renames, which are durable only once their directory is synced.
//!
//! Some libraries rename with a direct system call, which the simulation cannot see. So it remembers the durable name
//! of each file, and a crash looks for files that have another one.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use rand::{RngExt, rngs::StdRng};

/// The directories in which a process has written.
#[derive(Default)]
pub(crate) struct Directories(BTreeMap<PathBuf, Listing>);

/// The files of a directory. An open file keeps its inode and its content when another one replaces it.
type Listing = BTreeMap<PathBuf, File>;

fn list(directory: &Path) -> Listing {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let files = entries.filter(|it| it.file_type().is_ok_and(|kind| kind.is_file()));
    files
        .filter_map(|it| Some((it.path(), File::open(it.path()).ok()?)))
        .collect()
}

fn inode(file: &File) -> u64 {
    file.metadata().expect("an open file").ino()
}

impl Directories {
    /// Notes a file that is opened for writing. If it is new, its name is durable at once.
    pub(crate) fn open(&mut self, path: &Path) {
        let (Some(directory), Ok(file)) = (path.parent(), File::open(path)) else {
            return;
        };
        let durable = self
            .0
            .entry(directory.to_owned())
            .or_insert_with(|| list(directory));
        if !durable.values().any(|it| inode(it) == inode(&file)) {
            durable.insert(path.to_owned(), file);
        }
    }

    /// Notes the sync of the directory with this inode.
    pub(crate) fn sync(&mut self, inode: u64) {
        for (directory, durable) in &mut self.0 {
            if directory.metadata().is_ok_and(|it| it.ino() == inode) {
                *durable = list(directory);
            }
        }
    }

    /// Takes back renames that were not synced. `survival` is the chance of each directory to keep them.
    pub(crate) fn crash(self, survival: f64, rng: &mut StdRng) {
        for (directory, durable) in self.0 {
            if !rng.random_bool(survival) {
                revert(&directory, &durable).expect("a real directory");
            }
        }
    }
}

fn revert(directory: &Path, durable: &Listing) -> io::Result<()> {
    for (name, file) in list(directory) {
        let former = durable.iter().find(|it| inode(it.1) == inode(&file));
        if let Some((former, _)) = former.filter(|it| !it.0.exists()) {
            fs::rename(&name, former)?;
            if let Some(mut replaced) = durable.get(&name) {
                io::copy(&mut replaced, &mut File::create(&name)?)?;
            }
        }
    }
    Ok(())
}
