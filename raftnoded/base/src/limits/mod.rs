//! The limits that clients can reach, and those on which several layers must agree. `docs/reference/limits.md`
//! describes them for users.
//!
//! A limit that follows from others is calculated from them, and each other relation is an assertion. So a change
//! that breaks a relation does not compile.
//!
//! The numbers that decide a result of the state machine are in [`apply`].
//!
//! Three kinds of numbers are elsewhere. The limits that clients check are public, in [`common::types`]. The sizes of
//! memory pools depend on the machine, and are in [`Pools`](crate::process::memory::Pools). A number that only tunes
//! one module is in that module.

mod apply;

use std::time::Duration;

use common::{
    transport::MAX_REPLY_BYTES,
    types::{DEFAULT_MAX_VALUE_BYTES, MAX_DELETE_BYTES, MAX_KEY_BYTES},
};

use crate::process::memory::OVERDRAFT;
pub use apply::*;

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

// Settings

/// The highest `--max-value-bytes`.
pub const LARGEST_VALUE: usize = 32 * MIB;

/// The default of `--watch-history`.
pub const DEFAULT_WATCH_HISTORY: u64 = 16 << 20;

/// The default of `--log-segment`. A segment of this size has room for the largest value.
pub const DEFAULT_LOG_SEGMENT: u64 = 2 * LARGEST_VALUE as u64;

// Scale

/// The factor by which the limits of transactions and scripts grow with the memory of a member.
///
/// Memory only stands for the size of the work that users have. It also bounds the time for which one request can
/// delay the other writes, so the factor stops at 4.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Scale(u8);

impl Scale {
    pub const SMALL: Self = Self(1);
    pub const LARGEST: Self = Self(4);

    /// Returns the nearest valid scale.
    pub fn new(factor: u64) -> Self {
        Self(factor.clamp(1, Self::LARGEST.get()) as u8)
    }

    pub const fn get(self) -> u64 {
        self.0 as u64
    }
}

impl Default for Scale {
    fn default() -> Self {
        Self::SMALL
    }
}

// Requests

/// The maximum number of operations, keys, fields and items in a request.
pub const MAX_PARTS: usize = 250_000;

/// The maximum number of keys in a report of the reads of a cache.
pub const MAX_NOTED_KEYS: usize = 1000;

/// The maximum number of grants that a command gives.
pub const MAX_GRANTS: usize = 1000;

/// The maximum number of open listings of one revision. Each keeps old data that was overwritten or deleted.
/// A further one displaces an idle one, because a client need not ask for its next page.
pub const MAX_VIEWS: usize = 256;

/// Returns the maximum size of a request for this `--max-value-bytes`. It is well above the largest value, so that a
/// value that is a little too large gets an error and does not break the connection.
pub const fn max_request(max_value_bytes: usize) -> usize {
    const OTHER_FIELDS: usize = 64 * KIB;
    let content = match max_value_bytes > MAX_DELETE_BYTES {
        true => max_value_bytes,
        false => MAX_DELETE_BYTES,
    };
    2 * content + MAX_KEY_BYTES + OTHER_FIELDS
}

/// Returns the maximum size of a Redis command or transaction, and thereby that of the run with its steps.
pub const fn max_run(max_value_bytes: usize, scale: Scale) -> usize {
    let scaled = max_request(DEFAULT_MAX_VALUE_BYTES) * (scale.get() * scale.get()) as usize;
    match scaled > max_request(max_value_bytes) {
        true => scaled,
        false => max_request(max_value_bytes),
    }
}

/// The size by which the fields of a hash or an item may exceed the limit of a value. A job has a few beside its data.
pub const FIELDS_ALLOWANCE: usize = 64 * KIB;

// Replies

/// The maximum size of the entries in a page. A page has at least one entry.
pub const PAGE_BYTES: usize = MIB;

/// Returns the maximum size of a read whose result enters neither the log nor a frame: that of a script, or of a
/// Redis client at this member.
pub const fn max_local_reply(scale: Scale) -> u64 {
    MAX_CHANGED * scale.get()
}

/// Returns the maximum size of the values and elements that a member reads from one state for its own client.
pub fn max_large_read(scale: Scale) -> u64 {
    // The elements alone may exceed their limit by one value.
    (MAX_COMMAND_BYTES as u64).max(max_local_reply(scale) + MIB as u64)
}

/// The maximum number of entries or elements in a page.
pub const MAX_PAGE: usize = 10_000;

/// The maximum size of the list of namespaces, or that of users and tokens. Each is one reply.
pub const MAX_LIST_BYTES: usize = MAX_REPLY_BYTES / 2;

// Each reply fits in the frame that clients accept, also if its last value is the largest possible one.
const _: () = assert!(MAX_BITMAP_READ as usize == LARGEST_VALUE);
const _: () = assert!(PAGE_BYTES + LARGEST_VALUE < MAX_REPLY_BYTES);
const _: () = assert!(MAX_REPLY as usize + LARGEST_VALUE + FIELDS_ALLOWANCE < MAX_REPLY_BYTES);

// Commands

/// The maximum memory of the deletes by prefix that run in one piece: enough for a million keys of 32 bytes.
pub const MAX_DELETION_BYTES: u64 = 128 << 20;

/// The least that the data of a member may exceed `--max-memory`. The last write below the limit must fit, with the
/// overhead of its records.
pub const MIN_OVERSHOOT: u64 = MAX_CHANGED + MAX_CHANGED / 8;

/// The least memory above `--max-memory` that jobs and locks may take. Operators get as much again.
pub const MIN_MEMORY_OVERDRAFT: u64 = 8 << 20;

/// The bytes that a worker may add to a job when it stores it again, such as an error message.
pub const JOB_GROWTH: u64 = 16 << 10;

/// The most credit that a connection or a namespace saves up by taking jobs.
pub const MAX_CREDIT: u64 = 2 << 20;

const _: () = assert!(JOB_GROWTH < MIN_QUOTA_OVERDRAFT_BYTES && MAX_CREDIT < MIN_MEMORY_OVERDRAFT);

// A follower with the same limit stores what the leader takes from the overdraft.
const _: () = assert!(2 * MIN_MEMORY_OVERDRAFT < MIN_OVERSHOOT);
const _: () = assert!(max_request(DEFAULT_MAX_VALUE_BYTES) as u64 <= MAX_CHANGED);
const _: () = assert!(RUN_WORK <= MAX_CHANGED && MAX_CHANGED < MAX_WORK);

/// The number of keys from which a namespace outgrows the cache of the processor, approximately.
pub const PREFETCH_FROM: u64 = 50_000;

// The events of a run fit in the default history of watches.
const _: () = assert!(RUN_WORK < DEFAULT_WATCH_HISTORY);
const _: () = assert!(MAX_REPLY < MAX_SESSION_BYTES && MAX_REPLY < MAX_ONCE_BYTES);
const _: () = assert!(MIN_KEPT_PER_USER < MAX_KEPT_PER_USER);
const _: () = assert!(MIN_STORED_SCRIPTS < MIN_MEMORY_OVERDRAFT / 2);

// The log

/// The size at which a batch of commands is complete. Followers get this many bytes of entries in one request.
pub const BATCH_BYTES: usize = MIB;

/// The longest frame between members. Released members accept no longer one.
pub const MAX_PEER_FRAME: usize = 80 * MIB;

/// The largest log entry. A frame may have it after almost a batch of others, and needs some bytes for its fields.
pub const MAX_ENTRY: usize = MAX_PEER_FRAME - 2 * BATCH_BYTES;

/// The maximum size of the plan of an undo. Only changes that are not adjacent in the history add to it.
pub const MAX_PLAN_BYTES: usize = MAX_ENTRY / 2;

/// The longest payload of a record in the log. It does not depend on settings, so each member can store what a
/// leader sends.
pub const MAX_PAYLOAD: usize = 128 * MIB;

const _: () = assert!(max_run(LARGEST_VALUE, Scale::LARGEST) < MAX_ENTRY);
const _: () = assert!(MAX_PEER_FRAME <= MAX_PAYLOAD);

// HTTP

/// The longest head of a request: its URL and headers.
pub const MAX_HEAD_BYTES: usize = 32 * KIB;

/// The maximum number of keys in one `hll-count`.
pub const MAX_COUNTED: usize = 10_000;

// A URL may have two keys, and takes three bytes for each of their bytes.
const _: () = assert!(2 * 3 * MAX_KEY_BYTES < MAX_HEAD_BYTES);

// etcd

/// The maximum number of operations, comparisons and filters in a transaction.
pub const MAX_ETCD_PARTS: usize = 10_000;

/// The longest TTL of a lease, as in etcd.
pub const MAX_ETCD_LEASE_TTL: Duration = Duration::from_secs(9_000_000_000);

/// The largest reply to a read. Clients count its length in 31 bits.
pub const MAX_ETCD_REPLY: u64 = i32::MAX as u64;

/// The maximum size of the events that one revision has for a watch.
pub const MAX_ETCD_EVENTS: usize = 64 * MIB;

/// The longest request on a stream of watches or keep-alives.
pub const MAX_ETCD_STREAM_REQUEST: usize = 32 * KIB;

/// Returns the maximum size of a value for this `--max-value-bytes`. By default, that is the 1.5 MiB of etcd, because
/// Kubernetes adds metadata to objects of up to 1 MiB.
pub const fn max_etcd_value(max_value_bytes: usize) -> usize {
    match max_value_bytes / 2 * 3 {
        LARGEST_VALUE.. => LARGEST_VALUE,
        bytes => bytes,
    }
}

/// Returns the maximum size of a request for this `--max-value-bytes`.
pub const fn max_etcd_request(max_value_bytes: usize) -> usize {
    match max_value_bytes > DEFAULT_MAX_VALUE_BYTES {
        true => max_etcd_value(max_value_bytes),
        false => max_etcd_value(DEFAULT_MAX_VALUE_BYTES),
    }
}

// A follower can forward each request, although its operations are a little larger in our encoding.
const _: () = assert!(max_etcd_request(0) + 32 * MAX_ETCD_PARTS < max_request(0));
const _: () = assert!(2 * 3 * MAX_KEY_BYTES < MAX_ETCD_STREAM_REQUEST);

// Redis

/// The maximum number of arguments of a command, as in Redis.
pub const MAX_ARGUMENTS: i64 = 1024 * 1024;

/// The maximum number of arguments in a transaction, times its [`Scale`].
pub const MAX_QUEUED_ARGUMENTS: usize = 128 * 1024;

/// The maximum number of random fields of a JSON value in a reply.
pub const MAX_SAMPLE: u64 = 200_000;

/// The maximum size of the keys or values that one command reads or returns.
pub const MAX_COMMAND_BYTES: usize = 64 * MIB;

/// The maximum number of keys that a command reads.
pub const MAX_COMMAND_KEYS: usize = 128 * 1024;

/// The maximum size of a command about the connection or the server, unless it returns its argument.
pub const MAX_SETTING_BYTES: usize = 4 * KIB;

/// The maximum size of the commands of a pipeline that wait until the client reads.
pub const MAX_BACKLOG: usize = 64 * MIB;

/// The maximum number of keys that a connection watches. A transaction has room for no more.
pub const MAX_WATCHED: usize = 16 * 1024;

/// The maximum number of keys that a command waits for.
pub const MAX_WAITED_KEYS: usize = 1000;

/// The memory for the subscriptions of a connection: enough for 100,000 short names.
pub const MAX_SUBSCRIPTION_BYTES: usize = 40 * MIB;

/// The maximum number of different patterns in a namespace on one member. Each message is compared with them.
pub const MAX_PATTERNS: usize = 10_000;

const _: () = assert!(LARGEST_VALUE < MAX_COMMAND_BYTES && MAX_COMMAND_BYTES < OVERDRAFT);
const _: () = assert!(max_run(DEFAULT_MAX_VALUE_BYTES, Scale::LARGEST) < MAX_COMMAND_BYTES);
const _: () = assert!(MAX_COMMAND_KEYS <= MAX_PARTS && MAX_WATCHED <= MAX_PARTS);
const _: () = assert!(MAX_SUBSCRIPTION_BYTES < OVERDRAFT);

// Scripts

/// The stack of the thread that runs scripts. The deepest script that the other limits allow takes less than half of
/// it, even without optimization. Only the pages that a script touches take memory.
pub const SCRIPT_STACK: usize = 16 * MIB;

/// The limits of one script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScriptLimits {
    pub instructions: u64,
    /// An instruction can take milliseconds, for example to join large strings.
    pub time: Duration,
    /// The memory of the interpreter.
    pub memory: usize,
    /// The size of the steps with which it writes.
    pub effects: usize,
    /// The size of its reply. That is in the log entry, so each member holds several copies of it.
    pub reply: usize,
}

impl ScriptLimits {
    /// The limits on a small member with the default `--max-value-bytes`.
    pub const SMALL: Self = Self::new(DEFAULT_MAX_VALUE_BYTES, Scale::SMALL);

    pub const fn new(max_value_bytes: usize, scale: Scale) -> Self {
        /// Returns a size that also has room for two values, unless they are very large.
        const fn fitting(size: usize, max_value_bytes: usize) -> usize {
            match 2 * max_value_bytes {
                bytes if bytes < size => size,
                bytes if bytes < LARGEST_VALUE + 4 * MIB => bytes,
                _ => LARGEST_VALUE + 4 * MIB,
            }
        }
        let factor = scale.get() as usize;
        Self {
            instructions: 10_000_000 * scale.get(),
            time: Duration::from_secs(2 * scale.get()),
            memory: 64 * MIB * factor,
            effects: fitting(4 * MIB * factor, max_value_bytes),
            reply: fitting(2 * MIB * factor, max_value_bytes),
        }
    }
}

/// The longest time to compile a script. Constants with the same hash take quadratic time.
pub const MAX_COMPILE_TIME: Duration = Duration::from_secs(1);

/// The maximum number of `and`, `or`, `elseif` and `break` in a text. Lua compiles a chain of them in quadratic
/// time.
pub const MAX_JUMPS: usize = 10_000;

// A script can hold each reply that it gets.
const _: () = assert!(max_local_reply(Scale::SMALL) < ScriptLimits::SMALL.memory as u64);

// A log entry holds the writes and the reply of a script.
const _: () = {
    let largest = ScriptLimits::new(LARGEST_VALUE, Scale::LARGEST);
    assert!(largest.effects + largest.reply < MAX_ENTRY && largest.reply < MAX_REPLY_BYTES);
};
