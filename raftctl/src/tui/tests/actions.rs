//! The offered keys, the first screen, and the dialogs for values and marked rows.

use super::{rights::log_in, *};

fn footer(it: &mut Tester) -> String {
    it.dashboard.shared.message = None;
    it.text(SIZES[1]).lines().last().unwrap().to_owned()
}

fn suggested(it: &Tester, typed: &str) -> Vec<String> {
    let found = it.dashboard.suggestions(typed).into_iter();
    found.map(|(line, _)| line).collect()
}

#[test]
fn a_command_is_offered_only_with_its_grant() {
    for (keys, command, grant) in [
        ("1", "remove member", "operate"),
        ("2", "promote member", "operate"),
        ("3", "transfer leadership", "operate"),
        ("4", "create namespace", "manage:new*"),
        ("4", "settings", "manage:audit-log"),
        (":ns sessions<Enter>", "ttl", "write:sessions/a"),
        (":locks<Enter>", "release lock", "write:locks"),
        (":backups<Enter>", "run backup", "backup"),
        ("1", "users", "admin"),
    ] {
        for (grant, is_offered) in [("script", false), (grant, true)] {
            test(|it| {
                log_in(it, &["monitor", "read:*", grant]);
                it.dashboard.namespaces.on_list(Ok(namespaces()));
                it.press(keys);
                it.frame(SIZES[0]);
                let found = suggested(it, "").contains(&command.to_owned());
                assert_eq!(found, is_offered, "{command} with {grant}");
            });
        }
    }
}

#[test]
fn footer_and_help_follow_the_grants_and_the_selected_namespace() {
    test(|it| {
        log_in(it, &["read:*", "manage:locks"]);
        it.dashboard.namespaces.on_list(Ok(namespaces()));
        it.press("4e");
        it.shows("this needs the grant manage:audit-log");
        assert!(!footer(it).contains("settings"));
        it.press("je");
        it.shows("Settings of locks");
        it.press("<Esc>");
        assert!(footer(it).contains("e settings"));
        it.press("?");
        let help = it.text((200, 100));
        assert!(help.contains("export"), "{help}");
        for withheld in ["put a key", "member in full", ":users"] {
            assert!(!help.contains(withheld), "{help}");
        }
    });
}

#[test]
fn a_narrow_footer_keeps_the_useful_keys() {
    test(|it| {
        it.browse(entries(1039..1050), b"v");
        for (keys, hints) in [
            ("", ["m mark", "u undo", ": command"]),
            ("m", ["Ctrl-d delete", "t ttl", "x export"]),
        ] {
            it.press(keys);
            let footer = footer(it);
            assert!(hints.iter().all(|it| footer.contains(it)), "{footer}");
        }
    });
}

#[test]
fn the_palette_finds_views_and_namespaces() {
    test(|it| {
        let mut listed = namespaces();
        listed[0].name = "qa".to_owned();
        it.dashboard.namespaces.on_list(Ok(listed));
        assert_eq!(suggested(it, "locks")[..2], ["locks", "ns locks"]);
        assert_eq!(suggested(it, "q")[0], "quit");
        assert_eq!(suggested(it, "qa")[0], "ns qa");
        it.press(":");
        it.shows("contexts");
        it.shows("ns sessions");
        it.press("sessions<Enter>");
        assert_eq!(it.dashboard.browser.namespace.as_deref(), Some("sessions"));
    });
}

#[test]
fn the_named_namespace_opens_at_the_granted_prefix() {
    for (place, screen) in [
        (None, Screen::Browser),
        (Some("watch"), Screen::Watch),
        (Some("locks"), Screen::Table),
    ] {
        test(|it| {
            it.dashboard.arrive(place, Some(("shop", b"")));
            log_in(it, &["read:shop/cart/"]);
            assert_eq!(it.dashboard.screen, screen);
            assert_eq!(it.dashboard.browser.table.filter, "cart/");
            assert_eq!(it.dashboard.obstacle(), None);
        });
    }
}

#[test]
fn an_edit_shows_its_diff_in_pages() {
    test(|it| {
        it.work();
        it.dashboard.on_edited(Ok(Some(Edit {
            namespace: "sessions".to_owned(),
            key: "app".into(),
            base: 800,
            original: "port = 80\n".into(),
            value_type: None,
            text: Some(format!("port = 81\n{}last\n", "more\n".repeat(30)).into()),
        })));
        for text in ["revision 800", "- port = 80", "+ port = 81", "page 1 of 2"] {
            it.shows(text);
        }
        it.dashboard.event(Event::Key(KeyCode::PageDown.into()));
        it.shows("+ last");
    });
}

#[test]
fn json_on_one_line_is_edited_with_indents_and_keeps_its_layout() {
    for (original, lines) in [
        (r#"{"a: ":[1,{}],"b":"x, \": ,"}"#, 7),
        ("{\"a\": [1, 2], \"b\": []}\n", 7),
        ("{ \"a\":1 }", 1),
        ("1,2", 1),
    ] {
        let edit = Edit {
            original: original.into(),
            ..Edit::default()
        };
        let shown = String::from_utf8(edit.shown().into()).unwrap();
        assert_eq!(shown.lines().count(), lines, "{shown}");
        assert!(edit.clone().with_text(edit.shown()).is_none(), "{original}");
        assert!(edit.clone().with_text("".into()).is_none(), "{original}");
        let written = |text: String| edit.clone().with_text(text.into()).unwrap().text.unwrap();
        assert_eq!(
            written(shown.replace('1', "1.50")),
            original.replace('1', "1.50")
        );
        assert_eq!(written("{\n broken".to_owned()), "{\n broken");
    }
}

#[test]
fn a_put_opens_without_an_error_and_shows_what_it_overwrites() {
    test(|it| {
        let old = Entry {
            value: "old".into(),
            size: 3,
            ..entry(1039, 800)
        };
        it.browse(vec![old], b"old");
        it.press("a");
        it.shows("Type a key and its value.");
        it.press("user:1039<Enter>new");
        it.shows("- old");
        it.shows("+ new");
        it.shows("! The key loses its current TTL.");
    });
}

#[test]
fn a_delete_that_fails_in_part_says_so_and_keeps_the_marks() {
    test(|it| {
        it.browse(entries(1039..1050), b"v");
        it.press("m<Ctrl-d>");
        it.press("<Tab><Enter>");
        it.reply(|it, id| dialogs::delete::on_deleted(it, id, Err((7, Error::ShuttingDown))));
        it.shows("Deleted in part");
        it.shows("stopped after 7 keys");
        assert!(!it.dashboard.browser.table.marked.is_empty());
    });
}

#[test]
fn a_newer_value_needs_another_confirmation_and_enter_does_not_give_it() {
    test(|it| {
        it.browse(entries(1039..1050), b"v");
        it.press("<Ctrl-d>y");
        it.reply(Dashboard::on_newer_value);
        it.shows("a key has changed since it was shown");

        it.press("<Enter>");
        assert!(it.dashboard.overlay.is_none());

        // A refused change of a TTL leaves nothing for `u`.
        it.press("t5m<Enter><Enter>");
        it.dashboard
            .on_work_done(Some(Err(dialogs::Refusal::Newer)));
        it.shows("a key has changed since it was shown");
        it.press("<Enter>u");
        it.shows("None of your changes is left to undo.");
    });
}

#[test]
fn an_edit_tells_a_changed_key_from_one_that_is_gone() {
    for (key, warning) in [
        ("user:1040", "The key has changed: this write will fail."),
        ("user:1040.5", "The key is gone: this write will fail."),
    ] {
        test(|it| {
            it.browse(entries(1039..1240), b"v");
            it.dashboard.on_edited(Ok(Some(Edit {
                namespace: "sessions".to_owned(),
                key: key.into(),
                base: 700,
                text: Some("after".into()),
                ..Edit::default()
            })));
            it.shows(warning);
        });
    }
}
