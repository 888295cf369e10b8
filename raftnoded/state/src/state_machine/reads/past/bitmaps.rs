//! Gives the events of short bitmaps their values.
//!
//! Such an event has only a [`patch`]. Its value is the current bitmap, with all later changes taken back. So events
//! are joined newest first, and each one starts from the result of the last.

use std::collections::BTreeMap;

use raftnoded_base::engine::{EngineError, RawKey, Reader};
use raftnoded_base::limits::MAX_BITMAP_READ;

use crate::state_machine::context::bits;
use crate::state_machine::derived::{events::Event, history::patch};
use crate::state_machine::layout::{entry::Found, keys::Key, namespace, record};

/// The bitmaps before the events that were passed so far, as far as they are known.
#[derive(Default)]
pub(super) struct Rewinder(BTreeMap<RawKey, Vec<u8>>);

impl Rewinder {
    /// Takes an event back. It keeps only the first `limit` bytes of the bitmap.
    fn pass(&mut self, event: &Event, limit: u64) -> Result<(), EngineError> {
        let place = Key::decode(&event.place)?;
        let old = event.old.as_deref().unwrap_or_default();
        let (mut value, spans) = match (record::as_patch(place, old)?, self.0.remove(&event.place))
        {
            (Some((true, spans)), _) => (Vec::new(), spans),
            (Some((false, spans)), Some(later)) => (later, spans),
            _ => return Ok(()),
        };
        let size = record::patched_size(old).unwrap_or_default();
        value.resize(size.min(limit) as usize, 0);
        patch::apply(place, spans, &mut value)?;
        self.0.insert(event.place.clone(), value);
        Ok(())
    }

    /// Replaces the patches of an event by values. `written` returns its new value, if no later event has left that.
    pub(super) fn join(
        &mut self,
        event: &mut Event,
        written: impl FnOnce() -> Result<Option<Vec<u8>>, EngineError>,
    ) -> Result<(), EngineError> {
        // The deletion of a namespace has no key.
        if event.place.is_empty() {
            return Ok(());
        }
        let place = Key::decode(&event.place)?;
        if let Some(new) = &mut event.new
            && record::patched_size(new).is_some()
        {
            if !self.0.contains_key(&event.place)
                && let Some(value) = written()?
            {
                self.0.insert(event.place.clone(), value);
            }
            *new = patch::entry(place, new, self.value(&event.place))?;
        }
        self.pass(event, MAX_BITMAP_READ)?;
        if let Some(old) = &mut event.old
            && record::patched_size(old).is_some()
        {
            *old = patch::entry(place, old, self.value(&event.place))?;
        }
        Ok(())
    }

    fn value(&self, place: &RawKey) -> Option<&[u8]> {
        self.0.get(place).map(Vec::as_slice)
    }
}

/// Returns up to `limit` bytes of a key, if it is a short bitmap now.
pub(super) fn current(
    view: &dyn Reader,
    place: Key<'_>,
    limit: u64,
) -> Result<Option<Vec<u8>>, EngineError> {
    // A deleted namespace may have lost some blocks already.
    if let Key::Entry(id, _) = place
        && namespace::by_id(view, id)?.is_some()
        && let Some(found) = Found::get(view, place)?
    {
        return bits::start_of(view, &found, limit);
    }
    Ok(None)
}

/// Gives consecutive events of a watch the values of their bitmaps. `later` has all further events of those keys, up to
/// the revision of the view. An event whose value is lost then [says so](Event::lacks_value).
///
/// # Errors
/// If a record is damaged.
pub fn join_bitmaps(
    view: &dyn Reader,
    events: &mut [Event],
    later: &[Event],
) -> Result<(), EngineError> {
    // Read each bitmap only as far as its last event needs it. It may have grown since, and would then take much more
    // memory than the result.
    let mut sizes = BTreeMap::new();
    for event in &*events {
        if let Some(size) = event.new.as_deref().and_then(record::patched_size) {
            sizes.insert(&event.place, size);
        }
    }
    let mut rewinder = Rewinder::default();
    for (&place, &size) in &sizes {
        if let Some(value) = current(view, Key::decode(place)?, size)? {
            rewinder.0.insert(place.clone(), value);
        }
    }

    // Take the later changes back, and then give the events their values, newest first.
    for event in later.iter().rev() {
        if let Some(&size) = sizes.get(&event.place) {
            rewinder.pass(event, size)?;
        }
    }
    for event in events.iter_mut().rev() {
        rewinder.join(event, || Ok(None))?;
    }
    Ok(())
}
