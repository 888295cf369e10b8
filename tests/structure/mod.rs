//! Checks the structure of the product's source: its layers, and where certain code may be.

mod layers;
mod source;

use source::{path_in_checkout, read, rust_files, tokens};

/// The folders in which each type has all its methods in its own file.
const FOLDERS_OF_PARTS: &[&str] = &[
    "raftnoded/raft/src/core",
    "raftnoded/raft/src/housekeeping",
    "raftnoded/raft/src/integrity",
    "raftnoded/raft/src/member",
    "raftnoded/raft/src/membership",
    "raftnoded/src/server/redis",
    "raftnoded/src/service",
    "raftnoded/state/src/state_machine",
];

const STATE_MACHINE: &str = "raftnoded/state/src/state_machine";

/// A method in another file would be a dependency that no import shows.
#[test]
fn the_methods_of_a_type_are_in_its_file() {
    let tests = path_in_checkout(STATE_MACHINE).join("tests");
    let files = FOLDERS_OF_PARTS.iter().flat_map(rust_files);

    for file in files.filter(|file| !file.starts_with(&tests)) {
        let code = read(&file);
        let words = tokens(&code);
        let is_defined_here = |name: &str| {
            let mut pairs = words.windows(2);
            pairs.any(|pair| ["struct", "enum"].contains(&pair[0]) && pair[1] == name)
        };

        for line in code.lines() {
            let adds_methods = line.starts_with("impl") && !line.contains(" for ");
            if adds_methods {
                let names_own_type = tokens(line).into_iter().any(is_defined_here);
                assert!(names_own_type, "{file:?} has {line}");
            }
        }
    }
}

/// Returns whether a function names entries, and writes a record that it does not show to be of another kind.
fn may_write_entries(function: &str) -> bool {
    let code = tokens(function).concat();
    let names_entry = |code: &str| code.contains("Key::Entry(") || code.contains("keys::entries(");

    let writes = ["batch.put(", "batch.delete(", "put_value(", "record::put("];
    let after_writes = writes.iter().flat_map(|call| code.split(call).skip(1));
    let mut arguments = after_writes.filter_map(|rest| rest.split(';').next());

    names_entry(&code) && arguments.any(|text| names_entry(text) || !text.contains("Key::"))
}

/// Any other write would miss the history, the quotas, the indexes and the events.
#[test]
fn only_the_store_writes_entries() {
    let root = path_in_checkout(STATE_MACHINE);

    let mut writers = rust_files(STATE_MACHINE);
    writers.retain(|file| !file.starts_with(root.join("tests")));
    writers.retain(|file| read(file).split("fn ").any(may_write_entries));

    assert_eq!(writers, [root.join("store/write.rs")]);
}

/// Cargo cannot check this, because the daemon has openraft among its dependencies for tests.
#[test]
fn only_raft_uses_openraft() {
    let uses_openraft = |code: &str| {
        tokens(code).windows(3).any(|words| match words {
            [name, ":", ":"] | ["use", name, "as" | ";"] => name.starts_with("openraft"),
            _ => false,
        })
    };
    assert!(uses_openraft("use openraft_rt::Instant;"));
    assert!(uses_openraft("use openraft as other;"));

    for file in rust_files("raftnoded/src") {
        assert!(!uses_openraft(&read(&file)), "{file:?} uses openraft");
    }
}
