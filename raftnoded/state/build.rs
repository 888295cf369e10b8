//! Lets the unit tests find a shared RocksDB that is outside the search path of the system.

use std::{env, fs};

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if env::var_os("CARGO_FEATURE_ROCKSDB").is_none() {
        return;
    }
    // With this variable, librocksdb-sys links the library there instead of building it.
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    if let Some(Ok(directory)) = env::var_os("ROCKSDB_LIB_DIR").map(fs::canonicalize) {
        println!("cargo::rustc-link-arg=-Wl,-rpath,{}", directory.display());
    }
}
