//! Divides the limit of open files between clients, members and the engine.
//!
//! Connections are files, too. Without files for its log, its state and the other members, a member
//! cannot continue. So clients get the rest.

use rustix::process::{Resource, getrlimit};

/// Files that are not for clients, up to half of the limit.
const RESERVED: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Files {
    /// Client connections.
    pub clients: usize,
    /// Connections from other members, which open about seven each.
    pub peers: usize,
    /// Tables of RocksDB.
    pub tables: usize,
    /// Its files of large values.
    pub values: usize,
}

impl Files {
    /// Divides the limit of this process (`ulimit -n`).
    pub fn of_process() -> Self {
        let limit = getrlimit(Resource::Nofile).current;
        Self::of(limit.map_or(usize::MAX, |limit| limit.try_into().unwrap_or(usize::MAX)))
    }

    fn of(limit: usize) -> Self {
        let kept = RESERVED.min(limit / 2);
        Self {
            clients: limit - kept,
            peers: kept / 4,
            tables: kept / 2 - kept / 16,
            values: kept / 16,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_what_is_left() {
        let shares = |limit| {
            let files = Files::of(limit);
            (files.clients, files.peers, files.tables + files.values)
        };
        assert_eq!(shares(256), (128, 32, 64));
        assert_eq!(shares(4096), (3072, 256, 512));
        assert_eq!(shares(usize::MAX), (usize::MAX - 1024, 256, 512));
    }
}
