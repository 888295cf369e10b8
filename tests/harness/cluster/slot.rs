//! Shares the machine between tests. Most of them wait for timeouts, so each test thread can run a cluster.
//! A test that must not be delayed runs alone.

use std::cell::Cell;

use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};

/// The lock is fair, so a test that waits to run alone does not starve.
static MACHINE: RwLock<()> = RwLock::new(());

thread_local! {
    /// A test with a slot may start more clusters. Waiting for a second slot could be a deadlock.
    static HAS_SLOT: Cell<bool> = const { Cell::new(false) };
}

/// The right to start processes, until it is dropped.
pub(crate) enum Slot {
    Shared {
        _lock: RwLockReadGuard<'static, ()>,
    },
    Alone {
        _lock: RwLockWriteGuard<'static, ()>,
    },
    Nested,
}

impl Slot {
    /// Waits until no test runs alone.
    pub(crate) fn shared() -> Self {
        if HAS_SLOT.replace(true) {
            return Self::Nested;
        }
        Self::Shared {
            _lock: MACHINE.read(),
        }
    }

    /// Waits until no other test has a slot.
    pub(crate) fn alone() -> Self {
        assert!(
            !HAS_SLOT.replace(true),
            "take this slot before any cluster starts"
        );
        Self::Alone {
            _lock: MACHINE.write(),
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if !matches!(self, Self::Nested) {
            HAS_SLOT.set(false);
        }
    }
}
