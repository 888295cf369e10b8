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
//! Each member is such a Sentinel, and all name the members that the [`roles`](super::roles) give.
//!
//! The name of the master, here `shop`, does not change the answer.

use std::{
    num::NonZeroUsize,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use common::{
    protocol::{Message, TopicKind},
    transport::HostPort,
    types::NodeId,
};
use lru::LruCache;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{
    origin::Origin,
    roles::{Role, Roles},
};
use crate::{
    redis::{
        commands::{Pattern, Plan, option, unsupported},
        reply::Reply,
        request::Request,
    },
    service::{Other, Service},
};

/// The channel on which a Sentinel announces a new master.
const SWITCH: &[u8] = b"+switch-master";

/// The channel on which it announces that a master is down. node-redis hears of a failover only there.
const DOWN: &[u8] = b"+sdown";

/// The channel on which it announces a new replica.
const REPLICA: &[u8] = b"+slave";

/// The space of the announcements. No namespace has this name, so no client can publish there.
pub(super) const SPACE: &str = "/sentinel";

/// The names in the list of masters. Other commands accept any name, but redis-py searches the list.
pub(super) const MASTER_NAMES: [&str; 2] = ["raftnode", "mymaster"];

/// The number of other names that a member remembers.
const MAX_NAMES: usize = 256;

/// The maximum size of such a name.
const MAX_NAME_BYTES: usize = 256;

/// How often a Sentinel that is in use asks the other members.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// How long a Sentinel lets the others choose first, if they would choose differently.
const YIELD_FOR: Duration = Duration::from_millis(250);

/// The host and the port of a member, as a client gets them.
type HostAndPort = [String; 2];

/// The state of the Sentinel in this member.
pub(super) struct Sentinel {
    /// The names of masters that users have asked for. A client ignores announcements with other names.
    names: Mutex<LruCache<(Option<String>, Bytes), ()>>,
}

impl Default for Sentinel {
    fn default() -> Self {
        Self {
            names: Mutex::new(LruCache::new(
                const { NonZeroUsize::new(MAX_NAMES).unwrap() },
            )),
        }
    }
}

/// A member that a Sentinel names, with the addresses at which it serves Redis clients.
#[derive(Clone, Serialize, Deserialize)]
struct Server {
    id: NodeId,
    /// The address of its client port.
    client: String,
    /// The address of `--redis-listen`.
    redis: Option<String>,
}

impl Server {
    fn own(service: &Service) -> Self {
        Self {
            id: service.welcome().node_id,
            client: service.client_address().to_owned(),
            redis: service.node().redis_address.clone(),
        }
    }

    fn of(other: &Other) -> Self {
        let report = other.report.as_ref();
        Self {
            id: other.member.id,
            client: other.member.client_address.clone(),
            redis: report.and_then(|report| report.details.redis_address.clone()),
        }
    }

    /// Returns the host and the port for a client. The client stays with the kind of port that it uses.
    fn for_client(&self, asker: &Asker<'_>) -> Option<HostAndPort> {
        let address = match &self.redis {
            Some(redis) if asker.is_on_redis_port() => redis,
            _ => &self.client,
        };

        // Redis clients expect an IPv6 host without its brackets.
        let address = HostPort::parse(address)?;
        Some([address.host().to_owned(), address.port.to_string()])
    }
}

/// The members that the Sentinels name.
struct Layout {
    master: Server,
    replica: Option<Server>,
}

impl Layout {
    /// Returns the layout as of the last survey of the other members, or `None` if no member works.
    fn of(service: &Service, others: &[Other]) -> Option<Self> {
        let roles = Roles::of(service, others);
        let server = |id| match others.iter().find(|other| other.member.id == id) {
            Some(other) => Server::of(other),
            None => Server::own(service),
        };

        Some(Self {
            master: roles.master.map(server)?,
            replica: roles.replica.map(server),
        })
    }

    /// Returns the announcements of the changes since the `last` ones.
    fn changes(&self, last: Option<&Self>, others: &[Other]) -> Vec<Message> {
        // Before the first ones, a subscriber may use any voter. This member may have been down during a failover.
        let former_masters = match last {
            Some(last) => vec![last.master.clone()],
            None => {
                let may_have_failed = |it: &&Other| it.member.voter && it.is_fit() != Some(true);
                others
                    .iter()
                    .filter(may_have_failed)
                    .map(Server::of)
                    .collect()
            }
        };

        let mut changes = Vec::new();
        for former in former_masters.iter().filter(|it| it.id != self.master.id) {
            changes.extend([DOWN, SWITCH].map(|channel| self.announcement(channel, former)));
        }
        if let (Some(last), Some(replica)) = (last, &self.replica)
            && last.replica.as_ref().is_none_or(|it| it.id != replica.id)
        {
            changes.push(self.announcement(REPLICA, replica));
        }
        changes
    }

    /// Returns an announcement about a member. [`Sentinel::messages`] words it for each subscriber.
    fn announcement(&self, channel: &'static [u8], subject: &Server) -> Message {
        let content = serde_json::to_vec(&[subject, &self.master]).expect("addresses are JSON");
        Message {
            namespace: SPACE.to_owned(),
            channel: Bytes::from_static(channel),
            is_sharded: false,
            content: content.into(),
        }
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

        let others = self.service.census().others();
        let own_id = self.service.welcome().node_id;
        let id = Roles::of(self.service, &others).master_of(own_id)?;
        let master = others.iter().find(|other| other.member.id == id)?;
        Server::of(master).for_client(self)
    }

    /// Asks the other members for their status, if that decides the role of this one. Another Sentinel may just have sent
    /// the client here, and the last survey may be older than that.
    pub(super) async fn update_role(&self) {
        if self.role.may_expect_replica() {
            let _ = self.service.census().survey(|_| true).await;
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
}

impl Sentinel {
    /// Runs SENTINEL with what this member knows.
    pub(super) fn answer(&self, asker: &Asker<'_>, request: Request) -> Plan<Reply> {
        // Announcements must have the name of the master that the client uses.
        if let [_, _, name] = &request[..] {
            self.add_name(asker.user, name);
        }

        let others = asker.service.census().others();
        let layout = Layout::of(asker.service, &others);
        let master = layout.as_ref().and_then(|it| it.master.for_client(asker));

        // StackExchange.Redis gets no replica. It would find two masters when it reconnects, and spread its commands over
        // both.
        let replica = layout
            .filter(|_| asker.role != Role::CheckedSentinel)
            .and_then(|it| it.replica?.for_client(asker));

        let describe_master = |name: Bytes| {
            let [host, port] = master.as_ref()?;
            Some(Reply::Map(vec![
                (Reply::text("name"), Reply::Bytes(name)),
                field("ip", host),
                field("port", port),
                field("flags", "master"),
                field("num-slaves", &usize::from(replica.is_some()).to_string()),
                field("num-other-sentinels", &others.len().to_string()),
                field("quorum", "1"),
            ]))
        };

        Ok(match (&*option(&request[1]), &request[2..]) {
            ("get-master-addr-by-name", [_]) => match &master {
                Some(address) => Reply::Array(address.iter().map(Reply::text).collect()),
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
                if let (Some(replica), Some(master)) = (&replica, &master) {
                    // The client may check the role of that member, which must therefore stop reporting a master.
                    asker.service.census().note_redis_reader();
                    replicas.push(describe_replica(replica, master));
                }
                Reply::Array(replicas)
            }
            (subcommand, _) => return Err(unsupported("SENTINEL", subcommand)),
        })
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
        let servers = serde_json::from_slice::<[Server; 2]>(&announcement.content);
        let addresses = servers.map(|servers| servers.map(|it| it.for_client(asker)));
        let Ok([Some([host, port]), Some(master)]) = addresses else {
            return Vec::new();
        };

        // These texts go before and after the name.
        let master = master.join(" ");
        let (before, after) = match &announcement.channel[..] {
            SWITCH => (String::new(), format!(" {host} {port} {master}")),
            DOWN => ("master ".to_owned(), format!(" {host} {port}")),
            _ => (
                format!("slave {host}:{port} {host} {port} @ "),
                format!(" {master}"),
            ),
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
            let message = [before.as_bytes(), name, after.as_bytes()].concat();
            messages.push(Bytes::from(message));
        }
        messages
    }
}

/// Asks the other members for their status, and agrees with them on the master. Returns those members.
pub(super) async fn survey(service: &Service) -> Vec<Other> {
    // A member without a cluster knows no other one, and no master.
    let census = service.census();
    let mut others = census.survey(|_| true).await.unwrap_or_default();

    // go-redis asks all Sentinels at once. Two first choices would look like a failover.
    if Roles::of(service, &others).steps_aside {
        tokio::time::sleep(YIELD_FOR).await;
        others = census.survey(|_| true).await.unwrap_or_default();
    }

    census.adopt_redis_master(Roles::of(service, &others).choice);
    others
}

/// Tells the subscribers of this member when the master or the replica changes.
pub(super) async fn announce_failovers(service: Weak<Service>) {
    let mut announced = None;

    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        let Some(service) = service.upgrade() else {
            return;
        };

        // Do nothing until some client uses this Sentinel.
        let channels = service.hub().map(|hub| hub.channels()).ok();
        let subscribed = channels.filter(|channels| channels.has_subscribers(SPACE));
        if subscribed.is_none() && service.census().redis_master().is_none() {
            continue;
        }

        // Ask the other members even without a subscriber, because SENTINEL does not wait for one that hangs.
        let others = survey(&service).await;

        // Postpone the announcements until there is a subscriber, and a master to which it can move.
        if let Some(channels) = subscribed
            && let Some(layout) = Layout::of(&service, &others)
        {
            channels.deliver(layout.changes(announced.as_ref(), &others));
            announced = Some(layout);
        }
    }
}

/// Returns whether a channel or a pattern is for the events of a Sentinel, such as `+odown` or `[-+]sdown`.
///
/// Clients subscribe to many events that a member never announces. So this checks the form that Redis gives them all.
pub(super) fn is_event(kind: TopicKind, name: &[u8]) -> bool {
    let (signs, wildcards): (&[&str], &[u8]) = match kind {
        TopicKind::Channel => (&["+", "-"], b""),
        TopicKind::Pattern => (&["+", "-", "[-+]", "[+-]"], b"*?"),
        TopicKind::Shard => return false,
    };
    let mut words = signs
        .iter()
        .filter_map(|it| name.strip_prefix(it.as_bytes()));
    let is_letter = |byte: &u8| matches!(byte, b'a'..=b'z' | b'-') || wildcards.contains(byte);

    // node-redis omits one sign.
    words.any(|word| word.iter().all(is_letter)) || name == b"switch-master"
}

/// Returns whether subscriptions are those of a client that listens for a failover, and to nothing but events.
pub(super) fn are_events<'a>(
    mut topics: impl Iterator<Item = (TopicKind, &'a Bytes)> + Clone,
) -> bool {
    let hears_failover = |name: &Bytes| {
        let mut pattern = Pattern::new(name.clone());
        [SWITCH, DOWN]
            .into_iter()
            .any(|channel| pattern.matches(channel).unwrap_or(false))
    };

    let has_only_events = topics.clone().all(|(kind, name)| is_event(kind, name));
    has_only_events && topics.any(|(_, name)| hears_failover(name))
}

/// Returns a field of a description.
fn field(name: &'static str, value: &str) -> (Reply, Reply) {
    (Reply::text(name), Reply::text(value))
}

/// Describes the Sentinel in another member.
fn describe_sentinel(other: &Other, asker: &Asker<'_>) -> Option<Reply> {
    let [host, port] = Server::of(other).for_client(asker)?;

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
