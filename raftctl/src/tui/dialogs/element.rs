//! Deletes an element of a collection.
//!
//! The request names the element, and never its position. So it cannot hit another job while a queue moves.
//! The name of a field says nothing about its value, so that request also compares the revision of the hash.

use std::rc::Rc;

use common::{
    Client, Error,
    protocol::{Answer, End, Mutation, OnCollection, Run, Step, StepResult},
    types::{CollectionKind, Edit, Element, Revision, ValueChange, WatchTarget},
};

use super::{Preview, Question, Sent, not_newer, open_with, undo::Action};
use crate::tui::{
    Dashboard,
    screens::browser::elements::Listed,
    text::{self, cut},
    widgets::dialog::Dialog,
};

/// An element, and its collection.
type Subject = OnCollection<Listed>;

/// Deletes the selected element.
pub(crate) fn delete(it: &mut Dashboard) {
    let elements = &mut it.browser.elements;
    let listed = elements
        .current()
        .filter(|it| it.element.of_group().is_none());
    let Some((listed, collection)) = listed.cloned().zip(elements.collection) else {
        return it.shared.show_error("no element is selected");
    };
    if elements.is_repeat() {
        let text =
            "an earlier element has the same value, and only the first of them can be deleted";
        return it.shared.show_error(text);
    }
    let shown = elements.shown_revision();
    let subject = Subject {
        namespace: elements.namespace.clone(),
        key: elements.key.clone(),
        kind: collection.kind,
        operation: listed,
    };
    if it.check_write(&subject.namespace, &subject.key) {
        let title = format!("Delete an element of {}", text::key(&subject.key, 32));
        let dialog = Dialog::new(title, "Delete", Vec::new());
        open_with(
            it,
            dialog,
            Rc::new(subject),
            effect,
            move |it, question, subject| send(it, question, subject, shown),
        );
    }
}

fn effect(_: &Dashboard, _: &Dialog, subject: &Subject) -> Preview {
    let (namespace, listed) = (&subject.namespace, &subject.operation);
    let line = match listed.element {
        Element::Plain(_) => cut(&listed.line, 70),
        _ => cut(&format!("{}  {}", listed.label, listed.line), 70),
    };
    let mut effect = format!("In namespace {namespace}:\n  {line}");
    if subject.kind == CollectionKind::List {
        effect += "\nIf the list has this value several times, the first one is deleted.";
    }
    let warning = "! This cannot be undone: no history keeps single elements.";
    (effect, warning.to_owned())
}

/// Sends the delete. `shown` is the revision of the collection when the dialog opened.
fn send(
    it: &mut Dashboard,
    question: &Question,
    subject: &Subject,
    shown: Option<Revision>,
) -> Sent {
    let name = format!("delete of an element of {}", text::key(&subject.key, 24));
    let target = WatchTarget::Key(subject.key.clone());
    it.undoable
        .push(Action::new(name, &subject.namespace, target));
    let requests = &mut it.shared.requests;
    let guard = shown.filter(|_| !question.accepts_newer);
    let request = remove(requests.client.clone(), subject.clone(), guard);
    Ok(Some(requests.run_with_id(request, |it, id, result| {
        it.browser.elements.reload(it.shared.monitor.now);
        let Some(result) = result.transpose() else {
            return it.on_newer_value(id);
        };
        let text = result.map(|removed| match removed {
            0 => "the element no longer exists",
            _ => "deleted the element",
        });
        it.on_changed(id, text.map(str::to_owned));
    })))
}

/// Returns the number of removed elements, or `None` if the element is a field and its hash is newer than `guard`.
async fn remove(
    client: Client,
    subject: Subject,
    guard: Option<Revision>,
) -> Result<Option<i64>, Error> {
    let Subject {
        namespace,
        key,
        kind,
        operation: listed,
    } = subject;
    let mutate = |operation| {
        Step::Mutate(Box::new(OnCollection {
            namespace: namespace.clone(),
            key: key.clone(),
            kind,
            operation,
        }))
    };

    let mut compare = Vec::new();
    let step = match listed.element {
        Element::Field(name, _) => {
            compare.extend(guard.map(|revision| not_newer(&namespace, &key, revision)));
            Step::Edit(Edit {
                namespace: namespace.clone(),
                key: key.clone(),
                change: ValueChange::RemoveFields(vec![name]),
            })
        }
        Element::Item(id, _) => mutate(Mutation::RemoveItems(vec![id])),
        Element::Plain(value) if kind == CollectionKind::List => mutate(Mutation::RemoveValue {
            value,
            from: End::Front,
            limit: 1,
        }),
        element => mutate(Mutation::Remove(vec![element.name().clone()])),
    };
    let run = Run {
        compare,
        steps: vec![step],
        ..Run::default()
    };

    let Some(results) = client.write(run).await?.results else {
        return Ok(None);
    };
    match results.into_iter().next() {
        Some(StepResult::Rejected(rejection)) => Err(rejection.into()),
        Some(StepResult::Failed(fault)) => Err(Error::Invalid {
            message: fault.to_string(),
        }),
        Some(StepResult::Edited(reply)) => Ok(Some(reply.result)),
        Some(StepResult::Mutated(Answer::Number(removed))) => Ok(Some(removed)),
        _ => Ok(Some(0)),
    }
}
