//! Deletes keys and folders. The dialog says whether an undo could restore them.

use std::rc::Rc;

use bytes::Bytes;
use common::{
    Client, Error,
    types::{Delete, DeletePrefix, Irreversible, Operation, Revision, Txn, TxnResult, WatchTarget},
};

use super::{
    Preview, Question, Sent, inform,
    selection::{Census, Guards, OUTDATED, Purpose, Selection, per_request},
    undo::Action,
};
use crate::{
    output::Failure,
    tui::{Dashboard, text::counted, widgets::dialog::Dialog},
    waiting::patience::for_many_keys,
};

/// The maximum number of keys in a transaction. A larger one would delay other clients.
const ATOMIC_KEYS: u64 = 10_000;

/// A request, which takes one revision.
enum Step {
    Keys(Delete),
    Folder(DeletePrefix),
    All(Txn),
}

/// Deletes the marked rows, or the selected one.
pub(crate) fn key(it: &mut Dashboard) {
    if let Some(selection) = Selection::of(it, Purpose::Delete) {
        let title = format!("Delete {}", selection.title());
        let dialog = Dialog::new(title, "Delete", Vec::new());
        selection.ask(it, dialog, effect, send);
    }
}

/// Returns the requests. It prefers a single one, which cannot fail in part and which one undo reverts.
fn steps(selection: &Selection, guards: &Guards) -> Vec<Step> {
    let Selection {
        namespace, targets, ..
    } = selection;
    let keys = selection.keys();
    let folders = selection.folders().map(|prefix: &Bytes| DeletePrefix {
        namespace: namespace.clone(),
        prefix: prefix.clone(),
    });

    // A key with a guard is sent twice: in its comparison, and in the delete.
    let copies = if guards.is_empty() { 1 } else { 2 };
    let names = targets.iter().map(WatchTarget::prefix);
    let fits_one_request = targets.len() * copies <= per_request(names);
    let is_small = selection
        .counted()
        .is_some_and(|census| census.keys <= ATOMIC_KEYS);
    let has_folders = selection.folders().next().is_some();

    // Only a transaction can join a folder with other rows.
    if has_folders && targets.len() > 1 && is_small && fits_one_request {
        let compare = selection.comparisons(&keys, guards);
        let mut then = Vec::new();
        if !keys.is_empty() {
            then.push(Operation::Delete(Delete::new(namespace, keys)));
        }
        then.extend(folders.map(Operation::DeletePrefix));
        return vec![Step::All(Txn {
            compare,
            then,
            otherwise: Vec::new(),
        })];
    }

    // Delete the keys first, so that a changed key stops the delete before it reaches the folders.
    let delete_batch = |batch: &[Bytes]| {
        let delete = Delete::new(namespace, batch.to_vec());
        match guards.is_empty() {
            true => Step::Keys(delete),
            false => Step::All(Txn {
                compare: selection.comparisons(batch, guards),
                then: vec![Operation::Delete(delete)],
                otherwise: Vec::new(),
            }),
        }
    };
    let batches = keys.chunks(per_request(keys.iter()).div_ceil(copies));
    batches
        .map(delete_batch)
        .chain(folders.map(Step::Folder))
        .collect()
}

/// Why a delete has stopped.
enum Stop {
    /// A key is newer than its guard allows.
    Newer,
    Failed(Error),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

impl Step {
    /// Returns the number of deleted keys, and the revision.
    async fn run(self, client: &Client) -> Result<(u64, Revision), Stop> {
        let reply = match self {
            Self::Keys(delete) => client.write(delete).await?,
            Self::Folder(delete) => for_many_keys(client).await?.write(delete).await?,
            Self::All(txn) => {
                let reply = client.write(txn).await?;
                if !reply.succeeded {
                    return Err(Stop::Newer);
                }
                let counts = reply.results.iter().map(|result| match result {
                    TxnResult::Deleted(reply) => reply.deleted,
                    _ => 0,
                });
                return Ok((counts.sum(), reply.revision));
            }
        };
        Ok((reply.deleted, reply.revision))
    }
}

fn send(it: &mut Dashboard, question: &mut Question, selection: &Rc<Selection>) -> Sent {
    selection.check_counted()?;
    let steps = steps(selection, &selection.guards(question.accepts_newer));

    // Describe the delete for its result and for a later undo.
    let is_search = !selection.matched.is_empty();
    let client = selection.client.clone();
    let title = selection.title();
    let is_one_key = selection.targets.len() == 1 && selection.folders().next().is_none();
    let (namespace, target) = (&selection.namespace, selection.cover());
    let action =
        Action::new(format!("delete of {title}"), namespace, target).of(&selection.targets);
    it.undoable.begin(namespace);

    // Run the steps in order, and stop at the first failure. `done` has the number of keys and the revision of each
    // step that has deleted something.
    let delete = async move {
        let mut done: Vec<(u64, Revision)> = Vec::new();
        for step in steps {
            match step.run(&client).await {
                Ok((0, _)) => {}
                Ok(step) => done.push(step),
                Err(stop) => return (done, Some(stop)),
            }
        }
        (done, None)
    };

    let requests = &mut it.shared.requests;
    Ok(Some(requests.run_with_id(
        delete,
        move |it, id, (done, stop)| {
            // Each step has its own revision, so each is a separate action to undo.
            let mut deleted = 0;
            for &(keys, revision) in &done {
                deleted += keys;
                it.undoable.push(action.clone().at(revision));
            }

            // If a key is newer, the dialog asks again. It does so only if nothing was deleted, and if no search in
            // values has chosen the keys.
            let invalid = |message: &str| Error::Invalid {
                message: message.to_owned(),
            };
            let result = match (stop, done.last()) {
                (Some(Stop::Newer), _) if is_search => Err((deleted, invalid(OUTDATED))),
                (Some(Stop::Newer), None) => return it.on_newer_value(id),
                (Some(Stop::Newer), Some(_)) => {
                    Err((deleted, invalid("a key has changed since it was shown")))
                }
                (Some(Stop::Failed(error)), _) => {
                    it.undoable.failed(&action, &error);
                    Err((deleted, error))
                }
                (_, None) => Ok(format!("{title} did not exist")),
                (_, Some((_, revision))) if is_one_key => {
                    Ok(format!("deleted {title}  revision {revision}"))
                }
                (_, Some((_, revision))) => Ok(format!(
                    "deleted {}  revision {revision}",
                    counted(deleted, "key")
                )),
            };

            on_deleted(it, id, result);
        },
    )))
}

/// Shows the result. An error comes with the number of keys that were deleted before it.
pub(crate) fn on_deleted(it: &mut Dashboard, id: u64, result: Result<String, (u64, Error)>) {
    match result {
        Ok(text) => {
            // After the dialog has closed, the marks may be new ones.
            if it.awaits(id) {
                it.browser.unmark();
            }
            it.on_changed(id, Ok(text));
        }
        Err((0, error)) => it.on_changed(id, Err(error)),
        // The dialog must not offer the delete again, because its numbers are outdated.
        Err((deleted, error)) => {
            let text = format!(
                "The delete stopped after {}: {}",
                counted(deleted, "key"),
                Failure::Api(error).in_full()
            );
            if !it.awaits(id) {
                return it.shared.show_error(text);
            }
            let advice = "The marks stay. Ctrl-d shows what is left.".to_owned();
            inform(it, "Deleted in part", (text, advice));
        }
    }
}

fn effect(it: &Dashboard, _: &Dialog, selection: &Selection) -> Preview {
    let (mut effect, mut warnings) = (vec![selection.summary()], Vec::new());
    match selection.census.get() {
        None => effect.push("Checking whether this can be undone…".to_owned()),
        Some(Err(_)) => warnings.push("! An undo may be impossible.".to_owned()),
        Some(Ok(census)) => {
            let grant = it.may_write(&selection.namespace, selection.cover().prefix());
            let lacks_grant = grant.err().map(|it| format!("For an undo with u, {it}"));
            match obstacle(census).or(lacks_grant) {
                None => effect.push("This can be undone: press u afterwards.".to_owned()),
                Some(obstacle) => warnings.push(format!("! {obstacle}.")),
            }
            if let steps @ 2.. = steps(selection, &selection.guards(false)).len() {
                effect.push(format!(
                    "It takes {steps} steps, each with its own revision."
                ));
            }
            let leased = census.entries.iter().filter(|it| it.lease.is_some());
            if let leased @ 1.. = leased.count() as u64 {
                warnings.push(format!(
                    "! This deletes {} with a lease, which may hold a lock.",
                    counted(leased, "key")
                ));
            }
        }
    }
    (effect.join("\n"), warnings.join("\n"))
}

/// Returns why an undo could not restore all keys, if that is so.
fn obstacle(census: &Census) -> Option<String> {
    const NOT_KEPT: &str = "the history cannot keep collections now";
    let loss = census.loss.as_ref()?;
    let why = match loss.irreversible {
        Some(Irreversible::NoHistory) => "the namespace keeps no history",
        Some(_) => "memory or disk space is low",
        None if loss.not_kept == 0 => return None,
        None if loss.not_kept == loss.keys => NOT_KEPT,
        None => {
            return Some(format!(
                "{} cannot be restored: {NOT_KEPT}",
                counted(loss.not_kept, "key")
            ));
        }
    };
    Some(format!("This cannot be undone: {why}"))
}
