//! Finds the stored lists: the folders whose names are [numbers from 0](Numbers).
//!
//! The keys do not record that they are a list: `jobs/0` and `jobs/1` may also be ids. So the result may refuse a
//! command, but must never delete a key.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    pin::pin,
};

use bytes::Bytes;
use common::{
    Client, Error, ErrorCode,
    types::{Consistency, Entry, MAX_KEY_BYTES, Sender, WhoAmI},
};
use futures::{StreamExt, TryStreamExt};
use tokio::sync::OnceCell;

use crate::formats::shape::{Numbers, steps};

/// The number of keys that one request scans.
const PAGE: usize = 1000;

/// The keys of a list without its stem, and the hashes of their values.
pub(crate) type Elements = BTreeMap<Bytes, u64>;

/// Tells which of many stems, such as `hosts/`, have a list.
///
/// Only a folder with the name `0` can be one. A page of keys shows those names for all stems in its range, so the
/// finder skips from one stem to the next that no page has covered.
pub(crate) struct Finder<'a> {
    client: &'a Client,
    namespace: &'a str,
    sender: OnceCell<Sender>,
    /// The first and the last key of each range that was scanned.
    scanned: BTreeMap<Bytes, Bytes>,
    /// The stems with the name `0` in those ranges.
    candidates: HashSet<Bytes>,
}

impl<'a> Finder<'a> {
    pub(crate) fn new(client: &'a Client, namespace: &'a str) -> Self {
        Self {
            client,
            namespace,
            sender: OnceCell::new(),
            scanned: BTreeMap::new(),
            candidates: HashSet::new(),
        }
    }

    /// Returns the lists with these stems. It reads no key outside of `root`, which all of them start with.
    pub(crate) async fn find(
        &mut self,
        root: &[u8],
        stems: BTreeSet<Bytes>,
    ) -> Result<Vec<(Bytes, Elements)>, Error> {
        let mut lists = Vec::new();
        for stem in stems.into_iter().filter(|stem| stem.len() < MAX_KEY_BYTES) {
            let first = Bytes::from([&stem, &b"0"[..]].concat());
            let range = self.scanned.range(..=first.clone()).next_back();
            if range.is_none_or(|(_, last)| *last < first) {
                self.scan(root.len(), first).await?;
            }

            if self.candidates.contains(&stem) {
                let elements = read(self.client, self.namespace, &stem).await?;
                lists.extend(elements.map(|elements| (stem, elements)));
            }
        }
        Ok(lists)
    }

    /// Scans one page from `start` on, within a prefix of at least `root` bytes.
    async fn scan(&mut self, root: usize, start: Bytes) -> Result<(), Error> {
        // A listing needs the grant for its whole prefix, and a refused one would leave a line in the audit log.
        let who = || self.client.read(WhoAmI, Consistency::Linearizable);
        let sender = self.sender.get_or_try_init(who).await?;
        let mut prefixes = (root..start.len()).map(|length| start.slice(..length));
        let Some(prefix) = prefixes.find(|prefix| sender.may_read(self.namespace, prefix)) else {
            return Ok(());
        };

        let list = self.client.namespace(self.namespace).list(prefix.clone());
        let list = list.start(start.clone()).limit(PAGE as u32).keys_only();
        let page: Vec<Entry> = match list.unpinned().entries().take(PAGE).try_collect().await {
            Err(error) if error.code() == ErrorCode::NamespaceNotFound => Vec::new(),
            page => page?,
        };

        let names = page.iter().flat_map(|entry| steps(&entry.key));
        let firsts = names.filter(|(stem, name)| name == "0" && stem.starts_with(&prefix));
        self.candidates.extend(firsts.map(|(stem, _)| stem));

        // A page that is not full reaches the end of the prefix.
        let last = match page.get(PAGE - 1) {
            Some(entry) => entry.key.clone(),
            None => [&prefix[..], &[u8::MAX; MAX_KEY_BYTES]].concat().into(),
        };
        self.scanned.insert(start, last);
        Ok(())
    }
}

/// Returns the keys below a stem, if they are a list.
pub(crate) async fn read(
    client: &Client,
    namespace: &str,
    stem: &Bytes,
) -> Result<Option<Elements>, Error> {
    let mut entries = pin!(client.namespace(namespace).list(stem.clone()).entries());
    let hasher = BuildHasherDefault::<DefaultHasher>::default();

    let (mut elements, mut numbers) = (Elements::new(), Numbers::default());
    while let Some(entry) = entries.try_next().await?.filter(|_| !numbers.has_words) {
        let rest = Bytes::copy_from_slice(&entry.key[stem.len()..]);
        numbers.add(rest.split(|byte| *byte == b'/').next().unwrap_or_default());
        elements.insert(rest, hasher.hash_one(&entry.value));
    }
    Ok(numbers.is_list().then_some(elements))
}
