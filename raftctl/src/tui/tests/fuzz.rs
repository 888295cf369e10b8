//! Mutated keys and replies: every frame must be drawn without a panic.

use bytes::BytesMut;
use common::{
    transport::{read_postcard, write_postcard},
    types::{HistoryInfo, HistoryPage, MAX_TTL, PastChange, UndoReply},
};
use fuzzing::{Answer, Target};
use serde::{Deserialize, Serialize};

use super::*;

fn target(name: &'static str) -> Target {
    // Frames of 120 by 35 cells.
    Target::new(name, env!("CARGO_MANIFEST_DIR")).memory(8 << 20, 4096)
}

/// Returns the key that a terminal reports for a character.
fn key(character: char) -> KeyEvent {
    let (code, modifiers) = match character {
        '\r' => (KeyCode::Enter, KeyModifiers::NONE),
        '\t' => (KeyCode::Tab, KeyModifiers::NONE),
        '\x1b' => (KeyCode::Esc, KeyModifiers::NONE),
        '\x7f' => (KeyCode::Backspace, KeyModifiers::NONE),
        '\0' => (KeyCode::BackTab, KeyModifiers::SHIFT),
        '\x1c' => (KeyCode::Up, KeyModifiers::NONE),
        '\x1d' => (KeyCode::Down, KeyModifiers::NONE),
        '\x1e' => (KeyCode::Left, KeyModifiers::NONE),
        '\x1f' => (KeyCode::Right, KeyModifiers::NONE),
        control if control < ' ' => {
            let letter = char::from(b'`' + control as u8);
            (KeyCode::Char(letter), KeyModifiers::CONTROL)
        }
        other => (KeyCode::Char(other), KeyModifiers::NONE),
    };
    KeyEvent::new(code, modifiers)
}

fn typed(input: &[u8]) -> Answer {
    test(|it| {
        it.poll(statuses(), &[]);
        it.browse(entries(1039..1060), b"{\"uid\": 1}");
        for (number, character) in String::from_utf8_lossy(input).chars().take(300).enumerate() {
            it.dashboard.event(Event::Key(key(character)));
            // Replies fill the history and the dialog for an undo, if they are open.
            if "hHDuU".contains(character) {
                it.wait(0);
                it.changes(Ok(history::page((990..999).map(history::change).collect())));
                it.past_values(Some(history::with_values(history::change(990), "a", "b")));
                it.planned(Ok(history::plan()));
            }
            if number % 32 == 31 {
                it.wait(100);
                it.frame((80, 24));
            }
        }
        it.frame(if input.len().is_multiple_of(2) {
            (120, 35)
        } else {
            (41, 9)
        });
        let open = it.dashboard.overlay.is_some();
        Ok(format!(
            "{:?} {open} {}",
            it.dashboard.screen, it.dashboard.quit
        ))
    })
}

#[test]
fn keys() {
    let samples = [
        "auser:9\r{\"a\\n\": 1}\r5m\r\r",
        "\x04\t\r",
        "4nnew\r30s\r100\r64MiB\r\r",
        "2a127.0.0.1:7439\ryes\r\r",
        ":ns sess\r/user:\rnN",
        ":put user:1 x\r\x1b?jjk\x1b123456\tjkG",
        "5\tvvv\x1d\x1dy\x1bs\x1fs",
        "hjv\rjj\x1bYu\t\r\x1b\x1bU",
        "d10m\r\rUb2026-11-24 17:32\r\r\x1bHp\x1bP",
        "DGh/user:\rHjU\x1b ",
    ];
    let samples = samples.map(|text| text.as_bytes().to_vec());
    target("keys").samples(samples).rounds(80).run(typed);
}

/// A reply of a member.
#[derive(Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "a test has few inputs")]
enum Reported {
    Looked(Box<(MemberStatus, Activity)>),
    Namespaces(Vec<NamespaceInfo>),
    Page {
        side: u8,
        entries: Vec<Entry>,
        more: bool,
        revision: u64,
    },
    Counted(u64, u64),
    Value(Option<Entry>),
    Changes(bool, Vec<common::types::Event>),
    Histories(Vec<HistoryInfo>),
    History(HistoryPage, Option<PastChange>),
    Plan(UndoReply),
}

fn told(input: &[u8]) -> Answer {
    let all: Vec<Reported> = read_postcard(input).map_err(|error| error.to_string())?;
    test(|it| {
        it.poll(statuses(), &[]);
        it.browse(entries(1039..1060), b"v");
        for told in all.into_iter().take(8) {
            match told {
                Reported::Looked(reply) => {
                    let address = cluster::tests::member(1).client_address;
                    let took = Duration::from_millis(3);
                    it.dashboard.on_status(&address, took, Ok(*reply));
                }
                Reported::Namespaces(all) => it.dashboard.namespaces.on_list(Ok(all)),
                Reported::Page {
                    mut entries,
                    revision,
                    ..
                } => {
                    entries.sort_by(|one, other| one.key.cmp(&other.key));
                    entries.dedup_by(|one, other| one.key == other.key);
                    it.page(entries, revision);
                }
                Reported::Counted(count, _) => it.count(count),
                Reported::Value(entry) => it.value(entry),
                Reported::Changes(_, events) => it.reply(|it, id| {
                    it.on_report(id, WatchReport::Changes(events.clone(), None));
                }),
                Reported::Histories(all) => it.dashboard.namespaces.on_histories(Some(all), 12),
                Reported::History(page, values) => {
                    it.press("5H");
                    it.changes(Ok(page));
                    it.past_values(values);
                    it.frame((120, 35));
                    it.press("5");
                }
                Reported::Plan(plan) => {
                    it.press("5U");
                    it.planned(Ok(plan));
                    it.frame((50, 12));
                    it.press("<Esc>");
                }
            }
            it.wait(700);
        }
        for screen in "651234".chars() {
            it.press(&screen.to_string());
            it.frame(if input.len().is_multiple_of(2) {
                (120, 35)
            } else {
                (50, 12)
            });
        }
        Ok(format!(
            "{:?}",
            it.dashboard.shared.monitor.survey.is_some()
        ))
    })
}

#[test]
fn answers() {
    let entry = |number| Entry {
        ttl: Some(MAX_TTL),
        lease: Some(7),
        bloom: None,
        ..entry(number, 800)
    };
    let looked =
        |status: MemberStatus| Reported::Looked(Box::new((status.clone(), activity(&status, 9))));
    let samples = [
        vec![
            Reported::Page {
                side: 0,
                entries: vec![entry(1039), entry(1040)],
                more: true,
                revision: 12,
            },
            Reported::Value(Some(entry(1039))),
            Reported::Counted(2, 12),
        ],
        vec![
            Reported::Namespaces(namespaces()),
            Reported::Histories(history::histories()),
            looked(statuses().remove(0)),
        ],
        vec![
            Reported::History(
                history::page(vec![history::change(9)]),
                Some(history::with_values(history::change(9), "[1]", "[2]")),
            ),
            Reported::Plan(history::plan()),
        ],
    ];
    let encoded = samples.map(|told| {
        let mut buffer = BytesMut::new();
        write_postcard(&told, &mut buffer).expect("it can be encoded");
        buffer.to_vec()
    });
    target("answers").samples(encoded).rounds(30).run(told);
}
