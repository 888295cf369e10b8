//! The elements of a collection in the browser.

use common::{
    protocol::{Group, GroupRow, Pending},
    types::{Collection, CollectionKind, Element, StreamId},
};
use regex::bytes::Regex;

use super::*;
use crate::tui::screens::browser::elements::{listed, read::Page};

const JOB: &str = r#"{"class":"InvoiceMailer","queue":"default","id":"b4a577edbccf1d805744efa9","args":[4711],"error":"FULL"}"#;

fn browse(it: &mut Tester, kind: CollectionKind) {
    let collection = Entry {
        value: Collection::new(kind, 101).to_value(212),
        ..entry(1039, 800)
    };
    it.work();
    it.browse(vec![collection], b"");
}

fn page(elements: Vec<Element>, pattern: Option<&Regex>) -> Page {
    Page {
        rows: listed::list((0..).zip(elements).collect(), pattern),
        ..Page::default()
    }
}

fn values(values: &[&'static str]) -> Vec<Element> {
    values
        .iter()
        .map(|it| Element::Plain((*it).into()))
        .collect()
}

fn reply(it: &mut Tester, page: Page) {
    let collection = it.dashboard.browser.elements.collection;
    let page = Page { collection, ..page };
    it.reply(|it, id| {
        let now = it.shared.monitor.now;
        it.browser.elements.on_page(id, Ok(page.clone()), now);
    });
}

fn copied(it: &mut Tester, key: &str) -> Bytes {
    it.press(key);
    match it.dashboard.shared.actions.pop() {
        Some(TerminalAction::Copy(bytes)) => bytes,
        _ => panic!("{key} copies nothing"),
    }
}

#[test]
fn a_stream_shows_its_groups_and_its_items() {
    test(|it| {
        browse(it, CollectionKind::Stream);
        let group = Group {
            name: "mail".into(),
            lag: Some(7),
            pending: 2,
            ..Group::default()
        };
        let pending = Pending {
            consumer: "w\x1b".into(),
            idle: 5000,
            ..Pending::default()
        };
        let elements = vec![
            GroupRow::Group(group).into(),
            GroupRow::Pending(pending).into(),
            Element::Item(StreamId::new(5, 1), vec![("to".into(), "a\"b".into())]),
        ];
        reply(it, page(elements, None));
        it.shows("group mail  lag 7  pending 2");
        it.shows(r"pending 0-0  w\x1b  idle 5");
        it.press("<Enter><Ctrl-d>");
        it.shows("no element is selected");
        assert_eq!(copied(it, "Gy"), "5-1");
        assert_eq!(copied(it, "Y"), r#"{"to":"a\"b"}"#);
    });
}

#[test]
fn a_collection_is_shown_a_page_at_a_time() {
    let first = Page {
        next: Some(Default::default()),
        ..page(values(&["oldest\x1b[2J", "older"]), None)
    };
    test(|it| {
        browse(it, CollectionKind::List);
        it.shows("list of 101");
        reply(it, first.clone());
        it.shows(r"oldest\x1b[2J");
        it.shows("page 1   ] next");
        it.press("]");
        reply(it, page(values(&["newest"]), None));
        it.shows("newest");
        it.shows("page 2   [ previous");
        // The cursor turns the pages, too.
        it.press("]<Enter>k");
        reply(it, first.clone());
        assert_eq!(copied(it, "Y"), "older");
        it.press("j");
        it.shows("page 2");
    });
}

#[test]
fn a_repeated_value_is_not_deleted_in_another_place() {
    test(|it| {
        browse(it, CollectionKind::List);
        reply(it, page(values(&["x", "a", "x"]), None));
        it.press("<Enter>jj<Ctrl-d>");
        it.shows("an earlier element has the same value");
    });
}

#[test]
fn a_job_is_opened_followed_and_found() {
    test(|it| {
        browse(it, CollectionKind::List);
        it.press("e");
        it.shows("user:1039 is a list: Enter opens its elements");
        reply(it, page(values(&["first", JOB, "last"]), None));
        it.press("<Enter>j");
        it.wait(6000);
        it.poll(statuses(), &[]);
        compare(
            "elements",
            &[(160, 48), (80, 24)].map(|size| it.text(size)).join("\n"),
        );
        reply(it, page(values(&[JOB, "last"]), None));
        assert_eq!(copied(it, "Y"), JOB, "the queue has moved");
        it.press("fFULL<Enter>");
        it.shows("Searching…");
        reply(it, page(values(&[JOB]), Regex::new("FULL").ok().as_ref()));
        assert_eq!(it.highlighted(), "FULLFULL", "in the row and in the pane");
        for size in [(1, 1), (5, 9), (3, 30), (41, 9), (100, 7)] {
            it.frame(size);
        }
        it.press("<Ctrl-d>");
        it.shows("Delete an element of user:1039");
        it.press("n<Esc>f~(<Enter>");
        it.shows("unclosed group");
        it.press("<Esc><Esc>");
        it.shows("▌user:1039");
    });
}
