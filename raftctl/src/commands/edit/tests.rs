//! What an edit of a document changes, alone and beside the changes of others.

use std::time::Duration;

use bytes::Bytes;
use common::types::{Entry, Lifetime, Sender, ValueType};

use super::{
    document::{Changes, Document, Settings, is_blank},
    granted_folder,
    lifetimes::follow,
    merge::merge,
    misfit,
};
use crate::{args::KeyArgs, waiting::prefix::State};

/// Returns the settings for words of `key=text`, `key:=json` and `key#=hash`.
fn settings(keys: &str) -> Settings {
    let mut words = Vec::from_iter(keys.split_whitespace().map(|word| {
        let (key, value) = word.split_once('=').unwrap();
        let json = key.ends_with(':').then_some(ValueType::Json);
        let hash = key.ends_with('#').then_some(ValueType::Hash);
        (key.trim_end_matches([':', '#']), value, json.or(hash))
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
        let sign = match new.value_type {
            Some(ValueType::Hash) => "#=",
            Some(_) => ":=",
            None => "=",
        };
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
        let changes = document.changes(text.as_bytes()).unwrap();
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
        let changes = document.changes(text.as_bytes()).unwrap();
        assert_eq!(words(&changes), expected);
    }
}

#[test]
fn a_setting_keeps_its_type_with_a_new_value_or_place() {
    let hash = r#"h#={"a":"x"}"#;
    for (keys, text, expected) in [
        ("a=DE b=v1", "{a: NO, b: 1.10}", "a=NO b=1.10"),
        ("a:=30 b:=~ c=x", "{a: '30s', b: x, c: ~}", "a=30s b=x c:=~"),
        (r#"a:="DE""#, "a: NO", r#"a:="NO""#),
        (hash, "h: {a: 5}", r#"h#={"a":"5"}"#),
        (hash, "g: {a: x}", r#"g#={"a":"x"} -h"#),
        (hash, "t: {h: {a: x}}", r#"-h t/h#={"a":"x"}"#),
        (
            r#"o:=[1] s:="x""#,
            "{p: [1], t: x}",
            r#"-o p:=[1] -s t:="x""#,
        ),
        (
            r#"b=y1 h#={"a":"x"}"#,
            "h: {a: x, b: y1}",
            r#"-b h#={"a":"x","b":"y1"}"#,
        ),
        ("l/0=a l/1:=5", "l: [5]", "l/0:=5 -l/1"),
        (
            r#"l/0#={"a":"x"}"#,
            "l: [b, {a: x}]",
            r#"l/0=b l/1#={"a":"x"}"#,
        ),
    ] {
        let document = Document::new(settings(keys)).unwrap();
        let changes = document.changes(text.as_bytes()).unwrap();
        assert_eq!(words(&changes), expected, "{keys} as {text}");
    }
}

#[test]
fn a_setting_that_no_longer_fits_its_type_is_refused() {
    for (keys, text, expected) in [
        ("a:=true", "a: flase", r#""app/a" is no longer a boolean"#),
        (
            r#"o:={"a":1}"#,
            "o: {a: x}",
            r#""app/o/a" is no longer a number"#,
        ),
        (
            r#"h#={"a":"x"}"#,
            "h: {a: x, b: 1}",
            r#""app/h" is no longer a hash"#,
        ),
        (r#"h#={"a":"x"}"#, "h: x", r#""app/h" is no longer a hash"#),
        (r#"h#={"a":"x"}"#, "h: {}", r#""app/h" is no longer a hash"#),
    ] {
        let document = Document::new(settings(keys)).unwrap();
        let failure = document.changes(text.as_bytes()).unwrap_err();
        assert_eq!(failure.to_string(), format!("line 1: key {expected}"));
    }
}

#[test]
fn json_must_stay_json_even_without_a_type() {
    let (json, hash) = (Some(ValueType::Json), Some(ValueType::Hash));
    for (original, stored, text, fits) in [
        ("1", json, "true", true),
        ("yes", json, "no", true),
        ("true", json, "flase", false),
        ("{}", None, "[1]", true),
        ("{}", None, "{", false),
        ("{}", Some(ValueType::Text), "{", true),
        ("5", None, "five", true),
        ("{}", hash, r#"{"a":"1"}"#, true),
        ("{}", hash, r#"{"a":1}"#, false),
        (r#"{"a":"1"}"#, hash, "{}", false),
    ] {
        let problem = misfit(original.as_bytes(), stored, text.as_bytes());
        assert_eq!(problem.is_none(), fits, "{original} to {text}");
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
        let changes = document.changes(text.as_bytes()).unwrap();
        let merged = merge(&changes, &document.settings, &settings(now));
        let found = [words(&merged.clean), words(&merged.conflicts)];
        assert_eq!(found, [clean, conflicts], "{text} beside {now}");
    }
}

#[test]
fn a_ttl_moves_with_its_setting() {
    for (text, expected) in [
        ("a: [y, z]", "a/0=10 a/1=none"),
        ("a: [w, x, y, z]", "a/0=default a/1=none a/2=10 a/3=none"),
        ("a: [x, w, y, z]", "a/1=default a/2=10 a/3=none"),
        ("a: [y, x, z]", "a/0=10 a/1=none"),
        ("a: [x, edited, z]", ""),
        ("a: [x, z]", "a/1=none"),
        ("a: [x, new]", "a/1=default"),
        ("b: [x, y, z]", "b/0=none b/1=10 b/2=none"),
        ("{a: [x, z], b: y}", "a/1=none b=10"),
        ("{a: [x, z], b: new}", "a/1=none b=default"),
    ] {
        let mut now = settings("a/0=x a/1=y a/2=z");
        now.shown.entries[1].ttl = Some(Duration::from_secs(10));
        let document = Document::new(now).unwrap();
        let changes = document.changes(text.as_bytes()).unwrap();

        let (changes, doubt) = follow(changes, &document.settings);
        assert_eq!(doubt.is_some(), text.contains("new"), "{text}");

        let lifetimes = changes.values().flatten().filter_map(|item| {
            let lifetime = match item.lifetime {
                Lifetime::Ttl(ttl) => ttl.as_secs().to_string(),
                Lifetime::Forever => "none".to_owned(),
                Lifetime::Default => "default".to_owned(),
                _ => return None,
            };
            Some(format!(
                "{}={lifetime}",
                str::from_utf8(&item.key[4..]).unwrap()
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
