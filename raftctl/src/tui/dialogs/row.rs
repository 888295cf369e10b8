//! The dialogs for a row of a table view.

use common::{Client, Error};

use super::{Dashboard, Dialog, inform, name_field, open};
use crate::tui::text::{pad, widest};

/// The texts of a confirmation.
#[derive(Default)]
pub(crate) struct Confirmation {
    pub(crate) title: String,
    pub(crate) button: &'static str,
    pub(crate) effect: String,
    pub(crate) warning: &'static str,
    /// The name that must be typed, if there is one.
    pub(crate) name: Option<String>,
}

/// Asks before it sends a request, which returns a text about its result.
pub(crate) fn confirm<F>(
    it: &mut Dashboard,
    texts: Confirmation,
    request: impl Fn(Client) -> F + 'static,
) where
    F: Future<Output = Result<String, Error>> + Send + 'static,
{
    let fields = texts.name.as_deref().map(name_field).into_iter().collect();
    let dialog = Dialog::new(texts.title, texts.button, fields);
    open(
        it,
        dialog,
        ((texts.effect, texts.warning.to_owned()), request),
        |_, _, (preview, _)| preview.clone(),
        |it, _, (_, request)| Ok(Some(it.shared.requests.change(request))),
    );
}

/// Shows all fields of the selected row, also those that the table cuts or omits.
pub(crate) fn details(it: &mut Dashboard) {
    let columns = it.tables.kind.columns;
    let Some(item) = it.tables.item(&it.shared) else {
        return it.shared.show_error("nothing is selected");
    };
    let width = widest(columns.iter().map(|column| column.title));
    let fields = columns.iter().zip(&item.fields);
    let lines = fields.map(|(column, it)| format!("{}  {}\n", pad(column.title, width), it.text));
    let (title, text) = (item.name.clone(), lines.collect());
    inform(it, &title, (text, String::new()));
}
