//! Commands that write one entry: put, touch, increment.
//!
//! They only decide on the value and its [`Content`]. [`write::put`] does the rest, and makes all checks before its first
//! write.

use bytes::Bytes;
use common::{
    protocol::TypedPut,
    types::{
        Increment, IncrementReply, Lifetime, Put, PutReply, Rejection, Touch, TouchReply, TouchWhen,
    },
};

use crate::state_machine::context::Origin;
use crate::state_machine::context::lookup;
use crate::state_machine::derived::class::Class;
use crate::state_machine::layout::entry::{self, Found};
use crate::state_machine::layout::keys::Key;
use crate::state_machine::layout::namespace;
use crate::state_machine::layout::record::Life;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;
use crate::state_machine::store::write::{self, Content, Fate, ONLY_PLAIN};

/// Stores a value without a type.
pub(crate) fn put(store: &mut Store<'_>, put: &Put) -> Result<PutReply, StoreError> {
    write::put(store, put, Content::Value(None), None)
}

/// Stores a value with its type. A `life` replaces the lifetime in the command.
pub(crate) fn typed(
    store: &mut Store<'_>,
    typed: &TypedPut,
    life: Option<Life>,
) -> Result<PutReply, StoreError> {
    write::put(store, &typed.put, Content::Value(typed.value_type), life)
}

/// Replaces a value. The key keeps its expiry.
pub(crate) fn keep(
    store: &mut Store<'_>,
    namespace: &str,
    key: &Bytes,
    value: Bytes,
    content: Content<'_>,
) -> Result<PutReply, StoreError> {
    let put = Put {
        lifetime: Lifetime::Keep,
        ..Put::new(namespace, key.clone(), value)
    };
    write::put(store, &put, content, None)
}

/// Stores the value of another entry, with its type and its expiry.
pub(crate) fn moved(
    store: &mut Store<'_>,
    namespace: &str,
    key: &Bytes,
    from: &Found,
) -> Result<PutReply, StoreError> {
    // The removal of its lease may have passed the new key already.
    if let Some(id) = from.head.life.lease()
        && from.has_ended(store.clock)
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
            class: Class::Data,
            value_size: from.collection().and_then(|it| it.value_size()),
            overwritten: &[],
            former: Fate::Kept,
        });

    let is_claimed = from.head.is_claimed;
    let origin = std::mem::replace(&mut store.origin, Origin::Move { is_claimed });
    let reply = write::put(store, &put, content, Some(from.head.life));
    store.origin = origin;
    reply
}

/// Changes the life of an entry, and nothing else. There is no event.
pub(crate) fn touch(store: &mut Store<'_>, touch: &Touch) -> Result<TouchReply, StoreError> {
    touch_with(store, touch, None)
}

/// Like `touch`, but a `life` replaces the lifetime in the command.
pub(crate) fn touch_with(
    store: &mut Store<'_>,
    touch: &Touch,
    life: Option<Life>,
) -> Result<TouchReply, StoreError> {
    let (name, key) = (&touch.namespace, &touch.key);
    let space = namespace::require(&store.batch, name)?;
    store.refuse_in_etcd(name, space.id, ONLY_PLAIN)?;

    let place = Key::Entry(space.id, key);
    let found = lookup::find_live(store, place)?;
    let mut changed = false;
    if let Some(found) = &found {
        let before = Some(found.head.life);
        let life = match life {
            Some(life) => life,
            None => write::life(store, touch.lifetime, before, &space.settings)?,
        };

        // Check the condition. A key without an expiry counts as the last to expire.
        let end = |at: Option<u64>| at.unwrap_or(u64::MAX);
        let (old, new) = (found.expires(), entry::end_of(&store.batch, life)?);
        changed = match touch.when {
            TouchWhen::Always => true,
            TouchWhen::Forever => old.is_none(),
            TouchWhen::Expires => old.is_some(),
            TouchWhen::Later => end(new) > end(old),
            TouchWhen::Earlier => end(new) < end(old),
        };

        if changed {
            write::touch(store, (name, space), key, found, life)?;
        }
    }

    Ok(TouchReply {
        revision: store.index,
        found: found.is_some(),
        changed,
    })
}

pub(crate) fn increment(
    store: &mut Store<'_>,
    increment: &Increment,
) -> Result<IncrementReply, StoreError> {
    let (namespace, key) = (&increment.namespace, &increment.key);
    let found = lookup::with_value(store, namespace, key)?;
    let old = found.as_ref().map(|found| found.value(namespace, key));
    let value = add(namespace, key, old.transpose()?, increment.by)?;
    let sum = Put {
        lifetime: increment.lifetime,
        ..Put::new(namespace, key.clone(), value.to_string())
    };
    let value_type = found.and_then(|it| it.head.value_type);
    let stored = write::put(store, &sum, Content::Value(value_type), None)?;
    Ok(IncrementReply {
        revision: stored.revision,
        version: stored.version,
        namespace_created: stored.namespace_created,
        value,
    })
}

/// Adds to the integer in a value or a field of a key. A missing one is 0.
pub(crate) fn add(
    namespace: &str,
    key: &Bytes,
    old: Option<&[u8]>,
    by: i64,
) -> Result<i64, Rejection> {
    let current = old.map_or(Some(0), number);
    let current = current.ok_or_else(|| Rejection::NotAnInteger {
        namespace: namespace.to_owned(),
        key: key.clone(),
    })?;
    let sum = current.checked_add(by);
    sum.ok_or(Rejection::IntegerOverflow { current, by })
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
