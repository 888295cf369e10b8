//! The net effect of a transaction, a script or a move.
//!
//! A worker takes a job from one key, and stores it under another. If each step had to fit, a full namespace or
//! cluster would refuse the second step, and the queue could never drain. So limits judge the steps as a whole.
//!
//! A worker also stores a little more than it takes, such as a lock or the time of the attempt. So a change that has
//! taken an element may use a reserve above the limit. Producers take nothing, and cannot use it up.

use std::ops::Bound;

use common::{
    protocol::{Answer, Feature, Mutation, Step, StepResult},
    types::CollectionKind,
};

use crate::engine::{EngineError, RawKey};
use crate::state_machine::apply::applier::Applier;
use crate::state_machine::derived::events::Popped;
use crate::state_machine::derived::quota::{self, Wanted};
use crate::state_machine::layout::keys::{self, Key};
use crate::state_machine::layout::record::{self, NamespaceRecord};
use crate::state_machine::refusal::StoreError;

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

/// A namespace whose record has changed.
struct Changed {
    name: String,
    /// The former number of keys, and their size.
    before: (u64, u64),
    space: NamespaceRecord,
}

impl Applier<'_> {
    /// Notes the jobs that steps have popped.
    pub(crate) fn note_pops(&mut self, steps: &[Step], results: &[StepResult]) {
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
    pub(crate) fn as_whole<T>(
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
