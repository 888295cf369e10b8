//! The data directory, and the identity of the member that it belongs to.
//!
//! ```text
//! LOCK            locked (flock) by the process that uses the directory
//! identity.toml   name, store, cluster and ids, with a checksum
//! settings.toml   the settings of earlier starts
//! tls/            the keys of a member of a closed cluster, see [`keys`](raftnoded_base::tls)
//! wal/            the Raft log
//! snapshot/       the state of the memory store, and snapshots being received
//! db/             the RocksDB store
//! damaged-state/  the files of the state before its last repair, see [`damage`](super::damage)
//! recovery/       the files that `raftnoded recover` is exchanging
//! .draft/         the files that `raftnoded restore` or `recover` is preparing
//! ```
//!
//! `identity.toml` is replaced atomically. Its format names the feature level that a program needs to open
//! the directory; see [`RequiredLevel`].

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs::{self, DirBuilder, File, OpenOptions},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::atomic::{AtomicU8, Ordering},
    thread,
    time::{Duration, Instant},
};

use clap::ValueEnum;
use common::{token::KeyHash, types::FeatureLevel};
use parking_lot::{Mutex, MutexGuard};
use raftnoded_base::process::{
    failure::{DATA, Failure},
    private_file,
};
use raftnoded_raft::{
    RequiredLevel,
    types::{MemberId, MemberInfo},
};
use raftnoded_state::state_machine::{Position, SUPPORTED_LEVEL};
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};

/// The name of the file with the identity.
pub(crate) const FILE: &str = "identity.toml";

/// The highest version of a directory. It is checked before anything else is opened.
pub(crate) const FORMAT: u32 = format_of(SUPPORTED_LEVEL);

/// Returns the version of a directory that requires a feature level.
const fn format_of(level: FeatureLevel) -> u32 {
    level as u32 + 1
}

/// How long a process that was killed may take to release its data directory and its ports.
pub(crate) const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause between two attempts to get them.
pub(crate) const RETRY_EVERY: Duration = Duration::from_millis(50);

/// A directory of root that each ext4 file system has.
pub(crate) const LOST_AND_FOUND: &str = "lost+found";

/// While this directory exists, a data directory has files of two clusters.
pub(crate) const RECOVERY_MARK: &str = "recovery/old";

/// A directory for files that are not complete. Without an identity beside it, it marks an unfinished restore.
pub(crate) const DRAFT: &str = ".draft";

/// A part of the name of the directory in which a recovery keeps the old files.
pub(crate) const BEFORE_RECOVERY: &str = "before-recovery";

/// The kind of store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Store {
    /// State in RAM; log and snapshot file on disk.
    #[default]
    Memory,
    /// State in RocksDB.
    #[value(alias = "database")]
    #[serde(alias = "database")]
    Rocksdb,
}

impl std::fmt::Display for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Memory => "memory",
            Self::Rocksdb => "rocksdb",
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Identity {
    format: u32,
    pub(crate) name: String,
    pub(crate) store: Store,
    /// See [`MemberId::incarnation`]. It has 63 bits, because TOML's integers are signed.
    pub(crate) incarnation: u64,
    /// `None` until the first start, unless the command that created the cluster had some.
    pub(crate) addresses: Option<OwnAddresses>,
    /// `None` until the node belongs to a cluster.
    pub(crate) membership: Option<Membership>,
}

/// The addresses of the last start. A member keeps them if it gets no other ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct OwnAddresses {
    pub(crate) listen: String,
    pub(crate) advertise: Option<String>,
    pub(crate) peer_listen: String,
    pub(crate) peer_advertise: Option<String>,
}

/// Says that another process has locked a data directory.
pub(crate) fn in_use(path: &Path) -> String {
    format!(
        "the data directory {} is in use by another process; stop that one, or give this one a \
         separate --data-dir",
        path.display()
    )
}

/// The cluster that a member belongs to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Membership {
    #[serde(with = "hex")]
    pub(crate) cluster_id: u128,
    pub(crate) node_id: u64,
    /// Whether the log was created. After that, an empty log is a lost one.
    pub(crate) log_begun: bool,
    /// Whether this member created the cluster alone. Its first start writes the first log entry.
    pub(crate) alone: bool,
    /// The cluster that `raftnoded recover` replaced by this one; 0 if none.
    #[serde(with = "hex")]
    pub(crate) replaces: u128,
    /// Whether the member was removed from the cluster, and must not start.
    pub(crate) removed: bool,
    /// Whether its data differs from that of a majority, so it must not start. Earlier releases reject the field.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) differs: bool,
    /// Whether the cluster is closed: it uses TLS and requires tokens.
    pub(crate) closed: bool,
    /// The peer addresses of all members, as last known.
    pub(crate) peers: Vec<String>,
    /// The keys of all members of a closed cluster, as last known.
    pub(crate) keys: Vec<(u64, KeyHash)>,
    /// An entry that the log must contain: the last committed one when the member stopped, or one
    /// that a leader missed.
    pub(crate) must_hold: Option<Position>,
    /// The members in the first log entry, with the ids 1, 2, ...; empty if other members wrote it.
    pub(crate) founders: Vec<MemberInfo>,
}

impl Membership {
    pub(crate) fn new(cluster_id: u128, node_id: u64) -> Self {
        Self {
            cluster_id,
            node_id,
            ..Self::default()
        }
    }

    /// Creates the only member of a new cluster.
    pub(crate) fn alone(cluster_id: u128) -> Self {
        Self {
            alone: true,
            ..Self::new(cluster_id, 1)
        }
    }

    /// Returns whether this member created its cluster, and is the only one in it.
    pub(crate) fn is_solitary(&self) -> bool {
        self.alone && self.peers.len() < 2
    }

    pub(crate) fn member_id(&self, incarnation: u64) -> MemberId {
        MemberId {
            cluster: self.cluster_id,
            node: self.node_id,
            incarnation,
        }
    }
}

mod hex {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(super) fn serialize<S: Serializer>(number: &u128, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&format_args!("{number:032x}"))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u128, D::Error> {
        let digits = String::deserialize(from)?;
        u128::from_str_radix(&digits, 16).map_err(D::Error::custom)
    }
}

impl Identity {
    /// Returns the feature level that the data directory requires.
    pub(crate) fn level(&self) -> FeatureLevel {
        let level = self.format.saturating_sub(format_of(0));
        level.try_into().unwrap_or(FeatureLevel::MAX)
    }

    /// Reads the identity in a data directory, which need not be locked. Returns `None` if it has
    /// none.
    pub(crate) fn read(directory: &Path) -> Result<Option<Self>, Failure> {
        let path = directory.join(FILE);
        let bytes = match fs::read(&path) {
            // The log is created after the identity.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                if !directory.join("wal").exists() {
                    return require_finished(directory).map(|()| None);
                }
                let message = format!(
                    "{} is missing, although the directory contains a log: put it back, or",
                    path.display()
                );
                return Err(Failure::replace_member(message));
            }
            bytes => bytes.map_err(Failure::io("read", &path))?,
        };
        let damaged = |reason: &dyn std::fmt::Display| {
            let path = path.display();
            Failure::replace_member(format!(
                "{path} is damaged: {reason}. Put a copy of it back, or"
            ))
        };
        let text = String::from_utf8(bytes).map_err(|_| damaged(&"it is not text"))?;

        #[derive(Deserialize)]
        struct Format {
            format: u32,
        }
        let Format { format } = toml::from_str(&text).map_err(|error| damaged(&error))?;
        if !(format_of(0)..=FORMAT).contains(&format) {
            let message = format!(
                "the data directory {} has format {format}, this program (raftnode {}) reads up to \
                 {FORMAT}; run the newer program that wrote it",
                directory.display(),
                env!("CARGO_PKG_VERSION")
            );
            return Err(Failure::new(DATA, message));
        }
        let (first, body) = text.split_once('\n').unwrap_or_default();
        if first != checksum(body) {
            return Err(damaged(&"its checksum does not match"));
        }
        toml::from_str(body).map_err(|error| damaged(&error))
    }
}

/// Fails if a directory without an identity has an unfinished restore. A member would found an empty cluster there.
fn require_finished(directory: &Path) -> Result<(), Failure> {
    if !directory.join(DRAFT).exists() {
        return Ok(());
    }
    let message = format!(
        "the restore into {} is not finished. Unless it still runs, repeat the command; it then starts over. To \
         start without the backup, use a new --data-dir",
        directory.display()
    );
    Err(Failure::new(DATA, message))
}

/// Returns the first line of an identity file.
pub(crate) fn checksum(body: &str) -> String {
    format!("# checksum {:08x}", crc32c::crc32c(body.as_bytes()))
}

/// The contents of small files, by their paths in the data directory.
pub(crate) type Copies = BTreeMap<&'static str, Vec<u8>>;

/// A data directory. It is locked until this is dropped.
#[derive(Debug)]
pub(crate) struct DataDirectory {
    path: PathBuf,
    required: AtomicU8,
    /// The directory that had the path when it was locked.
    inode: Inode,
    /// Held while one of these files is replaced.
    copies: Mutex<Copies>,
    lock: Mutex<File>,
}

impl DataDirectory {
    /// Creates the directory if it is missing, and locks it. Waits some seconds for another process
    /// to release it. Blocks.
    pub(crate) fn open(path: &Path) -> Result<Self, Failure> {
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        let mut logged = false;
        loop {
            if let Some(opened) = Self::try_open(path)? {
                return Ok(opened);
            }
            if Instant::now() >= deadline {
                return Err(Failure::new(DATA, in_use(path)));
            }
            if !logged {
                tracing::info!(
                    data_dir = %path.display(),
                    "waiting for another process to release the data directory"
                );
                logged = true;
            }
            thread::sleep(RETRY_EVERY);
        }
    }

    /// Returns `None` if another process uses the directory.
    pub(crate) fn try_open(path: &Path) -> Result<Option<Self>, Failure> {
        let create = DirBuilder::new().recursive(true).mode(0o700).create(path);
        create.map_err(Failure::io("create", path))?;
        let lock_path = path.join("LOCK");
        let is_known = lock_path.exists() || path.join(FILE).exists();
        if !is_known && !is_vacant(path, |_| false).map_err(Failure::io("read", path))? {
            let message = format!(
                "{} is not empty and holds no identity.toml, so it is not a data directory of \
                 raftnode; give an empty or missing directory",
                path.display()
            );
            return Err(Failure::new(DATA, message));
        }

        let inode = inode_of(&fs::metadata(path).map_err(Failure::io("read", path))?);
        Ok(try_lock(&lock_path)?.map(|lock| Self {
            path: path.to_owned(),
            required: AtomicU8::new(0),
            inode,
            copies: Mutex::default(),
            lock: Mutex::new(lock),
        }))
    }

    /// Locks the directory again if its lock file was deleted or replaced. Returns whether it was. Fails if the path
    /// no longer leads to the directory of this process.
    pub(crate) fn renew_lock(&self) -> Result<bool, Failure> {
        let inode_at = |path: &Path| fs::metadata(path).map(|found| inode_of(&found)).ok();
        if inode_at(&self.path) != Some(self.inode) {
            let path = self.path.display();
            let message = format!(
                "the data directory {path} was moved or deleted; put it back, or replace the member"
            );
            return Err(Failure::new(DATA, message));
        }

        let (path, mut lock) = (self.path.join("LOCK"), self.lock.lock());
        let held = lock.metadata().map_err(Failure::io("read", &path))?;
        if inode_at(&path) == Some(inode_of(&held)) {
            return Ok(false);
        }

        *lock = try_lock(&path)?.ok_or_else(|| Failure::new(DATA, in_use(&self.path)))?;
        tracing::warn!(file = %path.display(), "a missing lock was taken again");
        Ok(true)
    }

    /// Returns what the small files should contain. The identity does not change while the result lives.
    pub(crate) fn copies(&self) -> MutexGuard<'_, Copies> {
        self.copies.lock()
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Removes what an interrupted `recover` has prepared beside the files of a member. It is a copy of all data, which
    /// no erasure would reach.
    pub(crate) fn discard_draft(&self) {
        let draft = self.path.join(DRAFT);
        if self.path.join(FILE).exists()
            && draft.exists()
            && let Err(error) = fs::remove_dir_all(&draft)
        {
            tracing::warn!(draft = %draft.display(), %error, "cannot remove unfinished files");
        }
    }

    /// Returns the directories in which recoveries have kept old files, beside this one and in it.
    pub(crate) fn kept_by_recoveries(&self) -> Vec<PathBuf> {
        let Ok(path) = fs::canonicalize(&self.path) else {
            return Vec::new();
        };
        let prefixes =
            ['.', '/'].map(|separator| format!("{}{separator}{BEFORE_RECOVERY}-", path.display()));
        let entries = path
            .ancestors()
            .take(2)
            .flat_map(fs::read_dir)
            .flatten()
            .flatten();
        let is_kept = |found: &PathBuf| {
            prefixes
                .iter()
                .any(|it| found.to_string_lossy().starts_with(it))
        };
        entries.map(|entry| entry.path()).filter(is_kept).collect()
    }

    /// Returns the identity, which must agree with the given name and store. A new directory gets a
    /// new one. Name and store may change until the node belongs to a cluster.
    pub(crate) fn identity(
        &self,
        given_name: Option<&str>,
        default_name: &str,
        given_store: Option<Store>,
    ) -> Result<Identity, Failure> {
        let found = self.existing()?.unwrap_or_else(|| Identity {
            format: format_of(0),
            name: default_name.to_owned(),
            store: Store::default(),
            incarnation: rand::random::<u64>() >> 1,
            addresses: None,
            membership: None,
        });

        let name = given_name.unwrap_or(&found.name).to_owned();
        let store = given_store.unwrap_or(found.store);
        let path = self.path.display();

        // A node without a cluster may still change its name and store, so store the given ones.
        if found.membership.is_none() {
            let identity = Identity {
                // Require no feature level yet: the level depends on the cluster that the node will find.
                format: format_of(0),
                name,
                store,
                ..found
            };
            self.write(&identity)?;
            return Ok(identity);
        }

        // A member of a cluster must keep its name and its store.
        if name != found.name {
            let known = &found.name;
            let message = format!(
                "the data directory {path} belongs to {known}, not to {name}; give {known}'s name, or \
                 another --data-dir"
            );
            return Err(Failure::new(DATA, message));
        }
        if store != found.store {
            let message = format!(
                "the data directory {path} was created with --store {}; start with that. To use {store},",
                found.store
            );
            return Err(Failure::replace_member(message));
        }

        // Remember the level that the file requires, so that no later write lowers it.
        self.required.fetch_max(found.level(), Ordering::AcqRel);
        Ok(found)
    }

    pub(crate) fn existing(&self) -> Result<Option<Identity>, Failure> {
        Identity::read(&self.path)
    }

    /// Replaces the identity file. After an error, the old one is unchanged.
    pub(crate) fn write(&self, identity: &Identity) -> Result<(), Failure> {
        let mut copies = self.copies();
        self.replace(&mut copies, identity.clone(), self.get())
    }

    /// Writes an identity that requires at least `level`.
    fn replace(
        &self,
        copies: &mut Copies,
        mut identity: Identity,
        level: FeatureLevel,
    ) -> Result<(), Failure> {
        identity.format = identity.format.max(format_of(level));
        let body = toml::to_string(&identity).map_err(|error| Failure::new(1, error))?;
        let text = format!("{}\n{body}", checksum(&body));

        private_file::replace(&self.path.join(FILE), &text)?;
        copies.insert(FILE, text.into_bytes());
        Ok(())
    }
}

impl RequiredLevel for DataDirectory {
    fn get(&self) -> FeatureLevel {
        self.required.load(Ordering::Acquire)
    }

    fn raise(&self, level: FeatureLevel) -> Result<(), Failure> {
        let mut copies = self.copies();
        if level > self.get() {
            if let Some(identity) = self.existing()? {
                self.replace(&mut copies, identity, level)?;
            }
            self.required.store(level, Ordering::Release);
        }
        Ok(())
    }
}

/// A device, and the number of a file on it.
type Inode = (u64, u64);

fn inode_of(file: &fs::Metadata) -> Inode {
    (file.dev(), file.ino())
}

/// Locks a file, and creates it if it is missing. Returns `None` if another process holds the lock.
fn try_lock(path: &Path) -> Result<Option<File>, Failure> {
    let lock = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .mode(0o600)
        .open(path)
        .map_err(Failure::io("open", path))?;

    match flock(&lock, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(Some(lock)),
        Err(rustix::io::Errno::WOULDBLOCK) => Ok(None),
        Err(error) => Err(Failure::io("lock", path)(error.into())),
    }
}

/// Returns whether a directory has no files of value.
pub(crate) fn is_vacant(directory: &Path, ignore: impl Fn(&OsStr) -> bool) -> io::Result<bool> {
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name();
        if name != LOST_AND_FOUND && name != "LOCK" && !ignore(&name) {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests {
    use super::*;

    fn opened(path: &Path) -> DataDirectory {
        DataDirectory::try_open(path).unwrap().expect("it is free")
    }

    #[test]
    fn an_identity_is_read_back_and_a_flipped_byte_is_noticed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("n1");
        let data = opened(&path);
        let mut identity = data.identity(Some("n1"), "host", None).unwrap();
        identity.membership = Some(Membership {
            replaces: 7,
            founders: vec![MemberInfo::default()],
            peers: vec!["h:1".to_owned()],
            removed: true,
            must_hold: Some(Position { term: 2, index: 9 }),
            ..Membership::new(u128::MAX, 3)
        });
        data.write(&identity).unwrap();
        assert_eq!(data.identity(None, "other", None).unwrap(), identity);

        let file = path.join(FILE);
        let good = fs::read(&file).unwrap();
        for i in 0..good.len() {
            let mut bad = good.clone();
            bad[i] ^= 1;
            fs::write(&file, bad).unwrap();
            assert!(data.identity(None, "other", None).is_err(), "byte {i}");
        }
    }

    #[test]
    fn a_directory_is_used_by_one_process_and_under_one_name() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("n1");
        let data = opened(&path);
        assert!(DataDirectory::try_open(&path).unwrap().is_none());
        // Nothing depends on name and store before there is a cluster.
        data.identity(Some("typo"), "host", Some(Store::Rocksdb))
            .unwrap();
        let mut identity = data
            .identity(Some("n1"), "host", Some(Store::Memory))
            .unwrap();
        identity.membership = Some(Membership::alone(1));
        data.write(&identity).unwrap();
        let error = |name, store| data.identity(name, "host", store).unwrap_err().to_string();
        assert!(error(Some("n2"), None).contains("belongs to n1, not to n2"));
        assert!(error(None, Some(Store::Rocksdb)).contains("created with --store memory"));
        drop(data);
        opened(&path);
    }

    #[test]
    fn a_directory_with_other_files_is_left_alone() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("precious"), "data").unwrap();
        assert!(DataDirectory::open(directory.path()).is_err());
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_lost_lock_is_renewed_only_in_a_directory_of_this_process() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("n1");
        let data = opened(&path);
        assert!(!data.renew_lock().unwrap());

        fs::remove_file(path.join("LOCK")).unwrap();
        let other = opened(&path);
        assert!(data.renew_lock().is_err());
        drop(other);
        assert!(data.renew_lock().unwrap());
        assert!(DataDirectory::try_open(&path).unwrap().is_none());

        fs::rename(&path, directory.path().join("old")).unwrap();
        fs::create_dir(&path).unwrap();
        assert!(data.renew_lock().is_err());
    }

    #[test]
    fn a_new_volume_is_empty() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("lost+found")).unwrap();
        opened(directory.path());
    }

    #[test]
    fn open_waits_for_another_process() {
        let directory = tempfile::tempdir().unwrap();
        let held = opened(directory.path());
        thread::scope(|scope| {
            let waiting = scope.spawn(|| DataDirectory::open(directory.path()));
            thread::sleep(RETRY_EVERY);
            assert!(!waiting.is_finished());
            drop(held);
            waiting.join().unwrap().unwrap();
        });
    }
}
