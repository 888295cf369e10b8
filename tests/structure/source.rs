//! Finds and reads the product's source.

use std::{
    fs,
    path::{Path, PathBuf},
};

pub fn path_in_checkout(path: impl AsRef<Path>) -> PathBuf {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    tests.parent().unwrap().join(path)
}

pub fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap()
}

/// Returns the Rust files in a folder of the checkout, and in its subfolders.
pub fn rust_files(folder: impl AsRef<Path>) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(path_in_checkout(folder)).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(rust_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
    found
}

/// Splits code into words and single punctuation marks. Skips lines with only a comment.
pub fn tokens(code: &str) -> Vec<&str> {
    let is_mark = |letter: char| !letter.is_alphanumeric() && letter != '_';
    let lines = code.lines().filter(|line| !line.trim().starts_with("//"));

    // Each piece is a word, which may be empty, and the mark that ends it.
    let mut tokens = Vec::new();
    for piece in lines.flat_map(|line| line.split_inclusive(is_mark)) {
        let (word, mark) = piece.split_at(piece.trim_end_matches(is_mark).len());
        tokens.extend([word, mark]);
    }

    tokens.retain(|token| !token.trim().is_empty());
    tokens
}
