//! `Idempotency-Key`: the same request with the same key gets the first response.
//!
//! The cluster keeps the reply to each tagged command, and rejects another command with that tag. So the
//! commands of a request must depend only on the request and on earlier replies, and each needs its own tag.

use axum::http::{HeaderMap, HeaderName};
use common::{Client, types::Tag};
use sha2::{Digest, Sha256};

use crate::server::http::error::Problem;

/// Names a write, so that a retry is not applied again.
pub(in crate::server::http) const IDEMPOTENCY_KEY: HeaderName =
    HeaderName::from_static("idempotency-key");

/// Sends the commands of one request.
pub(in crate::server::http) struct Steps {
    /// For reads, and for commands that are safe to repeat.
    pub(in crate::server::http) client: Client,
    key: Option<u128>,
}

impl Steps {
    pub(super) fn new(client: Client, headers: &HeaderMap) -> Result<Self, Problem> {
        let key = key(headers)?;
        Ok(Self { client, key })
    }

    /// Whether the request has an `Idempotency-Key`.
    pub(in crate::server::http) fn has_key(&self) -> bool {
        self.key.is_some()
    }

    /// Returns a client for the main command. It is rejected if another request has used the key.
    pub(in crate::server::http) fn main(&self) -> Client {
        self.tagged(self.key)
    }

    /// Returns a client for a further command, which `name` and `number` identify.
    pub(in crate::server::http) fn other(&self, name: &str, number: u64) -> Client {
        self.tagged(self.derive(name, number))
    }

    /// Returns a replacement for a random number that is the same in each retry, if there is a key.
    pub(in crate::server::http) fn derive(&self, name: &str, number: u64) -> Option<u128> {
        let (key, number) = (self.key?.to_be_bytes(), number.to_be_bytes());
        // No header has a zero byte, so no key has the same hash.
        Some(hash(&[&[0], &key[..], &number, name.as_bytes()].concat()))
    }

    fn tagged(&self, id: Option<u128>) -> Client {
        match id {
            Some(id) => self.client.with_tag(Some(Tag::Once(id))),
            None => self.client.clone(),
        }
    }
}

fn key(headers: &HeaderMap) -> Result<Option<u128>, Problem> {
    let mut keys = headers.get_all(IDEMPOTENCY_KEY).iter();
    let Some(key) = keys.next() else {
        return Ok(None);
    };
    if keys.any(|other| other != key) {
        return Err(Problem::invalid("give only one Idempotency-Key"));
    }
    match key.as_bytes() {
        b"" | b"\"\"" => Err(Problem::invalid("the Idempotency-Key is empty")),
        [b'"', key @ .., b'"'] | key => Ok(Some(hash(key))),
    }
}

/// Returns the first 128 bits of SHA-256.
fn hash(bytes: &[u8]) -> u128 {
    let mut id = [0; 16];
    id.copy_from_slice(&Sha256::digest(bytes)[..16]);
    u128::from_be_bytes(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_one_key_with_optional_quotes() {
        let id = |keys: &[&str]| {
            let lines = keys.iter().map(|it| (IDEMPOTENCY_KEY, it.parse().unwrap()));
            key(&lines.collect()).ok().map(Option::unwrap)
        };
        assert_eq!(id(&["\"order-1\""]).unwrap(), id(&["order-1"]).unwrap());
        assert_ne!(id(&["order-1"]), id(&["order-2"]));
        assert_eq!(id(&["\"\""]), None);
        assert_eq!(id(&["order-1", "order-2"]), None);
    }
}
