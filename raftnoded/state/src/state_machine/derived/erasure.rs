//! Erased values: those that a purge, a history that was turned off, or a deleted namespace has left behind.
//!
//! Kept replies may have such values. There are too many to search in one log entry, and they name no namespace. But
//! the command of a retry does. So erasing only stores [marks](Mark), and a retry is compared with them.
//!
//! A *sweep* later blanks the replies that may have an erased value, and removes the marks. It cannot tell
//! namespaces apart, so it waits until those replies are too old for a retry. Only a *scrub* makes it due at once.
//! After that sweep, each member removes the old bytes from its files.
//!
//! # Invariants
//!
//! - A kept reply with an erased value is blank, or a mark with a later revision covers it.
//! - No record has a value that was erased up to [`Erasure::clean`].
//! - Only a state with [`Feature::Erasure`] has these records. Watches and backups need none.

use bytes::Bytes;
use raftnoded_base::engine::{EngineError, Reader};
use raftnoded_base::limits::SWEEP_DELAY;
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use super::events::{Erased, Events};
use crate::state_machine::context::Context;
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::{globals::clock, keys::Key, proposal::Upkeep, record};

/// The progress of erasing, in revisions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erasure {
    /// The last command that erased values.
    pub(crate) latest: u64,
    /// The last of them that a scrub must cover.
    pub requested: u64,
    /// The last of them for which the members can scrub their files.
    pub clean: u64,
    pub(crate) sweep: Option<Sweep>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sweep {
    /// It covers the commands up to this revision.
    pub(crate) revision: u64,
    /// When it starts, by the clock; `None` for a scrub.
    pub(crate) due: Option<u64>,
    /// The last record that it has passed.
    pub(crate) after: Option<Bytes>,
}

impl Erasure {
    /// Returns the progress in a state.
    pub fn of(reader: &dyn Reader) -> Result<Self, EngineError> {
        Ok(record::find(reader, Key::Erasure)?.unwrap_or_default())
    }

    /// Plans a sweep, unless there is one. Later commands do not restart it, so it always ends.
    pub(crate) fn plan(&mut self, clock: u64) {
        let (revision, due) = match self.requested > self.clean {
            true => (self.requested, None),
            false => (self.latest, Some(clock.saturating_add(SWEEP_DELAY))),
        };
        self.sweep.get_or_insert(Sweep {
            revision,
            due,
            after: None,
        });
    }

    pub(crate) fn store(&self, cx: &mut Context<'_>) {
        record::put(&mut cx.batch, Key::Erasure, self);
    }
}

/// Erased values. The record of a mark has the last revision that erased them.
///
/// `None` stands for all keys. Only a hash is stored, because the key may be the secret.
#[derive(Clone, Copy, Serialize)]
pub(crate) enum Mark<'a> {
    /// In this namespace.
    In(&'a str, Option<&'a [u8]>),
    /// In some namespace.
    Anywhere(Option<&'a [u8]>),
}

impl Mark<'_> {
    fn key(self) -> Key<'static> {
        Key::Erased(SipHasher13::new().hash(&record::encode(&self)))
    }

    fn set(self, cx: &mut Context<'_>) {
        record::put(&mut cx.batch, self.key(), &cx.index);
    }

    pub(crate) fn is_after(self, reader: &dyn Reader, revision: u64) -> Result<bool, EngineError> {
        Ok(record::find(reader, self.key())? > Some(revision))
    }
}

/// Notes that the current command erases the past values of a key, or of all keys. It takes constant time.
pub(crate) fn note(
    cx: &mut Context<'_>,
    events: &mut Events,
    namespace: &str,
    key: Option<&[u8]>,
) -> Result<(), EngineError> {
    events.note_erased(Erased {
        namespace: namespace.to_owned(),
        revision: cx.index,
        is_whole: key.is_none(),
    });
    if cx.has(Feature::Erasure) {
        Mark::In(namespace, key).set(cx);
        Mark::Anywhere(key).set(cx);
        let mut erasure = Erasure::of(&cx.batch)?;
        erasure.latest = cx.index;
        erasure.plan(cx.clock);
        erasure.store(cx);
    }
    Ok(())
}

/// Requests a scrub, unless nothing was erased since the last request. Returns the revision that it covers.
pub(crate) fn scrub(cx: &mut Context<'_>) -> Result<u64, EngineError> {
    let mut erasure = Erasure::of(&cx.batch)?;
    // Commands before the upgrade have left no marks.
    if erasure.latest == 0 {
        Mark::Anywhere(None).set(cx);
        erasure.latest = cx.index;
    }
    if erasure.requested < erasure.latest {
        erasure.requested = erasure.latest;
        erasure.sweep.take_if(|sweep| sweep.due.is_some());
        erasure.plan(cx.clock);
        erasure.store(cx);
    }
    Ok(erasure.requested)
}

/// Returns the next step of a sweep, if one is due.
pub fn due_sweep(reader: &dyn Reader) -> Result<Option<Upkeep>, EngineError> {
    Ok(match Erasure::of(reader)?.sweep {
        Some(Sweep { revision, due, .. }) if due <= Some(clock(reader)?) => {
            Some(Upkeep::Sweep { revision })
        }
        _ => None,
    })
}
