//! HyperLogLogs: count distinct elements in 12 KiB at most.
//!
//! A HyperLogLog is an ordinary value in the format of Redis, so both can exchange them with GET and SET.
//!
//! ```text
//! magic "HYLL", encoding u8, 3 bytes 0, cached count u64 (its highest bit: outdated), registers
//! dense:   6 bits for each register, lowest bits first
//! sparse:  00nnnnnn            n + 1 registers are 0
//!          01nnnnnn nnnnnnnn   n + 1 registers are 0
//!          1vvvvvnn            n + 1 registers are v + 1
//! ```
//!
//! # Invariants
//!
//! - Equal registers have equal bytes: sparse if that takes at most 3,000 bytes, else dense. The count is
//!   always marked as outdated. Other valid encodings can be read.
//! - Only [`HyperLogLog::count`] uses floating point, so all members store the same bytes.
//!
//! # Limits
//!
//! The standard error of a count is 0.81 %. The hash is public, so somebody who chooses the elements can
//! make a count wrong.

use std::fmt::{self, Debug, Formatter};

/// An element selects a register with this many bits of its hash.
const INDEX_BITS: u32 = 14;

const REGISTERS: usize = 1 << INDEX_BITS;

/// The greatest value of a register: one more than the number of the other bits.
const MAX_RANK: u8 = 51;

const MAGIC: &[u8; 4] = b"HYLL";
const HEADER: usize = 16;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
const OUTDATED: u8 = 0x80;

/// The size of the dense encoding.
const DENSE_BYTES: usize = HEADER + REGISTERS * 6 / 8;

/// The maximum size of the sparse encoding, as in Redis.
const MAX_SPARSE_BYTES: usize = 3000;

/// The greatest value of a register in the sparse encoding.
const MAX_SPARSE_RANK: u8 = 32;

/// The greatest number of registers with one value in a byte of the sparse encoding.
const MAX_RUN: usize = 4;

/// The seed of the hash in Redis.
const SEED: u64 = 0xadc8_3b19;

/// A set of elements that knows only its approximate size.
#[derive(Clone, PartialEq, Eq)]
pub struct HyperLogLog(Box<[u8; REGISTERS]>);

impl HyperLogLog {
    /// Creates an empty set.
    pub fn new() -> Self {
        Self(Box::new([0; REGISTERS]))
    }

    /// Adds an element.
    pub fn add(&mut self, element: &[u8]) {
        let hash = hash(element);
        let register = &mut self.0[(hash as usize) % REGISTERS];
        // The highest bit ends the search.
        let rest = hash >> INDEX_BITS | 1 << (MAX_RANK - 1);
        *register = (*register).max(rest.trailing_zeros() as u8 + 1);
    }

    /// Adds the elements of another set. Returns whether that changed anything.
    pub fn merge(&mut self, other: &Self) -> bool {
        let mut changed = false;
        for (register, other) in self.0.iter_mut().zip(&*other.0) {
            changed |= other > register;
            *register = (*register).max(*other);
        }
        changed
    }

    /// Returns the approximate number of elements, as Redis does (Ertl, "New cardinality estimation
    /// algorithms for HyperLogLog sketches", 2017).
    pub fn count(&self) -> u64 {
        const ALPHA: f64 = 0.721_347_520_444_481_7;
        const ALL: f64 = REGISTERS as f64;
        let mut with_rank = [0.0; MAX_RANK as usize + 1];
        for rank in &*self.0 {
            with_rank[usize::from(*rank)] += 1.0;
        }
        let [empty, ranks @ .., full] = with_rank;
        let sum = ranks
            .iter()
            .rfold(ALL * tau(1.0 - full / ALL), |sum, count| {
                (sum + count) * 0.5
            });
        (ALPHA * ALL * ALL / (sum + ALL * sigma(empty / ALL))).round() as u64
    }

    /// Reads a value. Returns `None` if it is not a HyperLogLog.
    pub fn parse(value: &[u8]) -> Option<Self> {
        let (header, content) = value.split_first_chunk::<HEADER>()?;
        if !header.starts_with(MAGIC) {
            return None;
        }
        match header[4] {
            DENSE if value.len() == DENSE_BYTES => Self::from_dense(content),
            SPARSE => Self::from_sparse(content),
            _ => None,
        }
    }

    fn from_dense(content: &[u8]) -> Option<Self> {
        let mut all = Self::new();
        let (groups, _) = all.0.as_chunks_mut::<4>();
        for (group, bytes) in groups.iter_mut().zip(content.as_chunks::<3>().0) {
            let [a, b, c] = *bytes;
            *group = [
                a & 63,
                (a >> 6 | b << 2) & 63,
                (b >> 4 | c << 4) & 63,
                c >> 2,
            ];
        }
        all.0.iter().all(|rank| *rank <= MAX_RANK).then_some(all)
    }

    fn from_sparse(mut content: &[u8]) -> Option<Self> {
        let mut all = Self::new();
        let mut at = 0;
        while let [first, rest @ ..] = content {
            content = rest;
            let (length, rank) = match first >> 6 {
                0 => (usize::from(first & 63), 0),
                1 => {
                    let (low, rest) = rest.split_first()?;
                    content = rest;
                    (usize::from(first & 63) << 8 | usize::from(*low), 0)
                }
                _ => (usize::from(first & 3), (first >> 2 & 31) + 1),
            };
            all.0.get_mut(at..=at + length)?.fill(rank);
            at += length + 1;
        }
        (at == REGISTERS).then_some(all)
    }

    /// Returns the value.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.to_sparse().unwrap_or_else(|| self.to_dense())
    }

    fn to_dense(&self) -> Vec<u8> {
        let mut value = header(DENSE, DENSE_BYTES);
        for [a, b, c, d] in self.0.as_chunks::<4>().0 {
            value.extend([a | b << 6, b >> 2 | c << 4, c >> 4 | d << 2]);
        }
        value
    }

    /// Returns `None` if the sparse encoding is too large.
    fn to_sparse(&self) -> Option<Vec<u8>> {
        let mut value = header(SPARSE, 64);
        for run in self.0.chunk_by(|one, next| one == next) {
            let rank = run[0];
            if rank > MAX_SPARSE_RANK || value.len() > MAX_SPARSE_BYTES {
                return None;
            }
            let last = run.len() - 1;
            match rank {
                0 if last < 64 => value.push(last as u8),
                0 => value.extend([1 << 6 | (last >> 8) as u8, last as u8]),
                rank => value.extend(run.chunks(MAX_RUN).map(|run| {
                    let last = (run.len() - 1) as u8;
                    1 << 7 | (rank - 1) << 2 | last
                })),
            }
        }
        (value.len() <= MAX_SPARSE_BYTES).then_some(value)
    }
}

impl Default for HyperLogLog {
    fn default() -> Self {
        Self::new()
    }
}

impl Debug for HyperLogLog {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "HyperLogLog({})", self.count())
    }
}

impl<E: AsRef<[u8]>> FromIterator<E> for HyperLogLog {
    fn from_iter<I: IntoIterator<Item = E>>(elements: I) -> Self {
        let mut all = Self::new();
        for element in elements {
            all.add(element.as_ref());
        }
        all
    }
}

fn header(encoding: u8, capacity: usize) -> Vec<u8> {
    let mut value = Vec::with_capacity(capacity);
    value.extend(MAGIC);
    value.push(encoding);
    value.resize(HEADER - 1, 0);
    value.push(OUTDATED);
    value
}

/// MurmurHash64A.
fn hash(element: &[u8]) -> u64 {
    const FACTOR: u64 = 0xc6a4_a793_5bd1_e995;
    let mixed = |value: u64| value ^ value >> 47;
    let mut hash = SEED ^ (element.len() as u64).wrapping_mul(FACTOR);
    let (words, rest) = element.as_chunks::<8>();
    for word in words {
        let word = mixed(u64::from_le_bytes(*word).wrapping_mul(FACTOR));
        hash = (hash ^ word.wrapping_mul(FACTOR)).wrapping_mul(FACTOR);
    }
    if !rest.is_empty() {
        let mut word = [0; 8];
        word[..rest.len()].copy_from_slice(rest);
        hash = (hash ^ u64::from_le_bytes(word)).wrapping_mul(FACTOR);
    }
    mixed(mixed(hash).wrapping_mul(FACTOR))
}

/// Corrects the estimate for empty registers.
fn sigma(mut x: f64) -> f64 {
    if x == 1.0 {
        return f64::INFINITY;
    }
    let (mut sum, mut factor) = (x, 1.0);
    loop {
        let before = sum;
        x *= x;
        sum += x * factor;
        factor += factor;
        if sum == before {
            return sum;
        }
    }
}

/// Corrects the estimate for registers that can grow no further.
fn tau(mut x: f64) -> f64 {
    if x == 0.0 || x == 1.0 {
        return 0.0;
    }
    let (mut sum, mut factor) = (1.0 - x, 1.0);
    loop {
        let before = sum;
        x = x.sqrt();
        factor *= 0.5;
        sum -= (1.0 - x) * (1.0 - x) * factor;
        if sum == before {
            return sum / 3.0;
        }
    }
}

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;
