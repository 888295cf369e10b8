//! Keys that come twice, and files with several documents.

use super::*;

fn with(text: &str, format: Format, rule: OnConflict, documents: &[u32]) -> Outcome {
    let options = Options {
        path: None,
        format: Some(format),
        documents: documents.to_vec(),
        repeats: Some(rule),
    };
    Outcome::with(text.as_bytes(), &options, 100)
}

#[test]
fn a_repeated_key_is_reported_with_both_lines() {
    let record = |key| format!("{{\"key\":\"{key}\",\"value\":\"\"}}\n");
    for (format, text) in [
        (Format::Csv, "key,value\ra,1\rb,2\ra,3\r"),
        (Format::Json, "{\"z\": 0,\n\"a\": 1,\n\n\"a\": 2}"),
        (Format::Json, "{\n\"a/b\": 1,\n\"a\": {\n\"b\": 2}}"),
        (Format::Jsonl, &["0", "a", "b", "a"].map(record).concat()),
        (Format::Ini, "[s]\na=1\n[s]\na=2\n"),
        (Format::Yaml, "\na/b: 1\na:\n  b: 2\n"),
        (Format::Toml, "\n\"a/b\" = 1\n[a]\nb = 2\n"),
    ] {
        for rule in [OnConflict::Skip, OnConflict::Overwrite] {
            let outcome = with(text, format, rule, &[]);
            let warning = &outcome.warnings[0];
            assert!(
                warning.starts_with("line 4: ") && warning.contains("line 2;"),
                "{warning}"
            );
            let repeats = outcome
                .batches
                .concat()
                .into_iter()
                .filter(|it| it.is_repeat);
            assert_eq!(Vec::from_iter(repeats.map(|it| it.line)), [4]);
        }
        refuses(
            with(text, format, OnConflict::Fail, &[]),
            "is also in line 2",
        );
    }
}

#[test]
fn the_rule_of_a_format_comes_first() {
    for format in [
        Format::Env,
        Format::Docker,
        Format::Systemd,
        Format::Properties,
    ] {
        let outcome = with("A=1\nB=2\nA=3\n", format, OnConflict::Fail, &[]);
        assert_eq!(
            outcome.warnings,
            ["line 3 replaces the value of line 1 for key \"A\""]
        );
        assert_eq!(outcome.pairs(), ["B=2", "A=3"]);
    }
    for (format, text) in [
        (Format::Json, "{\n\"a\": {\"x\": 1},\n\n\"a\": {\"y\": 2}}"),
        (Format::Json, "{\"z\": {\n\"a\": 1,\n\n\"a\": [2]}}"),
        (Format::Yaml, "z:\n  a:\n    x: 1\n  a: 2\n"),
        (Format::Yaml, "z:\n  <<: {a: 1}\n\n  <<: {a: 2}\n"),
    ] {
        let outcome = with(text, format, OnConflict::Overwrite, &[]);
        refuses(outcome, "line 4: the name \"a\" is also in line 2");
    }
    refuses(
        with("a = 1\na = 2\n", Format::Toml, OnConflict::Overwrite, &[]),
        "line 2: duplicate key",
    );
    refuses(
        read("T\nkey,value,Value\na,1,2\n"),
        "line 2: the column `value` comes twice",
    );
    refuses(
        read(r#"{"key":"a","value":"1","value":"2"}"#),
        "`value` comes twice",
    );
}

#[test]
fn documents_can_be_chosen() {
    let yaml =
        "---\ndb: {url: a, user: u}\nl: [1, 2]\n---\n---\ndb: {url: b}\nl: [3]\n---\n- !x y\n";
    let chosen = |documents| with(yaml, Format::Yaml, OnConflict::Fail, documents);
    assert_eq!(chosen(&[2]).pairs(), ["db/url=b", "l/0=3"]);
    assert_eq!(chosen(&[1, 2]).pairs(), ["db/url=b", "db/user=u", "l/0=3"]);
    refuses(chosen(&[4]), "there is no document 4");

    let properties = "a=1\nb=1\n#---\nb=2\n";
    let chosen = |documents| with(properties, Format::Properties, OnConflict::Fail, documents);
    assert_eq!(chosen(&[1]).pairs(), ["a=1", "b=1"]);
    assert_eq!(chosen(&[1, 2]).pairs(), ["a=1", "b=2"]);
    refuses(
        with("A=1", Format::Env, OnConflict::Fail, &[1]),
        "has no documents",
    );
}

#[test]
fn without_a_choice_no_document_overrides_another() {
    for (format, separator) in [(Format::Yaml, "---"), (Format::Properties, "#---")] {
        let all = |second| {
            with(
                &format!("a: 1\n{separator}\n{second}\n"),
                format,
                OnConflict::Fail,
                &[],
            )
        };
        assert_eq!(all("b: 2").pairs(), ["a=1", "b=2"]);
        refuses(all("a: 2"), "\"a\" is also in line 1");
    }
}
