//! The connection to a Redis, for an import or an export. No message contains the password.

use std::{collections::BTreeMap, env, time::Duration};

use redis::{Client, Connection, IntoConnectionInfo, RedisError, RedisResult, cmd};

use crate::output::{Exit, Failure};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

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
    /// If it is not a URL of Redis.
    pub(crate) fn parse(url: &str) -> Result<Self, Failure> {
        let invalid = || {
            Failure::usage(
                "the URL is not supported",
                "use redis://[USER@]HOST[:PORT][/DB], without TLS, and put the password into REDISCLI_AUTH",
            )
        };
        let rest = url.strip_prefix("redis://").ok_or_else(invalid)?;
        // These would turn a part of the password into the host.
        let credentials = rest.rsplit_once('@').unwrap_or_default().0;
        if credentials.contains(['/', '?', '#']) {
            return Err(invalid());
        }
        let mut info = url.into_connection_info().map_err(|_| invalid())?;
        let settings = info.redis_settings().clone();
        let name = format!("redis://{}/{}", info.addr(), settings.db());
        if let (None, Ok(password)) = (settings.password(), env::var("REDISCLI_AUTH")) {
            info = info.set_redis_settings(settings.set_password(password));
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

        // A server that does not know a command repeats its arguments.
        let settings = self.client.get_connection_info().redis_settings();
        let has_password = settings
            .password()
            .is_some_and(|password| cause.contains(password));
        let message = format!(
            "cannot {action}: {}",
            if has_password { kind } else { &cause }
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

/// Returns the fields of a section of `INFO`. There are none if the user lacks the right to ask.
pub(crate) fn info(redis: &mut Connection, section: &str) -> BTreeMap<String, String> {
    let text: String = cmd("INFO").arg(section).query(redis).unwrap_or_default();
    let fields = text.lines().filter_map(|line| line.split_once(':'));
    fields
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

/// Returns the number of keys that the server has evicted since its start, if it tells that.
pub(crate) fn evicted(redis: &mut Connection) -> Option<u64> {
    info(redis, "stats").get("evicted_keys")?.parse().ok()
}
