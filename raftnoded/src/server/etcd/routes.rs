//! The paths of the calls, and the advice for those that are left out.

use super::encoding::Encoding;

/// The call that a path names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    Range,
    Put,
    Delete,
    Txn,
    Compact,
    Watch,
    Grant,
    Revoke,
    KeepAlive,
    TimeToLive,
    Leases,
    Lock,
    Unlock,
    Campaign,
    Proclaim,
    Leader,
    Observe,
    Resign,
    Members,
    Status,
    Alarm,
    Defragment,
    Authenticate,
    AuthStatus,
    CheckHealth,
    Health,
    Version,
    /// A call that is left out, and what to do instead.
    Unimplemented(&'static str),
}

impl Route {
    /// Returns whether the call stays at a member that is unfit. It writes, or describes that member.
    ///
    /// The reads in a range or a transaction [end](super::call::Call::run) by themselves.
    pub(super) fn is_patient(self) -> bool {
        matches!(
            self,
            Range
                | Put
                | Delete
                | Txn
                | Compact
                | Grant
                | Revoke
                | Unlock
                | Proclaim
                | Resign
                | Members
                | Status
                | Alarm
                | Defragment
        )
    }
}

use Route::{Unimplemented as Instead, *};

/// Each call with its path in gRPC, and its path in JSON after the version. A path that ends in `*` stands for all with
/// that start.
#[rustfmt::skip]
const ROUTES: &[(&str, &str, Route)] = &[
    ("/etcdserverpb.KV/Range",                   "kv/range",                       Range),
    ("/etcdserverpb.KV/Put",                     "kv/put",                         Put),
    ("/etcdserverpb.KV/Txn",                     "kv/txn",                         Txn),
    ("/etcdserverpb.KV/DeleteRange",             "kv/deleterange",                 Delete),
    ("/etcdserverpb.KV/Compact",                 "kv/compaction",                  Compact),
    ("/etcdserverpb.Watch/Watch",                "watch",                          Watch),
    ("/etcdserverpb.Lease/LeaseGrant",           "lease/grant",                    Grant),
    ("/etcdserverpb.Lease/LeaseRevoke",          "lease/revoke",                   Revoke),
    ("/etcdserverpb.Lease/LeaseKeepAlive",       "lease/keepalive",                KeepAlive),
    ("/etcdserverpb.Lease/LeaseTimeToLive",      "lease/timetolive",               TimeToLive),
    ("/etcdserverpb.Lease/LeaseLeases",          "lease/leases",                   Leases),
    ("",                                         "kv/lease/revoke",                Revoke),
    ("",                                         "kv/lease/timetolive",            TimeToLive),
    ("",                                         "kv/lease/leases",                Leases),
    ("/v3lockpb.Lock/Lock",                      "lock/lock",                      Lock),
    ("/v3lockpb.Lock/Unlock",                    "lock/unlock",                    Unlock),
    ("/v3electionpb.Election/Campaign",          "election/campaign",              Campaign),
    ("/v3electionpb.Election/Proclaim",          "election/proclaim",              Proclaim),
    ("/v3electionpb.Election/Leader",            "election/leader",                Leader),
    ("/v3electionpb.Election/Observe",           "election/observe",               Observe),
    ("/v3electionpb.Election/Resign",            "election/resign",                Resign),
    ("/etcdserverpb.Cluster/MemberList",         "cluster/member/list",            Members),
    ("/etcdserverpb.Maintenance/Status",         "maintenance/status",             Status),
    ("/etcdserverpb.Maintenance/Alarm",          "maintenance/alarm",              Alarm),
    ("/etcdserverpb.Maintenance/Defragment",     "maintenance/defragment",         Defragment),
    ("/etcdserverpb.Auth/Authenticate",          "auth/authenticate",              Authenticate),
    ("/etcdserverpb.Auth/AuthStatus",            "auth/status",                    AuthStatus),
    ("/grpc.health.v1.Health/Check",             "",                               CheckHealth),
    ("/etcdserverpb.Cluster/*",                  "cluster/*",                      Instead("change the members with `raftctl members`")),
    ("/etcdserverpb.Auth/User*",                 "auth/user/*",                    Instead("manage users with `raftctl user`, and their passwords with `raftctl token`")),
    ("/etcdserverpb.Auth/Role*",                 "auth/role/*",                    Instead("manage roles with `raftctl role`")),
    ("/etcdserverpb.Auth/*",                     "auth/*",                         Instead("a cluster is open or secured from its start; `raftctl whoami` shows which")),
    ("/etcdserverpb.Maintenance/Snapshot",       "maintenance/snapshot",           Instead("save a backup with `raftctl snapshot save FILE`")),
    ("/etcdserverpb.Maintenance/Hash*",          "maintenance/hash*",              Instead("check the members with `raftctl health`")),
    ("/etcdserverpb.Maintenance/MoveLeader",     "maintenance/transfer-leadership", Instead("choose another leader with `raftctl leader transfer`")),
    ("/etcdserverpb.Maintenance/Downgrade",      "maintenance/downgrade",          Instead("see whether the members can go back with `raftctl upgrade status`")),
    ("/etcdserverpb.KV/RangeStream",             "",                               Instead("read the keys with Range, in pages")),
];

/// The starts of the paths in JSON. Older clients use the last two.
const VERSIONS: [&str; 3] = ["/v3/", "/v3beta/", "/v3alpha/"];

const UNKNOWN: Route =
    Instead("this is not a call of etcd 3.5; `raftctl --help` lists what the cluster can do");

fn matches(pattern: &str, path: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(start) => path.starts_with(start),
        None => !path.is_empty() && path == pattern,
    }
}

/// Returns the call with a path in gRPC.
pub(super) fn of_grpc(path: &str) -> (Route, Encoding) {
    let found = ROUTES.iter().find(|it| matches(it.0, path));
    (found.map_or(UNKNOWN, |it| it.2), Encoding::Grpc)
}

/// Returns the call with a path in JSON, unless the path belongs to another API.
pub(super) fn of_json(path: &str) -> Option<(Route, Encoding)> {
    let route = match path {
        "/version" => Version,
        "/health" => Health,
        _ => {
            let path = VERSIONS.iter().find_map(|it| path.strip_prefix(it))?;
            let found = ROUTES.iter().find(|it| matches(it.1, path));
            found.map_or(UNKNOWN, |it| it.2)
        }
    };
    Some((route, Encoding::Json))
}
