//! Prints a namespace of a backup in the format of `raftctl export`.
//!
//! The namespace is [loaded](super::scratch) into an engine, so that keys have the TTLs of their leases and expired
//! ones are omitted. Nothing is printed before the whole backup is verified.

use std::{
    fmt::Display,
    io::{self, Write},
    iter,
};

use common::{
    json::export::{Line, Settings},
    protocol::{Notified, ReadGroups, Rows},
    types::{ElementPage, List, ReadBlocks, ReadElements},
};
use raftnoded_base::{
    engine::Reader,
    limits::PAGE_BYTES,
    process::failure::{DATA, Failure},
};
use raftnoded_raft::Date;
use raftnoded_state::state_machine::{self, StoreError};
use serde::Serialize;

use super::{
    Source, rejected,
    scratch::{Scratch, Workplace},
};

/// The part of a state that is printed.
#[derive(Clone, Copy)]
pub(crate) struct Wanted<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) has_settings: bool,
    /// Whether keys have the TTL that they had in the state, instead of what is left of it today.
    pub(crate) keeps_expired: bool,
    /// The places for a state that does not fit into memory.
    pub(crate) workplace: &'a Workplace,
}

/// Writes the keys of a namespace.
pub(crate) fn extract(
    source: &Source,
    wanted: Wanted<'_>,
    output: &mut impl Write,
) -> Result<(), Failure> {
    let namespace = wanted.namespace;
    let scratch = Scratch::load(source, namespace, wanted.workplace)?;
    let state = &*scratch.engine;
    if !state_machine::exists(state, namespace)? {
        let all = state_machine::namespaces(state)?;
        let names: Vec<&str> = all.iter().map(|space| space.name.as_str()).collect();
        let names = names.join(", ");
        let message = format!("{source} has no namespace {namespace:?}; it has {names}");
        return Err(Failure::new(DATA, message));
    }
    // Unlike a backup, the snapshot of a member may have half of a change.
    if state_machine::require_unlocked(state, namespace, state_machine::KeyRange::ALL).is_err() {
        let message = format!(
            "{source} was taken during a large delete or undo; use a backup, or restore it and export the namespace"
        );
        return Err(Failure::new(DATA, message));
    }
    print(state, source, wanted, None, output)?;
    if !wanted.has_settings {
        let settings = settings(state, namespace).map_err(|error| rejected(error, source))?;
        warn_of_omitted(&settings, namespace);
    }
    Ok(())
}

/// Returns the settings of a namespace.
pub(super) fn settings(state: &dyn Reader, namespace: &str) -> Result<Settings, StoreError> {
    let mut settings = Settings::from(&state_machine::describe_settings(state, namespace)?);
    let notified = state_machine::notified(state, namespace)?;
    settings.notify_keyspace_events = (notified != Notified::default()).then_some(notified);
    if state_machine::predates_histories(state)? {
        settings.assume_history();
    }
    Ok(settings)
}

/// Names the settings that an import of only the keys would lose.
pub(super) fn warn_of_omitted(settings: &Settings, namespace: &str) {
    let omitted = settings.unusual().join(", ");
    if !omitted.is_empty() {
        let _ = writeln!(
            io::stderr(),
            "warning: the output lacks the settings of namespace {namespace:?}: {omitted}; with --settings, \
             `raftctl import NS` creates the namespace with them"
        );
    }
}

/// Notes what the reads of a damaged state have missed since its last call, and returns whether there was anything. It
/// gets the key whose parts were read, if any.
type NoteLosses<'a> = &'a dyn Fn(Option<&[u8]>) -> bool;

/// Writes a namespace of a state as an export. Returns the number of keys.
pub(super) fn print(
    state: &dyn Reader,
    source: &dyn Display,
    wanted: Wanted<'_>,
    note_losses: Option<NoteLosses<'_>>,
    output: &mut impl Write,
) -> Result<u64, Failure> {
    // `has_losses` also reports the losses, so some calls below ignore its result.
    let has_losses = |key: Option<&[u8]>| note_losses.is_some_and(|note| note(key));

    let namespace = wanted.namespace;
    let revision = state_machine::applied(state)?.map_or(0, |applied| applied.index);
    let settings = wanted.has_settings.then(|| settings(state, namespace));
    let settings = settings
        .transpose()
        .map_err(|error| rejected(error, source))?;
    let header = Line::header(namespace, None, revision).with_settings(settings.as_ref());
    write(output, &header).map_err(unwritable)?;

    // A date before that of the state does not age it.
    let today = if wanted.keeps_expired {
        0
    } else {
        Date::default().millis()
    };
    let state = &state_machine::aged(state, today)?;

    // Write the keys, one page at a time.
    let mut list = List {
        namespace: namespace.to_owned(),
        ..List::default()
    };
    let (now, mut keys) = (state_machine::clock(state)?, 0);
    loop {
        let typed = state_machine::list_typed(state, &list, PAGE_BYTES, now);
        let typed = typed.map_err(|error| rejected(error, source))?;

        // Report what the listing has missed. These losses belong to no single key.
        has_losses(None);

        for (entry, value_type) in typed.entries() {
            let key = Some(&entry.key[..]);
            if entry.collection().is_some() {
                let pages = |are_groups: bool| {
                    let read = ReadElements::new(namespace, entry.key.clone());
                    pages(state, read, are_groups, now)
                        .map(move |it| it.map_err(|error| rejected(error, source)))
                };

                // The first line of a damaged collection must have the length that is left. So read the collection once
                // in advance. `left` is the number of readable elements, or `None` if nothing is lost.
                let mut left = None;
                if note_losses.is_some() {
                    let mut length = 0;
                    for page in pages(false) {
                        length += page?.elements.len() as u64;
                    }
                    pages(true).for_each(drop);
                    left = has_losses(key).then_some(length);
                }

                if left == Some(0) {
                    continue;
                }

                // Write the elements, and then the consumer groups. Omit the groups after a loss, because they could
                // refer to lost items.
                let groups = left.is_none().then(|| pages(true));
                for (number, page) in pages(false).chain(groups.into_iter().flatten()).enumerate() {
                    let page = page?;
                    if number == 0 {
                        let mut line = Line::collection(entry, page.last_id);
                        if let Some((collection, length)) = line.collection.as_mut().zip(left) {
                            collection.length = length;
                        }
                        write(output, &line).map_err(unwritable)?;
                    }
                    for element in &page.elements {
                        write(output, &Line::element(element)).map_err(unwritable)?;
                    }
                }
            } else {
                write(output, &Line::typed(entry, value_type)).map_err(unwritable)?;
            }

            // The blocks of a Bloom filter follow the line of its key.
            if entry.bloom.is_some() {
                let mut read = ReadBlocks {
                    namespace: namespace.to_owned(),
                    key: entry.key.clone(),
                    ..ReadBlocks::default()
                };
                loop {
                    let blocks = state_machine::read_blocks(state, &read, PAGE_BYTES);
                    let blocks = blocks.map_err(|error| rejected(error, source))?;
                    let Some(last) = blocks.last() else { break };
                    read.after = Some((last.layer, last.block));
                    for block in &blocks {
                        write(output, &Line::block(block)).map_err(unwritable)?;
                    }
                }
            }

            // Report what the reads of this key have missed.
            has_losses(key);
            keys += 1;
        }

        list.page = typed.page.next;
        if list.page.is_none() {
            break;
        }
    }

    write(output, &Line::end(keys)).map_err(unwritable)?;
    output.flush().map_err(unwritable)?;
    Ok(keys)
}

/// Returns the pages with the elements of a collection, or with its consumer groups.
fn pages(
    state: &dyn Reader,
    read: ReadElements,
    are_groups: bool,
    now: u64,
) -> impl Iterator<Item = Result<ElementPage, StoreError>> {
    let rows = Rows::All;
    let mut next = Some(ReadGroups { read, rows });
    iter::from_fn(move || {
        let mut groups = next.take()?;
        let page = match are_groups {
            true => state_machine::read_groups(state, &groups, now),
            false => state_machine::read_elements(state, &groups.read, now),
        };
        groups.read.page = page.as_ref().ok().and_then(|it| it.next.clone());
        next = groups.read.page.is_some().then_some(groups);
        Some(page)
    })
}

fn unwritable(error: io::Error) -> Failure {
    Failure::new(1, format!("cannot write the keys: {error}"))
}

fn write(output: &mut impl Write, line: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *output, line)?;
    output.write_all(b"\n")
}
