//! The members as Redis Sentinels.
//!
//! Some clients listen only to the Sentinel that has named their master. So a Sentinel must outlive that master, and names
//! another member. It keeps that answer while the member is fit, because a client reconnects after each change. Otherwise
//! it announces the member, and names the next one.
//!
//! The name of the master does not matter.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    num::NonZeroUsize,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use common::{protocol::Message, types::NodeId};
use lru::LruCache;
use parking_lot::Mutex;

use super::{
    Outcome,
    connection::Connection,
    replicas::Appointments,
    session::{Role, Session},
};
use crate::{
    redis::{
        commands::{Plan, option, unsupported},
        reply::Reply,
        request::Request,
    },
    service::{Other, Service},
};

/// The channel on which a Sentinel announces a new master.
pub(super) const SWITCH: &[u8] = b"+switch-master";

/// The channel on which it announces that a master is down. node-redis listens only there.
pub(super) const DOWN: &[u8] = b"+sdown";

/// The space of the announcements. No namespace has this name, so no client can publish there.
pub(super) const SPACE: &str = "/sentinel";

/// The names in the list of masters. Other commands accept any name, but redis-py searches the list.
pub(super) const MASTER_NAMES: [&str; 2] = ["raftnode", "mymaster"];

/// The number of other names that a member remembers, and their maximum size.
const MAX_NAMES: usize = 256;

/// The number of groups into which the addresses of clients fall. Each group has one master.
const GROUPS: usize = 64;

/// How often a Sentinel that is in use asks the other members.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// The state of the Sentinel in this member.
pub(super) struct Sentinel {
    /// The names of masters that users have asked for. A client ignores announcements with other names.
    names: Mutex<LruCache<(Option<String>, Bytes), ()>>,
    /// The master of each group of clients.
    masters: Mutex<[Option<NodeId>; GROUPS]>,
    was_asked: AtomicBool,
    /// Whether clients may use this member, because it had no other one to name.
    has_named_itself: AtomicBool,
    pub(super) appointments: Appointments,
}

impl Default for Sentinel {
    fn default() -> Self {
        Self {
            names: Mutex::new(LruCache::new(
                const { NonZeroUsize::new(MAX_NAMES).unwrap() },
            )),
            masters: Mutex::new([None; GROUPS]),
            was_asked: AtomicBool::new(false),
            has_named_itself: AtomicBool::new(false),
            appointments: Appointments::default(),
        }
    }
}

/// The addresses of a member: that of its client port, and that for a client of `--redis-listen`.
#[derive(Clone)]
struct Addresses([String; 2]);

impl Addresses {
    fn new(client: &str, redis: Option<&String>) -> Self {
        Self([client, redis.map_or(client, |it| it)].map(str::to_owned))
    }

    fn own(service: &Service) -> Self {
        Self::new(
            service.client_address(),
            service.node().redis_address.as_ref(),
        )
    }

    fn of(other: &Other) -> Self {
        let redis = other
            .report
            .as_ref()
            .and_then(|it| it.details.redis_address.as_ref());
        Self::new(&other.member.client_address, redis)
    }

    /// Returns the host and the port for a client. It stays with the kind of port that it uses.
    fn for_client(&self, session: &Session) -> Option<[String; 2]> {
        let own = session.gateway.service.node().redis_address.as_ref();
        let own_port = own.and_then(|it| it.rsplit_once(':')?.1.parse().ok());
        let is_on_redis_port = session
            .origin
            .member
            .is_some_and(|it| Some(it.port()) == own_port);
        let (host, port) = self.0[usize::from(is_on_redis_port)].rsplit_once(':')?;
        Some([host.trim_matches(['[', ']']), port].map(str::to_owned))
    }
}

/// Returns whether a member may be named as the master.
fn is_candidate(other: &Other) -> bool {
    other.member.voter && other.is_fit() == Some(true)
}

/// Returns whether this member may name itself. If it is cut off, it misses the others before it counts as unfit.
fn is_last_resort(service: &Service) -> bool {
    service.fitness().unfit().is_none() && !service.is_stalled()
}

/// Returns the master on which all Sentinels agree while a member is unfit: the leader.
fn common_master(service: &Service) -> Option<Addresses> {
    let (others, welcome) = (service.census().others(), service.welcome());
    let is_degraded = others.iter().any(|it| it.is_fit() == Some(false));
    let leader = welcome.leader.filter(|_| is_degraded)?.id;
    match others.iter().find(|it| it.member.id == leader) {
        Some(other) => is_candidate(other).then(|| Addresses::of(other)),
        None => {
            (leader == welcome.node_id && is_last_resort(service)).then(|| Addresses::own(service))
        }
    }
}

impl Sentinel {
    /// Returns the host and the port of the master for a client, unless no member is fit.
    fn master(&self, session: &Session) -> Option<[String; 2]> {
        let service = &session.gateway.service;
        // StackExchange.Redis asks all Sentinels each second while its former master is down. It opens two more
        // connections whenever the answer differs, and never closes them.
        if session.role == Role::CheckedSentinel
            && let Some(leader) = common_master(service)
        {
            return leader.for_client(session);
        }
        let (mut candidates, own) = (service.census().others(), service.welcome().node_id);
        candidates.retain(is_candidate);
        let octets = match session.origin.client.map(|it| it.ip().to_canonical()) {
            Some(IpAddr::V4(ip)) => ip.octets().to_vec(),
            Some(IpAddr::V6(ip)) => ip.octets().to_vec(),
            None => Vec::new(),
        };
        let group = octets.into_iter().map(usize::from).sum::<usize>() % GROUPS;
        let mut masters = self.masters.lock();
        // Among equals, each Sentinel prefers the member after itself.
        let best = candidates.iter().min_by_key(|other| {
            let id = other.member.id;
            let groups = masters.iter().filter(|it| **it == Some(id)).count();
            (masters[group] != Some(id), groups, id.wrapping_sub(own))
        });
        match best {
            Some(other) => {
                masters[group] = Some(other.member.id);
                Addresses::of(other).for_client(session)
            }
            None if is_last_resort(service) => {
                self.has_named_itself.store(true, Relaxed);
                Addresses::own(service).for_client(session)
            }
            None => None,
        }
    }

    /// Returns the host and the port of this member if it is a [replica](super::replicas) for a client, and those of
    /// its master.
    fn replica(&self, session: &Session) -> Option<([String; 2], [String; 2])> {
        let service = &session.gateway.service;
        // StackExchange.Redis would find two masters when it reconnects, and spread its commands over both.
        if session.role == Role::CheckedSentinel
            || !is_last_resort(service)
            || self.appointments.has_writer(session)
        {
            return None;
        }
        let own = Addresses::own(service).for_client(session)?;
        let master = self.master(session).filter(|master| *master != own)?;
        Some((own, master))
    }

    fn add_name(&self, user: &Option<String>, name: &[u8]) {
        if name.len() <= MAX_NAMES && MASTER_NAMES.iter().all(|it| it.as_bytes() != name) {
            let name = Bytes::copy_from_slice(name);
            self.names.lock().put((user.clone(), name), ());
        }
    }

    /// Returns the messages that an announcement becomes for a client.
    pub(super) fn messages(&self, session: &Session, announcement: &Message) -> Vec<Bytes> {
        let content = String::from_utf8_lossy(&announcement.content);
        let old = content.split_once(' ').and_then(|(client, redis)| {
            Addresses([client, redis].map(str::to_owned)).for_client(session)
        });
        let (Some(old), Some(new)) = (old, self.master(session)) else {
            return Vec::new();
        };
        let (start, end) = match announcement.channel == DOWN {
            true => ("master ", old.join(" ")),
            false => ("", [old, new].concat().join(" ")),
        };
        let names = self.names.lock();
        let own = names.iter().filter(|((user, _), ())| *user == session.user);
        let all = MASTER_NAMES.into_iter().map(str::as_bytes);
        all.chain(own.map(|((_, name), ())| &name[..]))
            .map(|name| {
                [start.as_bytes(), name, b" ", end.as_bytes()]
                    .concat()
                    .into()
            })
            .collect()
    }

    /// Tells the subscribers of this member when a master is unfit, is gone or hangs.
    pub(super) async fn announce_failovers(self: Arc<Self>, service: Weak<Service>) {
        // The members that clients may use, and whether each is announced.
        let mut masters: BTreeMap<NodeId, (Addresses, bool)> = BTreeMap::new();
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            let Some(service) = service.upgrade() else {
                return;
            };
            let channels = service.hub().map(|hub| hub.channels()).ok();
            let channels = channels.filter(|it| it.has_subscribers(SPACE));
            if channels.is_none() && !self.was_asked.load(Relaxed) {
                continue;
            }
            let others = service.census().survey(|_| true).await.unwrap_or_default();
            for other in others.iter().filter(|it| it.member.voter) {
                let (addresses, is_announced) = masters
                    .entry(other.member.id)
                    .or_insert_with(|| (Addresses::of(other), false));
                *addresses = Addresses::of(other);
                *is_announced &= !is_candidate(other);
            }
            let has_candidate = others.iter().any(is_candidate);
            let Some(channels) = channels.filter(|_| has_candidate || is_last_resort(&service))
            else {
                continue;
            };
            let mut left = Vec::new();
            masters.retain(|id, (addresses, is_announced)| {
                let other = others.iter().find(|it| it.member.id == *id);
                let is_unfit = other.is_none_or(|it| it.is_fit() == Some(false));
                if is_unfit && !std::mem::replace(is_announced, true) {
                    left.push(addresses.clone());
                }
                other.is_some()
            });
            if has_candidate && self.has_named_itself.swap(false, Relaxed) {
                left.push(Addresses::own(&service));
            }
            for Addresses(addresses) in left {
                channels.deliver(Vec::from([DOWN, SWITCH].map(|channel| Message {
                    namespace: SPACE.to_owned(),
                    channel: Bytes::from_static(channel),
                    is_sharded: false,
                    content: addresses.join(" ").into(),
                })));
            }
        }
    }
}

/// Returns whether channels are those of a client that listens to a Sentinel, and to nothing else.
pub(super) fn are_events<'a>(mut channels: impl Iterator<Item = &'a Bytes> + Clone) -> bool {
    let mut all = channels.clone();
    all.all(|it| it.starts_with(b"+") || it.starts_with(b"-")) && channels.any(|it| it == SWITCH)
}

impl Connection<'_> {
    /// Runs SENTINEL after a look at the other members. The client may ask because its master has just died.
    pub(super) async fn ask_sentinel(&mut self, request: Request) -> Outcome<Reply> {
        let service = &self.server.gateway.service;
        // A member without a cluster knows no master.
        let _ = service.census().survey(|_| true).await;
        Ok(answer(&mut self.session, request)?)
    }
}

/// Describes a replica. Some clients find a field by its position, so these are in the order of Redis.
fn describe_replica([host, port]: &[String; 2], [master_host, master_port]: &[String; 2]) -> Reply {
    let fields = [
        ("name", &*format!("{host}:{port}")),
        ("ip", host),
        ("port", port),
        ("runid", ""),
        ("flags", "slave"),
        ("link-pending-commands", "0"),
        ("link-refcount", "1"),
        ("last-ping-sent", "0"),
        ("last-ok-ping-reply", "0"),
        ("last-ping-reply", "0"),
        ("down-after-milliseconds", "2000"),
        ("info-refresh", "0"),
        ("role-reported", "slave"),
        ("role-reported-time", "0"),
        ("master-link-down-time", "0"),
        ("master-link-status", "ok"),
        ("master-host", master_host),
        ("master-port", master_port),
        ("slave-priority", "100"),
        ("slave-repl-offset", "0"),
    ]
    .map(|(name, value)| (Reply::text(name), Reply::text(value)));
    Reply::Map(fields.into())
}

/// Runs SENTINEL with what this member knows.
pub(super) fn answer(session: &mut Session, request: Request) -> Plan<Reply> {
    let (sentinel, others) = (&session.sentinel, session.gateway.service.census().others());
    sentinel.was_asked.store(true, Relaxed);
    if let [_, _, name] = &request[..] {
        sentinel.add_name(&session.user, name);
    }
    let entry = |name: &'static str, value: &str| (Reply::text(name), Reply::text(value));
    let describe = |name: Bytes| {
        let [host, port] = sentinel.master(session)?;
        Some(Reply::Map(vec![
            (Reply::text("name"), Reply::Bytes(name)),
            entry("ip", &host),
            entry("port", &port),
            entry("flags", "master"),
            entry(
                "num-slaves",
                &sentinel.replica(session).iter().count().to_string(),
            ),
            entry("num-other-sentinels", &others.len().to_string()),
            entry("quorum", "1"),
        ]))
    };
    Ok(match (&*option(&request[1]), &request[2..]) {
        ("get-master-addr-by-name", [_]) => match sentinel.master(session) {
            Some(address) => Reply::Array(address.map(Reply::text).into()),
            None => Reply::NullArray,
        },
        ("masters", []) => {
            let masters = MASTER_NAMES
                .into_iter()
                .filter_map(|name| describe(name.into()));
            Reply::Array(masters.collect())
        }
        ("master", [name]) => {
            describe(name.clone()).ok_or_else(|| Reply::error("No such master with that name"))?
        }
        ("sentinels", [_]) => {
            let sentinels = others.iter().filter_map(|other| {
                let [host, port] = Addresses::of(other).for_client(session)?;
                Some(Reply::Map(vec![
                    entry("name", &other.member.name),
                    entry("ip", &host),
                    entry("port", &port),
                    entry("flags", "sentinel"),
                ]))
            });
            Reply::Array(sentinels.collect())
        }
        ("replicas" | "slaves", [_]) => {
            let replicas = sentinel.replica(session).map(|(own, master)| {
                let described = describe_replica(&own, &master);
                sentinel.appointments.make(session, master);
                described
            });
            Reply::Array(replicas.into_iter().collect())
        }
        (other, _) => return Err(unsupported("SENTINEL", other)),
    })
}
