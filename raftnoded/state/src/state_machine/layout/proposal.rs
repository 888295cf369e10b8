//! Log entries: a command with what the leader adds to it, or upkeep by the leader.
//!
//! ```text
//! version: u8, time: u64, date: u64 (little-endian), then in postcard: Head, and for a write Command
//! ```
//!
//! The version names the feature level that the entry needs. A new entry needs at least the base level, and old logs
//! have lower versions.
//!
//! The leader stamps time and date when it proposes the entry. The time is the clock of the cluster
//! in milliseconds. The [date](crate::state_machine::context::date) is the one that a majority of the wall clocks has
//! reached, in milliseconds since 1970.

use bytes::Bytes;
use common::{
    protocol::{Command, FIRST_COMMAND_VERSION, Since, decode_sharing},
    transport::Appender,
    types::{FeatureLevel, Tag},
};
use postcard::ser_flavors::Size;
use raftnoded_base::limits::{MAX_CHANGED, MAX_WORK, Scale};
use serde::{Deserialize, Serialize};

use super::{globals::SUPPORTED_LEVEL, large_change::Decision, user::Author};

/// The highest version of this format.
pub const COMMAND_VERSION: u8 = FIRST_COMMAND_VERSION + SUPPORTED_LEVEL;

/// The size of version, time and date.
const FRAME: usize = 17;

/// The fields that each write has.
#[derive(Serialize, Deserialize)]
struct Write(Option<Tag>, Policy, Author);

/// The fingerprint of the request, and the index for which the leader has rehearsed it.
type Rehearsed = (u64, u64);

/// The fields after the date.
#[derive(Serialize, Deserialize)]
enum Head {
    Write(Write),
    Upkeep(Upkeep),
    /// A write with [`Policy::room`].
    WriteWithRoom(Write, u64),
    /// A write with any room, and with the effects of scripts.
    Rehearsed(Write, Option<u64>, Rehearsed),
    /// Any write, and then its [`Policy::scale`].
    Scaled(Write, Option<u64>, Option<Rehearsed>, u64),
    /// Like `Scaled`, for a write that this many [continuations](Upkeep::Continue) follow.
    Continued(Write, Option<u64>, Option<Rehearsed>, u64, u32),
}

impl Head {
    /// Returns the shortest form that has all fields of a write.
    fn of_write(write: Write, rehearsed: Option<Rehearsed>, command: &Command) -> Self {
        let Write(_, Policy { room, scale, .. }, _) = write;
        if let Command::Actions(actions) = command {
            let count = actions.lengths.len().saturating_sub(1) as u32;
            return Self::Continued(write, room, rehearsed, scale.get(), count);
        }

        match (room, rehearsed) {
            _ if scale != Scale::SMALL => Self::Scaled(write, room, rehearsed, scale.get()),
            (_, Some(rehearsed)) => Self::Rehearsed(write, room, rehearsed),
            (Some(room), None) => Self::WriteWithRoom(write, room),
            (None, None) => Self::Write(write),
        }
    }
}

/// The leader's policy for a command. It is part of the entry, so that all members apply it equally.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// Whether the command creates missing namespaces.
    pub create_namespaces: bool,
    /// The maximum size of a value that an [`Edit`](common::types::Edit) makes.
    pub max_value_bytes: u64,
    /// The free memory that a history or an undo may take.
    #[serde(skip)]
    pub room: Option<u64>,
    /// The factor for the limits of an atomic command.
    #[serde(skip)]
    pub scale: Scale,
}

impl Policy {
    /// Returns the maximum size of the values that an atomic command leaves changed.
    pub(crate) fn max_changed(self) -> u64 {
        (MAX_CHANGED * self.scale.get()).max(self.max_value_bytes.saturating_mul(2))
    }

    /// Returns the maximum work of an atomic command.
    pub(crate) fn max_work(self) -> u64 {
        (MAX_WORK * self.scale.get()).max(self.max_value_bytes.saturating_mul(32))
    }
}

/// Work that the leader proposes in small steps. The JSON in the fixtures of releases calls a large change `job`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Upkeep {
    /// Removes entries of deleted namespaces, at most this many.
    Reclaim {
        /// The limit.
        limit: u32,
    },
    /// Removes expired entries, leases and sessions, at most this many.
    Expire {
        /// The limit.
        limit: u32,
    },
    /// Removes the oldest changes of a history: some that are beyond its limits, and others to free space.
    Trim {
        /// The id of the namespace.
        namespace: u32,
        /// The space to free.
        bytes: u64,
    },
    /// Applies the next piece of a large change.
    Advance {
        /// The revision of the large change.
        #[serde(rename = "job")]
        revision: u64,
        /// The maximum number of keys that a delete removes.
        limit: u32,
    },
    /// Runs or refuses a large undo.
    Decide {
        /// The revision of the large change.
        #[serde(rename = "job")]
        revision: u64,
        /// The result of its plan.
        decision: Box<Decision>,
    },
    /// Lets the limits of a history apply to a large change.
    Unspare {
        /// The id of the namespace.
        namespace: u32,
        /// The revision of the large change.
        revision: u64,
    },
    /// Reports that the date has jumped to that of this entry.
    Jump {
        /// The date without the jump.
        from: u64,
    },
    /// Removes erased values from some kept replies.
    Sweep {
        /// The revision that the sweep covers.
        revision: u64,
    },
    /// Continues the index of a cache, and evicts keys: some that are beyond its quotas, and others to free memory.
    Evict {
        /// The id of the namespace.
        namespace: u32,
        /// The memory to free.
        bytes: u64,
    },
    /// Gives up the oldest collections that a history keeps: some that are beyond its limits, and others to free space.
    Release {
        /// The id of the namespace.
        namespace: u32,
        /// The size that may stay.
        left: u64,
    },
    /// Applies the next of the [`Actions`](common::protocol::Actions) in an earlier entry. The leader appends these
    /// entries together with that one. See [`continuations`].
    Continue,
    /// Precedes the first writes after an outage, and reports whether the date can measure the next one.
    Reckon {
        /// Whether an outage has ended. It is as long as the date of this entry is ahead of that of the state.
        is_outage: bool,
        /// Whether no single wrong clock can have decided the date of this entry, and of those that follow.
        is_date_certain: bool,
    },
}

impl Upkeep {
    /// Returns the log entry, without time and date. See [`stamp`].
    pub fn encode(&self) -> Vec<u8> {
        let since = match matches!(self, Self::Continue | Self::Reckon { .. }) {
            true => Since::RELEASE_7,
            false => Since::BASE,
        };
        encode_head(since.level, &Head::Upkeep(self.clone()), 0)
    }
}

/// Returns the log entry of a command, without time and date. See [`stamp`].
pub fn encode(command: &Command, tag: Option<Tag>, policy: Policy, author: Author) -> Vec<u8> {
    let size = postcard::serialize_with_flavor(command, Size::default()).unwrap_or_default();
    let head = Head::of_write(Write(tag, policy, author), None, command);
    extend(encode_head(command.since().level, &head, size), command)
}

/// Returns the log entry of a rehearsed write, with its time and date.
pub(crate) fn encode_rehearsed(proposal: &Proposal, index: u64) -> Vec<u8> {
    let mut encoded = match &proposal.action {
        Action::Upkeep(upkeep) => upkeep.encode(),
        Action::Write {
            tag,
            fingerprint,
            policy,
            command,
        } => {
            let write = Write(*tag, *policy, proposal.author);
            let head = Head::of_write(write, Some((*fingerprint, index)), command);
            extend(encode_head(command.since().level, &head, 0), command)
        }
    };
    stamp(&mut encoded, proposal.now, proposal.date);
    encoded
}

/// Returns the feature level that an encoded entry needs.
pub fn level_of(encoded: &[u8]) -> FeatureLevel {
    let version = encoded.first().copied().unwrap_or_default();
    version.saturating_sub(FIRST_COMMAND_VERSION)
}

/// Returns how many entries of [`Upkeep::Continue`] must directly follow an encoded entry. The last has its reply.
pub fn continuations(encoded: &[u8]) -> usize {
    if level_of(encoded) < Since::RELEASE_7.level {
        return 0;
    }
    match postcard::take_from_bytes(encoded.get(FRAME..).unwrap_or_default()) {
        Ok((Head::Continued(.., count), _)) => count as usize,
        _ => 0,
    }
}

/// Returns whether an encoded entry is an [`Upkeep::Continue`].
pub fn is_continuation(encoded: &[u8]) -> bool {
    // Its head has one byte for each of two variants. The length spares other entries the decoding.
    encoded.len() == FRAME + 2
        && matches!(
            postcard::from_bytes(&encoded[FRAME..]),
            Ok(Head::Upkeep(Upkeep::Continue))
        )
}

/// Returns the entry that continues an encoded one. It has the same time and date.
pub fn continuation_of(encoded: &[u8]) -> Vec<u8> {
    let mut continuation = Upkeep::Continue.encode();
    continuation[1..FRAME].copy_from_slice(&encoded[1..FRAME]);
    continuation
}

/// Returns the date of an encoded entry.
pub fn date_of(encoded: &[u8]) -> Option<u64> {
    let frame = encoded.first_chunk::<FRAME>()?;
    frame.last_chunk().copied().map(u64::from_le_bytes)
}

fn encode_head(level: FeatureLevel, head: &Head, more: usize) -> Vec<u8> {
    const SMALL_FIELDS: usize = 96;
    let mut buffer = Vec::with_capacity(SMALL_FIELDS + more);
    buffer.push(FIRST_COMMAND_VERSION.saturating_add(level));
    buffer.extend_from_slice(&[0; FRAME - 1]);
    extend(buffer, head)
}

pub(crate) fn extend<T: Serialize>(mut buffer: Vec<u8>, value: &T) -> Vec<u8> {
    postcard::serialize_with_flavor(value, Appender(&mut buffer))
        .expect("numbers, strings and bytes always fit in a vector");
    buffer
}

/// Writes the time of the cluster and the date, both in milliseconds, into an encoded entry.
pub fn stamp(encoded: &mut [u8], now: u64, date: u64) {
    if let Some(frame) = encoded.get_mut(1..FRAME) {
        let (time, day) = frame.split_at_mut(8);
        time.copy_from_slice(&now.to_le_bytes());
        day.copy_from_slice(&date.to_le_bytes());
    }
}

/// A log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposal {
    /// The time of the cluster, in milliseconds.
    pub now: u64,
    /// The date, in milliseconds since 1970.
    pub date: u64,
    /// The author of a command. Upkeep is from the cluster itself.
    pub author: Author,
    /// The only index at which the entry has an effect, if it was rehearsed.
    pub index: Option<u64>,
    /// The action.
    pub action: Action,
}

/// The action of a log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "nearly all entries are writes")]
pub enum Action {
    /// Applies a command of a client.
    Write {
        /// Identifies the command in a retry.
        tag: Option<Tag>,
        /// Length and CRC32C of the command, to detect a tag that is used twice.
        fingerprint: u64,
        /// The leader's policy.
        policy: Policy,
        /// The command.
        command: Command,
    },
    /// Does upkeep.
    Upkeep(Upkeep),
}

impl Proposal {
    /// Decodes a copy of a log entry.
    ///
    /// # Errors
    /// [`CommandError`]
    pub fn decode(bytes: &[u8]) -> Result<Self, CommandError> {
        Self::decode_sharing(&Bytes::copy_from_slice(bytes))
    }

    /// Like `decode`, but the keys and values of puts share the memory of the entry.
    ///
    /// # Errors
    /// [`CommandError`]
    pub fn decode_sharing(bytes: &Bytes) -> Result<Self, CommandError> {
        if let Some(&found) = bytes.first()
            && !(FIRST_COMMAND_VERSION..=COMMAND_VERSION).contains(&found)
        {
            return Err(CommandError::OtherVersion { found });
        }

        // The frame has the version, the time at offset 1, and the date at offset 9.
        let malformed = |reason: String| CommandError::Malformed { reason };
        let Some((frame, body)) = bytes.split_first_chunk::<FRAME>() else {
            return Err(malformed("it is too short".to_owned()));
        };
        let number = |at: usize| {
            let mut bytes = [0; 8];
            bytes.copy_from_slice(&frame[at..at + 8]);
            u64::from_le_bytes(bytes)
        };

        let unreadable = |error: postcard::Error| malformed(error.to_string());
        let (head, body) = postcard::take_from_bytes(body).map_err(unreadable)?;

        // `complete` builds the result. `rest` is the number of bytes that were not decoded, and must be 0.
        let complete = |author: Author, index: Option<u64>, action: Action, rest: usize| match rest
        {
            0 => Ok(Self {
                now: number(1),
                date: number(9),
                author,
                index,
                action,
            }),
            _ => Err(malformed(format!("{rest} bytes follow its end"))),
        };

        // Upkeep ends with its head. A write has one of several heads, and gets defaults for the fields that its head
        // lacks.
        let (Write(tag, mut policy, author), room, rehearsed, scale) = match head {
            Head::Upkeep(upkeep) => {
                return complete(Author::default(), None, Action::Upkeep(upkeep), body.len());
            }
            Head::Write(write) => (write, None, None, Scale::SMALL),
            Head::WriteWithRoom(write, room) => (write, Some(room), None, Scale::SMALL),
            Head::Rehearsed(write, room, rehearsed) => (write, room, Some(rehearsed), Scale::SMALL),
            Head::Scaled(write, room, rehearsed, by)
            | Head::Continued(write, room, rehearsed, by, _) => {
                (write, room, rehearsed, Scale::new(by))
            }
        };
        (policy.room, policy.scale) = (room, scale);

        // A rehearsed entry carries the fingerprint of the original request, because its command may differ from that.
        // Any other write needs a fingerprint only if it has a tag.
        let (request, index) = rehearsed.unzip();
        let (command, rest) = decode_sharing(bytes.slice_ref(body)).map_err(unreadable)?;
        let fingerprint = match (request, tag) {
            (Some(request), _) => request,
            (None, Some(_)) => ((body.len() as u64) << 32) | u64::from(crc32c::crc32c(body)),
            (None, None) => 0,
        };

        let write = Action::Write {
            tag,
            fingerprint,
            policy,
            command,
        };
        complete(author, index, write, rest)
    }
}

/// Why a log entry cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// Another version of the program wrote the entry.
    #[error(
        "the log has an entry with format version {found}, but this program (raftnode {}) reads \
         versions {FIRST_COMMAND_VERSION} to {COMMAND_VERSION}; run the program that wrote it",
        env!("CARGO_PKG_VERSION")
    )]
    OtherVersion {
        /// The version of the entry.
        found: u8,
    },
    /// The entry is damaged.
    #[error("the log has a malformed entry: {reason}; restore this member from the others")]
    Malformed {
        /// The reason.
        reason: String,
    },
}
