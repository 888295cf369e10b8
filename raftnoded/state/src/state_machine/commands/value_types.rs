//! Keeps a Redis client from changing a hash as a string, or a string as a hash.
//!
//! Both are values, and may have the same bytes. Only the stored [`ValueType`] tells them apart. A value without a type
//! may be changed as either.

use bytes::Bytes;
use common::{
    protocol::{ExpiringWrite, Fault, Mutation, Step, TypedPut},
    types::{Put, ValueChange, ValueType},
};

use crate::state_machine::context::{Context, bits};
use crate::state_machine::layout::{entry::Found, feature::Feature, keys::Key, namespace};
use crate::state_machine::refusal::StoreError;

/// The keys that a write uses, and the type that none of them may have.
struct Excluded<'a> {
    namespace: &'a str,
    keys: &'a [Bytes],
    value_type: ValueType,
}

impl<'a> Excluded<'a> {
    fn new(value_type: ValueType, namespace: &'a str, key: &'a Bytes) -> Self {
        Self {
            namespace,
            keys: std::slice::from_ref(key),
            value_type,
        }
    }

    /// Returns `None` for a step that only reads, or that suits a key of any type.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "few steps depend on the type of a value"
    )]
    fn by(step: &'a Step) -> Option<Self> {
        use ValueType::{Hash, Text};

        match step {
            Step::Edit(edit) => {
                let other = match edit.change {
                    ValueChange::SetFields { .. }
                    | ValueChange::RemoveFields(_)
                    | ValueChange::IncrementField { .. } => Text,
                    ValueChange::Append(_)
                    | ValueChange::Overwrite { .. }
                    | ValueChange::Merge(_)
                    | ValueChange::MergeKeys(_) => Hash,
                };
                Some(Self::new(other, &edit.namespace, &edit.key))
            }
            Step::AddFloat(add) => {
                let other = if add.field.is_some() { Text } else { Hash };
                Some(Self::new(other, &add.namespace, &add.key))
            }
            Step::Increment(add) => Some(Self::new(Hash, &add.namespace, &add.key)),
            Step::Mutate(step) => match &step.operation {
                Mutation::SetBits(_) => Some(Self::new(Hash, &step.namespace, &step.key)),
                Mutation::CombineBits(_, sources) => Some(Self {
                    namespace: &step.namespace,
                    keys: sources,
                    value_type: Hash,
                }),
                _ => None,
            },

            // These take the key for a string only if they return its value.
            Step::Put(put) | Step::PutTyped(TypedPut { put, .. }) => Self::by_put(put),
            Step::Delete(delete) => delete.previous.then_some(Self {
                namespace: &delete.namespace,
                keys: &delete.keys,
                value_type: Hash,
            }),
            Step::TouchValue(touch) => Some(Self::new(Hash, &touch.namespace, &touch.key)),
            Step::Dated(dated) => match &dated.write {
                ExpiringWrite::Put(typed) => Self::by_put(&typed.put),
                ExpiringWrite::TouchValue(touch) => {
                    Some(Self::new(Hash, &touch.namespace, &touch.key))
                }
                ExpiringWrite::Touch(_) => None,
            },
            _ => None,
        }
    }

    fn by_put(put: &'a Put) -> Option<Self> {
        put.previous
            .then(|| Self::new(ValueType::Hash, &put.namespace, &put.key))
    }
}

/// Refuses a step that would change a value of the other type. The step itself counts the work of reading its keys.
pub(super) fn check(cx: &Context<'_>, step: &Step) -> Result<(), StoreError> {
    let Some(excluded) = Excluded::by(step).filter(|_| cx.has(Feature::DistinctHashes)) else {
        return Ok(());
    };
    let Some(space) = namespace::find(&cx.batch, excluded.namespace)? else {
        return Ok(());
    };

    for key in excluded.keys {
        if let Some(found) = Found::get(&cx.batch, Key::Entry(space.id, key))?
            && found.is_live(cx.clock)
            && bits::value_type(&cx.batch, &found)? == Some(excluded.value_type)
        {
            return Err(Fault::WrongKind.into());
        }
    }
    Ok(())
}
