//! The numbers that decide a result of `apply`: a reply, an event or a stored byte.
//!
//! Members of different releases must come to the same state. So none of these numbers may change. A new value needs a
//! second constant and a new feature level. The tags of stored formats and the defaults in [`common::types`] are just
//! as fixed, but stay with their formats.

use std::time::Duration;

use common::types::ONCE_RETENTION;

// Limits that clients can reach

/// The maximum size of the entries in the reply to a command.
pub const MAX_REPLY: u64 = 8 << 20;

/// The maximum work of an atomic command, times its [scale](super::Scale).
pub const MAX_WORK: u64 = 512 << 20;

/// The maximum size of the values that an atomic command leaves changed, times its [scale](super::Scale). They are in
/// memory together.
pub const MAX_CHANGED: u64 = 32 << 20;

/// The size after which a scan of a collection ends.
pub const SCAN_BYTES: u64 = 1 << 20;

/// The maximum number of elements that a scan of a collection can ask for.
pub const MAX_SCAN: u64 = 10_000;

/// The maximum size of the items in a delivery or a claim of a consumer group. The first item may exceed it.
pub const DELIVERY_BYTES: u64 = MAX_REPLY / 2;

/// The maximum number of keys that one log entry evicts from a cache.
pub const MAX_EVICTED: usize = 10_000;

/// The work after which a run ends early.
pub const RUN_WORK: u64 = 8 << 20;

/// The maximum number of keys that a delete by prefix or an undo changes in one log entry.
pub const PIECE_KEYS: u32 = 1000;

/// The size of the records at which such a piece is complete.
pub const PIECE_BYTES: u64 = 512 << 10;

/// The maximum number of keys of an etcd lease that one revision removes.
pub const ETCD_LEASE_KEYS: usize = 10_000;

/// The maximum number of changes that run in pieces at the same time.
pub const MAX_LARGE_CHANGES: usize = 16;

/// The maximum memory of the changes that a history records for one log entry. Other writes wait for them.
pub const MAX_REVISION_BYTES: u64 = 512 << 20;

/// The maximum size of the texts of all stored scripts.
pub const MAX_STORED_SCRIPTS: u64 = 16 << 20;

/// The size that they may reach even in a full cluster.
pub const MIN_STORED_SCRIPTS: u64 = 1 << 20;

/// The maximum size of the large replies that are kept in the sessions of a user.
pub const MAX_SESSION_BYTES: u64 = 32 << 20;

/// The maximum size of all replies that are kept for idempotency keys at feature level 0.
pub const MAX_ONCE_BYTES: u64 = 32 << 20;

/// The maximum size of the replies that are kept for the idempotency keys of one user.
pub const MAX_KEPT_PER_USER: u64 = 128 << 20;

/// The size of all such replies above which each user gets only [`MIN_KEPT_PER_USER`].
pub const MAX_KEPT_BY_ALL: u64 = 2 * MAX_KEPT_PER_USER;

/// The size of such replies that a user may have, whatever the others do.
pub const MIN_KEPT_PER_USER: u64 = 4 << 20;

/// How much two wall clocks may differ before one counts as wrong.
pub const MAX_CLOCK_SKEW: Duration = Duration::from_secs(5);

/// The least that jobs and locks may exceed a quota on bytes.
pub const MIN_QUOTA_OVERDRAFT_BYTES: u64 = 256 << 10;

/// The least that jobs and locks may exceed a quota on keys.
pub const MIN_QUOTA_OVERDRAFT_KEYS: u64 = 256;

/// A large limit has an overdraft of this fraction.
pub const OVERDRAFT_DIVISOR: u64 = 16;

// Work. It is counted in bytes that are read or written.

/// The work of finding or writing a record in a batch, without its bytes. It decides whether an undo runs in pieces.
pub const RECORD_WORK: u64 = 256;

/// The work of parsing and formatting one byte of a value with fields.
pub const FIELDS_WORK: u64 = 6;

/// The work of unpacking a HyperLogLog, however short its value is.
pub const SKETCH_WORK: u64 = 16 << 10;

/// The work of reading one record of an index, or of sorting one key.
pub const INDEX_WORK: u64 = 128;

/// The work of visiting a key or a change for etcd, without its bytes.
pub const ETCD_VISIT_WORK: u64 = 1 << 10;

/// The work of deleting a key for etcd. It limits a transaction to about 100,000 of them.
pub const ETCD_DELETE_WORK: u64 = 4 << 10;

/// The work of reading a record of a collection, without its bytes: a step scans at most about a million.
pub const READ_WORK: u64 = 400;

/// The further work of finding a record, or the start of a scan. An LSM tree searches several tables for it.
pub const SEARCH_WORK: u64 = 1200;

/// The work of writing or deleting a record, without its bytes: a step changes at most about 250,000.
pub const WRITE_WORK: u64 = 2048;

/// The work of writing a byte: a step writes at most 32 MiB.
pub const BYTE_WORK: u64 = 16;

/// The work of hashing a byte.
pub const HASH_WORK: u64 = 4;

// Keys

/// The decimal places of a sum of floating point numbers.
pub const FLOAT_PLACES: u32 = 17;

/// The maximum length of such a number.
pub const MAX_FLOAT_TEXT: usize = 5000;

/// The number of keys above which deleting all of them takes constant time. Their events would not fit in
/// the default history of watches.
pub const MANY_KEYS: u64 = 200_000;

/// The maximum number of expired entries that a put reads to check a quota.
pub const QUOTA_LOOKUPS: usize = 1000;

/// The maximum size of the value of a contender for a lock.
pub const MAX_CONTENDER_BYTES: usize = 1024;

/// The maximum size of the value of a lock in the style of Redis. It is a random token.
pub const MAX_OWNER_BYTES: usize = 64;

/// A cache that exceeds its quota frees this fraction of it ahead, so that most writes need no scan ...
pub const EVICT_AHEAD_DIVISOR: u64 = 1024;

/// ... but no more than this many keys, because larger groups are slower.
pub const EVICT_AHEAD_KEYS: usize = 32;

/// The memory of a key in a cache without its name and value, approximately.
pub const CACHED_KEY_BYTES: u64 = 300;

// Collections

/// The memory of an element without its size.
pub const HELD_BYTES: u64 = 80;

/// Up to this many values of a list are looked up one by one, which is faster than a scan.
pub const FEW_VALUES: u64 = 8;

/// The memory in which a scan sorts the long members of a sorted set that have the same score and start.
pub const TIED_BYTES: u64 = 16 << 20;

/// Removing more elements than this one by one is slower than starting again with those that stay.
pub const MANY_ELEMENTS: u64 = 1000;

/// The most fields of a JSON value in a namespace with large hashes.
pub const MANY_FIELDS: usize = 128;

/// A scan returns a collection up to this length at once, as Redis does.
pub const SHORT_SCAN: u64 = 128;

/// The bytes of a hash in a cursor. Some clients store cursors as floating point numbers.
pub const CURSOR_BYTES: usize = 6;

/// A random hash favours elements after wide gaps. So a sample chooses among this many from there on.
pub const SAMPLE_NEIGHBOURS: u64 = 16;

/// A sample scans a collection up to this length, which makes all elements equally likely.
pub const SHORT_SAMPLE: u64 = 128;

/// A series of steps on one collection ends after this much work. Its answers are then far below the limit of a reply.
pub const SERIES_WORK: u64 = 1 << 20;

/// A step with more elements joins no series. It would gain nothing, and do its work twice if it fails.
pub const SERIES_ELEMENTS: usize = 100;

/// How many pending items a claim considers for each one that it may take, as in Redis.
pub const CLAIM_ATTEMPTS: u64 = 10;

/// A collection up to this length and size is removed at once, because programs delete such keys constantly ...
pub const SHORT_COLLECTION: (u64, u64) = (32, 64 << 10);

/// ... unless the command has done this much work. It may delete a million keys.
pub const BUSY_WORK: u64 = 1 << 20;

/// The maximum number of elements that one part of a removal visits ...
pub const SHRINK_ELEMENTS: usize = 5000;

/// ... and the size at which it is complete.
pub const SHRINK_BYTES: u64 = 4 << 20;

/// A value up to this size stays one when its bits change. A longer one is split into blocks.
pub const SMALL_BITMAP: u64 = 4 << 10;

/// A bitmap up to this size is short: clients see it as a value. A higher limit on values raises this size.
pub const SHORT_BITMAP: u64 = 1 << 20;

/// The most bytes of a bitmap that one read returns.
pub const MAX_BITMAP_READ: u64 = 32 << 20;

// Histories

/// The size of the two records of a history's chunk in an engine, without their contents.
pub const CHUNK_OVERHEAD: u64 = 256;

/// A chunk takes no more changes at this size. A batch rewrites the last chunk, so it is small.
pub const CHUNK_BYTES: usize = 4 << 10;

/// From feature level 5 on, a busy history completes its chunks only at this size. They then need fewer records, and
/// their replaced entries are [large](LARGE_VALUE_BYTES), which keeps them out of the compactions of RocksDB.
pub const BUSY_CHUNK_BYTES: usize = 24 << 10;

/// A history is busy during this many milliseconds after the start of a chunk.
pub const BUSY_CHUNK_MS: u64 = 100;

/// A history needs a limit of this many busy chunks to have any, because a chunk is trimmed as a whole.
pub const MIN_BUSY_CHUNKS: u64 = 256;

/// A record of this size is large. A replaced one gets a chunk for itself, so RocksDB need not write it again.
pub const LARGE_VALUE_BYTES: usize = 16 << 10;

/// A chunk spans at most this fraction of the maximum age, because it is trimmed as a whole.
pub const CHUNKS_PER_AGE: u32 = 24;

/// A revision is large from this fraction of its history's limit on.
pub const LARGE_FRACTION: u64 = 16;

/// The memory of a change that waits for its history, without its key and entry.
pub const CHANGE_BYTES: u64 = 96;

/// The maximum size of an entry without its value.
pub const ENTRY_HEAD_BYTES: u64 = 64;

/// The room for histories in a log entry that names none.
pub const DEFAULT_ROOM: u64 = 32 << 20;

/// The total size that histories keep if space is short, and the minimum for a revision. Small mistakes are
/// most likely when an operator frees space in a hurry.
pub const RESERVED_HISTORY_BYTES: u64 = 256 << 10;

/// The maximum number of chunks that one trim removes.
pub const TRIM_CHUNKS: usize = 500;

/// The size after which a trim stops, from the feature level of large changes on. Their chunks are larger than others.
pub const TRIM_BYTES: u64 = 4 << 20;

/// The size of a record of a kept collection in an engine, without its element.
pub const KEPT_RECORD_BYTES: u64 = 64;

/// The maximum number of kept collections and Bloom filters that one log entry releases.
pub const RELEASED_PARTS: usize = 500;

// Large changes and undos

/// The maximum length and size of a newer collection that an undo merges. It copies the elements in one log entry.
pub const MAX_MERGED: (u64, u64) = (100_000, 8 << 20);

/// A merge adds this many elements as one step, which stays within [`MAX_WORK`].
pub const MERGE_STEP: usize = 10_000;

/// The overhead of a record in the piece of a delete.
pub const PIECE_RECORD_BYTES: usize = 32;

/// The size of a change in the piece of an undo, without its key and entry.
pub const PIECE_CHANGE_BYTES: u64 = 24;

/// The maximum work of planning an undo in `apply`. The leader makes longer plans on another thread.
pub const MAX_PLAN_WORK: u64 = 1 << 20;

/// The memory that an undo at feature level 1 takes for a key, without its name and value.
pub const LEVEL1_UNDO_KEY_BYTES: u64 = 512;

/// The shortest time that the owner of a key gets for its renewal after a large undo.
pub const MIN_REPRIEVE_MS: u64 = 1000;

/// The number of revisions that a history spares. The smallest one makes room for another.
pub const MAX_SPARED: usize = 16;

/// The number of revisions whose deleted collections a history spares: the newest, and the largest. It is low because
/// many programs rebuild a large collection regularly.
pub const MAX_SPARED_PARTS: usize = 2;

/// The number of deleted collections of one key that a history drops only by their age. Older ones go first.
pub const LATEST_VERSIONS: usize = 3;

/// Those collections, except for the newest one, take at most this fraction of the history's limit.
pub const VERSIONS_FRACTION: u64 = 4;

/// The chunk numbers that a large change reserves.
pub const RESERVED_CHUNKS: u64 = 1 << 32;

/// The size at which a chunk of a large change is complete. No batch adds to it later, so it can be larger than others.
pub const LARGE_CHUNK_BYTES: usize = 28 << 10;

/// The number of large changes whose outcomes are kept.
pub const KEPT_OUTCOMES: usize = 64;

// Replies that are kept for retries

/// The maximum size of the values that were read and are kept for a retry.
pub const MAX_KEPT_READS: u64 = 4096;

/// The size up to which a reply in a session is small.
pub const SMALL_SESSION_REPLY: usize = 48;

/// The size above which a reply in a session is large.
pub const LARGE_SESSION_REPLY: usize = 16 << 10;

/// The milliseconds that one table of replies to single commands covers.
pub const REPLY_TABLE_MS: u64 = 60_000;

/// The number of buckets in a table. At 5,000 commands per second, each gets 18 replies.
pub const REPLY_BUCKETS: u64 = 1 << 14;

/// The size at which a bucket is full. Each reply rewrites its bucket, and clients choose the ids.
pub const FULL_BUCKET: usize = 4096;

/// The maximum size of a reply in a bucket.
pub const SMALL_BUCKET_REPLY: usize = 256;

/// The estimated overhead of a bucket or of a large reply in the engine.
pub const REPLY_RECORD_BYTES: u64 = 128;

/// A large reply counts this many times, because few requests are enough to store many bytes.
pub const LARGE_REPLY_WEIGHT: u64 = 4;

/// The estimated overhead of a reply at feature level 0: two records and their keys.
pub const LEVEL0_REPLY_BYTES: u64 = 256;

/// How many such replies a single command removes, if they have expired.
pub const LEVEL0_REMOVED_REPLIES: usize = 4;

/// The milliseconds after which the replies to single commands have expired.
pub const SWEEP_DELAY: u64 = ONCE_RETENTION.as_millis() as u64 + 60_000;

/// A step of a sweep ends after this many records or bytes: a few milliseconds of work.
pub const SWEEP_RECORDS: u32 = 500;
pub const SWEEP_BYTES: usize = 256 << 10;

// Dates, schedules and scripts

/// Clock and date of a log entry are rounded, so their difference varies. That is not worth a write.
pub const DATE_JITTER_MS: u64 = 2;

/// The most gaps of the date that are stored. Older ones are merged, which only keeps a history for longer.
pub const MAX_DATE_GAPS: usize = 64;

/// The most jumps of the date that are stored. No time before them can be read.
pub const MAX_DATE_JUMPS: usize = 64;

/// How long the claim of a scheduled backup lasts without being renewed.
pub const BACKUP_CLAIM_TTL: Duration = Duration::from_secs(20);

/// A leader whose clock was this far ahead had a wrong clock, in milliseconds.
pub const WRONG_CLOCK_MS: u64 = 60 * 60 * 1000;

/// The storage overhead of a script.
pub const SCRIPT_OVERHEAD: u64 = 512;
