//! The notes around a write, in one order for all commands.
//!
//! 1. Before the write, [`Advisers::look_out`] starts to read the types, shapes and TTLs that it may change.
//! 2. After the write, [`Advisers::conclude`] notes a namespace that is new, because its name may be a typo.
//! 3. The command confirms the write. This comes before the slower checks, so that a script need not wait for them.
//! 4. Notes tell of changed types and shapes, and of removed TTLs.
//! 5. A note has the command that reverts a delete of several keys.

use std::collections::BTreeMap;

use bytes::Bytes;
use common::{Client, types::Revision};

use super::{Invocation, undo::offer};
use crate::{
    mistakes::typo,
    operations::types::lookout::{Change, Lookout},
    output::Failure,
};

/// Advises the user on one write.
pub(super) struct Advisers<'a> {
    client: &'a Client,
    invocation: &'a Invocation,
    lookouts: BTreeMap<&'a str, Lookout>,
}

/// The result of a write in one namespace.
#[derive(Default)]
pub(super) struct Outcome<'a> {
    pub(super) namespace: &'a str,
    pub(super) has_created_namespace: bool,
    pub(super) changes: Vec<Change>,
    /// The keys or prefixes for which to offer an undo, if any.
    pub(super) to_revert: Vec<Bytes>,
}

impl<'a> Advisers<'a> {
    pub(super) fn new(client: &'a Client, invocation: &'a Invocation) -> Self {
        Self {
            client,
            invocation,
            lookouts: BTreeMap::new(),
        }
    }

    /// Starts to read what these keys hold, so that a note can tell what the write has changed. Call it before
    /// the write.
    pub(super) async fn look_out(&mut self, namespace: &'a str, keys: &[Bytes]) {
        if let Some(lookout) = self.invocation.look_out(self.client, namespace, keys).await {
            self.lookouts.insert(namespace, lookout);
        }
    }

    /// Prints the notes on a write that has succeeded. `confirm` prints its result.
    pub(super) async fn conclude(
        mut self,
        revision: Revision,
        outcomes: &[Outcome<'_>],
        confirm: impl FnOnce() -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let (client, invocation) = (self.client, self.invocation);

        for outcome in outcomes {
            if outcome.has_created_namespace {
                typo::note_created(outcome.namespace, client, &invocation.output).await;
            }
        }

        confirm()?;
        invocation.output.flush()?;

        // Note changed types and shapes, and removed TTLs.
        for outcome in outcomes {
            let lookout = self.lookouts.remove(outcome.namespace);
            invocation.report(lookout, revision, &outcome.changes).await;
        }

        for outcome in outcomes {
            let (namespace, keys) = (outcome.namespace, &outcome.to_revert);
            if !keys.is_empty() {
                offer::revert_keys(namespace, keys, revision, client, invocation).await;
            }
        }
        Ok(())
    }
}
