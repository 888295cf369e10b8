//! Commands about the connection.

use bytes::Bytes;

use super::{
    Plan, Reply, Request, Session, clients::own_line, option, server::REDIS_VERSION, syntax_error,
    unsupported, wrong_number,
};
use crate::{redis::reply::Version, service::check_name};

pub(super) fn ping(session: &mut Session, mut request: Request) -> Plan<Reply> {
    Ok(match request.len() {
        1 | 2 if session.only_listens() => {
            let text = request.drain(1..).next().unwrap_or_default();
            Reply::Array(vec![Reply::text("pong"), Reply::Bytes(text)])
        }
        1 => Reply::Text("PONG"),
        2 => Reply::maybe(request.pop()),
        _ => return Err(wrong_number("ping")),
    })
}

/// Open clusters have no passwords. As in Redis, the user `default` accepts any.
pub(super) fn auth(request: Request) -> Plan<Reply> {
    match &request[1..] {
        [name, _] => check_user(name).map(|()| Reply::OK),
        [_] => Err(no_password()),
        _ => Err(syntax_error()),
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
        None => session.settings.version,
        Some(b"2") => Version::Two,
        Some(b"3") => Version::Three,
        Some(_) => {
            let message = "NOPROTO unsupported protocol version";
            return Err(Reply::Error(message.to_owned()));
        }
    };

    let mut name = session.settings.name.clone();
    while let Some(argument) = options.next() {
        match &*option(argument) {
            "auth" => {
                check_user(options.next().ok_or_else(syntax_error)?)?;
                // The password must be present, but is not checked here.
                options.next().ok_or_else(syntax_error)?;
            }
            "setname" => name = word("Client names", options.next().ok_or_else(syntax_error)?)?,
            _ => return Err(syntax_error()),
        }
    }

    // Change the session only after all options have proved valid.
    (session.settings.version, session.settings.name) = (version, name);

    let entry = |name: &'static str, value| (Reply::text(name), value);
    Ok(Reply::Map(vec![
        entry("server", Reply::text("redis")),
        entry("version", Reply::text(REDIS_VERSION)),
        entry("proto", Reply::Integer(version as i64)),
        entry("id", Reply::Integer(session.origin.id)),
        entry("mode", Reply::text("standalone")),
        entry("role", Reply::text("master")),
        entry("modules", Reply::Array(Vec::new())),
    ]))
}

/// Selects a namespace by its number or name.
pub(super) fn select(session: &mut Session, request: Request) -> Plan<Reply> {
    let name = session.databases.parse(&request[1])?;
    check_name(&name).map_err(|error| Reply::from(&error))?;
    session.settings.database = Bytes::copy_from_slice(&request[1]);
    session.settings.namespace = name;
    Ok(Reply::OK)
}

pub(super) fn client(session: &mut Session, request: Request) -> Plan<Reply> {
    Ok(match (&*option(&request[1]), &request[2..]) {
        ("id", []) => Reply::Integer(session.origin.id),
        ("getname", []) if session.settings.name.is_empty() => Reply::Null,
        ("getname", []) => Reply::text(&session.settings.name),
        ("setname", [name]) => {
            session.settings.name = word("Client names", name)?;
            Reply::OK
        }
        // LIST gets here only in a transaction, which has no room for all connections. So it shows only this one.
        ("info" | "list", []) => Reply::text(own_line(session)),
        ("setinfo", [attribute, value]) => {
            let (service, id) = (&session.gateway.service, session.origin.id as u64);
            let mut library = service.library(id);
            match &*option(attribute) {
                "lib-name" => library.name = word("LIB-NAME", value)?,
                "lib-ver" => library.version = word("LIB-VER", value)?,
                _ => return Err(syntax_error()),
            }
            service.set_library(id, &library);
            Reply::OK
        }
        ("no-evict", [mode]) => {
            session.settings.no_evict = is_on(mode)?;
            Reply::OK
        }
        ("no-touch", [mode]) => {
            session.settings.no_touch = is_on(mode)?;
            Reply::OK
        }
        (other, _) => return Err(unsupported("CLIENT", other)),
    })
}

fn is_on(mode: &[u8]) -> Plan<bool> {
    match &*option(mode) {
        "on" => Ok(true),
        "off" => Ok(false),
        _ => Err(syntax_error()),
    }
}

/// Parses a name that must not break the line of CLIENT INFO. `subject` starts the error.
fn word(subject: &str, name: &[u8]) -> Plan<String> {
    match name.iter().all(u8::is_ascii_graphic) {
        true => Ok(String::from_utf8_lossy(name).into_owned()),
        false => Err(Reply::error(format!(
            "{subject} cannot contain spaces, newlines or special characters."
        ))),
    }
}
