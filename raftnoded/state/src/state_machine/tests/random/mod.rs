//! Random histories on every engine and on the model. Replies, events, reads and the invariants must
//! agree after each move, whatever the batches are, and across snapshots and restarts.

pub(super) mod drafts;
mod losses;
mod past;
mod undo;

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::model::{Model, Told};
use super::*;
use drafts::{Draft, DraftTag, Move, NAMES};

/// The entries that a watcher of all namespaces knows.
#[derive(Debug, Clone, Default, PartialEq)]
struct Watcher(BTreeMap<(String, Bytes), Entry>);

impl Watcher {
    fn hear(&mut self, (namespace, event): &Told) {
        let place = (namespace.clone(), event.key.clone());
        let before = match event.kind {
            EventKind::NamespaceDeleted => {
                self.0.retain(|(name, _), _| name != namespace);
                return;
            }
            EventKind::Put | EventKind::Change => {
                let entry = Entry {
                    key: event.key.clone(),
                    value: invariants::told(&event.value),
                    size: event.size,
                    create_revision: event.create_revision,
                    revision: event.revision,
                    version: event.version,
                    ttl: None,
                    lease: None,
                    bloom: None,
                };
                self.0.insert(place, entry)
            }
            EventKind::Delete | EventKind::Expire => self.0.remove(&place),
        };
        if event.kind == EventKind::Change {
            return;
        }
        let before = before.map(|entry| PreviousValue {
            value: entry.value,
            revision: entry.revision,
            version: entry.version,
        });
        let previous = event.previous.clone().map(|previous| PreviousValue {
            value: invariants::told(&previous.value),
            ..previous
        });
        assert_eq!(before, previous, "what {event:?} replaced");
    }
}

/// A history, played so far.
struct Play {
    /// Makes empty stores to play it on.
    make: fn() -> Vec<Store>,
    stores: Vec<Store>,
    model: Model,
    watcher: Watcher,
    now: u64,
    /// The tagged writes so far, for retries.
    sent: Vec<Request>,
    saved: (Vec<u8>, Model, Watcher),
}

impl Play {
    /// Returns empty stores. The last one applies each entry in a separate batch, and must get the same bytes.
    fn stores(make: fn() -> Vec<Store>) -> Vec<Store> {
        let mut stores = make();
        stores.push(Store::new(TestEngine::memory()));
        stores
    }

    fn new(make: fn() -> Vec<Store>) -> Self {
        let stores = Self::stores(make);
        let saved = (stores[0].save(), Model::new(), Watcher::default());
        Self {
            make,
            stores,
            model: Model::new(),
            watcher: Watcher::default(),
            now: 0,
            sent: Vec::new(),
            saved,
        }
    }

    /// The request that a draft stands for, as things are now.
    fn request(&mut self, draft: &Draft) -> Request {
        self.now = self.now.saturating_add_signed(draft.passes);
        if let Some(again) = &draft.again
            && !self.sent.is_empty()
        {
            let again = again.get(&self.sent).clone();
            // The rights were checked again.
            let author = Author {
                access: self.model.access,
                ..again.author
            };
            let now = self.now;
            return Request {
                now,
                author,
                ..again
            };
        }
        let (leases, sessions) = (self.model.leases(), self.model.sessions());
        let mut work = draft.work.clone();
        if let Work::Command(command) = &mut work {
            resolve(command, &leases);
        }
        let tag = draft.tag.as_ref().and_then(|tag| match tag {
            DraftTag::Once(id) => Some(Tag::Once(*id)),
            DraftTag::Session {
                session,
                ahead,
                acknowledged,
            } => {
                let (session, low) = *sessions.get(*session as usize)?;
                Some(Tag::Session {
                    session,
                    seq: low.wrapping_add(*ahead),
                    first_unacked: low + acknowledged,
                })
            }
        });
        let request = Request {
            now: self.now,
            tag,
            create_namespaces: draft.create_namespaces,
            author: Author {
                user: draft.author.0,
                is_admin: draft.author.1,
                access: self.model.access.saturating_sub(draft.outdated.into()),
            },
            work,
        };
        if tag.is_some() {
            self.sent.push(request.clone());
        }
        request
    }

    fn apply(&mut self, drafts: &[Draft]) {
        let told = self.model.told.len();
        let mut requests = Vec::new();
        let mut expected = Vec::new();
        for draft in drafts {
            let request = self.request(draft);
            expected.push(self.model.apply(&request));
            requests.push(request);
        }
        let told = &self.model.told[told..];
        for (from_end, store) in self.stores.iter_mut().rev().enumerate() {
            let batches = requests.chunks(if from_end == 0 { 1 } else { usize::MAX });
            let replies: Vec<_> = batches.flat_map(|batch| store.run(batch)).collect();
            assert_eq!(replies, expected);
            let events = std::mem::take(&mut store.events);
            let read = |event: &Event| {
                let name = event.namespace.to_string();
                (name, event.read(true, false).unwrap())
            };
            assert_eq!(events.iter().map(read).collect::<Vec<_>>(), told);
        }
        for event in told {
            self.watcher.hear(event);
        }
    }

    fn step(&mut self, step: &Move) {
        match step {
            Move::Apply(drafts) => self.apply(drafts),
            Move::Save => {
                let stream = self.stores[0].save();
                self.saved = (stream, self.model.clone(), self.watcher.clone());
            }
            Move::Restore => {
                for store in &mut self.stores {
                    store.restore(&self.saved.0).unwrap();
                }
                self.model = self.saved.1.clone();
                self.watcher = self.saved.2.clone();
            }
            Move::Migrate => {
                let stream = self.stores[0].save();
                self.stores = Self::stores(self.make);
                for store in &mut self.stores {
                    store.restore(&stream).unwrap();
                }
            }
            Move::Reopen => self.stores.iter_mut().for_each(|s| s.engine.reopen()),
            Move::List(list, max_bytes) => {
                for store in &self.stores {
                    check_list(store, &self.model, list.clone(), *max_bytes);
                }
            }
        }
    }

    fn check(&self) {
        let stream = self.stores[0].save();
        let sum = hash(&**self.stores[0].engine()).unwrap();
        for store in &self.stores {
            let engine = &**store.engine();
            self.model.check(store, &NAMES);
            invariants::check(engine);
            assert_eq!(self.watcher.0, invariants::contents(engine));
            assert_eq!(store.save(), stream, "snapshots of equal states differ");
            assert_eq!(hash(engine).unwrap(), sum);
        }
    }
}

/// Replaces the positions of leases by their ids.
fn resolve(command: &mut Command, leases: &[u64]) {
    let lease = |id: &mut u64| *id = leases.get(*id as usize).copied().unwrap_or(u64::MAX);
    let life = |lifetime: &mut Lifetime| {
        if let Lifetime::Lease(id) = lifetime {
            lease(id);
        }
    };
    match command {
        Command::Put(put) => life(&mut put.lifetime),
        Command::Touch(touch) => life(&mut touch.lifetime),
        Command::Increment(increment) => life(&mut increment.lifetime),
        Command::Txn(txn) => {
            for operation in txn.then.iter_mut().chain(&mut txn.otherwise) {
                if let Operation::Put(put) = operation {
                    life(&mut put.lifetime);
                }
            }
        }
        Command::KeepAliveLease(KeepAliveLease { id })
        | Command::RevokeLease(RevokeLease { id }) => {
            lease(id);
        }
        _ => {}
    }
}

/// Reads all pages of a listing and compares them with the model.
fn check_list(store: &Store, model: &Model, mut request: List, max_bytes: usize) {
    let engine = &**store.engine();
    let now = clock(engine).unwrap();
    let Some(mut expected) = model.entries(&request.namespace) else {
        let missing = list(engine, &request, max_bytes, now);
        assert!(matches!(missing, Err(StoreError::Refused(_))));
        return;
    };
    expected.retain(|entry| {
        entry.key.starts_with(&request.prefix)
            && request
                .start
                .as_ref()
                .is_none_or(|start| entry.key >= start)
            && request.end.as_ref().is_none_or(|end| entry.key < end)
    });
    if request.reverse {
        expected.reverse();
    }
    let mut found = Vec::new();
    loop {
        let page = list(engine, &request, max_bytes, now).unwrap();
        let sizes = page.entries.iter();
        let size: usize = sizes.map(|entry| entry.key.len() + entry.value.len()).sum();
        assert!(page.entries.len() <= request.limit as usize);
        assert!(size <= max_bytes || page.entries.len() == 1);
        assert!(page.next.is_none() || !page.entries.is_empty());
        found.extend(page.entries);
        request.page = page.next;
        if request.page.is_none() {
            break;
        }
    }
    assert_eq!(found, expected);
}

fn play(history: &[Move], make: fn() -> Vec<Store>) {
    let mut play = Play::new(make);
    for step in history {
        play.step(step);
        play.check();
    }
}

proptest! {
    // Opening RocksDB takes its time.
    #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]

    #[test]
    fn random_histories_agree_with_the_model_on_every_engine(
        history in prop::collection::vec(drafts::any_move(), 1..30),
    ) {
        play(&history, Store::on_every_engine);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, ..ProptestConfig::default() })]

    #[test]
    fn random_histories_agree_with_the_model(
        history in prop::collection::vec(drafts::any_move(), 1..40),
    ) {
        play(&history, || vec![Store::new(TestEngine::memory())]);
    }
}
