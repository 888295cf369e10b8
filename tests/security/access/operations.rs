//! The table of operations and rights, as section 5 of the design has it, and connections that run it.

use std::{io, time::Duration};

use common::{
    Error,
    protocol::{
        self, AddFloat, Aggregate, Combination, ControlClient, Diff, End, FindJob, HasLargeHashes,
        HistoryQuery, JobOutcome, ListChanges, ListTopics, Lookup, Message, Mutation, OnCollection,
        PreviewDelete, PurgeHistory, Query, ReadSteps, Revert, Reverted, Script, Scrub, SetHistory,
        SetLargeHashes, SetOperator, TopicKind, Undo,
    },
    token::Token,
    transport::{
        Connection, Credentials, Hello, HelloReply, MAX_REPLY_BYTES, Service, Socket, connect,
        reframe,
    },
    types::*,
};
use futures::future::BoxFuture;
use tarpc::client::Config;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::harness::cluster::{Direct, greet_as, rpc_result, within};

const TIMEOUT: Duration = Duration::from_secs(10);

const TTL: Duration = Duration::from_secs(60);

/// The grants to try. The user `reader` has only a role.
pub(super) const GRANTS: [&str; 14] = [
    "read:own",
    "read:own/k-",
    "read:*",
    "write:own",
    "write:own/k-",
    "write:o*",
    "manage:own",
    "manage:*",
    "script",
    "monitor",
    "operate",
    "backup",
    "admin",
    "role:reader",
];

/// A key in a namespace.
#[derive(Debug)]
pub(super) struct Place {
    namespace: &'static str,
    key: &'static str,
}

/// In the own namespace: a key, a key at the edge of the prefix, the prefix itself, and another key. Then a
/// foreign and a missing namespace.
pub(super) const PLACES: [Place; 6] = [
    Place {
        namespace: "own",
        key: "k-1",
    },
    Place {
        namespace: "own",
        key: "k-",
    },
    Place {
        namespace: "own",
        key: "k",
    },
    Place {
        namespace: "own",
        key: "l",
    },
    Place {
        namespace: "other",
        key: "k-1",
    },
    Place {
        namespace: "missing",
        key: "k-1",
    },
];

/// For requests without a key.
pub(super) const EVERYWHERE: Place = Place {
    namespace: "",
    key: "",
};

/// What an operation needs.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Need {
    Nothing,
    /// For the key, or for all keys that start with it.
    Read,
    Write,
    /// To write the key, and to read the key z of the same namespace.
    Merge,
    /// For the whole namespace.
    ReadAll,
    WriteAll,
    Manage,
    /// To manage or to read the whole namespace.
    Describe,
    WriteAnything,
    Script,
    Monitor,
    Operate,
    Backup,
    Admin,
}

impl Need {
    /// Returns whether a grant is enough.
    pub(super) fn is_met_by(self, grant: &str, place: &Place) -> bool {
        let Place { namespace, key } = place;
        let (is_own, is_inside) = (*namespace == "own", key.starts_with("k-"));
        let starts_with_o = namespace.starts_with('o');
        match self {
            _ if grant == "admin" => true,
            Self::Nothing => true,
            Self::Read => match grant {
                "read:own" | "write:own" | "role:reader" => is_own,
                "read:own/k-" | "write:own/k-" => is_own && is_inside,
                "write:o*" => starts_with_o,
                "read:*" => true,
                _ => false,
            },
            Self::Write => match grant {
                "write:own" => is_own,
                "write:own/k-" => is_own && is_inside,
                "write:o*" => starts_with_o,
                _ => false,
            },
            Self::Merge => {
                let key = &Place {
                    namespace,
                    key: "z",
                };
                Self::Write.is_met_by(grant, place) && Self::Read.is_met_by(grant, key)
            }
            Self::ReadAll => match grant {
                "read:own" | "write:own" | "role:reader" => is_own,
                "write:o*" => starts_with_o,
                "read:*" => true,
                _ => false,
            },
            Self::WriteAll => match grant {
                "write:own" => is_own,
                "write:o*" => starts_with_o,
                _ => false,
            },
            Self::Manage => grant == "manage:*" || (grant == "manage:own" && is_own),
            Self::Describe => {
                Self::Manage.is_met_by(grant, place) || Self::ReadAll.is_met_by(grant, place)
            }
            Self::WriteAnything => grant.starts_with("write:"),
            Self::Script => grant == "script",
            Self::Monitor => ["monitor", "operate", "backup"].contains(&grant),
            Self::Operate => grant == "operate",
            Self::Backup => grant == "backup",
            Self::Admin => false,
        }
    }
}

type Rpc = fn(String, &'static str) -> Request;

pub(super) enum Request {
    Write(protocol::Command),
    Read(Query),
    History(HistoryQuery),
    Watch(WatchRequest),
}

/// An operation on keys or a namespace.
pub(super) struct Row {
    pub(super) name: &'static str,
    pub(super) need: Need,
    rpc: Rpc,
    /// Method, path and body. N stands for the namespace, K for the key.
    http: Option<(&'static str, &'static str, &'static str)>,
    /// N and K are replaced, too.
    redis: Option<&'static str>,
}

fn write(command: impl Into<protocol::Command>) -> Request {
    Request::Write(command.into())
}

fn read(query: impl Into<Query>) -> Request {
    Request::Read(query.into())
}

fn past(query: impl Into<Query>) -> Request {
    Request::History(HistoryQuery::At(Moment::Revision(1), query.into()))
}

fn history(namespace: String, target: WatchTarget) -> Request {
    Request::History(HistoryQuery::Changes(ListChanges {
        namespace,
        target: target.into(),
        revision: None,
        only_deleted: false,
        with_values: true,
        limit: 1,
        page: None,
    }))
}

fn undo(namespace: String, target: WatchTarget) -> Undo {
    Undo {
        namespace,
        target: target.into(),
        revision: None,
    }
}

fn undo_to(namespace: String, prefix: &'static str) -> Revert {
    Revert {
        changes: Reverted::After(Moment::Revision(1)),
        ..undo(namespace, WatchTarget::Prefix(prefix.into())).into()
    }
}

fn diff(namespace: String, target: WatchTarget) -> Request {
    Request::History(HistoryQuery::Diff(Diff {
        namespace,
        target: target.into(),
        from: Moment::Revision(1),
        to: None,
        with_values: true,
        limit: 1,
        page: None,
    }))
}

fn preview(delete: PreviewDelete) -> Request {
    Request::History(HistoryQuery::PreviewDelete(delete))
}

fn exists(namespace: String, key: &'static str) -> Comparison {
    Comparison {
        namespace,
        key: key.into(),
        target: Target::Exists(true),
    }
}

fn move_key(namespace: String, from: impl Into<String>, to: impl Into<String>) -> Request {
    let from = KeyName::new(&namespace, from.into());
    let to = KeyName::new(&namespace, to.into());
    step(protocol::Step::Move(Box::new(protocol::MoveKey {
        from,
        to,
    })))
}

fn reread(namespace: String, key: &'static str) -> Request {
    step(protocol::Step::Reread(Box::new(protocol::Reread {
        lookup: on(namespace, key, CollectionKind::List, Lookup::Length),
        seed: 0,
        known: Vec::new(),
    })))
}

fn step(step: protocol::Step) -> Request {
    write(protocol::Command::Run(protocol::Run {
        steps: vec![step],
        ..protocol::Run::default()
    }))
}

fn on<T>(
    namespace: String,
    key: &'static str,
    kind: CollectionKind,
    operation: T,
) -> Box<OnCollection<T>> {
    Box::new(OnCollection {
        namespace,
        key: key.into(),
        kind,
        operation,
    })
}

fn look_up(namespace: String, key: &'static str, kind: CollectionKind, lookup: Lookup) -> Request {
    let step = protocol::Step::Lookup(on(namespace, key, kind, lookup));
    read(Query::Steps(ReadSteps(vec![step])))
}

fn mutate(
    namespace: String,
    key: &'static str,
    kind: CollectionKind,
    mutation: Mutation,
) -> Request {
    step(protocol::Step::Mutate(on(namespace, key, kind, mutation)))
}

fn union(others: &[&'static str]) -> Combination {
    Combination {
        operator: SetOperator::Union,
        others: others.iter().map(|&key| key.into()).collect(),
        weights: Vec::new(),
        aggregate: Aggregate::Sum,
    }
}

/// Those that delete a namespace come last.
#[rustfmt::skip]
pub(super) fn data() -> impl Iterator<Item = Row> {
    use Need::{Describe, Manage, Merge, Read, ReadAll, Write, WriteAll};
    use CollectionKind::{List as Values, Set, Stream};
    use End::Front;
    use WatchTarget::{Key, Prefix};
    use protocol::Command;
    let row = |name, need, rpc, http, redis| Row { name, need, rpc, http, redis };
    let txn = r#"{"namespace": "N", "then": [{"put": {"key": "K", "value": "1"}}]}"#;
    [
        row("get", Read, |n, k| read(Get::new(n, k)),
            Some(("GET", "/v1/kv/N/K", "")), Some("GET K")),
        row("get many", Read, |n, k| read(GetMany { keys: vec![Get::new(n, k)] }),
            None, Some("MGET K K")),
        row("list", Read, |n, k| read(List { namespace: n, prefix: k.into(), ..List::default() }),
            Some(("GET", "/v1/kv/N?prefix=K", "")), Some("SCAN 0 MATCH K*")),
        row("list with types", Read, |n, k| read(Query::ListTyped(protocol::TypedList(List { namespace: n, prefix: k.into(), ..List::default() }))),
            None, Some("SCAN 0 MATCH K* TYPE string")),
        row("list with elements", Read, |n, k| read(Query::ListWhole(protocol::WholeList(List { namespace: n, prefix: k.into(), ..List::default() }))),
            None, None),
        row("get a type", Read, |n, k| read(Query::Steps(ReadSteps(vec![protocol::Step::GetType(Get::new(n, k))]))),
            None, Some("TYPE K")),
        row("browse", Read, |n, k| read(Query::Browse(protocol::Browse { namespace: n, prefix: k.into(), window: protocol::Window::First, folds: true })),
            None, None),
        row("find the holder of a lock", Read, |n, k| read(List { namespace: n, prefix: format!("{k}/").into(), ..List::default() }),
            Some(("GET", "/v1/locks/N/K", "")), None),
        row("list a range", ReadAll, |n, k| read(List { namespace: n, start: Some(k.into()), ..List::default() }),
            Some(("GET", "/v1/kv/N", "")), Some("KEYS *")),
        row("count", Read, |n, k| read(Count { namespace: n, prefix: k.into() }),
            Some(("GET", "/v1/kv/N?prefix=K&count", "")), None),
        row("find the holder of a lock", Read, |namespace, k| read(protocol::FirstPlace { namespace, prefix: k.into() }), None, None),
        row("count all", ReadAll, |n, _| read(Count { namespace: n, ..Count::default() }), None, Some("DBSIZE")),
        row("watch", Read, |n, k| Request::Watch(changes(n, k)),
            Some(("GET", "/v1/watch/N?key=K&wait=1ms", "")), None),
        row("compare", Read, |n, k| write(Txn { compare: vec![exists(n, k)], ..Txn::default() }),
            None, Some("WATCH K")),
        row("put", Write, |n, k| write(Put::new(n, k, "1")),
            Some(("PUT", "/v1/kv/N/K", "1")), Some("SET K 1")),
        row("put with a type", Write, |n, k| write(Command::PutTyped(protocol::TypedPut { put: Put::new(n, k, "1"), value_type: Some(ValueType::Json) })),
            None, None),
        row("put with a report", Write, |n, k| write(Box::new(protocol::ReportedWrite::Put {
            typed: protocol::TypedPut { put: Put::new(n, k, "1"), value_type: None }, is_yaml_scalar: false,
        })), None, None),
        row("touch", Write, |n, k| write(Touch { namespace: n, key: k.into(), ..Touch::default() }),
            Some(("PATCH", "/v1/kv/N/K?no_ttl=true", "")), Some("PERSIST K")),
        row("increment", Write, |n, k| write(Increment { namespace: n, key: k.into(), ..Increment::default() }),
            Some(("POST", "/v1/kv/N/K?op=incr", "")), Some("INCR K")),
        row("edit", Write, |n, k| write(append(n, k)), None, Some("APPEND K 1")),
        row("merge", Merge, |n, k| write(Edit { change: ValueChange::MergeKeys(vec!["z".into()]), ..append(n, k) }),
            None, Some("PFMERGE K z")),
        row("rename", Write, |n, k| write(Rename { namespace: n, from: k.into(), to: k.into(), condition: None }),
            None, Some("RENAME K K")),
        row("move a key away", WriteAll, |n, k| move_key(n, k, "z"), None, None),
        row("move a key here", WriteAll, |n, k| move_key(n, "z", k), None, None),
        row("transaction", Write, |n, k| write(Txn { otherwise: vec![Operation::Put(Put::new(n, k, "1"))], ..Txn::default() }),
            Some(("POST", "/v1/txn", txn)), Some("MSETNX K 1")),
        row("run", Write, |n, k| write(Run { steps: vec![Step::Put(Put::new(n, k, "1"))], ..Run::default() }),
            None, Some("MSET K 1 K 2")),
        row("watched run", Write, |n, k| write(protocol::WatchedRun { run: Run { steps: vec![Step::Put(Put::new(n, k, "1"))], ..Run::default() }, since: 0 }),
            None, None),
        row("actions", Write, |n, k| write(protocol::Command::Actions(protocol::Actions {
                run: protocol::Run { steps: vec![protocol::Step::Put(Put::new(n, k, "1")); 2], ..protocol::Run::default() }, lengths: vec![1; 2] })),
            None, None),
        row("read elements", Read, |n, k| read(Query::Elements(ReadElements::new(n, k))),
            Some(("GET", "/v1/elements/N/K", "")), Some("LRANGE K 0 -1")),
        row("look up", Read, |n, k| look_up(n, k, Stream, Lookup::Length), None, Some("XREAD STREAMS K 0")),
        row("read again", Read, reread, None, None),
        row("combine", ReadAll, |n, k| look_up(n, k, Set, Lookup::Combine(union(&["z"]))), None, Some("SUNION K z")),
        row("count common members", ReadAll, |n, k| look_up(n, k, Set, Lookup::CountCommon { others: vec!["z".into()], limit: 1 }),
            None, Some("SINTERCARD 2 K z")),
        row("push", Write, |n, k| mutate(n, k, Values, Mutation::Push { end: Front, values: vec!["1".into()], only_existing: true }),
            None, Some("LPUSHX K 1")),
        row("pop from two keys", WriteAll, |n, k| mutate(n, k, Values, Mutation::Pop { others: vec!["z".into()], end: Front, count: 1 }),
            None, Some("BLPOP K z 0.01")),
        row("move a value", WriteAll, |n, k| mutate(n, k, Values, Mutation::Move { from: Front, to: "z".into(), onto: Front }),
            None, Some("LMOVE K z left left")),
        row("move a member", WriteAll, |n, k| mutate(n, k, Set, Mutation::MoveMember { name: "1".into(), to: "z".into() }),
            None, Some("SMOVE K z 1")),
        row("add a float", Write,
            |namespace, k| step(protocol::Step::AddFloat(Box::new(AddFloat { namespace, key: k.into(), field: None, by: "1".into() }))),
            None, Some("INCRBYFLOAT K 1")),
        row("store a combination", Merge, |n, k| mutate(n, k, Set, Mutation::StoreCombination("z".into(), union(&[]))),
            None, Some("SUNIONSTORE K z")),
        row("publish", Write,
            |namespace, k| step(protocol::Step::Publish(Message { namespace, channel: k.into(), is_sharded: false, content: "1".into() })),
            None, Some("PUBLISH K 1")),
        row("run a script", Need::Script,
            |namespace, _| step(protocol::Step::Script(Script { namespace, request: vec!["eval".into(), "return".into(), "0".into()], version: 2 })),
            None, Some("EVAL return 0")),
        row("deliver from two streams", WriteAll, |n, k| mutate(n, k, Stream, Mutation::Group("g".into(), protocol::GroupChange::Deliver(protocol::Delivery {
                consumer: "c".into(), others: vec!["z".into()], after: vec![None; 2], limit: 1, needs_ack: true }))),
            None, Some("XREADGROUP GROUP g c STREAMS K z > >")),
        row("read groups", Read, |n, k| read(Query::Groups(protocol::ReadGroups { read: ReadElements::new(n, k), rows: protocol::Rows::All })),
            None, Some("XPENDING K g")),
        row("run a procedure", Read,
            |namespace, k| step(protocol::Step::Script(Script { namespace, request: vec!["sort_ro".into(), k.into()], version: 2 })),
            None, Some("SORT_RO K")),
        row("combine bits", Merge, |n, k| mutate(n, k, Set, Mutation::StoreCombination("z".into(), union(&[]))), None, Some("BITOP OR K z")),
        row("choose any key", ReadAll, |n, _| read(Count { namespace: n, ..Count::default() }), None, Some("RANDOMKEY")),
        row("set notifications", WriteAll,
            |n, _| write(Command::SetNotifications(protocol::SetNotifications { namespaces: vec![n], notified: Default::default() })),
            None, Some("CONFIG SET notify-keyspace-events g")),
        row("share a cursor", Need::Admin, |namespace, k| step(protocol::Step::Bookmark(protocol::Bookmark { cursor: 1, namespace, page: k.into() })), None, None),
        row("report reads", Need::Admin, |namespace, _| write(Command::NoteReads(Box::new(protocol::NoteReads { namespace, ..Default::default() }))), None, None),
        row("change the policy", Manage, |namespace, _| write(Command::SetEvictionPolicy(protocol::SetEvictionPolicy { namespace, policy: Default::default() })),
            Some(("PATCH", "/v1/ns/N?evict_policy=volatile-lru", "")), None),
        row("change the eviction", Manage, |namespace, _| write(Command::SetEviction(protocol::SetEviction { namespace, is_on: false })),
            Some(("PATCH", "/v1/ns/N?evict=false", "")), None),
        row("delete", Write, |n, k| write(Delete::new(n, vec![k.into()])),
            Some(("DELETE", "/v1/kv/N/K", "")), Some("DEL K")),
        row("delete a prefix", Write, |n, k| write(DeletePrefix { namespace: n, prefix: k.into() }),
            Some(("DELETE", "/v1/kv/N?prefix=K", "")), None),
        row("delete all keys", WriteAll, |n, _| write(DeletePrefix { namespace: n, prefix: "".into() }),
            None, Some("FLUSHDB")),
        row("get a past value", Read, |n, k| past(Get::new(n, k)),
            Some(("GET", "/v1/kv/N/K?revision=1", "")), None),
        row("list past keys", Read, |n, k| past(List { namespace: n, prefix: k.into(), ..List::default() }),
            Some(("GET", "/v1/kv/N?prefix=K&at=1s", "")), None),
        row("count all past keys", ReadAll, |n, _| past(Count { namespace: n, ..Count::default() }),
            Some(("GET", "/v1/kv/N?count&revision=1", "")), None),
        row("list the changes of a key", Read, |n, k| history(n, Key(k.into())),
            Some(("GET", "/v1/history/N?key=K&limit=1", "")), None),
        row("list the changes of a prefix", Read, |n, k| history(n, Prefix(k.into())),
            Some(("GET", "/v1/history/N?prefix=K&limit=1", "")), None),
        row("list all changes", ReadAll, |n, _| history(n, Prefix("".into())),
            Some(("GET", "/v1/history/N?deleted&limit=1", "")), None),
        row("plan an undo", Write, |n, k| Request::History(HistoryQuery::PlanUndo(undo(n, Prefix(k.into())))),
            Some(("POST", "/v1/undo/N?key=K&dry_run", "")), None),
        row("undo", Write, |n, k| write(Command::Undo(undo(n, Key(k.into())))),
            Some(("POST", "/v1/undo/N?prefix=K", "")), None),
        row("undo a revision", WriteAll, |n, _| write(Command::Undo(Undo { revision: Some(1), ..undo(n, Prefix("".into())) })),
            Some(("POST", "/v1/undo/N?revision=1", "")), None),
        row("preview an undo", Write, |n, k| Request::History(HistoryQuery::PreviewUndo(undo_to(n, k))),
            Some(("POST", "/v1/undo/N?prefix=K&to=1&dry_run", "")), None),
        row("undo a prefix to a moment", Write, |n, k| write(Command::Revert(undo_to(n, k))),
            Some(("POST", "/v1/undo/N?prefix=K&to=1", "")), None),
        row("undo all keys to a moment", WriteAll, |n, _| write(Command::Revert(undo_to(n, ""))),
            Some(("POST", "/v1/undo/N?to=1", "")), None),
        row("compare a key", Read, |n, k| diff(n, Key(k.into())),
            Some(("GET", "/v1/diff/N?prefix=K&from=1", "")), None),
        row("compare all keys", ReadAll, |n, _| diff(n, Prefix("".into())),
            Some(("GET", "/v1/diff/N?from=1", "")), None),
        row("preview a delete", Write, |n, k| preview(PreviewDelete::Keys(Delete::new(n, vec![k.into()]))), None, None),
        row("preview the delete of a prefix", Write,
            |namespace, k| preview(PreviewDelete::Prefix(DeletePrefix { namespace, prefix: k.into() })), None, None),
        row("find a large change", Read,
            |namespace, k| Request::History(HistoryQuery::FindJob(FindJob { namespace, prefix: k.into() })),
            Some(("GET", "/v1/progress/N?prefix=K", "")), None),
        row("await an own large change", Need::Nothing, |_, _| Request::History(HistoryQuery::JobOutcome(JobOutcome(1))), None, None),
        row("describe a history", Describe, |n, _| Request::History(HistoryQuery::Describe(Some(n))), None, None),
        row("change a history", Manage,
            |namespace, _| write(Command::SetHistory(SetHistory { namespace, max_age: Change::Set(TTL), max_bytes: Change::Keep })),
            Some(("PATCH", "/v1/ns/N?history=1h", "")), None),
        row("purge a key", Manage, |namespace, k| write(Command::PurgeHistory(PurgeHistory { namespace, key: Some(k.into()) })),
            Some(("DELETE", "/v1/history/N?all", "")), None),
        row("scrub the files", Manage, |namespace, _| write(Command::Scrub(Scrub { namespace })), None, None),
        row("await a scrub", Manage, |namespace, _| Request::History(HistoryQuery::Scrub(Scrub { namespace })), None, None),
        row("describe the hashes", Describe, |namespace, _| read(Query::LargeHashes(HasLargeHashes { namespace })), None, None),
        row("change the hashes", Manage, |namespace, _| write(Command::SetLargeHashes(SetLargeHashes { namespace, is_on: false })), None, None),
        row("describe a namespace", Describe, |name, _| read(DescribeNamespace { name }),
            Some(("GET", "/v1/ns/N", "")), None),
        row("create a namespace", Manage, |name, _| write(CreateNamespace { name, ..CreateNamespace::default() }),
            Some(("PUT", "/v1/ns/N", "")), None),
        row("create an etcd namespace", Manage,
            |name, _| write(Command::CreateEtcdNamespace(protocol::etcd::CreateNamespace(CreateNamespace { name, ..CreateNamespace::default() }))),
            None, None),
        row("change a namespace", Manage, |name, _| write(SetNamespace { name, ..SetNamespace::default() }),
            Some(("PATCH", "/v1/ns/N?max_keys=1000", "")), None),
        row("change all settings", Manage, |name, _| write(Command::Configure(configure(name))), None, None),
        row("preview settings", Manage, |name, _| read(Query::PreviewSettings(protocol::PreviewSettings(configure(name)))),
            Some(("PATCH", "/v1/ns/N?max_keys=1&dry_run=true", "")), None),
        row("describe all settings", Describe, |namespace, _| read(Query::Settings(protocol::DescribeSettings { namespace })), None, None),
        row("delete a namespace", Manage, |name, _| write(DeleteNamespace { name, only_if_empty: true }),
            Some(("DELETE", "/v1/ns/N?if_empty=true", "")), None),
    ]
    .into_iter()
}

fn configure(name: String) -> Box<protocol::Configure> {
    let limits = SetNamespace {
        name,
        ..SetNamespace::default()
    };
    Box::new(protocol::Configure {
        limits,
        ..Default::default()
    })
}

fn changes(namespace: String, key: &'static str) -> WatchRequest {
    WatchRequest {
        namespace,
        target: WatchTarget::Key(key.into()),
        from: Cursor::at(1 << 50),
        previous: false,
        keys_only: false,
        max_wait: Duration::ZERO,
    }
}

fn append(namespace: String, key: &'static str) -> Edit {
    Edit {
        namespace,
        key: key.into(),
        change: ValueChange::Append("1".into()),
    }
}

type Control = for<'a> fn(&'a Connections) -> BoxFuture<'a, Result<(), Error>>;

/// Operations without keys. No member has the id 99.
#[rustfmt::skip]
pub(super) fn control() -> Vec<(&'static str, Need, Control)> {
    macro_rules! row {
        ($name:literal, $need:ident, $method:ident($($request:expr)?)) => {
            ($name, Need::$need, |it| Box::pin(async move {
                rpc_result(it.control.$method(within(TIMEOUT) $(, $request)?).await).map(drop)
            }))
        };
        ($name:literal, $need:ident, write $command:expr) => {
            ($name, Need::$need, |it| Box::pin(async move {
                it.direct.write(None, $command).await.map(drop)
            }))
        };
        ($name:literal, $need:ident, read $query:expr) => {
            ($name, Need::$need, |it| Box::pin(async move {
                it.direct.read($query, Consistency::Linearizable).await.map(drop)
            }))
        };
    }
    let rows: &[(&'static str, Need, Control)] = &[
        row!("status", Monitor, status()),
        row!("activity", Monitor, activity(ActivityRequest { log_tail: 1, ..ActivityRequest::default() })),
        row!("change the log level", Operate, set_log_level(SetLogLevelRequest {
            level: Some("a=b=c".to_owned()), duration: None })),
        row!("add a member", Operate, add_member(AddMemberRequest {
            address: "127.0.0.1:1".to_owned(), learner: true, replaces: None })),
        row!("change a member", Operate, set_member(SetMemberRequest {
            id: 99, voter: None, client_address: None, peer_address: None, force: false })),
        row!("assign a role", Operate, assign_role(common::types::AssignRoleRequest {
            id: 99, role: common::types::AssignedRole::Spare })),
        row!("remove a member", Operate, remove_member(RemoveMemberRequest { id: 99, force: false })),
        row!("transfer leadership", Operate, transfer_leader(TransferLeaderRequest { to: Some(99) })),
        row!("take a snapshot", Operate, trigger_snapshot()),
        row!("compare the members", Operate, compare(protocol::Compare::Progress)),
        row!("open a backup", Backup, open_backup(OpenBackupRequest { consistency: Consistency::STALE })),
        row!("read a backup", Backup, read_backup(ReadBackupRequest { backup: 99, offset: 0 })),
        row!("close a backup", Backup, close_backup(CloseBackupRequest { backup: 99 })),
        row!("test a storage", Backup, test_storage("file:///missing".to_owned())),
        row!("list scheduled backups", Backup, list_backups("missing".to_owned())),
        row!("verify a scheduled backup", Backup, verify_backup(VerifyBackupRequest {
            schedule: "missing".to_owned(), file: None })),
        row!("list restorable periods", Backup, list_periods("missing".to_owned())),
        row!("check a storage", Backup, check_storage(protocol::CheckStorage { schedule: "missing".to_owned(), accept_loss: true })),
        row!("upload the log", Admin, ship_log(protocol::ShipLog {
            cluster: 0, schedule: "missing".to_owned(), url: String::new(), base: None, task: protocol::ShipTask::List { since: 0 } })),
        ("set an inventory", Need::Admin, |it| Box::pin(async move {
            let set = protocol::SetInventory { name: "missing".to_owned(), inventory: Default::default() };
            let command = protocol::Command::SetInventory(Box::new(set));
            rpc_result(it.data.write(within(TIMEOUT), None, None, command).await).map(drop)
        })),
        ("list kept logs", Need::Backup, |it| Box::pin(async move {
            let query = protocol::Query::KeptLogs(protocol::ListKeptLogs);
            rpc_result(it.data.read(within(TIMEOUT), None, Consistency::default(), query).await).map(drop)
        })),
        ("change a kept log", Need::Backup, |it| Box::pin(async move {
            let change = protocol::ChangeKeptLog { name: "missing".to_owned(), change: protocol::KeptLogChange::RequestBase };
            let command = protocol::Command::ChangeKeptLog(Box::new(change));
            rpc_result(it.data.write(within(TIMEOUT), None, None, command).await).map(drop)
        })),
        row!("list schedules", Backup, read ListSchedules),
        row!("change a schedule", Backup, write ChangeSchedule {
            name: "missing".to_owned(), change: ScheduleChange::Pause }),
        row!("count subscribers", Admin, topics(ListTopics {
            namespace: "own".to_owned(), kind: TopicKind::Channel, names: None })),
        row!("list users", Admin, read ListAccess),
        row!("change users", Admin, write ChangeAccess::Remove(Grantee::User("nobody".to_owned()))),
        row!("list the databases of users", Admin, read ListUserDatabases),
        row!("change the databases of a user", Admin, write SetUser {
            name: "nobody".to_owned(), grants: Vec::new(), mode: GrantMode::Add, databases: Vec::new() }),
        row!("show the settings", Monitor, read GetClusterSettings),
        row!("change the settings", Admin, write SetClusterSettings::default()),
        ("create a token for etcd", Need::Admin, |it| Box::pin(async move {
            let token = CreateToken { hash: [0; 32], user: Some("nobody".to_owned()), label: String::new(), ttl: None };
            let command = protocol::Command::CreateEtcdToken(protocol::etcd::CreateToken { token, namespace: "own".to_owned() });
            rpc_result(it.data.write(within(TIMEOUT), None, None, command).await).map(drop)
        })),
        row!("grant a lease", WriteAnything, write GrantLease { ttl: TTL }),
        row!("open a session", Nothing, write OpenSession { ttl: TTL }),
        row!("list namespaces", Nothing, read ListNamespaces),
        row!("list leases", Nothing, read ListLeases::default()),
        row!("get the revision", Nothing, read GetRevision),
        row!("open a view", Nothing, read OpenView),
        row!("who am I", Nothing, read WhoAmI),
    ];
    rows.to_vec()
}

/// Connections of one user to one member.
pub(super) struct Connections {
    pub(super) direct: Direct,
    data: protocol::DataClient,
    control: ControlClient,
    http: Socket,
    redis: Socket,
    token: Token,
}

impl Connections {
    pub(super) async fn open(address: &str, token: &Token) -> Self {
        let credentials = Credentials::new(token.clone());
        let credentials = Some(&credentials);
        let direct = Direct::open_as(address, credentials, false).await;
        let hello = Hello::new(Service::Control, true);
        let (control, reply) = greet_as(address, credentials, hello)
            .await
            .expect("greeting");
        assert!(matches!(reply, HelloReply::Welcome(_)), "{reply:?}");
        let control: Connection<_, _> = reframe(control, MAX_REPLY_BYTES);
        let hello = Hello::new(Service::Data, false);
        let greeted = greet_as(address, credentials, hello).await;
        let data: Connection<_, _> = reframe(greeted.expect("greeting").0, MAX_REPLY_BYTES);
        let socket = async || connect(address, credentials).await.expect("connection");
        let mut all = Self {
            direct: direct.expect("connection"),
            data: protocol::DataClient::new(Config::default(), data).spawn(),
            control: ControlClient::new(Config::default(), control).spawn(),
            http: socket().await,
            redis: socket().await,
            token: token.clone(),
        };
        let greeted = all.redis(&[&format!("AUTH {}", token.reveal())]).await;
        assert_eq!(greeted, "+OK\r\n");
        all
    }

    /// Runs an operation over each protocol that has it. Returns whether it was allowed.
    pub(super) async fn send(&mut self, row: &Row, place: &Place) -> Vec<(&'static str, bool)> {
        let Place { namespace, key } = *place;
        let context = within(TIMEOUT);
        let data = &self.data;
        let result = match (row.rpc)(namespace.to_owned(), key) {
            Request::Write(command) => {
                rpc_result(data.write(context, None, None, command).await).map(drop)
            }
            Request::Read(query) => {
                let consistency = Consistency::Linearizable;
                let latest = rpc_result(data.read(context, None, consistency, query.clone()).await);
                // The member that received a stale read decides itself.
                let stale = rpc_result(data.read(context, None, Consistency::STALE, query).await);
                assert_eq!(
                    is_refused(&latest),
                    is_refused(&stale),
                    "{} {place:?}",
                    row.name
                );
                latest.map(drop)
            }
            Request::History(query) => {
                let consistency = Consistency::Linearizable;
                let latest = rpc_result(
                    data.history(context, None, consistency, query.clone())
                        .await,
                );
                let stale =
                    rpc_result(data.history(context, None, Consistency::STALE, query).await);
                assert_eq!(
                    is_refused(&latest),
                    is_refused(&stale),
                    "{} {place:?}",
                    row.name
                );
                latest.map(drop)
            }
            Request::Watch(request) => {
                rpc_result(data.watch(context, None, request).await).map(drop)
            }
        };
        // Otherwise, a request that never reached the check of its rights would count as allowed.
        assert!(
            !matches!(result, Err(Error::Unauthenticated { .. })),
            "{} {place:?}: {result:?}",
            row.name
        );
        let mut allowed = vec![("rpc", !is_refused(&result))];
        let fill = |text: &str| text.replace('N', namespace).replace('K', key);
        if let Some((method, path, body)) = row.http {
            let status = self.http(method, &fill(path), &fill(body)).await;
            assert!(
                status != 401 && status != 400,
                "{} {place:?}: {status}",
                row.name
            );
            allowed.push(("http", status != 403));
        }
        if let Some(command) = row.redis {
            let (name, rest) = command.split_once(' ').unwrap_or((command, ""));
            let command = format!("{name} {}", fill(rest));
            let replies = self
                .redis(&[&format!("SELECT {namespace}"), command.trim()])
                .await;
            assert!(replies.starts_with("+OK\r\n"), "{replies}");
            for error in ["-NOAUTH ", "unknown command", "wrong number of arguments"] {
                assert!(!replies.contains(error), "{command}: {replies}");
            }
            allowed.push(("redis", !replies.contains("-NOPERM ")));
        }
        allowed
    }

    /// Sends a request, and returns the status of the response.
    pub(super) async fn http(&mut self, method: &str, path: &str, body: &str) -> u16 {
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {}\r\nContent-Length: \
             {}\r\n\r\n{body}",
            self.token.reveal(),
            body.len()
        );
        self.http
            .write_all(request.as_bytes())
            .await
            .expect("request");
        let mut response = Vec::new();
        loop {
            let text = String::from_utf8_lossy(&response);
            if let Some((head, body)) = text.split_once("\r\n\r\n") {
                let length = head.lines().find_map(|line| {
                    let (name, value) = line.split_once(": ")?;
                    name.eq_ignore_ascii_case("content-length")
                        .then(|| value.parse::<usize>())?
                        .ok()
                });
                if body.len() >= length.unwrap_or(0) {
                    return head[9..12].parse().expect("status");
                }
            }
            more(&mut self.http, &mut response).await.expect("response");
        }
    }

    /// Sends commands together, and returns their replies.
    pub(super) async fn redis(&mut self, commands: &[&str]) -> String {
        const END: &str = "$3\r\nend\r\n";
        let mut request = String::new();
        for command in commands.iter().chain([&"ECHO end"]) {
            let words: Vec<&str> = command.split(' ').collect();
            request += &format!("*{}\r\n", words.len());
            for word in words {
                request += &format!("${}\r\n{word}\r\n", word.len());
            }
        }
        self.redis
            .write_all(request.as_bytes())
            .await
            .expect("request");
        let mut replies = Vec::new();
        loop {
            if let Some(replies) = String::from_utf8_lossy(&replies).strip_suffix(END) {
                return replies.to_owned();
            }
            // Without a valid token, ECHO fails, too.
            let text = String::from_utf8_lossy(&replies);
            if text.matches("-NOAUTH ").count() > commands.len() && text.ends_with("\r\n") {
                return text.into_owned();
            }
            more(&mut self.redis, &mut replies).await.expect("reply");
        }
    }
}

fn is_refused<T>(result: &Result<T, Error>) -> bool {
    matches!(result, Err(Error::Forbidden { .. }))
}

async fn more(socket: &mut Socket, buffer: &mut Vec<u8>) -> io::Result<()> {
    match socket.read_buf(buffer).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(()),
    }
}
