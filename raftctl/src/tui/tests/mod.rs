//! The dashboard as a user sees it: keys and replies go in, frames come out.

mod actions;
mod browser;
mod changes;
mod collections;
mod fuzz;
pub(super) mod history;
mod outages;
mod rights;
mod views;

use std::{
    ops::Range,
    time::{Instant, UNIX_EPOCH},
};

use bytes::Bytes;
use common::{
    Client, ClientConfig, Error, Rejection,
    protocol::BrowsePage,
    types::{
        Activity, Election, ElectionCause, Entry, EventKind, Latencies, LogLine, MemberStatus,
        NamespaceActivity, NamespaceInfo, NamespaceSettings, OperationActivity, OperationKind,
        Role,
    },
};
use crossterm::event::{Event, KeyCode, KeyEvent, KeyModifiers};
use histogram::Histogram;
use ratatui::{
    backend::TestBackend,
    buffer::Buffer,
    layout::Rect,
    style::{Color, Modifier},
};
use requests::{Edit, Reply, Requests, WatchReport};
use strum::VariantArray;
use tokio::sync::mpsc;

use super::*;
use crate::cluster;

/// 2026-11-24 13:43:19 UTC.
const CLOCK: u64 = 1_795_527_799_000;

/// The sizes of the snapshots.
const SIZES: [(u16, u16); 3] = [(120, 35), (80, 24), (50, 12)];

/// A dashboard without a cluster. The test replies in its place.
struct Tester {
    dashboard: Dashboard,
    now: Instant,
    /// Milliseconds since the beginning.
    passed: u64,
}

fn dashboard(endpoints: Vec<String>, client: Client, replies: mpsc::Sender<Reply>) -> Dashboard {
    let interval = Duration::from_millis(250);
    let settings = Settings {
        cluster: "prod".to_owned(),
        endpoints,
        read_only: false,
        interval,
        colors: Colors::None,
    };
    Dashboard::new(settings, Requests::new(client, replies, interval))
}

/// Runs a test. Requests of the dashboard are started and never run.
fn test<T>(test: impl FnOnce(&mut Tester) -> T) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    let _guard = runtime.enter();
    let (sender, _replies) = mpsc::channel(1);
    let endpoints: Vec<String> = (1..=3)
        .map(|id| cluster::tests::member(id).client_address)
        .collect();
    let client = Client::new(ClientConfig::new(&endpoints));
    let mut tester = Tester {
        dashboard: dashboard(endpoints, client, sender),
        now: Instant::now(),
        passed: 0,
    };
    tester.wait(0);
    test(&mut tester)
}

impl Tester {
    fn wait(&mut self, millis: u64) {
        self.passed += millis;
        let passed = Duration::from_millis(self.passed);
        let clock = UNIX_EPOCH + Duration::from_millis(CLOCK) + passed;
        self.dashboard.update(self.now + passed, clock);
    }

    /// Presses keys: `ns<Enter><Ctrl-d>`.
    fn press(&mut self, keys: &str) {
        let mut rest = keys;
        while let Some(first) = rest.chars().next() {
            let named = rest.strip_prefix('<').and_then(|rest| rest.split_once('>'));
            let (code, following) = match named {
                Some((name, following)) => (name, following),
                None => rest.split_at(first.len_utf8()),
            };
            let (code, modifiers) = match code {
                "Enter" => (KeyCode::Enter, KeyModifiers::NONE),
                "Esc" => (KeyCode::Esc, KeyModifiers::NONE),
                "Tab" => (KeyCode::Tab, KeyModifiers::NONE),
                "Down" => (KeyCode::Down, KeyModifiers::NONE),
                "Ctrl-d" => (KeyCode::Char('d'), KeyModifiers::CONTROL),
                _ => (KeyCode::Char(first), KeyModifiers::NONE),
            };
            self.dashboard
                .event(Event::Key(KeyEvent::new(code, modifiers)));
            rest = following;
        }
        self.wait(0);
    }

    /// Replies to the request that the dashboard waits for: it ignores all other ids.
    fn reply(&mut self, reply: impl Fn(&mut Dashboard, u64)) {
        for id in 0..100 {
            reply(&mut self.dashboard, id);
        }
        self.wait(0);
    }

    /// Replies of these members to a poll.
    fn poll(&mut self, statuses: Vec<MemberStatus>, down: &[u64]) {
        for status in statuses {
            let activity = activity(&status, self.passed / 1000);
            let took = Duration::from_micros(200 + 50 * status.id);
            let address = status.client_address.clone();
            self.dashboard
                .on_status(&address, took, Ok((status, activity)));
        }
        for id in down {
            let address = cluster::tests::member(*id).client_address;
            let refused = Err("Connection refused".to_owned());
            self.dashboard.on_status(&address, Duration::ZERO, refused);
        }
    }

    /// Three members under load for a while.
    fn work(&mut self) {
        for _ in 0..40 {
            self.wait(1000);
            self.poll(statuses(), &[]);
        }
        self.wait(200);
    }

    fn frame(&mut self, (columns, lines): (u16, u16)) -> Buffer {
        let backend = TestBackend::new(columns, lines);
        let mut terminal = ratatui::Terminal::new(backend).unwrap();
        terminal.draw(|frame| self.dashboard.draw(frame)).unwrap();
        terminal.backend().buffer().clone()
    }

    fn text(&mut self, size: (u16, u16)) -> String {
        let buffer = self.frame(size);
        let row = |row: Rect| -> String {
            let cells = row.positions().map(|at| buffer[at].symbol());
            cells.collect::<String>().trim_end().to_owned() + "\n"
        };
        buffer.area.rows().map(row).collect()
    }

    fn shows(&mut self, text: &str) {
        let frame = self.text(SIZES[0]);
        assert!(frame.contains(text), "no {text:?} in\n{frame}");
    }

    /// Returns the characters that a search has highlighted.
    fn highlighted(&mut self) -> String {
        let cells = self.frame(SIZES[0]).content.into_iter();
        let cells = cells.filter(|it| it.modifier.contains(Modifier::UNDERLINED));
        cells.map(|it| it.symbol().to_owned()).collect()
    }

    /// Compares frames of all sizes with `snapshots/NAME.snap`.
    fn snapshot(&mut self, name: &str) {
        let frames = SIZES.map(|size| self.text(size)).join("\n");
        compare(name, &frames);
    }

    /// Opens a namespace in the browser.
    fn browse(&mut self, entries: Vec<Entry>, value: &'static [u8]) {
        self.press(":ns sessions<Enter>");
        self.reply(|it, id| it.on_report(id, WatchReport::Live(None)));
        self.wait(300);
        self.page(entries, 900);
        self.count(48_211);
        let first = entry(1039, 800);
        self.value(Some(Entry {
            value: Bytes::from_static(value),
            ..first
        }));
    }

    fn page(&mut self, entries: Vec<Entry>, revision: u64) {
        self.reply(|it, id| {
            let page = BrowsePage {
                items: entries.iter().cloned().map(Into::into).collect(),
                more: (false, true),
                revision,
            };
            let now = it.shared.monitor.now;
            it.browser.on_page(id, Ok(page), now);
        });
    }

    fn count(&mut self, count: u64) {
        self.reply(|it, id| {
            let now = it.shared.monitor.now;
            it.browser.on_count(id, Ok(count), Duration::ZERO, now);
        });
    }

    fn value(&mut self, entry: Option<Entry>) {
        let key = entry.as_ref().map_or_else(Bytes::new, |it| it.key.clone());
        self.reply(|it, id| {
            let now = it.shared.monitor.now;
            it.browser.on_value(id, key.clone(), Ok(entry.clone()), now);
        });
    }
}

/// Compares frames with `snapshots/NAME.snap`.
fn compare(name: &str, frames: &str) {
    let mut settings = insta::Settings::clone_current();
    // Tests run in the directory of their package.
    let directory = std::env::current_dir().unwrap().join("src/tui/snapshots");
    settings.set_snapshot_path(directory);
    settings.set_prepend_module_to_snapshot(false);
    settings.set_omit_expression(true);
    settings.bind(|| insta::assert_snapshot!(name, frames));
}

/// Three members: n2 leads.
fn statuses() -> Vec<MemberStatus> {
    let status = |id: u64| {
        let role = if id == 2 {
            Role::Leader
        } else {
            Role::Follower
        };
        let mut status = cluster::tests::status(id, role, Some(2));
        let behind = [2, 0, 6][usize::try_from(id).unwrap() - 1];
        status.cluster_id = "7d0f3a91c2b84e6f9a3b5c7d9e0f1a2b".to_owned();
        status.applied -= behind;
        status.snapshot = 1_280_000;
        status.log_bytes = 96 << 20;
        status.state_bytes = (314 + id) << 20;
        status.uptime = Duration::from_secs(if id == 1 { 7_860 } else { 273_600 });
        status.since_leader = (id != 2).then_some(Duration::from_millis(20 + id));
        status
    };
    (1..=3).map(status).collect()
}

/// n2 is down and n3 leads.
fn after_failover() -> Vec<MemberStatus> {
    let mut statuses = statuses();
    statuses.remove(1);
    for status in &mut statuses {
        (status.term, status.leader) = (8, Some(3));
    }
    statuses[1].role = Role::Leader;
    statuses
}

/// The activity of a member after some seconds.
fn activity(status: &MemberStatus, seconds: u64) -> Activity {
    let leads = status.role == Role::Leader;
    let counted = |median: u64, count: u64| {
        let mut histogram = Histogram::with_config(&Latencies::config());
        histogram.add(median, count).unwrap();
        histogram.add(4 * median, count / 50).unwrap();
        Latencies::of(&histogram)
    };
    let total: u64 = (0..seconds)
        .map(|second| 300 + second * 10 + second % 5 * 40)
        .sum();
    let operation = |kind, latencies| OperationActivity { kind, latencies };
    let election = |term, ago: u64, from, to, leaderless, cause| Election {
        term,
        at_ms: CLOCK - ago * 1000,
        from,
        to,
        leaderless: Duration::from_millis(leaderless),
        cause,
    };
    let mut elections = vec![
        election(5, 17_000, None, 1, 0, ElectionCause::First),
        election(6, 9_100, Some(1), 3, 1420, ElectionCause::Silence),
        election(7, 7_871, Some(3), 2, 31, ElectionCause::ProcessEnded),
    ];
    if status.term == 8 {
        let mut last = election(8, 0, Some(2), 3, 340, ElectionCause::ProcessEnded);
        last.at_ms = CLOCK + 40_500;
        elections.push(last);
    }
    let line = |place: u64| LogLine {
        index: 1_284_814 + place,
        term: status.term,
        operation: ["put", "put", "delete", "txn"][usize::try_from(place % 4).unwrap()].to_owned(),
        namespace: Some("sessions".to_owned()),
        key: Some(format!("user:{}", 1000 + place * 37 % 900).into()),
        size: 180 + place * 13 % 90,
    };
    Activity {
        operations: vec![
            operation(
                OperationKind::Put,
                counted(1100, if leads { total } else { 0 }),
            ),
            operation(OperationKind::Get, counted(300, 4 * total)),
        ],
        namespaces: vec![NamespaceActivity {
            name: "sessions".to_owned(),
            writes: if leads { total } else { 0 },
            reads: 4 * total,
        }],
        elections,
        log: if leads {
            (0..100).map(line).collect()
        } else {
            Vec::new()
        },
        ..Activity::default()
    }
}

fn entry(number: u64, revision: u64) -> Entry {
    Entry {
        key: format!("user:{number}").into(),
        value: format!(r#"{{"uid":{number},"cart":["#).into(),
        size: 212,
        create_revision: revision - 2,
        revision,
        version: 3,
        ttl: (!number.is_multiple_of(3)).then_some(Duration::from_secs(60 * (number - 1010))),
        lease: None,
        bloom: None,
    }
}

fn entries(numbers: Range<u64>) -> Vec<Entry> {
    numbers.map(|number| entry(number, 800)).collect()
}

fn namespaces() -> Vec<NamespaceInfo> {
    let of = |id, name: &str, keys, bytes, max_keys, max_bytes| NamespaceInfo {
        name: name.to_owned(),
        id,
        create_revision: 12,
        keys,
        bytes,
        settings: NamespaceSettings {
            max_keys,
            max_bytes,
            max_value_bytes: None,
            default_ttl: (id == 3).then_some(Duration::from_secs(1800)),
        },
    };
    vec![
        of(1, "audit-log", 1_204_113, 3 << 30, None, Some(10 << 30)),
        of(2, "locks", 500, 12_004, Some(500), None),
        of(3, "sessions", 48_211, 11 << 20, Some(100_000), None),
    ]
}

#[test]
fn the_header_names_no_leader_without_a_quorum() {
    test(|it| {
        it.work();
        let mut leader = statuses().remove(1);
        leader.since_quorum = Some(Duration::from_secs(8));
        it.poll(vec![leader], &[1, 3]);
        it.wait(1000);
        let frame = it.text(SIZES[1]);
        let header = frame.lines().next().unwrap();
        assert!(
            header.contains("no quorum") && !header.contains('★'),
            "{header}"
        );
    });
}

#[test]
fn an_upgrade_shows_its_level_and_next_step() {
    test(|it| {
        let mut details = common::types::MemberDetails::default();
        details.supported_level = 1;
        for status in statuses() {
            let monitor = &mut it.dashboard.shared.monitor;
            monitor.set_details(&status.client_address, details.clone());
        }
        it.work();
        it.shows("upgrading");
        it.press("2");
        it.shows("run `raftctl upgrade finish`");
        it.shows("0, supports 1");
    });
}

#[test]
fn the_cluster_under_load() {
    test(|it| {
        it.snapshot("connecting");
        it.work();
        it.change_keys();
        it.snapshot("overview");
        it.press("<Down><Enter>");
        it.snapshot("members");
        it.press("3");
        it.snapshot("raft");
        it.press("4");
        it.dashboard.namespaces.on_list(Ok(namespaces()));
        let histories = Some(history::histories());
        it.dashboard.namespaces.on_histories(histories, 12);
        it.snapshot("namespaces");
    });
}

#[test]
fn keys_and_changes() {
    test(|it| {
        it.work();
        it.browse(
            entries(1039..1240),
            br#"{"cart":["9781593278281"],"uid":1042}"#,
        );
        let mut changed = entries(1039..1240);
        (changed[3].revision, changed[3].version) = (1000, 1);
        changed[4].revision = 1001;
        changed.remove(6);
        it.wait(6000);
        it.page(changed, 1001);
        it.snapshot("browser");
        it.press("w");
        let change = |number: u64| common::types::Event {
            kind: [EventKind::Put, EventKind::Delete, EventKind::Expire][number as usize % 3],
            key: format!("user:{number}").into(),
            revision: number,
            at_ms: CLOCK + number * 100,
            value: format!(r#"{{"uid":{number}"#).into(),
            size: 212,
            version: number % 2 + 1,
            create_revision: number,
            previous: None,
        };
        it.reply(|it, id| {
            let changes = (0..50).map(change).collect();
            it.on_report(id, WatchReport::Changes(changes, None));
        });
        it.snapshot("watch");
    });
}

#[test]
fn help_palette_and_dialogs() {
    test(|it| {
        it.work();
        it.press("?");
        it.snapshot("help");
        it.press("<Esc>5?");
        compare("help_browser", &it.text(SIZES[1]));
        it.press("<Esc>1?");
        it.press("<Esc>:tra");
        it.snapshot("palette");
        it.press("<Esc>jj<Ctrl-d>");
        it.snapshot("dialog");
        it.press("<Esc>a");
        it.snapshot("form");
    });
}

#[test]
fn a_failover_is_visible_on_every_screen() {
    test(|it| {
        it.work();
        it.change_keys();
        let mut electing = after_failover();
        for status in &mut electing {
            (status.role, status.leader) = (Role::Candidate, None);
        }
        it.poll(electing, &[2]);
        it.wait(340);
        for screen in "123456".chars() {
            it.press(&screen.to_string());
            it.shows("leader — electing, term 8, 340 ms");
        }
        it.wait(100);
        it.poll(after_failover(), &[2]);
        it.wait(4000);
        it.press("1");
        it.shows("leader ★ n3 ── term 8");
        it.shows("down 4s");
        it.snapshot("failover");
        it.poll(Vec::new(), &[1, 2, 3]);
        it.wait(12_000);
        it.shows("no member replies");
        it.shows("16s old");
        it.poll(statuses(), &[]);
        it.shows("n2 back after 16s");
    });
}

#[test]
fn colors_mark_the_leader_and_nothing_depends_on_them() {
    test(|it| {
        it.work();
        let plain = it.text(SIZES[0]);
        for (colors, leader) in [
            (Colors::None, Color::Reset),
            (Colors::Sixteen, Color::Cyan),
            (Colors::True, Color::Rgb(86, 182, 194)),
        ] {
            it.dashboard.shared.settings.colors = colors;
            assert_eq!(it.text(SIZES[0]), plain);
            let frame = it.frame(SIZES[0]);
            let star = frame.content.iter().find(|cell| cell.symbol() == "★");
            assert_eq!(star.unwrap().fg, leader);
        }
    });
}

#[test]
fn every_size_shows_leader_term_and_commit_index() {
    test(|it| {
        it.work();
        for size in [(40, 10), (40, 3), (60, 15), (80, 24), (99, 30), (300, 100)] {
            for screen in "123456".chars() {
                it.press(&screen.to_string());
                let text = it.text(size);
                let header = text.lines().next().unwrap();
                assert!(
                    header.contains("★ n2") && header.contains("1284913"),
                    "{header}"
                );
                assert!(header.contains("term 7"), "{header}");
            }
        }
    });
}

#[test]
fn every_screen_shows_all_alarms_from_the_first_reply_on() {
    test(|it| {
        let mut all = statuses();
        let certificate = "the certificate expires in 3 days";
        all[0].read_only = Some("memory is full".to_owned());
        all[0].alarms = vec![certificate.to_owned(), "a task restarted".to_owned()];
        all[1].alarms = vec![format!(
            "backup failed: {}its end",
            "a long reason, ".repeat(9)
        )];
        all[2].alarms = vec![certificate.to_owned()];
        it.poll(all, &[]);
        for screen in 1..=Screen::ALL.len() {
            it.press(&screen.to_string());
            it.shows("! n1, n3: the certificate expires in 3 days");
            it.shows("! n1: a task restarted");
            it.shows("! n2: backup failed: a long reason");
            it.shows("its end");
        }
        let small = it.text(SIZES[2]);
        assert!(small.contains("! n2: backup failed"), "{small}");
        let smallest = it.text((40, 10));
        assert!(smallest.contains("! 2 more alarms; press !"), "{smallest}");
        it.poll(statuses(), &[]);
        assert!(!it.text(SIZES[0]).contains("! n1: a task restarted"));
    });
}

#[test]
fn the_details_of_a_member_show_its_memory() {
    test(|it| {
        let mut details = common::types::MemberDetails::default();
        (details.memory_bytes, details.max_memory_bytes) = (384 << 20, 512 << 20);
        let address = cluster::tests::member(1).client_address;
        it.poll(statuses(), &[]);
        it.dashboard.shared.monitor.set_details(&address, details);
        it.poll(statuses(), &[]);
        it.press("2");
        let frame = it.text((120, 60));
        for text in ["384 MiB", "512 MiB", "75 %"] {
            assert!(frame.contains(text), "no {text:?} in\n{frame}");
        }
    });
}

#[test]
fn no_size_and_no_content_breaks_a_frame() {
    let hostile = [
        "\u{65e5}\u{672c}\u{8a9e}".repeat(30),
        "\u{1f468}\u{200d}\u{1f469}\u{200d}\u{1f467}\u{1f3f3}\u{fe0f}".to_owned(),
        "\x1b[2J\x07\r\n\t\u{202e}\u{9b}31m".to_owned(),
        "e\u{301}\u{301}\u{301}".repeat(900),
        "\u{200b}\u{200b}".to_owned(),
        String::new(),
    ];
    let sizes = [
        (1, 1),
        (2, 100),
        (5, 15),
        (20, 4),
        (41, 9),
        (60, 24),
        (99, 2),
        (120, 35),
        (300, 15),
    ];
    test(|it| {
        let mut all = statuses();
        for status in &mut all {
            for (member, name) in status.members.iter_mut().zip(&hostile) {
                member.name.clone_from(name);
            }
            status.alarms = hostile.to_vec();
            status.store.clone_from(&hostile[2]);
            (status.term, status.commit) = (u64::MAX, u64::MAX);
        }
        it.work();
        it.poll(all, &[]);
        let entries = hostile.iter().map(|text| Entry {
            key: format!("user:1039{text}").into(),
            size: u64::MAX,
            ttl: Some(Duration::MAX),
            ..entry(1039, u64::MAX)
        });
        it.browse(
            entries.collect(),
            "\x1b[31m\u{202e}\u{65e5}\u{672c}\n\t".as_bytes(),
        );
        let change = |text: &String| {
            let mut change = history::with_values(history::change(9), &hostile.concat(), text);
            (change.event.key, change.user) = (text.clone().into(), Some(text.clone()));
            change
        };
        let changes: Vec<_> = hostile.iter().map(change).collect();
        it.press("1");
        it.dashboard.namespaces.on_list(Ok(namespaces()));
        it.wait(0);
        it.latest(Ok(changes.iter().map(|it| it.event.clone()).collect()));
        it.shows(r"\x1b[2J");
        let mut plan = history::plan();
        (plan.keys[0].0, plan.user) = (hostile[2].clone().into(), Some(hostile[2].clone()));
        for keys in [
            "1", "c", "2", "3", "4", "5", "5<Enter>", "6", "?", "<Esc>:", "<Esc>/x", "<Esc>1a",
            "<Esc>5H", "<Enter>", "U",
        ] {
            it.press(keys);
            it.changes(Ok(history::page(changes.clone())));
            it.past_values(Some(changes[0].clone()));
            it.planned(Ok(plan.clone()));
            for size in sizes {
                let frame = it.frame(size);
                let control =
                    |cell: &ratatui::buffer::Cell| cell.symbol().contains(char::is_control);
                assert!(!frame.content.iter().any(control), "{size:?}");
            }
        }
    });
}

#[test]
fn a_key_and_a_command_mean_one_thing_on_a_screen() {
    test(|it| {
        for &screen in Screen::VARIANTS {
            it.dashboard.show_screen(screen);
            it.has_distinct_keys();
        }
        for view in bindings::VIEWS {
            view.run(&mut it.dashboard);
            it.has_distinct_keys();
        }
    });
}

impl Tester {
    fn has_distinct_keys(&self) {
        let mut names: Vec<&str> = Vec::new();
        for key in bindings::all(&self.dashboard) {
            let command = Some(key.command).filter(|command| !command.is_empty());
            names.extend(
                key.keys
                    .split(' ')
                    .filter(|key| !key.is_empty())
                    .chain(command),
            );
        }
        let count = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), count, "{names:?}");
    }
}

#[test]
fn the_help_starts_with_all_keys_of_the_view_on_one_screen() {
    let check = |it: &mut Tester| {
        let (title, keys) = it.dashboard.screen.keys(it.dashboard.tables.kind);
        it.press("?");
        for size in [(80, 24), (160, 48)] {
            let frame = it.text(size);
            let mut lines = frame.lines().skip_while(|line| !line.contains("┌ Keys"));
            assert!(lines.nth(1).unwrap().contains(title), "{frame}");
            let words = frame.split_whitespace().collect::<Vec<_>>().join(" ");
            for key in keys.iter().filter(|key| !key.keys.is_empty()) {
                let entry = format!(" {} {} ", key.keys, key.about);
                assert!(words.contains(&entry), "no {entry:?} in\n{frame}");
            }
        }
        it.press("<Esc>");
    };
    // Alarms and the banner of an outage take rows away.
    let mut troubled = statuses();
    troubled[0].alarms = ["a", "b", "c", "d", "e"].map(str::to_owned).to_vec();
    for (statuses, down) in [(statuses(), &[][..]), (troubled[..1].to_vec(), &[2, 3])] {
        test(|it| {
            it.poll(statuses, down);
            for &screen in Screen::VARIANTS {
                it.dashboard.show_screen(screen);
                check(it);
            }
            for view in bindings::VIEWS {
                view.run(&mut it.dashboard);
                check(it);
            }
        });
    }
}

#[test]
fn only_a_member_without_its_data_is_a_new_node() {
    // A member has no id until it has read its data. One without data is ready at once.
    let starting = |ready| MemberStatus {
        role: Role::Forming,
        name: "n3".to_owned(),
        client_address: cluster::tests::member(3).client_address,
        ready,
        ..MemberStatus::default()
    };
    let back = |id, cluster_id: &str| MemberStatus {
        id,
        cluster_id: cluster_id.to_owned(),
        uptime: Duration::from_secs(1),
        ..statuses().remove(2)
    };
    let own = &statuses()[0].cluster_id;
    for (last, event) in [
        (back(3, own), "n3 restarted, back after 3s"),
        (back(4, own), "n3 started as a new node"),
        (starting(true), "n3 started as a new node"),
        (back(3, "ab"), "n3 started in another cluster"),
    ] {
        test(|it| {
            it.poll(statuses(), &[]);
            it.poll(Vec::new(), &[3]);
            for status in [starting(false), starting(false), last] {
                it.wait(1000);
                it.poll(vec![status], &[]);
            }
            let events = it.dashboard.shared.monitor.events.iter();
            let texts = Vec::from_iter(events.map(|it| &*it.text));
            assert_eq!(texts[..2], ["n3 is down (Connection refused)", event]);
        });
    }
}

#[test]
fn read_only_offers_no_change() {
    test(|it| {
        it.work();
        it.browse(entries(1039..1050), b"v");
        it.dashboard.shared.settings.read_only = true;
        for keys in [
            "5a",
            "e",
            "<Ctrl-d>",
            "1a",
            "<Ctrl-d>",
            "T",
            "p",
            "4a",
            ":add member<Enter>",
        ] {
            it.press(keys);
            assert!(!it.text(SIZES[0]).contains("Cancel"), "{keys}");
        }
        it.press("?");
        assert!(!it.text((200, 100)).contains("transfer"));
    });
}

#[test]
fn a_dialog_shows_the_effect_and_the_result() {
    test(|it| {
        it.work();
        it.press("<Down><Down><Ctrl-d>");
        it.shows("voters 3 -> 2");
        it.shows("! losing any one voter will stop writes");
        it.press("n<Enter><Enter>");
        it.shows("type n3 to confirm");
        it.press("3<Enter><Enter>");
        it.shows("working…");
        it.reply(|it, id| it.on_changed(id, Err(Error::ShuttingDown)));
        it.shows("✗ the member is shutting down");
        it.press("<Enter>");
        it.reply(|it, id| it.on_changed(id, Ok("removed n3".to_owned())));
        it.shows(" removed n3");

        it.browse(entries(1039..1240), b"v");
        it.press("a");
        it.press("user:1040<Enter>text");
        it.shows("Overwrites 212 B, version 3, revision 800.");
        it.press("<Esc>auser:1040.5");
        it.shows("Creates the key.");
        it.press("<Esc>");

        // An edit of a key that was deleted keeps the text.
        let edit = Edit {
            namespace: "sessions".to_owned(),
            key: "user:1039".into(),
            base: 800,
            original: "before".into(),
            value_type: None,
            text: Some("after".into()),
        };
        it.dashboard.on_edited(Ok(Some(edit)));
        it.shows("6 B → 5 B, if revision 800 is still the latest.");
        it.press("<Tab><Enter>");
        let conflict = Error::from(Rejection::ConditionFailed {
            namespace: "sessions".to_owned(),
            key: "user:1039".into(),
            current: None,
        });
        it.reply(|it, id| it.on_changed(id, Err(conflict.clone())));
        it.shows("user:1039 is gone");
        it.press("<Esc>");
        it.shows("not written; e on this key continues with the text");
        assert!(it.dashboard.browser.draft.is_some());
    });
}

#[tokio::test]
async fn an_outage_is_reported_by_polls_and_by_a_watch() {
    // Nobody listens on a port that was just closed.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    drop(listener);
    let (sender, mut replies) = mpsc::channel(4);
    let mut config = ClientConfig::new([&address]);
    config.timeout = Duration::from_millis(50);
    let mut it = dashboard(vec![address], Client::new(config), sender);
    it.watch_keys("default".to_owned(), "");
    it.update(Instant::now(), UNIX_EPOCH);
    let mut is_down = false;
    while !is_down || it.shared.monitor.silent.is_none() {
        let reply = tokio::time::timeout(Duration::from_secs(60), replies.recv());
        reply.await.unwrap().unwrap()(&mut it);
        is_down = it.watch.state.as_ref().is_some_and(Result::is_err);
    }
    assert!(it.shared.monitor.silent.unwrap().contains("refused"));
}

#[test]
fn the_palette_completes_commands_and_namespaces() {
    test(|it| {
        it.dashboard.namespaces.on_list(Ok(namespaces()));
        it.press("5");
        let lines = |it: &Tester, typed: &str| -> Vec<String> {
            let found = it.dashboard.suggestions(typed).into_iter();
            found.map(|(line, _)| line).collect()
        };
        for (typed, best) in [
            ("q", "quit"),
            ("del", "delete key"),
            ("w", "watch"),
            ("trl", "transfer leadership"),
            ("ns se", "ns sessions"),
            ("watch default user:", "watch default user:"),
        ] {
            assert_eq!(lines(it, typed)[0], best);
        }
        assert!(lines(it, "xyz").is_empty());
        it.press(":watch default user:<Enter>");
        it.shows("Watch ─ default ─ prefix \"user:\"");
    });
}

#[test]
fn a_frozen_screen_stays_and_its_header_does_not() {
    test(|it| {
        it.work();
        it.press(" ");
        let before = it.text(SIZES[0]);
        it.wait(1000);
        it.poll(after_failover(), &[2]);
        it.wait(12_000);
        let after = it.text(SIZES[0]);
        assert!(before.lines().skip(2).eq(after.lines().skip(2)));
        it.shows("leader ★ n3");
        it.shows("frozen 13s");
        it.press(" ");
        it.shows("✗ n2");
    });
}

/// Prints the cost of a frame.
#[test]
#[ignore = "a measurement: run `make bench-dashboard`"]
fn figures() {
    test(|it| {
        it.work();
        it.browse(
            entries(1039..1439),
            br#"{"cart":["9781593278281"],"uid":1042}"#,
        );
        for &screen in Screen::ALL {
            it.dashboard.show_screen(screen);
            let mut terminal = ratatui::Terminal::new(TestBackend::new(120, 35)).unwrap();
            let mut times: Vec<Duration> = Vec::new();
            for _ in 0..500 {
                let began = Instant::now();
                terminal.draw(|frame| it.dashboard.draw(frame)).unwrap();
                times.push(began.elapsed());
            }
            times.sort();
            println!(
                "a frame at 120x35, {screen:?}: median {:?}, maximum {:?}",
                times[250], times[499]
            );
        }
    });
}
