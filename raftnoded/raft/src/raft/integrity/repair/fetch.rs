//! Gets the state of another member, over [`Channel::State`].

use std::{io, sync::Arc, time::Duration};

use bytesize::ByteSize;
use common::transport::{Connection, describe_io_error};
use futures::StreamExt;
use tempfile::TempPath;
use tokio::time::timeout;

use crate::{
    engine::Engine,
    process::disk::Disk,
    raft::{
        peer::{
            protocol::{
                self, Answer, Channel, Expected, NodeInfo, Question, Reply, Request, SnapshotFrame,
                SnapshotReply,
            },
            snapshot::intake::{self, Broken, Received},
        },
        space::memory::MemorySpace,
        storage::{
            log::LogStore,
            machine::{SnapshotData, files::SnapshotFiles},
        },
        types::{MemberId, Vote, blocking::run_blocking},
    },
    state_machine::Position,
    tls::Keys,
};

/// How long the sender may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a frame may take. It may have a large value, and the link may be slow.
const FRAME_TIMEOUT: Duration = Duration::from_secs(60);

/// A member that needs the state of another one.
pub struct Fetch<'a> {
    pub member: MemberId,
    pub keys: Option<&'a Keys>,
    pub log: &'a LogStore,
    pub files: &'a SnapshotFiles,
    pub disk: &'a Arc<Disk>,
    /// Its memory, if that must hold the state.
    pub memory: Option<MemorySpace>,
    /// An empty engine of the kind that gets the state.
    pub engine: Arc<dyn Engine>,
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
        let committed = self.log.committed().map(|it| it.index);
        let index = committed.max(self.log.purged().map(|it| it.index))?;
        let mark = self.log.mark(index).await.ok()??;
        let Ok(Reply::Compared(Answer::Lacks { leads, applied })) =
            ask(Question::Entry(mark)).await
        else {
            return None;
        };
        let reason =
            "its log contradicts that of this member, which may have the only copy of some writes";
        (leads || self.log.contradicts(applied).await).then(|| Obstacle::lasting(reason.to_owned()))
    }

    /// Fetches the state of the member `to`. `report` gets the bytes received so far.
    pub(super) async fn ask(
        &self,
        to: u64,
        address: &str,
        node: &NodeInfo,
        report: impl Fn(u64),
    ) -> Result<Fetched, Obstacle> {
        let (from, index) = (self.member, self.log.purged().map_or(0, |it| it.index));
        let channel = Channel::State { index };
        let request = Request::Open { from, to, channel };
        let expected = node.key.map_or(Expected::Certified, Expected::Key);
        let called = protocol::call(self.keys, address, expected, request, ANSWER_TIMEOUT);
        let mut connection: Connection<SnapshotFrame, SnapshotReply> = match called.await? {
            (connection, Reply::Welcome { .. }) => protocol::open(connection),
            (_, Reply::Refused { message }) => return Err(Obstacle::lasting(message)),
            (_, Reply::Later { message }) => return Err(Obstacle::passing(message)),
            _ => return Err(Obstacle::passing("it is not ready")),
        };
        let first = timeout(FRAME_TIMEOUT, connection.next()).await;
        let first = first.map_err(io::Error::from)?.transpose()?;
        let Some(SnapshotFrame::Begin { vote, bytes }) = first else {
            return Err(Obstacle::passing("it has sent no header"));
        };
        let (files, disk, mut received) = (self.files.clone(), Arc::clone(self.disk), 0);
        if !disk.has_room(bytes) {
            return Err(Obstacle::passing(format!(
                "the disk of this member has no space for its {}",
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
        let is_usable = |it: &Position| header.cluster_id == from.cluster && it.index >= index;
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
            term: Vote::from(vote).leader_id.term.max(applied.term),
        })
    }
}
