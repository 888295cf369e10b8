//! Sets or removes the TTL of keys and folders.
//!
//! Keys with a lease are skipped. A TTL would detach them, so a lock could outlive its holder.

use std::{pin::pin, rc::Rc, time::Duration};

use bytes::Bytes;
use common::{
    Error,
    types::{Lifetime, Run, Step, StepResult, Touch, TouchWhen},
};
use futures::{StreamExt, TryStreamExt, stream};

use super::{
    Preview, Question, Refusal, Sent, field, optional_ttl,
    selection::{Guards, Purpose, Selection, per_request},
    undo::Action,
};
use crate::{
    output::Failure,
    tui::{
        Dashboard,
        text::{counted, exact, rounded},
        widgets::dialog::Dialog,
    },
};

/// The maximum number of keys in a request.
const BATCH: usize = 500;

/// Changes the TTL of the marked rows, or of the selected one.
pub(crate) fn set(it: &mut Dashboard) {
    if let Some(selection) = Selection::of(it, Purpose::Write) {
        let fields = vec![field("ttl", "like 5m; none: never expire")];
        let dialog = Dialog::new(format!("TTL of {}", selection.title()), "Set", fields);
        selection.ask(it, dialog, effect, send);
    }
}

/// Reads the field. An empty one is an error, so that Enter alone removes no TTL.
fn typed(dialog: &Dialog) -> Result<Option<Duration>, String> {
    match dialog.text(0).trim() {
        "" => Err("type a duration like 5m, or none".to_owned()),
        "none" | "never" => Ok(None),
        text => optional_ttl(text),
    }
}

fn effect(_: &Dashboard, dialog: &Dialog, selection: &Selection) -> Preview {
    let mut lines = vec![selection.summary()];
    let entries = selection.counted().map_or(&[][..], |it| &it.entries);
    if let ([_], [entry]) = (&selection.targets[..], entries) {
        let ttl = entry.ttl.map_or_else(|| "none".to_owned(), rounded);
        lines.push(format!("Current TTL: {ttl}."));
    }
    lines.push(match typed(dialog) {
        Ok(Some(ttl)) => format!("Each key expires after {}.", exact(ttl)),
        Ok(None) => "Each key stays until it is deleted.".to_owned(),
        Err(_) => "Type the new TTL.".to_owned(),
    });
    if selection.folders().next().is_some() || entries.iter().any(|it| it.lease.is_some()) {
        lines.push("Keys with a lease are skipped.".to_owned());
    }
    let warning = "! This cannot be undone: no history records a change of a TTL.";
    (lines.join("\n"), warning.to_owned())
}

fn send(it: &mut Dashboard, question: &mut Question, selection: &Rc<Selection>) -> Sent {
    let (ttl, selection) = (typed(&question.dialog)?, selection.clone());
    selection.check_counted()?;

    // A change of a TTL cannot be undone. Record it without a revision, so that `u` says so and does not revert an
    // earlier change instead.
    let name = format!("change of the TTL of {}", selection.title());
    let action = Action::new(name, &selection.namespace, selection.cover());
    it.undoable.push(action.clone());
    question.recorded = Some((action, question.dialog.cancelled));

    // The change runs as the work of the dialog, so closing the dialog stops it.
    question.dialog.cancelled = "stopped: some keys may have the new TTL";
    let guards = selection.guards(question.accepts_newer);
    question.work = Some(Box::pin(async move {
        let lifetime = ttl.map_or(Lifetime::Forever, Lifetime::Ttl);
        let result = touch_all(&selection, &guards, lifetime).await;

        let touched = selection.done.take();
        let keys = counted(touched, "key");
        let done = match ttl {
            Some(ttl) => format!("set the TTL of {keys} to {}", exact(ttl)),
            None => format!("removed the TTL of {keys}"),
        };

        // `Ok(None)` means that a key was newer than its guard. The dialog then asks again, but only if no key was
        // changed, and if no search in values has chosen the keys.
        Some(match result {
            Ok(None) if touched > 0 => Err(Refusal::Other(format!(
                "stopped after {keys}: a key has changed since it was shown"
            ))),
            Ok(None) if selection.matched.is_empty() => Err(Refusal::Newer),
            Ok(None) => Err(Refusal::Outdated),
            Ok(Some(0)) => Ok(done),
            Ok(Some(leased)) => Ok(format!(
                "{done}; skipped {} with a lease",
                counted(leased, "key")
            )),
            Err(error) => Err(Refusal::Other(format!(
                "stopped after {keys}: {}",
                Failure::Api(error).in_full()
            ))),
        })
    }));
    Ok(None)
}

/// Changes all keys without a lease. Returns the number of the others, or `None` if a guard has stopped it.
async fn touch_all(
    selection: &Selection,
    guards: &Guards,
    lifetime: Lifetime,
) -> Result<Option<u64>, Error> {
    let space = selection.client.namespace(&selection.namespace);
    let list = |prefix: &Bytes| space.list(prefix.clone()).keys_only().unpinned().entries();
    let folders = stream::iter(selection.folders()).flat_map(list);
    let entries = stream::iter(selection.entries().await?)
        .map(Ok)
        .chain(folders);
    let (mut batches, mut leased) = (pin!(entries.try_chunks(BATCH)), 0);
    while let Some(batch) = batches.try_next().await.map_err(|failed| failed.1)? {
        let free = batch.iter().filter(|entry| entry.lease.is_none());
        let keys: Vec<Bytes> = free.map(|entry| entry.key.clone()).collect();
        leased += (batch.len() - keys.len()) as u64;
        if !touch(selection, &keys, guards, lifetime).await? {
            return Ok(None);
        }
    }
    Ok(Some(leased))
}

/// Changes the keys. Returns false if a guard has stopped it.
async fn touch(
    selection: &Selection,
    mut keys: &[Bytes],
    guards: &Guards,
    lifetime: Lifetime,
) -> Result<bool, Error> {
    let step = |key: &Bytes| {
        Step::Touch(Touch {
            namespace: selection.namespace.clone(),
            key: key.clone(),
            lifetime,
            when: TouchWhen::Always,
        })
    };
    while !keys.is_empty() {
        // A key with a guard is sent twice: in its comparison, and in its step.
        let room = per_request(keys.iter()).div_ceil(2);
        let batch = &keys[..room.min(keys.len())];
        let run = Run {
            compare: selection.comparisons(batch, guards),
            steps: batch.iter().map(step).collect(),
            all_or_none: false,
        };
        let Some(results) = selection.client.write(run).await?.results else {
            return Ok(false);
        };

        // A run ends early if its values are large.
        keys = &keys[results.len().clamp(1, keys.len())..];
        let mut refusal = Ok(());
        for result in results {
            match result {
                StepResult::Touched(reply) if reply.found => {
                    selection.done.set(selection.done.get() + 1)
                }
                StepResult::Rejected(rejection) => refusal = Err(rejection),
                _ => {}
            }
        }
        refusal?;
    }
    Ok(true)
}
