//! Fixtures that were recorded from releases, in `tests/compatibility/fixtures/RELEASE/`.
//!
//! A fixture never changes. If a test fails, the code has broken something that was released. The fixtures of
//! all releases are checked, so a release records only what the earlier ones lack.
//!
//! # Recording
//!
//! Check out the release, and add its version to [`RELEASES`] and to `tests/compatibility/releases.txt`. Write the
//! inputs for its new commands: logs as in `bytes/apply*.txt`, and requests as in `redis.txt` and `etcd-*.txt`. Then run:
//!
//! ```text
//! make previous-release PREVIOUS=VERSION
//! export RECORD_RELEASE=VERSION RECORD_PROGRAMS=~/.cache/raftnode/releases/VERSION
//! RUSTC_BOOTSTRAP=1 cargo rustdoc -p raftnode --features json -- -Z unstable-options --output-format json
//! RECORD_RUSTDOC=$PWD/target/doc/raftnode.json cargo test --workspace -- --ignored released::record record::api
//! cargo test --workspace released::
//! ```
//!
//! Then include the new `api.rs` in `common/tests/api/main.rs`. Recording adds the results to the inputs, and
//! overwrites no other file.

mod variants;

use std::{
    collections::HashSet,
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

fn existing(name: &str) -> impl Iterator<Item = (&'static str, String)> {
    let releases = RELEASES.iter().filter(move |it| path(it, name).exists());
    releases.map(move |release| (*release, read(release, name)))
}

/// Returns the releases that have a text fixture, each with its text.
///
/// # Panics
/// If none has it.
pub fn read_all(name: &str) -> Vec<(&'static str, String)> {
    let all: Vec<_> = existing(name).collect();
    assert!(!all.is_empty(), "no release has {name}");
    all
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

/// Like [`record`], but omits each item whose lines an earlier release has.
pub fn record_additions<I: IntoIterator<Item = String>>(name: &str, items: impl FnOnce() -> I) {
    record(name, || {
        let earlier: String = existing(name).map(|(_, text)| text).collect();
        let known: HashSet<_> = earlier.lines().collect();
        let is_new = |item: &String| item.lines().any(|line| !known.contains(line));
        let items = items().into_iter().filter(is_new);
        items.map(|item| item + "\n").collect::<String>()
    });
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

/// Checks an encoding in both directions. The fixture has two lines for each of `values`: the value as JSON,
/// and its bytes. JSON names the fields and variants, so the check fails if two of them change places.
///
/// Only recording calls `values`, so new variants pass. `T` must have all variants of the `releases`.
///
/// # Panics
/// If a recorded value has other bytes now, or the reverse.
pub fn check_bytes<T: Serialize + DeserializeOwned, E: Display>(
    releases: &[&str],
    name: &str,
    values: impl FnOnce() -> Vec<T>,
    encode: impl Fn(T) -> Vec<u8>,
    decode: impl Fn(&[u8]) -> Result<T, E>,
) {
    let name = format!("bytes/{name}.txt");
    let json = |value: &T| serde_json::to_string(value).expect("JSON");
    if recording().is_some_and(|release| releases.contains(&&*release)) {
        let lines = |value: T| json(&value) + "\n" + &hex(&encode(value));
        record_additions(&name, || values().into_iter().map(lines));
    }
    let mut fixtures = read_all(&name);
    fixtures.retain(|(release, _)| releases.contains(release));
    for (release, text) in fixtures {
        let mut lines = (1..).zip(text.lines());
        while let Some((number, value)) = lines.next() {
            let (_, bytes) = lines.next().expect("bytes follow each value");
            let place = format!("{release}/{name}:{number}");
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
}
