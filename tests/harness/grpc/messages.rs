//! The fields of etcd's messages that tests use. They are separate from those of the daemon, so a wrong tag fails a test.

use bytes::Bytes;

use super::Call;

macro_rules! messages {
    ($($message:ident { $($tag:tt $name:ident: $type:ty [$($form:tt)*],)* })*) => {$(
        #[derive(Clone, PartialEq, prost::Message)]
        pub(crate) struct $message {
            $(#[prost($($form)*, tag = $tag)] pub(crate) $name: $type,)*
        }
    )*};
}

messages! {
    Header { 1 cluster: u64 [uint64], 2 member: u64 [uint64], 3 revision: i64 [int64], 4 term: u64 [uint64], }
    Done { 1 header: Header [message, required], }
    Pair {
        1 key: Bytes [bytes = "bytes"], 2 created: i64 [int64], 3 revision: i64 [int64], 4 version: i64 [int64],
        5 value: Bytes [bytes = "bytes"], 6 lease: i64 [int64],
    }
    Range {
        1 key: Bytes [bytes = "bytes"], 2 end: Bytes [bytes = "bytes"], 3 limit: i64 [int64], 4 revision: i64 [int64],
        5 order: i32 [int32], 6 sort_by: i32 [int32], 7 serializable: bool [bool], 8 keys_only: bool [bool],
        9 count_only: bool [bool],
    }
    Page {
        1 header: Header [message, required], 2 pairs: Vec<Pair> [message, repeated], 3 more: bool [bool],
        4 count: i64 [int64],
    }
    Put {
        1 key: Bytes [bytes = "bytes"], 2 value: Bytes [bytes = "bytes"], 3 lease: i64 [int64], 4 previous: bool [bool],
    }
    Stored { 1 header: Header [message, required], 2 previous: Option<Pair> [message, optional], }
    Delete { 1 key: Bytes [bytes = "bytes"], 2 end: Bytes [bytes = "bytes"], 3 previous: bool [bool], }
    Deleted {
        1 header: Header [message, required], 2 count: i64 [int64], 3 previous: Vec<Pair> [message, repeated],
    }
    Compare {
        1 result: i32 [int32], 2 target: i32 [int32], 3 key: Bytes [bytes = "bytes"],
        6 revision: Option<i64> [int64, optional], 7 value: Option<Bytes> [bytes = "bytes", optional],
        64 end: Bytes [bytes = "bytes"],
    }
    Operation {
        1 range: Option<Range> [message, optional], 2 put: Option<Put> [message, optional],
        3 delete: Option<Delete> [message, optional], 4 txn: Option<Txn> [message, optional],
    }
    Txn {
        1 compare: Vec<Compare> [message, repeated], 2 then: Vec<Operation> [message, repeated],
        3 otherwise: Vec<Operation> [message, repeated],
    }
    Answer { 1 page: Option<Page> [message, optional], 2 stored: Option<Stored> [message, optional], }
    Ran {
        1 header: Header [message, required], 2 succeeded: bool [bool], 3 answers: Vec<Answer> [message, repeated],
    }
    Compact { 1 revision: i64 [int64], }

    Watch {
        1 key: Bytes [bytes = "bytes"], 2 end: Bytes [bytes = "bytes"], 3 start: i64 [int64],
        4 notify: bool [bool], 6 previous: bool [bool], 8 fragment: bool [bool],
    }
    Empty {}
    WatchRequest { 1 create: Option<Watch> [message, optional], 3 progress: Option<Empty> [message, optional], }
    Event {
        1 is_delete: bool [bool], 2 pair: Pair [message, required], 3 previous: Option<Pair> [message, optional],
    }
    Notice {
        1 header: Header [message, required], 2 id: i64 [int64], 3 created: bool [bool], 4 canceled: bool [bool],
        5 compacted: i64 [int64], 6 reason: String [string], 7 fragment: bool [bool],
        11 events: Vec<Event> [message, repeated],
    }

    Grant { 1 ttl: i64 [int64], 2 id: i64 [int64], }
    Revoke { 1 id: i64 [int64], }
    KeepAlive { 1 id: i64 [int64], }
    TimeToLive { 1 id: i64 [int64], 2 keys: bool [bool], }
    Lease { 1 header: Header [message, required], 2 id: i64 [int64], 3 ttl: i64 [int64], }

    Lock { 1 name: Bytes [bytes = "bytes"], 2 lease: i64 [int64], }
    Locked { 2 key: Bytes [bytes = "bytes"], }
    Unlock { 1 key: Bytes [bytes = "bytes"], }
    Campaign { 1 name: Bytes [bytes = "bytes"], 2 lease: i64 [int64], 3 value: Bytes [bytes = "bytes"], }
    Winner {
        1 name: Bytes [bytes = "bytes"], 2 key: Bytes [bytes = "bytes"], 3 revision: i64 [int64], 4 lease: i64 [int64],
    }
    Won { 2 winner: Winner [message, required], }
    Proclaim { 1 winner: Winner [message, required], 2 value: Bytes [bytes = "bytes"], }
    Resign { 1 winner: Winner [message, required], }
    Leader { 1 name: Bytes [bytes = "bytes"], }
    Observe { 1 name: Bytes [bytes = "bytes"], }
    Leading { 2 pair: Pair [message, required], }

    Authenticate { 1 user: String [string], 2 password: String [string], }
    Authenticated { 2 token: String [string], }
}

macro_rules! calls {
    ($($request:ident $path:literal $response:ident,)*) => {$(
        impl Call for $request {
            const PATH: &str = $path;
            type Response = $response;
        }
    )*};
}

calls! {
    Range "/etcdserverpb.KV/Range" Page,
    Put "/etcdserverpb.KV/Put" Stored,
    Delete "/etcdserverpb.KV/DeleteRange" Deleted,
    Txn "/etcdserverpb.KV/Txn" Ran,
    Compact "/etcdserverpb.KV/Compact" Done,
    WatchRequest "/etcdserverpb.Watch/Watch" Notice,
    Grant "/etcdserverpb.Lease/LeaseGrant" Lease,
    Revoke "/etcdserverpb.Lease/LeaseRevoke" Done,
    KeepAlive "/etcdserverpb.Lease/LeaseKeepAlive" Lease,
    TimeToLive "/etcdserverpb.Lease/LeaseTimeToLive" Lease,
    Lock "/v3lockpb.Lock/Lock" Locked,
    Unlock "/v3lockpb.Lock/Unlock" Done,
    Campaign "/v3electionpb.Election/Campaign" Won,
    Proclaim "/v3electionpb.Election/Proclaim" Done,
    Resign "/v3electionpb.Election/Resign" Done,
    Leader "/v3electionpb.Election/Leader" Leading,
    Observe "/v3electionpb.Election/Observe" Leading,
    Authenticate "/etcdserverpb.Auth/Authenticate" Authenticated,
}

/// The calls whose request may be empty.
pub(crate) const WITHOUT_ARGUMENTS: [&str; 7] = [
    "/etcdserverpb.Lease/LeaseLeases",
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.Maintenance/Status",
    "/etcdserverpb.Maintenance/Alarm",
    "/etcdserverpb.Maintenance/Defragment",
    "/etcdserverpb.Auth/AuthStatus",
    "/grpc.health.v1.Health/Check",
];

/// Returns the start and the end of the keys with a prefix of ASCII.
fn span(prefix: &str) -> (Bytes, Bytes) {
    let (key, mut end) = (prefix.as_bytes().to_vec(), prefix.as_bytes().to_vec());
    match end.last_mut() {
        Some(last) => *last += 1,
        None => return ("\0".into(), "\0".into()),
    }
    (key.into(), end.into())
}

macro_rules! of_keys {
    ($($message:ident),*) => {$(
        impl $message {
            pub(crate) fn key(key: impl Into<Bytes>) -> Self {
                Self { key: key.into(), ..Self::default() }
            }

            pub(crate) fn prefix(prefix: &str) -> Self {
                let (key, end) = span(prefix);
                Self { key, end, ..Self::default() }
            }
        }
    )*};
}

of_keys!(Range, Delete, Watch, Compare);

macro_rules! operations {
    ($($message:ident $field:ident),*) => {$(
        impl From<$message> for Operation {
            fn from(operation: $message) -> Self {
                Self { $field: Some(operation), ..Self::default() }
            }
        }
    )*};
}

operations!(Range range, Put put, Delete delete, Txn txn);

impl Put {
    pub(crate) fn new(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        let (key, value) = (key.into(), value.into());
        Self {
            key,
            value,
            ..Self::default()
        }
    }

    pub(crate) fn with_lease(self, lease: i64) -> Self {
        Self { lease, ..self }
    }
}

impl Compare {
    /// Requires this revision of the last change. A missing key has 0.
    pub(crate) fn has_revision(self, revision: i64) -> Self {
        Self {
            target: 2,
            revision: Some(revision),
            ..self
        }
    }

    pub(crate) fn has_value(self, value: impl Into<Bytes>) -> Self {
        Self {
            target: 3,
            value: Some(value.into()),
            ..self
        }
    }
}

impl Txn {
    pub(crate) fn of(operations: impl IntoIterator<Item = impl Into<Operation>>) -> Self {
        let then = operations.into_iter().map(Into::into).collect();
        Self {
            then,
            ..Self::default()
        }
    }
}

impl WatchRequest {
    pub(crate) const PROGRESS: Self = Self {
        create: None,
        progress: Some(Empty {}),
    };
}

impl From<Watch> for WatchRequest {
    fn from(watch: Watch) -> Self {
        Self {
            create: Some(watch),
            progress: None,
        }
    }
}
