//! Fixtures that were recorded from releases, in `tests/compatibility/fixtures/RELEASE/`.
//!
//! A fixture never changes. If a test fails, the code has broken something that was released. Each release keeps its
//! stored data. Only the [`PREVIOUS`] one has its messages.
//!
//! `docs/internals/compatibility.md` says how to record a release.

mod variants;

use std::{
    env,
    fmt::Display,
    fs,
    path::{Path, PathBuf},
};

use data_encoding::HEXLOWER;
use serde::{Serialize, de::DeserializeOwned};

pub use variants::variants;

/// The releases that have these fixtures, oldest first.
pub const RELEASES: &[&str] = &["0.1", "0.2", "0.3", "0.4", "0.5", "0.6"];

/// The latest release. It is the only one whose members and clients work with today's.
pub const PREVIOUS: &str = RELEASES[RELEASES.len() - 1];

/// Returns the feature level of a release. Each one adds a level.
///
/// # Panics
/// If it is not one of [`RELEASES`].
pub fn level(release: &str) -> u8 {
    let found = (0..).zip(RELEASES).find(|(_, name)| **name == release);
    found.expect("a name in RELEASES").0
}

/// Returns the release that is being recorded.
pub fn recording() -> Option<String> {
    env::var("RECORD_RELEASE").ok()
}

/// Returns the path of a fixture.
pub fn path(release: &str, name: &str) -> PathBuf {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../compatibility/fixtures");
    fixtures.join(release).join(name)
}

/// Reads a text fixture.
///
/// # Panics
/// If it is missing or empty.
pub fn read(release: &str, name: &str) -> String {
    let text = fs::read_to_string(path(release, name));
    let text = text.unwrap_or_else(|error| panic!("cannot read {release}/{name}: {error}"));
    assert!(!text.is_empty(), "{release}/{name} is empty");
    text
}

/// Writes a fixture if a release is being recorded, the file does not exist, and the content is not empty.
///
/// # Panics
/// If it cannot be written.
pub fn record<C: AsRef<[u8]>>(name: &str, content: impl FnOnce() -> C) {
    let path = recording().map(|release| path(&release, name));
    if let Some(path) = path.filter(|path| !path.exists())
        && let content = content()
        && !content.as_ref().is_empty()
    {
        fs::create_dir_all(path.parent().expect("folder")).expect("folder is created");
        fs::write(path, content).expect("fixture is written");
    }
}

/// Returns bytes as hexadecimal text.
pub fn hex(bytes: &[u8]) -> String {
    HEXLOWER.encode(bytes)
}

/// The inverse of [`hex`].
///
/// # Panics
/// If the text is not hexadecimal.
pub fn unhex(text: &str) -> Vec<u8> {
    HEXLOWER.decode(text.as_bytes()).expect("hexadecimal text")
}

/// Checks a kind of message of the [`PREVIOUS`] release in both directions. The fixture has two lines for each of
/// `values`: the value as JSON, and its bytes. JSON names the fields and variants, so the check fails if two of them
/// change places.
///
/// Only recording calls `values`, so new variants pass.
///
/// # Panics
/// If a recorded value has other bytes now, or the reverse.
pub fn check_message<T: Serialize + DeserializeOwned, E: Display>(
    name: &str,
    values: impl FnOnce() -> Vec<T>,
    encode: impl Fn(T) -> Vec<u8>,
    decode: impl Fn(&[u8]) -> Result<T, E>,
) {
    let name = format!("messages/{name}.txt");
    let json = |value: &T| serde_json::to_string(value).expect("JSON");
    record(&name, || {
        let lines = |value: T| format!("{}\n{}\n", json(&value), hex(&encode(value)));
        String::from_iter(values().into_iter().map(lines))
    });

    let text = read(PREVIOUS, &name);
    let mut lines = (1..).zip(text.lines());
    while let Some((number, value)) = lines.next() {
        let (_, bytes) = lines.next().expect("bytes follow each value");
        let place = format!("{PREVIOUS}/{name}:{number}");
        let decoded = decode(&unhex(bytes)).unwrap_or_else(|error| panic!("{place}: {error}"));
        assert_eq!(
            json(&decoded),
            value,
            "{place}: the bytes have another meaning"
        );
        assert_eq!(
            hex(&encode(decoded)),
            bytes,
            "{place}: the value has other bytes"
        );
    }
}
