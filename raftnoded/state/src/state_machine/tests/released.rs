//! The log of a release gives exactly the replies, events and records that it gave there. Otherwise, members
//! with different versions would diverge. See [`fuzzing::released`].
//!
//! The fixture has a paragraph for each log entry:
//!
//! ```text
//! 12 {"now": ...}     the index and an [`Input`]; all other lines follow from these
//! entry BYTES         the log entry
//! reply JSON
//! event ...
//! put KEY VALUE       changes of records; `(00*90)` stands for a run of equal bytes
//! delete KEY
//! ```

use std::collections::BTreeSet;

use fuzzing::released::{self, RELEASES};
use serde::Deserialize;
use sha2::{Digest, Sha256};

use super::*;

const FIXTURE: &str = "bytes/apply.txt";

/// The date at which the cluster's clock is 0.
const EPOCH: u64 = 1_700_000_000_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Input {
    now: u64,
    tag: Option<Tag>,
    policy: Option<Policy>,
    author: Option<Author>,
    command: Option<common::Command>,
    upkeep: Option<Upkeep>,
}

impl Input {
    fn encode(self) -> Vec<u8> {
        let policy = self.policy.unwrap_or(Policy {
            create_namespaces: true,
            max_value_bytes: 10_000,
            room: None,
        });
        let mut entry = match self.command {
            Some(command) => encode(
                &command.into(),
                self.tag,
                policy,
                self.author.unwrap_or_default(),
            ),
            None => self.upkeep.expect("a command or upkeep").encode(),
        };
        stamp(&mut entry, self.now, EPOCH + self.now);
        entry
    }
}

/// Applies an entry, and returns the reply as a client of the release sees it.
fn apply(
    engine: &dyn Engine,
    index: u64,
    entry: &[u8],
) -> (Result<common::Outcome, common::Rejection>, Applied) {
    let mut applier = Applier::new(engine).unwrap();
    let reply = applier
        .apply(index, Proposal::decode(entry).unwrap())
        .unwrap();
    let reply = refusal::to_stored(&reply).map_err(Clone::clone);
    let reply = reply.map(|outcome| outcome.into_owned().into_public().unwrap());
    (reply, applier.finish(None))
}

fn hex(bytes: &[u8]) -> String {
    let runs = bytes.chunk_by(u8::eq).map(|run| match run.len() {
        ..16 => released::hex(run),
        length => format!("({:02x}*{length})", run[0]),
    });
    runs.collect()
}

fn change(key: &[u8], value: Option<&Slice>) -> String {
    match value {
        Some(value) => format!("put {} {}", hex(key), hex(value))
            .trim_end()
            .to_owned(),
        None => format!("delete {}", hex(key)),
    }
}

fn inputs(fixture: &str) -> impl Iterator<Item = (u64, &str)> {
    fixture.lines().filter_map(|line| {
        let (index, input) = line.split_once(' ')?;
        Some((index.parse().ok()?, input))
    })
}

/// Applies the inputs of a fixture to a new store, and returns the lines that the fixture must have.
fn replay(store: &Store, fixture: &str) -> Vec<String> {
    let engine = &**store.engine();
    let all = engine.scan(
        std::ops::Bound::Unbounded,
        std::ops::Bound::Unbounded,
        false,
    );
    let mut lines: Vec<_> = all
        .map(Result::unwrap)
        .map(|(key, value)| change(&key, Some(&value)))
        .collect();
    let write = |lines: &mut Vec<String>, writes: Writes| {
        lines.extend(writes.iter().map(|(key, value)| change(key, value)));
        engine.write(writes).unwrap();
    };
    let mut last = None;
    for (index, input) in inputs(fixture) {
        let entry = serde_json::from_str::<Input>(input).expect(input).encode();
        let (reply, applied) = apply(engine, index, &entry);
        lines.extend([
            String::new(),
            format!("{index} {input}"),
            format!("entry {}", hex(&entry)),
            format!("reply {}", serde_json::to_string(&reply).unwrap()),
        ]);
        for event in &applied.events {
            let read = event.read(true, false).unwrap();
            let (key, bytes) = (read.key.escape_ascii(), postcard::to_stdvec(&read).unwrap());
            lines.push(format!("event {}/{key} {}", event.namespace, hex(&bytes)));
        }
        write(&mut lines, applied.writes);
        last = Some(Position { term: 7, index });
    }
    lines.push(String::new());
    let mut applier = Applier::new(engine).unwrap();
    applier.set_membership(b"members");
    write(&mut lines, applier.finish(last).writes);
    lines.push(format!(
        "snapshot SHA-256 {}",
        hex(&Sha256::digest(store.save()))
    ));
    lines
}

#[test]
fn a_released_log_gives_the_same_bytes_on_every_engine() {
    // A new release starts with the inputs of the first one.
    released::record(FIXTURE, || {
        let store = Store::new(TestEngine::memory());
        replay(&store, &released::read(RELEASES[0], FIXTURE)).join("\n") + "\n"
    });
    for release in RELEASES {
        let fixture = released::read(release, FIXTURE);
        for store in Store::on_every_engine() {
            let lines = replay(&store, &fixture);
            for (number, (line, recorded)) in (1..).zip(lines.iter().zip(fixture.lines())) {
                assert_eq!(line, recorded, "{release}/{FIXTURE}:{number}");
            }
            assert_eq!(lines.len(), fixture.lines().count());
        }
    }
}

#[test]
fn the_released_log_has_every_command() {
    let fixture = released::read(RELEASES[0], FIXTURE);
    let used: BTreeSet<_> = inputs(&fixture)
        .flat_map(|(_, input)| input.split('"'))
        .collect();
    let requests = released::read(RELEASES[0], "bytes/data-request.txt");
    let writes: Vec<_> = requests
        .lines()
        .filter_map(|line| line.strip_prefix(r#"{"Write""#))
        .collect();
    assert!(!writes.is_empty());
    for word in writes.iter().flat_map(|write| write.split('"')) {
        let is_variant = word.starts_with(char::is_uppercase);
        assert!(!is_variant || used.contains(word), "no entry has {word}");
    }
}
