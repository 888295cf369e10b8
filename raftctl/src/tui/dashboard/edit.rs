//! Edits a value in three steps: reads it, opens the editor, and asks whether to write the result.

use super::{Dashboard, Overlay};
use crate::{
    output::Failure,
    tui::{Screen, TerminalAction, dialogs, requests::Edit},
};

impl Dashboard {
    /// Reads the selected value to edit it.
    pub(crate) fn edit(&mut self) {
        let key = self.browser.selected_key();
        let Some((namespace, key)) = self.browser.namespace.clone().zip(key) else {
            return self.shared.show_error("no key is selected");
        };
        if let Some(reason) = self.browser.lacks_value() {
            return self.shared.show_error(reason);
        }
        if !self.check_write(&namespace, &key) {
            return;
        }
        let draft = self.browser.draft.as_ref().map(|draft| &draft.0);
        let draft = draft.filter(|draft| draft.namespace == namespace && draft.key == key);
        let text = draft.and_then(|draft| draft.text.clone());
        self.shared.requests.edit(namespace, key, text);
    }

    /// Opens the editor, unless the user has continued with something else.
    pub(crate) fn on_edit(&mut self, result: Result<Edit, String>) {
        let again =
            matches!(&self.overlay, Some(Overlay::Question(question)) if question.dialog.working);
        if self.screen != Screen::Browser || self.overlay.is_some() && !again {
            return;
        }
        match (result, &mut self.overlay) {
            (Ok(edit), _) => {
                self.overlay = None;
                self.shared.actions.push(TerminalAction::Edit(edit));
            }
            // The text is kept.
            (Err(reason), Some(Overlay::Question(question))) => {
                (question.dialog.working, question.dialog.error) = (false, Some(reason));
            }
            (Err(reason), _) => self.shared.show_error(reason),
        }
    }

    /// Asks whether to write the edited text.
    pub(crate) fn on_edited(&mut self, edited: Result<Option<Edit>, Failure>) {
        match edited {
            Ok(Some(edit)) => dialogs::write(self, edit),
            Ok(None) => self.shared.show_message("unchanged: nothing was written"),
            Err(failure) => self.shared.show_error(failure.in_full()),
        }
    }
}
