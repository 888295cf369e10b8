//! The members as Redis Sentinels.
//!
//! Each names itself as the master, whatever its name, so a client always finds one that works. A client then listens to
//! all of them, and moves when one says that a member is gone.

use std::{
    collections::BTreeMap,
    num::NonZeroUsize,
    sync::Weak,
    time::{Duration, Instant},
};

use bytes::Bytes;
use common::{Client, protocol::Message};
use lru::LruCache;
use parking_lot::Mutex;

use super::session::Session;
use crate::{
    redis::{
        commands::{Plan, option, unsupported},
        reply::Reply,
        request::Request,
    },
    service::Service,
};

/// The channel on which a Sentinel announces a new master.
pub(super) const CHANNEL: &[u8] = b"+switch-master";

/// The space of the announcements. No namespace has this name, so no client can publish there.
pub(super) const SPACE: &str = "/sentinel";

/// The names in the list of masters. Other commands accept any name, but redis-py searches the list.
const MASTER_NAMES: [&str; 2] = ["raftnode", "mymaster"];

/// The number of other names that a member remembers, and their maximum size.
const MAX_NAMES: usize = 256;

/// How often a member with subscribers asks the others.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// A member counts as gone when it has not replied for this long.
const DOWN_AFTER: Duration = Duration::from_secs(3);

/// The names of masters that users have asked for. A client ignores announcements with other names.
pub(super) struct MasterNames(Mutex<LruCache<(Option<String>, Bytes), ()>>);

impl Default for MasterNames {
    fn default() -> Self {
        Self(Mutex::new(LruCache::new(
            const { NonZeroUsize::new(MAX_NAMES).unwrap() },
        )))
    }
}

impl MasterNames {
    fn add(&self, user: &Option<String>, name: &[u8]) {
        if name.len() <= MAX_NAMES && MASTER_NAMES.iter().all(|it| it.as_bytes() != name) {
            self.0
                .lock()
                .put((user.clone(), Bytes::copy_from_slice(name)), ());
        }
    }

    /// Returns the messages that an announcement becomes for a user.
    pub(super) fn messages(&self, user: &Option<String>, announcement: &[u8]) -> Vec<Bytes> {
        let names = self.0.lock();
        let own = names
            .iter()
            .filter(|((other, _), ())| other == user)
            .map(|((_, name), ())| &name[..]);
        let all = MASTER_NAMES.into_iter().map(str::as_bytes).chain(own);
        all.map(|name| [name, b" ", announcement].concat().into())
            .collect()
    }
}

fn host_and_port(address: &str) -> Option<(&str, &str)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host.trim_start_matches('[').trim_end_matches(']'), port))
}

/// Runs SENTINEL.
pub(super) fn answer(session: &mut Session, request: Request) -> Plan<Reply> {
    let welcome = session.gateway.service.welcome();
    let address = session.gateway.service.client_address().to_owned();
    let address = host_and_port(&address).filter(|_| welcome.leader.is_some());
    let address = address.map(|(host, port)| (Reply::text(host), Reply::text(port)));
    if let [_, _, name] = &request[..] {
        session.master_names.add(&session.user, name);
    }
    let master = |name: Bytes, (host, port)| {
        let entry = |name: &'static str, value| (Reply::text(name), value);
        let (sentinels, none) = (welcome.members.len().saturating_sub(1), Reply::text("0"));
        Reply::Map(vec![
            entry("name", Reply::Bytes(name)),
            entry("ip", host),
            entry("port", port),
            entry("flags", Reply::text("master")),
            entry("num-slaves", none),
            entry("num-other-sentinels", Reply::text(sentinels.to_string())),
            entry("quorum", Reply::text("1")),
        ])
    };
    Ok(match (&*option(&request[1]), &request[2..], address) {
        ("get-master-addr-by-name", [_], Some((host, port))) => Reply::Array(vec![host, port]),
        ("get-master-addr-by-name", [_], None) => Reply::NullArray,
        ("masters", [], address) => {
            let masters = MASTER_NAMES.into_iter();
            let masters = masters.filter_map(|name| Some(master(name.into(), address.clone()?)));
            Reply::Array(masters.collect())
        }
        ("master", [name], Some(address)) => master(name.clone(), address),
        ("master", [_], None) => return Err(Reply::error("No such master with that name")),
        ("sentinels", [_], _) => {
            let others = welcome.members.iter();
            let others = others.filter(|member| member.id != welcome.node_id);
            let others = others.filter_map(|member| {
                let (host, port) = host_and_port(&member.client_address)?;
                let entry =
                    |name: &'static str, value: &str| (Reply::text(name), Reply::text(value));
                Some(Reply::Map(vec![
                    entry("name", &member.name),
                    entry("ip", host),
                    entry("port", port),
                    entry("flags", "sentinel"),
                ]))
            });
            Reply::Array(others.collect())
        }
        ("replicas" | "slaves", [_], _) => Reply::Array(Vec::new()),
        (other, _, _) => return Err(unsupported("SENTINEL", other)),
    })
}

/// Tells the subscribers of this member when another one is gone or hangs. All members name the leader as the new master.
pub(super) async fn announce_failovers(service: Weak<Service>, client: Client) {
    // The address of each member with the time of its last reply, or without one after its announcement.
    let mut seen: BTreeMap<String, Option<Instant>> = BTreeMap::new();
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        let Some(service) = service.upgrade() else {
            return;
        };
        let Some(hub) = service
            .hub()
            .ok()
            .filter(|hub| hub.channels().has_subscribers(SPACE))
        else {
            seen.retain(|_, last| last.is_none());
            continue;
        };
        let began = Instant::now();
        let others = service
            .progress_of_others(&client)
            .await
            .unwrap_or_default();
        for (member, applied) in others.iter() {
            let last = seen
                .entry(member.client_address.clone())
                .or_insert(Some(began));
            *last = applied.map(|_| Instant::now()).or(*last);
        }
        // A member that is cut off would blame the others.
        let Some(leader) = service.welcome().leader.filter(|_| service.is_in_contact()) else {
            continue;
        };
        // It may be about to lose its place.
        if others
            .iter()
            .any(|(member, applied)| member.id == leader.id && applied.is_none())
        {
            continue;
        }
        for (address, last) in &mut seen {
            if last.take_if(|it| it.elapsed() > DOWN_AFTER).is_some()
                && let (Some(old), Some(new)) =
                    (host_and_port(address), host_and_port(&leader.address))
            {
                hub.channels().deliver(vec![Message {
                    namespace: SPACE.to_owned(),
                    channel: Bytes::from_static(CHANNEL),
                    is_sharded: false,
                    content: [old.0, old.1, new.0, new.1].join(" ").into(),
                }]);
            }
        }
        seen.retain(|address, last| {
            last.is_some() || others.iter().any(|(it, _)| it.client_address == *address)
        });
    }
}
