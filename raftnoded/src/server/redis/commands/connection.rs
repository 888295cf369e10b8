//! Commands about the connection and the server.

use common::types::NamespaceInfo;

use super::{
    COMMANDS, Pattern, Plan, Reply, Request, Session, integer, option, syntax_error, wrong_number,
};
use crate::{
    server::redis::{expiry, reply::Version},
    service::check_name,
};

/// The version of Redis whose commands clients can expect.
const REDIS_VERSION: &str = "7.2.0";

pub(super) fn ping(_: &mut Session, mut request: Request) -> Plan<Reply> {
    Ok(match request.len() {
        1 => Reply::Text("PONG"),
        2 => Reply::maybe(request.pop()),
        _ => return Err(wrong_number("ping")),
    })
}

pub(super) fn time(_: &mut Session, _: Request) -> Plan<Reply> {
    let now = expiry::now();
    let parts = [now.as_secs(), now.subsec_micros().into()];
    Ok(Reply::Array(
        parts.map(|part| Reply::text(part.to_string())).into(),
    ))
}

/// Open clusters have no passwords. As in Redis, the user `default` accepts any.
pub(super) fn auth(_: &mut Session, request: Request) -> Plan<Reply> {
    match &request[1..] {
        [name, _] => check_user(name).map(|()| Reply::OK),
        _ => Err(no_password()),
    }
}

fn check_user(name: &[u8]) -> Result<(), Reply> {
    match name {
        b"default" => Ok(()),
        _ => Err(Reply::Error(
            "WRONGPASS invalid username-password pair or user is disabled.".to_owned(),
        )),
    }
}

fn no_password() -> Reply {
    Reply::error(
        "AUTH <password> called without any password configured for the default user. Are you sure \
         your configuration is correct?",
    )
}

pub(super) fn hello(session: &mut Session, request: Request) -> Plan<Reply> {
    let mut options = request[1..].iter();
    let version = match options.next().map(|version| &version[..]) {
        None => session.version,
        Some(b"2") => Version::Two,
        Some(b"3") => Version::Three,
        Some(_) => {
            let message = "NOPROTO unsupported protocol version";
            return Err(Reply::Error(message.to_owned()));
        }
    };
    while let Some(argument) = options.next() {
        match &*option(argument) {
            "auth" => {
                check_user(options.next().ok_or_else(syntax_error)?)?;
                options.next().ok_or_else(syntax_error)?;
            }
            "setname" => session.name = options.next().ok_or_else(syntax_error)?.clone(),
            _ => return Err(syntax_error()),
        }
    }
    session.version = version;
    let entry = |name: &'static str, value| (Reply::text(name), value);
    Ok(Reply::Map(vec![
        entry("server", Reply::text("redis")),
        entry("version", Reply::text(REDIS_VERSION)),
        entry("proto", Reply::Integer(version as i64)),
        entry("id", Reply::Integer(session.id)),
        entry("mode", Reply::text("standalone")),
        entry("role", Reply::text("master")),
        entry("modules", Reply::Array(Vec::new())),
    ]))
}

/// Selects a namespace by its number or name.
pub(super) fn select(session: &mut Session, request: Request) -> Plan<Reply> {
    let name = match integer(&request[1]) {
        Ok(number) => {
            let number = usize::try_from(number);
            session.database(number.map_err(|_| Reply::error("DB index is out of range"))?)
        }
        Err(_) => String::from_utf8_lossy(&request[1]).into_owned(),
    };
    check_name(&name).map_err(|error| Reply::from(&error))?;
    session.namespace = name;
    Ok(Reply::OK)
}

pub(super) fn client(session: &mut Session, request: Request) -> Plan<Reply> {
    let about = |session: &Session| {
        let name = session.name.escape_ascii();
        let (id, database, version) = (session.id, &session.namespace, session.version as i64);
        format!("id={id} name={name} db={database} resp={version}\n")
    };
    Ok(match (&*option(&request[1]), &request[2..]) {
        ("id", []) => Reply::Integer(session.id),
        ("getname", []) => Reply::Bytes(session.name.clone()),
        ("setname", [name]) => {
            session.name = name.clone();
            Reply::OK
        }
        ("info" | "list", []) => Reply::text(about(session)),
        // The name of the library, and hints that do not apply here.
        ("setinfo", [_, _]) | ("no-evict" | "no-touch", [_]) => Reply::OK,
        (other, _) => return Err(unsupported("CLIENT", other)),
    })
}

fn unsupported(command: &str, subcommand: &str) -> Reply {
    let subcommand = subcommand.to_uppercase();
    Reply::error(format!(
        "raftnode does not support {command} {}",
        subcommand.escape_debug()
    ))
}

/// Clients can do without the details of commands.
pub(super) fn command(_: &mut Session, request: Request) -> Plan<Reply> {
    Ok(match request.get(1).map(|name| option(name)).as_deref() {
        Some("count") => Reply::count(COMMANDS.len()),
        _ => Reply::Array(Vec::new()),
    })
}

pub(super) fn config(session: &mut Session, request: Request) -> Plan<Reply> {
    let subcommand = option(&request[1]);
    if subcommand != "get" || request.len() < 3 {
        return Err(unsupported("CONFIG", &subcommand));
    }
    let max_value_bytes = session.bounds.max_value_bytes.to_string();
    let settings = [
        ("appendonly", "yes"),
        ("databases", "16"),
        ("maxmemory", "0"),
        ("maxmemory-policy", "noeviction"),
        ("notify-keyspace-events", ""),
        ("proto-max-bulk-len", &max_value_bytes),
        ("save", ""),
        ("timeout", "0"),
    ];
    let patterns: Vec<_> = request[2..].iter().cloned().map(Pattern::new).collect();
    let wanted = |name: &str| patterns.iter().any(|it| it.matches(name.as_bytes()));
    let found = settings.into_iter().filter(|(name, _)| wanted(name));
    let found = found.map(|(name, value)| (Reply::text(name), Reply::text(value)));
    Ok(Reply::Map(found.collect()))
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
    let name = request.get(2);
    let master = |(host, port)| {
        let name = name.cloned().unwrap_or_else(|| "raftnode".into());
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
    Ok(match (&*option(&request[1]), address) {
        ("get-master-addr-by-name", Some((host, port))) => Reply::Array(vec![host, port]),
        ("get-master-addr-by-name", None) => Reply::NullArray,
        ("masters", address) => Reply::Array(address.into_iter().map(master).collect()),
        ("master", Some(address)) => master(address),
        ("master", None) => return Err(Reply::error("No such master with that name")),
        ("sentinels", _) => {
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
        ("replicas" | "slaves", _) => Reply::Array(Vec::new()),
        (other, _) => return Err(unsupported("SENTINEL", other)),
    })
}

/// Returns the text of INFO, with the number of keys in each database.
pub(in crate::server::redis) fn info(session: &Session, all: &[NamespaceInfo]) -> String {
    let service = &session.gateway.service;
    let port = service
        .client_address()
        .rsplit(':')
        .next()
        .unwrap_or_default();
    let status = service.status();
    let mut text = format!(
        "# Server\r\nredis_version:{REDIS_VERSION}\r\nredis_mode:standalone\r\n\
         raftnode_version:{}\r\nprocess_id:{}\r\ntcp_port:{port}\r\nuptime_in_seconds:{}\r\n\r\n\
         # Memory\r\nmaxmemory:0\r\nmaxmemory_policy:noeviction\r\n\r\n\
         # Persistence\r\nloading:0\r\naof_enabled:1\r\n\r\n\
         # Replication\r\nrole:master\r\nconnected_slaves:0\r\n\r\n# Keyspace\r\n",
        env!("CARGO_PKG_VERSION"),
        std::process::id(),
        status.uptime.as_secs(),
    );
    for (number, name) in session.databases().iter().enumerate() {
        let found = all.iter().find(|space| space.name == *name);
        if let Some(space) = found.filter(|space| space.keys > 0) {
            text += &format!("db{number}:keys={},expires=0,avg_ttl=0\r\n", space.keys);
        }
    }
    text
}
