//! Retries: a command with a [`Tag`] is applied once, and a retry gets the first
//! reply.
//!
//! The reply is stored in the batch that has the changes (Ongaro, "Consensus: Bridging Theory and
//! Practice", section 6.3). A client that writes often opens a [`session`] and numbers its commands. A
//! client that writes rarely gives each command a random id, which saves the log entry for the
//! session.
//!
//! The reply to a single command is kept for [`ONCE_RETENTION`](common::types::ONCE_RETENTION), and never removed
//! early.
//!
//! With [`Feature::CompactReplies`], [`recent`] has the replies to single commands. Without it, [`compat`] has them.
//!
//! Each reply is stored with the *fingerprint* of its command. So a client that reuses a tag for another command is
//! refused, instead of getting a reply that belongs to the first one.

pub(crate) mod blank;
pub(crate) mod compat;
mod erased;
pub(super) mod recent;
pub(crate) mod session;
mod values;

use std::borrow::Cow;

use common::{
    Error,
    protocol::Command,
    types::{Rejection, Tag},
};
use raftnoded_base::engine::{EngineError, Reader, Slice};
use serde::Serialize;

use crate::state_machine::commands::run;
use crate::state_machine::context::Context;
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::{keys::Key, record};
use crate::state_machine::refusal::{self, Reply, StoredReply};
use crate::state_machine::store::Store;
use erased::has_erased;
use session::Sessions;

/// Returns the stored reply to an earlier attempt, unless its values were
/// [erased](crate::state_machine::derived::erasure).
fn decode_reply(
    store: &Store<'_>,
    key: Key<'_>,
    stored: &[u8],
    fingerprint: u64,
    command: &Command,
) -> Result<Reply, EngineError> {
    let (stored_fingerprint, mut reply): (u64, StoredReply) = record::decode(key, stored)?;
    let is_same_command = stored_fingerprint == fingerprint;
    let is_blank = stored_fingerprint == fingerprint ^ blank::BLANK;

    // A retry must not reveal erased values. The reply has lost them already if it is blank, but may still have them
    // otherwise. In both cases, the client learns only the revision of its command.
    if let Ok(outcome) = &mut reply
        && (is_blank || (is_same_command && has_erased(&store.batch, command, outcome)?))
    {
        let revision = values::Values::of(outcome).revision;
        return Ok(Err(Error::ReplyErased { revision }.into()));
    }

    Ok(match is_same_command {
        true => refusal::from_stored(reply),
        false => Err(Rejection::TagReused.into()),
    })
}

/// Returns the record that keeps a reply for retries.
fn kept_reply<'a>(
    fingerprint: u64,
    command: &Command,
    reply: &'a Reply,
) -> impl Serialize + use<'a> {
    let kept = refusal::to_stored(reply)
        .map(|outcome| run::without_large_values(command, &outcome).map_or(outcome, Cow::Owned));
    (fingerprint, kept)
}

fn encode_reply(fingerprint: u64, command: &Command, reply: &Reply) -> Slice {
    record::encode(&kept_reply(fingerprint, command, reply))
}

/// Returns whether an earlier attempt has left its reply.
pub(crate) fn is_answered(cx: &Context<'_>, tag: Tag) -> Result<bool, EngineError> {
    match tag {
        Tag::Once(id) => {
            Ok(cx.batch.get(&Key::Outcome(id).encode())?.is_some()
                || recent::find(cx, id)?.is_some())
        }
        Tag::Session { session, seq, .. } => {
            let stored = cx.batch.get(&Key::Session(session).encode())?;
            stored.map_or(Ok(false), |stored| {
                let (record, _) = session::decode(session, &stored)?;
                Ok(session::is_saved(&record, seq))
            })
        }
    }
}

/// Runs a command unless it is a retry, and keeps its reply under its tag. `execute` runs it.
pub(super) fn apply(
    store: &mut Store<'_>,
    sessions: &mut Sessions,
    (tag, fingerprint): (Option<Tag>, u64),
    command: &Command,
    execute: impl Execute,
) -> Result<Reply, EngineError> {
    match tag {
        None => execute(store),
        Some(Tag::Once(id)) => once(store, id, fingerprint, command, execute),
        Some(Tag::Session {
            session,
            seq,
            first_unacked,
        }) => {
            let numbers = (session, seq, first_unacked);
            session::apply(store, sessions, numbers, fingerprint, command, execute)
        }
    }
}

/// Runs a command, and returns its reply.
pub(crate) trait Execute: FnOnce(&mut Store<'_>) -> Result<Reply, EngineError> {}

impl<F: FnOnce(&mut Store<'_>) -> Result<Reply, EngineError>> Execute for F {}

/// Returns whether [`apply`] would run a command with this tag, and keep any reply of it.
pub(super) fn has_room(
    store: &mut Store<'_>,
    sessions: &mut Sessions,
    tag: Option<Tag>,
) -> Result<bool, EngineError> {
    match tag {
        None => Ok(true),
        Some(Tag::Once(id)) => {
            let old: compat::Outcomes =
                record::find(&store.batch, Key::Outcomes)?.unwrap_or_default();
            Ok(old.bytes == 0 && recent::find(store, id)?.is_none() && recent::has_room(store)?)
        }
        Some(Tag::Session {
            session,
            seq,
            first_unacked,
        }) => session::has_room(store, sessions, (session, seq, first_unacked)),
    }
}

/// Applies a command with its own id, or returns the reply to an earlier attempt.
fn once(
    store: &mut Store<'_>,
    id: u128,
    fingerprint: u64,
    command: &Command,
    execute: impl Execute,
) -> Result<Reply, EngineError> {
    bug!(NoIdempotency, return execute(store));

    // The first attempt may precede an upgrade. So use the format of level 0 until its last reply has expired.
    let all: compat::Outcomes = record::find(&store.batch, Key::Outcomes)?.unwrap_or_default();
    if store.has(Feature::CompactReplies) && all.bytes == 0 {
        return once_recent(store, id, fingerprint, command, execute);
    }
    compat::once(store, all, (id, fingerprint), command, execute)
}

/// Does the work of [`once`] with the tables of [`recent`].
fn once_recent(
    store: &mut Store<'_>,
    id: u128,
    fingerprint: u64,
    command: &Command,
    execute: impl Execute,
) -> Result<Reply, EngineError> {
    // A retry gets the first reply, and changes nothing.
    if let Some((key, stored)) = recent::find(store, id)? {
        return decode_reply(store, key, &stored, fingerprint, command);
    }

    // Check for room before the command runs. Without its reply, a retry would apply it again.
    if !recent::has_room(store)? {
        return Ok(Err(Rejection::SessionRequired.into()));
    }

    let reply = execute(store)?;
    recent::store(store, id, &encode_reply(fingerprint, command, &reply))?;
    Ok(reply)
}
