//! Prints a namespace of a backup in the format of `raftctl export`.
//!
//! The namespace is [loaded](super::scratch) into an engine, so that keys have the TTLs of their leases and expired
//! ones are omitted. Nothing is printed before the whole backup is verified.

use std::io::{self, Write};

use common::{
    json::export::Line,
    protocol::{ReadGroups, Rows},
    types::{List, ReadBlocks, ReadElements},
};
use serde::Serialize;

use super::{Source, rejected, scratch::Scratch};
use crate::{
    limits::PAGE_BYTES,
    process::failure::{DATA, Failure},
    state_machine,
};

/// Writes the keys of a namespace.
pub(crate) fn extract(
    source: &Source,
    namespace: &str,
    output: &mut impl Write,
) -> Result<(), Failure> {
    let scratch = Scratch::load(source, namespace)?;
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
    let unwritable = |error: io::Error| Failure::new(1, format!("cannot write the keys: {error}"));
    let revision = state_machine::applied(state)?.map_or(0, |applied| applied.index);
    write_sorted(output, &Line::header(namespace, None, revision)).map_err(unwritable)?;
    let mut list = List {
        namespace: namespace.to_owned(),
        ..List::default()
    };
    let mut keys = 0;
    loop {
        let now = state_machine::clock(state)?;
        let typed = state_machine::list_typed(state, &list, PAGE_BYTES, now);
        let typed = typed.map_err(|error| rejected(error, source))?;
        keys += typed.page.entries.len() as u64;
        for (entry, value_type) in typed.entries() {
            if entry.collection().is_some() {
                let mut read = ReadElements::new(namespace, entry.key.clone());
                loop {
                    let page = state_machine::read_elements(state, &read, now);
                    let page = page.map_err(|error| rejected(error, source))?;
                    if read.page.is_none() {
                        write(output, &Line::collection(entry, page.last_id))
                            .map_err(unwritable)?;
                    }
                    for element in &page.elements {
                        write(output, &Line::element(element)).map_err(unwritable)?;
                    }
                    read.page = page.next;
                    if read.page.is_none() {
                        break;
                    }
                }
                let mut groups = ReadGroups {
                    read,
                    rows: Rows::All,
                };
                loop {
                    let page = state_machine::read_groups(state, &groups, now);
                    let page = page.map_err(|error| rejected(error, source))?;
                    for row in &page.elements {
                        write(output, &Line::element(row)).map_err(unwritable)?;
                    }
                    groups.read.page = page.next;
                    if groups.read.page.is_none() {
                        break;
                    }
                }
                continue;
            }
            write(output, &Line::typed(entry, value_type)).map_err(unwritable)?;
            let mut read = ReadBlocks {
                namespace: namespace.to_owned(),
                key: entry.key.clone(),
                ..ReadBlocks::default()
            };
            while entry.bloom.is_some() {
                let blocks = state_machine::read_blocks(state, &read, PAGE_BYTES);
                let blocks = blocks.map_err(|error| rejected(error, source))?;
                let Some(last) = blocks.last() else { break };
                read.after = Some((last.layer, last.block));
                for block in &blocks {
                    write_sorted(output, &Line::block(block)).map_err(unwritable)?;
                }
            }
        }
        list.page = typed.page.next;
        if list.page.is_none() {
            break;
        }
    }
    write(output, &Line::end(keys)).map_err(unwritable)?;
    output.flush().map_err(unwritable)
}

/// Writes the fields in alphabetical order, as released versions of this command do for headers and blocks.
fn write_sorted(output: &mut impl Write, line: &Line) -> io::Result<()> {
    write(output, &serde_json::to_value(line)?)
}

fn write(output: &mut impl Write, line: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *output, line)?;
    output.write_all(b"\n")
}
