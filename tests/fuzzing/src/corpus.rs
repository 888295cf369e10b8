//! Corpora on disk: one file for each input.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// The names of valid inputs start with this.
pub(crate) const SAMPLE: &str = "sample-";

/// Reads the inputs whose names start with `prefix`, sorted by name.
pub(crate) fn read(directory: &Path, prefix: &str) -> io::Result<Vec<Vec<u8>>> {
    list(directory, prefix)?.into_iter().map(fs::read).collect()
}

/// Returns no files if the directory does not exist.
fn list(directory: &Path, prefix: &str) -> io::Result<Vec<PathBuf>> {
    let files = match fs::read_dir(directory) {
        Ok(files) => files,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut paths = Vec::new();
    for file in files {
        let file = file?;
        if file.file_name().to_string_lossy().starts_with(prefix) {
            paths.push(file.path());
        }
    }
    paths.sort();
    Ok(paths)
}

/// Replaces the samples in a corpus.
pub(crate) fn write_samples(directory: &Path, samples: &[Vec<u8>]) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    for path in list(directory, SAMPLE)? {
        fs::remove_file(path)?;
    }
    for (number, sample) in samples.iter().enumerate() {
        fs::write(directory.join(format!("{SAMPLE}{number:02}")), sample)?;
    }
    Ok(())
}

/// Saves an input that failed. The name contains its hash (FNV-1a).
pub(crate) fn keep(directory: &Path, input: &[u8]) -> io::Result<PathBuf> {
    let hash = input.iter().fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    let path = directory.join(format!("failed-{hash:016x}"));
    fs::create_dir_all(directory)?;
    fs::write(&path, input)?;
    Ok(path)
}
