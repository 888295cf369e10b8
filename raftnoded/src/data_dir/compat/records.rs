//! The records of layout 2. Their keys are those of layout 3, and so are most of their values.

use std::time::Duration;

use bytes::Buf;
use common::types::{NamespaceSettings, SESSION_WINDOW};
use raftnoded_base::engine::{Batch, Slice};
use raftnoded_state::state_machine::{
    LAYOUT_VERSION, Outcome, Rejection,
    layout::{
        keys::{Due, Key},
        record::{self, LeaseRecord, NamespaceRecord, SessionRecord},
    },
};
use serde::Deserialize;

use super::{Result, members};

pub(super) const OLD_LAYOUT: u32 = 2;

/// The owner of leases and sessions in an open cluster.
const NO_USER: u64 = 0;

/// The length of a reply that has its own record.
const SEPARATE_REPLY: u32 = u32::MAX;

/// The settings of a namespace.
#[derive(Deserialize)]
pub(super) struct Settings {
    max_keys: Option<u64>,
    max_bytes: Option<u64>,
    max_value_bytes: Option<u64>,
    default_ttl_ms: Option<u64>,
}

impl From<Settings> for NamespaceSettings {
    fn from(old: Settings) -> Self {
        Self {
            max_keys: old.max_keys,
            max_bytes: old.max_bytes,
            max_value_bytes: old.max_value_bytes,
            default_ttl: old.default_ttl_ms.map(Duration::from_millis),
        }
    }
}

/// Returns whether a record belongs to a client session.
pub(super) fn is_session(key: Key<'_>) -> bool {
    matches!(
        key,
        Key::Session(_) | Key::Reply(..) | Key::Deadline(_, Due::Session(_))
    )
}

/// Converts the value of a record that belongs to no session.
pub(super) fn convert(key: Key<'_>, old: &Slice) -> Result<Slice> {
    Ok(match key {
        Key::Membership => members::convert_applied(old)?.into(),

        Key::Layout => match record::decode::<u32>(key, old)? {
            OLD_LAYOUT => record::encode(&LAYOUT_VERSION),
            found => {
                return Err(format!(
                    "the state has layout version {found}, so it does not belong to this \
                     identity.toml; put the right files back"
                )
                .into());
            }
        },

        // Layout 2 has no caches, so the namespace becomes an ordinary one.
        Key::Namespace(_) => {
            let (id, create_revision, keys, bytes, settings) = record::decode(key, old)?;
            record::encode(&NamespaceRecord {
                id,
                create_revision,
                keys,
                bytes,
                settings: Settings::into(settings),
                cache: None,
            })
        }

        // Layout 2 has no owners and no etcd leases, and stores the TTL in milliseconds.
        Key::Lease(_) => {
            let (ttl, ends, keys, removed_to) = record::decode(key, old)?;
            record::encode(&LeaseRecord {
                etcd: None,
                owner: NO_USER,
                ttl: Duration::from_millis(ttl),
                ends,
                keys,
                removed_to,
            })
        }

        // All other values are the same in both layouts.
        _ => Slice::clone(old),
    })
}

/// Writes a converted session. Its replies become placeholders: a replay only needs to know which
/// commands were applied.
pub(super) fn convert_session(id: u64, old: &[u8], batch: &mut Batch<'_>) -> Result<()> {
    let damaged = || record::corrupt(Key::Session(id), "a reply is invalid");
    let ((_form, ttl, used, due, low), mut replies) =
        postcard::take_from_bytes::<(u8, u64, u64, u64, u64)>(old)?;
    let mut saved = 0;
    while !replies.is_empty() {
        let (seq, fingerprint) = (replies.try_get_u64_le()?, replies.try_get_u64_le()?);
        let length = replies.try_get_u32_le()?;
        if length != SEPARATE_REPLY {
            replies = replies.get(length as usize..).ok_or_else(damaged)?;
        }
        let ahead = seq.checked_sub(low).filter(|it| *it < SESSION_WINDOW);
        saved |= 1 << ahead.ok_or_else(damaged)?;
        let reply = (fingerprint, Ok::<_, Rejection>(Outcome::Done));
        batch.put(Key::Reply(id, seq).encode(), record::encode(&reply));
    }
    let session = SessionRecord {
        owner: NO_USER,
        ttl: Duration::from_millis(ttl),
        used,
        due,
        low,
        saved,
    };
    batch.put(Key::Session(id).encode(), record::encode(&session));
    Ok(())
}
