//! Random commands over a few names, keys, values and times, so that they meet.

use proptest::{collection::vec, option, prelude::*, sample::select};

use super::super::*;

pub(in crate::state_machine::tests) const NAMES: [&str; 3] = ["default", "a", "b"];

/// A log entry whose leases and sessions are positions among those that exist when it is applied.
#[derive(Debug, Clone)]
pub(super) struct Draft {
    pub work: Work,
    pub tag: Option<DraftTag>,
    pub create_namespaces: bool,
    /// The user, and whether it is an admin.
    pub author: (u64, bool),
    /// Whether the rights of the author were checked at an earlier access revision.
    pub outdated: bool,
    /// Milliseconds since the entry before; negative for a leader whose clock is behind.
    pub passes: i64,
    /// Repeats an earlier command with a tag instead, if there is one.
    pub again: Option<prop::sample::Index>,
}

#[derive(Debug, Clone)]
pub(super) enum DraftTag {
    Session {
        session: u64,
        /// The number, counted from the lowest of the window; `u64::MAX` for one below.
        ahead: u64,
        /// How many numbers the client acknowledges.
        acknowledged: u64,
    },
    Once(u128),
}

#[derive(Debug, Clone)]
pub(super) enum Move {
    /// Applies log entries in one batch.
    Apply(Vec<Draft>),
    /// Restores a snapshot into new engines.
    Migrate,
    /// Takes a snapshot.
    Save,
    /// Restores the last snapshot.
    Restore,
    Reopen,
    /// Compares a listing, page by page.
    List(List, usize),
}

pub(super) fn key() -> impl Strategy<Value = Bytes> + Clone {
    vec(select(vec![0u8, 0x61, 0xff]), 0..3).prop_map(Bytes::from)
}

pub(super) fn name() -> impl Strategy<Value = String> + Clone {
    prop_oneof![
        2 => Just("default".to_owned()),
        3 => select(&NAMES[..]).prop_map(str::to_owned),
    ]
}

fn value() -> impl Strategy<Value = Bytes> + Clone {
    const FEW: [&str; 7] = [
        "",
        "1",
        "-5",
        "9223372036854775807",
        "v",
        "word",
        r#"{"a":"7"}"#,
    ];
    prop_oneof![
        5 => select(&FEW[..]).prop_map(Bytes::from),
        1 => Just(Bytes::from(vec![b'x'; 300])),
    ]
}

fn lifetime() -> impl Strategy<Value = Lifetime> + Clone {
    prop_oneof![
        3 => Just(Lifetime::Default),
        1 => Just(Lifetime::Keep),
        1 => Just(Lifetime::Forever),
        3 => (0..60u64).prop_map(|ttl| Lifetime::Ttl(ms(ttl))),
        2 => (0..60u64).prop_map(|ttl| Lifetime::Initial(ms(ttl))),
        3 => (0..3u64).prop_map(Lifetime::Lease),
    ]
}

fn condition() -> impl Strategy<Value = Option<Condition>> + Clone {
    prop_oneof![
        4 => Just(None),
        1 => Just(Some(Condition::Absent)),
        1 => Just(Some(Condition::Present)),
        1 => (0..4u64).prop_map(|version| Some(Condition::Version(version))),
        1 => (0..40u64).prop_map(|revision| Some(Condition::Revision(revision))),
    ]
}

fn put() -> BoxedStrategy<Put> {
    (
        name(),
        key(),
        value(),
        condition(),
        lifetime(),
        any::<bool>(),
    )
        .prop_map(
            |(namespace, key, value, condition, lifetime, previous)| Put {
                namespace,
                key,
                value,
                condition,
                lifetime,
                previous,
            },
        )
        .boxed()
}

fn delete() -> BoxedStrategy<Delete> {
    (name(), vec(key(), 0..4), condition(), any::<bool>())
        .prop_map(|(namespace, keys, condition, previous)| Delete {
            namespace,
            keys,
            condition,
            previous,
        })
        .boxed()
}

fn delete_prefix() -> impl Strategy<Value = DeletePrefix> {
    (name(), key()).prop_map(|(namespace, prefix)| DeletePrefix { namespace, prefix })
}

fn comparison() -> BoxedStrategy<Comparison> {
    let operator = select(vec![
        Operator::Equal,
        Operator::NotEqual,
        Operator::Less,
        Operator::LessOrEqual,
        Operator::Greater,
        Operator::GreaterOrEqual,
    ]);
    let target =
        (operator, value(), 0..40u64, 0..6u8).prop_map(|(operator, value, number, target)| {
            match target {
                0 => Target::Exists(true),
                1 => Target::Exists(false),
                2 => Target::Value(operator, value),
                3 => Target::Version(operator, number % 4),
                4 => Target::CreateRevision(operator, number),
                _ => Target::Revision(operator, number),
            }
        });
    (name(), key(), target)
        .prop_map(|(namespace, key, target)| Comparison {
            namespace,
            key,
            target,
        })
        .boxed()
}

fn operation() -> BoxedStrategy<Operation> {
    prop_oneof![
        5 => put().prop_map(Operation::Put),
        2 => (name(), key()).prop_map(|(name, key)| Operation::Get(Get::new(name, key))),
        2 => delete().prop_map(Operation::Delete),
        1 => delete_prefix().prop_map(Operation::DeletePrefix),
    ]
    .boxed()
}

fn settings() -> impl Strategy<Value = NamespaceSettings> {
    let maybe = |range| option::weighted(0.3, range);
    (
        maybe(0..5u64),
        maybe(0..40u64),
        maybe(0..20u64),
        maybe(0..60u64),
    )
        .prop_map(
            |(max_keys, max_bytes, max_value_bytes, default_ttl)| NamespaceSettings {
                max_keys,
                max_bytes,
                max_value_bytes,
                default_ttl: default_ttl.map(ms),
            },
        )
}

fn change(limit: u64) -> impl Strategy<Value = Change<u64>> {
    prop_oneof![
        Just(Change::Keep),
        Just(Change::Clear),
        (0..limit).prop_map(Change::Set),
    ]
}

fn touch() -> BoxedStrategy<Touch> {
    let when = select(vec![
        TouchWhen::Always,
        TouchWhen::Forever,
        TouchWhen::Expires,
        TouchWhen::Later,
        TouchWhen::Earlier,
    ]);
    (name(), key(), lifetime(), when)
        .prop_map(|(namespace, key, lifetime, when)| Touch {
            namespace,
            key,
            lifetime,
            when,
        })
        .boxed()
}

fn increment() -> BoxedStrategy<Increment> {
    (name(), key(), -3..4i64, lifetime())
        .prop_map(|(namespace, key, by, lifetime)| Increment {
            namespace,
            key,
            by,
            lifetime,
        })
        .boxed()
}

/// A HyperLogLog, or a value that is none.
fn sketch() -> impl Strategy<Value = Bytes> + Clone {
    let elements = vec(any::<u8>(), 0..4).prop_map(|elements| {
        let sketch: HyperLogLog = elements.iter().map(|element| [*element]).collect();
        sketch.to_bytes().into()
    });
    prop_oneof![9 => elements, 1 => value()]
}

fn edit() -> BoxedStrategy<Edit> {
    let fields = vec((key(), value()), 0..3);
    let change = prop_oneof![
        value().prop_map(ValueChange::Append),
        (prop_oneof![0..5u64, 390..410u64, Just(u64::MAX)], value())
            .prop_map(|(offset, bytes)| ValueChange::Overwrite { offset, bytes }),
        (fields, any::<bool>())
            .prop_map(|(fields, only_new)| ValueChange::SetFields { fields, only_new }),
        vec(key(), 0..3).prop_map(ValueChange::RemoveFields),
        (key(), -3..4i64).prop_map(|(field, by)| ValueChange::IncrementField { field, by }),
        sketch().prop_map(ValueChange::Merge),
        vec(key(), 0..3).prop_map(ValueChange::MergeKeys),
    ];
    (name(), key(), change)
        .prop_map(|(namespace, key, change)| Edit {
            namespace,
            key,
            change,
        })
        .boxed()
}

fn rename() -> BoxedStrategy<Rename> {
    (name(), key(), key(), condition())
        .prop_map(|(namespace, from, to, condition)| Rename {
            namespace,
            from,
            to,
            condition,
        })
        .boxed()
}

fn step() -> BoxedStrategy<Step> {
    prop_oneof![
        3 => put().prop_map(Step::Put),
        2 => (name(), key()).prop_map(|(name, key)| Step::Get(Get::new(name, key))),
        1 => delete().prop_map(Step::Delete),
        1 => touch().prop_map(Step::Touch),
        1 => increment().prop_map(Step::Increment),
        2 => edit().prop_map(Step::Edit),
        1 => rename().prop_map(Step::Rename),
    ]
    .boxed()
}

/// Commands that change entries.
fn write() -> BoxedStrategy<Command> {
    prop_oneof![
        8 => put().prop_map(Command::Put),
        3 => delete().prop_map(Command::Delete),
        1 => delete_prefix().prop_map(Command::DeletePrefix),
        2 => touch().prop_map(Command::Touch),
        2 => increment().prop_map(Command::Increment),
        3 => edit().prop_map(Command::Edit),
        1 => rename().prop_map(Command::Rename),
        4 => (vec(comparison(), 0..2), vec(step(), 0..6), any::<bool>()).prop_map(
            |(compare, steps, all_or_none)| Command::Run(Run { compare, steps, all_or_none }),
        ),
        4 => (vec(comparison(), 0..3), vec(operation(), 0..5), vec(operation(), 0..4)).prop_map(
            |(compare, then, otherwise)| Command::Txn(Txn { compare, then, otherwise }),
        ),
    ]
    .boxed()
}

/// Commands for namespaces, leases and sessions.
fn manage() -> BoxedStrategy<Command> {
    prop_oneof![
        2 => (name(), settings()).prop_map(|(name, settings)| {
            Command::CreateNamespace(CreateNamespace { name, settings })
        }),
        2 => (name(), change(5), change(40), change(20), change(60)).prop_map(
            |(name, max_keys, max_bytes, max_value_bytes, default_ttl)| {
                Command::SetNamespace(SetNamespace {
                    name,
                    max_keys,
                    max_bytes,
                    max_value_bytes,
                    default_ttl: match default_ttl {
                        Change::Keep => Change::Keep,
                        Change::Clear => Change::Clear,
                        Change::Set(ttl) => Change::Set(ms(ttl)),
                    },
                })
            },
        ),
        2 => (name(), any::<bool>()).prop_map(|(name, only_if_empty)| {
            Command::DeleteNamespace(DeleteNamespace { name, only_if_empty })
        }),
        6 => (10..200u64).prop_map(|ttl| GrantLease { ttl: ms(ttl) }.into()),
        2 => (0..3u64).prop_map(|id| KeepAliveLease { id }.into()),
        2 => (0..3u64).prop_map(|id| RevokeLease { id }.into()),
        3 => (20..200u64).prop_map(|ttl| OpenSession { ttl: ms(ttl) }.into()),
        4 => change_access().prop_map(Command::ChangeAccess),
    ]
    .boxed()
}

fn change_access() -> BoxedStrategy<ChangeAccess> {
    let name = || select(vec!["u", "v"]).prop_map(str::to_owned);
    let grantee = || {
        prop_oneof![
            name().prop_map(Grantee::User),
            name().prop_map(Grantee::Role)
        ]
    };
    let grant = select(vec!["read:a", "write:a/b", "admin", "role:u", "role:v"]);
    let grants = vec(grant.prop_map(|grant| grant.parse().unwrap()), 0..4);
    let mode = select(vec![GrantMode::Create, GrantMode::Replace, GrantMode::Add]);
    let hash = || (0..3u8).prop_map(|token| [token; 32]);
    prop_oneof![
        4 => (grantee(), grants, mode)
            .prop_map(|(to, grants, mode)| SetGrants { to, grants, mode }.into()),
        1 => grantee().prop_map(ChangeAccess::Remove),
        3 => (hash(), option::of(name()), option::of(20..200u64)).prop_map(|(hash, user, ttl)| {
            let (label, ttl) = (String::new(), ttl.map(ms));
            CreateToken { hash, user, label, ttl }.into()
        }),
        1 => hash().prop_map(|hash| ChangeAccess::RemoveToken(TokenId::from(&hash))),
    ]
    .boxed()
}

pub(in crate::state_machine::tests) fn any_command() -> impl Strategy<Value = Command> {
    prop_oneof![5 => write(), 1 => manage()]
}

fn draft() -> BoxedStrategy<Draft> {
    let work = prop_oneof![
        15 => any_command().prop_map(Work::Command),
        1 => (0..6u32).prop_map(reclaim),
        2 => (0..6u32).prop_map(expire),
    ];
    let ahead = prop_oneof![8 => 0..4u64, 1 => 62..67u64, 1 => Just(u64::MAX)];
    let session =
        (0..3u64, ahead, 0..3u64).prop_map(|(session, ahead, acknowledged)| DraftTag::Session {
            session,
            ahead,
            acknowledged,
        });
    let tag = prop_oneof![2 => session, 1 => (0..50u128).prop_map(DraftTag::Once)];
    // Replies to single commands expire after minutes.
    let passes = prop_oneof![
        40 => 0..3i64,
        20 => 3..40i64,
        10 => -50..0i64,
        1 => 200_000..400_000i64,
    ];
    let again = option::weighted(0.15, any::<prop::sample::Index>());
    let author = (select(vec![0, 0, 5, 6]), option::weighted(0.1, Just(())));
    let author = (author, option::weighted(0.1, Just(())));
    (work, option::of(tag), any::<bool>(), author, passes, again)
        .prop_map(
            |(work, tag, create_namespaces, author, passes, again)| Draft {
                work,
                tag,
                create_namespaces,
                author: (author.0.0, author.0.1.is_some()),
                outdated: author.1.is_some(),
                passes,
                again,
            },
        )
        .boxed()
}

pub(super) fn any_move() -> impl Strategy<Value = Move> {
    let list = (
        name(),
        key(),
        option::of(key()),
        option::of(key()),
        any::<bool>(),
        1..4u32,
    )
        .prop_map(|(namespace, prefix, start, end, reverse, limit)| List {
            namespace,
            prefix,
            start,
            end,
            reverse,
            limit,
            ..List::default()
        });
    prop_oneof![
        16 => vec(draft(), 1..8).prop_map(Move::Apply),
        1 => Just(Move::Migrate),
        1 => Just(Move::Save),
        1 => Just(Move::Restore),
        1 => Just(Move::Reopen),
        4 => (list, select(vec![0usize, 8, 1000])).prop_map(|(list, bytes)| Move::List(list, bytes)),
    ]
}
