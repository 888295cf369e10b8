//! `raftctl tui`: a live dashboard.
//!
//! - [`event_loop`] passes input, ticks and replies to the dashboard, and draws a frame.
//! - [`dashboard`] holds the state, applies input and lays out the frame. It never touches the terminal,
//!   so tests drive it directly.
//! - [`screens`] has one file per screen, with its state, keys and drawing. [`Shared`] has their common state.
//! - [`bindings`] generates help, footer and command palette from the keys that the screens declare.
//! - [`monitor`] has the state of the cluster and its history, and [`requests`] has all requests to it.
//! - [`changes`] finds the recent changes of all namespaces.
//! - [`trouble`] says what fails, and what to do.
//! - [`rights`] knows which requests the token allows.
//! - [`widgets`] has the table, chart, dialog and others. They know nothing about raftnode.
//!
//! A new screen needs a file in [`screens`], a variant of [`Screen`], a field in [`Dashboard`] and a key in
//! [`bindings`]. A plain list needs only a file in [`screens::tables`] and a row in [`bindings`].

mod alarms;
mod bindings;
mod canary;
mod changes;
mod dashboard;
mod dialogs;
mod event_loop;
mod events;
mod header;
mod help;
mod monitor;
mod palette;
mod progress;
mod requests;
mod rights;
mod screens;
mod shared;
mod terminal;
mod text;
mod theme;
mod trouble;
mod widgets;

use std::time::Duration;

pub(crate) use bindings::places;
use dashboard::{Dashboard, Overlay};
pub(crate) use event_loop::run;
pub(crate) use screens::Screen;
use shared::{Shared, TerminalAction};
pub(crate) use theme::Colors;

/// The settings of the command line. Keys change some of them.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// The name of the context, or else an endpoint.
    pub(crate) cluster: String,
    pub(crate) endpoints: Vec<String>,
    /// Whether everything that changes the cluster is disabled.
    pub(crate) read_only: bool,
    /// How often each member is polled.
    pub(crate) interval: Duration,
    pub(crate) colors: Colors,
}

#[cfg(test)]
mod tests;
