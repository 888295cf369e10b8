//! Disk faults: power cuts and full disks on separate file systems, and damaged files.
//!
//! A [`Volume`] is an ext4 file system in a sparse file. To simulate a power cut, `EXT4_IOC_SHUTDOWN`
//! with `NOLOGFLUSH` discards the page cache and the open journal transaction, while synced data stays.
//! The process is killed afterwards. Otherwise its last writes could still reach the disk.
//!
//! ```text
//! volume       one file system: create, cut off, fill, remount
//! place        the directory for file systems, and cleanup after killed runs
//! injected     disk faults of a run
//! log          damage to the log of a stopped member
//! blocks       damage to a whole block of that log
//! state        damage to tables and snapshots
//! ```
//!
//! Torn sectors and disks that ignore flushes are not simulated.
//!
//! File systems need Linux, root, a loop device, and `mkfs.ext4`, `e2fsck`, `mount` and `umount`. If
//! something is missing, [`Disks::under`] says what, and the test must print that it is skipped.

#[cfg(feature = "simulation")]
pub(crate) mod blocks;
mod injected;
pub(crate) mod log;
mod place;
pub(crate) mod state;
mod tests;
mod volume;

use crate::harness::cluster::Cluster;
use place::Place;
pub(crate) use volume::{Filler, Volume};

/// A separate file system for each member. Must be dropped after the members, so declare it before the
/// cluster.
pub(crate) struct Disks {
    volumes: Vec<Volume>,
    // Dropped after the volumes, which are in it.
    _place: Place,
}

impl Disks {
    /// Moves the data directories of all members to new file systems of `bytes` bytes. ext4 itself uses
    /// about a tenth. The members must not have been started.
    ///
    /// # Errors
    /// Says what is missing on this machine.
    pub(crate) fn under(cluster: &mut Cluster, bytes: u64) -> Result<Self, String> {
        let place = Place::new()?;
        let volumes = (0..cluster.members().len())
            .map(|index| {
                let name = cluster.members()[index].name();
                let volume = Volume::create(place.path(), name, bytes)?;
                cluster.set_data(index, &volume.data());
                Ok(volume)
            })
            .collect::<Result<_, String>>()?;
        Ok(Self {
            volumes,
            _place: place,
        })
    }

    /// Returns the file system of a member.
    pub(crate) fn of(&self, index: usize) -> &Volume {
        &self.volumes[index]
    }

    /// Returns all file systems, ordered by member.
    pub(crate) fn volumes(&self) -> &[Volume] {
        &self.volumes
    }
}
