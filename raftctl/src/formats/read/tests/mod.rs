//! Each format with clean, untidy and invalid input.

mod dialects;
mod limits;
mod repeats;

use std::{io, time::Duration};

use common::types::Lifetime;

use super::*;
use crate::formats::Item;

/// Everything that a reader passed on.
pub(crate) struct Outcome {
    pub(crate) batches: Vec<Vec<Item>>,
    warnings: Vec<String>,
    pub(crate) ended: Result<(), String>,
}

impl Outcome {
    pub(crate) fn of(input: impl Read, name: &str, format: Option<Format>, limit: usize) -> Self {
        let options = Options {
            path: Some(name.into()),
            format,
            repeats: Some(OnConflict::Overwrite),
            ..Options::default()
        };
        Self::with(input, &options, limit)
    }

    pub(crate) fn with(input: impl Read, options: &Options, limit: usize) -> Self {
        Self::at(Target::default(), input, options, limit)
    }

    fn at(target: Target, input: impl Read, options: &Options, limit: usize) -> Self {
        let (mut batches, mut warnings) = (Vec::new(), Vec::new());
        let mut send = |event| {
            match event {
                Event::Batch(batch) => batches.push(batch),
                Event::Warning(text) => warnings.push(text),
                _ => {}
            }
            true
        };
        let ended = Sink::run(limit, &mut send, |sink| {
            sink.target = target;
            stream(input, options, sink)
        });
        Self {
            batches,
            warnings,
            ended: ended.map_err(|failure| failure.to_string()),
        }
    }

    /// Returns `key=value` for each key of a valid input.
    fn pairs(self) -> Vec<String> {
        self.ended.unwrap();
        let pair = |item: &Item| [&item.key[..], &item.value[..]].join(&b'=');
        let pairs = self.batches.iter().flatten().map(pair);
        pairs.map(|pair| String::from_utf8(pair).unwrap()).collect()
    }
}

fn read(text: &str) -> Outcome {
    Outcome::of(text.as_bytes(), "", None, 100)
}

#[test]
fn every_format_is_detected_however_it_was_saved() {
    for text in [
        "# zip\nexport a/b=007\n\nc = 1.10 # version\nd='no'\n",
        "{\n \"a\": {\"b\": \"007\"},\n \"c\": 1.10,\n \"d\": \"no\"\n}\n",
        r#"[{"Key":"a/b","Value":"007"},{"key":"c","value":1.10},{"key":"d","value":"no"}]"#,
        "\n{\"key\":\"a/b\",\"value\":\"007\"}\n{\"key\":\"c\",\"value\":1.10}\n\n{\"key\":\"d\",\"value\":\"no\"}",
        "a/b=007\rc=1.10\rd=no\r",
        "a:\n  b: 007\nc: 1.10\nd: no\n",
        "a.b = '007'\nc = 1.10\nd = \"no\"\n",
        "// zip\n{\"a\": {\"b\": \"007\", /* , */},\n\"c\": 1.10, // ]\n\"d\": \"no\",\n}",
        r#"{"count":3,"header":{"cluster_id":1},"kvs":[{"key":"YS9i","value":"MDA3"},{"key":"Yw==","value":"MS4xMA=="},{"key":"ZA==","value":"bm8="}]}"#,
        "key,value\na/b,007\nc,1.10\nd,\"no\"",
        "Settings: all\n\nVALUE;Key;\n007;a/b;\n;;\n1.10;c;\nno;d;\n",
        "name\tvalue\na/b\t007\nc\t1.10\nd\tno\n",
        "key, value\na/b, 007\nc, 1.10\nd, no\n",
        r#"{"header":{"cluster_id":1},"kvs":[{"key":"YS9i","value":"MDA3"},{"key":"Yw==","value":"MS4xMA=="},{"key":"ZA==","value":"bm8="}],"count":3}"#,
        r#"[{"key":"a/b","flags":0,"value":"MDA3"},{"key":"c","flags":0,"value":"MS4xMA=="},{"key":"d","flags":0,"value":"bm8="}]"#,
    ] {
        let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.as_bytes(), windows.as_bytes(), &utf16[..]] {
            let outcome = Outcome::of(bytes, "", None, 100);
            assert_eq!(outcome.warnings, [""; 0], "{text}");
            assert_eq!(outcome.ended, Ok(()), "{text}");
            assert_eq!(outcome.pairs(), ["a/b=007", "c=1.10", "d=no"], "{text}");
        }
    }
}

#[test]
fn values_stay_as_typed() {
    let cases: [(&str, &[&str]); 9] = [
        ("A=1\nB=2\nA=3\n", &["B=2", "A=3"]),
        (
            "A='it'\\''s\r\n$HOME'\nB=\"\\\"x\\n\"\nC=a#5$\nD=\n",
            &["A=it's\r\n$HOME", "B=\"x\n", "C=a#5$", "D="],
        ),
        ("A='1\r\n2'\r\n", &["A=1\n2"]),
        (
            r#"{"a":[1e3,null],"b":{},"c":12345678901234567890123}"#,
            &["a/0=1e3", "a/1=null", "b={}", "c=12345678901234567890123"],
        ),
        (
            "[t]\nz = 0x1_F\nat = 1979-05-27 07:32:00Z\n[[t.s]]\nn = [+1]\n",
            &["t/z=0x1_F", "t/at=1979-05-27 07:32:00Z", "t/s/0/n/0=+1"],
        ),
        (
            "a: &a {x: 1, y: ~}\nb:\n  <<: *a\n  x: 2\n\"<<\":\n",
            &["a/x=1", "a/y=~", "b/x=2", "b/y=~", "<<="],
        ),
        ("a: 1\nb:\n  !!str <<: {x: 2}\n", &["a=1", "b/<</x=2"]),
        (
            r#"{"key":"L2E=","create_revision":2,"mod_revision":2}"#,
            &["/a="],
        ),
        ("key,value\na,\" 1,\"\"2\"\"\n\"\n", &["a= 1,\"2\"\n"]),
    ];
    for (text, pairs) in cases {
        assert_eq!(read(text).pairs(), pairs);
    }
}

#[test]
fn the_option_overrides_the_content_and_lines_override_the_name() {
    let text = br#"{"key":"a","value":"b"}"#;
    let pairs = |format| Outcome::of(&text[..], "keys.yaml", format, 9).pairs();
    assert_eq!(pairs(None), ["a=b"]);
    assert_eq!(pairs(Some(Format::Json)), ["key=a", "value=b"]);
    let as_json = |text: &[u8]| Outcome::of(text, "keys.json", None, 9);
    refuses(
        as_json(text),
        "line 1: this is a record, but also a document",
    );
    let two = [&text[..], br#"{"key":"c","value":"d"}"#].join(&b'\n');
    assert_eq!(as_json(&two).pairs(), ["a=b", "c=d"]);
    let array = Outcome::of(&br#"[{"key":"a","value":"b"}]"#[..], "keys.jsonl", None, 9);
    assert_eq!(array.pairs(), ["a=b"]);
    let flagged = br#"[{"key":"a","value":"test","flags":0}]"#;
    assert_eq!(
        Outcome::of(&flagged[..], "", Some(Format::Json), 9).pairs(),
        ["a=test"]
    );
    let named = Outcome::of(&b"a=1\n[b]\nc=2"[..], "Settings.TOML", None, 9);
    assert_eq!(named.pairs(), ["a=1", "b/c=2"]);
}

#[test]
fn a_ttl_has_several_spellings() {
    for text in [
        r#"{"key":"a","value":"","ttl":"30s"}"#,
        r#"{"key":"a","value":"","ttl":30}"#,
        r#"[{"key":"a","value":"","ttl_ms":"30000"}]"#,
        "key,value,TTL\na,,30s",
    ] {
        let lifetime = read(text).batches[0][0].lifetime;
        assert_eq!(lifetime, Lifetime::Ttl(Duration::from_secs(30)), "{text}");
    }
    let forever = read(r#"{"key":"a","value":"","ttl":-1}"#);
    assert_eq!(forever.batches[0][0].lifetime, Lifetime::Forever);
}

#[test]
fn an_unknown_field_is_left_out_only_on_request() {
    for (text, name) in [
        (
            r#"{"key":"a","value":"1","expires":1}"#,
            "field \"expires\"",
        ),
        (
            r#"[{"key":"a","value":"MQ==","flags":7}]"#,
            "field \"flags\"",
        ),
    ] {
        let loss = format!("cannot import the unknown {name}");
        refuses(read(text), &loss);

        let target = Target {
            skips_unfit: true,
            ..Target::default()
        };
        let skipped = Outcome::at(target, text.as_bytes(), &Options::default(), 9);
        assert_eq!(skipped.warnings, [loss]);
        assert_eq!(skipped.pairs(), ["a=1"]);
    }

    // These lose no part of a key.
    for text in [
        r#"{"key":"a","value":"1","note":null,"revision":"2"}"#,
        "key,value,owner\na,1,x\n",
    ] {
        assert_eq!(read(text).pairs(), ["a=1"]);
    }
}

#[test]
fn an_invalid_document_names_line_and_cause_and_yields_nothing() {
    let deep = format!("{}1{}", "[".repeat(100), "]".repeat(100));
    let mut aliases = "a0: &a0 [x, x]\n".to_owned();
    for level in 1..40 {
        aliases += &format!("a{level}: &a{level} [*a{0}, *a{0}]\n", level - 1);
    }
    for (text, message) in [
        ("A=1\nB='x\n", "line 2: the closing quote is missing"),
        (
            "key, value\na, \"x\"\n",
            "line 2: remove the space before the opening quote",
        ),
        (
            r#"{"key":"a","value":"test","flags":0}"#,
            "line 1: `flags` suggests Consul, but its base64 is not text",
        ),
        ("A='1\n2'\nB\n", "line 3: expected NAME=value"),
        (
            "key,value\r\n\r\na,1\r\nb,1,5\r\n",
            "line 4: the row is longer",
        ),
        ("key,value\na,\"1\nb,2\n", "line 2: the closing quote"),
        ("key\tvalue\na\t1\nb\t\"x\" y\n", "line 3: text follows"),
        ("key,value\na,\"x\" \"y\"\n", "line 2: text follows"),
        ("a: 1\na: 2\n", "line 2: the name \"a\" is also in line 1"),
        ("a: &a [*a]\n", "line 1: an alias contains itself"),
        ("[t]\na = [1]\nb = \n", "line 3: "),
        ("{\n\"a\": 1,\n\"b\" 2}", "line 3: expected `:`"),
        ("[\n{\n\"key\": \"a\"\n}]", "line 2: either `value`"),
        ("hello", "the format is unknown"),
        (&format!("{{\"a\":{deep}}}"), "more than 64 levels"),
        (&format!("a: {deep}"), "more than 64 levels"),
        (&format!("[t]\na = {deep}"), "line 2: "),
        (&aliases, "aliases add more than 16 MiB"),
    ] {
        let outcome = read(text);
        assert!(outcome.batches.is_empty(), "{text}");
        let found = outcome.ended.unwrap_err();
        assert!(found.contains(message), "{found}");
    }
}

#[test]
fn a_byte_order_mark_of_a_joined_file_becomes_no_part_of_a_key() {
    for (format, first, second) in [
        (Format::Env, "a=1", "b=2"),
        (Format::Yaml, "a: 1", "b: 2"),
        (Format::Csv, "key,value", "key,value\nb,2"),
        (
            Format::Jsonl,
            r#"{"key":"a","value":1}"#,
            r#"{"key":"b","value":2}"#,
        ),
    ] {
        let joined = read_as(format, &format!("{MARK}{first}\r\n{MARK}{second}\r\n"));
        refuses(joined, "line 2: a byte order mark");
    }
    assert_eq!(
        read("key,value\na,1\nkey,value\nb,2").pairs(),
        ["a=1", "b=2"]
    );
}

#[test]
fn records_without_the_optional_fields_of_their_tool_are_refused() {
    for text in [
        r#"[{"key":"a","value":"ZGIubG9jYWw="}]"#,
        r#"[{"key":"a","flags":0,"value":"MDA3"},{"key":"b","value":"bm8="}]"#,
        r#"[{"key":"L2E=","value":"/w=="}]"#,
    ] {
        refuses(read(text), "line 1: the values look like base64");
    }
    refuses(
        read(r#"{"kvs":[{"key":"YS9i","value":"MDA3"}]}"#),
        "may have the keys of etcd",
    );

    for text in [
        r#"[{"key":"city","value":"Bonn"}]"#,
        r#"[{"key":"a","value":"bm8="},{"key":"b","value":"true"}]"#,
    ] {
        assert_eq!(read(text).ended, Ok(()), "{text}");
    }
}

#[test]
fn no_key_of_etcd_loses_its_lease() {
    let dump = r#"{"kvs":[{"key":"YQ==","mod_revision":2,"lease":7},{"key":"Yg==","mod_revision":3,"lease":8}]}"#;
    let import = |leases: &[(i64, u64)], skips_unfit| {
        let leases = leases
            .iter()
            .map(|(id, seconds)| (*id, Duration::from_secs(*seconds)));
        let target = Target {
            leases: leases.collect::<leases::Leases>().into(),
            skips_unfit,
            ..Target::default()
        };
        Outcome::at(target, dump.as_bytes(), &Options::default(), 9)
    };

    refuses(import(&[], false), "\"a\": it has a lease");
    refuses(import(&[(7, 60)], false), "\"b\": it has a lease");
    assert_eq!(import(&[(7, 60)], true).pairs(), ["a="]);
    refuses(
        read(r#"{"key":"a","value":"1","lease":7}"#),
        "it has a lease",
    );

    // A lease that has expired takes its key along.
    let known = import(&[(7, 60), (8, 0)], false);
    assert_eq!(
        known.batches[0][0].lifetime,
        Lifetime::Ttl(Duration::from_secs(60))
    );
    assert_eq!(known.pairs(), ["a="]);
}

#[test]
fn a_part_of_etcd_is_refused() {
    let part = r#"{"header":{"cluster_id":1},"kvs":[{"key":"YQ=="}],"more":true,"count":2}"#;
    refuses(read(part), "etcd has more keys");
}

#[test]
fn a_prefix_comes_twice_only_on_request() {
    let import = |text: &str, is_literal| {
        let target = Target {
            prefix: "app/".into(),
            is_literal,
            ..Target::default()
        };
        Outcome::at(target, text.as_bytes(), &Options::default(), 9)
    };
    refuses(import("app: {a: 1}", false), "already begin with");
    assert_eq!(import("app: {a: 1}", true).pairs(), ["app/app/a=1"]);
    assert_eq!(
        import("app: {a: 1}\nb: 2", false).pairs(),
        ["app/app/a=1", "app/b=2"]
    );
}

#[test]
fn each_kind_of_warning_has_one_line() {
    let expected =
        "line 2 replaces the value of line 1 for key \"A\" (2 of this kind; --verbose lists them)";
    assert_eq!(read("A=1\nA=2\nA=3").warnings, [expected]);
}

#[test]
fn endless_input_is_an_error() {
    for (format, message) in [
        (None, "not text"),
        (Some(Format::Yaml), "larger than 64 MiB"),
        (Some(Format::Csv), "no header"),
    ] {
        let found = Outcome::of(io::repeat(0), "", format, 9).ended.unwrap_err();
        assert!(found.contains(message), "{found}");
    }
}

#[test]
fn json_and_tables_yield_keys_before_their_end() {
    for (start, entry) in [
        ("[", r#"{"key":"a","value":""},"#),
        ("{", r#""a":1,"#),
        (
            r#"{"header":{"cluster_id":1},"kvs":["#,
            r#"{"key":"YQ=="},"#,
        ),
        ("key,value\n", "a,1\n"),
    ] {
        let mut input = Cursor::new(format!("{start}{}", entry.repeat(1 << 18)));
        let ended = Sink::run(1, &mut |_| false, |sink| {
            stream(&mut input, &Options::default(), sink)
        });
        assert!(matches!(ended, Err(Failure::Silent(_))), "{start}");
        assert!(input.position() < 1 << 19, "{start}");
    }
}

fn read_as(format: Format, text: &str) -> Outcome {
    Outcome::of(text.as_bytes(), "", Some(format), 100)
}

/// Asserts that the error of an input contains a text.
#[track_caller]
fn refuses(outcome: Outcome, message: &str) {
    let found = outcome.ended.expect_err(message);
    assert!(found.contains(message), "{found}");
}
