//! The shape of Bloom filters. The cluster stores their bits in blocks, so adding an item writes 1 KiB.
//!
//! A filter has one or more layers. When the last layer is full, it gets another one, with more capacity
//! and half the error rate. So the errors of all layers add up to less than the promised rate.
//!
//! A member computes sizes when it applies a command, so only the functions for clients use floating point.

use serde::{Deserialize, Serialize};

use crate::{error::Error, types::BLOOM_BLOCK_BYTES};

/// The maximum size of a filter.
pub const MAX_BLOOM_BYTES: u64 = 256 << 20;

/// The maximum number of layers.
const MAX_LAYERS: usize = 32;

/// The maximum number of bits for an item in the first layer, and in any layer.
const MAX_FIRST_BITS: u8 = 24;
const MAX_BITS: u8 = 30;

/// Which items were added: it may also confirm others, but never denies an item that it has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BloomFilter {
    /// The key of the hash. It is random, so nobody can choose items that collide.
    pub hash_key: (u64, u64),
    /// How many times larger each further layer is than the one before; 0 if the filter does not grow.
    pub expansion: u32,
    /// The layers, oldest first: at least one.
    pub layers: Vec<BloomLayer>,
}

/// A part of a [`BloomFilter`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BloomLayer {
    /// The size in blocks.
    pub blocks: u32,
    /// The number of bits for an item. They are all in one block.
    pub bits: u8,
    /// The number of items that the layer takes.
    pub capacity: u64,
    /// The number of items that it has.
    pub items: u64,
}

impl BloomLayer {
    /// Returns `None` if the layer would exceed [`MAX_BLOOM_BYTES`].
    fn new(capacity: u64, bits: u8) -> Option<Self> {
        // 1.5 bits for each bit that an item sets keep half of the bits 0.
        let total = capacity.checked_mul(3 * u64::from(bits))?;
        let blocks = total.div_ceil(2 * 8 * BLOOM_BLOCK_BYTES as u64);
        let fits = blocks <= MAX_BLOOM_BYTES / BLOOM_BLOCK_BYTES as u64;
        fits.then_some(Self {
            blocks: u32::try_from(blocks).ok()?,
            bits,
            capacity,
            items: 0,
        })
    }
}

impl BloomFilter {
    /// Creates an empty filter for `capacity` items that confirms at most the share `error_rate` of other
    /// items. When it is full, it grows by `expansion`, or takes no more items if that is 0.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the capacity is 0, or the error rate is not between 0 and 1. [`Error::TooLarge`] if the
    /// filter would exceed [`MAX_BLOOM_BYTES`].
    pub fn new(capacity: u64, error_rate: f64, expansion: u32) -> Result<Self, Error> {
        let invalid = |message: String| Error::Invalid { message };
        if !(error_rate > 0.0 && error_rate < 1.0) {
            return Err(invalid("the error rate is not between 0 and 1".to_owned()));
        }
        if capacity == 0 {
            return Err(invalid("the capacity is 0".to_owned()));
        }
        // One more for a filter that grows: the further layers get the other half of the errors.
        let bits = (-error_rate.log2())
            .ceil()
            .clamp(1.0, f64::from(MAX_FIRST_BITS)) as u8;
        let layer = BloomLayer::new(capacity, bits + u8::from(expansion > 0));
        let layer = layer.ok_or_else(|| {
            let limit = MAX_BLOOM_BYTES >> 20;
            Error::over_limit(format!(
                "a Bloom filter has at most {limit} MiB; reduce the capacity"
            ))
        })?;
        Ok(Self {
            hash_key: rand::random(),
            expansion,
            layers: vec![layer],
        })
    }

    /// Returns the filter that an add creates if there is none, as RedisBloom does: 100 items, 1 % errors,
    /// and layers that double.
    pub fn small() -> Self {
        Self::new(100, 0.01, 2).expect("the numbers are valid")
    }

    /// Adds a layer. Returns false if the filter cannot grow.
    pub fn grow(&mut self) -> bool {
        let next = self.layers.last().and_then(|last| {
            let capacity = last.capacity.checked_mul(u64::from(self.expansion))?;
            let layer = BloomLayer::new(capacity, last.bits.saturating_add(1).min(MAX_BITS))?;
            let size = self.size() + u64::from(layer.blocks) * BLOOM_BLOCK_BYTES as u64;
            let fits = capacity > 0 && self.layers.len() < MAX_LAYERS && size <= MAX_BLOOM_BYTES;
            fits.then_some(layer)
        });
        self.layers.extend(next);
        next.is_some()
    }

    /// Whether the filter has the shape that [`BloomFilter::new`] and [`BloomFilter::grow`] give it.
    pub fn is_valid(&self) -> bool {
        let Some(first) = self.layers.first() else {
            return false;
        };
        let most = MAX_FIRST_BITS + u8::from(self.expansion > 0);
        let Some(layer) = BloomLayer::new(first.capacity, first.bits) else {
            return false;
        };
        let mut expected = Self {
            layers: vec![layer],
            ..self.clone()
        };
        while expected.layers.len() < self.layers.len() && expected.grow() {}
        let same = |(one, other): (&BloomLayer, &BloomLayer)| {
            let empty = BloomLayer { items: 0, ..*other };
            *one == empty && other.items <= other.capacity
        };
        (1..=most).contains(&first.bits)
            && first.capacity > 0
            && expected.layers.len() == self.layers.len()
            && expected.layers.iter().zip(&self.layers).all(same)
    }

    /// Returns the filter as opaque bytes, for an export.
    pub fn to_bytes(&self) -> Vec<u8> {
        postcard::to_stdvec(self).expect("numbers always fit in a vector")
    }

    /// Reads the result of [`BloomFilter::to_bytes`]. Returns `None` if it is not valid.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let filter: Self = postcard::from_bytes(bytes).ok()?;
        filter.is_valid().then_some(filter)
    }

    /// Returns the number of items that the layers take.
    pub fn capacity(&self) -> u64 {
        self.sum(|layer| layer.capacity)
    }

    /// Returns the number of items that were added. It does not count those that the filter seemed to have.
    pub fn items(&self) -> u64 {
        self.sum(|layer| layer.items)
    }

    /// Returns the size of all blocks, in bytes.
    pub fn size(&self) -> u64 {
        self.sum(|layer| u64::from(layer.blocks) * BLOOM_BLOCK_BYTES as u64)
    }

    /// The sum of damaged numbers must not overflow.
    fn sum(&self, number: impl Fn(&BloomLayer) -> u64) -> u64 {
        let numbers = self.layers.iter().map(number);
        numbers.fold(0, u64::saturating_add)
    }

    /// Returns the maximum share of other items that the filter confirms.
    pub fn error_rate(&self) -> f64 {
        let bits = self.layers.first().map_or(0, |layer| layer.bits);
        0.5_f64.powi(i32::from(bits) - i32::from(self.expansion > 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_grows_until_it_has_its_maximum_size() {
        let mut filter = BloomFilter::new(1000, 0.01, 2).unwrap();
        assert_eq!((filter.size(), filter.error_rate()), (2 << 10, 1.0 / 128.0));
        assert!(filter.is_valid());
        while filter.grow() {
            assert!(filter.is_valid());
        }
        assert!(filter.size() <= MAX_BLOOM_BYTES && filter.size() > MAX_BLOOM_BYTES / 4);
        assert_eq!(
            BloomFilter::from_bytes(&filter.to_bytes()).as_ref(),
            Some(&filter)
        );
        filter.layers[1].blocks -= 1;
        assert!(!filter.is_valid());
        let mut fixed = BloomFilter::new(1000, 0.01, 0).unwrap();
        assert!(fixed.is_valid() && !fixed.grow());
    }

    #[test]
    fn impossible_filters_are_rejected() {
        for (capacity, error_rate) in [
            (0, 0.1),
            (10, 0.0),
            (10, 1.0),
            (10, f64::NAN),
            (1 << 40, 0.1),
        ] {
            assert!(
                BloomFilter::new(capacity, error_rate, 2).is_err(),
                "{capacity} {error_rate}"
            );
        }
        assert!(BloomFilter::new(1, 1e-300, u32::MAX).unwrap().is_valid());
    }
}
