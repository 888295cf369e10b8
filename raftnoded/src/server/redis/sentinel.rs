//! The members as Redis Sentinels.
//!
//! The [`roles`](super::roles) say which members are masters. Some clients listen only to the Sentinel that has named
//! their master. So a Sentinel must outlive that master, and names another member if it can. It keeps that answer while
//! the member is a master, because a client reconnects after each change. It announces a member that is no longer fit.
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
    origin::Origin,
    roles::{Role, Roles},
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
        }
    }
}

/// The addresses of a member: that of its client port, and that for a client of `--redis-listen`.
#[derive(Clone)]
struct Addresses([String; 2]);

impl Addresses {
    fn new(client: &str, redis: Option<&String>) -> Self {
        Self([client, redis.map_or(client, |address| address)].map(str::to_owned))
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
            .and_then(|report| report.details.redis_address.as_ref());
        Self::new(&other.member.client_address, redis)
    }

    /// Returns the host and the port for a client. It stays with the kind of port that it uses.
    fn for_client(&self, asker: &Asker<'_>) -> Option<[String; 2]> {
        let own = asker.service.node().redis_address.as_ref();
        let own_port = own.and_then(|address| address.rsplit_once(':')?.1.parse().ok());
        let is_on_redis_port = asker
            .origin
            .member
            .is_some_and(|member| Some(member.port()) == own_port);
        let (host, port) = self.0[usize::from(is_on_redis_port)].rsplit_once(':')?;
        Some([host.trim_matches(['[', ']']), port].map(str::to_owned))
    }
}

/// The roles of the members, with their addresses.
struct Layout<'a> {
    service: &'a Service,
    own: NodeId,
    others: Vec<Other>,
    roles: Roles,
}

impl<'a> Layout<'a> {
    fn of(service: &'a Service) -> Self {
        let others = service.census().others();
        Self {
            service,
            own: service.welcome().node_id,
            roles: Roles::of(service, &others),
            others,
        }
    }

    /// Returns the host and the port of a member for a client.
    fn address(&self, id: NodeId, asker: &Asker<'_>) -> Option<[String; 2]> {
        let other = self.others.iter().find(|other| other.member.id == id);
        let addresses = other.map_or_else(|| Addresses::own(self.service), Addresses::of);
        addresses.for_client(asker)
    }

    fn is_degraded(&self) -> bool {
        let mut others = self.others.iter();
        others.any(|other| other.is_fit() == Some(false))
    }
}

/// Returns the group of a client, by its address.
fn group_of(asker: &Asker<'_>) -> usize {
    let octets = match asker.origin.client.map(|client| client.ip().to_canonical()) {
        Some(IpAddr::V4(ip)) => ip.octets().to_vec(),
        Some(IpAddr::V6(ip)) => ip.octets().to_vec(),
        None => Vec::new(),
    };
    octets.into_iter().map(usize::from).sum::<usize>() % GROUPS
}

/// What the Sentinel needs to know about a client.
pub(super) struct Asker<'a> {
    pub(super) service: &'a Arc<Service>,
    pub(super) origin: &'a Origin,
    pub(super) role: Role,
    pub(super) user: &'a Option<String>,
}

impl Asker<'_> {
    /// Returns the host and the port of the master, if this member is a replica for the client.
    pub(super) fn replica_of(&self) -> Option<[String; 2]> {
        if !self.role.may_expect_replica() {
            return None;
        }
        let layout = Layout::of(self.service);
        layout.address(layout.roles.master_of(layout.own)?, self)
    }

    /// Takes a look at the other members, if they decide the role of this one. A client may have been sent here just now.
    pub(super) async fn update_role(&self) {
        let service = self.service;
        let welcome = service.welcome();

        // The voter with the lowest id is never the replica.
        let mut voters = welcome.members.iter().filter(|member| member.voter);
        let may_be_replica = voters.any(|voter| voter.id < welcome.node_id);

        if may_be_replica && self.role.may_expect_replica() {
            let _ = service.census().survey(|_| true).await;
        }
    }
}

impl Sentinel {
    /// Returns the host and the port of the master for a client, unless no member is fit.
    fn master(&self, asker: &Asker<'_>) -> Option<[String; 2]> {
        let layout = Layout::of(asker.service);
        let (own, candidates) = (layout.own, &layout.roles.masters);

        // StackExchange.Redis asks all Sentinels each second while its former master is down. It opens two more
        // connections whenever the answer differs, and never closes them. So all Sentinels give it the same one.
        if asker.role == Role::CheckedSentinel && layout.is_degraded() {
            return layout.address(*candidates.first()?, asker);
        }

        // Prefer another member, and then the last answer. A first reader would take the replica away, so avoid that one.
        // Among the rest, take the member with the fewest groups, and then the next id.
        let (group, mut masters) = (group_of(asker), self.masters.lock());
        let best = candidates.iter().copied().min_by_key(|&id| {
            let groups = masters.iter().filter(|named| **named == Some(id)).count();
            let is_new = masters[group] != Some(id);
            let is_replica = layout.roles.replica == Some(id);
            (id == own, is_new, is_replica, groups, id.wrapping_sub(own))
        })?;

        masters[group] = Some(best);
        self.has_named_itself.fetch_or(best == own, Relaxed);
        layout.address(best, asker)
    }

    /// Returns the host and the port of the replica for a client, and those of its master.
    fn replica(&self, asker: &Asker<'_>) -> Option<([String; 2], [String; 2])> {
        // StackExchange.Redis would find two masters when it reconnects, and spread its commands over both.
        if asker.role == Role::CheckedSentinel {
            return None;
        }

        let layout = Layout::of(asker.service);
        let replica = layout.address(layout.roles.replica?, asker)?;

        // The client's master may be the replica itself, until this first reader is noted.
        let first = || layout.address(*layout.roles.masters.first()?, asker);
        let master = self.master(asker).filter(|master| *master != replica);
        Some((replica, master.or_else(first)?))
    }

    /// Runs SENTINEL with what this member knows.
    pub(super) fn answer(&self, asker: &Asker<'_>, request: Request) -> Plan<Reply> {
        let others = asker.service.census().others();
        self.was_asked.store(true, Relaxed);
        if let [_, _, name] = &request[..] {
            self.add_name(asker.user, name);
        }

        let entry = |name: &'static str, value: &str| (Reply::text(name), Reply::text(value));
        let describe = |name: Bytes| {
            let [host, port] = self.master(asker)?;
            Some(Reply::Map(vec![
                (Reply::text("name"), Reply::Bytes(name)),
                entry("ip", &host),
                entry("port", &port),
                entry("flags", "master"),
                entry(
                    "num-slaves",
                    &self.replica(asker).iter().count().to_string(),
                ),
                entry("num-other-sentinels", &others.len().to_string()),
                entry("quorum", "1"),
            ]))
        };

        Ok(match (&*option(&request[1]), &request[2..]) {
            ("get-master-addr-by-name", [_]) => match self.master(asker) {
                Some(address) => Reply::Array(address.map(Reply::text).into()),
                None => Reply::NullArray,
            },
            ("masters", []) => {
                let masters = MASTER_NAMES
                    .into_iter()
                    .filter_map(|name| describe(name.into()));
                Reply::Array(masters.collect())
            }
            ("master", [name]) => describe(name.clone())
                .ok_or_else(|| Reply::error("No such master with that name"))?,
            ("sentinels", [_]) => {
                let sentinels = others.iter().filter_map(|other| {
                    let [host, port] = Addresses::of(other).for_client(asker)?;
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
                let replica = self.replica(asker);
                if replica.is_some() {
                    asker.service.census().note_redis_reader();
                }
                let described =
                    replica.map(|(replica, master)| describe_replica(&replica, &master));
                Reply::Array(described.into_iter().collect())
            }
            (other, _) => return Err(unsupported("SENTINEL", other)),
        })
    }

    fn add_name(&self, user: &Option<String>, name: &[u8]) {
        if name.len() <= MAX_NAMES && MASTER_NAMES.iter().all(|known| known.as_bytes() != name) {
            let name = Bytes::copy_from_slice(name);
            self.names.lock().put((user.clone(), name), ());
        }
    }

    /// Returns the messages that an announcement becomes for a client.
    pub(super) fn messages(&self, asker: &Asker<'_>, announcement: &Message) -> Vec<Bytes> {
        let content = String::from_utf8_lossy(&announcement.content);
        let old = content.split_once(' ').and_then(|(client, redis)| {
            Addresses([client, redis].map(str::to_owned)).for_client(asker)
        });
        let (Some(old), Some(new)) = (old, self.master(asker)) else {
            return Vec::new();
        };
        let (start, end) = match announcement.channel == DOWN {
            true => ("master ", old.join(" ")),
            false => ("", [old, new].concat().join(" ")),
        };
        let names = self.names.lock();
        let own = names.iter().filter(|((user, _), ())| user == asker.user);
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
            let channels = channels.filter(|channels| channels.has_subscribers(SPACE));
            if channels.is_none() && !self.was_asked.load(Relaxed) {
                continue;
            }
            let others = service.census().survey(|_| true).await.unwrap_or_default();
            for other in others.iter().filter(|other| other.member.voter) {
                let (addresses, is_announced) = masters
                    .entry(other.member.id)
                    .or_insert_with(|| (Addresses::of(other), false));
                *addresses = Addresses::of(other);
                *is_announced &= other.is_fit() != Some(true);
            }

            let Layout { own, roles, .. } = Layout::of(&service);
            let Some(channels) = channels.filter(|_| !roles.masters.is_empty()) else {
                continue;
            };

            let mut left = Vec::new();
            masters.retain(|id, (addresses, is_announced)| {
                let other = others.iter().find(|other| other.member.id == *id);
                let is_unfit = other.is_none_or(|other| other.is_fit() == Some(false));
                if is_unfit && !std::mem::replace(is_announced, true) {
                    left.push(addresses.clone());
                }
                other.is_some()
            });

            let has_other_master = roles.masters.iter().any(|id| *id != own);
            if has_other_master && self.has_named_itself.swap(false, Relaxed) {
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
    all.all(|channel| channel.starts_with(b"+") || channel.starts_with(b"-"))
        && channels.any(|channel| channel == SWITCH)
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
