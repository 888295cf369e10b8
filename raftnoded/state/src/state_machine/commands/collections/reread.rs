//! Repeats a large read within a log entry, and returns only what has changed.
//!
//! A program empties a buffer with `MULTI`, `LRANGE`, `DEL` and `EXEC`. The elements may be too many for the reply to a
//! log entry, so the client's member reads them first. But a producer keeps adding more. So the log entry reads them
//! again, and leaves out the *runs* of elements that the member has already:
//!
//! ```text
//! the member has     [a b c] [d e] [f]
//! the entry finds    [a b c] [d e] [f g] [h]
//! its reply is       Known Known New(f) New(g) New(h)
//! ```
//!
//! The contents decide where a run ends, and not the position. So an element that is added anywhere changes only the
//! runs around it.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::Hasher,
};

use common::{
    protocol::{Answer, Lookup, OnCollection, Patched, Reread, StepResult},
    types::Element,
};
use raftnoded_base::limits::HASH_WORK;
use siphasher::sip::SipHasher13;

use super::look_up;
use crate::state_machine::context::{elements::State, meter::Meter};
use crate::state_machine::layout::collection;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;

/// The average size of a run.
const RUN_BYTES: u64 = 8 << 10;

/// The size at which a run ends anyway. Equal elements might otherwise never end one.
const MAX_RUN_BYTES: u64 = 4 * RUN_BYTES;

/// Splits elements into runs, each with its fingerprint.
fn runs(elements: &[Element], seed: u64) -> Vec<(u64, &[Element])> {
    let empty = SipHasher13::new_with_keys(seed, 0);
    let (mut runs, mut fingerprint) = (Vec::new(), empty);
    let (mut start, mut bytes, mut recent) = (0, 0, 0u64);

    for (end, element) in (1..).zip(elements) {
        let hash = empty.hash(&collection::encode(element));
        fingerprint.write(&hash.to_le_bytes());
        bytes += element.size();

        // The last sixteen elements draw a number. A large element is more likely to end the run.
        recent = (recent << 4).wrapping_add(hash);
        let is_drawn = (recent >> 48) % RUN_BYTES < element.size();

        if is_drawn || bytes >= MAX_RUN_BYTES || end == elements.len() {
            runs.push((fingerprint.finish(), &elements[start..end]));
            (start, bytes, fingerprint) = (end, 0, empty);
        }
    }
    runs
}

/// Takes the step. An answer other than elements is returned as it is.
pub(crate) fn reread(store: &mut Store<'_>, step: &Reread) -> Result<StepResult, StoreError> {
    let meter = Meter::local(store.policy);
    let result = look_up(State::of(store, &meter), &step.lookup, store.clock);
    store.cost.add(meter.work());

    let result = result?;
    let StepResult::Found(Answer::Elements(elements)) = &result else {
        return Ok(result);
    };
    store.cost.add(result.size() * HASH_WORK);
    Ok(StepResult::Found(Answer::Patch(patch(elements, step))))
}

fn patch(elements: &[Element], step: &Reread) -> Vec<Patched> {
    let known = BTreeSet::from_iter(&step.known);
    let mut patch = Vec::new();
    for (fingerprint, run) in runs(elements, step.seed) {
        match known.contains(&fingerprint) {
            true => patch.push(Patched::Known(fingerprint)),
            false => patch.extend(run.iter().cloned().map(Patched::New)),
        }
    }
    patch
}

/// The elements that a member has read before the log entry.
pub struct KnownElements<'a> {
    seed: u64,
    runs: BTreeMap<u64, &'a [Element]>,
}

impl<'a> KnownElements<'a> {
    pub fn new(elements: &'a [Element], seed: u64) -> Self {
        let runs = runs(elements, seed).into_iter().collect();
        Self { seed, runs }
    }

    /// Returns the step that repeats the read of these elements.
    pub fn step(&self, lookup: Box<OnCollection<Lookup>>) -> Reread {
        Reread {
            lookup,
            seed: self.seed,
            known: self.runs.keys().copied().collect(),
        }
    }

    /// Returns the elements that the step has found, or `None` if the patch is for another step.
    pub fn complete(&self, patch: Vec<Patched>) -> Option<Vec<Element>> {
        let mut elements = Vec::new();
        for part in patch {
            match part {
                Patched::Known(fingerprint) => {
                    elements.extend_from_slice(self.runs.get(&fingerprint)?)
                }
                Patched::New(element) => elements.push(element),
            }
        }
        Some(elements)
    }
}

#[cfg(test)]
mod tests {
    use common::types::CollectionKind;
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    use super::*;

    #[test]
    fn a_patch_is_exact_and_small_wherever_the_elements_change() {
        // Some buffers have only a few different values.
        for (seed, values) in (0..).zip([1, 3, u32::MAX]) {
            let mut random = StdRng::seed_from_u64(seed);
            let mut element =
                || Element::Plain(format!("{:0200}", random.random_range(0..values)).into());
            let before = Vec::from_iter((0..20_000).map(|_| element()));

            let mut after = before[7..].to_vec();
            for at in [0, 0, 9_000, after.len()] {
                after.insert(at, element());
            }
            after[15_000] = Element::Plain("changed".into());

            let known = KnownElements::new(&before, seed);
            let step = known.step(Box::new(OnCollection {
                namespace: String::new(),
                key: "buffer".into(),
                kind: CollectionKind::List,
                operation: Lookup::Length,
            }));
            let patch = patch(&after, &step);

            let new = patch.iter().filter(|part| matches!(part, Patched::New(_)));
            assert!(new.count() < 1_000, "{values} values");
            assert_eq!(known.complete(patch), Some(after));
        }
    }
}
