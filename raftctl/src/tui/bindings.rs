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

/// The action of a key, and the right that it needs. [`Dashboard::refusal`] decides whether it is offered.
///
/// A namespace is the selected one in the list of namespaces, and the open one in the browser.
pub(crate) enum Run {
    /// Needs no right.
    View(fn(&mut Dashboard)),
    /// Shows a screen.
    Show(Screen),
    /// Opens a table view.
    Open(&'static tables::Kind),
    /// Needs the grant `read` in the namespace.
    Read(fn(&mut Dashboard)),
    /// Changes a row of a table view, with the right of that view.
    Change(fn(&mut Dashboard)),
    /// A change that needs the grant `write` in the namespace.
    Write(fn(&mut Dashboard)),
    /// A change that needs the grant `manage` for the namespace.
    Manage(fn(&mut Dashboard)),
    /// A change that needs the grant `manage` for any name.
    Create(fn(&mut Dashboard)),
    /// A change that needs the grant `operate`.
    Operate(fn(&mut Dashboard)),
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
    /// Runs the action, or says why it is not offered.
    pub(crate) fn run(&self, it: &mut Dashboard) {
        // An earlier key of the same frame may have selected another namespace.
        if it.screen == Screen::Namespaces {
            it.namespaces.note_selection(&it.shared);
        }
        match self.run {
            // A screen names the grant that it lacks.
            Show(screen) => it.show_screen(screen),
            Open(view) => it.open_view(view),
            View(run) | Read(run) | Change(run) | Write(run) | Manage(run) | Create(run)
            | Operate(run) => match it.refusal(&self.run, it.screen) {
                Some(reason) => it.shared.show_error(reason),
                None => run(it),
            },
        }
    }

    /// Returns whether the action opens a screen or a view.
    pub(crate) fn is_place(&self) -> bool {
        matches!(self.run, Show(_) | Open(_))
    }

    /// Returns whether the settings and the token allow the action on the current screen.
    pub(crate) fn is_offered(&self, it: &Dashboard) -> bool {
        it.refusal(&self.run, it.screen).is_none()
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

use Run::{Change, Create, Manage, Open, Operate, Read, Show, View, Write};

const MOVE: &[Binding] = keys! {
    "j Down"        "" "" "next row"                             View(|it| it.step(1));
    "k Up"          "" "" "previous row"                         View(|it| it.step(-1));
    "PgDn Ctrl-f"   "" "" "next page"                            View(|it| it.page(1));
    "PgUp Ctrl-b"   "" "" "previous page"                        View(|it| it.page(-1));
    "g Home"        "" "" "first row"                            View(|it| it.end(false));
    "G End"         "" "" "last row"                             View(|it| it.end(true));
    "Tab"           "" "" "next pane or screen"                  View(|it| it.next_pane(1));
    "Shift-Tab"     "" "" "previous pane or screen"              View(|it| it.next_pane(Screen::ALL.len() - 1));
    "z"             "" "zoom" "zoom the pane in or out"          View(Dashboard::zoom);
    "Esc"           "" "" "go back, or end a filter"             View(Dashboard::back);
};

const FIND: &[Binding] = keys! {
    "/" "filter"  "filter"        "filter the rows by a text"     View(Dashboard::filter);
    ":" "command" ""              "find a namespace or command"       View(|it| it.overlay = Some(Overlay::Palette(Palette::default())));
    "n" ""        "next match"    "next row that matches"         View(|it| it.search(true));
    "N" ""        "previous match" "previous row that matches"    View(|it| it.search(false));
    "s" ""        "sort"          "sort by the next column"       View(|it| it.view().0.table().sort());
    "S" ""        "reverse"       "reverse the order"             View(|it| it.view().0.table().reverse());
};

const SCREENS: &[Binding] = keys! {
    "1"     ""       "overview"    "members, load, leaders, events" Show(Screen::Overview);
    "2"     ""       "members"     "one member in full"         Show(Screen::Members);
    "3"     ""       "raft"        "elections and the log"      Show(Screen::Raft);
    "4"     ""       "namespaces"  "namespaces"                 Show(Screen::Namespaces);
    "5"     ""       "browser"     "keys of a namespace"        Show(Screen::Browser);
    "6"     ""       "watch"       "changes as they happen"     Show(Screen::Watch);
};

const GENERAL: &[Binding] = keys! {
    "Space" "freeze" "freeze"      "freeze or resume"           View(Dashboard::freeze);
    "+ ="   ""       "faster"      "refresh more often"         View(|it| it.set_interval(true));
    "-"     ""       "slower"      "refresh less often"         View(|it| it.set_interval(false));
    "y"     "copy"   "copy"        "copy the key or name"       View(Dashboard::copy);
    "%"     ""       "mouse"       "mouse on or off"            View(Dashboard::toggle_mouse);
    "Ctrl-l" ""      "redraw"      "redraw the screen"          View(|it| it.shared.actions.push(TerminalAction::Redraw));
    "Ctrl-z" ""      "suspend"     "suspend"                    View(|it| it.shared.actions.push(TerminalAction::Suspend));
    "?"     "help"   "help"        "help"                       View(|it| it.overlay = Some(Overlay::Help(Pane::default())));
    "q Ctrl-c" ""    "quit"        "quit"                       View(|it| it.quit = true);
    "" "" "transfer leadership" "let another member lead"       Operate(dialogs::transfer);
    "" "" "add member"          "add a member to the cluster"   Operate(dialogs::add_member);
    "" "" "create namespace"    "create a namespace"            Create(dialogs::create_namespace);
};

/// The table views.
pub(crate) const VIEWS: &[Binding] = keys! {
    "!" "" "problems" "problems and their remedies"  Open(&tables::problems::VIEW);
    "" "" "leases"   "leases and their keys"         Open(&tables::leases::VIEW);
    "" "" "locks"    "locks, holders and waiters"    Open(&tables::locks::VIEW);
    "" "" "users"    "users and their grants"        Open(&tables::users::VIEW);
    "" "" "tokens"   "tokens of users and nodes"     Open(&tables::tokens::VIEW);
    "" "" "backups"  "backup schedules and files"    Open(&tables::backups::VIEW);
    "" "" "slow"     "slow requests"                 Open(&tables::slow::VIEW);
    "" "" "clients"  "connected clients"             Open(&tables::clients::VIEW);
    "" "" "contexts" "switch to another cluster"     Open(&tables::contexts::VIEW);
};

/// The keys that a narrow footer keeps longest, the most useful first. The others follow in their order.
const USEFUL: &[&str] = &[":", "Esc", "f", "m", "e", "u", "Ctrl-d", "Enter"];

/// The same while rows are marked.
const USEFUL_WITH_MARKS: &[&str] = &[":", "Ctrl-d", "t", "x", "m"];

/// Returns the screens and the views.
pub(crate) fn places() -> impl Iterator<Item = &'static Binding> {
    SCREENS.iter().chain(VIEWS)
}

/// Returns the keys of the current screen, in the order of the footer. Some may not be offered.
pub(crate) fn all(it: &Dashboard) -> impl Iterator<Item = &'static Binding> + use<> {
    let (_, own) = it.screen.keys(it.tables.kind);
    let general = || [FIND, MOVE, SCREENS, GENERAL].into_iter().flatten();
    // A key of the screen takes the place of the general one.
    let chosen = |key: &'static Binding| own.iter().find(|it| it.keys == key.keys).unwrap_or(key);
    let is_new = |key: &&Binding| general().all(|it| it.keys != key.keys);
    let others = own[1..].iter().filter(is_new);
    // The first key of a screen opens the selected row.
    let mut keys: Vec<&Binding> = own[..1].iter().chain(FIND.iter().map(chosen)).collect();
    keys.extend(others.chain(MOVE.iter().chain(SCREENS).chain(GENERAL).map(chosen)));
    keys.extend(VIEWS);
    keys.into_iter()
}

/// Returns the most useful keys that fit a footer of this width, each with its word.
pub(crate) fn footer(it: &Dashboard, width: u16) -> Vec<(&'static str, &'static str)> {
    if it.obstacle().is_some() {
        return vec![(":", "command"), ("?", "help")];
    }
    let keys = all(it).filter(|key| !key.footer.is_empty() && key.is_offered(it));
    let mut hints = vec![("j/k", "move")];
    hints.extend(keys.map(|key| (key.keys.split(' ').next().unwrap_or(""), key.footer)));
    let useful = match it.screen == Screen::Browser && !it.browser.table.marked.is_empty() {
        true => USEFUL_WITH_MARKS,
        false => USEFUL,
    };
    let mut kept = hints.clone();
    kept.sort_by_key(|(key, _)| match useful.iter().position(|it| it == key) {
        Some(rank) => rank,
        // The arrows also move, so this hint matters less than the keys of the screen.
        None if *key == "j/k" || GENERAL.iter().any(|it| it.has(key)) => usize::MAX,
        None => useful.len(),
    });
    let mut room = usize::from(width).saturating_sub(" q quit ".len());
    kept.retain(|(key, word)| {
        let left = room.checked_sub(format!("{key} {word}   ").len());
        room = left.unwrap_or(room);
        left.is_some()
    });
    hints.retain(|hint| kept.contains(hint));
    hints
}

/// Returns the offered keys for the help, by title: first those of this screen.
pub(crate) fn help(it: &Dashboard) -> Vec<(&'static str, Vec<&'static Binding>)> {
    let screen = it.screen;
    let general = [
        ("Move", MOVE),
        ("Find", FIND),
        ("Screens", SCREENS),
        ("Views", VIEWS),
        ("Everywhere", GENERAL),
    ];
    let others = Screen::VARIANTS
        .iter()
        .copied()
        .filter(|other| *other != screen && *other != Screen::Table);

    // A section lists the keys that its screen offers. Of the commands without a key, it lists only the views.
    let section = |screen: Screen, (title, keys): (&'static str, &'static [Binding])| {
        let named = keys
            .iter()
            .filter(|key| key.is_place() || !key.keys.is_empty());
        let offered = named.filter(|key| it.refusal(&key.run, screen).is_none());
        (title, offered.collect::<Vec<_>>())
    };

    // `own` returns the section of a screen, unless the user may not open that screen.
    let own = |screen: Screen| {
        let is_allowed = it.refusal(&Show(screen), screen).is_none();
        is_allowed.then(|| section(screen, screen.keys(it.tables.kind)))
    };

    let mut sections = Vec::from_iter(own(screen));
    let (_, taken) = screen.keys(it.tables.kind);
    for (title, mut keys) in general.map(|keys| section(screen, keys)) {
        // Omit a general key if the screen has the same key, which takes its place.
        keys.retain(|key| key.keys.is_empty() || taken.iter().all(|it| it.keys != key.keys));
        sections.push((title, keys));
    }

    sections.extend(others.filter_map(own));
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
