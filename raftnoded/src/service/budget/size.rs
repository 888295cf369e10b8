//! The memory that requests and replies take, approximately.

use common::{
    Error,
    protocol::{HistoryReply, QueryReply, etcd},
    types::WatchReply,
};
use postcard::ser_flavors::Size;
use raftnoded_base::limits::{MAX_PARTS, Scale};
use serde::Serialize;

use super::ALLOWANCE;
use crate::service::limits::check_count;

/// How much larger a value can be in JSON: a control character becomes `\u0000`.
pub const JSON_GROWTH: usize = 6;

/// The memory of a part of a request or reply, without its bytes.
pub(crate) const PART_BYTES: usize = 128;

/// Returns about how many bytes the keys and values of a message have.
pub fn encoded(message: &impl Serialize) -> usize {
    postcard::serialize_with_flavor(message, Size::default()).unwrap_or_default()
}

/// Returns the memory to reserve for data that grows by a factor, on a connection with one request at a time.
pub fn grown(bytes: usize, growth: usize) -> usize {
    match bytes {
        ..=ALLOWANCE => 0,
        _ => bytes.saturating_mul(growth),
    }
}

/// # Errors
/// If the request has more than [`MAX_PARTS`] times the scale.
pub(crate) fn of_request(
    request: &impl Serialize,
    parts: usize,
    scale: Scale,
) -> Result<usize, Error> {
    let limit = MAX_PARTS * scale.get() as usize;
    let kinds = "operations, keys, fields and items; send several";
    check_count("a request", parts, limit, kinds)?;
    Ok(encoded(request) + parts * PART_BYTES)
}

pub(crate) fn of_reply(reply: &QueryReply) -> usize {
    let parts = match reply {
        QueryReply::Found(found) => found.entries.len(),
        QueryReply::Entries(page) => page.entries.len(),
        QueryReply::Typed(typed) => typed.page.entries.len(),
        QueryReply::Whole(page) => {
            let elements: usize = page.elements.iter().flatten().map(Vec::len).sum();
            page.typed.page.entries.len() + elements
        }
        QueryReply::Namespaces(all) => all.len(),
        QueryReply::Caches(all) => all.len(),
        QueryReply::CacheInfos(all) => all.len(),
        QueryReply::Leases(page) => page.leases.len(),
        QueryReply::Access(list) => list.grantees.len() + list.tokens.len(),
        QueryReply::UserDatabases(all) => all.len(),
        QueryReply::Steps(reply) => reply.results.len(),
        QueryReply::Elements(page) => page.elements.len(),
        QueryReply::Browsed(page) => page.items.len(),
        QueryReply::EtcdTenants(all) => all.namespaces.len() + all.tokens.len(),
        QueryReply::Entry(_)
        | QueryReply::LargeHashes(_)
        | QueryReply::Settings(_)
        | QueryReply::ClusterSettings(_)
        | QueryReply::SettingsPreview(_)
        | QueryReply::Count(_)
        | QueryReply::Namespace(_)
        | QueryReply::Lease(_)
        | QueryReply::Place(_)
        | QueryReply::Revision(_)
        | QueryReply::View(_)
        | QueryReply::Closed(())
        | QueryReply::Schedules(_)
        | QueryReply::KeptLogs(_)
        | QueryReply::Blocks(_)
        | QueryReply::Sender(_) => 0,
    };

    encoded(reply) + parts * PART_BYTES
}

pub(crate) fn of_history(reply: &HistoryReply) -> usize {
    // The encoding of a reply lacks the fields that only `HistoryReply::Detailed` carries.
    let mut details = 0;
    let parts = match reply {
        HistoryReply::At(reply) => return of_reply(reply),
        HistoryReply::Changes(page) => {
            let moves = page.changes.iter().flat_map(|change| &change.moved);
            details = moves.map(encoded).sum();
            2 * page.changes.len()
        }
        HistoryReply::Plan(plan) => plan.keys.len(),
        HistoryReply::Scrub(members) => members.len(),
        HistoryReply::Histories(all) => all.len(),
        HistoryReply::UndoPreview(preview) => {
            details = encoded(&preview.notes);
            preview.effects.keys.len() + preview.notes.len()
        }
        HistoryReply::DeletePreview(preview) => preview.not_kept_keys.len(),
        HistoryReply::Diff(page) => 2 * page.differences.len(),
        HistoryReply::Job(_) | HistoryReply::JobOutcome(_) | HistoryReply::Detailed(_) => 0,
    };
    encoded(reply) + details + parts * PART_BYTES
}

pub(crate) fn of_etcd(reply: &etcd::Reply) -> usize {
    reply.size() as usize + reply.answers.len() * PART_BYTES
}

pub(crate) fn of_events(reply: &WatchReply) -> usize {
    encoded(reply) + reply.events.len() * PART_BYTES
}

#[cfg(test)]
mod tests {
    use common::ErrorCode;

    use super::*;

    /// Clients split a request after this code.
    #[test]
    fn a_request_with_too_many_parts_is_too_large() {
        assert!(of_request(&(), MAX_PARTS, Scale::SMALL).is_ok());

        let error = of_request(&(), MAX_PARTS + 1, Scale::SMALL).unwrap_err();
        assert_eq!(error.code(), ErrorCode::TooLarge);
    }
}
