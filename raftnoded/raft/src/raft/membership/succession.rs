//! Finds out whether another member has a later membership of the same history.
//!
//! An index or an id alone cannot tell. A member that runs from an old image may change its members, too, and then both
//! histories use the same numbers. So the other member must also have the entry of the asker's membership in its log.

use crate::raft::{
    core::consensus::Consensus,
    peer::protocol::{self, Ancestry, Expected, Reply, Request},
    storage::log::marks::matches,
    timing::Timeouts,
};

/// How the membership of another member is related to that of this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Succession {
    /// It follows the membership with the index `after`, and was committed by `term`.
    Later { after: u64, term: u64 },
    /// It does not follow.
    Other,
}

/// Asks the member at an address about the membership that this one has applied. Returns `None` if it cannot tell.
pub(crate) async fn ask(
    consensus: &Consensus,
    address: &str,
    expected: Expected,
) -> Option<Succession> {
    let applied = consensus.applied_members();
    let index = applied.membership.log_id().as_ref()?.index();

    // A later entry stands for one that the log has forgotten.
    let log = consensus.log();
    let mut entry = log.mark(index).await.ok()?;
    if let Some(purged) = log.purged().filter(|_| entry.is_none()) {
        entry = log.mark(purged.index).await.ok()?;
    }

    let request = Request::Succeeds(Ancestry {
        cluster: consensus.id().cluster,
        membership: index,
        entry,
        highest_id: applied.highest_id,
        applied: consensus.applied(),
    });
    let asked = protocol::ask(consensus.keys(), address, expected, request, Timeouts::CALL);
    match asked.await.ok()? {
        Reply::Succeeded { term } => Some(Succession::Later { after: index, term }),
        Reply::Done => Some(Succession::Other),
        _ => None,
    }
}

/// Answers [`ask`].
pub(crate) async fn answer(consensus: &Consensus, theirs: Ancestry) -> Reply {
    let applied = consensus.applied_members();
    let has_joined = applied.membership.get_node(&consensus.node_id()).is_some();
    if theirs.cluster != consensus.id().cluster || !has_joined {
        return Reply::NotReady;
    }

    let index = applied.membership.log_id().map(|id| id.index());
    if index <= Some(theirs.membership) {
        return Reply::Done;
    }

    let log = consensus.log();
    let has_entry = match theirs.entry {
        // All members of a cluster begin with the same membership, which has no mark.
        None => true,
        Some(entry) => match log.mark(entry.index).await {
            Ok(Some(own)) => matches(own, entry),
            // The log has forgotten that entry, or has never had it. The asker must then be ahead in no respect.
            Ok(None) => {
                applied.highest_id >= theirs.highest_id && consensus.applied() > theirs.applied
            }
            Err(_) => return Reply::NotReady,
        },
    };

    // The term is read last, so that it covers the commit.
    match consensus.own_term() {
        Some(own) if has_entry => Reply::Succeeded { term: own.term },
        Some(_) => Reply::Done,
        None => Reply::NotReady,
    }
}
