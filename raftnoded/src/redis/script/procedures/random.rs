//! RANDOMKEY. Keys have no ranks, so it follows random branches of their names.

use bytes::Bytes;
use common::types::List;
use rand::seq::IndexedRandom;

use super::{Failure, Host};

/// It chooses evenly among this many keys.
const FEW_KEYS: u32 = 16;

impl Host<'_, '_, '_> {
    /// Returns some of the keys with a prefix, from a key on or else from the end.
    fn some_keys(
        &mut self,
        prefix: &Bytes,
        start: Option<Bytes>,
        limit: u32,
    ) -> Result<Vec<Bytes>, Failure> {
        let list = List {
            prefix: prefix.clone(),
            reverse: start.is_none(),
            start,
            limit,
            keys_only: true,
            ..List::default()
        };
        let entries = self.list(list)?.into_iter().flat_map(|it| it.page.entries);
        Ok(entries.map(|entry| entry.key).collect())
    }

    pub(in crate::redis::script) fn random_key(&mut self) -> Result<Option<Bytes>, Failure> {
        let mut prefix = Bytes::new();
        loop {
            let keys = self.some_keys(&prefix, Some(prefix.clone()), FEW_KEYS + 1)?;
            let last = self.some_keys(&prefix, None, 1)?.pop();
            let (Some(first), Some(last)) = (
                keys.first(),
                last.filter(|_| keys.len() > FEW_KEYS as usize),
            ) else {
                return Ok(keys.choose(&mut rand::rng()).cloned());
            };
            let shared = first
                .iter()
                .zip(&last)
                .take_while(|(one, other)| one == other)
                .count();
            // A key that ends here is a branch before all bytes.
            let branch = |key: &Bytes| key.get(shared).map_or(0, |byte| u16::from(*byte) + 1);
            let Some(byte) = rand::random_range(branch(first)..=branch(&last)).checked_sub(1)
            else {
                return Ok(Some(first.clone()));
            };
            let start = [&last[..shared], &[byte as u8]].concat();
            let next = self.some_keys(&prefix, Some(start.into()), 1)?.pop();
            prefix = next.unwrap_or(last).slice(..=shared);
        }
    }
}
