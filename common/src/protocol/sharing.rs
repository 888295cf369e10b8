//! Decodes keys and values without copying them.
//!
//! serde can lend bytes to a field, but cannot tell it who owns them. So the thread remembers the owner.

use std::cell::RefCell;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, de::DeserializeOwned};

thread_local! {
    /// The message that this thread decodes.
    static MESSAGE: RefCell<Option<Bytes>> = const { RefCell::new(None) };
}

/// Like [`postcard::take_from_bytes`], but the keys and values of puts share the memory of `message`. Returns the
/// number of the bytes that are left.
///
/// # Errors
/// If the message does not start with such a value.
pub fn decode_sharing<T: DeserializeOwned>(message: Bytes) -> postcard::Result<(T, usize)> {
    /// Forgets the message, even after a panic.
    struct Forget;

    impl Drop for Forget {
        fn drop(&mut self) {
            MESSAGE.set(None);
        }
    }

    MESSAGE.set(Some(message));
    let _forget = Forget;
    MESSAGE.with_borrow(|message| {
        let (value, rest) = postcard::take_from_bytes(message.as_deref().unwrap_or_default())?;
        Ok((value, rest.len()))
    })
}

/// Deserializes a field. Within [`decode_sharing`], it shares the memory of the message.
pub(crate) fn shared<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    MESSAGE.with_borrow(|message| match message {
        Some(message) => <&[u8]>::deserialize(deserializer).map(|it| message.slice_ref(it)),
        None => Bytes::deserialize(deserializer),
    })
}

/// The same, for an optional field.
pub(crate) fn shared_if_any<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Bytes>, D::Error> {
    #[derive(Deserialize)]
    #[serde(transparent)]
    struct Shared(#[serde(deserialize_with = "shared")] Bytes);

    Ok(Option::<Shared>::deserialize(deserializer)?.map(|shared| shared.0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Put;

    #[test]
    fn only_a_sharing_decoder_keeps_the_message() {
        let put = Put::new("n", "key", "value");
        let message = Bytes::from(postcard::to_stdvec(&put).unwrap());
        let is_shared = |put: &Put| message.as_ptr_range().contains(&put.value.as_ptr());
        let (sharing, left) = decode_sharing::<Put>(message.clone()).unwrap();
        assert!(sharing == put && left == 0 && is_shared(&sharing));
        assert!(decode_sharing::<Put>(message.slice(..8)).is_err());
        let copied: Put = postcard::from_bytes(&message).unwrap();
        assert!(copied == put && !is_shared(&copied));
    }
}
