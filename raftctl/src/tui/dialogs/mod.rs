//! The dialogs: every change shows its cluster and its effect before it is confirmed.
//!
//! A change applies to the values that the user has seen: its request compares their revisions. If a key is newer, the
//! dialog [says so](Question::report_change), and a second confirmation applies to any value. Without that way out, a key
//! that changes all the time could never be deleted.
//!
//! This file opens a dialog, and passes decisions and replies to it. Each other file has the dialogs of one subject.

pub(crate) mod delete;
pub(crate) mod element;
pub(crate) mod export;
mod member;
pub(crate) mod moment;
mod namespace;
pub(crate) mod purge;
pub(crate) mod row;
mod selection;
pub(crate) mod ttl;
pub(crate) mod undo;
mod value;

use std::{rc::Rc, time::Duration};

use bytes::Bytes;
use common::{
    Error, Rejection,
    json::time::parse_ttl,
    types::{Comparison, Operator, Revision, Target},
};
use futures::future::{LocalBoxFuture, OptionFuture};
use ratatui::{buffer::Buffer, layout::Rect};

use super::{
    Dashboard, Overlay,
    requests::Edit,
    screens::View,
    text::escape,
    widgets::dialog::{Decision, Dialog, Field},
};
use crate::output::{Failure, diff};
pub(crate) use member::{add_member, promote_member, remove_member, transfer};
pub(crate) use namespace::{create_namespace, delete_namespace, set_namespace};
pub(crate) use value::{put, write};

/// The refusal if a key is newer than the dashboard has shown it.
const CHANGED: &str =
    "a key has changed since it was shown; confirm again to go on with its newer value";

/// The effect of a change, and a warning.
type Preview = (String, String);

/// The request whose reply closes the dialog, if there is one; or why nothing was sent.
type Sent = Result<Option<u64>, String>;

type ShowEffect = Box<dyn Fn(&Dashboard, &Dialog) -> Preview>;
type SendChange = Rc<dyn Fn(&mut Dashboard, &mut Question) -> Sent>;
type Compare = fn(&Dashboard, &Dialog) -> Option<Vec<diff::Line>>;

/// Why the work of a dialog has failed.
pub(super) enum Refusal {
    /// It has changed nothing, because a key is newer than the dashboard has shown it.
    Newer,
    /// It has changed nothing, because a value may no longer match the search.
    Outdated,
    Other(String),
}

/// Work that stops when its dialog closes. It returns the result of the dialog, or nothing if it only prepares it.
type Work = LocalBoxFuture<'static, Option<Result<String, Refusal>>>;

/// A dialog and its purpose.
pub(crate) struct Question {
    pub(crate) dialog: Dialog,
    effect: ShowEffect,
    send: SendChange,
    /// The request whose reply is awaited.
    request: Option<u64>,
    /// Whether it only asks for the input of the next dialog or screen.
    is_prompt: bool,
    /// Computes a diff that depends on the fields.
    compare: Option<Compare>,
    work: Option<Work>,
    /// Whether the user knows that a key has changed, so that the next request compares nothing.
    accepts_newer: bool,
    /// The action that the work has recorded for `u`, and the previous value of `dialog.cancelled`. If the work changes
    /// nothing, the action is forgotten, and the value is restored.
    recorded: Option<(undo::Action, &'static str)>,
}

impl Question {
    /// Says that the request was refused because a key has changed, and asks again.
    fn report_change(&mut self) {
        self.request = None;
        self.accepts_newer = true;

        self.dialog.working = false;
        self.dialog.error = Some(CHANGED.to_owned());
        self.dialog.focus_cancel();
    }

    /// Draws the dialog with its current effect.
    pub(crate) fn draw(&mut self, buffer: &mut Buffer, area: Rect, it: &Dashboard) {
        if let Some(compare) = self.compare {
            self.dialog.diff = compare(it, &self.dialog).unwrap_or_default();
        }
        let (effect, warning) = (self.effect)(it, &self.dialog);
        self.dialog.draw(buffer, area, &effect, &warning);
    }
}

/// Opens a dialog that changes `subject`.
fn open<T: 'static>(
    it: &mut Dashboard,
    dialog: Dialog,
    subject: T,
    effect: fn(&Dashboard, &Dialog, &T) -> Preview,
    send: fn(&mut Dashboard, &Dialog, &T) -> Sent,
) {
    let send = move |it: &mut Dashboard, question: &mut Question, subject: &Rc<T>| {
        send(it, &question.dialog, subject)
    };
    open_with(it, dialog, Rc::new(subject), effect, send);
}

/// Opens a dialog whose confirmation may start [`Work`].
fn open_with<T: 'static>(
    it: &mut Dashboard,
    dialog: Dialog,
    subject: Rc<T>,
    effect: fn(&Dashboard, &Dialog, &T) -> Preview,
    send: impl Fn(&mut Dashboard, &mut Question, &Rc<T>) -> Sent + 'static,
) {
    let same = subject.clone();
    // The last result would hide the keys of the dialog in the footer.
    it.shared.message.take_if(|_| !dialog.only_informs());
    let cluster = match dialog.only_informs() {
        true => String::new(),
        false => format!("In cluster {}.\n", escape(it.shared.cluster_name())),
    };
    it.overlay = Some(Overlay::Question(Question {
        dialog,
        effect: Box::new(move |it, dialog| {
            let (effect, warning) = effect(it, dialog, &subject);
            (format!("{cluster}{effect}"), warning)
        }),
        send: Rc::new(move |it, question| send(it, question, &same)),
        request: None,
        is_prompt: false,
        compare: None,
        work: None,
        accepts_newer: false,
        recorded: None,
    }));
}

/// Opens a dialog that can only be closed.
fn inform(it: &mut Dashboard, title: &str, preview: Preview) {
    let effect = |_: &Dashboard, _: &Dialog, preview: &Preview| preview.clone();
    let dialog = Dialog::informing(title.to_owned());
    open(it, dialog, preview, effect, |_, _, _| Ok(None));
}

/// Returns a comparison that holds unless a key was written after a revision. It also holds for a missing key.
fn not_newer(namespace: &str, key: &Bytes, revision: Revision) -> Comparison {
    Comparison {
        namespace: namespace.to_owned(),
        key: key.clone(),
        target: Target::Revision(Operator::LessOrEqual, revision),
    }
}

fn field(label: &str, hint: &'static str) -> Field {
    Field {
        label: label.to_owned(),
        hint,
        ..Field::default()
    }
}

/// Returns a field for a name that must be typed to confirm.
fn name_field(name: &str) -> Field {
    Field {
        expected: Some(name.to_owned()),
        ..field("Type the name to continue", "")
    }
}

/// Parses a TTL that may be empty.
fn optional_ttl(text: &str) -> Result<Option<Duration>, String> {
    match text.trim() {
        "" => Ok(None),
        text => parse_ttl(text)
            .map(Some)
            .map_err(|reason| format!("ttl: {reason}")),
    }
}

impl Dashboard {
    /// Returns the open dialog.
    fn question(&mut self) -> Option<&mut Question> {
        match &mut self.overlay {
            Some(Overlay::Question(question)) => Some(question),
            _ => None,
        }
    }

    /// Runs the work of the open dialog, and shows its result. Without work, it never returns. It is cancel safe.
    pub(crate) async fn work(&mut self) {
        let Some(question) = self.question().filter(|question| question.work.is_some()) else {
            return std::future::pending().await;
        };
        let result = OptionFuture::from(question.work.as_mut()).await.flatten();
        self.on_work_done(result);
    }

    /// Shows the result of the work of the open dialog.
    pub(super) fn on_work_done(&mut self, result: Option<Result<String, Refusal>>) {
        let Some(Overlay::Question(question)) = &mut self.overlay else {
            return;
        };
        question.work = None;

        // If the work has changed nothing, neither `u` nor a cancelled dialog may report a change.
        let is_unchanged = matches!(result, Some(Err(Refusal::Newer | Refusal::Outdated)));
        if let Some((action, cancelled)) = question.recorded.take().filter(|_| is_unchanged) {
            self.undoable.forget(&action);
            question.dialog.cancelled = cancelled;
        }

        let dialog = &mut question.dialog;
        match result {
            None => {}
            Some(Err(Refusal::Newer)) => question.report_change(),
            Some(Err(Refusal::Outdated)) => {
                (dialog.working, dialog.error) = (false, Some(selection::OUTDATED.to_owned()))
            }
            Some(Err(Refusal::Other(reason))) => {
                (dialog.working, dialog.error) = (false, Some(reason))
            }
            Some(Ok(text)) => {
                self.overlay = None;
                self.browser.unmark();
                // No watch reports a new TTL, so the browser starts over.
                self.browser.leave();
                self.shared.show_message(text);
            }
        }
    }

    /// Returns whether a dialog waits for the reply to a request.
    pub(super) fn awaits(&self, id: u64) -> bool {
        matches!(&self.overlay, Some(Overlay::Question(question)) if question.request == Some(id))
    }

    /// Confirms or cancels a dialog.
    pub(super) fn decide(&mut self, mut overlay: Overlay, decision: Decision) {
        let Overlay::Question(question) = &mut overlay else {
            return;
        };
        if decision == Decision::Cancel {
            let text = match question.request {
                Some(_) if !question.dialog.only_informs() => "the request continues",
                _ => question.dialog.cancelled,
            };
            if !text.is_empty() {
                self.shared.show_message(text);
            }
            return;
        }
        question.dialog.error = None;
        match question.send.clone()(self, question) {
            Ok(_) if question.is_prompt => return,
            Ok(request) => (question.dialog.working, question.request) = (true, request),
            Err(reason) => question.dialog.error = Some(reason),
        }
        self.overlay = Some(overlay);
    }

    /// Shows that a request has changed nothing, because a key was newer than the dashboard had shown it.
    pub(crate) fn on_newer_value(&mut self, id: u64) {
        let is_awaited = self.awaits(id);
        match self.question() {
            Some(question) if is_awaited => question.report_change(),
            _ => self
                .shared
                .show_error("not done: a key has changed since it was shown"),
        }
    }

    /// Shows the result of a change.
    pub(crate) fn on_changed(&mut self, id: u64, result: Result<String, Error>) {
        // Take the dialog that waits for this reply. It stays closed unless the end of this function puts it back.
        let is_awaited = self.awaits(id);
        let question = self.overlay.take_if(|_| is_awaited);

        // `is_written` tells whether this request has sent the draft of an edit.
        let is_written = |draft: &mut (Edit, Option<u64>)| draft.1 == Some(id);
        let error = match result {
            Ok(text) => {
                self.browser.draft.take_if(is_written);
                self.history.reload();
                self.tables.reload();
                return self.shared.show_message(text);
            }
            // Replace the dialog with a refusal, because the same undo would fail again.
            Err(error @ Error::PreviewOutdated { .. }) if is_awaited => {
                return undo::refuse(self, error);
            }
            Err(error) => error,
        };

        // Without a dialog, the footer shows the error.
        let is_conflict = matches!(error, Error::Rejected(Rejection::ConditionFailed { .. }));
        let is_gone = matches!(
            error,
            Error::Rejected(Rejection::ConditionFailed { current: None, .. })
        );
        let reason = Failure::Api(error).in_full();
        let Some(Overlay::Question(mut question)) = question else {
            return self.shared.show_error(reason);
        };

        // After a conflict, offer to edit the text again, so that it is not lost.
        if let Some(draft) = self
            .browser
            .draft
            .take_if(|draft| is_conflict && is_written(draft))
        {
            return value::edit_again(self, draft.0, is_gone);
        }

        // Show the error in the dialog, so that the user can try again.
        (question.dialog.working, question.request) = (false, None);
        question.dialog.error = Some(reason);
        self.overlay = Some(Overlay::Question(question));
    }
}
