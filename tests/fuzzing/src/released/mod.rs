//! Fixtures that were recorded from releases, in `tests/compatibility/fixtures/RELEASE/`.
//!
//! A fixture never changes. If a test fails, the code has broken something that was released.
//!
//! # Recording
//!
//! Check out the release, add its name to [`RELEASES`], and run:
//!
//! ```text
//! export RECORD_RELEASE=NAME RECORD_PROGRAMS=/folder/with/raftnoded/and/raftctl
//! RUSTC_BOOTSTRAP=1 cargo rustdoc -p raftnode --features json -- -Z unstable-options --output-format json
//! RECORD_RUSTDOC=$PWD/target/doc/raftnode.json cargo test --workspace -- --ignored released::record record::api
//! cargo test --workspace released::
//! ```
//!
//! Then include the new `api.rs` in `common/tests/api/main.rs`. Recording does not overwrite files.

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
pub const RELEASES: &[&str] = &["3b6a2a9"];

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

/// Writes a fixture if `RECORD_RELEASE` is set and the file does not exist.
///
/// # Panics
/// If it cannot be written.
pub fn record<C: AsRef<[u8]>>(name: &str, content: impl FnOnce() -> C) {
    let path = env::var("RECORD_RELEASE").map(|release| path(&release, name));
    if let Some(path) = path.ok().filter(|path| !path.exists()) {
        fs::create_dir_all(path.parent().expect("folder")).expect("folder is created");
        fs::write(path, content()).expect("fixture is written");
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

/// Checks an encoding in both directions. The fixture has two lines for each of `values`: the value as JSON,
/// and its bytes. JSON names the fields and variants, so the check fails if two of them change places.
///
/// Only recording calls `values`, so new variants pass.
///
/// # Panics
/// If a recorded value has other bytes now, or the reverse.
pub fn check_bytes<T: Serialize + DeserializeOwned, E: Display>(
    name: &str,
    values: impl FnOnce() -> Vec<T>,
    encode: impl Fn(T) -> Vec<u8>,
    decode: impl Fn(&[u8]) -> Result<T, E>,
) {
    let name = format!("bytes/{name}.txt");
    let json = |value: &T| serde_json::to_string(value).expect("JSON");
    record(&name, || {
        let lines = values()
            .into_iter()
            .flat_map(|value| [json(&value), hex(&encode(value))]);
        lines.map(|line| line + "\n").collect::<String>()
    });
    for release in RELEASES {
        let text = read(release, &name);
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
