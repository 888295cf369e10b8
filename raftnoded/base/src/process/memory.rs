//! How much memory the process may take, and how much of it is for data.
//!
//! The kernel ends a process that takes too much, without a warning. So data gets only a part of the
//! available memory by default. The rest is the headroom. [`Pools`] divides it among the purposes for which
//! clients can make a member take memory.
//!
//! | available | default of `--max-memory` | headroom | all pools |
//! | --- | --- | --- | --- |
//! | 512 MiB | 256 MiB | 256 MiB | 80 MiB |
//! | 4096 MiB | 3072 MiB | 1024 MiB | 536 MiB |

use std::{
    ffi::{c_int, c_long},
    fs,
    path::Path,
};

use rustix::{
    param::page_size,
    process::{Resource, getrlimit},
};

use super::{container, simulated};

/// The lowest `--max-memory`.
pub const MIN_LIMIT: u64 = 16 << 20;

/// The headroom of a small member. [`headroom()`] adapts it to the available memory, but the pools are never sized for
/// less.
const HEADROOM: u64 = 256 << 20;

/// The memory that one Redis connection at a time may take beyond [`Pools::buffers`], for a long pipeline or a large
/// reply.
pub const OVERDRAFT: usize = 66 << 20;

/// The part of [`HEADROOM`] that no pool gets: for the newest log entries, watches, stacks and the allocator. A full
/// member without clients maps about this much besides its data.
const OWN_USE: usize = 110 << 20;

/// Pools grow with the headroom up to this size. Larger ones would only make queues longer.
const MAX_HEADROOM: u64 = 2 << 30;

/// The steps in which the headroom grows while the data leaves memory unused.
const BORROW_STEP: u64 = 32 << 20;

/// The sizes of the pools that all clients of a member share, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pools {
    /// The buffers, sessions and results of Redis connections.
    pub buffers: usize,
    /// Large frames and bodies.
    pub uploads: usize,
    /// The results that transactions and listings of HTTP and Redis may have.
    pub results: usize,
    /// Large requests in progress.
    pub requests: usize,
    /// The outcomes of writes, until HTTP or Redis has them.
    pub outcomes: usize,
    /// Large replies, until the socket has them.
    pub replies: usize,
    /// Writes that wait for the log.
    pub writes: usize,
    /// Messages that wait for subscribers.
    pub messages: usize,
}

impl Pools {
    /// The pools of a member with 512 MiB.
    pub const SMALL: Self = Self::of(HEADROOM);

    /// Returns the pools of a member with this much available memory, and this `--max-memory`.
    ///
    /// A low limit does not enlarge them, because other programs may need the rest.
    pub fn new(available: u64, limit: u64) -> Self {
        Self::borrowing(available, limit, 0)
    }

    /// Returns the pools of such a member while its data leaves `unused` bytes of the limit free.
    ///
    /// They borrow up to half of these bytes. The other half lets the data grow while the pools shrink again.
    pub fn borrowing(available: u64, limit: u64, unused: u64) -> Self {
        let own = headroom_beside(available, limit).max(HEADROOM);

        // The pools get five eighths of any further headroom. So four fifths of the unused bytes give them one half.
        let lendable = unused / 5 * 4;
        // Round down to whole steps, so that the pools do not change with each write.
        let borrowed = lendable / BORROW_STEP * BORROW_STEP;

        Self::of(own.saturating_add(borrowed).min(MAX_HEADROOM))
    }

    /// Divides a headroom, which must be at least [`HEADROOM`].
    ///
    /// The pools have 20 units together. A unit grows by 1/32 of the further headroom, so the pools get up to five
    /// eighths of that. [`Pools::borrowing`] relies on this share, so a new pool must take its units from the others.
    const fn of(headroom: u64) -> Self {
        let further = headroom - HEADROOM;
        let unit = (4 << 20) + (further / 32) as usize;

        Self {
            buffers: 4 * unit,
            uploads: unit,
            results: 2 * unit,
            requests: 3 * unit,
            outcomes: 2 * unit,
            replies: 4 * unit,
            // This pool stops at 32 MiB, because a longer queue would only add latency.
            writes: if unit < 16 << 20 { 2 * unit } else { 32 << 20 },
            messages: 2 * unit,
        }
    }

    /// Returns the memory for messages of up to `max_value_bytes`.
    ///
    /// A message cannot wait for memory. So the result exceeds the pool if that is needed to fit three of the largest,
    /// or a transaction that is full of messages.
    pub fn for_messages(&self, max_value_bytes: usize) -> usize {
        self.messages.max(3 * max_value_bytes)
    }

    /// Returns the most memory that clients can take with these pools.
    pub const fn peak(&self) -> usize {
        self.total() + OVERDRAFT
    }

    const fn total(&self) -> usize {
        let Self {
            buffers,
            uploads,
            results,
            requests,
            outcomes,
            replies,
            writes,
            messages,
        } = *self;
        buffers + uploads + results + requests + outcomes + replies + writes + messages
    }
}

// The pools must fit into the smallest and the largest headroom. They grow more slowly than the headroom, so they also
// fit into each one between these two.
const _: () = assert!(Pools::SMALL.peak() + OWN_USE <= HEADROOM as usize);
const _: () = assert!(Pools::of(MAX_HEADROOM).peak() + OWN_USE <= MAX_HEADROOM as usize);

/// Returns the lowest limit of the machine, the container and the process, in bytes.
pub fn available() -> u64 {
    if let Some(machine) = simulated::machine() {
        return machine.available_memory;
    }

    let system = rustix::system::sysinfo();
    #[allow(clippy::useless_conversion)] // It has 32 bits on some targets.
    let machine = u64::from(system.totalram).saturating_mul(system.mem_unit.into());

    let process = [Resource::Data, Resource::As].map(|resource| getrlimit(resource).current);
    let group = container::memory_limit(Path::new("/"));
    let limits = process.into_iter().flatten().chain(group);
    limits.fold(machine, u64::min)
}

/// Returns the memory that is not for data by default: [`HEADROOM`], but between a quarter and a half of all.
fn headroom(available: u64) -> u64 {
    HEADROOM.clamp(available / 4, available / 2)
}

/// Returns the headroom beside data of up to `limit` bytes. A high limit reduces it, but a low one does not add to it.
fn headroom_beside(available: u64, limit: u64) -> u64 {
    headroom(available).min(available.saturating_sub(limit))
}

/// Returns the factor by which a member can afford larger transactions and scripts, with this much available memory
/// and this `--max-memory`.
///
/// Each step needs another [`HEADROOM`], and another 512 MiB of the limit. The result may be 0, so callers clamp it.
pub fn factor(available: u64, limit: u64) -> u64 {
    let by_headroom = headroom_beside(available, limit) / HEADROOM;
    // The limit counts, too: the data may exceed it by an eighth, and the largest write must fit into that eighth.
    let by_limit = limit / (512 << 20);
    by_headroom.min(by_limit)
}

/// Returns the default of `--max-memory` for this much available memory.
pub fn default_limit(available: u64) -> u64 {
    let for_data = available - headroom(available);
    // Round down to whole mebibytes, which are easier to read.
    let rounded = (for_data >> 20) << 20;
    rounded.max(MIN_LIMIT)
}

/// Lets the allocators take and return memory in small steps, above all if the process has a limit. Call it before
/// anything else.
///
/// `ulimit -v` and `ulimit -d` count memory that was mapped but never used. By default, mimalloc would take 128 MiB to
/// 1 GiB at once, and leave nothing for RocksDB and for stacks. Both mimalloc and glibc would also keep each large
/// block that was freed.
#[allow(unsafe_code)]
pub fn fit_allocator() {
    // The crate `mimalloc` links `mi_option_set`, but does not export it. So declare it here.
    use mimalloc as _;
    unsafe extern "C" {
        // These are safe to call, because they only store a number.
        safe fn mi_option_set(option: c_int, value: c_long);
        #[cfg(target_env = "gnu")]
        safe fn mallopt(parameter: c_int, value: c_int) -> c_int;
    }

    // The numbers of the options in mimalloc's `mi_option_e`.
    const ARENA_EAGER_COMMIT: c_int = 4;
    const ARENA_RESERVE_KIB: c_int = 23;
    const PAGE_COMMIT_ON_DEMAND: c_int = 40;
    const ARENA_MAX_OBJECT_KIB: c_int = 45;

    // Tune glibc, with or without a limit. Only RocksDB allocates much from it. By default, glibc would keep old
    // memtables and cache blocks in an arena for each thread.
    #[cfg(target_env = "gnu")]
    {
        const M_TRIM_THRESHOLD: c_int = -1;
        const M_MMAP_THRESHOLD: c_int = -3;
        const M_ARENA_MAX: c_int = -8;
        mallopt(M_MMAP_THRESHOLD, 256 << 10);
        mallopt(M_ARENA_MAX, 1);
        // Keep some free memory. Otherwise each write batch returns its pages to the kernel, and the next one faults
        // them in again.
        mallopt(M_TRIM_THRESHOLD, 2 << 20);
    }

    // Tune mimalloc only if the process has a limit.
    let is_limited = |resource| getrlimit(resource).current.is_some();
    let has_address_limit = is_limited(Resource::As);
    if !has_address_limit && !is_limited(Resource::Data) {
        return;
    }

    // Only `ulimit -v` counts addresses that are merely reserved.
    if has_address_limit {
        mi_option_set(ARENA_RESERVE_KIB, 32 << 10);
    }
    mi_option_set(ARENA_EAGER_COMMIT, 0);
    // Commit a page as it fills. Each thread has a page of up to 4 MiB for each size of buffer, and the limit would
    // count all of it.
    mi_option_set(PAGE_COMMIT_ON_DEMAND, 1);
    mi_option_set(ARENA_MAX_OBJECT_KIB, 6 << 10);
}

/// Returns the resident memory of this process, without files that the kernel can evict.
pub fn resident() -> Option<u64> {
    if let Some(machine) = simulated::machine() {
        return Some(machine.resident_memory);
    }

    let sizes = sizes()?;
    Some(sizes.resident.saturating_sub(sizes.shared))
}

/// Returns the memory that the process may map before it reaches 90 % of `ulimit -d` or `ulimit -v`.
///
/// These limits count pages that are not resident, which may be 100 MiB. An allocation beyond them ends the process.
pub fn mappable() -> u64 {
    let addresses = left_below(Resource::As, |sizes| sizes.mapped);
    let data = left_below(Resource::Data, |sizes| sizes.data);
    addresses.unwrap_or(u64::MAX).min(data.unwrap_or(u64::MAX))
}

/// Returns the bytes until the size that a limit `counts` reaches 90 % of the limit. Returns `None` if there is no
/// limit, or the size is unknown.
fn left_below(resource: Resource, counts: fn(Sizes) -> u64) -> Option<u64> {
    let limit = getrlimit(resource).current? / 10 * 9;
    Some(limit.saturating_sub(counts(sizes()?)))
}

/// The memory of this process, in bytes.
struct Sizes {
    /// All mappings.
    mapped: u64,
    resident: u64,
    /// The resident memory that belongs to files, or is shared.
    shared: u64,
    /// The data and the stack.
    data: u64,
}

/// Reads the sizes from `/proc/self/statm`, which is one line with numbers of pages.
fn sizes() -> Option<Sizes> {
    let text = fs::read_to_string("/proc/self/statm").ok()?;
    let pages = text
        .split_whitespace()
        .map_while(|field| field.parse::<u64>().ok());
    let bytes: Vec<u64> = pages.map(|count| count * page_size() as u64).collect();

    let [mapped, resident, shared, _code, _unused, data] = *bytes.first_chunk::<6>()?;
    Some(Sizes {
        mapped,
        resident,
        shared,
        data,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pools_follow_the_headroom() {
        for (available, limit, total) in [
            (100, 50, 80),
            (512, 256, 80),
            (512, 16, 80),
            (4096, 3072, 536),
            (4096, 3584, 240),
            (4096, 9000, 80),
            (1 << 20, 16, 1112),
        ] {
            let pools = Pools::new(available << 20, limit << 20);
            assert_eq!(pools.total() >> 20, total, "{limit} of {available} MiB");
        }
    }

    #[test]
    fn the_pools_borrow_at_most_half_of_the_unused_memory() {
        let total = |unused: u64| Pools::borrowing(1 << 30, 768 << 20, unused << 20).total() >> 20;
        // The pool of writes stops growing at 32 MiB.
        assert_eq!([0, 39, 256, 768].map(total), [80, 80, 200, 446]);
        assert!((0..9000).all(|unused| total(unused) <= 80 + unused as usize / 2));
    }

    #[test]
    fn the_scale_needs_both_headroom_and_room_for_data() {
        let of = |available: u64, limit: u64| factor(available << 20, limit << 20).clamp(1, 4);
        assert_eq!(
            [
                of(1024, 768),
                of(2048, 1536),
                of(4096, 3072),
                of(1 << 20, 1 << 19)
            ],
            [1, 2, 4, 4]
        );
        assert_eq!([of(1 << 20, 16), of(4096, 4000)], [1, 1]);
    }

    #[test]
    fn the_default_leaves_headroom() {
        let limits = [8, 300, 512, 800, 4096].map(|available| default_limit(available << 20) >> 20);
        assert_eq!(limits, [16, 150, 256, 544, 3072]);
        assert!((1..available()).contains(&resident().unwrap()));
    }
}
