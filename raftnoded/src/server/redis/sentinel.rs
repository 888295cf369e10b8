//! The members as Redis Sentinels.
//!
//! A Redis client asks a Sentinel for the address of its master. It then subscribes there, to learn of a failover:
//!
//! ```text
//! > SENTINEL get-master-addr-by-name shop
//! 10.0.0.2 7420
//! > SUBSCRIBE +switch-master
//! shop 10.0.0.2 7420 10.0.0.3 7420        (when 10.0.0.2 has failed)
//! ```
//!
//! Each member is such a Sentinel, and the [`roles`](super::roles) say which members it may name. It follows three rules:
//!
//! - It names another member if it can. Some clients listen only to the Sentinel that has named their master, so that
//!   Sentinel must outlive the master.
//! - It keeps its answer while that member is a master, because a client reconnects after each change.
//! - It announces a member that is no longer fit.
//!
//! The name of the master, here `shop`, does not change the answer.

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
use common::{protocol::Message, transport::HostPort, types::NodeId};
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

/// The number of other names that a member remembers.
const MAX_NAMES: usize = 256;

/// The maximum size of such a name.
const MAX_NAME_BYTES: usize = 256;

/// The number of groups into which the addresses of clients fall. Each group has one master.
const GROUPS: usize = 64;

/// How often a Sentinel that is in use asks the other members.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// The host and the port of a member, as a client gets them.
type HostAndPort = [String; 2];

/// The state of the Sentinel in this member.
pub(super) struct Sentinel {
    /// The names of masters that users have asked for. A client ignores announcements with other names.
    names: Mutex<LruCache<(Option<String>, Bytes), ()>>,
    /// The master of each group of clients.
    masters: Mutex<[Option<NodeId>; GROUPS]>,
    /// Whether any client has sent SENTINEL. Without that or a subscriber, the Sentinel does not ask the other members.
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

/// The addresses at which a member serves Redis clients.
#[derive(Clone)]
struct Addresses {
    /// The address of its client port.
    client: String,
    /// The address of `--redis-listen`, or else that of the client port again.
    redis: String,
}

impl Addresses {
    fn new(client: &str, redis: Option<&str>) -> Self {
        Self {
            client: client.to_owned(),
            redis: redis.unwrap_or(client).to_owned(),
        }
    }

    fn own(service: &Service) -> Self {
        let redis = service.node().redis_address.as_deref();
        Self::new(service.client_address(), redis)
    }

    fn of(other: &Other) -> Self {
        let report = other.report.as_ref();
        let redis = report.and_then(|report| report.details.redis_address.as_deref());
        Self::new(&other.member.client_address, redis)
    }

    /// Returns the content of an announcement about this member. It has both addresses, because each subscriber needs
    /// the one for its kind of port.
    fn encode(&self) -> Bytes {
        format!("{} {}", self.client, self.redis).into()
    }

    fn decode(content: &[u8]) -> Option<Self> {
        let content = String::from_utf8_lossy(content);
        let (client, redis) = content.split_once(' ')?;
        Some(Self::new(client, Some(redis)))
    }

    /// Returns the host and the port for a client. The client stays with the kind of port that it uses.
    fn for_client(&self, asker: &Asker<'_>) -> Option<HostAndPort> {
        let address = if asker.is_on_redis_port() {
            &self.redis
        } else {
            &self.client
        };

        // Redis clients expect an IPv6 host without its brackets.
        let address = HostPort::parse(address)?;
        Some([address.host().to_owned(), address.port.to_string()])
    }
}

/// The roles of the members, with their addresses.
struct Layout<'a> {
    service: &'a Service,
    own_id: NodeId,
    others: Vec<Other>,
    roles: Roles,
}

impl<'a> Layout<'a> {
    /// Returns the layout as of the last survey of the other members.
    fn of(service: &'a Service) -> Self {
        let others = service.census().others();
        Self {
            service,
            own_id: service.welcome().node_id,
            roles: Roles::of(service, &others),
            others,
        }
    }

    /// Returns the host and the port of a member for a client.
    fn address(&self, id: NodeId, asker: &Asker<'_>) -> Option<HostAndPort> {
        let addresses = match self.others.iter().find(|other| other.member.id == id) {
            Some(other) => Addresses::of(other),
            None => Addresses::own(self.service),
        };
        addresses.for_client(asker)
    }

    /// Returns the host and the port of the master with the lowest id.
    fn first_master(&self, asker: &Asker<'_>) -> Option<HostAndPort> {
        let id = *self.roles.masters.first()?;
        self.address(id, asker)
    }

    /// Returns whether another member is known to be unfit.
    fn is_degraded(&self) -> bool {
        self.others
            .iter()
            .any(|other| other.is_fit() == Some(false))
    }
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
    pub(super) fn replica_of(&self) -> Option<HostAndPort> {
        if !self.role.may_expect_replica() {
            return None;
        }

        let layout = Layout::of(self.service);
        let master = layout.roles.master_of(layout.own_id)?;
        layout.address(master, self)
    }

    /// Asks the other members for their status, if that decides the role of this one. Another Sentinel may just have sent
    /// the client here, and the last survey may be older than that.
    pub(super) async fn update_role(&self) {
        let service = self.service;
        let welcome = service.welcome();

        // The voter with the lowest id is never the replica, so it need not ask.
        let mut voters = welcome.members.iter().filter(|member| member.voter);
        let may_be_replica = voters.any(|voter| voter.id < welcome.node_id);

        if may_be_replica && self.role.may_expect_replica() {
            let _ = service.census().survey(|_| true).await;
        }
    }

    /// Returns whether the client has connected to the port of `--redis-listen`.
    fn is_on_redis_port(&self) -> bool {
        let redis_address = self.service.node().redis_address.as_deref();
        let redis_port = redis_address
            .and_then(HostPort::parse)
            .map(|address| address.port);

        let connected_to = self.origin.member;
        connected_to.is_some_and(|address| Some(address.port()) == redis_port)
    }

    /// Returns the group of the client. All connections from one IP address are in the same group.
    fn group(&self) -> usize {
        let ip = self.origin.client.map(|client| client.ip().to_canonical());
        let octets = match ip {
            Some(IpAddr::V4(ip)) => ip.octets().to_vec(),
            Some(IpAddr::V6(ip)) => ip.octets().to_vec(),
            None => Vec::new(),
        };

        let sum: usize = octets.into_iter().map(usize::from).sum();
        sum % GROUPS
    }
}

impl Sentinel {
    /// Chooses the master for a client, and returns its host and its port. Returns `None` if no member is fit.
    fn master(&self, asker: &Asker<'_>) -> Option<HostAndPort> {
        let layout = Layout::of(asker.service);
        let own_id = layout.own_id;

        // StackExchange.Redis asks all Sentinels each second while its former master is down. It opens two more
        // connections whenever the answer differs, and never closes them. So all Sentinels give it the same one.
        if asker.role == Role::CheckedSentinel && layout.is_degraded() {
            return layout.first_master(asker);
        }

        // Choose the candidate with the lowest rank. An earlier field of the rank outweighs all later ones.
        let group = asker.group();
        let mut masters = self.masters.lock();
        let candidates = layout.roles.masters.iter().copied();
        let chosen = candidates.min_by_key(|&id| {
            // Prefer another member, and then the last answer.
            let is_own = id == own_id;
            let is_new = masters[group] != Some(id);

            // Avoid the replica, because it stops being a master as soon as it has a reader.
            let is_replica = layout.roles.replica == Some(id);

            // Spread the clients: take the member with the fewest groups, and then the next id after this member's.
            let groups = masters.iter().filter(|named| **named == Some(id)).count();
            let distance = id.wrapping_sub(own_id);

            (is_own, is_new, is_replica, groups, distance)
        })?;

        masters[group] = Some(chosen);
        self.has_named_itself.fetch_or(chosen == own_id, Relaxed);
        layout.address(chosen, asker)
    }

    /// Returns the host and the port of the replica for a client, and those of its master.
    fn replica(&self, asker: &Asker<'_>) -> Option<(HostAndPort, HostAndPort)> {
        // StackExchange.Redis gets no replica. It would find two masters when it reconnects, and spread its commands over
        // both.
        if asker.role == Role::CheckedSentinel {
            return None;
        }

        let layout = Layout::of(asker.service);
        let replica = layout.address(layout.roles.replica?, asker)?;

        // Until the first reader is noted, the client's master may be the replica itself. Name the first master then.
        let master = match self.master(asker) {
            Some(master) if master != replica => master,
            _ => layout.first_master(asker)?,
        };
        Some((replica, master))
    }

    /// Runs SENTINEL with what this member knows.
    pub(super) fn answer(&self, asker: &Asker<'_>, request: Request) -> Plan<Reply> {
        let others = asker.service.census().others();

        // Prepare for announcements. They must have the name of the master that the client uses.
        self.was_asked.store(true, Relaxed);
        if let [_, _, name] = &request[..] {
            self.add_name(asker.user, name);
        }

        let describe_master = |name: Bytes| self.describe_master(asker, name, others.len());

        Ok(match (&*option(&request[1]), &request[2..]) {
            ("get-master-addr-by-name", [_]) => match self.master(asker) {
                Some(address) => Reply::Array(address.map(Reply::text).into()),
                None => Reply::NullArray,
            },
            ("masters", []) => {
                let masters = MASTER_NAMES
                    .into_iter()
                    .filter_map(|name| describe_master(name.into()));
                Reply::Array(masters.collect())
            }
            ("master", [name]) => describe_master(name.clone())
                .ok_or_else(|| Reply::error("No such master with that name"))?,
            ("sentinels", [_]) => {
                let sentinels = others
                    .iter()
                    .filter_map(|other| describe_sentinel(other, asker));
                Reply::Array(sentinels.collect())
            }
            ("replicas" | "slaves", [_]) => {
                let mut replicas = Vec::new();
                if let Some((replica, master)) = self.replica(asker) {
                    // The client may check the role of that member, which must therefore stop reporting a master.
                    asker.service.census().note_redis_reader();
                    replicas.push(describe_replica(&replica, &master));
                }
                Reply::Array(replicas)
            }
            (subcommand, _) => return Err(unsupported("SENTINEL", subcommand)),
        })
    }

    /// Describes the master of a client under a `name`. Returns `None` if no member is fit.
    fn describe_master(
        &self,
        asker: &Asker<'_>,
        name: Bytes,
        other_sentinels: usize,
    ) -> Option<Reply> {
        let [host, port] = self.master(asker)?;
        let replicas = usize::from(self.replica(asker).is_some());

        Some(Reply::Map(vec![
            (Reply::text("name"), Reply::Bytes(name)),
            field("ip", &host),
            field("port", &port),
            field("flags", "master"),
            field("num-slaves", &replicas.to_string()),
            field("num-other-sentinels", &other_sentinels.to_string()),
            field("quorum", "1"),
        ]))
    }

    /// Remembers the name of a master for the announcements to a user.
    fn add_name(&self, user: &Option<String>, name: &[u8]) {
        let is_always_announced = MASTER_NAMES.iter().any(|known| known.as_bytes() == name);
        if name.len() <= MAX_NAME_BYTES && !is_always_announced {
            let name = Bytes::copy_from_slice(name);
            self.names.lock().put((user.clone(), name), ());
        }
    }

    /// Returns the messages that an announcement becomes for a client: one for each name that it may use for its master.
    pub(super) fn messages(&self, asker: &Asker<'_>, announcement: &Message) -> Vec<Bytes> {
        // The announcement names only the old master, because the new one differs between clients.
        let announced = Addresses::decode(&announcement.content);
        let old_master = announced.and_then(|addresses| addresses.for_client(asker));
        let new_master = self.master(asker);
        let (Some(old_master), Some(new_master)) = (old_master, new_master) else {
            return Vec::new();
        };

        // A message is "master NAME HOST PORT" on `DOWN`, and "NAME HOST PORT NEW_HOST NEW_PORT" on `SWITCH`.
        let (prefix, addresses) = if announcement.channel == DOWN {
            ("master ", old_master.join(" "))
        } else {
            ("", [old_master, new_master].concat().join(" "))
        };

        // Use the fixed names, and those that this user has asked for. The names of other users stay private.
        let remembered = self.names.lock();
        let mut names: Vec<&[u8]> = MASTER_NAMES.into_iter().map(str::as_bytes).collect();
        for ((user, name), ()) in remembered.iter() {
            if user == asker.user {
                names.push(&name[..]);
            }
        }

        let mut messages = Vec::new();
        for name in names {
            let message = [prefix.as_bytes(), name, b" ", addresses.as_bytes()].concat();
            messages.push(Bytes::from(message));
        }
        messages
    }

    /// Tells the subscribers of this member when a master is unfit, is gone or hangs.
    pub(super) async fn announce_failovers(self: Arc<Self>, service: Weak<Service>) {
        let mut voters = WatchedVoters::default();

        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            let Some(service) = service.upgrade() else {
                return;
            };

            // Do nothing until some client uses this Sentinel.
            let channels = service.hub().map(|hub| hub.channels()).ok();
            let subscribed = channels.filter(|channels| channels.has_subscribers(SPACE));
            if subscribed.is_none() && !self.was_asked.load(Relaxed) {
                continue;
            }

            // Ask the other members even without a subscriber, because the answers to SENTINEL use the last survey.
            let others = service.census().survey(|_| true).await.unwrap_or_default();
            voters.update(&others);

            // Postpone the announcements until there is a subscriber, and a master to which it can move.
            let Layout { own_id, roles, .. } = Layout::of(&service);
            let Some(channels) = subscribed.filter(|_| !roles.masters.is_empty()) else {
                continue;
            };

            // Clients must leave the failed voters. They must also leave this member once there is another master,
            // because their Sentinel would otherwise fail together with their master.
            let mut former_masters = voters.take_failed(&others);
            let has_other_master = roles.masters.iter().any(|id| *id != own_id);
            if has_other_master && self.has_named_itself.swap(false, Relaxed) {
                former_masters.push(Addresses::own(&service));
            }

            for addresses in former_masters {
                let announcements = [DOWN, SWITCH].map(|channel| Message {
                    namespace: SPACE.to_owned(),
                    channel: Bytes::from_static(channel),
                    is_sharded: false,
                    content: addresses.encode(),
                });
                channels.deliver(Vec::from(announcements));
            }
        }
    }
}

/// The other voters, which clients may use as masters. Each failure of one is announced once.
#[derive(Default)]
struct WatchedVoters {
    by_id: BTreeMap<NodeId, WatchedVoter>,
}

struct WatchedVoter {
    /// Its last known addresses. They are still needed after it has left the cluster.
    addresses: Addresses,
    /// Whether it was announced, and has not been fit since.
    is_announced: bool,
}

impl WatchedVoters {
    /// Notes the voters of a survey. One that is fit again will be announced at its next failure.
    fn update(&mut self, others: &[Other]) {
        for other in others.iter().filter(|other| other.member.voter) {
            let id = other.member.id;
            let was_announced = self.by_id.get(&id).is_some_and(|voter| voter.is_announced);
            let is_fit = other.is_fit() == Some(true);

            let voter = WatchedVoter {
                addresses: Addresses::of(other),
                is_announced: was_announced && !is_fit,
            };
            self.by_id.insert(id, voter);
        }
    }

    /// Returns the voters that are unfit or gone, and were not announced yet. They count as announced from now on.
    fn take_failed(&mut self, others: &[Other]) -> Vec<Addresses> {
        let mut failed = Vec::new();

        self.by_id.retain(|id, voter| {
            let surveyed = others.iter().find(|other| other.member.id == *id);
            let has_failed = surveyed.is_none_or(|other| other.is_fit() == Some(false));
            if has_failed && !voter.is_announced {
                voter.is_announced = true;
                failed.push(voter.addresses.clone());
            }

            // Forget a voter that has left the cluster.
            surveyed.is_some()
        });

        failed
    }
}

/// Returns whether channels are those of a client that listens to a Sentinel, and to nothing else.
pub(super) fn are_events<'a>(mut channels: impl Iterator<Item = &'a Bytes> + Clone) -> bool {
    // The name of each event of a Sentinel starts with a sign.
    let is_event = |channel: &Bytes| channel.starts_with(b"+") || channel.starts_with(b"-");
    let has_only_events = channels.clone().all(is_event);

    has_only_events && channels.any(|channel| channel == SWITCH)
}

/// Returns a field of a description.
fn field(name: &'static str, value: &str) -> (Reply, Reply) {
    (Reply::text(name), Reply::text(value))
}

/// Describes the Sentinel in another member.
fn describe_sentinel(other: &Other, asker: &Asker<'_>) -> Option<Reply> {
    let [host, port] = Addresses::of(other).for_client(asker)?;

    Some(Reply::Map(vec![
        field("name", &other.member.name),
        field("ip", &host),
        field("port", &port),
        field("flags", "sentinel"),
    ]))
}

/// Describes a replica. Some clients find a field by its position, so these are in the order of Redis.
fn describe_replica(replica: &HostAndPort, master: &HostAndPort) -> Reply {
    let [host, port] = replica;
    let [master_host, master_port] = master;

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
    .map(|(name, value)| field(name, value));
    Reply::Map(fields.into())
}
