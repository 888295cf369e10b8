//! Data directories of new clusters, created while no process uses them: an empty one ([`init`]),
//! one from a backup ([`restore`]), or one from the only survivor of a cluster that lost its quorum
//! ([`Recovery`]). The new cluster has one member with the id 1, and the latest feature level. Others
//! join it.
//!
//! The last two start with the state of another cluster. This changes:
//!
//! - *Cluster id and incarnation.* Members of the old cluster and the new one reject each other. Clients recognize
//!   the [`Descent`] in the id.
//! - *Revisions.* They continue beyond the old ones ([`Bump`]). So a watcher that has seen
//!   later revisions of the old cluster gets `Compacted`, and no condition on such a revision holds
//!   by accident.
//! - *Schedules of backups* are paused, so that a test does not write to the storage of the old cluster.
//! - *Histories* begin now after a restore, because a backup has none.
//! - *The membership* is empty. The first start writes an entry that names the member.
//!
//! This stays:
//!
//! - *The cluster's clock.* The time until the first start is an outage: leases pause, and TTLs and tokens run on.
//! - *Histories and large changes* of a survivor.
//! - *A secured cluster* stays secured. A restored one gets a new CA unless it is given one, so that tokens and
//!   members of the old one are not valid for it.
//! - *Sessions.* A client of the old cluster that retries a write gets the first reply, if the
//!   state has it.
//!
//! # Invariants
//!
//! - A backup is verified to its end before it is copied.
//! - The identity file appears last, after everything else is synced. Until then, the [`Draft`] keeps members away.
//! - Only the data directory must be writable. It may be a mount point.
//! - Files that root creates belong to the owner of the directory.

mod advice;
mod choice;
mod clusters;
mod draft;
mod extract;
mod folder;
mod found;
mod later;
mod limit;
mod plain;
mod recovery;
mod replay;
mod revision;
mod salvage;
mod scratch;
mod source;
mod swap;
#[cfg(test)]
mod tests;

pub(crate) use advice::CommandLine;
pub(crate) use choice::{Broken, Choice, Outcome, Search};
pub(crate) use clusters::describe as describe_cluster;
pub(crate) use draft::Draft;
pub(crate) use extract::{Wanted, extract};
pub(crate) use folder::Folder;
pub(crate) use found::Found;
pub(crate) use limit::Limit;
pub(crate) use recovery::Recovery;
pub(crate) use revision::Bump;
pub(crate) use salvage::{salvage, salvage_backup, salvage_schedule};
pub(crate) use scratch::Workplace;
pub(crate) use source::Source;
pub(crate) use swap::resume_recovery;

use std::{
    fmt::Display,
    fs::{self, File},
    io::{self, BufWriter, Read, Write},
    os::unix::fs::{MetadataExt, lchown},
    path::Path,
};

use bytesize::ByteSize;
use common::{protocol::Descent, types::FeatureLevel};
use raftnoded_base::{
    engine::{Batch, Engine, Memory},
    limits::MIN_OVERSHOOT,
    process::{
        failure::{DATA, Failure, SETTINGS},
        files::ignore_missing,
    },
    tls::{Keys, ca::AuthorityFile},
};
use raftnoded_raft::{Date, RequiredLevel, is_closed, machine::files::SnapshotFiles};
use raftnoded_state::state_machine::{
    self, CopyError, FormatError, Header, LAYOUT_VERSION, Position, SUPPORTED_LEVEL, SnapshotError,
    SnapshotWriter, Successor, Summary,
};

use crate::{
    config::{Store, remembered::Remembered},
    data_dir::{
        compat,
        identity::{DRAFT, DataDirectory, Identity, LOST_AND_FOUND, Membership, OwnAddresses},
        open,
    },
};

const BUFFER: usize = 1 << 20;

/// The highest feature level of the backups that raftnode 0.3 can restore.
const LEVEL_OF_0_3: FeatureLevel = 2;

/// Creates a new cluster of one in an empty data directory. Returns its id, too.
pub(crate) fn init(
    data_dir: &Path,
    name: &str,
    store: Option<Store>,
) -> Result<(Identity, u128), Failure> {
    let directory = DataDirectory::open(data_dir)?;
    require_no_cluster(data_dir)?;
    compat::convert_in_place(&directory, segment_bytes(&data_dir.join("wal")))?;
    let mut identity = directory.identity(Some(name), name, store)?;
    let cluster_id = rand::random();
    identity.membership = Some(Membership::alone(cluster_id));
    directory.raise(SUPPORTED_LEVEL)?;
    directory.write(&identity)?;
    give_to_owner(data_dir)?;
    Ok((identity, cluster_id))
}

fn require_no_cluster(data_dir: &Path) -> Result<(), Failure> {
    let Some(known) = compat::read_identity(data_dir)?.and_then(|found| found.membership) else {
        return Ok(());
    };
    let message = format!(
        "{} belongs to the cluster {:032x} already; start it without `init`, or give a new --data-dir",
        data_dir.display(),
        known.cluster_id
    );
    Err(Failure::new(DATA, message))
}

/// Like [`init`], but the revisions start high. It restores an empty state.
pub(crate) fn init_beyond(
    data_dir: &Path,
    name: &str,
    store: Option<Store>,
    bump: Bump,
) -> Result<(Identity, u128), Failure> {
    // This command may repeat itself after an interruption.
    if data_dir.join("identity.toml").exists() {
        require_no_cluster(data_dir)?;
    }
    open::check_store(store.unwrap_or_default())?;
    let draft = Draft::begin(data_dir, None)?;

    let write = || -> Result<_, Box<dyn std::error::Error>> {
        let engine = Memory::new();
        let mut batch = Batch::new(&engine);
        state_machine::initialize(&mut batch)?;
        engine.write(batch.into_writes())?;
        let mut writer = SnapshotWriter::new(engine.snapshot(), rand::random())?;
        let mut file = tempfile::NamedTempFile::new_in(draft.workplace())?;
        while let Some(chunk) = writer.next_chunk()? {
            file.write_all(&chunk)?;
        }
        Ok(file)
    };
    let empty = write().map_err(|error| {
        Failure::new(
            DATA,
            format!("cannot write to {}: {error}", data_dir.display()),
        )
    })?;
    let source = Source::from(empty.path());
    let restored = restore(
        &source,
        &draft,
        name,
        store.unwrap_or_default(),
        u64::MAX,
        bump,
        false,
    )?;
    drop(empty);
    draft.commit()?;

    let identity = DataDirectory::open(data_dir)?.identity(Some(name), name, store)?;
    Ok((identity, restored.cluster_id))
}

/// The first state of a new cluster.
struct Plan<'a> {
    name: &'a str,
    store: Store,
    successor: Successor,
    addresses: Option<OwnAddresses>,
    /// The cluster that this one replaces; 0 if none.
    replaces: u128,
    /// Whether the cluster is closed.
    closed: bool,
}

impl<'a> Plan<'a> {
    /// `saved` is the position of the state in the cluster `parent`.
    fn new(
        name: &'a str,
        store: Store,
        parent: u128,
        saved: Option<Position>,
        bump: Bump,
    ) -> Result<Self, Failure> {
        let index = bump.beyond(saved)?;
        let header = Header {
            cluster_id: Descent::descendant(parent, index),
            layout: LAYOUT_VERSION,
            applied: Some(Position {
                term: saved.map_or(1, |saved| saved.term),
                index,
            }),
            membership: None,
        };
        Ok(Self {
            name,
            store,
            successor: Successor {
                header,
                date: Date::default().millis(),
                survived: None,
                keeps_expired: false,
            },
            addresses: None,
            replaces: 0,
            closed: false,
        })
    }

    fn cluster_id(&self) -> u128 {
        self.successor.header.cluster_id
    }

    /// Creates a data directory at `path` from a snapshot, and syncs it. `from` names the snapshot
    /// in errors.
    fn fill(&self, path: &Path, stream: impl Read, from: &dyn Display) -> Result<Summary, Failure> {
        let directory = DataDirectory::open(path)?;

        // Store the state as that of the new cluster. The memory store gets a snapshot file, and RocksDB gets the
        // records.
        let summary = match self.store {
            Store::Memory => {
                let write = || -> io::Result<_> {
                    let files = SnapshotFiles::open(path.join("snapshot"))?;
                    let file = BufWriter::with_capacity(BUFFER, files.incoming()?);
                    Ok((files, file))
                };
                let (files, mut file) = write().map_err(Failure::io("write", path))?;

                let summary = state_machine::copy_as(stream, &self.successor, &mut file);
                let summary = summary.map_err(|error| match error {
                    CopyError::Source(error) => rejected(error, from),
                    CopyError::Write(error) => Failure::io("write", path)(error),
                })?;

                let adopt = || -> io::Result<()> {
                    file.flush()?;
                    let file = file.into_inner().map_err(io::IntoInnerError::into_error)?;
                    files.adopt(file.finish()?, self.successor.beyond() + 1)
                };
                adopt().map_err(Failure::io("write", path))?;
                summary
            }
            Store::Rocksdb => {
                let engine = open::engine(
                    path,
                    self.store,
                    raftnoded_base::process::memory::available(),
                )?;
                let filled = state_machine::restore_as(stream, &*engine, &self.successor);
                filled.map_err(|error| rejected(error, from))?
            }
        };

        // Write the identity last, so that a directory with an identity has the whole state.
        let mut identity = directory.identity(Some(self.name), self.name, Some(self.store))?;
        identity.membership = Some(Membership {
            replaces: self.replaces,
            closed: self.closed,
            ..Membership::alone(self.cluster_id())
        });
        identity.addresses.clone_from(&self.addresses);
        directory.raise(SUPPORTED_LEVEL)?;
        directory.write(&identity)?;

        sync_all(path).map_err(Failure::io("sync", path))?;
        Ok(summary)
    }
}

/// Like [`rejected`], and names the alternatives if the backup is damaged. The last resort prints `namespace`.
fn unreadable(error: SnapshotError, source: &Source, namespace: &str) -> Failure {
    let failure = rejected(&error, source);
    let SnapshotError::Format(FormatError::Corrupt { .. } | FormatError::Truncated { .. }) = error
    else {
        return failure;
    };

    let others = source
        .schedule()
        .map(|(folder, _)| format!("`{}` shows the other backups.\n", advice::list(&folder.url)));
    let salvage = advice::salvage_file(&source.place(), namespace);
    Failure::new(
        DATA,
        format!("{failure}.\n{}{salvage}", others.unwrap_or_default()),
    )
}

fn rejected(error: impl Display, from: &dyn Display) -> Failure {
    let message = format!("{from} cannot be restored: {error}; nothing was written");
    Failure::new(DATA, message)
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Restored {
    pub(crate) cluster_id: u128,
    /// The cluster in the backup, and its position.
    pub(crate) from: u128,
    pub(crate) saved: Option<Position>,
    /// The highest revision that the new cluster never uses.
    pub(crate) beyond: u64,
    pub(crate) records: u64,
    pub(crate) bytes: u64,
    pub(crate) closed: bool,
    /// Whether a restore of the same backup by raftnode 0.3 would have had higher revisions.
    pub(crate) may_fall: bool,
}

/// Creates a new cluster of one from a backup, in a draft. The source must not be a pipe. `max_memory` is the limit of
/// its member. Blocks.
pub(crate) fn restore(
    source: &Source,
    draft: &Draft,
    name: &str,
    store: Store,
    max_memory: u64,
    bump: Bump,
    keeps_expired: bool,
) -> Result<Restored, Failure> {
    // Check the backup.
    let verified = match source {
        Source::Stored {
            verified: Some(verified),
            ..
        } => Ok((**verified).clone()),
        _ => state_machine::verify(source.open()?),
    };
    let (saved, size) =
        verified.map_err(|error| unreadable(error, source, advice::ANY_NAMESPACE))?;
    if store == Store::Memory {
        check_memory(size, max_memory, source)?;
    }

    // Copy it.
    let mut plan = Plan::new(name, store, saved.cluster_id, saved.applied, bump)?;
    plan.successor.keeps_expired = keeps_expired;
    plan.closed = saved
        .membership
        .is_some_and(|membership| is_closed(&membership));
    let level = state_machine::level_of_snapshot(source.open()?);
    let may_fall = plan.successor.beyond() < revision::LONG
        && level.map_err(|error| rejected(error, source))? <= LEVEL_OF_0_3;
    let summary = plan.fill(&draft.new_files(), source.open()?, source)?;

    Ok(Restored {
        cluster_id: plan.cluster_id(),
        from: saved.cluster_id,
        saved: saved.applied,
        beyond: plan.successor.beyond(),
        records: summary.records,
        bytes: summary.bytes,
        closed: plan.closed,
        may_fall,
    })
}

/// Fails if the memory store cannot hold a backup. That of a full cluster may exceed the limit a little.
fn check_memory(backup: Summary, limit: u64, source: &Source) -> Result<(), Failure> {
    let needed = Memory::new().memory_for(backup.records, backup.bytes);
    if needed <= limit.saturating_add(MIN_OVERSHOOT.max(limit / 8)) {
        return Ok(());
    }
    let message = format!(
        "{source} needs {} in the memory store, and --max-memory is {} here; nothing was written. Add --store rocksdb, \
         which keeps the data on disk, or a higher --max-memory if the member will have that much",
        ByteSize(needed),
        ByteSize(limit)
    );
    Err(Failure::new(SETTINGS, message))
}

/// Stores what a start would store, so that the first start of a new cluster needs no settings.
pub(crate) fn remember(
    data_dir: &Path,
    addresses: Option<OwnAddresses>,
    lasting: &Remembered,
    authority: Option<&AuthorityFile>,
) -> Result<(), Failure> {
    let directory = DataDirectory::open(data_dir)?;
    lasting.write(data_dir)?;
    if let Some(authority) = authority {
        Keys::store_authority(data_dir, authority)?;
    }
    if let Some(mut identity) = directory.existing()? {
        identity.addresses = addresses.or(identity.addresses);
        if let Some(membership) = &mut identity.membership {
            membership.closed |= authority.is_some();
        }
        directory.write(&identity)?;
    }
    give_to_owner(data_dir)
}

fn remove(path: &Path) -> Result<(), Failure> {
    ignore_missing(fs::remove_dir_all(path)).map_err(Failure::io("remove", path))
}

/// Returns the size of a log's segments.
fn segment_bytes(log: &Path) -> u32 {
    let files = fs::read_dir(log).into_iter().flatten().flatten();
    let sizes = files.filter_map(|file| Some(file.metadata().ok()?.len()));
    u32::try_from(sizes.fold(1 << 20, u64::max)).unwrap_or(u32::MAX)
}

/// Gives everything in a data directory to its owner, if this process is root: an administrator may prepare
/// the directory of another user. Other users cannot give files away, and the volume of a pod belongs to root.
fn give_to_owner(path: &Path) -> Result<(), Failure> {
    fn give(path: &Path, uid: u32, gid: u32) -> io::Result<()> {
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            if entry.file_name() == LOST_AND_FOUND {
                continue;
            }
            let found = entry.metadata()?;
            if found.is_dir() {
                give(&entry.path(), uid, gid)?;
            }
            if (found.uid(), found.gid()) != (uid, gid) {
                lchown(entry.path(), Some(uid), Some(gid))?;
            }
        }
        Ok(())
    }
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let owner = fs::metadata(path).map_err(Failure::io("read", path))?;
    give(path, owner.uid(), owner.gid()).map_err(Failure::io("change the owner of", path))
}

fn sync_all(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            sync_all(&entry.path())?;
        } else {
            File::open(entry.path())?.sync_all()?;
        }
    }
    File::open(directory)?.sync_all()
}
