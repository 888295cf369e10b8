//! The history in the browser, and the dialog for an undo.

use common::types::{
    DiffEntry, DiffPage, Difference, HistoryInfo, HistoryPage, LargeChange, PastChange,
    PreviousValue, UndoEffect, UndoPreview, UndoReply, WatchTarget,
};

use super::*;
use crate::{
    operations::undo::Changes,
    tui::{
        dialogs::undo::{self, Action, Plan},
        screens::history::{Scope, since},
    },
};

/// Returns a put of `user:1039`. Revisions are a minute apart.
pub(crate) fn change(revision: u64) -> PastChange {
    let mut change = PastChange::from(common::types::Event {
        kind: EventKind::Put,
        key: "user:1039".into(),
        revision,
        at_ms: CLOCK - (1000 - revision) * 60_000,
        value: Bytes::new(),
        size: 212,
        version: 2,
        create_revision: 1,
        previous: Some(PreviousValue {
            value: Bytes::new(),
            revision: revision - 1,
            version: 1,
        }),
    });
    change.user = Some("deploy".to_owned());
    change
}

pub(crate) fn with_values(mut change: PastChange, old: &str, new: &str) -> PastChange {
    change.event.previous.as_mut().unwrap().value = old.to_owned().into();
    change.event.value = new.to_owned().into();
    change
}

pub(crate) fn page(changes: Vec<PastChange>) -> HistoryPage {
    let mut page = HistoryPage::default();
    (page.changes, page.since_ms) = (changes, CLOCK - 7_200_000);
    page
}

/// Returns a dry run that has each effect on a key, and restores many more.
pub(super) fn plan() -> UndoReply {
    use UndoEffect::*;
    let effects = [Recreate, Revert, Delete, SkipExpired, SkipNotKept];
    let key = |(number, effect)| (format!("user:{number}").into(), effect);
    let mut plan = UndoReply::default();
    plan.keys = (1039..).zip(effects).map(key).collect();
    (plan.undone, plan.at_ms, plan.user) = (999, CLOCK - 60_000, Some("deploy".to_owned()));
    (plan.restored, plan.deleted, plan.skipped) = (1200, 1, 2);
    plan
}

fn with_subject(effects: UndoReply) -> Plan {
    let mut preview = UndoPreview::default();
    preview.effects = effects;
    Plan {
        subject: undo::Subject {
            namespace: "sessions".to_owned(),
            target: WatchTarget::Prefix("user:".into()),
        },
        changes: Changes::Revision(None),
        preview,
        sample: Vec::new(),
    }
}

fn difference(old: &'static str, new: &'static str) -> Difference {
    let mut difference = Difference::default();
    [difference.before, difference.after] = [old, new].map(|value| {
        let mut entry = DiffEntry::default();
        entry.value = value.into();
        Some(entry)
    });
    (difference.key, difference.at_ms) = ("user:1040".into(), CLOCK);
    difference
}

/// Returns the history of the namespace `locks`.
pub(super) fn histories() -> Vec<HistoryInfo> {
    let mut history = HistoryInfo::default();
    (history.namespace, history.since_ms) = ("locks".to_owned(), CLOCK - 7_200_000);
    vec![history]
}

impl Tester {
    pub(super) fn changes(&mut self, result: Result<HistoryPage, Error>) {
        self.reply(|it, id| {
            let now = it.shared.monitor.now;
            it.history.on_page(id, result.clone(), now);
        });
    }

    pub(super) fn past_values(&mut self, change: Option<PastChange>) {
        self.reply(|it, id| {
            let now = it.shared.monitor.now;
            it.history.on_values(id, Ok(change.clone()), now);
        });
    }

    pub(super) fn planned(&mut self, result: Result<UndoReply, Error>) {
        self.reply(|it, id| undo::on_plan(it, id, result.clone().map(with_subject), None));
    }

    /// Opens the history of the first key of the browser.
    pub(super) fn open_history(&mut self) {
        self.browse(entries(1039..1060), b"v");
        self.press("h");
        let mut changes: Vec<PastChange> = (996..1000).rev().map(change).collect();
        (changes[1].event.version, changes[1].event.previous) = (1, None);
        (changes[2].event.kind, changes[2].user) = (EventKind::Expire, None);
        self.changes(Ok(page(changes)));
        let (old, new) = (r#"{"uid":1039,"visits":7}"#, r#"{"uid":1039,"visits":8}"#);
        self.past_values(Some(with_values(change(999), old, new)));
    }
}

#[test]
fn a_change_is_shown_and_undone() {
    test(|it| {
        it.work();
        it.open_history();
        it.snapshot("history");
        it.press("U");
        it.shows("Checking what the undo would change");
        it.planned(Ok(plan()));
        it.snapshot("undo");
        let smallest = it.text((40, 10));
        for text in ["Undo revision 999", "Restores 1 200 keys", "Skips 2 keys"] {
            assert!(smallest.contains(text), "no {text:?} in\n{smallest}");
        }
        it.press("<Tab><Enter>");
        it.shows("working…");
        assert!(!it.text(SIZES[0]).contains("n cancel"));
        it.reply(|it, id| it.on_changed(id, Ok("undid revision 999".to_owned())));
        // The list is read again at once.
        it.changes(Ok(page(vec![change(1000), change(999)])));
        it.shows("1 of 2 ");
        it.shows(" undid revision 999");
    });
}

#[test]
fn u_reverts_the_own_actions_and_then_no_other_key() {
    let action = |name: &str| {
        Action::new(
            name.to_owned(),
            "sessions",
            WatchTarget::Key("user:1040".into()),
        )
    };
    let delete = action("delete of user:1040").at(999);
    let mut plan = with_subject(plan());
    plan.sample = vec![difference(r#"{"a":1,"visits":7}"#, r#"{"a":1,"visits":8}"#)];
    test(|it| {
        it.browse(entries(1039..1060), b"v");
        it.dashboard.undoable.push(delete.clone());
        it.dashboard.undoable.push(action("change of the TTL"));
        let reason = String::new();
        let unknown = Error::OutcomeUnknown { reason };
        it.dashboard.undoable.failed(&action("put"), &unknown);
        it.press("u");
        it.shows("The outcome of your put is unknown.");
        it.press("nu");
        it.shows("No history records your change of the TTL.");
        it.press("nu");
        it.reply(|it, id| undo::on_plan(it, id, Ok(plan.clone()), Some(delete.clone())));
        it.shows("Undo your delete of user:1040");
        it.shows(r#"+ "visits": 7"#);
        // A cancelled undo keeps the action, and an impossible one forgets it.
        it.press("nu");
        let error = Error::NoHistory {
            namespace: "sessions".to_owned(),
        };
        it.reply(|it, id| undo::on_plan(it, id, Err(error.clone()), Some(delete.clone())));
        it.shows("Cannot undo");
        it.press("nu");
        it.shows("None of your changes is left to undo.");
    });
}

#[test]
fn u_ignores_the_cursor_while_a_delete_has_no_reply() {
    test(|it| {
        it.browse(entries(1039..1060), b"v");
        it.press("<Ctrl-d>y<Esc>u");
        it.shows("None of your changes is left to undo.");
    });
}

#[test]
fn an_impossible_undo_cannot_be_confirmed() {
    let conflict = Error::UndoConflict {
        namespace: "sessions".to_owned(),
        key: "user:1039".into(),
        undone: 998,
        later: 999,
    };
    let mut skips = plan();
    (skips.restored, skips.deleted) = (0, 0);
    test(|it| {
        it.open_history();
        for (result, text) in [
            (Err(conflict), "Revision 999 changed user:1039 again"),
            (Ok(skips), "No key can be restored."),
        ] {
            it.press("u");
            it.planned(result);
            it.shows(text);
            it.shows("[ Close ]");
            it.press("<Tab><Enter>");
            assert!(it.dashboard.overlay.is_none());
        }
        // The reply to a cancelled dry run opens nothing.
        it.press("u<Esc>");
        it.planned(Ok(plan()));
        assert!(it.dashboard.overlay.is_none() && it.dashboard.shared.message.is_none());
    });
}

#[test]
fn read_only_shows_the_history_without_an_undo() {
    test(|it| {
        it.dashboard.shared.settings.read_only = true;
        it.open_history();
        it.shows("History of user:1039");
        for keys in ["u", "U", "b", "p", "P", ":undo<Enter>", "5u", "U"] {
            it.press(keys);
            assert!(it.dashboard.overlay.is_none(), "{keys}");
        }
        it.press("?");
        assert!(!it.text((200, 100)).contains("undo the"));
    });
}

#[test]
fn an_empty_list_says_why() {
    let namespace = "sessions".to_owned();
    let forbidden = Error::Forbidden {
        user: "deploy".to_owned(),
        missing: "read:sessions".parse().unwrap(),
    };
    test(|it| {
        it.browse(entries(1039..1060), b"v");
        it.press("D");
        it.shows("Reading the history…");
        for (result, text) in [
            (Ok(page(Vec::new())), "has everything since 11:43:19 UTC"),
            (Err(Error::NoHistory { namespace }), "--history 24h"),
            (Err(forbidden), "You may not read this history."),
        ] {
            it.changes(result);
            it.shows(text);
            it.wait(5000);
        }
        it.press("U");
        it.shows("no change is selected");
    });
}

#[test]
fn esc_returns_from_a_deleted_key_to_its_list_and_then_to_the_keys() {
    test(|it| {
        it.work();
        it.browse(entries(1039..1060), b"v");
        it.press("/user:<Enter>D");
        let deleted = |number| {
            let mut change = change(990);
            change.event.kind = EventKind::Delete;
            change.event.key = format!("user:{number}").into();
            change
        };
        it.changes(Ok(page((1..4).map(deleted).collect())));
        it.past_values(Some(with_values(deleted(1), "first\nsecond", "")));
        it.snapshot("deleted");
        it.press("jh");
        it.shows("History of user:2");
        it.press("<Esc>");
        it.shows("Deleted keys ─ sessions ─ prefix \"user:\"");
        it.shows("▌user:2");
        it.press("<Esc>");
        it.shows("▌1039");
    });
}

#[test]
fn a_prefix_is_read_when_the_user_stops_typing() {
    test(|it| {
        it.open_history();
        it.press("/u");
        it.changes(Ok(page(vec![change(999)])));
        it.shows("Reading the history…");
        it.wait(300);
        it.changes(Ok(page(vec![change(999)])));
        it.shows("▌user:1039");
    });
}

#[test]
fn a_late_reply_does_not_replace_the_selected_change() {
    test(|it| {
        it.open_history();
        it.wait(5000);
        it.press("j");
        it.changes(Ok(page(vec![change(1000), change(999)])));
        it.shows("revision 998");
    });
}

#[test]
fn going_back_shows_what_it_discards() {
    let mut plan = with_subject(plan());
    plan.changes = Changes::After(999.into());
    plan.sample = vec![difference("tls\npool = 10", "tls\npool = \x1b0\nx")];
    (plan.preview.changes, plan.preview.is_at_risk) = (1300, true);
    plan.preview.authors = vec![(Some("deploy".to_owned()), 1290), (None, 10)];
    test(|it| {
        it.browse(entries(1039..1060), b"v");
        it.press("b<Enter><Enter>");
        it.shows("not a duration or a date");
        it.press("<Tab>10m<Enter><Enter>");
        it.reply(|it, id| undo::on_plan(it, id, Ok(plan.clone()), None));
        it.snapshot("go_back");
    });
}

#[test]
fn differences_stay_at_the_revision_of_their_first_page() {
    test(|it| {
        it.open_history();
        it.press("jd<Enter><Enter>");
        assert_eq!(it.dashboard.history.scope, Scope::Since(997.into()));
        it.press("d10m<Enter><Enter>");
        let mut diff = DiffPage::default();
        (diff.from, diff.differences) = (990, vec![difference("", "")]);
        it.changes(Ok(since::page(diff)));
        it.shows("▌user:1040");
        assert_eq!(it.dashboard.history.scope, Scope::Since(990.into()));
    });
}

#[test]
fn a_large_undo_shows_its_progress_on_every_screen() {
    let mut change = LargeChange::default();
    (change.is_undo, change.prefix) = (true, "user:".into());
    (change.done, change.total) = (480, Some(1200));
    let line = "Undoing ████░░░░░░ 480 of 1 200 keys in sessions";
    test(|it| {
        it.browse(entries(1039..1060), b"v");
        it.press("U");
        it.planned(Ok(plan()));
        it.press("<Tab><Enter>");
        it.reply(|it, id| it.on_progress(id, Ok(Some(change.clone()))));
        it.press("j");
        for text in [line, "▌user:1040", "Waiting for a large change"] {
            it.shows(text);
        }
        it.press("1");
        for (result, is_shown) in [(Err(Error::ShuttingDown), true), (Ok(None), false)] {
            it.wait(250);
            it.reply(|it, id| it.on_progress(id, result.clone()));
            assert_eq!(it.text(SIZES[0]).contains(line), is_shown);
        }
    });
}
