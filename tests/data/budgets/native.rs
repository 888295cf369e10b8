//! The requests of the native and classic protocols, and the routes of HTTP.

use std::time::{Duration, Instant};

use bytes::Bytes;
use common::{
    BloomFilter, Client, Error, ErrorCode, HyperLogLog,
    protocol::{
        Browse, ChangeKeptLog, Command, Configure, ControlRequest, ControlResponse, DataRequest,
        DataResponse, DescribeCaches, DescribeSettings, Diff, Effects, End, EvictionPolicy,
        FindJob, HasLargeHashes, HistoryQuery, Inventory, JobOutcome, KeptLogChange, ListCaches,
        ListChanges, ListKeptLogs, ListTopics, Lookup, Message, Mutation, NoteReads, OnCollection,
        PreviewDelete, PreviewSettings, PurgeHistory, Query, ReadGroups, ReadSteps, Revert,
        Reverted, Rows, Run, Script, Scrub, SetEviction, SetEvictionPolicy, SetHistory,
        SetInventory, SetLargeHashes, SetNotifications, Span, Step, TopicKind, TypedList, TypedPut,
        Undo, WholeList, Window, Witness, etcd,
    },
    transport::{Connection, Hello, LATEST_PROTOCOL, MAX_REPLY_BYTES, Service, Wire, reframe},
    types::*,
};
use futures::{SinkExt, StreamExt, future::join_all, stream::FuturesUnordered};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tarpc::{ClientMessage, Request, Response, client::Channel};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::Limited;
use crate::harness::{
    cluster::{Http, greet, within},
    table::{assert_complete, variant, variants},
};

const MIB: usize = 1 << 20;

/// The namespace of the stored data.
const DATA: &str = "data";

/// Copies of a request with a reply of 1 MiB. Together they exceed the memory of a member.
const FLOOD: usize = 600;

/// Copies of a scan of a history. On the thread of a member, they would cause an election.
const SCANS: usize = 25;

/// Copies of a write that scans a whole history. They run one after the other, and all must end well within
/// [`TIMEOUT`].
const IN_TURN: usize = 3;

/// Copies of other requests.
const SOME: usize = 8;

const TIMEOUT: Duration = Duration::from_secs(60);

const OK: Option<ErrorCode> = None;
const TOO_LARGE: Option<ErrorCode> = Some(ErrorCode::TooLarge);
const INVALID: Option<ErrorCode> = Some(ErrorCode::Invalid);

/// A request, how many copies are sent at once, and the error of at least one of them.
type Row<T> = (T, usize, Option<ErrorCode>);

fn numbered(prefix: &str, count: usize) -> Vec<Bytes> {
    (0..count).map(|n| format!("{prefix}{n}").into()).collect()
}

fn same(key: &'static str, count: usize) -> Vec<Bytes> {
    vec![key.into(); count]
}

fn edit(key: impl Into<Bytes>, change: ValueChange) -> Edit {
    Edit {
        namespace: DATA.to_owned(),
        key: key.into(),
        change,
    }
}

fn set_fields(names: Vec<Bytes>) -> ValueChange {
    ValueChange::SetFields {
        fields: names.into_iter().map(|name| (name, "v".into())).collect(),
        only_new: false,
    }
}

fn run(steps: Vec<Step>, all_or_none: bool) -> Command {
    Command::Run(Run {
        compare: Vec::new(),
        steps,
        all_or_none,
    })
}

fn on_list<T>(operation: T) -> Box<OnCollection<T>> {
    Box::new(OnCollection {
        namespace: DATA.to_owned(),
        key: "list".into(),
        kind: CollectionKind::List,
        operation,
    })
}

fn push(values: Vec<Bytes>) -> Step {
    Step::Mutate(on_list(Mutation::Push {
        end: End::Back,
        values,
        only_existing: false,
    }))
}

fn script(text: &'static str) -> Step {
    Step::Script(Script {
        namespace: DATA.to_owned(),
        request: vec!["eval".into(), text.into(), "0".into()],
        version: 2,
    })
}

fn txn(then: Vec<Operation>) -> Txn {
    Txn {
        then,
        ..Txn::default()
    }
}

/// Returns a transaction that writes, and returns 8 MiB.
fn large_reply() -> Txn {
    let mut then = vec![Operation::Get(Get::new(DATA, "large")); 8];
    then.push(Operation::Put(Put::new(DATA, "written", "v")));
    txn(then)
}

fn delete_prefix(prefix: &'static str) -> DeletePrefix {
    DeletePrefix {
        namespace: DATA.to_owned(),
        prefix: prefix.into(),
    }
}

fn filter() -> Box<BloomFilter> {
    let mut filter = BloomFilter::new(10_000_000, 0.01, 2).expect("valid filter");
    filter.hash_key = (1, 2);
    Box::new(filter)
}

fn add_items() -> AddItems {
    AddItems {
        namespace: DATA.to_owned(),
        key: "bloom".into(),
        items: numbered("", MAX_ITEMS),
        filter: filter(),
        condition: None,
    }
}

fn undo(prefix: &'static str) -> Undo {
    Undo {
        namespace: DATA.to_owned(),
        target: WatchTarget::Prefix(prefix.into()).into(),
        revision: None,
    }
}

fn undo_to(prefix: &'static str, past: Revision) -> Revert {
    Revert {
        changes: Reverted::After(past.into()),
        ..undo(prefix).into()
    }
}

fn purge(key: Option<&'static str>) -> Command {
    Command::PurgeHistory(PurgeHistory {
        namespace: DATA.to_owned(),
        key: key.map(Bytes::from),
    })
}

fn make_cache(max_keys: Change<u64>) -> Box<Configure> {
    let limits = SetNamespace {
        name: DATA.to_owned(),
        max_keys,
        ..SetNamespace::default()
    };
    let (history_age, evict) = (Change::Set(DEFAULT_HISTORY_AGE), Some(true));
    Box::new(Configure {
        limits,
        history_age,
        evict,
        ..Configure::default()
    })
}

fn limit_history(max_bytes: u64) -> Command {
    Command::SetHistory(SetHistory {
        namespace: DATA.to_owned(),
        max_age: Change::Keep,
        max_bytes: Change::Set(max_bytes),
    })
}

/// Gives the history large values and many changes. Returns the revision before them.
async fn fill_history(client: &Client) -> Revision {
    let before = client.revision().await.expect("revision");
    let put = |key| Step::Put(Put::new(DATA, key, "v"));
    let keys = numbered("gone/", 50_000);
    let puts = keys
        .chunks(10_000)
        .map(|keys| run(keys.iter().cloned().map(put).collect(), true));
    let large = Command::from(Put::new(DATA, "large", vec![0; MIB]));
    for command in puts.chain([delete_prefix("gone/").into(), large.clone(), large]) {
        client.apply(&command).await.expect("write");
    }
    before
}

/// Stores a large value, a hash, a list, sketches, and many keys with a lease. Returns the lease.
async fn fill(client: &Client) -> LeaseId {
    let ttl = Duration::from_secs(3600);
    let lease = client.write(GrantLease { ttl }).await.expect("lease").id;
    let sketch: HyperLogLog = numbered("", 20_000).into_iter().collect();
    let many = numbered("many/", 5000).into_iter().map(|key| Put {
        lifetime: Lifetime::Lease(lease),
        ..Put::new(DATA, key, "v")
    });
    for command in [
        Put::new(DATA, "large", vec![b' '; MIB]).into(),
        Put::new(DATA, "sketch", sketch.to_bytes()).into(),
        edit("hash", set_fields(numbered("field", 10_000))).into(),
        add_items().into(),
        run(vec![push(vec![vec![b'v'; 100].into(); 5000])], false),
        run(many.map(Step::Put).collect(), true),
    ] {
        client.apply(&command).await.expect("write");
    }
    lease
}

#[rustfmt::skip]
fn queries(lease: LeaseId) -> Vec<Row<Query>> {
    let name = || DATA.to_owned();
    let many = |get, count| Query::GetMany(GetMany { keys: vec![get; count] });
    let look_up = Get { items: same("", MAX_ITEMS), ..Get::new(DATA, "bloom") };
    let list = |prefix: &'static str| Query::List(List { namespace: name(), prefix: prefix.into(), ..List::default() });
    let browse = |window| Query::Browse(Browse { namespace: name(), prefix: "".into(), window, folds: false });
    let steps = |step, count| Query::Steps(ReadSteps(vec![step; count]));
    let select = Step::Lookup(on_list(Lookup::Select(Span::ALL.into())));
    let search = Lookup::Search { value: "missing".into(), from: End::Front, skip: 0, limit: 1, within: u64::MAX };
    vec![
        (Get::new(DATA, "large").into(), FLOOD, OK),
        (many(Get::new(DATA, "large"), 50_000), 2, OK),
        (many(Get::new(DATA, "many/1"), 100_000), 1, OK),
        (many(look_up.clone(), 50), 1, OK),
        (many(look_up, 1000), 1, TOO_LARGE),
        (list("large"), FLOOD, OK),
        (list("many/"), SOME, OK),
        (Query::ListTyped(TypedList(List { namespace: name(), prefix: "large".into(), ..List::default() })), FLOOD, OK),
        (Count { namespace: name(), prefix: "m".into() }.into(), SOME, OK),
        (DescribeNamespace { name: name() }.into(), FLOOD, OK),
        (ListNamespaces.into(), FLOOD, OK),
        (ListLeases::default().into(), FLOOD, OK),
        (DescribeLease { id: lease }.into(), SOME, OK),
        (GetRevision.into(), FLOOD, OK),
        (OpenView.into(), SOME, OK),
        (CloseView { view: 1 }.into(), FLOOD, OK),
        (common::types::GetInView { many: GetMany::default(), view: 1 }.into(), FLOOD, Some(ErrorCode::ViewNotFound)),
        (ListSchedules.into(), FLOOD, OK),
        (Query::ListWhole(WholeList(List { namespace: name(), ..List::default() })), SOME, OK),
        (Query::KeptLogs(ListKeptLogs), SOME, OK),
        (ReadBlocks { namespace: name(), key: "bloom".into(), ..ReadBlocks::default() }.into(), SOME, OK),
        (Query::ListAccess(ListAccess), FLOOD, OK),
        (ListUserDatabases.into(), FLOOD, OK),
        (GetClusterSettings.into(), FLOOD, OK),
        (Query::WhoAmI(WhoAmI), FLOOD, OK),
        (steps(Step::Get(Get::new(DATA, "large")), 1), FLOOD, OK),
        (steps(select.clone(), 1), 100, OK),
        (steps(select, 10_000), SOME, OK),
        (steps(Step::Lookup(on_list(search)), 10_000), 2, OK),
        (steps(push(same("v", 1)), 1), SOME, INVALID),
        (Query::Elements(ReadElements::new(DATA, "list")), 100, OK),
        (browse(Window::Around("many/5".into())), SOME, OK),
        (browse(Window::Keys(vec!["large".into(); Browse::ITEMS])), 2, OK),
        (browse(Window::Keys(vec!["large".into(); 50_000])), 1, TOO_LARGE),
        (Query::FirstPlace(common::protocol::FirstPlace { namespace: name(), prefix: "job/".into() }), FLOOD, OK),
        (Query::LargeHashes(HasLargeHashes { namespace: name() }), FLOOD, OK),
        (Query::EtcdTenants(etcd::ListTenants), FLOOD, OK),
        (Query::Caches(ListCaches), SOME, OK),
        (Query::DescribeCaches(DescribeCaches), SOME, OK),
        (Query::Settings(DescribeSettings { namespace: name() }), FLOOD, OK),
        (Query::PreviewSettings(PreviewSettings(make_cache(Change::Set(1)))), SOME, OK),
        (Query::Groups(ReadGroups { read: ReadElements::new(DATA, "large"), rows: Rows::All }), SOME, OK),
    ]
}

/// Each query of the state at `past` searches all of [`fill_history`].
#[rustfmt::skip]
fn history_queries(past: Revision) -> Vec<Row<HistoryQuery>> {
    let name = || DATA.to_owned();
    let at = |query: Query| HistoryQuery::At(past.into(), query);
    let list = |prefix: &'static str| Query::List(List { namespace: name(), prefix: prefix.into(), ..List::default() });
    let changes = |target| ListChanges {
        namespace: name(), target, revision: None, only_deleted: false, with_values: true, limit: 0, page: None,
    };
    let key = |key: &'static str| changes(WatchTarget::Key(key.into()).into());
    let prefix = |prefix: &'static str| changes(WatchTarget::Prefix(prefix.into()).into());
    let diff = |prefix: &'static str| HistoryQuery::Diff(Diff {
        namespace: name(), target: WatchTarget::Prefix(prefix.into()).into(), from: past.into(), to: None, with_values: true,
        limit: 0, page: None,
    });
    let preview_keys = |keys| HistoryQuery::PreviewDelete(PreviewDelete::Keys(Delete::new(DATA, keys)));
    vec![
        (at(Get::new(DATA, "large").into()), FLOOD, OK),
        (at(Get::new(DATA, "missing").into()), SCANS, OK),
        (at(Get { items: same("", MAX_ITEMS), ..Get::new(DATA, "bloom") }.into()), SOME, INVALID),
        (at(list("large")), FLOOD, OK),
        (at(list("gone/")), SCANS, OK),
        (at(Count { namespace: name(), prefix: "".into() }.into()), SCANS, OK),
        (at(ReadBlocks { namespace: name(), key: "bloom".into(), ..ReadBlocks::default() }.into()), SOME, OK),
        (at(GetMany { keys: vec![Get::new(DATA, "large"); 50_000] }.into()), 2, INVALID),
        (HistoryQuery::At(Moment::Date(0), list("")), FLOOD, Some(ErrorCode::Compacted)),
        (HistoryQuery::Changes(key("large")), FLOOD, OK),
        (HistoryQuery::Changes(key("missing")), SCANS, OK),
        (HistoryQuery::Changes(prefix("gone/")), SCANS, OK),
        (HistoryQuery::Changes(ListChanges { only_deleted: true, ..prefix("") }), SCANS, OK),
        (HistoryQuery::PlanUndo(undo("gone/")), SCANS, OK),
        (HistoryQuery::Describe(None), FLOOD, OK),
        (HistoryQuery::Scrub(Scrub { namespace: name() }), FLOOD, OK),
        (HistoryQuery::At(Moment::Ago(Duration::MAX), list("")), FLOOD, Some(ErrorCode::Compacted)),
        (HistoryQuery::PreviewUndo(undo_to("", past)), SCANS, OK),
        (diff("large"), FLOOD, OK),
        (diff(""), SCANS, OK),
        (preview_keys(same("large", 100_000)), 2, OK),
        (preview_keys(same("k", 1_000_000)), 2, TOO_LARGE),
        (HistoryQuery::PreviewDelete(PreviewDelete::Prefix(delete_prefix(""))), SCANS, OK),
        (HistoryQuery::FindJob(FindJob { namespace: name(), prefix: "".into() }), FLOOD, OK),
        (HistoryQuery::JobOutcome(JobOutcome(1)), FLOOD, OK),
    ]
}

/// The last commands delete the data.
#[rustfmt::skip]
fn commands(lease: LeaseId, past: Revision) -> Vec<Row<Command>> {
    let name = || DATA.to_owned();
    let tenant = || "etcd".to_owned();
    let token = CreateToken { hash: [0; 32], user: Some("user".to_owned()), label: " ".repeat(100_000), ttl: None };
    let branch = etcd::Operation::Branch(etcd::Branch { compare: Vec::new(), then: u32::MAX, otherwise: u32::MAX });
    let ttl = Duration::from_secs(3600);
    let overwrite = |key: Bytes| edit(key, ValueChange::Overwrite { offset: MIB as u64 - 1, bytes: " ".into() });
    let rewrite = || Step::Edit(overwrite("large".into()));
    let create = || numbered("new/", 10_000).into_iter().map(|key| Step::Edit(overwrite(key))).collect();
    let set_field = || edit("hash", set_fields(same("field", 1)));
    let rename = |from: &'static str, to: &'static str| Rename { namespace: name(), from: from.into(), to: to.into(), condition: None };
    let compare = Comparison { namespace: name(), key: "large".into(), target: Target::Exists(true) };
    let blocks = (0..MAX_ITEMS as u32).map(|block| BloomBlock { layer: 0, block, bits: vec![1; BLOOM_BLOCK_BYTES].into() });
    let load = LoadFilter {
        namespace: name(), key: "bloom".into(), filter: filter(), blocks: blocks.collect(),
        lifetime: Lifetime::Keep, condition: None,
    };
    let grants = SetGrants {
        to: Grantee::Role("role".to_owned()),
        grants: (0..1000).map(|n| Grant::Read(format!("{n:064}").as_str().into())).collect(),
        mode: GrantMode::Create,
    };
    vec![
        // Each copy reverts the one before.
        (Command::Undo(undo("gone/")), IN_TURN, OK),
        (Command::Undo(undo("large")), 100, OK),
        (Command::Undo(undo("missing")), IN_TURN, Some(ErrorCode::ChangeNotFound)),
        (Command::Revert(undo_to("missing", past)), IN_TURN, OK),
        (Command::Revert(Revert { unchanged_since: Some(past), ..undo_to("large", past) }), IN_TURN, Some(ErrorCode::UndoConflict)),
        (Command::Revert(undo_to("gone/", past)), IN_TURN, OK),
        (purge(Some("missing")), IN_TURN, OK),
        (purge(Some("large")), IN_TURN, OK),
        (Command::Scrub(Scrub { namespace: name() }), FLOOD, OK),
        (limit_history(64 << 10), SOME, OK),
        (limit_history(MAX_HISTORY_BYTES), SOME, OK),
        (Put { previous: true, ..Put::new(DATA, "large", vec![b' '; MIB]) }.into(), 40, OK),
        (Command::PutTyped(TypedPut { put: Put::new(DATA, "large", vec![b' '; MIB]), value_type: Some(ValueType::Text) }), SOME, OK),
        (Box::new(common::protocol::ReportedWrite::Put { typed: TypedPut { put: Put::new(DATA, "large", vec![b' '; MIB]), value_type: None }, is_yaml_scalar: false }).into(), SOME, OK),
        (Touch { namespace: name(), key: "large".into(), ..Touch::default() }.into(), 100, OK),
        (Increment { namespace: name(), key: "large".into(), ..Increment::default() }.into(), SOME, Some(ErrorCode::NotAnInteger)),
        (overwrite("large".into()).into(), 100, OK),
        (set_field().into(), 20, OK),
        (edit("union", ValueChange::MergeKeys(same("sketch", 14_000))).into(), SOME, OK),
        (edit("union", ValueChange::MergeKeys(same("large", 14_000))).into(), SOME, Some(ErrorCode::WrongType)),
        (rename("large", "large").into(), 100, OK),
        (large_reply().into(), 40, OK),
        (Txn { compare: vec![compare; 14_000], ..Txn::default() }.into(), 1, TOO_LARGE),
        (txn(vec![Operation::DeletePrefix(delete_prefix("many/")); 14_000]).into(), 1, TOO_LARGE),
        (run(vec![rewrite(); 10_000], false), SOME, OK),
        (Command::WatchedRun(common::protocol::WatchedRun { run: Run { steps: vec![rewrite(); 100], ..Run::default() }, since: 0 }), SOME, OK),
        (Command::Actions(common::protocol::Actions { run: Run { steps: vec![rewrite(); 100], ..Run::default() }, lengths: vec![1; 100] }), SOME, OK),
        (run(vec![rewrite(); 10_000], true), 1, TOO_LARGE),
        (run(create(), false), 1, OK),
        (run(create(), true), 1, TOO_LARGE),
        (run(vec![Step::Edit(set_field()); 200], false), 1, OK),
        (Command::SetLargeHashes(SetLargeHashes { namespace: name(), is_on: false }), SOME, OK),
        // The first one indexes the keys.
        (Command::SetEviction(SetEviction { namespace: name(), is_on: true }), SOME, OK),
        (Command::NoteReads(Box::new(NoteReads { namespace: name(), keys: vec!["large".into(); 1000], hits: 1, misses: 1 })), SOME, OK),
        (Command::SetEvictionPolicy(SetEvictionPolicy { namespace: name(), policy: EvictionPolicy::Volatile }), SOME, OK),
        (Command::SetEviction(SetEviction { namespace: name(), is_on: false }), SOME, OK),
        (Command::Configure(make_cache(Change::Keep)), SOME, OK),
        (Command::SetEviction(SetEviction { namespace: name(), is_on: false }), 1, OK),
        (Command::SetNotifications(SetNotifications { namespaces: vec![name(); 10_000], notified: Default::default() }), SOME, TOO_LARGE),
        (add_items().into(), SOME, OK),
        (load.into(), SOME, OK),
        (CreateNamespace { name: "other".to_owned(), ..CreateNamespace::default() }.into(), SOME, OK),
        (Command::CreateEtcdNamespace(etcd::CreateNamespace(CreateNamespace { name: tenant(), ..CreateNamespace::default() })), SOME, OK),
        (Command::CreateEtcdToken(etcd::CreateToken { token, namespace: tenant() }), SOME, TOO_LARGE),
        // The table of etcd's calls has the expensive forms that its API permits.
        (Command::Etcd(etcd::Write { namespace: tenant(), action: etcd::Action::Txn(etcd::Txn(vec![branch; 100_000])) }), SOME, TOO_LARGE),
        (SetNamespace { name: name(), ..SetNamespace::default() }.into(), SOME, OK),
        (GrantLease { ttl }.into(), FLOOD, OK),
        (KeepAliveLease { id: lease }.into(), FLOOD, OK),
        (OpenSession { ttl }.into(), FLOOD, OK),
        (ChangeSchedule { name: "x".repeat(MIB), change: ScheduleChange::Run }.into(), SOME, INVALID),
        (Command::SetInventory(Box::new(SetInventory { name: name(), inventory: Inventory { damaged: vec![String::new(); 1001], ..Inventory::default() } })), SOME, TOO_LARGE),
        (Command::ChangeKeptLog(Box::new(ChangeKeptLog { name: "x".repeat(MIB), change: KeptLogChange::RequestBase })), SOME, INVALID),
        (Command::ChangeAccess(grants.into()), SOME, OK),
        (SetUser { name: name(), grants: Vec::new(), mode: GrantMode::Add, databases: vec![name(); 100_000] }.into(), SOME, TOO_LARGE),
        (SetClusterSettings { settings: ClusterSettings { redis_databases: Some(vec![name(); 100_000]), ..ClusterSettings::default() }, only_missing: false }.into(), SOME, TOO_LARGE),
        (Command::RaiseLevel(1), 1, OK),
        (Delete::new(DATA, same("k", 1_000_000)).into(), 2, TOO_LARGE),
        (Delete::new(DATA, numbered("", 100_000)).into(), 1, OK),
        (delete_prefix("many/1").into(), SOME, OK),
        (RevokeLease { id: lease }.into(), SOME, OK),
        (purge(None), SOME, OK),
        (DeleteNamespace { name: name(), only_if_empty: false }.into(), SOME, OK),
    ]
}

/// No call changes the members, and none names an address or a storage that could exist.
#[rustfmt::skip]
fn calls(backup: BackupId) -> Vec<ControlRequest> {
    use ControlRequest::*;
    let long = || " ".repeat(100_000);
    let id = u64::MAX;
    vec![
        Status {},
        Details {},
        Clients {},
        Topics { request: ListTopics { namespace: DATA.to_owned(), kind: TopicKind::Channel, names: Some(numbered("", 10_000)) } },
        AddMember { request: AddMemberRequest { address: long(), learner: true, replaces: None } },
        SetMember { request: SetMemberRequest { id, voter: None, client_address: Some(long()), peer_address: None, force: false } },
        AssignRole { request: common::types::AssignRoleRequest { id, role: common::types::AssignedRole::Spare } },
        RemoveMember { request: RemoveMemberRequest { id, force: false } },
        TransferLeader { request: TransferLeaderRequest { to: Some(id) } },
        ReadBackup { request: ReadBackupRequest { backup, offset: 0 } },
        OpenBackup { request: OpenBackupRequest { consistency: Consistency::Linearizable } },
        CloseBackup { request: CloseBackupRequest { backup: 0 } },
        TestStorage { url: long() },
        ListBackups { schedule: long() },
        ListPeriods { schedule: long() },
        CheckStorage { request: common::protocol::CheckStorage { schedule: long(), accept_loss: true } },
        ShipLog { request: common::protocol::ShipLog { cluster: 0, schedule: long(), url: long(), base: None, task: common::protocol::ShipTask::List { since: 0 } } },
        VerifyBackup { request: VerifyBackupRequest { schedule: long(), file: Some(long()) } },
        TriggerSnapshot {},
        Compare { request: common::protocol::Compare::Start },
        Activity { request: ActivityRequest { log_tail: u32::MAX, namespaces: true, slow: true, diagnostics: true } },
        SetLogLevel { request: SetLogLevelRequest { level: Some("=".repeat(100_000)), duration: None } },
    ]
}

/// Returns method and path as the OpenAPI document has them, the query, the body and the status. The last routes
/// delete the data.
#[rustfmt::skip]
fn routes() -> Vec<(&'static str, &'static str, String, u16)> {
    let none = String::new;
    let items = |item: &str, count| json!({"items": vec![item; count]}).to_string();
    let gets = |count| json!({"namespace": DATA, "then": vec![json!({"get": {"key": "large"}}); count]}).to_string();
    vec![
        ("get /livez", "", none(), 200),
        ("get /readyz", "", none(), 200),
        ("get /metrics", "", none(), 200),
        ("get /metrics/namespaces", "", none(), 200),
        ("get /metrics/targets", "", none(), 200),
        ("get /v1/status", "", none(), 200),
        ("get /v1/members", "", none(), 200),
        ("patch /v1/members/{id}", "spare=true", none(), 404),
        ("get /v1/openapi.json", "", none(), 200),
        ("get /v1/kv/{namespace}/{key}", "meta=true", none(), 200),
        ("put /v1/kv/{namespace}/{key}", "", " ".repeat(MIB), 200),
        ("patch /v1/kv/{namespace}/{key}", "ttl=1h", none(), 200),
        ("post /v1/kv/{namespace}/{key}", "op=incr", none(), 422),
        ("post /v1/kv/{namespace}/{key}", "op=hll-count", items("large", 10_000), 409),
        ("post /v1/kv/{namespace}/{key}", "op=hll-merge", items("sketch", 10_000), 409),
        ("post /v1/kv/{namespace}/{key}", "op=hll-add", items("", 20_000), 409),
        ("post /v1/kv/{namespace}/{key}", "op=bloom-add", items("", 20_000), 413),
        ("get /v1/elements/{namespace}/{key}", "", none(), 409),
        ("get /v1/kv/{namespace}", "prefix=many/", none(), 200),
        ("get /v1/kv/{namespace}/{key}", "meta=true&revision={past}", none(), 200),
        ("get /v1/kv/{namespace}", "prefix=many/&revision={past}", none(), 200),
        ("get /v1/kv/{namespace}", "count=true&revision={past}", none(), 200),
        ("get /v1/history/{namespace}", "key=large&values=true", none(), 200),
        ("get /v1/history/{namespace}", "deleted=true&values=true", none(), 200),
        ("post /v1/undo/{namespace}", "prefix=gone/&dry_run=true", none(), 200),
        ("post /v1/undo/{namespace}", "prefix=gone/", none(), 200),
        ("get /v1/diff/{namespace}", "from={past}&values=true", none(), 200),
        ("post /v1/undo/{namespace}", "to={past}&dry_run=true", none(), 200),
        ("post /v1/undo/{namespace}", "prefix=gone/&to={past}", none(), 200),
        ("get /v1/progress/{namespace}", "", none(), 200),
        ("delete /v1/kv/{namespace}", "prefix=&dry_run=true", none(), 200),
        ("delete /v1/history/{namespace}", "key=large", none(), 200),
        ("post /v1/txn", "", gets(2), 200),
        ("post /v1/txn", "", gets(5000), 413),
        ("get /v1/watch/{namespace}", "key=large&previous=true&wait=1ms", none(), 200),
        ("get /v1/ns", "", none(), 200),
        ("get /v1/ns/{namespace}", "", none(), 200),
        ("put /v1/ns/{namespace}", "", none(), 409),
        ("patch /v1/ns/{namespace}", "max_keys=1000000", none(), 200),
        ("patch /v1/ns/{namespace}", "history_bytes=64KiB", none(), 200),
        ("delete /v1/history/{namespace}", "all=true", none(), 200),
        ("post /v1/leases", "ttl=1h", none(), 201),
        ("get /v1/leases", "", none(), 200),
        ("get /v1/leases/{id}", "", none(), 200),
        ("post /v1/leases/{id}", "", none(), 200),
        ("delete /v1/kv/{namespace}/{key}", "", none(), 200),
        ("post /v1/locks/{namespace}/{key}", "ttl=1h&wait=100ms", none(), 200),
        ("get /v1/locks/{namespace}/{key}", "", none(), 200),
        ("delete /v1/kv/{namespace}", "prefix=many/1", none(), 200),
        ("delete /v1/leases/{id}", "", none(), 200),
        ("delete /v1/ns/{namespace}", "", none(), 200),
    ]
}

async fn connect<Req, Resp>(
    address: &str,
    service: Service,
) -> Connection<Response<Resp>, ClientMessage<Req>>
where
    ClientMessage<Req>: Wire,
{
    let hello = Hello {
        protocol: LATEST_PROTOCOL,
        ..Hello::new(service, false)
    };
    let greeted = greet(address, hello).await;
    reframe(greeted.expect("greeting").0, MAX_REPLY_BYTES)
}

async fn channel<Req, Resp>(address: &str, service: Service) -> Channel<Req, Resp>
where
    Req: tarpc::RequestName + Serialize + DeserializeOwned + Send + 'static,
    Resp: Serialize + DeserializeOwned + Send + 'static,
{
    let connection = connect(address, service).await;
    tarpc::client::new(tarpc::client::Config::default(), connection).spawn()
}

fn read(query: Query) -> DataRequest {
    DataRequest::Read {
        on_behalf_of: None,
        consistency: Consistency::Linearizable,
        query,
    }
}

impl Limited {
    /// Sends the copies of each request through a follower, so that two members handle them.
    async fn send<T: Clone + Serialize>(
        &mut self,
        rows: Vec<Row<T>>,
        request: impl Fn(T) -> DataRequest,
    ) {
        let follower = self.cluster.follower().await;
        let data = channel(self.cluster.address(follower), Service::Data).await;
        for (number, (sent, copies, expected)) in rows.into_iter().enumerate() {
            let row = format!("{} in row {number}", variant(&sent));
            let start = Instant::now();
            let calls = (0..copies).map(|_| data.call(within(TIMEOUT), request(sent.clone())));
            let replies = calls.collect::<FuturesUnordered<_>>();
            let errors = replies.map(|reply| match reply {
                Ok(DataResponse::Write(result)) => result.err(),
                Ok(DataResponse::Read(result)) => result.err(),
                Ok(DataResponse::Watch(result)) => result.err(),
                Ok(DataResponse::Greet(result)) => result.err(),
                Ok(DataResponse::History(result)) => result.err(),
                Ok(DataResponse::ReadIndex(result)) => result.err(),
                Err(error) => panic!("{row} has no reply: {error}"),
            });
            let errors: Vec<_> = errors.collect().await;
            // A row that comes close to the timeout fails on a slower machine.
            println!("{row} took {:.1?}", start.elapsed());
            self.assert_unharmed(&row).await;
            let is_expected = |error: &Option<Error>| error.as_ref().map(Error::code) == expected;
            assert!(errors.iter().any(is_expected), "{row}: {:?}", errors[0]);
        }
    }

    /// Requests large replies on several connections, and reads none. Others still get theirs.
    async fn stall(&mut self, client: &Client) {
        let leader = self.cluster.leader().await;
        let mut stalled = Vec::new();
        for _ in 0..3 {
            let address = self.cluster.address(leader);
            let mut connection = connect::<_, DataResponse>(address, Service::Data).await;
            for id in 0..FLOOD as u64 {
                let (context, message) = (within(TIMEOUT), read(Get::new(DATA, "large").into()));
                let request = ClientMessage::Request(Request {
                    context,
                    id,
                    message,
                });
                connection.feed(request).await.expect("request");
            }
            connection.flush().await.expect("requests");
            stalled.push(connection);
        }
        // As many replies as the sessions of a user keep.
        let writes = (0..4).map(|_| async { client.write(large_reply()).await.map(drop) });
        for result in join_all(writes).await {
            result.expect("transaction");
        }
        self.assert_unharmed("clients that read no replies").await;
    }

    async fn call_control(&mut self) {
        let leader = self.cluster.leader().await;
        let control = channel(self.cluster.address(leader), Service::Control).await;
        let consistency = Consistency::Linearizable;
        let request = OpenBackupRequest { consistency };
        let opened = control.call(within(TIMEOUT), ControlRequest::OpenBackup { request });
        let Ok(ControlResponse::OpenBackup(Ok(opened))) = opened.await else {
            panic!("the backup is not open");
        };
        assert_complete(calls(0).iter());
        let copies = (0..SOME).flat_map(|_| calls(opened.backup));
        for reply in join_all(copies.map(|call| control.call(within(TIMEOUT), call))).await {
            reply.expect("reply");
        }
        self.assert_unharmed("the control service").await;
    }

    async fn call_routes(&mut self, lease: LeaseId, past: Revision) {
        let follower = self.cluster.follower().await;
        let address = &self.cluster.address(follower).to_owned();
        let send = async |method: &str, path: &str, body: String| {
            let method = method.to_uppercase().parse().expect("method");
            let sent = Http::new(address).send(method, path, &[], body).await;
            sent.expect(path)
        };
        let document = send("get", "/v1/openapi.json", String::new()).await;
        let document: Value = serde_json::from_slice(document.body()).expect("JSON");
        let routes = routes();
        for (path, methods) in document["paths"].as_object().expect("paths") {
            for method in methods.as_object().expect("methods").keys() {
                let route = format!("{method} {path}");
                let has_row = routes.iter().any(|row| row.0 == route);
                assert!(has_row, "{route} is missing from the table");
            }
        }
        for (route, query, body, status) in routes {
            let (method, path) = route.split_once(' ').expect("method and path");
            let path = format!("{path}?{query}")
                .replace("{namespace}", DATA)
                .replace("{key}", "large")
                .replace("{past}", &past.to_string())
                .replace("{id}", &lease.to_string());
            let responses = join_all((0..SOME).map(|_| send(method, &path, body.clone()))).await;
            self.assert_unharmed(&path).await;
            let is_expected = responses.iter().any(|it| it.status() == status);
            assert!(
                is_expected,
                "{method} {path}: {:.300}",
                format!("{:?}", responses[0])
            );
        }
    }

    async fn send_classic(&mut self) {
        let address = &self.cluster.address(0).to_owned();
        let send = async |kind: &str| {
            let value = "x".repeat(60_000);
            let message = json!({"type": kind, "namespace": DATA, "key": "large", "value": value});
            let mut socket = TcpStream::connect(address).await.expect("connection");
            let message = message.to_string();
            socket.write_all(message.as_bytes()).await.expect("message");
            let mut reply = Vec::new();
            socket.read_to_end(&mut reply).await.expect("reply");
            serde_json::from_slice::<Value>(&reply).expect("JSON")
        };
        // The error names all types, and one message is the most expensive form of each.
        let unknown = send("?").await;
        let error = unknown["error"].as_str().expect("error");
        let (_, types) = error.split_once("send ").expect("types");
        let mut types: Vec<_> = types.split([',', ' ']).filter(|it| it.len() > 2).collect();
        types.sort_by_key(|kind| *kind != "get");
        for kind in types {
            for reply in join_all((0..SOME).map(|_| send(kind))).await {
                assert_eq!(
                    (&reply["type"], &reply["error"]),
                    (&json!(kind), &Value::Null)
                );
            }
            self.assert_unharmed(kind).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-load: heavy load"]
async fn no_request_harms_a_cluster() {
    let mut limited = Limited::start("rocksdb").await;
    let client = limited.cluster.client().await.with_timeout(TIMEOUT);
    let first = client.revision().await.expect("revision");
    let lease = fill(&client).await;

    limited.assert_unharmed("storing the data").await;

    let past = client.revision().await.expect("revision");
    let (queries, commands) = (queries(lease), commands(lease, past));
    assert_complete(queries.iter().map(|row| &row.0));
    assert_complete(commands.iter().map(|row| &row.0));
    let services = ["Greet", "History", "Read", "ReadIndex", "Watch", "Write"].map(str::to_owned);
    assert_eq!(variants::<DataRequest>(), services.into());
    let watch = WatchRequest {
        namespace: DATA.to_owned(),
        target: WatchTarget::Key("large".into()),
        from: Cursor::at(first + 1),
        previous: true,
        keys_only: false,
        max_wait: TIMEOUT,
    };
    let watching = |(_, request)| DataRequest::Watch {
        on_behalf_of: None,
        request,
    };
    limited
        .send(vec![(("Watch", watch), FLOOD, OK)], watching)
        .await;
    let greeting = |_| DataRequest::Greet { await_leader: None };
    limited.send(vec![("Greet", FLOOD, OK)], greeting).await;
    let witness = Witness {
        cluster: 0,
        id: u64::MAX,
        term: u64::MAX,
    };
    let asking = |_| DataRequest::ReadIndex { witness };
    let row = ("ReadIndex", FLOOD, Some(ErrorCode::NotLeader));
    limited.send(vec![row], asking).await;
    limited.send(queries, read).await;
    limited.stall(&client).await;

    let history = history_queries(fill_history(&client).await);
    assert_complete(history.iter().map(|row| &row.0));
    let reading = |query| DataRequest::History {
        on_behalf_of: None,
        consistency: Consistency::Linearizable,
        query,
    };
    limited.send(history, reading).await;
    let write = |command| DataRequest::Write {
        on_behalf_of: None,
        tag: None,
        command,
    };
    limited.send(commands, write).await;

    fill(&client).await;
    limited.call_control().await;
    limited.send_classic().await;
    let lease = fill(&client).await;
    let past = fill_history(&client).await;
    limited.call_routes(lease, past).await;
}

/// These fill the log, so they have a cluster of their own.
#[rustfmt::skip]
fn steps_of_redis() -> Vec<Row<Command>> {
    let remove = Step::Mutate(on_list(Mutation::RemoveValue { value: "missing".into(), from: End::Front, limit: u64::MAX }));
    let publish = Step::Publish(Message { namespace: DATA.to_owned(), channel: "news".into(), is_sharded: false, content: vec![0; MIB / 2].into() });
    vec![
        (run(vec![remove; 10_000], false), 2, OK),
        (run(vec![push(same("", 50_000))], false), 2, OK),
        (run(vec![publish], false), 100, OK),
        (run(vec![script("while true do end")], false), SOME, OK),
        (run(vec![script("while true do end"); 1000], false), 1, OK),
        (run(vec![script("return ('x'):rep(2e6)")], false), SOME, OK),
        (run(vec![Step::Effects(Effects::default())], false), SOME, INVALID),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-load: heavy load"]
async fn no_step_of_redis_harms_a_cluster() {
    let mut limited = Limited::start("memory").await;
    fill(&limited.cluster.client().await.with_timeout(TIMEOUT)).await;
    let write = |command| DataRequest::Write {
        on_behalf_of: None,
        tag: None,
        command,
    };
    limited.send(steps_of_redis(), write).await;
}
