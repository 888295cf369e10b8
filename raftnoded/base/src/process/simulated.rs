//! The figures of a simulated machine. A release build has none, so it asks the kernel.
//!
//! A simulation replaces functions of the C library. These figures come from direct system calls, which it cannot
//! replace.

/// The resources of a simulated machine, as its member sees them.
#[derive(Clone, Copy, Debug)]
pub struct Machine {
    pub available_memory: u64,
    pub resident_memory: u64,
    pub disk_bytes: u64,
    pub free_disk_bytes: u64,
    /// Whether the log is compacted as often as with RocksDB, which cannot be simulated.
    pub compacts_often: bool,
}

/// Describes the machine of the calling thread. Only a simulation sets it.
#[cfg(feature = "failpoints")]
pub static DESCRIBE: std::sync::OnceLock<fn() -> Option<Machine>> = std::sync::OnceLock::new();

/// Returns the machine of this thread, if it is simulated.
#[inline]
pub fn machine() -> Option<Machine> {
    #[cfg(feature = "failpoints")]
    if let Some(describe) = DESCRIBE.get() {
        return describe();
    }
    None
}
