//! Exports and the files of other programs, with mutated bytes.

use std::{collections::HashSet, time::Duration};

use common::types::{Entry, Lifetime};
use fuzzing::{Answer, Target};

use super::{
    Item,
    jsonl::{
        Writer,
        tests::{entry, items},
    },
    read::{Format, tests::Outcome},
};

/// The maximum number of keys in a batch.
const LIMIT: usize = 3;

/// An export, and lines from another source.
fn samples() -> [Vec<u8>; 2] {
    let entries = [
        entry(b"user/1", b"{\"uid\":1}", None),
        entry(b"user/\xff", b"\x80", Some(Duration::from_secs(59))),
        entry(b"user/2", b"", None),
        entry("\u{fc}\n".as_bytes(), b"x", None),
    ];
    let mut writer = Writer::new("default", b"user/", 1204, None).expect("into memory");
    for entry in &entries {
        writer.entry(entry, None).expect("into memory");
    }
    let export = writer.finish().expect("into memory");
    let others =
        b"{\"key\":\"a\",\"value\":\"1\",\"size\":\"1\"}\n\n{\"key\":\"a\",\"value_b64\":\"AQ==\"}";
    [export, others.to_vec()]
}

fn read(input: &[u8]) -> Answer {
    let outcome = Outcome::of(input, "", Some(Format::Jsonl), LIMIT);
    let (mut keys, mut last_line) = (0, 0);
    for batch in &outcome.batches {
        assert!(batch.len() <= LIMIT);
        let mut in_batch = HashSet::new();
        for item in batch {
            keys += 1;
            assert!(item.line > last_line, "lines are in order");
            last_line = item.line;
            assert!(in_batch.insert(&item.key), "a key comes twice in a batch");
            assert_is_exported(item);
        }
    }
    outcome.ended?;
    Ok(format!("{} batches of {keys} keys", outcome.batches.len()))
}

/// Asserts that an export of the key is read as the same key.
fn assert_is_exported(item: &Item) {
    let ttl = match item.lifetime {
        Lifetime::Ttl(ttl) => Some(ttl),
        _ => None,
    };
    let entry = Entry {
        key: item.key.clone(),
        value: item.value.clone(),
        ..entry(b"", b"", ttl)
    };
    let mut writer = Writer::new("default", b"", 1, None).expect("into memory");
    writer.entry(&entry, None).expect("into memory");
    let read = &items(&writer.finish().expect("into memory"))[0];
    assert_eq!((&read.key, &read.value), (&item.key, &item.value));
}

#[test]
fn export() {
    let target = Target::new("export", env!("CARGO_MANIFEST_DIR"));
    target.samples(samples()).rounds(3000).run(read);
}

/// A file of each format that people write.
const FILES: [(Format, &str); 12] = [
    (
        Format::Env,
        "# c\nexport A='O\\'B'\nB=\"x\\n\\$Y\" # c\nC='a'\\''b'\r\nA=1\n",
    ),
    (Format::Docker, "# c\n A=\"x\" \r\nB=\n"),
    (Format::Systemd, "; c\nA='x' \"y\\\"\"z\\\n 1\nB = 2\n"),
    (
        Format::Properties,
        "! c\na\\ b : \\u00fc\\ud83d\\ude00\\\n  x\n#---\nc\r",
    ),
    (Format::Ini, "; c\na=1\n[s] ; c\nb: x\n[DEFAULT]\nc = $a\n"),
    (Format::IniPython, "[s]\na = \"x\"\n\n  y ; z\nb: 1\n"),
    (
        Format::IniPhp,
        "[s]\na[] = \"x\\\"\" ; c\na[7] = 'y'\nb = ü;\n",
    ),
    (
        Format::Json,
        "// c\n{\"a\": {\"b\": [1, \"\\u00fc\", {},], /* c */},\r\n\"c\": null,}",
    ),
    (
        Format::Yaml,
        "a: &a {x: [1, ~]}\nb:\n  <<: *a\n  y: |\n    ü\n---\nc: !!binary aGk=\n",
    ),
    (
        Format::Toml,
        "a.b = 'ü'\n[t]\nc = [1.0, {d = 2}]\n[[t.s]]\n\"e\" = \"\"\"\nx\"\"\"\n",
    ),
    (
        Format::Csv,
        "Title\r\nkey;value;ttl;raftnode_csv_1\r\na;\"'=\"\"\n\";30s;\rb;;;\n",
    ),
    (Format::IniMysql, "[s]\nflag # c\na = \"x#\\\"\\s\" # c\n"),
];

fn read_file(input: &[u8], format: Option<Format>) -> Answer {
    let outcome = Outcome::of(input, "", format, LIMIT);
    let lines = input
        .iter()
        .filter(|byte| matches!(byte, b'\n' | b'\r'))
        .count() as u64
        + 1;
    let items = outcome.batches.concat();
    assert!(
        items.iter().all(|item| (1..=lines).contains(&item.line)),
        "a line is outside the input"
    );
    // Names in a message would make each result a new kind.
    outcome
        .ended
        .map_err(|error| error.split('"').next().unwrap_or_default().to_owned())?;
    Ok(format!("{} keys", items.len()))
}

/// The first byte of an input chooses its format.
#[test]
fn files() {
    let samples = (0..)
        .zip(FILES)
        .map(|(number, (_, text))| [&[number], text.as_bytes()].concat());
    let target = Target::new("files", env!("CARGO_MANIFEST_DIR"));
    target.samples(samples).rounds(3000).run(|input| {
        let (number, text) = input.split_first().ok_or("empty")?;
        read_file(text, Some(FILES[usize::from(*number) % FILES.len()].0))
    });
}

#[test]
fn detection() {
    let samples = [
        "a.b=1\nc=x\n",
        "[s]\na = 1\n",
        "a: 1\n",
        "key,value\na,1\n",
        "{\"a\": 1} // c",
    ];
    let target = Target::new("detection", env!("CARGO_MANIFEST_DIR"));
    let target = target.samples(samples.map(Vec::from)).rounds(1000);
    target.run(|input| read_file(input, None));
}
