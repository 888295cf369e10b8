//! The state of a batch, and its savepoints.
//!
//! One [`Store`] serves a run of log entries. [`Store::end_entry`] follows each entry, and [`Store::finish`] returns the
//! writes and events of all of them. Nothing reaches the engine or a watcher before that.
//!
//! Within an entry, [`Store::atomically`] sets a savepoint in the batch and in the derived parts. If the third put of a
//! transaction is refused, the first two thus leave no record, no change in a history, and no event.

use std::ops::{Deref, DerefMut};

use common::Error;
use raftnoded_base::engine::{EngineError, Reader};

use crate::state_machine::context::Context;
use crate::state_machine::derived::cache::Caches;
use crate::state_machine::derived::events::{Applied, Events};
use crate::state_machine::derived::history::recorder::Recorder;
use crate::state_machine::derived::notifications::Notifications;
use crate::state_machine::derived::quota::Quotas;
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::keys::{Key, NamespaceId};
use crate::state_machine::layout::namespace;
use crate::state_machine::layout::record::NamespaceRecord;
use crate::state_machine::refusal::StoreError;

/// A [`Context`] with the state of each derived part. It dereferences to the context.
pub(crate) struct Store<'a> {
    pub cx: Context<'a>,
    pub recorder: Recorder,
    pub quotas: Quotas,
    pub caches: Caches,
    pub events: Events,
    pub notifications: Notifications,
    decoded: Decoded,
}

/// Records of the batch that nearly every write reads. A rollback forgets them.
#[derive(Default)]
struct Decoded {
    /// The namespace of the last put.
    namespace: Option<(String, NamespaceRecord)>,
    /// A namespace, and whether it is for etcd.
    etcd: Option<(NamespaceId, bool)>,
}

impl<'a> Deref for Store<'a> {
    type Target = Context<'a>;

    fn deref(&self) -> &Self::Target {
        &self.cx
    }
}

impl DerefMut for Store<'_> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.cx
    }
}

impl<'a> Store<'a> {
    /// Starts a batch on top of the state in `base`.
    pub fn new(base: &'a dyn Reader) -> Result<Self, EngineError> {
        Ok(Self {
            cx: Context::new(base)?,
            recorder: Recorder::default(),
            quotas: Quotas::default(),
            caches: Caches::default(),
            events: Events::new(),
            notifications: Notifications::default(),
            decoded: Decoded::default(),
        })
    }

    /// Ends a log entry. Its changes can no longer be undone, so they go to subscribers and histories.
    pub fn end_entry(&mut self) -> Result<(), EngineError> {
        self.notifications
            .publish(&self.cx.batch, &mut self.events)?;
        self.recorder.append_changes(&mut self.cx)?;
        self.events.end_entry(self.cx.index);
        Ok(())
    }

    /// Returns the effect of all log entries.
    pub fn finish(mut self) -> Applied {
        // Write the records that change with nearly every entry. They are stored only once for each batch.
        self.recorder.flush(&mut self.cx.batch);
        self.store_clock();

        let mut applied = self.events.finish();
        applied.writes = self.cx.batch.into_writes();
        applied.access = self.cx.access;
        applied
    }

    /// Runs a command or a step, and asserts that a refusal leaves nothing for watchers. So `change` must make all
    /// checks before its first write, or work [`atomically`](Self::atomically).
    #[inline]
    pub fn checked<T>(
        &mut self,
        change: impl FnOnce(&mut Self) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let before = self.events.progress();
        let result = change(self);
        debug_assert!(
            !matches!(result, Err(StoreError::Refused(_))) || self.events.progress() == before,
            "a refusal has no events, messages or purges"
        );
        result
    }

    /// Undoes the changes and events of `change` if it fails.
    pub fn atomically<T>(
        &mut self,
        change: impl FnOnce(&mut Self) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.tentatively(change, Result::is_ok)
    }

    /// Undoes the changes and events of `change`, unless `keeps` accepts its result.
    pub fn tentatively<T>(
        &mut self,
        change: impl FnOnce(&mut Self) -> T,
        keeps: impl FnOnce(&T) -> bool,
    ) -> T {
        let recorded = self.recorder.savepoint();
        let events = self.events.savepoint();
        let notifications = self.notifications.len();
        let quotas = self.quotas;
        self.batch.set_savepoint();

        let result = change(self);

        if keeps(&result) {
            self.batch.release_savepoint();
        } else {
            self.batch.roll_back();
            self.recorder.roll_back(recorded);
            self.events.roll_back(events);
            self.notifications.truncate(notifications);
            self.quotas = quotas;
            // Forget the decoded records, because they may come from the writes that were just undone.
            self.decoded = Decoded::default();
        }
        result
    }

    /// Runs `change`, and undoes it if it fails because a large change has locked one of its keys.
    #[inline]
    pub fn respecting_locks<T, E>(
        &mut self,
        change: impl FnOnce(&mut Self) -> Result<T, E>,
    ) -> Result<T, E> {
        // Usually no large change is running, and the change needs no savepoint.
        if self.locks.holders().is_empty() {
            return change(self);
        }

        self.cx.locks.enforce(&mut self.cx.batch);
        let result = self.tentatively(change, Result::is_ok);
        self.batch.set_locks(Vec::new());
        result
    }

    /// Removes the record of a namespace.
    pub fn remove_namespace(&mut self, name: &str) {
        self.batch.delete(Key::Namespace(name).encode());
        self.decoded.namespace = None;
    }

    /// Returns whether a namespace is for etcd. It looks that up once for consecutive writes.
    pub fn is_etcd(&mut self, name: &str, id: NamespaceId) -> Result<bool, EngineError> {
        let is_etcd = match self.decoded.etcd {
            Some((known, is_etcd)) if known == id => is_etcd,
            _ => self.has(Feature::Etcd) && self.batch.get(&Key::Etcd(name).encode())?.is_some(),
        };
        self.decoded.etcd = Some((id, is_etcd));
        Ok(is_etcd)
    }

    /// Refuses a change if the namespace is for etcd. `lack` says what such a namespace does not have.
    pub fn refuse_in_etcd(
        &mut self,
        name: &str,
        id: NamespaceId,
        lack: &str,
    ) -> Result<(), StoreError> {
        if !self.is_etcd(name, id)? {
            return Ok(());
        }
        let message = format!("namespace {name:?} is for etcd clients, so {lack}");
        Err(Error::Invalid { message }.into())
    }

    /// Like [`namespace::find`], but decodes the record once for consecutive writes to a namespace.
    pub fn namespace(&mut self, name: &str) -> Result<Option<NamespaceRecord>, EngineError> {
        if let Some((known, record)) = &self.decoded.namespace
            && known == name
        {
            return Ok(Some(record.clone()));
        }

        let found = namespace::find(&self.batch, name)?;
        self.decoded.namespace = found.clone().map(|record| (name.to_owned(), record));
        Ok(found)
    }

    /// Writes the record of a namespace, and keeps its decoded copy up to date.
    pub fn store_namespace(&mut self, name: &str, record: &NamespaceRecord) {
        namespace::store(&mut self.batch, name, record);
        if let Some((known, decoded)) = &mut self.decoded.namespace
            && known == name
        {
            decoded.clone_from(record);
        }
    }
}
