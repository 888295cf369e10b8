//! The state of the dashboard, and how time and replies change it.
//!
//! - [`input`] passes keys, clicks and pasted text to the overlay or the screen.
//! - [`navigation`], [`actions`], [`edit`] and [`history`] have the methods that keys call.
//! - [`access`] keeps the screens within the rights of the token.
//! - [`draw`] lays out the frame.

mod access;
mod actions;
mod draw;
mod edit;
mod history;
mod input;
mod navigation;

use std::time::{Duration, Instant, SystemTime};

use common::{
    transport::Credentials,
    types::{Activity, Grant, MemberStatus},
};
use ratatui::layout::Rect;

use super::{
    Screen, Settings, Shared,
    canary::Canary,
    dialogs,
    monitor::Monitor,
    palette,
    progress::Progress,
    requests::{PollSettings, Requests, WatchReport},
    rights::Rights,
    screens::{
        View,
        browser::Browser,
        history::History,
        members::Members,
        namespaces::Namespaces,
        overview::Overview,
        raft::Raft,
        tables::{Tables, leases},
        watch::Watch,
    },
    widgets::{Pane, input::Input},
};

/// How long a message stays in the footer.
const MESSAGE_TIME: Duration = Duration::from_secs(6);

/// A dialog or a line above the screen. It receives the keys.
// There is only one.
#[allow(clippy::large_enum_variant)]
pub(crate) enum Overlay {
    Help(Pane),
    Palette(palette::Palette),
    /// The filter while it is typed, and the filter before.
    Filter(Input, String),
    Question(dialogs::Question),
}

/// Another cluster to show.
pub(crate) struct Target {
    pub(crate) name: String,
    pub(crate) endpoints: Vec<String>,
    pub(crate) credentials: Option<Credentials>,
}

/// The state of the dashboard.
pub(crate) struct Dashboard {
    pub(crate) shared: Shared,
    pub(crate) screen: Screen,
    pub(crate) overview: Overview,
    pub(crate) members: Members,
    pub(crate) raft: Raft,
    pub(crate) namespaces: Namespaces,
    pub(crate) browser: Browser,
    pub(crate) watch: Watch,
    pub(crate) history: History,
    pub(crate) tables: Tables,
    pub(crate) overlay: Option<Overlay>,
    /// The changes that `u` reverts.
    pub(crate) undoable: dialogs::undo::Actions,
    /// The screens to which Esc returns, the next one at the end.
    trail: Vec<Screen>,
    tabs: Vec<(Rect, Screen)>,
    /// The id of the cluster whose changes are known.
    cluster_id: String,
    pub(crate) mouse: bool,
    pub(crate) quit: bool,
    /// The cluster whose dashboard replaces this one.
    pub(crate) next: Option<Target>,
}

impl Dashboard {
    pub(crate) fn new(settings: Settings, requests: Requests) -> Self {
        let credentials = requests.client.credentials();
        Self {
            shared: Shared {
                monitor: Monitor::new(settings.endpoints.clone(), credentials.is_some()),
                settings,
                frozen: None,
                canary: Canary::default(),
                progress: Progress::default(),
                rights: Rights::new(credentials),
                requests,
                actions: Vec::new(),
                message: None,
            },
            screen: Screen::Overview,
            overview: Overview::default(),
            members: Members::default(),
            raft: Raft::default(),
            namespaces: Namespaces::default(),
            browser: Browser::default(),
            watch: Watch::default(),
            history: History::default(),
            tables: Tables::new(&leases::VIEW),
            overlay: None,
            undoable: Default::default(),
            trail: Vec::new(),
            tabs: Vec::new(),
            cluster_id: String::new(),
            mouse: true,
            quit: false,
            next: None,
        }
    }

    /// Returns the current screen.
    pub(crate) fn view(&mut self) -> (&mut dyn View, &mut Shared) {
        let view: &mut dyn View = match self.screen {
            Screen::Overview => &mut self.overview,
            Screen::ChangedKeys => &mut self.overview.changed,
            Screen::Members => &mut self.members,
            Screen::Raft => &mut self.raft,
            Screen::Namespaces => &mut self.namespaces,
            Screen::Browser => &mut self.browser,
            Screen::Watch => &mut self.watch,
            Screen::History => &mut self.history,
            Screen::Elements => &mut self.browser.elements,
            Screen::Table => &mut self.tables,
        };
        (view, &mut self.shared)
    }

    /// Sets the time and starts the requests that are needed now.
    pub(crate) fn update(&mut self, now: Instant, clock: SystemTime) {
        let shared = &mut self.shared;
        shared.monitor.tick(now, clock);
        shared.message.take_if(|it| now - it.2 >= MESSAGE_TIME);

        // Decide what the polls must include. Only the overview and the Raft screen read changes, and only while they
        // are not frozen.
        let thawed = shared.frozen.is_none();
        let reads_changes = match self.screen.tab() {
            Screen::Overview => thawed && !shared.rights.reads_nothing(None),
            screen => thawed && screen == Screen::Raft,
        };
        let log = reads_changes.then(|| shared.monitor.log_address());
        let polling = PollSettings {
            interval: shared.settings.interval,
            namespaces: reads_changes
                || matches!(self.screen, Screen::Overview | Screen::Namespaces),
            log: log.flatten(),
        };

        // Poll no member until requests may be sent, nor if the user lacks the grant `monitor`.
        if shared.rights.should_ask(now) {
            shared.requests.who_am_i();
        }
        let is_ready = shared.rights.is_ready();
        let mut routes = shared.monitor.routes();
        routes.retain(|_| is_ready && !shared.rights.lacks(&Grant::Monitor));
        shared.requests.poll(&routes, polling);
        shared.send_canary();

        // Read the list of namespaces once, and again while something needs it. The overview ranks the namespaces, and
        // the palette completes their names.
        let ranks = self.screen == Screen::Overview && thawed;
        let completes = matches!(self.overlay, Some(Overlay::Palette(_)));
        if is_ready && (self.namespaces.listed.is_none() || completes || ranks || reads_changes) {
            self.namespaces.read_list(shared);
        }

        if is_ready && thawed {
            self.read_progress();
        }

        // Let the screen send its requests, or end them if it may not send any.
        if !self.may_request() {
            self.view().0.leave();
        } else if thawed {
            let (view, shared) = self.view();
            view.update(shared);
            if reads_changes {
                self.read_changes();
            }
        }
    }

    /// Continues to read the changes of all namespaces, for the overview or the log.
    fn read_changes(&mut self) {
        let shared = &mut self.shared;
        let (Some(listed), Some(survey)) = (&self.namespaces.listed, &shared.monitor.survey) else {
            return;
        };
        // After a restore, the known revisions mean nothing.
        if !survey.cluster_id.is_empty() && survey.cluster_id != self.cluster_id {
            self.cluster_id.clone_from(&survey.cluster_id);
            (self.overview.changed, self.raft.expiries) = Default::default();
        }
        match self.screen {
            Screen::Raft => self.raft.expiries.read(shared, listed, &self.raft.log),
            _ => self.overview.changed.read(shared, listed, &self.raft.log),
        }
    }

    /// Applies the reply of a member to a poll.
    pub(crate) fn on_status(
        &mut self,
        address: &str,
        took: Duration,
        mut result: Result<(MemberStatus, Activity), String>,
    ) {
        if let Ok((status, activity)) = &mut result
            && !activity.log.is_empty()
            && self.shared.frozen.is_none()
        {
            let log = std::mem::take(&mut activity.log);
            self.raft.on_log(&status.name, log);
        }
        self.shared.monitor.reply(address, took, result);
    }

    /// Applies the report of a watch.
    pub(crate) fn on_report(&mut self, id: u64, report: WatchReport) {
        self.browser.on_report(id, &report);
        self.watch.on_report(id, report, &mut self.shared);
    }
}
