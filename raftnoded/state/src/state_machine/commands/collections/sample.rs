//! Random elements. The choice follows from the seed, and must never change: it decides what a pop removes.

use std::collections::{BTreeMap, BTreeSet};

use common::{protocol::Sample, types::Element};
use raftnoded_base::limits::{SAMPLE_NEIGHBOURS, SHORT_SAMPLE};

use crate::state_machine::context::elements::{Elements, Records, skip, to_usize};
use crate::state_machine::layout::collection;
use crate::state_machine::refusal::StoreError;

/// The generator SplitMix64.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }

    fn below(&mut self, end: u64) -> u64 {
        ((u128::from(self.next()) * u128::from(end)) >> 64) as u64
    }

    /// Returns ranks in any order.
    fn ranks(&mut self, length: u64, count: u64, repeats: bool) -> Vec<u64> {
        // The first steps of a shuffle, with only the ranks that have moved.
        let mut moved = BTreeMap::new();
        let ranks = (0..count).map(|done| {
            if repeats {
                return self.below(length);
            }
            let other = done + self.below(length - done);
            let first = moved.remove(&done).unwrap_or(done);
            match other == done {
                true => first,
                false => moved.insert(other, first).unwrap_or(other),
            }
        });
        ranks.collect()
    }
}

/// Returns the positions that a sample chooses among `length`. The caller limits its count.
pub fn sample_positions(sample: Sample, length: usize) -> Vec<usize> {
    let length = length as u64;
    let ranks = Random(sample.seed).ranks(length, count_of(sample, length), sample.repeats);
    ranks.into_iter().map(to_usize).collect()
}

fn count_of(sample: Sample, length: u64) -> u64 {
    match sample.repeats && length > 0 {
        true => sample.count,
        false => sample.count.min(length),
    }
}

/// Returns random elements of a set.
pub(super) fn choose(set: &Elements<'_>, sample: Sample) -> Result<Vec<Element>, StoreError> {
    let (meter, length, count) = (set.state.meter, set.len(), count_of(sample, set.len()));
    meter.hold(count, 0)?;

    let mut random = Random(sample.seed);
    let mut chosen = Vec::new();
    let mut add = |place: &[u8], stored: &[u8]| {
        let element = collection::decode(place, stored)?;
        meter.hold(0, element.size())?;
        chosen.push(element);
        Ok::<_, StoreError>(())
    };

    // If the set is short, or the sample is a large part of it, choose ranks. All elements are then equally likely.
    if length <= SHORT_SAMPLE.max(count * SAMPLE_NEIGHBOURS) {
        let ranks = random.ranks(length, count, sample.repeats);

        // Read the records in one scan, in the order of their ranks. `next` is the rank that the scan has reached.
        let (mut records, mut found, mut next) = (set.named_from(&[]), BTreeMap::new(), 0);
        for rank in ranks.iter().copied().collect::<BTreeSet<_>>() {
            skip(&mut records, rank - next)?;
            let record = records.next().transpose()?;
            let size = record.as_ref().map_or(0, |(_, stored)| stored.len());
            meter.hold(0, size as u64)?;
            found.extend(record.map(|record| (rank, record)));
            next = rank + 1;
        }

        // Return them in the order in which they were chosen.
        for (place, stored) in ranks.iter().filter_map(|rank| found.get(rank)) {
            add(place, stored)?;
        }
        return Ok(chosen);
    }

    // Otherwise, seek to a random hash for each element, and wrap around at the end. That favours elements after wide
    // gaps, so also skip a random number of neighbours.
    let (mut seen, mut left) = (BTreeSet::new(), count);
    while left > 0 {
        let onwards = set.named_from(&random.next().to_be_bytes());
        let wrapped = std::iter::once_with(|| set.named_from(&[])).flatten();
        let mut records: Records<'_> = Box::new(onwards.chain(wrapped));
        skip(&mut records, random.below(SAMPLE_NEIGHBOURS))?;
        let Some((place, stored)) = records.next().transpose()? else {
            break;
        };

        if sample.repeats || seen.insert(place.clone()) {
            add(&place, &stored)?;
            left -= 1;
        }
    }

    Ok(chosen)
}
