//! Follows keys through their moves, in all histories.
//!
//! A value keeps its secrets when its key moves. So it is as private as the names that it has got since, and a purge
//! erases it under all its names.
//!
//! The search follows names, and ignores deletes. So it may also reach another key that has had one of those names.
//! That hides or erases a past value too many, and never one too few.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use common::types::KeyName;
use raftnoded_base::engine::{EngineError, Reader};

use super::log::{CONTINUE, Change, Log};
use crate::state_machine::layout::{namespace, user::KeyRights};
use crate::state_machine::refusal::StoreError;

/// Some keys of each namespace, each with a revision.
pub(crate) type Names = BTreeMap<String, BTreeMap<Bytes, u64>>;

/// Passes the key, the new name and the revision of each move out of a namespace, from a revision on.
fn departures(
    reader: &dyn Reader,
    namespace: &str,
    since: u64,
    mut visit: impl FnMut(&[u8], &dyn Fn() -> KeyName, u64),
) -> Result<(), EngineError> {
    let log = match Log::open(reader, namespace, u64::MAX) {
        Ok(log) => log,
        Err(StoreError::Engine(error)) => return Err(error),
        Err(StoreError::Refused(_)) => return Ok(()),
    };

    log.after(since.saturating_sub(1), |change: &Change<'_>| {
        if let Some(link) = change.link.filter(|link| !link.is_arrival) {
            visit(change.key, &|| link.name(namespace), change.head.revision);
        }
        CONTINUE
    })
}

/// Returns the moves that some keys have made from a revision on, oldest first: the revision, the old name and the new
/// one. `is_start` chooses the keys in the namespace `own`.
fn later_moves(
    reader: &dyn Reader,
    own: &str,
    since: u64,
    is_start: &dyn Fn(&[u8]) -> bool,
) -> Result<BTreeSet<(u64, KeyName, KeyName)>, EngineError> {
    // `reached` has the first arrival at each name. A history is scanned again if a key arrives from another one.
    let (mut moves, mut reached) = (BTreeSet::new(), BTreeMap::<KeyName, u64>::new());
    let mut due = BTreeMap::from([(own.to_owned(), since)]);

    while let Some((namespace, since)) = due.pop_first() {
        departures(reader, &namespace, since, |key, new_name, revision| {
            let old = || KeyName::new(&namespace, key.to_vec());
            let has_arrived =
                || !reached.is_empty() && reached.get(&old()).is_some_and(|at| *at <= revision);
            if !((namespace == own && is_start(key)) || has_arrived()) {
                return;
            }

            let new = new_name();
            let is_news = moves.insert((revision, old(), new.clone()));
            if is_news && new.namespace != namespace {
                let since = due.entry(new.namespace.clone()).or_insert(revision);
                *since = revision.min(*since);
            }
            let first = reached.entry(new).or_insert(revision);
            *first = revision.min(*first);
        })?;
    }
    Ok(moves)
}

/// The keys of one namespace that have moved to a name which a user may not read, each with its last such move.
#[derive(Default)]
pub(crate) struct Private(BTreeMap<Bytes, u64>);

impl Private {
    /// Finds them among the keys that `is_wanted` chooses, from a revision on.
    pub(crate) fn find(
        log: &Log<'_>,
        user: u64,
        since: u64,
        is_wanted: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Self, EngineError> {
        let rights = KeyRights::new(log.reader, user);
        if rights.may_read_all()? {
            return Ok(Self::default());
        }
        let moves = later_moves(log.reader, log.name, since, is_wanted)?;

        // Go back in time, so that a private name marks all names before it. One revision may have several moves of a
        // key in any order, so repeat until nothing changes.
        let mut private = BTreeMap::<&KeyName, u64>::new();
        let mut is_complete = false;
        while !std::mem::replace(&mut is_complete, true) {
            for (revision, old, new) in moves.iter().rev() {
                let is_private_since =
                    |name| private.get(name).is_some_and(|last| last >= revision);
                if !is_private_since(old)
                    && (is_private_since(new) || !rights.may_read(&new.namespace, &new.key)?)
                {
                    private.insert(old, *revision);
                    is_complete = false;
                }
            }
        }

        let own = private
            .into_iter()
            .filter(|(name, _)| name.namespace == log.name);
        Ok(Self(
            own.map(|(name, last)| (name.key.clone(), last)).collect(),
        ))
    }

    /// Returns whether the user must not get the value that a revision has written to a key.
    pub(crate) fn hides(&self, key: &[u8], written: u64) -> bool {
        self.0.get(key).is_some_and(|last| written <= *last)
    }
}

/// Returns the other names that the past values of a key have had: the earlier ones with the revision at which the key
/// left them, and the later ones with the revision at which it arrived.
pub(crate) fn other_names(reader: &dyn Reader, name: &KeyName) -> Result<[Names; 2], EngineError> {
    let mut later = Names::new();
    for (revision, _, new) in later_moves(reader, &name.namespace, 0, &|key| key == name.key)? {
        let keys = later.entry(new.namespace).or_default();
        keys.entry(new.key).or_insert(revision);
    }

    // The namespace of the key may have no history, or a shorter one. So look for its departures in all histories.
    let mut namespaces = Vec::new();
    for found in super::all(reader) {
        namespaces.extend(namespace::by_id(reader, found?.0)?.map(|(namespace, _)| namespace));
    }

    let mut earlier = Names::from([(
        name.namespace.clone(),
        [(name.key.clone(), u64::MAX)].into(),
    )]);
    let mut is_complete = false;
    while !std::mem::replace(&mut is_complete, true) {
        for namespace in &namespaces {
            departures(reader, namespace, 0, |key, new_name, revision| {
                let left_at =
                    |namespace: &str, key: &[u8]| earlier.get(namespace)?.get(key).copied();
                let new = new_name();
                if left_at(&new.namespace, &new.key) >= Some(revision)
                    && left_at(namespace, key) < Some(revision)
                {
                    let keys = earlier.entry(namespace.clone()).or_default();
                    keys.insert(Bytes::copy_from_slice(key), revision);
                    is_complete = false;
                }
            })?;
        }
    }
    Ok([earlier, later])
}
