//! `raftctl`, the command line of raftnode. Its code is in a library, so that simulations can check `health`.

/// For `bench`, whose cost is part of what it measures.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    raftctl::main()
}
