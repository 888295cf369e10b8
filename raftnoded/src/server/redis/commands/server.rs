//! Commands about the server.

use bytes::Bytes;
use common::types::NamespaceInfo;

use super::{COMMANDS, Pattern, Plan, Reply, Request, Session, Unbatched, option, unsupported};

/// The version of Redis whose commands clients can expect.
pub(super) const REDIS_VERSION: &str = "7.2.0";

/// The names in the list of masters. Other commands accept any name, but redis-py searches the list.
const MASTER_NAMES: [&str; 2] = ["raftnode", "mymaster"];

/// Clients can do without the details of commands.
pub(super) fn command(_: &mut Session, request: Request) -> Plan<Reply> {
    let options: Vec<_> = request[1..].iter().map(|it| option(it)).collect();
    let options: Vec<_> = options.iter().map(String::as_str).collect();
    let mut pattern = match options[..] {
        [] | ["docs" | "info", ..] => return Ok(Reply::Array(Vec::new())),
        ["count"] => return Ok(Reply::count(COMMANDS.len())),
        ["list"] => Pattern::all(),
        ["list", "filterby", "pattern", _] => ignoring_case(&request[4]),
        [other, ..] => return Err(unsupported("COMMAND", other)),
    };
    let mut names = Vec::new();
    for (name, _, _) in COMMANDS {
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

pub(super) fn config(session: &mut Session, request: Request) -> Plan<Reply> {
    let subcommand = option(&request[1]);
    if subcommand != "get" || request.len() < 3 {
        return Err(unsupported("CONFIG", &subcommand));
    }
    let max_value_bytes = session.bounds.max_value_bytes.to_string();
    let max_memory = session
        .gateway
        .service
        .details()
        .max_memory_bytes
        .to_string();
    let settings = [
        ("appendonly", "yes"),
        ("databases", "16"),
        ("maxmemory", &max_memory),
        ("maxmemory-policy", "noeviction"),
        ("notify-keyspace-events", ""),
        ("proto-max-bulk-len", &max_value_bytes),
        ("save", ""),
        ("timeout", "0"),
    ];
    let mut patterns: Vec<_> = request[2..].iter().map(|it| ignoring_case(it)).collect();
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

/// Each member accepts writes, so each is a master without replicas.
pub(super) fn role(_: &mut Session, _: Request) -> Plan<Reply> {
    let offset = Reply::Integer(0);
    Ok(Reply::Array(vec![
        Reply::text("master"),
        offset,
        Reply::Array(Vec::new()),
    ]))
}

/// Answers as a Redis Sentinel that names this member as the master, whatever its name. So a client
/// whose sentinels are the members always finds one that works.
pub(super) fn sentinel(session: &mut Session, request: Request) -> Plan<Reply> {
    let welcome = session.gateway.service.welcome();
    let address = session.gateway.service.client_address().to_owned();
    let address = address
        .rsplit_once(':')
        .filter(|_| welcome.leader.is_some());
    let address = address.map(|(host, port)| {
        let host = host.trim_start_matches('[').trim_end_matches(']');
        (Reply::text(host), Reply::text(port))
    });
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
                let (host, port) = member.client_address.rsplit_once(':')?;
                let entry =
                    |name: &'static str, value: &str| (Reply::text(name), Reply::text(value));
                Some(Reply::Map(vec![
                    entry("name", &member.name),
                    entry("ip", host.trim_start_matches('[').trim_end_matches(']')),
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

/// The sections that INFO asks for, in lower case.
pub(in crate::server::redis) struct Sections(Vec<String>);

impl Sections {
    pub(in crate::server::redis) fn has(&self, title: &str) -> bool {
        let includes = |name: &String| {
            title.eq_ignore_ascii_case(name) || ["all", "default", "everything"].contains(&&**name)
        };
        self.0.is_empty() || self.0.iter().any(includes)
    }
}

pub(super) fn sections(_: &mut Session, request: Request) -> Plan<Unbatched> {
    let names = request[1..].iter().map(|name| option(name));
    Ok(Unbatched::Info(Sections(names.collect())))
}

/// Returns the text of INFO, with the number of keys in each database.
pub(in crate::server::redis) fn info(
    session: &Session,
    sections: &Sections,
    all: &[NamespaceInfo],
    blocked: usize,
) -> String {
    let service = &session.gateway.service;
    let port = service
        .client_address()
        .rsplit(':')
        .next()
        .unwrap_or_default();
    let status = service.status();
    let server = format!(
        "redis_version:{REDIS_VERSION}\r\nredis_mode:standalone\r\nraftnode_version:{}\r\n\
         process_id:{}\r\ntcp_port:{port}\r\nuptime_in_seconds:{}\r\n",
        env!("CARGO_PKG_VERSION"),
        std::process::id(),
        status.uptime.as_secs(),
    );
    let details = service.details();
    let memory = format!(
        "used_memory:{}\r\nmaxmemory:{}\r\nmaxmemory_policy:noeviction\r\n",
        details.memory_bytes, details.max_memory_bytes
    );
    let mut keyspace = String::new();
    for (number, name) in session.databases().iter().enumerate() {
        let found = all.iter().find(|space| space.name == *name);
        if let Some(space) = found.filter(|space| space.keys > 0) {
            keyspace += &format!("db{number}:keys={},expires=0,avg_ttl=0\r\n", space.keys);
        }
    }
    let texts = [
        ("Server", &*server),
        ("Clients", &format!("blocked_clients:{blocked}\r\n")),
        ("Memory", &memory),
        ("Persistence", "loading:0\r\naof_enabled:1\r\n"),
        ("Replication", "role:master\r\nconnected_slaves:0\r\n"),
        ("Keyspace", &keyspace),
    ];
    let texts = texts.into_iter().filter(|(title, _)| sections.has(title));
    let texts: Vec<_> = texts
        .map(|(title, text)| format!("# {title}\r\n{text}"))
        .collect();
    texts.join("\r\n")
}
