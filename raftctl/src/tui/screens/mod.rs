//! The screens, one file each: its state, its keys, its drawing.

pub(crate) mod browser;
pub(crate) mod changed;
pub(crate) mod history;
pub(crate) mod members;
pub(crate) mod namespaces;
pub(crate) mod overview;
pub(crate) mod raft;
pub(crate) mod tables;
mod usage;
pub(crate) mod watch;

use ratatui::{buffer::Buffer, layout::Rect};
use strum::{IntoStaticStr, VariantArray};

use super::{
    Shared,
    bindings::Binding,
    widgets::{
        Pane,
        table::{Row, Table},
    },
};

/// A screen, in the order of the number keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr, VariantArray)]
pub(crate) enum Screen {
    Overview,
    Members,
    Raft,
    Namespaces,
    Browser,
    Watch,
    /// A part of the browser. It has no number key.
    History,
    /// The elements of a collection: a part of the browser, too.
    Elements,
    /// A part of the overview.
    #[strum(serialize = "Changed keys")]
    ChangedKeys,
    /// One of the [`tables`]. It has no number key.
    Table,
}

impl Screen {
    /// The screens with a number key.
    pub(crate) const ALL: &'static [Self] = Self::VARIANTS.split_at(Self::History as usize).0;

    /// Returns the screen that the header marks.
    pub(crate) fn tab(self) -> Self {
        match self {
            Self::History | Self::Elements => Self::Browser,
            Self::ChangedKeys => Self::Overview,
            screen => screen,
        }
    }

    /// Returns the title in the help, and the keys that only this screen has. The first one opens the selected
    /// row. `view` is the table view that was opened last.
    pub(crate) fn keys(self, view: &'static tables::Kind) -> (&'static str, &'static [Binding]) {
        let keys = match self {
            Self::Overview => overview::KEYS,
            Self::Members => members::KEYS,
            Self::Raft => raft::KEYS,
            Self::Namespaces => namespaces::KEYS,
            Self::Browser => browser::KEYS,
            Self::Watch => watch::KEYS,
            Self::History => history::KEYS,
            Self::Elements => browser::elements::KEYS,
            Self::ChangedKeys => changed::KEYS,
            Self::Table => return (view.title, view.keys),
        };
        (self.into(), keys)
    }
}

/// The interface between the loop and a screen.
pub(crate) trait View {
    fn draw(&mut self, buffer: &mut Buffer, area: Rect, shared: &Shared);

    /// Lists the rows of the table, filtered and sorted.
    fn rows(&self, shared: &Shared) -> Vec<Row>;

    fn table(&mut self) -> &mut Table;

    /// Returns the prompt for the filter, and its text.
    fn filter(&mut self) -> (&'static str, &str) {
        (" /", &self.table().filter)
    }

    fn set_filter(&mut self, text: &str) {
        self.table().set_filter(text);
    }

    /// Moves the selection by this many rows.
    fn step(&mut self, by: isize, shared: &Shared) {
        let rows = self.rows(shared);
        self.table().step(&rows, by);
    }

    /// Returns the selected row.
    fn selected(&mut self, shared: &Shared) -> Option<Row> {
        let rows = self.rows(shared);
        self.table().selected(&rows).cloned()
    }

    /// Returns the pane beside or below the table, if there is one.
    fn pane(&mut self) -> Option<&mut Pane> {
        None
    }

    /// Returns the pane if the keys scroll it.
    fn focused_pane(&mut self) -> Option<&mut Pane> {
        self.pane().filter(|pane| pane.focused)
    }

    /// Starts the requests that the screen needs now. Called after every event, unless frozen.
    fn update(&mut self, _shared: &mut Shared) {}

    /// Stops everything that runs in the background.
    fn leave(&mut self) {}
}
