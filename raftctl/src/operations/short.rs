//! Reads many short collections with one request, for an export.
//!
//! A view reads one collection per request, which would make a million short lists take minutes. A read of the current
//! state takes many. Its result counts if the key still has the revision that the export has listed.

use std::collections::VecDeque;

use bytes::Bytes;
use common::{
    Client,
    protocol::{Answer, Lookup, OnCollection, ReadSteps, Span, Step, StepResult},
    types::{CollectionKind, Consistency, Element, Entry, Get},
};

/// A collection is short up to this length and this size.
const MAX_LENGTH: u64 = 500;
const MAX_BYTES: u64 = 64 << 10;

/// The most collections in one request, and their size. A reply has room for those.
const REQUEST_KEYS: usize = 1000;
const REQUEST_BYTES: u64 = 512 << 10;

/// The short collections that an export will reach next.
pub(super) struct ShortCollections<'a> {
    client: Client,
    namespace: &'a str,
    /// In order. A key that has changed has no elements here.
    fetched: VecDeque<(Bytes, Option<Vec<Element>>)>,
    /// Whether a request has failed, as it does in an old cluster. The export then reads each collection by itself.
    has_failed: bool,
}

impl<'a> ShortCollections<'a> {
    pub(super) fn new(client: &Client, namespace: &'a str) -> Self {
        Self {
            // A view can be read during a large change, so this must not wait for one.
            client: client.reporting_locks(),
            namespace,
            fetched: VecDeque::new(),
            has_failed: false,
        }
    }

    /// Returns whether the elements of an entry need a [`fetch`](Self::fetch).
    pub(super) fn lacks(&mut self, entry: &Entry) -> bool {
        // The export may have left some of them out.
        let passed = self.fetched.partition_point(|(key, _)| *key < entry.key);
        self.fetched.drain(..passed);

        !self.has_failed && self.fetched.is_empty() && kind_of_short(entry).is_some()
    }

    /// Reads the first short collections among some entries.
    pub(super) async fn fetch(&mut self, entries: &[Entry]) {
        let (mut wanted, mut steps, mut bytes) = (Vec::new(), Vec::new(), 0);
        for entry in entries {
            let Some(kind) = kind_of_short(entry) else {
                continue;
            };
            bytes += entry.size + 3 * entry.key.len() as u64;
            if wanted.len() == REQUEST_KEYS || bytes > REQUEST_BYTES {
                break;
            }
            wanted.push(entry);
            steps.extend(self.steps(entry, kind));
        }

        let reply = self
            .client
            .ask(ReadSteps(steps), Consistency::Linearizable)
            .await;
        let mut results = reply.map_or(Vec::new(), |reply| reply.results).into_iter();

        // The reply may end early.
        for entry in wanted {
            let (Some(current), Some(found)) = (results.next(), results.nth(1)) else {
                break;
            };
            let elements = match (current, found) {
                (
                    StepResult::Entry(Some(current)),
                    StepResult::Found(Answer::Elements(elements)),
                ) => (current.revision == entry.revision).then_some(elements),
                _ => None,
            };
            self.fetched.push_back((entry.key.clone(), elements));
        }
        self.has_failed = self.fetched.is_empty();
    }

    /// Returns the steps that read the revision and the elements of a key. In this form, a cache counts no use of it.
    fn steps(&self, entry: &Entry, kind: CollectionKind) -> [Step; 3] {
        let get = Get::new(self.namespace, entry.key.clone());
        let inspection = Get {
            items: vec![Bytes::new()],
            ..get.clone()
        };
        let lookup = OnCollection {
            namespace: self.namespace.to_owned(),
            key: entry.key.clone(),
            kind,
            operation: Lookup::Select(Span::ALL.into()),
        };
        [
            Step::Get(inspection),
            Step::GetType(get),
            Step::Lookup(Box::new(lookup)),
        ]
    }

    /// Returns the elements of an entry, if they were fetched.
    pub(super) fn take(&mut self, entry: &Entry) -> Option<Vec<Element>> {
        let (key, elements) = self.fetched.front_mut()?;
        elements.take_if(|_| *key == entry.key)
    }
}

/// Returns the type of a short collection. A stream has groups besides its items, and a bitmap has blocks.
fn kind_of_short(entry: &Entry) -> Option<CollectionKind> {
    use CollectionKind::{Hash, List, Set, SortedSet};

    let collection = entry.collection()?;
    let is_short = collection.length <= MAX_LENGTH && entry.size <= MAX_BYTES;
    (is_short && matches!(collection.kind, List | Set | SortedSet | Hash))
        .then_some(collection.kind)
}
