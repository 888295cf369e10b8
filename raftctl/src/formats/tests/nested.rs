//! A nested document comes back as it went in.

use std::collections::HashMap;

use proptest::{
    collection::{btree_map, vec},
    prelude::*,
    test_runner::RngSeed,
};
use serde_json::{Value, json};

use super::text;
use crate::formats::{
    read::{self, Event, Format, Options, Sink},
    write::{json, yaml},
};

/// Imports a text and exports it.
fn convert(text: &str, from: Format, to: Format) -> String {
    let mut items = Vec::new();
    let mut send = |event| {
        if let Event::Batch(batch) = event {
            items.extend(batch);
        }
        true
    };
    let options = Options {
        format: Some(from),
        ..Options::default()
    };
    let read = Sink::run(100, &mut send, |sink| {
        sink.target.records_names = true;
        read::stream(text.as_bytes(), &options, sink)
    });
    read.expect(text);
    let (pairs, types): (Vec<_>, Vec<_>) = items
        .into_iter()
        .map(|it| ((it.key, it.value), it.value_type))
        .unzip();
    let write = if to == Format::Json {
        json::nested
    } else {
        yaml::nested
    };
    write(&pairs, &types).content
}

/// Returns whether two containers lead to one path, as in `{"a/b": .., "a": {"b": ..}}`. No keys tell them apart.
/// `owners` has the container of each path so far.
fn overlaps(value: &Value, folder: &str, owners: &mut HashMap<String, String>) -> bool {
    let children: Vec<_> = match value {
        Value::Object(members) => members
            .iter()
            .map(|(name, child)| (name.clone(), child))
            .collect(),
        Value::Array(elements) => (0..)
            .map(|index: u32| index.to_string())
            .zip(elements)
            .collect(),
        _ => Vec::new(),
    };
    children.into_iter().any(|(name, child)| {
        let mut path = folder.to_owned();
        let is_taken = name.split('/').any(|part| {
            path = format!("{path}{part}/");
            owners
                .insert(path.clone(), folder.to_owned())
                .is_some_and(|owner| owner != folder)
        });
        is_taken || overlaps(child, &path, owners)
    })
}

fn value() -> impl Strategy<Value = Value> {
    let string = prop_oneof![text(), r"\{\}|\[\]|false|1e3|[a #:\n-]{1,6}"];
    let scalar = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<i16>().prop_map(|it| json!(f64::from(it) / 8.0)),
        string.prop_map(Value::from),
    ];
    scalar.prop_recursive(5, 60, 4, |inner| {
        let name =
            prop_oneof![4 => text(), 4 => "[01]", 4 => "[ab/]{0,3}", 1 => Just("long".repeat(255))];
        prop_oneof![
            vec(inner.clone(), 0..12).prop_map(Value::from),
            btree_map(name, inner, 0..4).prop_map(Value::from_iter),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(1),
        cases: 200,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_random_document_survives_both_formats(name in text(), value in value()) {
        let document = json!({ name: value, "version": 1 });
        prop_assume!(!overlaps(&document, "", &mut HashMap::new()));

        let yaml = convert(&document.to_string(), Format::Json, Format::Yaml);
        let is_valid = saphyr_parser::Parser::new_from_str(&yaml).all(|event| event.is_ok());
        prop_assert!(is_valid, "{}", yaml);
        let json = convert(&yaml, Format::Yaml, Format::Json);
        prop_assert_eq!(serde_json::from_str::<Value>(&json).unwrap(), document);
    }
}

#[test]
fn yaml_keeps_its_spelling_and_json_gets_what_is_certain() {
    let text = r#""200": "no"
404: no
list:
  - ~
  -
  - - 0x1F
    - 0644
  - at: 2001-02-03
    on: True
run: |
  make

  make test
"#;
    assert_eq!(convert(text, Format::Yaml, Format::Yaml), text);
    let json = convert(text, Format::Yaml, Format::Json);
    let list = json!([null, null, [31, "0644"], {"at": "2001-02-03", "on": true}]);
    assert_eq!(serde_json::from_str::<Value>(&json).unwrap()["list"], list);
}
