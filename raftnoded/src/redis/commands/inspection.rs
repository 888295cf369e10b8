//! OBJECT and MEMORY: how a key is stored.

use common::types::{CollectionKind, Entry};

use super::{
    Answer, OpenRun, Plan, Reply, Request,
    collections::{at_least, unsigned},
    inspect, integer,
    keys::{read_typed, type_of, typed},
    option, syntax_error,
};

/// The longest string that Redis stores in its object.
const EMBEDDED_BYTES: usize = 44;

/// Returns the encoding that Redis has for a key of this type and form.
fn encoding(entry: &Entry, kind: &str) -> &'static str {
    match entry.collection().map(|it| it.kind) {
        Some(CollectionKind::List) => "quicklist",
        Some(CollectionKind::SortedSet) => "skiplist",
        Some(CollectionKind::Stream) => "stream",
        Some(CollectionKind::Bitmap) => "raw",
        Some(_) => "hashtable",
        None if kind == "hash" => "listpack",
        None if entry.bloom.is_some() || entry.value.len() > EMBEDDED_BYTES => "raw",
        None if integer(&entry.value).is_ok() => "int",
        None => "embstr",
    }
}

pub(super) fn object(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let reply: fn(&Entry, &str) -> Reply = match &*option(&request[1]) {
        "encoding" => |entry, kind| Reply::text(encoding(entry, kind)),
        "refcount" => |_, _| Reply::Integer(1),
        // A key has no time of its last use.
        "idletime" => |_, _| Reply::Integer(0),
        "freq" => |_, _| {
            Reply::error("An LFU maxmemory policy is not selected, access frequency not tracked.")
        },
        _ => return Err(syntax_error()),
    };
    run.steps.extend(read_typed(run.namespace, &request[2]));
    Ok(Box::new(move |results| {
        let found = typed(results)?;
        Ok(found.map_or(Reply::Null, |(entry, value_type)| {
            reply(&entry, type_of(&entry, value_type))
        }))
    }))
}

/// Replies with the size that quotas count.
pub(super) fn memory(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let key = &request[2];
    match &request[3..] {
        [] => {}
        [name, count] if option(name) == "samples" => {
            at_least(0, count, "syntax error")?;
        }
        _ => return Err(syntax_error()),
    }
    run.push(inspect(run.namespace, key));
    let name = key.len() as u64;
    Ok(Box::new(move |results| {
        Ok(results
            .entry()?
            .map_or(Reply::Null, |it| unsigned(name + it.size)))
    }))
}
