//! Programs that were written against a release of this crate still compile.
//!
//! For each release, [`record`] has generated a program that uses every public item in the strictest way: with
//! exact types and exhaustive patterns. If it no longer compiles, a change has broken the API. Additions pass.
//! The program of a release omits what those of the earlier ones use.
//!
//! # Limitations
//!
//! - The values of constants and the rules of macros are not compared.
//! - Additions that only make a name or a type ambiguous pass, as in Cargo's rules for SemVer.

#![cfg(feature = "json")]

mod program;
mod record;
mod syntax;

use fuzzing::released;

#[allow(warnings, clippy::all, reason = "generated, and never run")]
mod release_0_1 {
    include!("../../../tests/compatibility/fixtures/0.1/api.rs");
}

#[allow(warnings, clippy::all, reason = "generated, and never run")]
mod release_0_2 {
    include!("../../../tests/compatibility/fixtures/0.2/api.rs");
}

#[allow(warnings, clippy::all, reason = "generated, and never run")]
mod release_0_3 {
    include!("../../../tests/compatibility/fixtures/0.3/api.rs");
}

#[allow(warnings, clippy::all, reason = "generated, and never run")]
mod release_0_4 {
    include!("../../../tests/compatibility/fixtures/0.4/api.rs");
}

#[allow(warnings, clippy::all, reason = "generated, and never run")]
mod release_0_5 {
    include!("../../../tests/compatibility/fixtures/0.5/api.rs");
}

/// The fixture with the crates whose types and traits are part of the API.
const DEPENDENCIES: &str = "dependencies.txt";

/// Returns the part of a dependency's version that compatible versions share, such as `1` or `0.23`.
fn major_version(name: &str) -> Option<String> {
    let package = |name: &str| {
        let mut packages = include_str!("../../../Cargo.lock").split("[[package]]\n");
        packages.find_map(|package| package.strip_prefix(&format!("name = \"{name}\"\n")))
    };
    // The list of dependencies has the version only if the lock file has several.
    let mut listed = package("raftnode")?.split('"');
    let version = listed.find_map(|entry| entry.strip_prefix(name)?.strip_prefix(' '));
    let version = version.or_else(|| package(name)?.split('"').nth(1))?;
    let parts: Vec<_> = version.split('.').collect();
    Some(parts[..=parts.iter().position(|part| *part != "0")?].join("."))
}

#[test]
fn exposed_dependencies_keep_their_major_versions() {
    for (release, text) in released::read_all(DEPENDENCIES) {
        for line in text.lines() {
            let (name, version) = line.split_once(' ').expect("name and version");
            assert_eq!(
                major_version(name).as_deref(),
                Some(version),
                "the API of {release} has types of {name}"
            );
        }
    }
}
