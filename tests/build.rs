//! Lets the tests find a shared RocksDB. They link it with the daemon, for the simulation.

use std::{env, fs};

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if env::var_os("CARGO_FEATURE_SIMULATION").is_none() {
        return;
    }
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    if let Some(Ok(directory)) = env::var_os("ROCKSDB_LIB_DIR").map(fs::canonicalize) {
        println!("cargo::rustc-link-arg=-Wl,-rpath,{}", directory.display());
    }
}
