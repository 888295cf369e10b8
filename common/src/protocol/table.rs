//! The table of all operations.
//!
//! Append new rows at the end of a block `newer`, because postcard knows a variant by its position. A row of a request
//! has four columns:
//!
//! ```text
//! Variant(Payload) -> ReplyVariant(Content), feature, retry;
//! ```
//!
//! - The reply makes the payload a [`Payload`], which [`Client::request`](crate::Client::request) can send. A row
//!   names none if it has several replies, or shares its payload with an earlier row.
//! - The [`Feature`](super::Feature) names the protocol version and the feature level.
//! - The [`Retry`] says what a second attempt does.
//!
//! The last two are expressions, and may use the payload as `it`. Both are part of the log and of `apply`, so they
//! never change for a released request.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    AddFloat, Answer, Bookmark, Browse, BrowsePage, Cache, CacheInfos, ChangeKeptLog, Configure,
    Dated, DescribeCaches, DescribeSettings, Description, Effects, Fault,
    Feature::*,
    HasLargeHashes, ListCaches, ListKeptLogs, Lookup, Message, MoveKey, Mutation, NoteReads,
    OnCollection, PreviewSettings, PurgeHistory, ReadGroups, ReadSteps, Requeue, Reread,
    Retry::{Idempotent, NeedsTag, OnlyReads},
    Revert, Run, RunReply, Script, Scrub, SetEviction, SetEvictionPolicy, SetHistory, SetInventory,
    SetLargeHashes, SetNotifications, SettingsPreview, Since, StepsReply, TypedList, TypedPage,
    TypedPut, Undo, WholeList, WholePage, etcd,
    generate::{
        FromPayload, Payload, Request, Retry, mismatch, payload, replies, requests, second,
    },
};
use crate::{
    error::Error,
    types::{self, *},
};

requests! {
    /// A write.
    Command(it) -> Outcome
    public {
        Put(Put)                         -> Put(PutReply),                Base, NeedsTag;
        Delete(Delete)                   -> Deleted(DeleteReply),         Base, NeedsTag;
        DeletePrefix(DeletePrefix)       -> Deleted(DeleteReply),         Base, NeedsTag;
        Touch(Touch)                     -> Touched(TouchReply),          Base, NeedsTag;
        Increment(Increment)             -> Incremented(IncrementReply),  Base, NeedsTag;
        Edit(Edit)                       -> Edited(EditReply),            Base, NeedsTag;
        Rename(Rename)                   -> Renamed(RenameReply),         Base, NeedsTag;
        Txn(Txn)                         -> Txn(TxnReply),                Base, retry_of_txn(it);
        Run(Run)                         -> Ran(RunReply),                since_steps(Base, &it.steps), retry_of_run(it);
        CreateNamespace(CreateNamespace) -> Namespace(NamespaceInfo),     Base, NeedsTag;
        SetNamespace(SetNamespace)       -> Namespace(NamespaceInfo),     Base, NeedsTag;
        DeleteNamespace(DeleteNamespace) -> Deleted(DeleteReply),         Base, NeedsTag;
        GrantLease(GrantLease)           -> Lease(LeaseInfo),             Base, NeedsTag;
        KeepAliveLease(KeepAliveLease)   -> Lease(LeaseInfo),             Base, Idempotent;
        RevokeLease(RevokeLease)         -> Deleted(DeleteReply),         Base, NeedsTag;
        // An unused session expires.
        OpenSession(OpenSession)         -> Session(SessionId),           Base, Idempotent;
        ChangeSchedule(ChangeSchedule)   -> Schedule(Box<Schedule>),      Base, NeedsTag;
        AddItems(AddItems)               -> ItemsAdded(AddItemsReply),    Base, NeedsTag;
        LoadFilter(LoadFilter)           -> Put(PutReply),                Base, NeedsTag;
        ChangeAccess(ChangeAccess)       -> Access(Revision),             Base, NeedsTag;
    }
    newer {
        /// Raises the feature level of the cluster. A lower level changes nothing.
        RaiseLevel(FeatureLevel)         -> Level(FeatureLevel),          since_level(*it), Idempotent;
        Undo(Undo)                       -> Undone(Box<UndoReply>),       Histories, NeedsTag;
        SetHistory(SetHistory)           -> History(Option<HistoryInfo>), Histories, NeedsTag;
        PurgeHistory(PurgeHistory)       -> Purged(Revision),             Histories, NeedsTag;
        SetLargeHashes(SetLargeHashes)   -> Done,                         Collections, NeedsTag;
        Revert(Revert)                   -> Undone(Box<UndoReply>),       it.feature(), NeedsTag;
        Scrub(Scrub)                     -> Purged(Revision),             Erasure, Idempotent;
        PutTyped(TypedPut)               -> Put(PutReply),                ValueTypes, NeedsTag;
        CreateEtcdNamespace(etcd::CreateNamespace) -> Namespace(NamespaceInfo), Etcd, NeedsTag;
        CreateEtcdToken(etcd::CreateToken)         -> Access(Revision),         Etcd, NeedsTag;
        /// Returns `Etcd`, or `Deleted` for a delete by prefix.
        Etcd(etcd::Write),                                                      Etcd, retry_of_etcd(it);
        SetEviction(SetEviction)           -> Done,                       Caches, NeedsTag;
        SetNotifications(SetNotifications) -> Done,                       Notifications, NeedsTag;
        Configure(Box<Configure>)          -> Configured(Box<Description>), AtomicSettings, NeedsTag;
        SetEvictionPolicy(SetEvictionPolicy) -> Done,                     LruCaches, NeedsTag;
        NoteReads(Box<NoteReads>)          -> Done,                       LruCaches, NeedsTag;
        ChangeKeptLog(Box<ChangeKeptLog>)  -> Schedule(Box<Schedule>),    KeptLogs, NeedsTag;
        SetInventory(Box<SetInventory>)    -> Done,                       Inventories, NeedsTag;
    }
}

replies! {
    /// The result of a [`Command`].
    Outcome
    public {
        Put(PutReply),
        Deleted(DeleteReply),
        Touched(TouchReply),
        Incremented(IncrementReply),
        Edited(EditReply),
        Renamed(RenameReply),
        Txn(TxnReply),
        Ran(RunReply),
        Namespace(NamespaceInfo),
        Lease(LeaseInfo),
        Session(SessionId),
        Schedule(Box<Schedule>),
        Access(Revision),
        Done,
        ItemsAdded(AddItemsReply),
    }
    newer {
        /// The feature level of the cluster after the command.
        Level(FeatureLevel),
        /// The command changed nothing, for a reason that [`Rejection`] lacks. The member sends it as an error.
        Refused(Box<Error>),
        Undone(Box<UndoReply>),
        History(Option<HistoryInfo>),
        Purged(Revision),
        /// The effects of scripts reached the log at another index than the leader expected, and changed nothing. The
        /// leader runs the scripts again, so clients never see this.
        Misplaced,
        /// The command runs in pieces, under this revision. The leader waits for its real outcome, so clients never
        /// see this.
        Started(Revision),
        Etcd(etcd::Reply),
        Configured(Box<Description>),
    }
}

requests! {
    /// A step of a [`Run`].
    Step(it) -> StepResult
    public {
        Get(Get)                            -> Entry(Option<Entry>),        Base, OnlyReads;
        Put(Put)                            -> Put(PutReply),               Base, NeedsTag;
        Delete(Delete)                      -> Deleted(DeleteReply),        Base, NeedsTag;
        Touch(Touch)                        -> Touched(TouchReply),         Base, NeedsTag;
        Increment(Increment)                -> Incremented(IncrementReply), Base, NeedsTag;
        Edit(Edit)                          -> Edited(EditReply),           Base, NeedsTag;
        Rename(Rename)                      -> Renamed(RenameReply),        Base, NeedsTag;
        AddItems(AddItems)                  -> ItemsAdded(AddItemsReply),   Base, NeedsTag;
    }
    newer {
        /// Reads a collection, and returns `Found`. For a hash, a key with a value returns its `Entry`.
        Lookup(Box<OnCollection<Lookup>>),                                  it.since(Lookup::feature), OnlyReads;
        Mutate(Box<OnCollection<Mutation>>) -> Mutated(Answer),             it.since(Mutation::feature), NeedsTag;
        AddFloat(Box<AddFloat>)             -> Float(Bytes),                Floats, NeedsTag;
        /// Like `Touch`, but a key without a value is rejected.
        TouchValue(Touch),                                                  Collections, NeedsTag;
        Publish(Message)                    -> Published,                   Messages, NeedsTag;
        /// The leader replaces it by its [`Effects`], so it is never in the log.
        Script(Script)                      -> Scripted(Bytes),             it.feature(), NeedsTag;
        /// Only the leader creates it.
        Effects(Effects)                    -> Scripted(Bytes),             Scripts, NeedsTag;
        Requeue(Requeue)                    -> Requeued,                    NetEffects, NeedsTag;
        /// It has the result of its write.
        Dated(Box<Dated>),                                                  Dates, NeedsTag;
        /// Returns the `Date` of a key.
        GetDate(Get),                                                       Dates, OnlyReads;
        PutTyped(TypedPut)                  -> Put(PutReply),               ValueTypes, NeedsTag;
        /// Returns the `Type` of a key.
        GetType(Get),                                                       ValueTypes, OnlyReads;
        Bookmark(Bookmark)                  -> Published,                   Bookmarks, Idempotent;
        /// Removes some of the elements that a mutation would remove, if it [can](Mutation::can_shrink). It returns
        /// `Mutated` with `Shrunk`.
        Shrink(Box<OnCollection<Mutation>>),                                Shrinking, NeedsTag;
        Move(Box<MoveKey>)                  -> Put(PutReply),               Moves, NeedsTag;
        /// It has the results of a `Lookup`. Only a log entry takes it.
        Reread(Box<Reread>),                                                Rereads, NeedsTag;
    }
}

replies! {
    /// The result of a [`Step`].
    StepResult
    public {
        Entry(Option<Entry>),
        Put(PutReply),
        Deleted(DeleteReply),
        Touched(TouchReply),
        Incremented(IncrementReply),
        Edited(EditReply),
        Renamed(RenameReply),
        Rejected(Rejection),
        Forgotten,
        ItemsAdded(AddItemsReply),
    }
    newer {
        Found(Answer),
        Mutated(Answer),
        /// The sum as text.
        Float(Bytes),
        Published,
        /// See [`Effects::reply`].
        Scripted(Bytes),
        /// The step changed nothing.
        Failed(Fault),
        Requeued,
        /// The date of a key, if a [`Dated`] write has set its expiry.
        Date(Option<u64>),
        /// The type of a value, if the key exists and has one.
        Type(Option<ValueType>),
    }
}

requests! {
    /// A read.
    Query(it) -> QueryReply
    public {
        Get(Get)                             -> Entry(GetReply),                Base, OnlyReads;
        GetMany(GetMany)                     -> Found(GetManyReply),            Base, OnlyReads;
        List(List)                           -> Entries(ListReply),             Base, OnlyReads;
        Count(Count)                         -> Count(CountReply),              Base, OnlyReads;
        DescribeNamespace(DescribeNamespace) -> Namespace(NamespaceInfo),       Base, OnlyReads;
        ListNamespaces(ListNamespaces)       -> Namespaces(Vec<NamespaceInfo>), Base, OnlyReads;
        ListLeases(ListLeases)               -> Leases(ListLeasesReply),        Base, OnlyReads;
        DescribeLease(DescribeLease)         -> Lease(DescribeLeaseReply),      Base, OnlyReads;
        GetRevision(GetRevision)             -> Revision(Revision),             Base, OnlyReads;
        OpenView(OpenView)                   -> View(OpenViewReply),            Base, OnlyReads;
        CloseView(CloseView)                 -> Closed(()),                     Base, OnlyReads;
        ListSchedules(ListSchedules)         -> Schedules(Vec<ScheduleInfo>),   Base, OnlyReads;
        ReadBlocks(ReadBlocks)               -> Blocks(Vec<BloomBlock>),        Base, OnlyReads;
        ListAccess(ListAccess)               -> Access(AccessList),             Base, OnlyReads;
        WhoAmI(WhoAmI)                       -> Sender(Sender),                 Base, OnlyReads;
    }
    newer {
        Steps(ReadSteps)                     -> Steps(StepsReply),              since_steps(Collections, &it.0), OnlyReads;
        Elements(ReadElements)               -> Elements(Box<ElementPage>),     Collections, OnlyReads;
        LargeHashes(HasLargeHashes)          -> LargeHashes(bool),              Collections, OnlyReads;
        Browse(Browse)                       -> Browsed(BrowsePage),            Folders, OnlyReads;
        ListTyped(TypedList)                 -> Typed(TypedPage),               ValueTypes, OnlyReads;
        EtcdTenants(etcd::ListTenants)       -> EtcdTenants(etcd::Tenants),     Etcd, OnlyReads;
        Groups(ReadGroups)                   -> Elements(Box<ElementPage>),     ConsumerGroups, OnlyReads;
        Caches(ListCaches)                   -> Caches(Vec<Cache>),             Caches, OnlyReads;
        Settings(DescribeSettings)           -> Settings(Box<Description>),     AtomicSettings, OnlyReads;
        PreviewSettings(PreviewSettings)     -> SettingsPreview(Box<SettingsPreview>), AtomicSettings, OnlyReads;
        DescribeCaches(DescribeCaches)       -> CacheInfos(CacheInfos),         LruCaches, OnlyReads;
        KeptLogs(ListKeptLogs)               -> KeptLogs(Vec<KeptLog>),         KeptLogs, OnlyReads;
        ListWhole(WholeList)                 -> Whole(WholePage),               WholeLists, OnlyReads;
    }
}

replies! {
    /// The reply to a [`Query`].
    QueryReply
    public {
        Entry(GetReply),
        Found(GetManyReply),
        Entries(ListReply),
        Count(CountReply),
        Namespace(NamespaceInfo),
        Namespaces(Vec<NamespaceInfo>),
        Leases(ListLeasesReply),
        Lease(DescribeLeaseReply),
        Revision(Revision),
        View(OpenViewReply),
        Closed(()),
        Schedules(Vec<ScheduleInfo>),
        Blocks(Vec<BloomBlock>),
        Access(AccessList),
        Sender(Sender),
    }
    newer {
        Steps(StepsReply),
        Elements(Box<ElementPage>),
        LargeHashes(bool),
        Browsed(BrowsePage),
        Typed(TypedPage),
        EtcdTenants(etcd::Tenants),
        Caches(Vec<Cache>),
        Settings(Box<Description>),
        SettingsPreview(Box<SettingsPreview>),
        CacheInfos(CacheInfos),
        KeptLogs(Vec<KeptLog>),
        Whole(WholePage),
    }
}

/// Steps need the features of their request, and their own.
fn since_steps(request: impl Into<Since>, steps: &[Step]) -> Since {
    let steps = steps.iter().map(Step::since);
    steps.fold(request.into(), Since::and)
}

/// The entry that raises the level needs the new level, so that a member without it cannot apply the entry.
fn since_level(level: FeatureLevel) -> Since {
    Since {
        protocol: Levels.protocol(),
        level: level.max(Levels.level()),
    }
}

fn retry_of_txn(txn: &Txn) -> Retry {
    let only_reads = |operation: &Operation| match operation {
        Operation::Get(_) => true,
        Operation::Put(_) | Operation::Delete(_) | Operation::DeletePrefix(_) => false,
    };
    match txn.operations().all(only_reads) {
        true => OnlyReads,
        false => NeedsTag,
    }
}

fn retry_of_run(run: &Run) -> Retry {
    let all = |retry| run.steps.iter().all(|step| step.retry() == retry);
    let shared = [OnlyReads, Idempotent].into_iter().find(|it| all(*it));
    shared.unwrap_or(NeedsTag)
}

fn retry_of_etcd(write: &etcd::Write) -> Retry {
    match matches!(write.action, etcd::Action::KeepAlive(_)) {
        true => Idempotent,
        false => NeedsTag,
    }
}
