//! Removes what the [deadlines] show as due.

use raftnoded_base::engine::EngineError;
use raftnoded_base::limits::PIECE_BYTES;

use crate::state_machine::apply::retry::{self, session::Sessions};
use crate::state_machine::commands::{access, large_change::postpone, lease};
use crate::state_machine::layout::deadlines::{self, Index};
use crate::state_machine::layout::keys::{Due, Key};
use crate::state_machine::layout::{self, record};
use crate::state_machine::store::{Store, write};

/// Removes expired entries, leases, sessions and tokens, at most `limit`, earliest first. It stops early if
/// histories could not keep more. One etcd lease may exceed the limit.
pub(crate) fn expire(
    store: &mut Store<'_>,
    sessions: &mut Sessions,
    limit: u32,
) -> Result<(), EngineError> {
    let mut left = limit as usize;
    for (index, epoch) in Index::both(&store.batch)? {
        let now = epoch.date(store.clock);
        let used = sweep(store, sessions, index, now, left)?;
        left = left.saturating_sub(used);
    }
    Ok(())
}

/// Removes what is due in one index, whose time is `now`. Returns how much of the limit it has used.
fn sweep(
    store: &mut Store<'_>,
    sessions: &mut Sessions,
    index: Index,
    now: u64,
    limit: usize,
) -> Result<usize, EngineError> {
    // Read one more deadline than may be removed, to learn whether more are left. The list stays complete, because
    // removing something never makes something else due.
    let due = index.due(&store.batch, now)?.take(limit + 1);
    let due = due.collect::<Result<Vec<_>, _>>()?;

    // `left` is the time of the first deadline that stays for a later log entry.
    let mut removed = 0;
    let mut left = None;
    for (place, _) in &due {
        let (at, what) = deadlines::decode(place)?;
        if removed >= limit || store.recorder.is_half_full() {
            left = Some(at);
            break;
        }

        match what {
            Due::Entry(id, key) => {
                // A key that an undo has locked gets more time, because its owner cannot renew it.
                let postponed = match index {
                    Index::Ttls => postpone::instead_of_expiry(store, (id, key), at)?,
                    Index::Dates => None,
                };
                match postponed {
                    // Postponing copies the value, so each KiB counts as one more removal.
                    Some(bytes) => removed += (bytes >> 10) as usize,
                    None => write::remove_ended(store, id, key)?,
                }
                removed += 1;
            }

            Due::Lease(id) => {
                let (entries, gone) = match layout::lease::require(&store.batch, id)?.etcd {
                    None => lease::remove_lease(store, id, limit - removed, true)?,
                    Some(_) if removed == 0 => lease::remove_etcd_lease(store, id)?,
                    Some(_) if is_small(store, id, limit - removed)? => {
                        lease::remove_lease(store, id, limit - removed, false)?
                    }
                    // The keys of an etcd lease must go together, so this lease waits for the next log entry.
                    Some(_) => (0, false),
                };
                removed += entries + usize::from(gone);
                if !gone {
                    left = Some(at);
                    break;
                }
            }

            Due::Session(id) => {
                retry::session::expire(store, sessions, id)?;
                removed += 1;
            }

            Due::Token(id) => {
                access::remove_token(store, id)?;
                removed += 1;
            }
        }
    }

    // Record how far the index is swept, so that the next scan starts there.
    if removed > 0 {
        let swept = left.unwrap_or(now);
        record::put(&mut store.batch, index.swept(), &swept);
    }

    Ok(removed)
}

/// Returns whether a lease has fewer than `limit` entries, and their values fit in a piece.
fn is_small(store: &Store<'_>, id: u64, limit: usize) -> Result<bool, EngineError> {
    let mut bytes = 0;
    for (count, found) in (1..).zip(layout::lease::entries(&store.batch, id)?) {
        let (place, length) = found?;
        bytes += record::decode::<u64>(Key::decode(&place)?, &length)?;
        if count >= limit || bytes > PIECE_BYTES {
            return Ok(false);
        }
    }
    Ok(true)
}
