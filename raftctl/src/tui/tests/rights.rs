//! Users with few grants.

use common::{token::TokenId, types::Sender};

use super::*;
use crate::tui::screens::namespaces::with_granted;

pub(super) fn log_in(it: &mut Tester, grants: &[&str]) {
    it.dashboard.on_sender(Ok(Sender {
        user: Some(("shop".to_owned(), TokenId(7))),
        grants: grants.iter().map(|grant| grant.parse().unwrap()).collect(),
    }));
    let listed = with_granted(Vec::new(), &it.dashboard.shared.rights);
    it.dashboard.namespaces.on_list(Ok(listed));
    it.wait(0);
}

#[test]
fn a_user_with_a_prefix_starts_there_and_returns_there() {
    test(|it| {
        log_in(it, &["write:shop/cart/"]);
        it.shows("prod ── user shop ── write:shop/cart/");
        it.shows("prefix \"cart/\"");
        it.press("/7<Enter><Esc>");
        it.shows("prefix \"cart/\"");
        it.press("<Esc>");
        it.shows("▌shop/cart/");
        it.press("w");
        it.shows("prefix \"cart/\"");
        for (keys, grant) in [
            ("1", "monitor"),
            (":ns other<Enter>", "read:other"),
            (":users<Enter>", "admin"),
            (":backups<Enter>", "backup"),
        ] {
            it.press(keys);
            it.shows(&format!("This screen needs the grant {grant}."));
        }
    });
}

#[test]
fn the_first_screen_follows_the_grants() {
    for (grants, screen) in [
        (&["write:shop", "read:shop/a"][..], Screen::Browser),
        (&["write:shop", "read:config"], Screen::Namespaces),
        (&["read:shop*"], Screen::Namespaces),
        (&["write:shop", "backup"], Screen::Overview),
    ] {
        test(|it| {
            log_in(it, grants);
            assert_eq!(it.dashboard.screen, screen, "{grants:?}");
            assert_eq!(it.dashboard.browser.table.filter, "");
        });
    }
}

#[test]
fn the_grants_are_read_again_only_after_a_refusal() {
    test(|it| {
        log_in(it, &["monitor"]);
        let later = it.now + Duration::from_secs(60);
        let rights = &mut it.dashboard.shared.rights;
        assert!(!rights.should_ask(later));
        let message = String::new();
        rights.on_error(&Error::Unauthenticated { message });
        assert!(rights.is_ready() && rights.should_ask(later));
        log_in(it, &["monitor"]);
        let rights = &mut it.dashboard.shared.rights;
        rights.on_error(&Error::Forbidden {
            user: "shop".to_owned(),
            missing: common::types::Grant::Monitor,
        });
        assert!(!rights.is_ready());
        assert!(rights.should_ask(later) && !rights.should_ask(later));
    });
}

#[test]
fn a_rejected_token_leaves_only_the_contexts() {
    test(|it| {
        let message = "the token was revoked".to_owned();
        it.dashboard
            .on_sender(Err(Error::Unauthenticated { message }));
        it.shows("the token was revoked");
        it.press(":contexts<Enter>");
        it.shows("Reading…");
    });
}

#[test]
fn only_the_changes_that_the_grants_allow_open_a_dialog() {
    for (grant, allowed) in [
        ("write:other", "d"),
        ("write:sessions/user:", "dub"),
        ("write:sessions", "dubU"),
        ("manage:sessions", "dpP"),
    ] {
        test(|it| {
            it.open_history();
            log_in(it, &["read:sessions", grant]);
            assert_eq!(it.text((200, 35)).contains("u undo"), allowed.contains('u'));
            let opened = "dubUpP".chars().filter(|key| {
                it.press(&key.to_string());
                it.dashboard.overlay.take().is_some()
            });
            assert_eq!(opened.collect::<String>(), allowed, "{grant}");
        });
    }
}
