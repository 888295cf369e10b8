//! Deletes an element of a collection.
//!
//! The request names the element, and never its position. So it cannot hit another job while a queue moves.

use common::{
    Client, Error,
    protocol::{Answer, End, Mutation, OnCollection, Run, Step, StepResult},
    types::{CollectionKind, Edit, Element, ValueChange, WatchTarget},
};

use super::{Preview, Sent, open, undo::Action};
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
    let subject = Subject {
        namespace: elements.namespace.clone(),
        key: elements.key.clone(),
        kind: collection.kind,
        operation: listed,
    };
    if it.check_write(&subject.namespace, &subject.key) {
        let title = format!("Delete an element of {}", text::key(&subject.key, 32));
        let dialog = Dialog::new(title, "Delete", Vec::new());
        open(it, dialog, subject, effect, send);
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

fn send(it: &mut Dashboard, _: &Dialog, subject: &Subject) -> Sent {
    let name = format!("delete of an element of {}", text::key(&subject.key, 24));
    let target = WatchTarget::Key(subject.key.clone());
    it.undoable
        .push(Action::new(name, &subject.namespace, target));
    let requests = &mut it.shared.requests;
    let request = remove(requests.client.clone(), subject.clone());
    Ok(Some(requests.run_with_id(request, |it, id, result| {
        it.browser.elements.reload(it.shared.monitor.now);
        let text = result.map(|removed| match removed {
            0 => "the element no longer exists",
            _ => "deleted the element",
        });
        it.on_changed(id, text.map(str::to_owned));
    })))
}

/// Returns the number of removed elements.
async fn remove(client: Client, subject: Subject) -> Result<i64, Error> {
    let Subject {
        namespace,
        key,
        kind,
        operation: listed,
    } = subject;
    let operation = match listed.element {
        Element::Field(name, _) => {
            let change = ValueChange::RemoveFields(vec![name]);
            let edit = Edit {
                namespace,
                key,
                change,
            };
            return Ok(client.write(edit).await?.result);
        }
        Element::Item(id, _) => Mutation::RemoveItems(vec![id]),
        Element::Plain(value) if kind == CollectionKind::List => Mutation::RemoveValue {
            value,
            from: End::Front,
            limit: 1,
        },
        element => Mutation::Remove(vec![element.name().clone()]),
    };
    let run = Run {
        steps: vec![Step::Mutate(Box::new(OnCollection {
            namespace,
            key,
            kind,
            operation,
        }))],
        ..Run::default()
    };
    let results = client.request(run).await?.results;
    match results.into_iter().flatten().next() {
        Some(StepResult::Rejected(rejection)) => Err(rejection.into()),
        Some(StepResult::Failed(fault)) => Err(Error::Invalid {
            message: fault.to_string(),
        }),
        Some(StepResult::Mutated(Answer::Number(removed))) => Ok(removed),
        _ => Ok(0),
    }
}
