//! The dialogs for a row of a table view.

use common::{Client, Error};

use super::{Dashboard, Dialog, inform, name_field, open};
use crate::tui::text::{pad, widest};

/// The texts of a confirmation.
#[derive(Default)]
pub(crate) struct Confirmation {
    pub(crate) title: String,
    /// The label of the button that confirms.
    pub(crate) button: &'static str,
    /// What the request will do.
    pub(crate) effect: String,
    /// Empty if there is nothing to warn of.
    pub(crate) warning: &'static str,
    /// The name that must be typed, if there is one.
    pub(crate) name: Option<String>,
}

/// Opens a dialog that sends `request` when the user confirms. The request returns the text that reports its success.
pub(crate) fn confirm<F>(
    dashboard: &mut Dashboard,
    texts: Confirmation,
    request: impl Fn(Client) -> F + 'static,
) where
    F: Future<Output = Result<String, Error>> + Send + 'static,
{
    let fields = texts.name.as_deref().map(name_field).into_iter().collect();
    let dialog = Dialog::new(texts.title, texts.button, fields);

    // The two callbacks are plain functions, which cannot capture. So they get what they need as the dialog's subject.
    let preview = (texts.effect, texts.warning.to_owned());
    let subject = (preview, request);
    open(
        dashboard,
        dialog,
        subject,
        // Show the same effect and warning, whatever the user types.
        |_, _, (preview, _)| preview.clone(),
        // Send the request. Its id lets the reply close the dialog.
        |dashboard, _, (_, request)| {
            let request_id = dashboard.shared.requests.change(request);
            Ok(Some(request_id))
        },
    );
}

/// Shows all fields of the selected row, also those that the table cuts or omits.
pub(crate) fn details(dashboard: &mut Dashboard) {
    let columns = dashboard.tables.kind.columns;
    let Some(item) = dashboard.tables.item(&dashboard.shared) else {
        return dashboard.shared.show_error("nothing is selected");
    };

    // Each field gets a line that starts with the title of its column.
    let width = widest(columns.iter().map(|column| column.title));
    let fields = columns.iter().zip(&item.fields);
    let lines =
        fields.map(|(column, field)| format!("{}  {}\n", pad(column.title, width), field.text));
    let text: String = lines.collect();

    let title = item.name.clone();
    let no_warning = String::new();
    inform(dashboard, &title, (text, no_warning));
}
