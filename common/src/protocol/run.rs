//! Runs with all steps. Append new variants at the end.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Answer, Fault, Lookup, Mutation, OnCollection};
use crate::types::{self, *};

/// A [`types::Run`] that can have newer steps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    pub compare: Vec<Comparison>,
    pub steps: Vec<Step>,
    pub all_or_none: bool,
}

/// The variants of [`types::Step`], then those of feature level 1.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    Get(Get),
    Put(Put),
    Delete(Delete),
    Touch(Touch),
    Increment(Increment),
    Edit(Edit),
    Rename(Rename),
    AddItems(AddItems),
    /// Reads a collection. For a hash, a key with a value returns its entry.
    Lookup(Box<OnCollection<Lookup>>),
    Mutate(Box<OnCollection<Mutation>>),
    AddFloat(Box<AddFloat>),
    /// Like `Touch`, but a key without a value is rejected.
    TouchValue(Touch),
    Publish(Message),
    /// The leader replaces it by its [`Effects`], so it is never in the log.
    Script(Script),
    /// Only the leader creates it.
    Effects(Effects),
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

/// A Redis command that runs or manages Lua scripts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Script {
    pub namespace: String,
    /// The name and the arguments.
    pub request: Vec<Bytes>,
    /// The version of the Redis protocol for the reply.
    pub version: u8,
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

/// A [`types::RunReply`] that can have newer results.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunReply {
    pub revision: Revision,
    pub results: Option<Vec<StepResult>>,
}

/// The variants of [`types::StepResult`], then newer ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepResult {
    Entry(Option<Entry>),
    Put(PutReply),
    Deleted(DeleteReply),
    Touched(TouchReply),
    Incremented(IncrementReply),
    Edited(EditReply),
    Renamed(RenameReply),
    Rejected(Rejection),
    Forgotten,
    ItemsAdded(AddItemsReply),
    Found(Answer),
    Mutated(Answer),
    /// The sum as text.
    Float(Bytes),
    Published,
    /// See [`Effects::reply`].
    Scripted(Bytes),
    /// The step changed nothing.
    Failed(Fault),
}

impl Step {
    /// Returns whether the step needs no log entry. This is part of `apply`.
    pub fn only_reads(&self) -> bool {
        matches!(self, Self::Get(_) | Self::Lookup(_))
    }

    /// Returns whether feature level 0 has the step.
    pub fn is_released(&self) -> bool {
        match self {
            Self::Get(_)
            | Self::Put(_)
            | Self::Delete(_)
            | Self::Touch(_)
            | Self::Increment(_)
            | Self::Edit(_)
            | Self::Rename(_)
            | Self::AddItems(_) => true,
            Self::Lookup(_)
            | Self::Mutate(_)
            | Self::AddFloat(_)
            | Self::TouchValue(_)
            | Self::Publish(_)
            | Self::Script(_)
            | Self::Effects(_) => false,
        }
    }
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
            | Self::Failed(_) => &[],
        };
        entries.iter().map(|entry| entry.value.len() as u64).sum()
    }

    fn into_public(self) -> Option<types::StepResult> {
        Some(match self {
            Self::Entry(it) => types::StepResult::Entry(it),
            Self::Put(it) => types::StepResult::Put(it),
            Self::Deleted(it) => types::StepResult::Deleted(it),
            Self::Touched(it) => types::StepResult::Touched(it),
            Self::Incremented(it) => types::StepResult::Incremented(it),
            Self::Edited(it) => types::StepResult::Edited(it),
            Self::Renamed(it) => types::StepResult::Renamed(it),
            Self::Rejected(it) => types::StepResult::Rejected(it),
            Self::Forgotten => types::StepResult::Forgotten,
            Self::ItemsAdded(it) => types::StepResult::ItemsAdded(it),
            Self::Found(_)
            | Self::Mutated(_)
            | Self::Float(_)
            | Self::Published
            | Self::Scripted(_)
            | Self::Failed(_) => return None,
        })
    }
}

impl From<types::Step> for Step {
    fn from(step: types::Step) -> Self {
        match step {
            types::Step::Get(it) => Self::Get(it),
            types::Step::Put(it) => Self::Put(it),
            types::Step::Delete(it) => Self::Delete(it),
            types::Step::Touch(it) => Self::Touch(it),
            types::Step::Increment(it) => Self::Increment(it),
            types::Step::Edit(it) => Self::Edit(it),
            types::Step::Rename(it) => Self::Rename(it),
            types::Step::AddItems(it) => Self::AddItems(it),
        }
    }
}

impl From<types::Run> for Run {
    fn from(run: types::Run) -> Self {
        Self {
            compare: run.compare,
            steps: run.steps.into_iter().map(Step::from).collect(),
            all_or_none: run.all_or_none,
        }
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

impl RunReply {
    pub(super) fn into_public(self) -> Option<types::RunReply> {
        let results = match self.results {
            Some(results) => {
                let public = results.into_iter().map(StepResult::into_public);
                Some(public.collect::<Option<_>>()?)
            }
            None => None,
        };
        Some(types::RunReply {
            revision: self.revision,
            results,
        })
    }
}
