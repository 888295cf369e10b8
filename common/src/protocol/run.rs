//! Runs, and the payloads that only their steps have.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Command, Step, StepResult, TypedPut};
use crate::types::{KeyName, Revision, Run, Touch};

/// A run whose steps belong to several actions. An action is one command of one client.
///
/// Each action gets its own revision, so that an undo can revert it alone. The reply has the first revision. The run
/// may end after any action, and the caller then sends the other steps again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Actions {
    /// The steps of all actions. It has no comparisons, and [`Run::all_or_none`] applies to each action by itself.
    pub run: Run,
    /// The number of steps in each action.
    pub lengths: Vec<u32>,
}

impl Actions {
    /// Returns the steps of each action. The leader may have removed the last steps, and so the last actions.
    pub fn each(&self) -> impl Iterator<Item = &[Step]> {
        let mut rest = &self.run.steps[..];
        self.lengths.iter().map_while(move |length| {
            let action;
            (action, rest) = rest.split_at(rest.len().min(*length as usize));
            (!action.is_empty()).then_some(action)
        })
    }
}

/// A run that also counts a comparison as failed if its key has changed in any way after a revision.
///
/// A comparison alone misses a new expiry, and a key that was created and deleted again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchedRun {
    pub run: Run,
    /// It must be recent, because the leader remembers only the latest changes.
    pub since: Revision,
}

impl Command {
    /// Returns the steps of a command that has any.
    pub fn as_run(&self) -> Option<&Run> {
        let (Self::Run(run)
        | Self::Actions(Actions { run, .. })
        | Self::WatchedRun(WatchedRun { run, .. })) = self
        else {
            return None;
        };
        Some(run)
    }

    /// Like [`as_run`](Self::as_run), to change the steps.
    pub fn as_run_mut(&mut self) -> Option<&mut Run> {
        let (Self::Run(run)
        | Self::Actions(Actions { run, .. })
        | Self::WatchedRun(WatchedRun { run, .. })) = self
        else {
            return None;
        };
        Some(run)
    }
}

/// Gives a key another name, in any namespace. It keeps its contents and its expiry, and replaces the key with the new
/// name. The step is rejected if the key is missing or has a lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveKey {
    pub from: KeyName,
    pub to: KeyName,
}

/// Adds to a decimal number. The key keeps its expiry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddFloat {
    pub namespace: String,
    pub key: Bytes,
    /// The field of a hash that has the number.
    pub field: Option<Bytes>,
    /// The number as text, so that it stays exact.
    pub by: Bytes,
}

/// A message for the subscribers of a channel. It is not stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    pub namespace: String,
    pub channel: Bytes,
    /// Whether it is for [`TopicKind::Shard`].
    pub is_sharded: bool,
    pub content: Bytes,
}

/// The ways to subscribe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TopicKind {
    Channel,
    Pattern,
    /// Redis has separate channels for its clusters.
    Shard,
}

/// Asks a member for the number of its subscribers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListTopics {
    pub namespace: String,
    pub kind: TopicKind,
    /// `None` for all names.
    pub names: Option<Vec<Bytes>>,
}

/// A Redis command that runs or manages Lua scripts, or a [procedure](Self::procedure).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Script {
    pub namespace: String,
    /// The name and the arguments.
    pub request: Vec<Bytes>,
    /// The version of the Redis protocol for the reply.
    pub version: u8,
}

impl Script {
    /// Returns the name of the command if the leader has its own code for it, and needs no Lua.
    pub fn procedure(&self) -> Option<&'static str> {
        const NAMES: [&str; 11] = [
            "bitfield",
            "bitop",
            "copy",
            "dbsize",
            "keys",
            "msetnx",
            "randomkey",
            "scan",
            "setbit",
            "sort",
            "sort_ro",
        ];
        let given = self.request.first().map_or(&[][..], |name| name);
        NAMES
            .into_iter()
            .find(|name| given.eq_ignore_ascii_case(name.as_bytes()))
    }
}

/// Tells all members where a scan continues. It is not stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bookmark {
    pub cursor: u64,
    /// The cursor is valid only there, because its position would reveal the name of a key.
    pub namespace: String,
    /// The [`List::page`](crate::types::List::page) of the next page.
    pub page: Bytes,
}

/// Says that an atomic run stores jobs that its client has taken before. It may then use the overdraft of a full
/// namespace or cluster, as if it had taken them itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requeue;

/// A write after which its key expires at a date. That date replaces the TTL of the write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dated {
    /// In milliseconds since 1970.
    pub date: u64,
    pub write: ExpiringWrite,
}

/// The steps that can set an expiry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExpiringWrite {
    Put(TypedPut),
    Touch(Touch),
    TouchValue(Touch),
}

impl From<ExpiringWrite> for Step {
    fn from(write: ExpiringWrite) -> Self {
        match write {
            ExpiringWrite::Put(put) => put.into(),
            ExpiringWrite::Touch(touch) => Self::Touch(touch),
            ExpiringWrite::TouchValue(touch) => Self::TouchValue(touch),
        }
    }
}

/// The writes and the reply of a [`Script`] that ran on the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Effects {
    pub texts: TextChange,
    /// The steps that wrote, each in postcard. Nested steps would let a request exhaust the stack of the decoder.
    pub steps: Bytes,
    /// The reply in the Redis protocol.
    pub reply: Bytes,
}

/// A change of the stored scripts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TextChange {
    #[default]
    Keep,
    Store(Bytes),
    Clear,
}

impl StepResult {
    /// Returns the size of the values and elements.
    pub fn size(&self) -> u64 {
        let entries = match self {
            Self::Entry(entry) => entry.as_slice(),
            Self::Put(reply) => reply.previous.as_slice(),
            Self::Deleted(reply) => &reply.previous,
            Self::Found(answer) | Self::Mutated(answer) => return answer.size(),
            Self::Scripted(reply) => return reply.len() as u64,
            Self::Touched(_)
            | Self::Incremented(_)
            | Self::Edited(_)
            | Self::Renamed(_)
            | Self::Rejected(_)
            | Self::Forgotten
            | Self::ItemsAdded(_)
            | Self::Float(_)
            | Self::Published
            | Self::Requeued
            | Self::Date(_)
            | Self::Type(_)
            | Self::Failed(_) => &[],
        };
        entries.iter().map(|entry| entry.value.len() as u64).sum()
    }
}

impl Run {
    /// Returns whether the leader must rehearse the run.
    pub fn has_scripts(&self) -> bool {
        self.steps.iter().any(|it| matches!(it, Step::Script(_)))
    }
}

impl Effects {
    /// Decodes the steps.
    pub fn steps(&self) -> impl Iterator<Item = Step> {
        let mut rest = &self.steps[..];
        std::iter::from_fn(move || {
            let step;
            (step, rest) = postcard::take_from_bytes(rest).ok()?;
            Some(step)
        })
    }
}
