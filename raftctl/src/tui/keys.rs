//! Keys. Each screen declares its keys in one table; those below work on every screen. Help, footer and
//! command palette are generated from these tables.

use crossterm::event::{KeyCode, KeyEvent, KeyEventKind, KeyModifiers};

use super::{
    Action, Dashboard, Overlay, dialogs, palette::Palette, screens::Screen, widgets::Pane,
};

/// The action of a key.
pub(crate) enum Run {
    View(fn(&mut Dashboard)),
    /// Changes the cluster. `--read-only` removes the key.
    Change(fn(&mut Dashboard)),
}

/// A key, or several that do the same.
pub(crate) struct Key {
    /// The names of the keys, separated by spaces. Empty for a command without a key.
    pub(crate) keys: &'static str,
    /// The word in the footer, if there is one.
    pub(crate) footer: &'static str,
    /// The name in the command palette, if there is one.
    pub(crate) command: &'static str,
    pub(crate) about: &'static str,
    pub(crate) run: Run,
}

impl Key {
    pub(crate) fn run(&self, it: &mut Dashboard) {
        match self.run {
            View(run) | Change(run) => run(it),
        }
    }

    fn has(&self, name: &str) -> bool {
        self.keys.split(' ').any(|key| key == name)
    }
}

/// Declares a table of keys: keys, word in the footer, command, description, action.
macro_rules! keys {
    ($($keys:literal $footer:literal $command:literal $about:literal $run:expr;)*) => {
        &[$($crate::tui::keys::Key {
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

const MOVE: &[Key] = keys! {
    "j Down"        "" "" "next row"                             View(|it| it.step(1));
    "k Up"          "" "" "previous row"                         View(|it| it.step(-1));
    "PgDn Ctrl-f"   "" "" "next page"                            View(|it| it.page(1));
    "PgUp Ctrl-b"   "" "" "previous page"                        View(|it| it.page(-1));
    "g Home"        "" "" "first row"                            View(|it| it.end(false));
    "G End"         "" "" "last row"                             View(|it| it.end(true));
    "Tab"           "" "" "next pane or screen"                  View(|it| it.next_pane(1));
    "Shift-Tab"     "" "" "next pane or previous screen"         View(|it| it.next_pane(5));
    "Esc"           "" "" "leave the pane, remove the filter"    View(Dashboard::back);
};

const FIND: &[Key] = keys! {
    "/" "filter"  "filter"        "filter the rows by a text"     View(Dashboard::filter);
    ":" "command" ""              "run a command by name"         View(|it| it.overlay = Some(Overlay::Palette(Palette::default())));
    "n" ""        "next match"    "next row that matches"         View(|it| it.search(true));
    "N" ""        "previous match" "previous row that matches"    View(|it| it.search(false));
    "s" ""        "sort"          "sort by the next column"       View(|it| it.view().0.table().sort());
    "S" ""        "reverse"       "reverse the order"             View(|it| it.view().0.table().reverse());
};

const GENERAL: &[Key] = keys! {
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
    "Ctrl-l" ""      "redraw"      "redraw the screen"          View(|it| it.context.actions.push(Action::Redraw));
    "Ctrl-z" ""      "suspend"     "suspend"                    View(|it| it.context.actions.push(Action::Suspend));
    "?"     "help"   "help"        "help"                       View(|it| it.overlay = Some(Overlay::Help(Pane::default())));
    "q Ctrl-c" ""    "quit"        "quit"                       View(|it| it.quit = true);
    "" "" "transfer leadership" "let another member lead"       Change(dialogs::transfer);
    "" "" "add member"          "add a member to the cluster"   Change(dialogs::add_member);
    "" "" "create namespace"    "create a namespace"            Change(dialogs::create_namespace);
};

/// Returns the keys of a screen, in the order of the footer.
pub(crate) fn all(screen: Screen, read_only: bool) -> impl Iterator<Item = &'static Key> {
    let own = screen.keys();
    let general = || [FIND, MOVE, GENERAL].into_iter().flatten();
    // A key of the screen takes the place of the general one.
    let chosen = |key: &'static Key| own.iter().find(|it| it.keys == key.keys).unwrap_or(key);
    let is_new = |key: &&Key| general().all(|it| it.keys != key.keys);
    let others = own[1..].iter().filter(is_new);
    // The first key of a screen opens the selected row.
    let mut keys: Vec<&Key> = own[..1].iter().chain(FIND.iter().map(chosen)).collect();
    keys.extend(others.chain(MOVE.iter().chain(GENERAL).map(chosen)));
    keys.retain(|key| !(read_only && matches!(key.run, Change(_))));
    keys.into_iter()
}

/// Returns all keys for the help, by title: first those of this screen.
pub(crate) fn help(screen: Screen, read_only: bool) -> Vec<(&'static str, Vec<&'static Key>)> {
    let general = [("Move", MOVE), ("Find", FIND), ("Everywhere", GENERAL)];
    let others = Screen::ALL.iter().copied().filter(|other| *other != screen);
    let titled = |screen: Screen| (screen.into(), screen.keys());
    let tables = std::iter::once(titled(screen))
        .chain(general)
        .chain(others.map(titled));
    let shown = |key: &&Key| !(key.keys.is_empty() || read_only && matches!(key.run, Change(_)));
    tables
        .map(|(title, keys)| (title, keys.iter().filter(shown).collect()))
        .collect()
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
pub(crate) fn find(screen: Screen, read_only: bool, name: &str) -> Option<&'static Key> {
    all(screen, read_only).find(|key| key.has(name))
}
