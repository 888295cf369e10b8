//! Commands that write one entry: put, touch, increment.
//!
//! All checks come before the first write.

use bytes::Bytes;
use common::{
    protocol::TypedPut,
    types::{
        Increment, IncrementReply, Lifetime, Put, PutReply, Rejection, Touch, TouchReply, TouchWhen,
    },
};

use crate::state_machine::apply::applier::Applier;
use crate::state_machine::context::lookup;
use crate::state_machine::layout::entry::{self, Found};
use crate::state_machine::layout::keys::Key;
use crate::state_machine::layout::namespace;
use crate::state_machine::layout::record::{self, EntryHead, Life};
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::write::{self, Content, ONLY_PLAIN};

pub(crate) fn put(applier: &mut Applier<'_>, put: &Put) -> Result<PutReply, StoreError> {
    write::put(applier, put, Content::Value(None), None)
}

/// Stores a value with its type. A `life` replaces the lifetime in the command.
pub(crate) fn typed(
    applier: &mut Applier<'_>,
    typed: &TypedPut,
    life: Option<Life>,
) -> Result<PutReply, StoreError> {
    write::put(applier, &typed.put, Content::Value(typed.value_type), life)
}

/// Replaces a value. The key keeps its expiry.
pub(crate) fn keep(
    applier: &mut Applier<'_>,
    namespace: &str,
    key: &Bytes,
    value: Bytes,
    content: Content,
) -> Result<PutReply, StoreError> {
    let put = Put {
        lifetime: Lifetime::Keep,
        ..Put::new(namespace, key.clone(), value)
    };
    write::put(applier, &put, content, None)
}

/// Stores the value of another entry, with its type and its expiry.
pub(crate) fn moved(
    applier: &mut Applier<'_>,
    namespace: &str,
    key: &Bytes,
    from: &Found,
) -> Result<PutReply, StoreError> {
    // The removal of its lease may have passed the new key already.
    if let Some(id) = from
        .head
        .life
        .lease()
        .filter(|_| from.has_ended(applier.clock))
    {
        return Err(Rejection::LeaseNotFound { id }.into());
    }
    let value = Bytes::copy_from_slice(from.stored_value());
    let put = Put::new(namespace, key.clone(), value);
    let size = from.size();
    let largest = if from.collection().is_some() { 0 } else { size };
    let content = from
        .parts_id()
        .map_or(Content::Value(from.head.value_type), |id| Content::Parts {
            id,
            size,
            largest,
            uses_reserve: false,
        });
    write::put(applier, &put, content, Some(from.head.life))
}

/// Changes the life of an entry, and nothing else. There is no event.
pub(crate) fn touch(applier: &mut Applier<'_>, touch: &Touch) -> Result<TouchReply, StoreError> {
    touch_with(applier, touch, None)
}

/// The same, but a `life` replaces the lifetime in the command.
pub(crate) fn touch_with(
    applier: &mut Applier<'_>,
    touch: &Touch,
    life: Option<Life>,
) -> Result<TouchReply, StoreError> {
    let (name, key) = (&touch.namespace, &touch.key);
    let mut space = namespace::require(&applier.batch, name)?;
    applier.refuse_in_etcd(name, space.id, ONLY_PLAIN)?;
    let place = Key::Entry(space.id, key);
    let found = lookup::find_live(applier, place)?;
    let mut changed = false;
    if let Some(found) = &found {
        let before = Some(found.head.life);
        let life = match life {
            Some(life) => life,
            None => write::life(applier, touch.lifetime, before, &space.settings)?,
        };
        // Nothing expires later than never.
        let end = |at: Option<u64>| at.unwrap_or(u64::MAX);
        let (old, new) = (found.expires(), entry::end_of(&applier.batch, life)?);
        changed = match touch.when {
            TouchWhen::Always => true,
            TouchWhen::Forever => old.is_none(),
            TouchWhen::Expires => old.is_some(),
            TouchWhen::Later => end(new) > end(old),
            TouchWhen::Earlier => end(new) < end(old),
        };
        if !changed {
            return Ok(TouchReply {
                revision: applier.index,
                found: true,
                changed,
            });
        }
        let head = EntryHead { life, ..found.head };
        write::follow(applier, &mut space, key, found.size(), &head, Some(found))?;
        if space.cache.is_some() {
            applier.store_namespace(name, &space);
        }
        let stored = record::encode_entry(&head, found.stored_value());
        applier.put_value(place.encode(), stored);
        if before != Some(life) {
            applier.emit_touch(name, place.encode());
            applier.notify(
                name,
                key,
                if life == Life::Forever {
                    "persist"
                } else {
                    "expire"
                },
            );
        }
    }
    Ok(TouchReply {
        revision: applier.index,
        found: found.is_some(),
        changed,
    })
}

pub(crate) fn increment(
    applier: &mut Applier<'_>,
    increment: &Increment,
) -> Result<IncrementReply, StoreError> {
    let Increment {
        namespace,
        key,
        by,
        lifetime,
    } = increment;
    let found = lookup::shown(applier, namespace, key)?;
    let current = match &found {
        None => 0,
        Some(found) => {
            number(found.value(namespace, key)?).ok_or_else(|| Rejection::NotAnInteger {
                namespace: namespace.clone(),
                key: key.clone(),
            })?
        }
    };
    let by = *by;
    let sum = current.checked_add(by);
    let value = sum.ok_or(Rejection::IntegerOverflow { current, by })?;
    let sum = Put {
        lifetime: *lifetime,
        ..Put::new(namespace, key.clone(), value.to_string())
    };
    let value_type = found.and_then(|it| it.head.value_type);
    let stored = write::put(applier, &sum, Content::Value(value_type), None)?;
    Ok(IncrementReply {
        revision: stored.revision,
        version: stored.version,
        namespace_created: stored.namespace_created,
        value,
    })
}

/// Parses an optional minus sign and digits. It ignores ASCII whitespace around them, because a value
/// that was written with an editor or through a pipe usually ends in a newline.
pub(crate) fn number(value: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(value.trim_ascii()).ok()?;
    let digits = text.strip_prefix('-').unwrap_or(text);
    digits
        .bytes()
        .all(|byte| byte.is_ascii_digit())
        .then(|| text.parse().ok())?
}

/// Rejects a value that is too large, unless it was as large before.
pub(crate) fn check_size(size: u64, before: u64, limit: u64) -> Result<(), Rejection> {
    match size > limit && size > before {
        true => Err(Rejection::ValueTooLarge { size, limit }),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::number;

    #[test]
    fn a_number_has_digits_and_maybe_a_minus_sign() {
        for (text, expected) in [
            ("0", Some(0)),
            (" -12\r\n", Some(-12)),
            ("007", Some(7)),
            ("-9223372036854775808", Some(i64::MIN)),
            ("9223372036854775808", None),
            ("+1", None),
            ("1 2", None),
            ("1.0", None),
            ("", None),
            ("-", None),
        ] {
            assert_eq!(number(text.as_bytes()), expected, "{text:?}");
        }
        assert_eq!(number(b"\xff"), None);
    }
}
