//! A new cluster from the only survivor of an old one.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, Read},
    path::{Path, PathBuf},
};

use raftnoded_base::{
    engine::Engine,
    process::failure::{DATA, Failure, REJECTED},
    tls::{Keys, Origin},
    wal,
};
use raftnoded_raft::{
    Timeouts,
    log::LogStore,
    peer::neighbourhood::{Family, Neighbour, find_family, find_foreign},
    remember_predecessor,
    salvage::{Salvaged, salvage},
};
use raftnoded_state::state_machine::{Position, SnapshotWriter};

use super::{Bump, DRAFT, Plan, rejected, remove, segment_bytes, swap, sync_all};
use crate::{
    config::Store,
    data_dir::{
        compat,
        damage::DamageFiles,
        identity::{DataDirectory, Identity, Membership},
        open::{self, Opened},
    },
};

/// The survivor of a cluster that lost its quorum, with its state and its whole log.
///
/// Log entries that may not have been committed are kept. Writes that never reached the survivor
/// are lost. Everything happens in a copy, because opening a log changes it. The original is locked
/// until this is dropped.
pub(crate) struct Recovery {
    pub(crate) identity: Identity,
    pub(crate) membership: Membership,
    pub(crate) salvaged: Salvaged,
    opened: Opened,
    original: PathBuf,
    workspace: Workspace,
    _lock: DataDirectory,
}

impl Recovery {
    /// Reads a survivor's data directory without changing it. Name and store must be the
    /// survivor's, if given.
    pub(crate) async fn examine(
        data_dir: &Path,
        name: Option<&str>,
        store: Option<Store>,
    ) -> Result<Self, Failure> {
        let Some(identity) = compat::read_identity(data_dir)? else {
            let message = format!(
                "{} is not a data directory: it has no identity.toml; use the directory of the survivor",
                data_dir.display()
            );
            return Err(Failure::new(DATA, message));
        };
        let original = fs::canonicalize(data_dir).map_err(Failure::io("find", data_dir))?;
        let lock = DataDirectory::open(&original)?;
        let Some(membership) = identity.membership.clone() else {
            let message = format!(
                "{} belongs to no cluster yet: there is nothing to recover",
                original.display()
            );
            return Err(Failure::new(DATA, message));
        };
        let workspace = Workspace::new(&original)?;
        let copy = workspace.0.join(swap::COPY);
        // The operator knows the original, not the copy.
        let in_original = |failure: Failure| {
            let (copy, original) = (copy.display().to_string(), original.display().to_string());
            let message = failure.to_string().replace(&copy, &original);
            Failure::new(failure.exit_code, message)
        };
        if compat::is_old(&original) {
            let converted = DataDirectory::open(&copy)?;
            converted.write(&identity)?;
            converted
                .identity(name, &identity.name, store)
                .map_err(in_original)?;
            let segment_bytes = segment_bytes(&original.join("wal"));
            // A survivor may have lost the end of its log.
            let mut survivor = identity.clone();
            survivor.membership = Some(Membership {
                must_hold: None,
                ..membership.clone()
            });
            compat::convert_into(&original, &survivor, &copy, segment_bytes)?;
        } else {
            lock.identity(name, &identity.name, store)?;
            compat::resume(&lock)?;
            for part in ["wal", "snapshot", "db"] {
                let from = original.join(part);
                if from.exists() {
                    copy_all(&from, &copy.join(part)).map_err(Failure::io("copy", &from))?;
                }
            }
        }
        let options = wal::Options {
            segment_bytes: segment_bytes(&copy.join("wal")),
            fsync: false,
        };
        let opened = open::open(
            &copy,
            identity.store,
            raftnoded_base::process::memory::available(),
            membership.cluster_id,
            |log| LogStore::open(log, options, Box::new(|_| {})),
        );
        let mut opened = opened.map_err(in_original)?;
        let log = original.join("wal");

        // The log of a new cluster gets its owner at the first start.
        if opened.log.owner().is_none() && membership.alone && !membership.log_begun {
            let message = format!(
                "nothing was changed, because {} already has a new cluster of one, which has not run yet. Start {}",
                original.display(),
                identity.name
            );
            return Err(Failure::new(REJECTED, message));
        }
        if opened.log.owner() != Some(membership.member_id(identity.incarnation)) {
            let message = format!(
                "the log in {} is not this member's, or is gone; use another survivor, or a backup",
                log.display()
            );
            return Err(Failure::new(DATA, message));
        }
        let salvaged = salvage(&mut opened.log, &*opened.engine).await;
        let salvaged = salvaged.map_err(Failure::io("replay the log in", &log));
        Ok(Self {
            salvaged: salvaged.map_err(|it| advise(it, &*opened.engine, &original))?,
            identity,
            membership,
            opened,
            original,
            workspace,
            _lock: lock,
        })
    }

    /// Returns whether the survivor has received all that its cluster had when it joined. A newcomer gets the entry that
    /// has added it only after that. A founder writes the first entry itself, so it needs a second one.
    pub(crate) fn has_data(&self) -> bool {
        let knows_itself = self.salvaged.highest_id >= self.membership.node_id;
        let has_received = self.salvaged.last.is_some_and(|last| last.index > 0);
        self.membership.alone || (knows_itself && has_received)
    }

    /// Returns the addresses of the other members. The identity may know some that the log does not.
    fn other_addresses(&self) -> Vec<String> {
        let mut addresses = BTreeSet::from_iter(self.membership.peers.iter().cloned());
        for member in &self.salvaged.members {
            match member.id == self.membership.node_id {
                true => addresses.remove(&member.peer_address),
                false => addresses.insert(member.peer_address.clone()),
            };
        }
        Vec::from_iter(addresses)
    }

    /// Returns the last entry that the log had, if it has lost its end.
    pub(crate) fn lost_end(&self) -> Option<Position> {
        let owner = self.membership.member_id(self.identity.incarnation);
        let seal = DamageFiles(self.original.clone()).seal(owner).read();
        let end = seal
            .and_then(|seal| seal.last)
            .max(self.membership.must_hold);
        end.filter(|end| Some(*end) > self.salvaged.last)
    }

    /// Returns the family of the cluster, and the foreign nodes, at the addresses of the other members and at `hints`.
    pub(crate) async fn look_around(
        &self,
        hints: Vec<String>,
    ) -> Result<(Family, Vec<Neighbour>), Failure> {
        let mut keys = None;
        if self.membership.closed && Keys::has_authority(&self.original) {
            // Opening the keys changes their directory.
            let (from, copy) = (self.original.join("tls"), self.workspace.0.join(swap::COPY));
            remove(&copy.join("tls"))?;
            copy_all(&from, &copy.join("tls")).map_err(Failure::io("copy", &from))?;
            keys = Some(Keys::open(
                &copy,
                Origin::Stored,
                None,
                "",
                vec!["localhost".to_owned()],
            )?);
        }

        let addresses = BTreeSet::from_iter(self.other_addresses().into_iter().chain(hints));
        let addresses = Vec::from_iter(addresses);
        let cluster = self.membership.cluster_id;
        let known = [cluster];
        let (mut family, mut foreign) = tokio::join!(
            find_family(keys.as_ref(), cluster, addresses.clone(), Timeouts::CALL),
            find_foreign(keys.as_ref(), &known, &addresses, Timeouts::CALL)
        );

        // Without the CA, even the members of this cluster refuse to answer. So a node that refuses may be a survivor.
        if self.membership.closed && keys.is_none() {
            let refusing = foreign.extract_if(.., |node| node.cluster.is_none());
            family.survivors.extend(refusing);
        }
        Ok((family, foreign))
    }

    /// Puts a new cluster in the place of the old one. Returns its id, the highest revision
    /// that it never uses, and where the old files are.
    pub(crate) fn create_cluster(self, bump: Bump) -> Result<(u128, u64, PathBuf), Failure> {
        let (name, store) = (&self.identity.name, self.identity.store);
        let parent = self.membership.cluster_id;
        let mut plan = Plan::new(name, store, parent, self.salvaged.last, bump)?;
        plan.replaces = parent;
        plan.successor.survived = Some(self.salvaged.last.map_or(0, |last| last.index));
        plan.addresses.clone_from(&self.identity.addresses);
        plan.closed = self.membership.closed;
        let original = &self.original;
        let writer = SnapshotWriter::new(self.opened.engine.snapshot(), plan.replaces);
        let state = Stream {
            writer: writer.map_err(|error| rejected(error, &original.display()))?,
            chunk: io::Cursor::default(),
        };
        let new = self.workspace.0.join(swap::NEW);
        let filled = plan.fill(&new, state, &original.display());
        filled.map_err(|it| advise(it, &*self.opened.engine, original))?;
        let files = open::snapshot_files(&new)?;
        remember_predecessor(&files, &self.other_addresses(), self.salvaged.last)
            .and_then(|()| files.set_erased(plan.cluster_id(), self.opened.files.erased(parent)))
            .and_then(|()| sync_all(&new))
            .map_err(Failure::io("write", &new))?;
        // Clients keep their tokens, and the other members believe that the cluster was replaced.
        let keys = original.join("tls");
        if keys.exists() {
            let copy = new.join("tls");
            let copied = copy_all(&keys, &copy).and_then(|()| sync_all(&copy));
            copied.map_err(Failure::io("copy", &keys))?;
        }
        let kept = swap::replace(original, &self.workspace.0)?;
        Ok((plan.cluster_id(), plan.successor.beyond(), kept))
    }
}

/// Replaces a failure that a damaged table has caused. Its advice would not help.
fn advise(failure: Failure, engine: &dyn Engine, data_dir: &Path) -> Failure {
    let Some(damage) = engine.damage() else {
        return failure;
    };
    let advice = open::salvage_advice(data_dir);
    let message =
        format!("{damage}; nothing was changed. Use another survivor, or a backup. {advice}");
    Failure::new(DATA, message)
}

/// A directory for drafts in a data directory, removed when this is dropped.
struct Workspace(PathBuf);

impl Workspace {
    fn new(data_dir: &Path) -> Result<Self, Failure> {
        let path = data_dir.join(DRAFT);
        // An interrupted run may have left it.
        remove(&path)?;
        fs::create_dir_all(path.join(swap::COPY)).map_err(Failure::io("create", &path))?;
        Ok(Self(path))
    }
}

impl Drop for Workspace {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

pub(super) fn copy_all(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_all(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

/// A snapshot that is created while it is read.
struct Stream {
    writer: SnapshotWriter,
    chunk: io::Cursor<Vec<u8>>,
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.chunk.position() == self.chunk.get_ref().len() as u64 {
            let next = self.writer.next_chunk().map_err(io::Error::other)?;
            self.chunk = io::Cursor::new(next.unwrap_or_default());
        }
        self.chunk.read(buffer)
    }
}
