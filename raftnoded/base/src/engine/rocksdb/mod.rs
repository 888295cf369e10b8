//! An engine on RocksDB, for state larger than memory. Only this folder uses the crate.
//!
//! # Writes and reads
//!
//! A write updates the cache of [`recent`] records, and goes into the [`buffer`]. Another thread later drains the buffer
//! into RocksDB, and stores large values in the files of [`values`]. A lookup asks these in order, until one has the answer:
//!
//! ```text
//! recent records -> buffer -> filter of all keys -> RocksDB -> file of values
//! ```
//!
//! The *filter of all keys* is the Bloom filter in [`presence`]. It ends most lookups of absent keys.
//!
//! # Files
//!
//! ```text
//! CURRENT      the name of the current directory, one line
//! db-N/        a RocksDB database, and its files of large `values`
//! ```
//!
//! [`Engine::replace`] loads the new content into `db-N+1` and syncs it. Then it replaces `CURRENT`
//! atomically. The next open deletes what a crash left.
//!
//! # Durability
//!
//! RocksDB's write-ahead log is off, because the Raft log has everything. Whole batches move
//! from the [`buffer`] into one memtable, and memtables are flushed in order. So a crash leaves everything
//! up to some batch and nothing after it. [`Engine::persist`] drains the buffer, flushes the memtables and waits.
//!
//! # Errors
//!
//! By default, RocksDB retries a failed flush forever, while acknowledged writes fill the memory.
//! Here it does not retry, and an error in the background fails the next write. After a failed
//! write, the engine rejects all others.
//!
//! A full disk is the exception. After a flush that finds no space, writes fail with [`EngineError::Full`], and RocksDB
//! checks every 5 s whether a memtable fits again. A compaction or an exceeded quota needs more help, see [`resume`].
//!
//! # Disk space
//!
//! Memtables, tables and levels shrink with a small disk. So a compaction needs about as much room as the default
//! reserve has.
//!
//! # Memory
//!
//! The limits do not depend on the size of the data: the buffer, `MEMTABLES` memtables of `MEMTABLE_BYTES`,
//! a block cache of `CACHE_BYTES` that includes index and filter blocks, `RECENT_BYTES` of [`recent`] records, the
//! filter of all keys, and the open tables. Memtables and caches shrink if they would take more than a quarter of `--max-memory`.
//!
//! A shard of the cache keeps no block that is larger than itself, and each lookup would read that block from
//! disk. A large value shares its block with the small records before it, so there are few shards. Indexes and
//! filters grow with their table, so they are stored in partitions of `METADATA_BYTES`.

mod buffer;
mod check;
mod directory;
mod handle;
mod manifest;
mod presence;
mod recent;
mod replacement;
mod resume;
mod rewrite;
mod salvage;
mod values;
mod view;
mod worker;

use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use ::rocksdb as rdb;
use parking_lot::{Mutex, RwLock};

use super::{
    Aborted, Draft, Engine, EngineError, Numbered, Prefetched, Reader, Record, ReplaceError,
    Rewrite, Scan, Slice, View, Writes,
};
use crate::process::{disk::Capacity, open_files::Files};
use directory::Directory;
use handle::Handle;
use replacement::Replacement;
use rewrite::{Compactor, Goal};
pub use values::Gate;
use values::index::PLACEHOLDER;
use view::{Pinned, Usage};
use worker::Worker;

/// The most memtables: one is written to, the other is being flushed.
const MEMTABLES: i32 = 2;
/// The size of the buffer, and so the usual size of a memtable.
const MEMTABLE_BYTES: usize = 32 << 20;
const CACHE_BYTES: usize = 48 << 20;
/// The cache has four shards.
const CACHE_SHARD_BITS: i32 = 2;
const RECENT_BYTES: usize = 64 << 20;
/// The size of the filter of all keys. It lets 2 % of the absent keys pass if there are ten million.
const PRESENCE_BYTES: usize = 16 << 20;
/// The size of a block. Scans and compactions have a cost for each block, and a lookup reads a whole one.
const BLOCK_BYTES: usize = 8 << 10;
/// The size of a partition of an index or filter.
const METADATA_BYTES: usize = 4 << 10;
/// Bloom filter bits per key. With 10, about 1 % of the lookups of absent keys read a block.
const BLOOM_BITS: f64 = 10.0;
/// The part of a memtable for its Bloom filter. It speeds up the lookup of absent keys, which every
/// new key needs.
const MEMTABLE_BLOOM: f64 = 0.05;
/// The number of level 0 tables that starts a compaction. More would copy less, but each adds to the time of a read.
const LEVEL_0_TABLES: i32 = 12;
/// The size of level 1. A merge from level 0 rewrites all of it, and starts when level 0 is as large.
const LEVEL_1_BYTES: u64 = 512 << 20;
/// The size of a table. A sync of the Raft log may wait while one is synced or deleted.
const TABLE_BYTES: u64 = 16 << 20;
/// The size of a compaction below level 0, in tables.
const COMPACTION_TABLES: u64 = 16;

/// The engine. It owns the directory and the threads, and passes most calls to the current [`Handle`].
pub struct RocksDb {
    directory: Directory,
    /// The block cache. The current database shares it with its replacement.
    cache: rdb::Cache,
    sizes: Sizes,
    limits: values::Limits,
    /// Moves the buffer into RocksDB.
    drainer: Worker,
    /// Builds the filter of all keys.
    filterer: Worker,
    /// Frees the value files of a store that has few writes.
    cleaner: Worker,
    /// The database that gets the writes and new views.
    current: RwLock<Arc<Handle>>,
    /// Locked during every change, so that no write goes to a database while it is replaced.
    writer: Arc<Mutex<()>>,
    /// The `N` of the next directory.
    next_generation: AtomicU64,
    /// Whether a change has failed permanently. No other may follow.
    stopped: AtomicBool,
}

/// The sizes that depend on the memory and the disk of the member, in bytes.
#[derive(Clone, Copy)]
struct Sizes {
    /// One memtable, and also the buffer.
    memtable: usize,
    /// The block cache of RocksDB.
    cache: usize,
    /// The cache of recent records.
    recent: usize,
    /// The filter of all keys.
    presence: usize,
    /// One table, and also one file of values.
    table: u64,
    level_1: u64,
    /// The most that replaced values may take in the files of values.
    waste: u64,
}

impl Sizes {
    /// The sizes with ample memory and disk space.
    const FULL: Self = Self {
        memtable: MEMTABLE_BYTES,
        cache: CACHE_BYTES,
        recent: RECENT_BYTES,
        presence: PRESENCE_BYTES,
        table: TABLE_BYTES,
        level_1: LEVEL_1_BYTES,
        waste: u64::MAX,
    };

    /// Returns the sizes for a member with this much memory, and a disk of this capacity.
    fn within(memory: u64, disk: Capacity) -> Self {
        // Shrink all parts by the same factor, so that together they take at most a quarter of the memory.
        let wanted = Self::FULL.total();
        let allowed = wanted.min(memory / 4);
        let shrink = |size: usize| (size as u64 * allowed / wanted) as usize;

        // A small disk limits level 1. Memtables and tables must then stay a fraction of that level.
        let level_1 = disk.file(LEVEL_1_BYTES);
        Self {
            memtable: shrink(MEMTABLE_BYTES).min(level_1 as usize / 2),
            cache: shrink(CACHE_BYTES),
            recent: shrink(RECENT_BYTES),
            presence: shrink(PRESENCE_BYTES),
            table: TABLE_BYTES.min(level_1 / 4),
            level_1,
            // Only the size of the disk limits the waste.
            waste: disk.spare(u64::MAX),
        }
    }

    fn value_limits(self, gate: Gate) -> values::Limits {
        values::Limits {
            gate,
            file_bytes: self.table,
            waste_bytes: self.waste,
            open_files: Files::of_process().values,
        }
    }

    /// Returns the memory of all memtables, buffers and caches.
    fn total(self) -> u64 {
        // The buffer, and its copy during a drain.
        let buffer = 2 * self.memtable;
        let caches = self.cache + self.recent + self.presence;
        (MEMTABLES as usize * self.memtable + buffer + caches) as u64
    }
}

impl RocksDb {
    /// Opens the engine without limits.
    pub fn open(path: &Path) -> Result<Self, EngineError> {
        Self::open_within(path, u64::MAX, |_| true)
    }

    /// Opens the engine in a directory, or creates it. No other process may use the directory.
    ///
    /// `memory` is that of the whole member. `gate` says whether the stored state allows files of values yet.
    pub fn open_within(path: &Path, memory: u64, gate: Gate) -> Result<Self, EngineError> {
        let directory = Directory::open(path)?;
        let sizes = Sizes::within(memory, Capacity::of(path));
        let limits = sizes.value_limits(gate);

        // Delete the other databases, which a replacement or a crash has left.
        let generation = directory.current()?;
        directory.remove_all_but(generation)?;

        // Check the manifest before the open, which deletes the tables that the manifest does not name.
        let cache = block_cache(sizes.cache);
        let database = directory.database(generation);
        let options = options(&cache, sizes)?;
        manifest::check_end(&database, &options, limits)?;
        let handle = Handle::open(&options, database, sizes, limits)?;
        directory.sync()?;

        let start = |name, work| {
            Worker::start(name, work).map_err(directory::failed("start a thread for", path))
        };
        Ok(Self {
            drainer: start("rocksdb:drain", Handle::drain_early)?,
            filterer: start("rocksdb:filter", Handle::review_presence)?,
            cleaner: start("rocksdb:clean", Handle::free_waste)?,
            directory,
            cache,
            sizes,
            limits,
            current: RwLock::new(Arc::new(handle)),
            writer: Arc::default(),
            next_generation: AtomicU64::new(generation + 1),
            stopped: AtomicBool::new(false),
        })
    }

    fn handle(&self) -> Arc<Handle> {
        self.current.read().clone()
    }

    /// Fails if the engine has stopped after an error.
    fn check_running(&self) -> Result<(), EngineError> {
        if self.stopped.load(Ordering::Acquire) {
            return Err(EngineError::Stopped { engine: "rocksdb" });
        }
        Ok(())
    }

    /// Stops the engine after a failed change, because the state on disk is unknown. A full disk is the exception: the
    /// content is unchanged, and the call can be repeated.
    fn stop_on_error<T>(&self, result: Result<T, EngineError>) -> Result<T, EngineError> {
        if !matches!(result, Ok(_) | Err(EngineError::Full { .. })) {
            self.stopped.store(true, Ordering::Release);
        }
        result
    }
}

impl Drop for RocksDb {
    fn drop(&mut self) {
        self.handle().close();
    }
}

impl Reader for RocksDb {
    fn get(&self, key: &[u8]) -> Result<Option<Slice>, EngineError> {
        let handle = self.handle();
        let read = || {
            // The buffer comes first, because its writes are newer than those in RocksDB.
            if let Some(written) = handle.buffer.read().get(key) {
                return Ok(written);
            }

            match handle.look_up(key, handle.presence.epoch(), rdb::ReadOptions::default)? {
                // A large value takes several reads, so it needs a view.
                Some(stored) if *stored == *PLACEHOLDER => {
                    Pinned::new(Arc::clone(&handle), Usage::Bulk).get(key)
                }
                stored => Ok(stored),
            }
        };

        // The cache calls `read` only if it lacks the record.
        handle.recent.get(key, handle.recent.version(), read)
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, reverse: bool) -> Scan<'_> {
        let view = Pinned::new(self.handle(), Usage::Ordinary);
        Arc::new(view).into_scan(start, end, reverse)
    }

    fn is_vacant(&self, first: &[u8], last: &[u8]) -> bool {
        Pinned::new(self.handle(), Usage::Ordinary).is_vacant(first, last)
    }

    fn prefetch(&self, keys: &mut Numbered<'_>, found: &mut Prefetched<'_>) {
        let recent = &self.handle().recent;
        recent.prefetch(keys, recent.version(), found);
    }
}

impl Engine for RocksDb {
    fn name(&self) -> &'static str {
        "rocksdb"
    }

    fn write(&self, writes: Writes) -> Result<(), EngineError> {
        let _writer = self.writer.lock();
        self.check_running()?;

        let (handle, limit) = (self.handle(), self.sizes.memtable);
        self.stop_on_error(handle.store(&writes, limit))?;

        // Leave the slow work to other threads, so that no client waits for it.
        if handle.buffer.read().needs_drain(limit) {
            self.drainer.request(&handle);
        }
        if handle.presence.needs_review() {
            self.filterer.request(&handle);
        }
        Ok(())
    }

    fn snapshot(&self) -> View {
        Arc::new(Pinned::new(self.handle(), Usage::Ordinary))
    }

    fn bulk_snapshot(&self) -> View {
        Arc::new(Pinned::new(self.handle(), Usage::Bulk))
    }

    fn quick_snapshot(&self) -> View {
        Arc::new(Pinned::new(self.handle(), Usage::Quick))
    }

    fn persist(&self) -> Result<(), EngineError> {
        self.check_running()?;
        self.stop_on_error(self.handle().persist())
    }

    fn replace(
        &self,
        records: &mut dyn Iterator<Item = Result<Record, Aborted>>,
    ) -> Result<(), ReplaceError> {
        let mut replacement = Replacement::new(self);
        replacement.load(records)?;
        Ok(replacement.commit()?)
    }

    fn draft(self: Arc<Self>) -> Option<Box<dyn Draft>> {
        Some(Box::new(Replacement::new(self)))
    }

    fn table_bytes(&self) -> u64 {
        let handle = self.handle();
        handle.number(rdb::properties::LIVE_SST_FILES_SIZE) + handle.values.current().live_bytes()
    }

    fn rewrite(&self) -> Option<Box<dyn Rewrite>> {
        let directory = self.directory.clone();
        let compactor = Compactor::new(self.handle(), directory, Goal::Erase);
        Some(Box::new(compactor))
    }

    fn compact(&self) -> Option<Box<dyn Rewrite>> {
        let directory = self.directory.clone();
        let compactor = Compactor::new(self.handle(), directory, Goal::Shrink);
        Some(Box::new(compactor))
    }

    fn resume(&self) -> bool {
        self.handle().resume()
    }

    fn delete_unused_files(&self) {
        self.handle().values.retired.tidy();
    }

    fn free_waste(&self) {
        self.cleaner.request(&self.handle());
    }

    fn persist_bytes(&self) -> u64 {
        let handle = self.handle();
        let buffered = handle.buffer.read().bytes() as u64;
        buffered + handle.number(rdb::properties::CUR_SIZE_ALL_MEM_TABLES)
    }

    fn compaction_bytes(&self) -> u64 {
        let handle = self.handle();

        // The largest compaction is either the merge of level 0, or one below it. None writes more than all tables have.
        let lower_compaction = COMPACTION_TABLES * self.sizes.table;
        let largest = handle.level_0_merge_bytes().max(lower_compaction);
        let all_tables = handle.number(rdb::properties::TOTAL_SST_FILES_SIZE);
        let needed = largest.min(all_tables);

        // A compaction in progress has taken a part of its room already: the files that RocksDB does not count yet.
        let taken = directory::table_bytes(handle.path()).saturating_sub(all_tables);

        // Emptying a wasteful file of values needs room, too, because its live values are copied first.
        needed.saturating_sub(taken) + handle.values.evacuation_bytes()
    }

    fn memory_bytes(&self) -> u64 {
        self.sizes.total()
    }

    fn verify(&self) -> Result<(), EngineError> {
        check::verify(self)
    }

    fn renew(&self) -> Result<(), EngineError> {
        check::renew(self)
    }

    fn damage(&self) -> Option<String> {
        self.handle().damage()
    }

    fn may_block(&self) -> bool {
        true
    }

    fn disk_bytes(&self) -> u64 {
        self.directory.bytes()
    }
}

fn block_cache(bytes: usize) -> rdb::Cache {
    let mut options = rdb::LruCacheOptions::default();
    options.set_capacity(bytes);
    options.set_num_shard_bits(CACHE_SHARD_BITS);
    rdb::Cache::new_lru_cache_opts(&options)
}

/// Returns the options of a database.
fn options(cache: &rdb::Cache, sizes: Sizes) -> Result<rdb::Options, EngineError> {
    // The crate has no setters for these options, so RocksDB parses them.
    let without_setters = concat!(
        // Do not retry after an error in the background.
        "max_bgerror_resume_count=0;",
        // Split tables by the first byte of their keys, so a compaction of one kind of record rewrites no other kind.
        "sst_partitioner_factory={id=SstPartitionerFixedPrefixFactory;length=1}",
    );
    let mut options = rdb::Options::default()
        .get_options_from_string(without_setters)
        .map_err(|error| handle::fault("set its options", error))?;
    options.create_if_missing(true);

    configure_memtables(&mut options, sizes);
    configure_compactions(&mut options, sizes);
    configure_files(&mut options, sizes);
    options.set_block_based_table_factory(&table_options(cache));
    Ok(options)
}

fn configure_memtables(options: &mut rdb::Options, sizes: Sizes) {
    // A memtable is as large as the buffer, but a drain starts when the buffer is three quarters full. So it takes two
    // drains to fill a memtable. The flush that the Raft log asks for usually comes first, and all tables have about the
    // size of that flush.
    options.set_write_buffer_size(sizes.memtable);
    options.set_max_write_buffer_number(MEMTABLES);
    options.set_allow_concurrent_memtable_write(false);

    // Give each memtable a Bloom filter of its whole keys.
    options.set_memtable_prefix_bloom_ratio(MEMTABLE_BLOOM);
    options.set_memtable_whole_key_filtering(true);
}

fn configure_compactions(options: &mut rdb::Options, sizes: Sizes) {
    // These sizes bound the disk space that a compaction needs. `compaction_bytes` must agree with them.
    options.set_level_zero_file_num_compaction_trigger(LEVEL_0_TABLES);
    options.set_max_bytes_for_level_base(sizes.level_1);
    options.set_level_compaction_dynamic_level_bytes(true);
    options.set_target_file_size_base(sizes.table);
    options.set_max_compaction_bytes(COMPACTION_TABLES * sizes.table);

    // Run one flush and one compaction at a time, and write their tables back in small steps.
    options.set_max_background_jobs(2);
    options.set_bytes_per_sync(1 << 20);

    // Use LZ4 for all levels. Zstandard for the last one would take a quarter of the CPU time of a busy member.
    options.set_compression_type(rdb::DBCompressionType::Lz4);

    // A queue deletes at one end, and scans from that end would read all its tombstones. So a table is compacted at
    // once if it has a long run of records that are nearly all tombstones, or if half of all its records are.
    //
    // Keep that run long and dense. A full history deletes its oldest chunks all the time, so with lower thresholds,
    // each flush would start a compaction.
    let (run_length, tombstones_in_run, share_of_table) = (4608, 4096, 0.5);
    options.add_compact_on_deletion_collector_factory(
        run_length,
        tombstones_in_run,
        share_of_table,
    );
}

fn configure_files(options: &mut rdb::Options, sizes: Sizes) {
    let open_files = i32::try_from(Files::of_process().tables).unwrap_or(i32::MAX);
    options.set_max_open_files(open_files);

    // Open the tables on one thread. The stacks of the default 16 threads take 128 MiB of `ulimit -d`, and RocksDB aborts
    // if it cannot start one.
    options.set_max_file_opening_threads(1);

    // Delete old tables in the background. Otherwise the scan that last used one deletes it, which may delay `apply`.
    options.set_avoid_unnecessary_blocking_io(true);

    // Let the manifest and the diagnostic log shrink with the tables, so that they fit on a small disk.
    options.set_max_manifest_file_size(sizes.table as usize);
    options.set_manifest_preallocation_size(sizes.table as usize / 4);
    options.set_max_log_file_size(sizes.table as usize / 4);
    options.set_keep_log_file_num(3);

    // Log only warnings and errors, and no periodic statistics.
    options.set_log_level(rdb::LogLevel::Warn);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
}

/// Returns the format of the tables, and how they use the block cache.
fn table_options(cache: &rdb::Cache) -> rdb::BlockBasedOptions {
    let mut tables = rdb::BlockBasedOptions::default();
    tables.set_block_cache(cache);
    tables.set_block_size(BLOCK_BYTES);
    tables.set_bloom_filter(BLOOM_BITS, false);
    tables.set_optimize_filters_for_memory(true);

    // Split indexes and filters into partitions, so that each fits into a shard of the cache.
    tables.set_index_type(rdb::BlockBasedIndexType::TwoLevelIndexSearch);
    tables.set_partition_filters(true);
    tables.set_metadata_block_size(METADATA_BYTES);

    // Keep them in the cache, so that their memory does not grow with the data. Pin those that most lookups need.
    tables.set_cache_index_and_filter_blocks(true);
    tables.set_cache_index_and_filter_blocks_with_high_priority(true);
    tables.set_pin_l0_filter_and_index_blocks_in_cache(true);
    tables.set_pin_top_level_index_and_filter(true);
    tables
}

#[cfg(test)]
mod tests;
