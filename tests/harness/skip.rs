//! Reports tests that this machine cannot run.

use std::io::{self, Write};

/// Reports that the current test, or a part of it, does not run.
///
/// # Panics
/// Panics if the variable `CI` is set, because CI must run every test.
pub(crate) fn skip(why: impl std::fmt::Display) {
    let thread = std::thread::current();
    let notice = format!("SKIPPED {}: {why}", thread.name().unwrap_or("a test"));
    assert!(std::env::var_os("CI").is_none(), "{notice}");
    // libtest would hide the output of `eprintln!`, because the test passes.
    let _ = writeln!(io::stderr(), "{notice}");
}
