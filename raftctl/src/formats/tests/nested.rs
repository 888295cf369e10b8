//! A nested document comes back as it went in.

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

/// Imports a text and exports it. Returns the first warning of the import instead, if there is one.
fn convert(text: &str, from: Format, to: Format) -> Result<String, String> {
    let (mut items, mut warning) = (Vec::new(), None);
    let mut send = |event| {
        match event {
            Event::Batch(batch) => items.extend(batch),
            Event::Warning(text) => drop(warning.get_or_insert(text)),
            _ => {}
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
    warning.map_or_else(|| Ok(write(&pairs, &types).content), Err)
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
        match convert(&document.to_string(), Format::Json, Format::Yaml) {
            Err(warning) => prop_assert!(warning.contains("two names lead to"), "{}", warning),
            Ok(yaml) => {
                let is_valid = saphyr_parser::Parser::new_from_str(&yaml).all(|it| it.is_ok());
                prop_assert!(is_valid, "{}", yaml);
                let json = convert(&yaml, Format::Yaml, Format::Json).unwrap();
                prop_assert_eq!(serde_json::from_str::<Value>(&json).unwrap(), document);
            }
        }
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
    assert_eq!(convert(text, Format::Yaml, Format::Yaml).unwrap(), text);
    let json = convert(text, Format::Yaml, Format::Json).unwrap();
    let list = json!([null, null, [31, "0644"], {"at": "2001-02-03", "on": true}]);
    assert_eq!(serde_json::from_str::<Value>(&json).unwrap()["list"], list);
}

#[test]
fn names_that_lead_to_one_table_get_a_warning() {
    let warning = convert("a: {b/c: 1}\na/b: {d: 2}", Format::Yaml, Format::Yaml).unwrap_err();
    assert!(warning.starts_with("line 2: two names lead to \"a/b\""));
}
