//! Tests the pages of keys and folders.

use common::protocol::{Browse, BrowseItem, BrowsePage, Window};

use super::*;

fn page(store: &Store, prefix: &'static str, window: Window) -> BrowsePage {
    let query = Browse {
        namespace: "default".to_owned(),
        prefix: prefix.into(),
        window,
        folds: true,
    };
    browse(&**store.engine(), &query, 0).unwrap()
}

fn names(page: &BrowsePage) -> String {
    let names = page.items.iter().map(|item| match item {
        BrowseItem::Key { entry, .. } => entry.key.escape_ascii().to_string(),
        BrowseItem::Folder { prefix, keys } => format!("{}{keys:?}", prefix.escape_ascii()),
    });
    Vec::from_iter(names).join(" ")
}

#[test]
fn keys_fold_alike_from_every_place_on_every_engine() {
    for mut store in Store::on_every_engine() {
        let mut keys = Vec::from_iter(
            "a a/ a//x a/b:1 a/b:2 a0 lone/key u; z/y/1 z/y/2"
                .split(' ')
                .map(String::from),
        );
        keys.extend((0..450).map(|number| format!("u:{number:03}")));
        store.apply(&Vec::from_iter(
            keys.iter()
                .map(|key| put("default", key.as_bytes(), &[b'v'; 200])),
        ));
        let around = ["", "a/", "a/b:2", "u:200", "u;", "zz"].map(|key| Window::Around(key.into()));
        for window in around.into_iter().chain([Window::First, Window::Last]) {
            let all = page(&store, "", window.clone());
            assert_eq!(names(&all), "a a/Some(4) a0 lone/key u:None u; z/Some(2)");
            assert_eq!(all.more, (false, false));
            assert_eq!(
                names(&page(&store, "a/", window.clone())),
                "a/ a//x a/b:Some(2)"
            );
            assert_eq!(names(&page(&store, "z", window.clone())), "z/y/1 z/y/2");
            assert_eq!(names(&page(&store, "none", window)), "");
        }

        let middle = page(&store, "u:", Window::Around("u:249".into()));
        assert_eq!((middle.items.len(), middle.more), (400, (true, true)));
        let BrowseItem::Key { entry, head, .. } = &middle.items[0] else {
            panic!("{middle:?}");
        };
        assert_eq!(entry.key, "u:049");
        assert_eq!(
            (entry.size, entry.value.len(), head.len()),
            (200, 0, Browse::HEAD_BYTES)
        );

        let named = Window::Keys(["u:009", "a", "u:00", "u:001"].map(Into::into).into());
        assert_eq!(names(&page(&store, "u:", named)), "u:009 u:001");
    }
}
