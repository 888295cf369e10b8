//! Each format that `export` writes is read back unchanged.

mod nested;

use std::{collections::BTreeMap, fs};

use proptest::{
    collection::{btree_map, vec},
    prelude::*,
};

use super::{
    read::{self, Event, Format, Sink, tests::Outcome},
    write::{self, Pair, Written, dialect::Dialect, env::Naming},
};

/// Any characters, and many that mean something in a format.
fn text() -> impl Strategy<Value = String> {
    let special = r#"[ \t\r\n'"\\$#=:,&*<!~{}\[\]0.a/\u{85}\u{2028}\u{feff}-]{0,8}"#;
    let quoted = r#"['"\\$`{}#n \n]{0,5}"#;
    prop_oneof![
        special,
        quoted,
        "(?s).{0,8}",
        "007|1.10|no|null|<<|key|value|kvs"
    ]
}

fn key() -> impl Strategy<Value = String> {
    text().prop_filter("a key is not empty", |key| !key.is_empty())
}

fn pairs<V: Into<Vec<u8>>>(map: BTreeMap<String, V>) -> Vec<Pair> {
    let pair = |(key, value): (String, V)| (key.into(), value.into().into());
    map.into_iter().map(pair).collect()
}

/// Returns the pairs that a format holds.
fn kept<T>(pairs: &[Pair], written: &Written<T>) -> Vec<Pair> {
    let is_kept = |(key, _): &&Pair| written.unfit.iter().all(|unfit| unfit.key != key);
    pairs.iter().filter(is_kept).cloned().collect()
}

fn sorted(batches: Vec<Vec<super::Item>>) -> Vec<Pair> {
    let items = batches.into_iter().flatten();
    let mut pairs: Vec<_> = items.map(|it| (it.key, it.value)).collect();
    pairs.sort();
    pairs
}

fn read_back(text: &str, format: Format) -> Vec<Pair> {
    let outcome = Outcome::of(text.as_bytes(), "", Some(format), 100);
    assert_eq!(outcome.ended, Ok(()), "{text}");
    sorted(outcome.batches)
}

proptest! {
    #![proptest_config(ProptestConfig {
        failure_persistence: None,
        cases: 100,
        ..ProptestConfig::default()
    })]

    #[test]
    fn json_and_yaml_survive(map in btree_map(text(), text(), 1..5)) {
        let pairs = pairs(map);
        let (json, yaml) = (write::json::write(&pairs), write::yaml::write(&pairs));
        prop_assert_eq!(&read_back(&json.content, Format::Json), &pairs);
        prop_assert_eq!(&read_back(&yaml.content, Format::Yaml), &pairs);
    }

    #[test]
    fn variables_survive(map in btree_map("[A-Za-z_][A-Za-z0-9_]{0,5}", text(), 1..5)) {
        let pairs = pairs(map);
        let naming = Naming { allowed: &["*".to_owned()], keeps_case: true };
        let dialects = [
            (Dialect::Shell, Format::Env),
            (Dialect::Docker, Format::Docker),
            (Dialect::Systemd, Format::Systemd),
            (Dialect::Dotenv, Format::Dotenv),
        ];
        for (dialect, format) in dialects {
            let written = write::env::write(&pairs, naming, dialect).unwrap();
            // Such a value looks like the start of another file, and needs --literal.
            prop_assume!(!written.content.contains("\n\u{feff}"));
            prop_assert_eq!(read_back(&written.content, format), kept(&pairs, &written));
        }
    }

    #[test]
    fn a_table_survives(map in btree_map(key(), text(), 1..5)) {
        let pairs = pairs(map);
        let written = write::csv::write(&pairs);
        prop_assert_eq!(read_back(&written.content, Format::Csv), kept(&pairs, &written));
    }

    #[test]
    fn a_folder_survives(map in btree_map(text(), vec(any::<u8>(), 0..8), 1..5)) {
        let (pairs, folder) = (pairs(map), tempfile::tempdir().unwrap());
        let written = write::dir::write(&pairs);
        for (path, value) in &written.content {
            let path = folder.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, value).unwrap();
        }
        let mut batches = Vec::new();
        let mut send = |event| {
            if let Event::Batch(batch) = event {
                batches.push(batch);
            }
            true
        };
        Sink::run(100, &mut send, |sink| read::folder::read(folder.path(), sink)).unwrap();
        prop_assert_eq!(sorted(batches), kept(&pairs, &written));
    }
}
