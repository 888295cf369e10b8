//! The log of a release gives exactly the replies, events and records that it gave there. Otherwise, members
//! with different versions would diverge. See [`fuzzing::released`].
//!
//! A release has one or more logs, `bytes/apply*.txt`. Each starts with an empty state, and has a paragraph for
//! each entry:
//!
//! ```text
//! 12 {"now": ...}     the index and an [`Input`]; all other lines follow from these
//! entry BYTES         the log entry
//! reply JSON
//! event ...           also `message`, `purge`, `bookmark`, and `job` for a large change
//! put KEY VALUE       changes of records; `(00*90)` stands for a run of equal bytes
//! append KEY BYTES    the new value is the old one with these bytes
//! delete KEY
//! ```
//!
//! A very long line has only its start and its SHA-256, and so has a very long paragraph.

use std::{borrow::Cow, collections::BTreeSet, fs};

use fuzzing::released::{self, PREVIOUS, RELEASES};
use serde::Deserialize;
use sha2::{Digest, Sha256};

use super::*;
use crate::state_machine::layout::proposal::encode_rehearsed;

/// The longest line that a fixture has in full.
const MAX_LINE: usize = 10_000;

/// The most lines that a paragraph has in full.
const MAX_PARAGRAPH: usize = 200;

/// The date at which the cluster's clock is 0, unless an input has its own date.
const EPOCH: u64 = 1_700_000_000_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Input {
    now: u64,
    date: Option<u64>,
    tag: Option<Tag>,
    policy: Option<Policy>,
    /// See [`Policy::room`].
    room: Option<u64>,
    /// See [`Policy::scale`].
    scale: Option<u64>,
    author: Option<Author>,
    command: Option<Command>,
    upkeep: Option<Upkeep>,
    /// The index for which the leader rehearsed the entry.
    rehearsed: Option<u64>,
    /// The steps of each [`Step::Effects`] in the command. Their bytes would be unreadable.
    #[serde(default)]
    effects: Vec<Step>,
    /// Turns a put into a run of this many puts, whose keys end with their numbers.
    copies: Option<u32>,
}

impl Input {
    fn encode(mut self) -> Vec<u8> {
        let mut policy = self.policy.unwrap_or(Policy {
            create_namespaces: true,
            max_value_bytes: 10_000,
            room: None,
            scale: raftnoded_base::limits::Scale::SMALL,
        });
        policy.room = self.room;
        policy.scale = raftnoded_base::limits::Scale::new(self.scale.unwrap_or(1));
        if let (Some(copies), Some(Command::Put(put))) = (self.copies, &self.command) {
            let copy = |number: u32| Put {
                key: [&put.key, number.to_string().as_bytes()].concat().into(),
                ..put.clone()
            };
            self.command = Some(Command::Run(Run {
                steps: (0..copies).map(copy).map(Step::Put).collect(),
                ..Run::default()
            }));
        }
        if let Some(Command::Run(run)) = &mut self.command {
            for step in &mut run.steps {
                if let Step::Effects(effects) = step {
                    let encoded = |step| postcard::to_stdvec(step).unwrap();
                    effects.steps = self.effects.iter().flat_map(encoded).collect();
                }
            }
        }
        let mut entry = match &self.command {
            Some(command) => encode(command, self.tag, policy, self.author.unwrap_or_default()),
            None => self.upkeep.expect("a command or upkeep").encode(),
        };
        stamp(&mut entry, self.now, self.date.unwrap_or(EPOCH + self.now));
        match self.rehearsed {
            Some(index) => encode_rehearsed(&Proposal::decode(&entry).unwrap(), index),
            None => entry,
        }
    }
}

/// Replaces an input such as `{"now":9,"plan":7}` by the leader's decision on the large change with that revision. So
/// a fixture has the decision of its release, and a later leader may plan differently.
fn with_decision(engine: &dyn Engine, last: Option<Position>, input: &str) -> String {
    #[derive(Deserialize)]
    struct Request {
        now: u64,
        plan: u64,
    }
    let Ok(Request { now, plan }) = serde_json::from_str(input) else {
        return input.to_owned();
    };
    // A replay stores its position only at the end.
    let mut view = raftnoded_base::engine::Batch::new(engine);
    for (key, value) in Applier::new(engine).unwrap().finish(last).writes.iter() {
        view.put(key, value.unwrap().clone());
    }
    let all = crate::state_machine::large_changes(&view).unwrap();
    let found = all.iter().find(|it| it.revision == plan);
    let revert = found.and_then(LargeChange::unplanned).expect(input);
    let keys = raftnoded_base::limits::PIECE_KEYS;
    let decision = Box::new(match plan_revert(&view, revert, 0, EPOCH + now, keys) {
        Ok(plan) => plan.accept(true),
        Err(error) => Decision::Refuse(error.into()),
    });
    let revision = plan;
    let upkeep = serde_json::to_string(&Upkeep::Decide { revision, decision }).unwrap();
    format!(r#"{{"now":{now},"upkeep":{upkeep}}}"#)
}

/// Applies an entry, and returns the reply in the form that is kept for a retry.
fn apply(engine: &dyn Engine, index: u64, entry: &[u8]) -> (StoredReply, Applied) {
    let mut applier = Applier::new(engine).unwrap();
    let reply = applier.apply(index, Proposal::decode(entry).unwrap());
    let reply = reply.unwrap();
    let reply = refusal::to_stored(&reply).map_err(Clone::clone);
    (reply.map(Cow::into_owned), applier.finish(None))
}

fn hex(bytes: &[u8]) -> String {
    let runs = bytes.chunk_by(u8::eq).map(|run| match run.len() {
        ..16 => released::hex(run),
        length => format!("({:02x}*{length})", run[0]),
    });
    runs.collect()
}

fn change(key: &[u8], old: Option<&[u8]>, new: Option<&[u8]>) -> String {
    let Some(new) = new else {
        return format!("delete {}", hex(key));
    };
    // Each write extends a chunk of the history.
    match old.and_then(|old| new.strip_prefix(old)) {
        Some(rest @ [_, ..]) => format!("append {} {}", hex(key), hex(rest)),
        _ => format!("put {} {}", hex(key), hex(new))
            .trim_end()
            .to_owned(),
    }
}

fn shorten(line: String) -> String {
    if line.len() <= MAX_LINE {
        return line;
    }
    let start: String = line.chars().take(80).collect();
    format!("{start}... SHA-256 {}", hex(&Sha256::digest(line)))
}

/// Returns the names of the logs of a release.
fn logs(release: &str) -> Vec<String> {
    let files = fs::read_dir(released::path(release, "bytes")).unwrap();
    let names = files.map(|file| format!("bytes/{}", file.unwrap().file_name().display()));
    let logs: Vec<_> = names.filter(|it| it.starts_with("bytes/apply")).collect();
    assert!(!logs.is_empty(), "{release} has no log");
    logs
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
        .map(|(key, value)| change(&key, None, Some(&value)))
        .collect();
    let write = |lines: &mut Vec<String>, writes: Writes| {
        for (key, new) in writes.iter() {
            let old = engine.get(key).unwrap();
            lines.push(change(key, old.as_deref(), new.map(|new| &new[..])));
        }
        engine.write(writes).unwrap();
    };
    let mut recorded_entries = fixture
        .lines()
        .filter_map(|line| line.strip_prefix("entry "));
    let mut last = None;
    for (index, input) in inputs(fixture) {
        let input = &with_decision(engine, last, input);
        let mut entry = serde_json::from_str::<Input>(input).expect(input).encode();

        // A new entry names at least the base level. So take the version from the release.
        if let Some(recorded) = recorded_entries.next() {
            entry[0] = released::unhex(&recorded[..2])[0];
        }
        let (reply, applied) = apply(engine, index, &entry);
        lines.extend([
            String::new(),
            format!("{index} {input}"),
            format!("entry {}", hex(&entry)),
            format!("reply {}", serde_json::to_string(&reply).unwrap()),
        ]);
        let effects = lines.len();
        for event in applied.events.iter().chain(&applied.large_changes.events) {
            let read = event.read(true, false).unwrap();
            let (key, bytes) = (read.key.escape_ascii(), postcard::to_stdvec(&read).unwrap());
            lines.push(format!("event {}/{key} {}", event.namespace, hex(&bytes)));
        }
        for message in &applied.messages {
            lines.push(format!(
                "message {}",
                hex(&postcard::to_stdvec(message).unwrap())
            ));
        }
        for Purge { namespace, key } in &applied.purges {
            lines.push(format!("purge {namespace} {key:?}"));
        }
        for bookmark in &applied.bookmarks {
            let bytes = postcard::to_stdvec(bookmark).unwrap();
            lines.push(format!("bookmark {}", hex(&bytes)));
        }
        for (revision, ..) in &applied.large_changes.started {
            lines.push(format!("job {revision} starts"));
        }
        for revision in &applied.large_changes.completed {
            lines.push(format!("job {revision} ends"));
        }
        write(&mut lines, applied.writes);
        if lines.len() - effects > MAX_PARAGRAPH {
            let all = lines.split_off(effects);
            let hash = hex(&Sha256::digest(all.join("\n")));
            lines.push(format!("... {} lines, SHA-256 {hash}", all.len()));
        }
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
    lines.into_iter().map(shorten).collect()
}

#[test]
fn a_released_log_gives_the_same_bytes() {
    for release in RELEASES {
        for log in logs(release) {
            let mut fixture = released::read(release, &log);
            if released::recording().as_deref() == Some(*release) {
                fixture = replay(&Store::new(TestEngine::memory()), &fixture).join("\n") + "\n";
                fs::write(released::path(release, &log), &fixture).unwrap();
            }

            // The logs of one release are enough to compare the engines.
            let stores = match *release == PREVIOUS {
                true => Store::on_every_engine(),
                false => vec![Store::new(TestEngine::memory())],
            };
            for store in stores {
                let lines = replay(&store, &fixture);
                for (number, (line, recorded)) in (1..).zip(lines.iter().zip(fixture.lines())) {
                    assert_eq!(line, recorded, "{release}/{log}:{number}");
                }
                assert_eq!(lines.len(), fixture.lines().count(), "{release}/{log}");
            }
        }
    }
}

/// A new level may change any command, so the logs of a release also have the commands of the earlier ones.
#[test]
fn the_logs_of_the_previous_release_have_every_command() {
    let requests = released::read(PREVIOUS, "messages/data-request.txt");
    let writes = requests
        .lines()
        .filter_map(|line| line.strip_prefix(r#"{"Write""#));
    let words = writes.flat_map(|write| write.split('"'));
    let variants = BTreeSet::from_iter(words.filter(|word| word.starts_with(char::is_uppercase)));
    assert!(!variants.is_empty());

    let read = |log: String| released::read(PREVIOUS, &log);
    let text: String = logs(PREVIOUS).into_iter().map(read).collect();
    let used: BTreeSet<_> = inputs(&text)
        .flat_map(|(_, input)| input.split('"'))
        .collect();
    let missing = Vec::from_iter(variants.difference(&used));
    assert!(missing.is_empty(), "no entry has {missing:?}");
}
