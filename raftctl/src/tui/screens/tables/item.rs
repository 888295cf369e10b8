//! The rows that a view loads.

use std::{any::Any, time::Duration};

use ratatui::style::Style;

use crate::tui::{
    text::{clock, escape, grouped, rounded, size},
    theme,
};

/// The rows of a view.
#[derive(Default)]
pub(crate) struct Listing {
    pub(crate) items: Vec<Item>,
    /// Why rows may be missing.
    pub(crate) note: Option<String>,
}

impl FromIterator<Item> for Listing {
    fn from_iter<I: IntoIterator<Item = Item>>(items: I) -> Self {
        Self {
            items: items.into_iter().collect(),
            note: None,
        }
    }
}

/// A row of a view.
pub(crate) struct Item {
    /// Identifies the row from one load to the next. `y` copies it.
    pub(crate) name: String,
    pub(crate) fields: Vec<Field>,
    /// The value that the actions of the view work on.
    pub(super) subject: Box<dyn Any + Send>,
}

impl Item {
    pub(super) fn new(
        name: impl AsRef<[u8]>,
        subject: impl Any + Send,
        fields: Vec<Field>,
    ) -> Self {
        Self {
            name: escape(name),
            fields,
            subject: Box::new(subject),
        }
    }
}

/// A cell. Rows are sorted by its number, then by its text.
pub(crate) struct Field {
    pub(crate) text: String,
    pub(super) style: Style,
    pub(super) order: u64,
}

impl Field {
    pub(super) fn number(order: u64, text: String) -> Self {
        Self {
            text,
            style: theme::PLAIN,
            order,
        }
    }

    /// Returns an escaped text, or a dash for an empty one.
    pub(super) fn text(text: impl AsRef<[u8]>) -> Self {
        match text.as_ref() {
            [] => Self::none(),
            text => Self::number(0, escape(text)),
        }
    }

    pub(super) fn none() -> Self {
        Self::number(u64::MAX, "-".to_owned()).styled(theme::DIM)
    }

    pub(super) fn id(id: u64) -> Self {
        Self::number(id, id.to_string())
    }

    pub(super) fn count(count: u64) -> Self {
        Self::number(count, grouped(count))
    }

    pub(super) fn size(bytes: u64) -> Self {
        Self::number(bytes, size(bytes))
    }

    pub(super) fn duration(time: Duration) -> Self {
        let millis = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        Self::number(millis, rounded(time))
    }

    /// Returns a time in UTC. Both arguments are in milliseconds since 1970.
    pub(super) fn time(ms: u64, now: u64) -> Self {
        Self::number(ms, clock(ms, now))
    }

    pub(super) fn styled(self, style: Style) -> Self {
        Self { style, ..self }
    }
}
