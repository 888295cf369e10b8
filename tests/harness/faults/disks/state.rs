//! Damage to the files of a state.

use std::{
    fs,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

/// Returns the path of the memory store's snapshot.
pub(crate) fn snapshot(data: &Path) -> PathBuf {
    data.join("snapshot/current.snap")
}

/// Returns all files below a directory, sorted.
pub(crate) fn files(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).expect("directory") {
        let path = entry.expect("entry").path();
        match path.is_dir() {
            true => found.extend(files(&path)),
            false => found.push(path),
        }
    }
    found.sort();
    found
}

/// Returns the tables and value files of RocksDB, or else the snapshot, with their sizes.
pub(crate) fn of_state(data: &Path) -> Vec<(PathBuf, usize)> {
    let mut all = match data.join("db").exists() {
        true => files(&data.join("db")),
        false => vec![snapshot(data)],
    };
    all.retain(|path| {
        path.extension()
            .is_some_and(|end| end == "sst" || end == "val" || end == "snap")
    });
    let sized = |path: &PathBuf| Some((path.clone(), fs::metadata(path).ok()?.len() as usize));
    all.iter().filter_map(sized).collect()
}

/// Returns the largest file [of the state](of_state), and its size.
pub(crate) fn largest_of_state(data: &Path) -> (PathBuf, usize) {
    let all = of_state(data).into_iter();
    all.max_by_key(|(_, size)| *size).expect("state")
}

/// Flips a bit in the middle of [`largest_of_state`]. Returns the name of that file.
pub(crate) fn damage_state(data: &Path) -> String {
    let (path, size) = largest_of_state(data);
    flip(&path, size / 2);
    path.file_name().expect("name").display().to_string()
}

/// Flips a bit of a file, which may be in use.
pub(crate) fn flip(path: &Path, offset: usize) {
    let file = fs::File::options().read(true).write(true).open(path);
    let (file, mut byte) = (file.expect("file"), [0]);
    file.read_exact_at(&mut byte, offset as u64).expect("byte");
    let flipped = file.write_all_at(&[byte[0] ^ 1], offset as u64);
    flipped.expect("file is written");
}
