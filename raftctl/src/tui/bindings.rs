//! Keys. Each screen declares its keys in one table; those below work on every screen. Help, footer and
//! command palette are generated from these tables.

use crossterm::event::{KeyCode, KeyEvent, KeyEventKind, KeyModifiers};
use strum::VariantArray;

use super::{
    Dashboard, Overlay, TerminalAction, dialogs,
    palette::Palette,
    screens::{Screen, tables},
    widgets::Pane,
};

/// The action of a key.
pub(crate) enum Run {
    View(fn(&mut Dashboard)),
    /// Changes the cluster. `--read-only` removes the key.
    Change(fn(&mut Dashboard)),
    /// A change that needs the grant `write` in the namespace of the browser.
    Write(fn(&mut Dashboard)),
    /// A change that needs the grant `manage` for the namespace of the browser.
    Manage(fn(&mut Dashboard)),
}

/// A key, or several that do the same.
pub(crate) struct Binding {
    /// The names of the keys, separated by spaces. Empty for a command without a key.
    pub(crate) keys: &'static str,
    /// The word in the footer, if there is one.
    pub(crate) footer: &'static str,
    /// The name in the command palette, if there is one.
    pub(crate) command: &'static str,
    pub(crate) about: &'static str,
    pub(crate) run: Run,
}

impl Binding {
    pub(crate) fn run(&self, it: &mut Dashboard) {
        match self.run {
            View(run) | Change(run) | Run::Write(run) | Run::Manage(run) => run(it),
        }
    }

    /// Returns whether the settings and the token allow the action.
    fn is_offered(&self, it: &Dashboard) -> bool {
        let rights = &it.shared.rights;
        match self.run {
            View(_) => true,
            _ if it.shared.settings.read_only => false,
            Change(_) => true,
            Run::Write(_) => !it.browsed().is_some_and(|it| rights.only_reads(&it.0)),
            Run::Manage(_) => !it.browsed().is_some_and(|it| rights.cannot_manage(&it.0)),
        }
    }

    fn has(&self, name: &str) -> bool {
        self.keys.split(' ').any(|key| key == name)
    }
}

/// Declares a table of keys: keys, word in the footer, command, description, action.
macro_rules! keys {
    ($($keys:literal $footer:literal $command:literal $about:literal $run:expr;)*) => {
        &[$($crate::tui::bindings::Binding {
            keys: $keys,
            footer: $footer,
            command: $command,
            about: $about,
            run: $run,
        }),*]
    };
}
pub(crate) use keys;

use Run::{Change, View};

const MOVE: &[Binding] = keys! {
    "j Down"        "" "" "next row"                             View(|it| it.step(1));
    "k Up"          "" "" "previous row"                         View(|it| it.step(-1));
    "PgDn Ctrl-f"   "" "" "next page"                            View(|it| it.page(1));
    "PgUp Ctrl-b"   "" "" "previous page"                        View(|it| it.page(-1));
    "g Home"        "" "" "first row"                            View(|it| it.end(false));
    "G End"         "" "" "last row"                             View(|it| it.end(true));
    "Tab"           "" "" "next pane or screen"                  View(|it| it.next_pane(1));
    "Shift-Tab"     "" "" "next pane or previous screen"         View(|it| it.next_pane(Screen::ALL.len() - 1));
    "Esc"           "" "" "leave the pane, remove the filter"    View(Dashboard::back);
};

const FIND: &[Binding] = keys! {
    "/" "filter"  "filter"        "filter the rows by a text"     View(Dashboard::filter);
    ":" "command" ""              "run a command by name"         View(|it| it.overlay = Some(Overlay::Palette(Palette::default())));
    "n" ""        "next match"    "next row that matches"         View(|it| it.search(true));
    "N" ""        "previous match" "previous row that matches"    View(|it| it.search(false));
    "s" ""        "sort"          "sort by the next column"       View(|it| it.view().0.table().sort());
    "S" ""        "reverse"       "reverse the order"             View(|it| it.view().0.table().reverse());
};

const GENERAL: &[Binding] = keys! {
    "1"     ""       "overview"    "members, load, leaders, events" View(|it| it.show_screen(Screen::Overview));
    "2"     ""       "members"     "one member in full"         View(|it| it.show_screen(Screen::Members));
    "3"     ""       "raft"        "elections and the log"      View(|it| it.show_screen(Screen::Raft));
    "4"     ""       "namespaces"  "namespaces"                 View(|it| it.show_screen(Screen::Namespaces));
    "5"     ""       "browser"     "keys of a namespace"        View(|it| it.show_screen(Screen::Browser));
    "6"     ""       "watch"       "changes as they happen"     View(|it| it.show_screen(Screen::Watch));
    "Space" "freeze" "freeze"      "freeze or resume"           View(Dashboard::freeze);
    "+ ="   ""       "faster"      "refresh more often"         View(|it| it.set_interval(true));
    "-"     ""       "slower"      "refresh less often"         View(|it| it.set_interval(false));
    "y"     "copy"   "copy"        "copy the key or name"       View(Dashboard::copy);
    "%"     ""       "mouse"       "mouse on or off"            View(Dashboard::toggle_mouse);
    "Ctrl-l" ""      "redraw"      "redraw the screen"          View(|it| it.shared.actions.push(TerminalAction::Redraw));
    "Ctrl-z" ""      "suspend"     "suspend"                    View(|it| it.shared.actions.push(TerminalAction::Suspend));
    "?"     "help"   "help"        "help"                       View(|it| it.overlay = Some(Overlay::Help(Pane::default())));
    "q Ctrl-c" ""    "quit"        "quit"                       View(|it| it.quit = true);
    "" "" "transfer leadership" "let another member lead"       Change(dialogs::transfer);
    "" "" "add member"          "add a member to the cluster"   Change(dialogs::add_member);
    "" "" "create namespace"    "create a namespace"            Change(dialogs::create_namespace);
};

/// The table views.
pub(crate) const VIEWS: &[Binding] = keys! {
    "" "" "leases"   "leases and their keys"         View(|it| it.open_view(&tables::leases::VIEW));
    "" "" "locks"    "locks, holders and waiters"    View(|it| it.open_view(&tables::locks::VIEW));
    "" "" "users"    "users and their grants"        View(|it| it.open_view(&tables::users::VIEW));
    "" "" "tokens"   "tokens of users and nodes"     View(|it| it.open_view(&tables::tokens::VIEW));
    "" "" "backups"  "backup schedules and files"    View(|it| it.open_view(&tables::backups::VIEW));
    "" "" "slow"     "slow requests"                 View(|it| it.open_view(&tables::slow::VIEW));
    "" "" "clients"  "connected clients"             View(|it| it.open_view(&tables::clients::VIEW));
    "" "" "contexts" "switch to another cluster"     View(|it| it.open_view(&tables::contexts::VIEW));
};

/// Returns the keys of the current screen, in the order of the footer.
pub(crate) fn all(it: &Dashboard) -> impl Iterator<Item = &'static Binding> + use<> {
    let (_, own) = it.screen.keys(it.tables.kind);
    let general = || [FIND, MOVE, GENERAL].into_iter().flatten();
    // A key of the screen takes the place of the general one.
    let chosen = |key: &'static Binding| own.iter().find(|it| it.keys == key.keys).unwrap_or(key);
    let is_new = |key: &&Binding| general().all(|it| it.keys != key.keys);
    let others = own[1..].iter().filter(is_new);
    // The first key of a screen opens the selected row.
    let mut keys: Vec<&Binding> = own[..1].iter().chain(FIND.iter().map(chosen)).collect();
    keys.extend(others.chain(MOVE.iter().chain(GENERAL).map(chosen)));
    keys.extend(VIEWS);
    keys.retain(|key| key.is_offered(it));
    keys.into_iter()
}

/// Returns all keys for the help, by title: first those of this screen.
pub(crate) fn help(it: &Dashboard) -> Vec<(&'static str, Vec<&'static Binding>)> {
    let screen = it.screen;
    let general = [("Move", MOVE), ("Find", FIND), ("Everywhere", GENERAL)];
    let others = Screen::VARIANTS
        .iter()
        .copied()
        .filter(|other| *other != screen && *other != Screen::Table);
    let titled = |screen: Screen| screen.keys(it.tables.kind);
    let tables = std::iter::once(titled(screen))
        .chain(general)
        .chain(others.map(titled));
    let shown = |key: &&Binding| !key.keys.is_empty() && key.is_offered(it);
    let mut sections: Vec<_> = tables
        .map(|(title, keys)| (title, keys.iter().filter(shown).collect()))
        .collect();
    sections.insert(1, ("Views", VIEWS.iter().collect()));
    sections
}

/// Returns the name of a pressed key. Shift is part of the character.
pub(crate) fn name(event: &KeyEvent) -> Option<String> {
    let known = KeyModifiers::CONTROL | KeyModifiers::SHIFT;
    if event.kind == KeyEventKind::Release || !known.contains(event.modifiers) {
        return None;
    }
    Some(match event.code {
        KeyCode::Char(letter) if event.modifiers.contains(KeyModifiers::CONTROL) => {
            format!("Ctrl-{}", letter.to_ascii_lowercase())
        }
        KeyCode::Char(' ') => "Space".to_owned(),
        KeyCode::Char(character) => character.to_string(),
        KeyCode::PageUp => "PgUp".to_owned(),
        KeyCode::PageDown => "PgDn".to_owned(),
        KeyCode::BackTab => "Shift-Tab".to_owned(),
        code => format!("{code:?}"),
    })
}

/// Finds the key with this name.
pub(crate) fn find(it: &Dashboard, name: &str) -> Option<&'static Binding> {
    all(it).find(|key| key.has(name))
}
