//! Gets log entries or the state of another member.

use std::{io, sync::Arc, time::Duration};

use bytesize::ByteSize;
use common::transport::{Connection, Wire, describe_io_error};
use futures::StreamExt;
use raftnoded_base::{engine::Engine, process::disk::Disk, tls::Keys};
use raftnoded_state::state_machine::Position;
use tokio::time::timeout;

use super::entries::{Copies, OwnLog};
use crate::{
    peer::{
        protocol::{
            self, Answer, Channel, Expected, NodeInfo, Question, Reply, Request, SnapshotFrame,
            SnapshotReply,
        },
        snapshot::intake::{self, Broken, Received},
    },
    space::memory::MemorySpace,
    storage::{
        log::damaged::{DamagedLog, Hole},
        machine::{SnapshotData, files::SnapshotFiles},
    },
    types::{Entry, MemberId, Vote},
};

/// How long the sender may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a frame may take. It may have a large value, and the link may be slow.
const FRAME_TIMEOUT: Duration = Duration::from_secs(60);

/// A member that needs data of another one.
pub struct Fetch<'a> {
    pub member: MemberId,
    pub keys: Option<&'a Keys>,
    pub log: &'a OwnLog,
    pub files: &'a SnapshotFiles,
    pub disk: &'a Arc<Disk>,
    /// Its memory, if that must hold the state.
    pub memory: Option<MemorySpace>,
    /// An empty engine of the kind that gets the state.
    pub engine: Arc<dyn Engine>,
}

/// Another member that answers.
pub(super) struct Candidate<'a> {
    pub id: u64,
    pub address: &'a str,
    pub node: &'a NodeInfo,
    /// Its last committed entry, if it has told that.
    pub committed: Option<Position>,
}

/// A verified snapshot on disk.
pub struct Fetched {
    pub data: SnapshotData,
    pub applied: Position,
    /// The term of the sender.
    pub term: u64,
}

/// Why the state of a member was not fetched.
#[derive(Clone)]
pub(super) struct Obstacle {
    pub reason: String,
    /// Whether only an operator can remove it.
    pub is_lasting: bool,
}

impl Obstacle {
    fn lasting(reason: String) -> Self {
        let is_lasting = true;
        Self { reason, is_lasting }
    }

    fn passing(reason: impl Into<String>) -> Self {
        let (reason, is_lasting) = (reason.into(), false);
        Self { reason, is_lasting }
    }
}

impl From<io::Error> for Obstacle {
    fn from(error: io::Error) -> Self {
        Self::passing(describe_io_error(&error))
    }
}

impl From<Broken> for Obstacle {
    fn from(broken: Broken) -> Self {
        match broken {
            Broken::Connection(error) => error.into(),
            Broken::File(error) => {
                Self::passing(format!("this member cannot store the snapshot: {error}"))
            }
        }
    }
}

impl Fetch<'_> {
    /// Returns why no member's state may be fetched now, if the member `to` knows a reason.
    ///
    /// A copy would make a majority for one side of a dispute. And it would replace a log that may have the only copy
    /// of acknowledged writes.
    pub(super) async fn objection(
        &self,
        to: u64,
        address: &str,
        node: &NodeInfo,
    ) -> Option<Obstacle> {
        let to = MemberId {
            cluster: self.member.cluster,
            node: to,
            incarnation: node.incarnation,
        };
        let ask = |question| {
            let expected = node.key.map_or(Expected::Certified, Expected::Key);
            let request = Request::Compare { to, question };
            protocol::ask(self.keys, address, expected, request, ANSWER_TIMEOUT)
        };

        if let Ok(Reply::Compared(Answer::Disputes(true))) = ask(Question::Disputes).await {
            return Some(Obstacle::passing("the members differ in their data"));
        }

        let Ok(Reply::Compared(Answer::Side(side))) = ask(Question::Side).await else {
            return None;
        };
        let reason =
            "its log contradicts that of this member, which may have the only copy of some writes";
        self.log
            .has_forked_from(&side.lineage)
            .then(|| Obstacle::lasting(reason.to_owned()))
    }

    async fn open<In: Wire, Out: Wire>(
        &self,
        donor: &Candidate<'_>,
        channel: Channel,
    ) -> Result<Connection<In, Out>, Obstacle> {
        let request = Request::Open {
            from: self.member,
            to: donor.id,
            channel,
        };
        let expected = donor.node.key.map_or(Expected::Certified, Expected::Key);
        match protocol::call(self.keys, donor.address, expected, request, ANSWER_TIMEOUT).await? {
            (connection, Reply::Welcome { .. }) => Ok(protocol::open(connection)),
            (_, Reply::Refused { message }) => Err(Obstacle::lasting(message)),
            (_, Reply::Later { message }) => Err(Obstacle::passing(message)),
            _ => Err(Obstacle::passing("it is not ready")),
        }
    }

    /// Fills the holes of a log as far as a member can, and notes how far that member has committed.
    pub(super) async fn fill_holes(
        &self,
        log: &DamagedLog,
        donor: &mut Candidate<'_>,
    ) -> Result<(), Obstacle> {
        let mut has_gained = true;
        while std::mem::take(&mut has_gained) {
            for hole in log.holes() {
                has_gained |= log.fill(hole, self.entries(donor, hole).await?);
            }
        }

        // One batch is much more than a lost block can hold.
        if let Some(hole) = log.beyond_end() {
            log.extend(self.entries(donor, hole).await?);
        }
        Ok(())
    }

    /// Fetches the first entries of a hole, if a member has them.
    async fn entries(&self, donor: &mut Candidate<'_>, hole: Hole) -> Result<Vec<Entry>, Obstacle> {
        let mut connection: Connection<Copies, Copies> =
            self.open(donor, Channel::Entries(hole)).await?;
        let frame = timeout(FRAME_TIMEOUT, connection.next())
            .await
            .map_err(io::Error::from)?;
        let copies = frame.ok_or_else(|| Obstacle::passing("it has sent no entries"))??;

        donor.committed = copies.committed;
        Ok(copies.into_entries()?)
    }

    /// Returns the index that the state of a member must have reached.
    fn needed_index(&self, donor: &Candidate<'_>) -> u64 {
        match self.log {
            OwnLog::Sound(log) => log.purged().map_or(0, |it| it.index),
            OwnLog::Damaged(log) => log.needed_index(donor.committed),
        }
    }

    /// Fetches the state of a member. `report` gets the bytes received so far.
    pub(super) async fn ask(
        &self,
        donor: &Candidate<'_>,
        report: impl Fn(u64),
    ) -> Result<Fetched, Obstacle> {
        let index = self.needed_index(donor);
        let mut connection: Connection<SnapshotFrame, SnapshotReply> =
            self.open(donor, Channel::State { index }).await?;
        let first = timeout(FRAME_TIMEOUT, connection.next()).await;
        let first = first.map_err(io::Error::from)?.transpose()?;
        let Some(SnapshotFrame::Begin { vote, bytes }) = first else {
            return Err(Obstacle::passing("it has sent no header"));
        };

        // Receive the snapshot into a file, if the disk has room for it.
        let (files, disk, mut received) = (self.files.clone(), Arc::clone(self.disk), 0);
        if !disk.has_room(bytes) {
            return Err(Obstacle::passing(format!(
                "the disk of this member has no space for a state of {}",
                ByteSize(bytes)
            )));
        }
        let has_room = move || disk.has_room(0);
        let count = |chunk: usize| {
            received += chunk as u64;
            report(received);
        };
        let draft = Arc::clone(&self.engine).draft();
        let Received { data, header, size } = intake::receive(
            &mut connection,
            draft,
            files,
            FRAME_TIMEOUT,
            has_room,
            count,
        )
        .await?;

        // The state must be from this cluster, and the log of this member must be able to continue after it.
        let is_usable = |it: &Position| {
            header.cluster_id == self.member.cluster
                && match self.log {
                    OwnLog::Sound(_) => it.index >= index,
                    OwnLog::Damaged(log) => log.is_whole_after(*it),
                }
        };
        let Some(applied) = header.applied.filter(is_usable) else {
            return Err(Obstacle::passing(
                "it has sent another state than requested",
            ));
        };

        if let Some(memory) = &self.memory {
            let admitted = memory.admit_snapshot(size.records, size.bytes);
            admitted.map_err(Obstacle::lasting)?;
        }

        Ok(Fetched {
            data,
            applied,
            term: Vote::from(vote).leader_id.term.0.max(applied.term),
        })
    }
}
