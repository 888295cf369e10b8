//! `raftnoded-faulty`: `raftnoded` with failpoints, for tests. `process::failpoint` describes them.

use std::process::ExitCode;

/// The same as that of `raftnoded`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    raftnoded::program::main_with_failpoints("RAFTNODED_FAILPOINTS")
}
