//! The net effect of a transaction, a script or a move.
//!
//! A worker takes a job from one key, and stores it under another. If each step had to fit, a full namespace or
//! cluster would refuse the second step, and the queue could never drain. So limits judge the steps as a whole.
//!
//! A worker also stores a little more than it takes, such as a lock or the time of the attempt. So a change that has
//! taken an element may use a reserve above the limit. Producers take nothing, and cannot use it up.

use std::ops::Bound;

use common::{
    protocol::{Answer, End, Feature, Mutation, Step, StepResult},
    types::CollectionKind,
};

use super::{
    Applier, StoreError,
    layout::{
        keys::{self, Key},
        record::{self, NamespaceRecord},
    },
    quota::{self, Share, Wanted},
};
use crate::engine::{EngineError, RawKey};

/// The memory of a key without its name and value, approximately.
const KEY_BYTES: i64 = 150;

/// What several steps have done as a whole.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NetEffect {
    /// The bytes that they added, less those that they removed.
    pub growth: i64,
    /// Whether they took an element out of a list, a set or a sorted set.
    pub has_taken: bool,
}

/// Jobs that clients have popped. They may [store them again](crate::hub::Loans).
#[derive(Debug)]
pub struct Popped {
    /// Their namespace.
    pub namespace: String,
    /// The end from which they came, if they came from a list.
    pub end: Option<End>,
    /// The number of commands that took them.
    pub pops: u64,
    /// Their size.
    pub bytes: u64,
}

/// Counts the steps that decide whether a change may use the reserve.
#[derive(Clone, Copy, Default)]
pub(super) struct Tally {
    /// The steps that took elements out of a collection.
    pub taken: u64,
    /// The steps that added data, other than a lock.
    grown: u64,
    /// The steps that took a lock in the style of Redis.
    locked: u64,
}

impl Tally {
    /// Counts a step that added data.
    pub(super) fn add(&mut self, share: Share) {
        self.grown += u64::from(share == Share::Nothing);
        self.locked += u64::from(share == Share::Half);
    }

    /// Returns the share of the steps since an earlier count.
    fn share_since(self, before: Self) -> Share {
        if self.taken > before.taken {
            Share::Whole
        } else if self.grown > before.grown {
            Share::Nothing
        } else if self.locked > before.locked {
            Share::Half
        } else {
            Share::Whole
        }
    }
}

/// A namespace whose record has changed.
struct Changed {
    name: String,
    /// The former number of keys, and their size.
    before: (u64, u64),
    space: NamespaceRecord,
}

impl Applier<'_> {
    /// Notes the jobs that steps have popped.
    pub(super) fn note_pops(&mut self, steps: &[Step], results: &[StepResult]) {
        for pair in steps.iter().zip(results) {
            let (Step::Mutate(step), StepResult::Mutated(answer @ Answer::Numbered(..))) = pair
            else {
                continue;
            };
            let Mutation::Pop { end, .. } = step.operation else {
                continue;
            };
            let (end, bytes) = (
                (step.kind == CollectionKind::List).then_some(end),
                answer.size(),
            );
            match self.popped.last_mut() {
                Some(last) if (&last.namespace, last.end) == (&step.namespace, end) => {
                    (last.pops, last.bytes) = (last.pops + 1, last.bytes + bytes);
                }
                _ => self.popped.push(Popped {
                    namespace: step.namespace.clone(),
                    end,
                    pops: 1,
                    bytes,
                }),
            }
        }
    }

    /// Runs steps [`atomically`](Self::atomically). With [`Feature::NetEffects`], the quotas on keys and bytes apply
    /// only to the result.
    pub(super) fn as_whole<T>(
        &mut self,
        change: impl FnOnce(&mut Self) -> Result<T, StoreError>,
    ) -> Result<(T, NetEffect), StoreError> {
        self.atomically(|applier| {
            let (is_part, before) = (applier.defers_quotas, applier.tally);
            let checks_quotas = applier.has(Feature::NetEffects) && !is_part;
            applier.defers_quotas |= checks_quotas;
            let result = change(applier);
            applier.defers_quotas = is_part;
            let result = result?;
            let mut effect = NetEffect {
                growth: 0,
                has_taken: applier.tally.taken > before.taken,
            };
            for changed in changed_namespaces(applier)? {
                let (space, (keys, bytes)) = (&changed.space, changed.before);
                effect.growth += space.bytes.wrapping_sub(bytes).cast_signed()
                    + space.keys.wrapping_sub(keys).cast_signed() * KEY_BYTES;
                if checks_quotas {
                    let wanted = Wanted {
                        keys: (space.keys > keys).then_some(space.keys),
                        bytes: (space.bytes > bytes).then_some(space.bytes),
                        share: applier.tally.share_since(before),
                    };
                    quota::check_usage(applier, &changed.name, space, wanted)?;
                }
            }
            Ok((result, effect))
        })
    }
}

/// Returns the namespaces that have changed since the last savepoint.
fn changed_namespaces(applier: &Applier<'_>) -> Result<Vec<Changed>, EngineError> {
    fn bytes(bound: &Bound<RawKey>) -> Bound<&[u8]> {
        bound.as_ref().map(AsRef::as_ref)
    }
    let (start, end) = keys::namespaces();
    let mut all = Vec::new();
    for change in applier.batch.changes(bytes(&start), bytes(&end)) {
        let change = change?;
        let key = Key::decode(change.key)?;
        let (Key::Namespace(name), Some(after)) = (key, change.after) else {
            continue;
        };
        let before = change.before.map(|it| record::decode(key, &it));
        let before: Option<NamespaceRecord> = before.transpose()?;
        all.push(Changed {
            name: name.to_owned(),
            before: before.map_or((0, 0), |it| (it.keys, it.bytes)),
            space: record::decode(key, after)?,
        });
    }
    Ok(all)
}
