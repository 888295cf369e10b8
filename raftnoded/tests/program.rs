//! Cargo builds the programs of a package only for its own integration tests. So this file also makes `cargo test`
//! build them for the end-to-end tests.

use std::process::Command;

#[test]
fn the_program_prints_its_version() {
    let output = Command::new(env!("CARGO_BIN_EXE_raftnoded"))
        .arg("--version")
        .output()
        .unwrap();
    let expected = concat!("raftnoded ", env!("CARGO_PKG_VERSION"));
    assert!(output.stdout.starts_with(expected.as_bytes()), "{output:?}");
}
