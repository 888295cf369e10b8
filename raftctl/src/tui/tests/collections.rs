//! The elements of a collection in the browser.

use common::types::{Collection, CollectionKind, Element, ElementPage};

use super::*;

fn elements(it: &mut Tester, value: &'static str, next: Option<&'static str>) {
    let mut page = ElementPage::default();
    page.elements = vec![Element::Plain(value.into())];
    page.next = next.map(Bytes::from);
    it.reply(|it, id| {
        let now = it.shared.monitor.now;
        it.browser.on_elements(id, Ok(page.clone()), now);
    });
}

#[test]
fn a_stream_shows_the_lag_and_the_pending_items_of_its_groups() {
    use common::protocol::{Group, GroupRow, Pending};
    test(|it| {
        it.work();
        let stream = Entry {
            value: Collection::new(CollectionKind::Stream, 9).to_value(212),
            ..entry(1039, 800)
        };
        it.browse(vec![stream], b"");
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
        let mut page = ElementPage::default();
        page.elements = vec![
            GroupRow::Group(group).into(),
            GroupRow::Pending(pending).into(),
        ];
        it.reply(|it, id| {
            it.browser
                .on_elements(id, Ok(page.clone()), it.shared.monitor.now)
        });
        it.shows("group mail  lag 7  pending 2");
        it.shows(r"pending 0-0  w\x1b  idle 5");
    });
}

#[test]
fn a_collection_is_shown_a_page_at_a_time() {
    test(|it| {
        it.work();
        let list = Entry {
            value: Collection::new(CollectionKind::List, 101).to_value(212),
            ..entry(1039, 800)
        };
        it.browse(vec![list], b"");
        it.shows("list of 101");
        elements(it, "oldest\x1b[2J", Some("token"));
        it.shows(r"oldest\x1b[2J");
        it.shows("page 1   ] next");
        it.press("]");
        elements(it, "newest", None);
        it.shows("newest");
        it.shows("page 2   [ previous");
        it.press("][");
        elements(it, "oldest", Some("token"));
        it.shows("page 1   ] next");
    });
}
