//! Log entries and records of the state with mutated bytes.

use std::{collections::BTreeMap, time::Duration};

use common::{BloomFilter, HyperLogLog, protocol::Command, snapshot::SnapshotEncoder, types::*};
use fuzzing::Answer;
use raftnoded_base::engine::{Batch, Engine, Memory};

use super::{layout::record::scan, *};

const CLUSTER: u128 = 0xdead_beef;

const POLICY: Policy = Policy {
    create_namespaces: true,
    max_value_bytes: 100,
    room: None,
    scale: raftnoded_base::limits::Scale::SMALL,
};

fn target(name: &'static str) -> fuzzing::Target {
    fuzzing::Target::new(name, env!("CARGO_MANIFEST_DIR"))
}

fn put(namespace: &str, key: &'static str, lifetime: Lifetime) -> Command {
    Command::from(Put {
        lifetime,
        previous: true,
        ..Put::new(namespace, key, "12")
    })
}

fn filter() -> BloomFilter {
    BloomFilter {
        hash_key: (1, 2),
        ..BloomFilter::small()
    }
}

/// Returns log entries of each kind.
fn entries() -> Vec<Vec<u8>> {
    let space = || "default".to_owned();
    let ms = Duration::from_millis;
    let commands: [Command; 21] = [
        // The lease has the id 1, the session 2.
        GrantLease { ttl: ms(5000) }.into(),
        OpenSession { ttl: ms(60_000) }.into(),
        put("default", "leased", Lifetime::Lease(1)),
        put("default", "mortal", Lifetime::Ttl(ms(700))),
        put("other", "k", Lifetime::Default),
        Command::from(CreateNamespace {
            name: "bounded".to_owned(),
            settings: NamespaceSettings {
                max_keys: Some(3),
                max_bytes: Some(100),
                max_value_bytes: Some(20),
                default_ttl: Some(ms(900)),
            },
        }),
        put("bounded", "k", Lifetime::Default),
        Command::from(Increment {
            namespace: space(),
            key: "mortal".into(),
            by: 30,
            lifetime: Lifetime::Keep,
        }),
        Command::from(Txn {
            compare: vec![Comparison {
                namespace: space(),
                key: "k".into(),
                target: Target::Version(Operator::Less, 3),
            }],
            then: vec![
                Operation::Put(Put::new("default", "k", "x")),
                Operation::DeletePrefix(DeletePrefix {
                    namespace: "other".to_owned(),
                    prefix: "k".into(),
                }),
            ],
            otherwise: vec![Operation::Get(Get::new("default", "k"))],
        }),
        Command::from(Delete {
            condition: Some(Condition::Version(1)),
            previous: true,
            ..Delete::new("other", vec!["k".into(), "no".into()])
        }),
        Command::from(Touch {
            namespace: space(),
            key: "k".into(),
            lifetime: Lifetime::Ttl(ms(100)),
            when: TouchWhen::Later,
        }),
        Command::from(Run {
            all_or_none: true,
            compare: Vec::new(),
            steps: vec![
                Step::Get(Get::new("default", "k")),
                Step::Edit(Edit {
                    namespace: space(),
                    key: "hash".into(),
                    change: ValueChange::SetFields {
                        fields: vec![("a".into(), "1".into())],
                        only_new: false,
                    },
                }),
                Step::Edit(Edit {
                    namespace: space(),
                    key: "visitors".into(),
                    change: ValueChange::Merge(
                        ["a", "b"]
                            .into_iter()
                            .collect::<HyperLogLog>()
                            .to_bytes()
                            .into(),
                    ),
                }),
                Step::Rename(Rename {
                    namespace: space(),
                    from: "hash".into(),
                    to: "k".into(),
                    condition: Some(Condition::Present),
                }),
            ],
        }),
        Command::from(SetNamespace {
            name: "bounded".to_owned(),
            max_keys: Change::Clear,
            default_ttl: Change::Set(ms(50)),
            ..SetNamespace::default()
        }),
        KeepAliveLease { id: 1 }.into(),
        Command::from(DeleteNamespace {
            name: "other".to_owned(),
            only_if_empty: false,
        }),
        RevokeLease { id: 1 }.into(),
        ChangeAccess::from(SetGrants {
            to: Grantee::User("ada".to_owned()),
            grants: vec![Grant::Write("default".into()), Grant::Monitor],
            mode: GrantMode::Create,
        })
        .into(),
        ChangeAccess::from(CreateToken {
            hash: [7; 32],
            user: Some("ada".to_owned()),
            label: "laptop".to_owned(),
            ttl: Some(ms(900)),
        })
        .into(),
        ChangeAccess::Remove(Grantee::User("ada".to_owned())).into(),
        Command::from(LoadFilter {
            namespace: space(),
            key: "loaded".into(),
            filter: Box::new(filter()),
            blocks: Vec::new(),
            lifetime: Lifetime::Ttl(ms(100)),
            condition: Some(Condition::Absent),
        }),
        Command::from(AddItems {
            namespace: space(),
            key: "seen".into(),
            items: vec!["a".into(), "b".into()],
            filter: Box::new(filter()),
            condition: None,
        }),
    ];
    let mut entries: Vec<_> = commands
        .iter()
        .map(|it| encode(it, None, POLICY, Author::default()))
        .collect();
    entries.push(Upkeep::Expire { limit: 10 }.encode());
    entries.push(Upkeep::Reclaim { limit: 10 }.encode());
    for (time, entry) in (1000..).zip(&mut entries) {
        stamp(entry, time, 0);
    }
    entries
}

/// Returns a state after the first log entries.
fn filled(number: usize) -> Memory {
    let engine = Memory::new();
    let mut batch = Batch::new(&engine);
    initialize(&mut batch).expect("a new state");
    let writes = batch.into_writes();
    engine.write(writes).expect("written");
    let mut applier = Applier::new(&engine).expect("readable");
    for (index, entry) in (1..).zip(&entries()[..number]) {
        let proposal = Proposal::decode(entry).expect("ours");
        let _ = applier.apply(index, proposal).expect("a sound state");
    }
    let position = Position {
        term: 1,
        index: number as u64,
    };
    let writes = applier.finish(Some(position)).writes;
    engine.write(writes).expect("written");
    engine
}

#[test]
fn command() {
    let tag = Tag::Session {
        session: 2,
        seq: 1,
        first_unacked: 1,
    };
    let tagged = [Some(tag), Some(Tag::Once(7))].map(|tag| {
        encode(
            &put("default", "k", Lifetime::Default),
            tag,
            POLICY,
            Author::default(),
        )
    });
    let samples = entries().into_iter().chain(tagged);
    // Sessions, leases, three namespaces.
    let engine = filled(7);
    let read = move |bytes: &[u8]| -> Answer {
        let proposal = Proposal::decode(bytes).map_err(|error| error.to_string())?;
        // A sound state stays sound: also after a retry, and after some time.
        let mut applier = Applier::new(&engine).expect("readable");
        let mut words = String::new();
        for index in [100, 101] {
            let reply = applier
                .apply(index, proposal.clone())
                .expect("a sound state");
            words = format!("{words} {reply:?}");
        }
        let mut expire = Upkeep::Expire { limit: 100 }.encode();
        stamp(&mut expire, proposal.now, 0);
        let expire = Proposal::decode(&expire).expect("ours");
        let _ = applier.apply(102, expire).expect("a sound state");
        let writes = applier.finish(None).writes;
        let kind = match &proposal.action {
            Action::Write { command, .. } => format!("{command:?}"),
            Action::Upkeep(upkeep) => format!("{upkeep:?}"),
        };
        let kind = kind.split(['(', ' ']).next().unwrap_or_default();
        Ok(format!("{kind} {}{words}", writes.iter().count() > 0))
    };
    // One of them may delete a whole namespace.
    target("command").samples(samples).rounds(10_000).run(read);
}

/// A record in an input: lengths of key and value, key, value.
fn records(input: &[u8]) -> BTreeMap<&[u8], &[u8]> {
    let mut rest = input;
    let records = std::iter::from_fn(|| {
        let ([key, value], behind) = rest.split_first_chunk::<2>()?;
        let (key, behind) = behind.split_at_checked(usize::from(*key))?;
        let (value, behind) = behind.split_at_checked(usize::from(*value))?;
        rest = behind;
        Some((key, value))
    });
    records.collect()
}

/// The records of a state, those that stand in the header of a snapshot left out.
fn written(engine: &Memory) -> Vec<u8> {
    let mut input = Vec::new();
    for record in scan(engine, layout::keys::data(), false) {
        let (key, value) = record.expect("readable");
        let lengths = [key.len(), value.len()].map(|it| u8::try_from(it).expect("a short record"));
        input.extend(lengths);
        input.extend_from_slice(&key);
        input.extend_from_slice(&value);
    }
    input
}

/// Reads everything that clients can read, and returns the number of entries.
fn look_at(engine: &Memory) -> Result<usize, StoreError> {
    let mut seen = 0;
    for namespace in namespaces(engine)? {
        let namespace = describe(engine, &namespace.name)?.name;
        let all = List {
            namespace: namespace.clone(),
            ..List::default()
        };
        seen += list_typed(engine, &all, 1 << 20, 0)?.page.entries.len();
        let prefix = "k".into();
        count(engine, &Count { namespace, prefix })?;
    }
    for lease in leases(engine, Author::default(), None, 10, 0)?.leases {
        describe_lease(engine, Author::default(), lease.id, 10, 0)?;
    }
    for token in access_list(engine, 0)?.tokens {
        account(engine, token.id)?;
    }
    next_deadline(engine)?;
    next_end(engine)?;
    has_dropped(engine)?;
    hash(engine)?;
    Ok(seen)
}

#[test]
fn state() {
    let samples = [0, 7, 14, 18, 20].map(|number| written(&filled(number)));
    let read = |input: &[u8]| -> Answer {
        let header = Header {
            cluster_id: CLUSTER,
            layout: LAYOUT_VERSION,
            applied: Some(Position { term: 1, index: 40 }),
            membership: None,
        };
        let (mut encoder, mut stream) = SnapshotEncoder::new(&header).expect("a short header");
        for (key, value) in records(input) {
            stream.extend(encoder.push(key, value).expect("short").unwrap_or_default());
        }
        let ending = encoder.finish().expect("short");
        stream.extend(ending.block.unwrap_or_default());
        stream.extend(ending.trailer);

        let engine = Memory::new();
        restore(&stream[..], &engine, Some(CLUSTER)).map_err(|error| error.to_string())?;
        let before = hash(&engine).expect("readable");
        let mut writer = SnapshotWriter::new(engine.snapshot(), CLUSTER).expect("readable");
        let mut saved = Vec::new();
        while let Some(chunk) = writer.next_chunk().expect("readable") {
            saved.extend(chunk);
        }
        assert_eq!(saved, stream, "equal states give equal streams");
        let seen = look_at(&engine).map_err(|error| error.to_string())?;
        assert_eq!(hash(&engine).expect("readable"), before);
        Ok(format!("{seen} entries"))
    };
    target("state").samples(samples).rounds(5_000).run(read);
}
