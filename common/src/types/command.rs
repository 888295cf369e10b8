//! Writes: a [`Command`] has an [`Outcome`](super::Outcome), or a [`Rejection`] if it changed nothing.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use super::rejection::{Current, Quota, Rejection};
use super::{
    Command, Entry, Get, LeaseId, NamespaceSettings, Revision, SessionId, Step, StepResult,
};
use crate::{BloomFilter, protocol::Payload};

/// The payload of a [`Command`] whose outcome has one type, such as [`Put`] with its [`PutReply`].
pub trait WriteCommand: Payload<Command> {}

impl<P: Payload<Command>> WriteCommand for P {}

/// A condition on the current state of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// The key does not exist.
    Absent,
    /// The key has this version. A key that was deleted and created again starts at 1.
    Version(u64),
    /// The key was last written by this revision, which no other state of the key shares.
    Revision(Revision),
    /// The key exists.
    Present,
}

/// When a key expires.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lifetime {
    /// After the default TTL of the namespace; never if it has none.
    #[default]
    Default,
    /// As before. A new key gets [`Lifetime::Default`].
    Keep,
    /// Never, even if the namespace has a default TTL.
    Forever,
    /// After this duration, at most [`MAX_TTL`](super::MAX_TTL).
    Ttl(Duration),
    /// Together with a lease.
    Lease(LeaseId),
    /// A new key expires after this duration. An existing key keeps its expiry.
    Initial(Duration),
}

/// See [`Command::Put`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Put {
    /// The namespace. The server creates a missing one, unless its settings forbid it.
    pub namespace: String,
    /// The key: 1 to [`MAX_KEY_BYTES`](super::MAX_KEY_BYTES) bytes.
    #[serde(deserialize_with = "crate::protocol::shared")]
    pub key: Bytes,
    /// The value: at most the server's `--max-value-bytes`.
    #[serde(deserialize_with = "crate::protocol::shared")]
    pub value: Bytes,
    /// Reject the command unless this holds.
    pub condition: Option<Condition>,
    /// When the key expires.
    pub lifetime: Lifetime,
    /// Return the previous entry.
    pub previous: bool,
}

impl Put {
    /// Creates a command that stores a value without a condition.
    pub fn new(
        namespace: impl Into<String>,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Self {
        Self {
            namespace: namespace.into(),
            key: key.into(),
            value: value.into(),
            ..Self::default()
        }
    }
}

/// The reply to a [`Put`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutReply {
    /// The revision of the write.
    pub revision: Revision,
    /// The new version of the key: 1 if the write created it.
    pub version: u64,
    /// Whether the write created the namespace.
    pub namespace_created: bool,
    /// The previous entry, if it was requested and the key existed.
    pub previous: Option<Entry>,
}

/// See [`Command::Delete`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delete {
    /// The namespace.
    pub namespace: String,
    /// The keys: at most [`MAX_DELETE_BYTES`](super::MAX_DELETE_BYTES) in total. A key that
    /// does not exist is not an error.
    pub keys: Vec<Bytes>,
    /// Reject the command unless this holds for each key.
    pub condition: Option<Condition>,
    /// Return the previous entries: at most 8 MiB.
    pub previous: bool,
}

impl Delete {
    /// Creates a command that deletes keys without a condition.
    pub fn new(namespace: impl Into<String>, keys: Vec<Bytes>) -> Self {
        Self {
            namespace: namespace.into(),
            keys,
            ..Self::default()
        }
    }
}

/// The reply to a command that deletes keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteReply {
    /// The number of deleted keys.
    pub deleted: u64,
    /// The revision of the write.
    pub revision: Revision,
    /// The previous entries, if they were requested.
    pub previous: Vec<Entry>,
}

/// See [`Command::DeletePrefix`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletePrefix {
    /// The namespace.
    pub namespace: String,
    /// The prefix; empty for all keys.
    pub prefix: Bytes,
}

/// See [`Command::Touch`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Touch {
    /// The namespace.
    pub namespace: String,
    /// The key.
    pub key: Bytes,
    /// When the key expires from now on.
    pub lifetime: Lifetime,
    /// Change nothing unless this holds.
    pub when: TouchWhen,
}

/// When a [`Touch`] changes the expiry. A key without expiry expires later than any other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TouchWhen {
    /// Always.
    #[default]
    Always,
    /// If the key has no expiry.
    Forever,
    /// If the key has an expiry.
    Expires,
    /// If the new expiry is later.
    Later,
    /// If the new expiry is earlier.
    Earlier,
}

/// The reply to a [`Touch`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TouchReply {
    /// The revision of the command. The key keeps its own revision and version.
    pub revision: Revision,
    /// Whether the key exists.
    pub found: bool,
    /// Whether the key exists and [`Touch::when`] held.
    pub changed: bool,
}

/// See [`Command::Increment`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Increment {
    /// The namespace; see [`Put::namespace`].
    pub namespace: String,
    /// The key. Its value is a decimal 64-bit integer; ASCII whitespace around it is ignored. A
    /// missing key counts as 0.
    pub key: Bytes,
    /// The number to add.
    pub by: i64,
    /// When the key expires. Use [`Lifetime::Initial`] to count events in a fixed window.
    pub lifetime: Lifetime,
}

/// The reply to an [`Increment`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncrementReply {
    /// The revision of the write.
    pub revision: Revision,
    /// The new version of the key.
    pub version: u64,
    /// Whether the write created the namespace.
    pub namespace_created: bool,
    /// The new value.
    pub value: i64,
}

/// See [`Command::Edit`]. The key keeps its expiry. A missing key counts as an empty value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edit {
    /// The namespace; see [`Put::namespace`].
    pub namespace: String,
    /// The key.
    pub key: Bytes,
    /// The change.
    pub change: ValueChange,
}

/// A change of a part of a value.
///
/// A value has fields if it is a JSON object of strings. Its fields are sorted. A field or name that
/// is not UTF-8 is stored as a `data:;base64,` URL (RFC 2397). Removing the last field deletes the key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ValueChange {
    /// Appends bytes. The result is the new length of the value.
    Append(Bytes),
    /// Overwrites bytes from an offset on, and fills a gap with zeros. The result is the new length.
    Overwrite {
        /// The offset in the value.
        offset: u64,
        /// The bytes.
        bytes: Bytes,
    },
    /// Sets fields. The result is the number of new fields.
    SetFields {
        /// Names and values.
        fields: Vec<(Bytes, Bytes)>,
        /// Keep the values of existing fields.
        only_new: bool,
    },
    /// Removes fields. The result is the number of removed fields.
    RemoveFields(Vec<Bytes>),
    /// Adds to a decimal number in a field. The result is the sum. A missing field counts as 0.
    IncrementField {
        /// The name.
        field: Bytes,
        /// The number to add.
        by: i64,
    },
    /// Merges a [`HyperLogLog`](crate::HyperLogLog) into the value. The result is 1 if that changed the
    /// value or created the key, else 0.
    Merge(Bytes),
    /// Merges the HyperLogLogs of other keys in the namespace. A missing key counts as empty. The result
    /// is as for `Merge`.
    MergeKeys(Vec<Bytes>),
}

/// The reply to an [`Edit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EditReply {
    /// The revision of the command. If the value stayed as it was, the key keeps its own revision.
    pub revision: Revision,
    /// See [`ValueChange`].
    pub result: i64,
}

/// See [`Command::AddItems`]. All items are added, or none. An existing key keeps its expiry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddItems {
    /// The namespace; see [`Put::namespace`].
    pub namespace: String,
    /// The key.
    pub key: Bytes,
    /// The items: at most [`MAX_ITEMS`](super::MAX_ITEMS).
    pub items: Vec<Bytes>,
    /// The empty filter that is stored first if the key does not exist.
    pub filter: Box<BloomFilter>,
    /// Reject the command unless this holds.
    pub condition: Option<Condition>,
}

/// The reply to [`AddItems`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddItemsReply {
    /// The revision of the command.
    pub revision: Revision,
    /// Whether each item was added. If not, the filter had it, or seemed to.
    pub added: Vec<bool>,
}

/// See [`Command::LoadFilter`]. It adds the bits of the blocks to an existing filter with the same hash key.
/// Any other key is rejected with [`Rejection::ConditionFailed`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadFilter {
    /// The namespace; see [`Put::namespace`].
    pub namespace: String,
    /// The key.
    pub key: Bytes,
    /// The filter.
    pub filter: Box<BloomFilter>,
    /// Some of its blocks: at most [`MAX_ITEMS`](super::MAX_ITEMS).
    pub blocks: Vec<BloomBlock>,
    /// When a new key expires.
    pub lifetime: Lifetime,
    /// Reject the command unless this holds.
    pub condition: Option<Condition>,
}

/// A block of a Bloom filter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BloomBlock {
    /// The number of the layer, from 0 on.
    pub layer: u8,
    /// The number of the block in its layer, from 0 on.
    pub block: u32,
    /// The bits: [`BLOOM_BLOCK_BYTES`](super::BLOOM_BLOCK_BYTES).
    pub bits: Bytes,
}

/// See [`Command::Rename`]. The key keeps its value and expiry. It replaces the key with the new name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rename {
    /// The namespace.
    pub namespace: String,
    /// The old name.
    pub from: Bytes,
    /// The new name.
    pub to: Bytes,
    /// Reject the command unless this holds for the new name.
    pub condition: Option<Condition>,
}

/// The reply to a [`Rename`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenameReply {
    /// The revision of the write.
    pub revision: Revision,
    /// Whether the key exists.
    pub found: bool,
}

/// See [`Command::Txn`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Txn {
    /// If all comparisons hold, `then` runs, otherwise `otherwise`.
    pub compare: Vec<Comparison>,
    /// Operations in order. Each sees the changes of those before. If one is rejected, the whole
    /// transaction is.
    pub then: Vec<Operation>,
    /// The operations for the other case.
    pub otherwise: Vec<Operation>,
}

impl Txn {
    /// Returns each operation that ran, with its result.
    pub fn ran<'a>(
        &'a self,
        reply: &'a TxnReply,
    ) -> impl Iterator<Item = (&'a Operation, &'a TxnResult)> {
        let operations = match reply.succeeded {
            true => &self.then,
            false => &self.otherwise,
        };
        operations.iter().zip(&reply.results)
    }

    /// Returns the operations of both cases.
    pub fn operations(&self) -> impl Iterator<Item = &Operation> {
        self.then.iter().chain(&self.otherwise)
    }
}

/// A comparison in a [`Txn`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comparison {
    /// The namespace. In a missing namespace, no key exists.
    pub namespace: String,
    /// The key.
    pub key: Bytes,
    /// The compared field and its expected value.
    pub target: Target,
}

/// The subject of a [`Comparison`]. A key that does not exist has no value, version 0 and revision 0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    /// Whether the key exists.
    Exists(bool),
    /// The value, byte by byte. For a key that does not exist, only [`Operator::NotEqual`] holds.
    Value(Operator, Bytes),
    /// The version.
    Version(Operator, u64),
    /// The revision that created the key.
    CreateRevision(Operator, Revision),
    /// The revision that last wrote the key.
    Revision(Operator, Revision),
}

/// How the current value compares to the given one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operator {
    /// =
    Equal,
    /// !=
    NotEqual,
    /// <
    Less,
    /// <=
    LessOrEqual,
    /// >
    Greater,
    /// >=
    GreaterOrEqual,
}

/// An operation in a [`Txn`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Stores a value.
    Put(Put),
    /// Reads a key. In a missing namespace, no key exists.
    Get(Get),
    /// Deletes keys.
    Delete(Delete),
    /// Deletes all keys with a prefix.
    DeletePrefix(DeletePrefix),
}

/// The reply to a [`Txn`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnReply {
    /// The revision of all changes.
    pub revision: Revision,
    /// Whether all comparisons held.
    pub succeeded: bool,
    /// One result for each operation that ran, in order.
    pub results: Vec<TxnResult>,
}

/// The result of an [`Operation`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnResult {
    /// A value was stored.
    Put(PutReply),
    /// A key was read: its entry, if it exists.
    Get(Option<Entry>),
    /// Keys were deleted.
    Deleted(DeleteReply),
}

/// See [`Command::Run`]. All steps share one revision, and no other write comes between them. Unlike in
/// a [`Txn`], a rejected step does not undo the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// If one of these comparisons does not hold, no step runs.
    pub compare: Vec<Comparison>,
    /// The steps.
    pub steps: Vec<Step>,
    /// Run all steps, or reject the command with [`Rejection::ReplyTooLarge`] if they return more than 8 MiB of
    /// values or cost too much. Otherwise, the run ends early when it has read and written about 8 MiB of
    /// values, after at least one step. The caller sends the other steps again.
    ///
    /// A quota or a size limit that refuses a step also rejects the whole command.
    pub all_or_none: bool,
}

/// The reply to a [`Run`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunReply {
    /// The revision of all changes, or of the first of several actions.
    pub revision: Revision,
    /// One result for each step that ran, or `None` if a comparison did not hold.
    pub results: Option<Vec<StepResult>>,
}

/// See [`Command::CreateNamespace`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateNamespace {
    /// The name: 1 to 64 letters (`A-Z a-z`), digits, dots, underscores, hyphens and spaces. It
    /// starts with a letter or digit and does not end with a space.
    pub name: String,
    /// The settings.
    pub settings: NamespaceSettings,
}

/// A change of one setting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change<T> {
    /// Keep the setting.
    #[default]
    Keep,
    /// Remove the limit.
    Clear,
    /// Set a limit.
    Set(T),
}

impl<T> Change<T> {
    /// Applies the change to a setting.
    pub fn apply(self, setting: &mut Option<T>) {
        match self {
            Self::Keep => {}
            Self::Clear => *setting = None,
            Self::Set(limit) => *setting = Some(limit),
        }
    }
}

/// See [`Command::SetNamespace`]. A new limit does not affect existing keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetNamespace {
    /// The name.
    pub name: String,
    /// See [`NamespaceSettings::max_keys`].
    pub max_keys: Change<u64>,
    /// See [`NamespaceSettings::max_bytes`].
    pub max_bytes: Change<u64>,
    /// See [`NamespaceSettings::max_value_bytes`].
    pub max_value_bytes: Change<u64>,
    /// See [`NamespaceSettings::default_ttl`].
    pub default_ttl: Change<Duration>,
}

/// See [`Command::DeleteNamespace`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteNamespace {
    /// The name.
    pub name: String,
    /// Reject the command if the namespace has keys.
    pub only_if_empty: bool,
}

/// See [`Command::GrantLease`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantLease {
    /// How long the lease lasts without being kept alive:
    /// [`MIN_LEASE_TTL`](super::MIN_LEASE_TTL) to [`MAX_TTL`](super::MAX_TTL).
    pub ttl: Duration,
}

/// See [`Command::KeepAliveLease`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeepAliveLease {
    /// The lease.
    pub id: LeaseId,
}

/// See [`Command::RevokeLease`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokeLease {
    /// The lease.
    pub id: LeaseId,
}

/// See [`Command::OpenSession`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenSession {
    /// The session expires when it has not been used for this duration:
    /// [`MIN_SESSION_TTL`] to [`MAX_SESSION_TTL`].
    pub ttl: Duration,
}

/// The maximum number of unacknowledged writes in a session.
pub const SESSION_WINDOW: u64 = 64;

/// The shortest TTL of a session.
pub const MIN_SESSION_TTL: Duration = Duration::from_secs(10);

/// The longest TTL of a session.
pub const MAX_SESSION_TTL: Duration = Duration::from_secs(24 * 3600);

/// How long the cluster keeps the reply to a [`Tag::Once`] write at least.
pub const ONCE_RETENTION: Duration = Duration::from_secs(5 * 60);

/// Identifies a write, so that a retry returns the first reply and is not applied again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Tag {
    /// A write in a session (Ongaro, "Consensus: Bridging Theory and Practice", section 6.3).
    Session {
        /// The session.
        session: SessionId,
        /// The number of the write in its session: 1, 2, 3, ...
        seq: u64,
        /// The lowest number without a reply yet: more than `seq` - [`SESSION_WINDOW`]. The cluster
        /// forgets the replies below.
        first_unacked: u64,
    },
    /// A single write with a random id. It needs no session, which would cost another log entry.
    /// The cluster keeps the reply for [`ONCE_RETENTION`]; a later retry is applied again. If the cluster
    /// keeps too many replies for the user, it rejects new ids with [`Rejection::SessionRequired`]. It keeps no
    /// reply to a command that only reads.
    Once(u128),
}
