//! Exports and similar lines with mutated bytes.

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
    let mut writer = Writer::new("default", b"user/", 1204).expect("into memory");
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
    let mut writer = Writer::new("default", b"", 1).expect("into memory");
    writer.entry(&entry, None).expect("into memory");
    let read = &items(&writer.finish().expect("into memory"))[0];
    assert_eq!((&read.key, &read.value), (&item.key, &item.value));
}

#[test]
fn export() {
    let target = Target::new("export", env!("CARGO_MANIFEST_DIR"));
    target.samples(samples()).run(read);
}
