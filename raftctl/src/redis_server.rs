//! The connection to a Redis, for an import or an export. No message contains the password.

use std::{collections::BTreeMap, env, time::Duration};

use redis::{
    Client, Connection, IntoConnectionInfo, RedisError, RedisResult, Value, cmd, from_redis_value,
};
use regex::Regex;

use crate::output::{Exit, Failure};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// The form of a URL. The library would ignore a query and a fragment, and take an empty port for the default. A `/`, `?`
/// or `#` in a password would turn a part of it into the host.
const URL: &str = r"(?x) ^ redis://
    ( [^/?\#\t\r\n]* @ )?
    ( \[ [^\]]+ \] | [^/?\#@:\s]+ ) ( : [0-9]+ )?
    ( / [0-9]+ )? /? $";

/// A database of a server.
pub(crate) struct Server {
    client: Client,
    /// The URL without user and password.
    pub(crate) name: String,
    /// Whether the URL has the number of the database.
    pub(crate) names_database: bool,
}

impl Server {
    /// Parses a URL. Without a password in it, `REDISCLI_AUTH` counts, as for `redis-cli`.
    ///
    /// # Errors
    /// If it is not a URL of Redis, or has a part that would be ignored.
    pub(crate) fn parse(url: &str) -> Result<Self, Failure> {
        let invalid = || {
            Failure::usage(
                "the URL is not supported",
                "use redis://[USER@]HOST[:PORT][/DB], without TLS or options after ?, and put the password into REDISCLI_AUTH",
            )
        };
        if !Regex::new(URL).expect("a valid pattern").is_match(url) {
            return Err(invalid());
        }

        let mut info = url.into_connection_info().map_err(|_| invalid())?;
        let settings = info.redis_settings().clone();
        let name = format!("redis://{}/{}", info.addr(), settings.db());
        if let (None, Ok(password)) = (settings.password(), env::var("REDISCLI_AUTH"))
            && !password.is_empty()
        {
            info = info.set_redis_settings(settings.set_password(password));
        }

        // Without a password, the library does not log in, so the default user would run the commands.
        let settings = info.redis_settings();
        if settings.username().is_some() && settings.password().is_none() {
            return Err(Failure::usage(
                "the URL names a user, but there is no password",
                "put the password into REDISCLI_AUTH; the default user needs no name in the URL",
            ));
        }

        let client = Client::open(info).map_err(|_| invalid())?;
        Ok(Self {
            client,
            name,
            names_database: url.trim_end_matches('/').matches('/').count() > 2,
        })
    }

    pub(crate) fn database(&self) -> i64 {
        self.client.get_connection_info().redis_settings().db()
    }

    pub(crate) fn connect(&self) -> RedisResult<Connection> {
        let connection = self.client.get_connection_with_timeout(CONNECT_TIMEOUT)?;
        connection.set_read_timeout(Some(REPLY_TIMEOUT))?;
        connection.set_write_timeout(Some(REPLY_TIMEOUT))?;
        Ok(connection)
    }

    /// Returns the error of an action, such as `read`.
    pub(crate) fn failure(&self, action: &str, error: &RedisError) -> Failure {
        // A pipeline may have the same error a thousand times.
        let all = error.clone().into_server_errors();
        let (kind, cause) = match all.as_deref() {
            Some([(_, first), ..]) => {
                let details = first.details().unwrap_or_default();
                (first.code(), format!("{} {details}", first.code()))
            }
            _ => (error.code().unwrap_or(error.category()), error.to_string()),
        };

        // A server that does not know a command repeats its arguments, which may be values or the password.
        let cause = cause.split(", with args").next().unwrap_or_default();
        let settings = self.client.get_connection_info().redis_settings();
        let has_password = settings
            .password()
            .is_some_and(|password| cause.contains(password));
        let message = format!(
            "cannot {action}: {}",
            if has_password { kind } else { cause }
        );

        let hint = match kind {
            "NOPERM" => {
                "this Redis user needs that command, and all keys; `ACL LOG` in Redis shows what was refused"
            }
            _ if error.is_connection_dropped() && !error.is_connection_refusal() => {
                "the server has closed the connection; check that it is a running Redis, and its `timeout` for idle clients"
            }
            _ => "check the address, and the password in REDISCLI_AUTH",
        };
        Failure::new(Exit::ERROR, "invalid_input", message).with_hint(hint)
    }
}

/// The `INFO` of a server. It has no fields if the server refuses to tell.
pub(crate) struct Info(pub(crate) BTreeMap<String, String>);

impl Info {
    /// Asks for a section of `INFO`.
    pub(crate) fn read(redis: &mut Connection, section: &str) -> Self {
        let text: String = cmd("INFO").arg(section).query(redis).unwrap_or_default();
        Self::parse(&text)
    }

    pub(crate) fn parse(text: &str) -> Self {
        let fields = text.lines().filter_map(|line| line.split_once(':'));
        Self(
            fields
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
        )
    }

    /// Sends `HELLO`, which Redis has from version 6 on. Unlike `INFO`, it needs no right.
    pub(crate) fn hello(redis: &mut Connection) -> Self {
        let fields: BTreeMap<String, Value> = cmd("HELLO").query(redis).unwrap_or_default();
        let text = |(name, value)| Some((name, from_redis_value(value).ok()?));
        Self(fields.into_iter().filter_map(text).collect())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub(crate) fn is(&self, name: &str, value: &str) -> bool {
        self.get(name) == Some(value)
    }

    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        self.get(name)?.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_part_of_a_url_is_ignored() {
        let accepted = [
            ("host", "host:6379/0"),
            ("host:7000/", "host:7000/0"),
            ("ada:p@ss%2F@host/2/", "host:6379/2"),
            (":secret@[::1]:7000/15", "::1:7000/15"),
        ];
        for (rest, name) in accepted {
            let server = Server::parse(&format!("redis://{rest}")).unwrap();
            assert_eq!(server.name, format!("redis://{name}"));
        }

        let refused =
            "h?db=2 h/1?ssl=true h#2 h/db2 h/-1 h/1/../2 h:/1 h:1,g:2 :1/2@h :a#b@h secret@h";
        for rest in refused.split(' ') {
            let failure = Server::parse(&format!("redis://{rest}")).err();
            assert_eq!(
                failure.map(|failure| failure.exit()),
                Some(Exit::USAGE),
                "{rest}"
            );
        }
    }
}
