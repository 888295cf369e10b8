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
mod release_3b6a2a9 {
    include!("../../../tests/compatibility/fixtures/3b6a2a9/api.rs");
}

#[allow(warnings, clippy::all, reason = "generated, and never run")]
mod release_cd06c7c {
    include!("../../../tests/compatibility/fixtures/cd06c7c/api.rs");
}

#[allow(warnings, clippy::all, reason = "generated, and never run")]
mod release_36517fa9 {
    include!("../../../tests/compatibility/fixtures/36517fa9/api.rs");
}

#[allow(warnings, clippy::all, reason = "generated, and never run")]
mod release_5c5e45cb {
    include!("../../../tests/compatibility/fixtures/5c5e45cb/api.rs");
}

#[allow(warnings, clippy::all, reason = "generated, and never run")]
mod release_b1d84ca5 {
    include!("../../../tests/compatibility/fixtures/b1d84ca5/api.rs");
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
