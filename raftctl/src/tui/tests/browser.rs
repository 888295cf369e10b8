//! Folders, searches and marks in the browser.

use common::{protocol::BrowseItem, types::WatchTarget};

use super::*;
use crate::tui::screens::browser::search::Report;

fn rows(it: &mut Tester, items: &[BrowseItem]) {
    let page = BrowsePage {
        items: items.to_vec(),
        more: (false, false),
        revision: 900,
    };
    it.reply(|it, id| {
        it.browser
            .on_page(id, Ok(page.clone()), it.shared.monitor.now)
    });
}

fn folder(prefix: &'static str) -> BrowseItem {
    BrowseItem::Folder {
        prefix: prefix.into(),
        keys: Some(2),
    }
}

fn found(it: &mut Tester, numbers: Range<u64>, is_complete: bool) {
    let items = Vec::from_iter(entries(numbers).into_iter().map(Into::into));
    let report = Report {
        matched: items.len() as u64,
        items,
        scanned: 12_500,
        is_complete,
        error: None,
    };
    it.reply(|it, id| {
        it.browser
            .on_found(id, report.clone(), it.shared.monitor.now)
    });
}

fn key(name: &'static str) -> WatchTarget {
    WatchTarget::Key(name.into())
}

#[test]
fn the_cursor_returns_to_the_folder_that_it_left() {
    test(|it| {
        let top = [folder("cart:"), folder("user:")];
        it.press(":ns sessions<Enter>");
        rows(it, &top);
        it.shows("sessions ─ 4 keys");
        assert_eq!(it.dashboard.browser.find(&"user:1".into()), (None, false));
        it.press("j<Enter>");
        it.page(entries(1039..1041), 900);
        it.shows("▌1039");
        it.press("<Esc>");
        rows(it, &top);
        assert_eq!(
            it.dashboard.browser.targets(),
            [WatchTarget::Prefix("user:".into())]
        );
    });
}

#[test]
fn no_mark_stays_on_a_hidden_row() {
    test(|it| {
        it.browse(entries(1039..1050), b"v");
        it.press("mjm");
        it.shows("2 marked");
        assert_eq!(
            it.dashboard.browser.targets(),
            [key("user:1039"), key("user:1041")]
        );
        it.page(entries(1040..1050), 901);
        assert_eq!(it.dashboard.browser.targets(), [key("user:1041")]);
        it.press("/user:1045<Enter>");
        it.page(entries(1045..1046), 901);
        assert_eq!(it.dashboard.browser.targets(), [key("user:1045")]);
        it.press("M");
        it.shows("there are more");
    });
}

#[test]
fn a_cancelled_search_keeps_its_results() {
    test(|it| {
        it.browse(entries(1039..1050), b"v");
        it.press("Fcart<Enter>");
        found(it, 1100..1102, false);
        it.shows("searched 25 %, Esc cancels");
        it.press("<Esc>");
        found(it, 1100..1109, true);
        it.shows("cancelled at 25 %");
        it.shows("2 matches");
        it.press("<Esc>f~(");
        it.shows("unclosed group");
    });
}

#[test]
fn only_a_prefix_that_never_had_keys_is_searched() {
    test(|it| {
        it.press(":ns sessions<Enter>/user<Enter>");
        it.page(entries(1039..1041), 900);
        rows(it, &[]);
        it.shows("No key has this prefix.");
        for keys in ["T", "<Esc>/job:<Enter>"] {
            it.press(keys);
            rows(it, &[]);
            it.shows("No key has this prefix.");
        }
        it.press("<Esc>/104<Enter>");
        rows(it, &[]);
        it.shows("key has \"104\"");
        // An undo must not cover all the keys that the search reads.
        assert_eq!(it.dashboard.browsed().unwrap().1, "104");
        found(it, 1040..1042, true);
        it.press("<Ctrl-d><Esc>U");
        assert_eq!(it.dashboard.browsed().unwrap().1, "");
        it.shows("key has \"104\"");
    });
}

#[test]
fn a_value_opens_in_its_form_and_can_fill_the_screen() {
    test(|it| {
        it.browse(entries(1039..1050), b"\0\xff");
        it.shows("[hex]");
        it.press("vz");
        it.shows("[text]");
        assert!(!it.text(SIZES[0]).contains("user:1040"));
        it.press("v<Esc>");
        it.shows("[hex]");
        it.shows("user:1040");
    });
}

#[test]
fn a_view_returns_to_the_keys() {
    test(|it| {
        it.browse(entries(1039..1050), b"v");
        it.press("j!:locks<Enter><Esc>");
        it.shows("▌user:1040");
    });
}

#[test]
fn esc_retraces_the_screens_and_ends_at_the_overview() {
    use Screen::*;
    for (keys, screens) in [
        ("4<Enter>", &[Namespaces, Overview, Overview][..]),
        ("4<Enter>1<Enter>", &[Overview, Browser, Namespaces]),
        ("3<Enter>", &[Raft, Overview]),
        ("5H!", &[History, Browser, Overview]),
        ("5H5", &[Overview]),
    ] {
        test(|it| {
            it.work();
            it.dashboard.namespaces.on_list(Ok(namespaces()));
            it.press(keys);
            for screen in screens {
                it.press("<Esc>");
                assert_eq!(it.dashboard.screen, *screen, "{keys}");
            }
        });
    }
    test(|it| {
        it.dashboard.arrive(None, Some(("shop", b"")));
        it.press("<Esc>");
        assert_eq!(it.dashboard.screen, Namespaces);
    });
}

#[test]
fn an_empty_namespace_offers_a_put() {
    test(|it| {
        it.press(":ns sessions<Enter>");
        rows(it, &[]);
        it.shows("Press a to put a key.");
        it.dashboard.shared.settings.read_only = true;
        assert!(!it.text(SIZES[0]).contains("Press a"));
    });
}

#[test]
fn a_search_highlights_its_matches() {
    test(|it| {
        it.browse(entries(1039..1050), b"v");
        it.press("fR:11<Enter>");
        found(it, 1100..1102, true);
        assert_eq!(it.highlighted(), "r:11r:11");
    });
}
