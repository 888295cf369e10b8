//! Commands about the server.

use std::time::Duration;

use common::{
    protocol::{CacheInfo, EvictionPolicy, Notified, SetNotifications},
    transport::HostPort,
    types::NamespaceInfo,
};

use super::{
    COMMANDS, Pattern, Plan, Reply, Request, Session, Unbatched, integer, option, unsupported,
};
use crate::{
    redis::commands::{describe, millis_to_wait, row_of},
    server::redis::sentinel::MASTER_NAMES,
};

/// The version of Redis whose commands clients can expect.
pub(super) const REDIS_VERSION: &str = "7.2.0";

/// The only setting that clients can change.
const NOTIFICATIONS: &str = "notify-keyspace-events";

pub(super) fn command(request: Request) -> Plan<Reply> {
    let options: Vec<_> = request[1..]
        .iter()
        .map(|argument| option(argument))
        .collect();
    let options: Vec<_> = options.iter().map(String::as_str).collect();
    let mut pattern = match options[..] {
        [] | ["info"] => return Ok(Reply::Array(COMMANDS.iter().map(describe).collect())),
        ["info", ..] => {
            let found = request[2..]
                .iter()
                .map(|name| row_of(name).map_or(Reply::Null, describe));
            return Ok(Reply::Array(found.collect()));
        }
        // Clients can do without the texts.
        ["docs", ..] => return Ok(Reply::Array(Vec::new())),
        ["count"] => return Ok(Reply::count(COMMANDS.len())),
        ["list"] => Pattern::all(),
        ["list", "filterby", "pattern", _] => ignoring_case(&request[4]),
        [other, ..] => return Err(unsupported("COMMAND", other)),
    };
    let mut names = Vec::new();
    for (name, ..) in COMMANDS {
        names.extend(
            pattern
                .matches(name.as_bytes())?
                .then(|| Reply::text(*name)),
        );
    }
    Ok(Reply::Array(names))
}

/// Returns a pattern for names in lower case.
fn ignoring_case(pattern: &[u8]) -> Pattern {
    Pattern::new(pattern.to_ascii_lowercase().into())
}

/// Returns the policy of a database.
fn policy(cache: Option<CacheInfo>) -> &'static str {
    let policy = cache.and_then(|cache| cache.policy);
    policy.map_or("noeviction", EvictionPolicy::as_str)
}

/// Plans CONFIG SET. Returns `None` for other subcommands and settings.
pub(super) fn set_config(session: &Session, request: &Request) -> Option<Plan<Unbatched>> {
    let [_, subcommand, name, letters] = &request[..] else {
        return None;
    };
    (option(subcommand) == "set" && option(name) == NOTIFICATIONS).then(|| {
        let invalid = || {
            Reply::error(format!(
                "{NOTIFICATIONS} has only the letters Ag$lshzxetdnKE"
            ))
        };
        let notified = Notified::parse(letters).ok_or_else(invalid)?;
        // In Redis it holds for all databases. In a closed cluster, those belong to several users.
        let is_open = session.gateway.service.keys().is_none();
        let mut namespaces = if is_open {
            session.databases.all()
        } else {
            Vec::new()
        };
        namespaces.push(session.settings.namespace.clone());
        Ok(Unbatched::Notify(SetNotifications {
            namespaces,
            notified,
        }))
    })
}

/// Returns the number of other members that have each acknowledged write.
pub(in crate::server::redis) fn replicas(session: &Session) -> i64 {
    let members = session.gateway.service.welcome().members;
    members.iter().filter(|member| member.voter).count() as i64 / 2
}

/// Parses the number of members and the timeout of WAIT.
pub(super) fn wait(request: &Request) -> Plan<(i64, Option<Duration>)> {
    Ok((integer(&request[1])?, millis_to_wait(&request[2])?))
}

pub(super) fn config(session: &mut Session, request: Request) -> Plan<Reply> {
    let subcommand = option(&request[1]);
    if subcommand != "get" || request.len() < 3 {
        return Err(unsupported("CONFIG", &subcommand));
    }

    let max_value_bytes = session.bounds.max_value_bytes.to_string();
    let service = &session.gateway.service;
    let max_memory = service.details().max_memory_bytes.to_string();
    let summary = service.summary(&session.settings.namespace);
    let summary = summary.map_err(|error| Reply::from(&error))?;
    let settings = [
        ("appendonly", "yes"),
        ("databases", "16"),
        ("maxmemory", &max_memory),
        ("maxmemory-policy", policy(summary.cache)),
        (NOTIFICATIONS, &summary.notified.to_string()),
        ("proto-max-bulk-len", &max_value_bytes),
        ("save", ""),
        ("timeout", "0"),
    ];

    // Return each setting once, even if several patterns match it.
    let mut patterns: Vec<_> = request[2..]
        .iter()
        .map(|pattern| ignoring_case(pattern))
        .collect();
    let mut found = Vec::new();
    for (name, value) in settings {
        for pattern in &mut patterns {
            if pattern.matches(name.as_bytes())? {
                found.push((Reply::text(name), Reply::text(value)));
                break;
            }
        }
    }
    Ok(Reply::Map(found))
}

/// Returns the [role](crate::server::redis::roles) of this member. It is also a Sentinel.
pub(in crate::server::redis) fn role(session: &Session) -> Plan<Reply> {
    if session.role.is_sentinel() {
        let names = Reply::Array(MASTER_NAMES.map(Reply::text).into());
        return Ok(Reply::Array(vec![Reply::text("sentinel"), names]));
    }
    let offset = Reply::Integer(0);
    if let Some([host, port]) = &session.asker().replica_of() {
        return Ok(Reply::Array(vec![
            Reply::text("slave"),
            Reply::text(host),
            Reply::Integer(port.parse().unwrap_or(0)),
            Reply::text("connected"),
            offset,
        ]));
    }
    Ok(Reply::Array(vec![
        Reply::text("master"),
        offset,
        Reply::Array(Vec::new()),
    ]))
}

/// The sections that INFO asks for, in lower case.
pub(in crate::server::redis) struct Sections(Vec<String>);

impl Sections {
    pub(super) fn of(request: &Request) -> Self {
        Self(request[1..].iter().map(|name| option(name)).collect())
    }

    pub(in crate::server::redis) fn has(&self, title: &str) -> bool {
        let includes = |name: &String| {
            title.eq_ignore_ascii_case(name) || ["all", "default", "everything"].contains(&&**name)
        };
        self.0.is_empty() || self.0.iter().any(includes)
    }
}

/// Returns the text of INFO, with the number of keys in each database.
pub(in crate::server::redis) fn info(
    session: &Session,
    sections: &Sections,
    all: &[NamespaceInfo],
    blocked: usize,
) -> Result<String, common::Error> {
    let service = &session.gateway.service;
    let summary = service.summary(&session.settings.namespace)?;

    let port = HostPort::parse(service.client_address()).map_or(0, |address| address.port);
    let status = service.status();
    let mode = match session.role.is_sentinel() {
        true => "sentinel",
        false => "standalone",
    };
    let server = format!(
        "redis_version:{REDIS_VERSION}\r\nredis_mode:{mode}\r\nraftnode_version:{}\r\n\
         os:{} {}\r\narch_bits:{}\r\nprocess_id:{}\r\ntcp_port:{port}\r\nuptime_in_seconds:{}\r\nuptime_in_days:{}\r\n",
        env!("CARGO_PKG_VERSION"),
        std::env::consts::OS,
        std::env::consts::ARCH,
        usize::BITS,
        std::process::id(),
        status.uptime.as_secs(),
        status.uptime.as_secs() / (24 * 3600),
    );

    let details = service.details();
    let mut memory = String::new();
    for (name, bytes) in [
        ("used_memory", details.memory_bytes),
        (
            "used_memory_peak",
            summary.peak_memory.max(details.memory_bytes),
        ),
        ("maxmemory", details.max_memory_bytes),
    ] {
        memory += &format!("{name}:{bytes}\r\n{name}_human:{}\r\n", human(bytes));
    }
    memory += &format!("maxmemory_policy:{}\r\n", policy(summary.cache));

    // As in Redis, empty databases are omitted.
    let mut keyspace = String::new();
    for (number, name) in session.databases.all().iter().enumerate() {
        let found = all.iter().find(|space| space.name == *name);
        if let Some(space) = found.filter(|space| space.keys > 0) {
            keyspace += &format!("db{number}:keys={},expires=0,avg_ttl=0\r\n", space.keys);
        }
    }

    // Monitoring tools stay in database 0. So if the selected database is no cache, report the sum of all caches.
    let CacheInfo {
        evicted,
        hits,
        misses,
        ..
    } = summary.cache.unwrap_or(summary.caches);
    let stats = format!(
        "total_connections_received:{}\r\ntotal_commands_processed:{}\r\nevicted_keys:{evicted}\r\n\
         keyspace_hits:{hits}\r\nkeyspace_misses:{misses}\r\n",
        summary.traffic.connections, summary.traffic.requests,
    );

    let replication = match &session.asker().replica_of() {
        Some([host, port]) => format!(
            "role:slave\r\nmaster_host:{host}\r\nmaster_port:{port}\r\nmaster_link_status:up\r\n\
             slave_read_only:0\r\nconnected_slaves:0\r\n"
        ),
        None => "role:master\r\nconnected_slaves:0\r\n".to_owned(),
    };

    // Join the sections that the client has asked for.
    let texts = [
        ("Server", &*server),
        (
            "Clients",
            &format!(
                "connected_clients:{}\r\nblocked_clients:{blocked}\r\n",
                summary.traffic.open
            ),
        ),
        ("Memory", &memory),
        (
            "Persistence",
            "loading:0\r\nrdb_bgsave_in_progress:0\r\naof_enabled:1\r\naof_rewrite_in_progress:0\r\n",
        ),
        ("Stats", &stats),
        ("Replication", &replication),
        ("Cluster", "cluster_enabled:0\r\n"),
        ("Keyspace", &keyspace),
    ];
    let texts = texts.into_iter().filter(|(title, _)| sections.has(title));
    let texts: Vec<_> = texts
        .map(|(title, text)| format!("# {title}\r\n{text}"))
        .collect();
    Ok(texts.join("\r\n"))
}

/// Returns a size as Redis shows it to people.
fn human(bytes: u64) -> String {
    match bytes.max(1).ilog2() / 10 {
        0 => format!("{bytes}B"),
        power => format!(
            "{:.2}{}",
            bytes as f64 / 1024f64.powi(power as i32),
            char::from(b"KMGTPE"[power as usize - 1])
        ),
    }
}
