//! What an edit of a document changes, alone and beside the changes of others.

use std::time::Duration;

use bytes::Bytes;
use common::types::{Entry, Lifetime, Sender, ValueType};

use super::{
    document::{Changes, Document, Settings, is_blank},
    granted_folder,
    lifetimes::follow_elements,
    merge::merge,
};
use crate::{args::KeyArgs, waiting::prefix::State};

/// Returns the settings for words of `key=text` and `key:=json`.
fn settings(keys: &str) -> Settings {
    let mut words = Vec::from_iter(keys.split_whitespace().map(|word| {
        let (key, value) = word.split_once('=').unwrap();
        let value_type = key.ends_with(':').then_some(ValueType::Json);
        (key.trim_end_matches(':'), value, value_type)
    }));
    words.sort_by_key(|(key, ..)| *key);
    let mut state = State::default();
    for (key, value, value_type) in words {
        state.types.push(value_type);
        state.entries.push(Entry {
            key: format!("app/{key}").into(),
            value: Bytes::copy_from_slice(value.as_bytes()),
            size: value.len() as u64,
            create_revision: 1,
            revision: 1,
            version: 1,
            ttl: None,
            lease: key.starts_with("leased").then_some(1),
            bloom: None,
        });
    }
    Settings::new("app/".into(), state)
}

/// Returns changes in the notation of [`settings`]. `-key` is a delete.
fn words(changes: &Changes) -> String {
    let words = changes.iter().map(|(key, new)| {
        let key = str::from_utf8(&key[4..]).unwrap();
        let Some(new) = new else {
            return format!("-{key}");
        };
        let sign = if new.value_type.is_some() { ":=" } else { "=" };
        format!("{key}{sign}{}", str::from_utf8(&new.value).unwrap())
    });
    Vec::from_iter(words).join(" ")
}

#[test]
fn keys_that_an_import_would_rewrite_are_not_touched() {
    for keys in [
        "",
        "a=1 a/b=2",
        "a={} a/b=2",
        "=top a/=1 a//b=2 /c=3",
        "a:=0644 b:=yes c:=1.10 d=007 e:=\"text\" f:=broken{",
        r#"a:={"z":1,"a/b":[2.50]} a/c=3"#,
        r#"a/.raftctl-names-00000000={"gone/x":"text"} a/b=1"#,
        "list/0=a list/2=c leased=1",
    ] {
        let document = Document::new(settings(keys)).unwrap();
        let text = document.settings.text(&Changes::new()) + "new: 1\n";
        let (changes, _) = document.changes(text.as_bytes()).unwrap();
        assert_eq!(words(&changes), "new:=1", "{keys}");
    }
}

#[test]
fn an_edit_changes_values_types_and_objects() {
    for (keys, text, expected) in [
        ("a=1 b=2", "b: '2'", "-a"),
        ("a=1", "a: 1", "a:=1"),
        ("l/0=a l/1=b", "l: [b]", "l/0=b -l/1"),
        (r#"o:={"a":1}"#, "o: {a: 2}", r#"o:={"a":2}"#),
        ("a=1 leased=1", "{}", "-a"),
    ] {
        let document = Document::new(settings(keys)).unwrap();
        let (changes, _) = document.changes(text.as_bytes()).unwrap();
        assert_eq!(words(&changes), expected);
    }
}

#[test]
fn an_omitted_key_cannot_be_overwritten() {
    let document = Document::new(settings("leased=1")).unwrap();
    let failure = document.changes(b"a: 1\nleased: 2").unwrap_err();
    let start = "line 2: key \"app/leased\" cannot be edited here";
    assert!(failure.to_string().starts_with(start), "{failure}");
}

#[test]
fn comments_alone_are_an_empty_file() {
    assert!(is_blank(b"") && is_blank(b"# a: 1\n\n---\n  \n"));
    assert!(!is_blank(b"# a\n{}"));
}

#[test]
fn only_what_both_have_changed_is_a_conflict() {
    let list = "l/0=a l/1=b";
    for (seen, text, now, clean, conflicts) in [
        (
            "a=x b=x c=x",
            "{a: z, b: x, c: x}",
            "a=x b=t d=t",
            "a=z",
            "",
        ),
        ("a=x b=x", "{a: z, b: z}", "a=t b=x", "b=z", "a=z"),
        ("a=x", "a: z", "", "", "a=z"),
        ("a=x", "{}", "a=t", "", "-a"),
        ("", "a: z", "a=t", "", "a=z"),
        ("", "leased: z", "leased=z", "", "leased=z"),
        ("a=1", "a: z", "a:=1", "", "a=z"),
        ("a=x b=x", "a: z", "a=z", "", ""),
        (list, "l: [z, b]", "l/0=a l/1=t", "l/0=z", ""),
        (list, "l: [z, b]", "l/0=a l/1=b l/2=t", "l/0=z", ""),
        // An insert at the top, and a swap by the other side.
        (
            "l/0/h=a l/0/p=x",
            "l: [{h: b, p: x}, {h: a, p: x}]",
            "l/0/h=a l/0/p=t",
            "",
            "l/0/h=b l/1/h=a l/1/p=x",
        ),
        (
            "l/0/h=a l/1/h=b",
            "l: [{h: a, p: z}, {h: b}]",
            "l/0/h=b l/1/h=a",
            "",
            "l/0/p=z",
        ),
        (list, "l: [b]", "l/0=a l/1=b l/2=t", "", "l/0=b -l/1"),
        (list, "l: [a, b, z]", "l/0=b", "", "l/2=z"),
        (list, "l: [b]", "l/0=a l/1=b c=t", "l/0=b -l/1", ""),
        ("l/0=a", "l: [a, {p: z}]", "l/0=a l/1/q=t", "", "l/1/p=z"),
        ("u/7=a u/9=b", "u: {'9': b}", "u/7=a u/9=t", "-u/7", ""),
    ] {
        let document = Document::new(settings(seen)).unwrap();
        let (changes, _) = document.changes(text.as_bytes()).unwrap();
        let merged = merge(&changes, &document.settings, &settings(now));
        let found = [words(&merged.clean), words(&merged.conflicts)];
        assert_eq!(found, [clean, conflicts], "{text} beside {now}");
    }
}

#[test]
fn a_ttl_moves_with_its_element() {
    for (text, expected) in [
        ("a: [y, z]", "0=10 1=none"),
        ("a: [w, x, y, z]", "1=none 2=10"),
        ("a: [x, w, y, z]", "1=default 2=10"),
        ("a: [y, x, z]", "0=10 1=none"),
        ("a: [x, edited, z]", ""),
        ("a: [x, z]", "1=none"),
        ("a: [x, new]", "1=default"),
    ] {
        let mut now = settings("a/0=x a/1=y a/2=z");
        now.shown.entries[1].ttl = Some(Duration::from_secs(10));
        let document = Document::new(now).unwrap();
        let (changes, _) = document.changes(text.as_bytes()).unwrap();

        let (changes, warning) = follow_elements(changes, &document.settings);
        assert_eq!(warning.is_some(), text.contains("new"), "{text}");

        let lifetimes = changes.values().flatten().filter_map(|item| {
            let lifetime = match item.lifetime {
                Lifetime::Ttl(ttl) => ttl.as_secs().to_string(),
                Lifetime::Forever => "none".to_owned(),
                Lifetime::Default if item.key != "app/a/3" => "default".to_owned(),
                _ => return None,
            };
            Some(format!(
                "{}={lifetime}",
                str::from_utf8(&item.key[6..]).unwrap()
            ))
        });
        assert_eq!(Vec::from_iter(lifetimes).join(" "), expected, "{text}");
    }
}

#[test]
fn a_forbidden_key_leads_to_the_granted_folder_of_that_name() {
    let sender = Sender {
        user: None,
        grants: vec!["write:shop/prod/db/".parse().unwrap()],
    };
    let folder = |key: &'static str| {
        let at = KeyArgs {
            namespace: "shop".to_owned(),
            key: Bytes::from(key),
        };
        granted_folder(&at, &sender)
    };

    assert_eq!(folder("prod/db"), Some(b"prod/db/".to_vec()));
    assert_eq!(folder("prod"), None);
    assert_eq!(folder("prod/dbx"), None);
}
