//! Asks a server whether a scan finds all its data.

use std::collections::BTreeMap;

use redis::{Connection, cmd};

use super::groups::{Fields, field};
use crate::{
    formats::read::{Sink, excerpt},
    output::{Exit, Failure},
    redis_server::Server,
};

/// Fails if the server says that its data is incomplete or old.
pub(super) fn check_state(info: &BTreeMap<String, String>) -> Result<(), Failure> {
    let is = |name: &str, wanted: &str| info.get(name).is_some_and(|value| value == wanted);
    let offset = |name: &str| info.get(name)?.parse::<u64>().ok();
    let has_backlog = offset("slave_read_repl_offset") > offset("slave_repl_offset");

    let state = if is("loading", "1") || is("async_loading", "1") {
        "the server is loading its data"
    } else if is("master_link_status", "down") || is("master_sync_in_progress", "1") || has_backlog
    {
        "the server is a replica that is not in sync with its primary"
    } else {
        return Ok(());
    };
    Err(Failure::new(Exit::ERROR, "source_not_ready", state).with_hint(
        "wait, or import from the primary; if that is gone for good, `REPLICAOF NO ONE` promotes the replica",
    ))
}

/// Checks what the server has besides the keys of a scan. `fields` are those of `INFO`, which the server may refuse.
pub(super) fn check_the_rest(
    redis: &mut Connection,
    server: &Server,
    fields: &BTreeMap<String, String>,
    sink: &mut Sink,
) -> Result<(), Failure> {
    // Each user may send HELLO, which Redis has from version 6 on.
    let mut hello: Fields = cmd("HELLO").query(redis).unwrap_or_default();
    let mut says = |name: &str, wanted: &str| {
        field::<String>(&mut hello, name).is_some_and(|value| value == wanted)
    };

    if fields.is_empty() && says("role", "replica") {
        let message =
            "the server is a replica, and refuses INFO, which tells whether it is in sync";
        let failure = Failure::new(Exit::ERROR, "source_not_ready", message);
        return Err(failure.with_hint("import from the primary, or allow INFO to this user"));
    }
    if says("mode", "cluster")
        || fields
            .get("cluster_enabled")
            .is_some_and(|value| value == "1")
    {
        let loss = "the other primaries of this Redis Cluster have further keys, and each needs its own import";
        sink.leave_behind("cluster", loss.to_owned())?;
    }

    // A URL without a database may be meant as the whole server.
    if let Some(rest) = other_databases(fields, server.database()) {
        if !server.names_database {
            let hint = "end the URL with the number of a database, such as /0, and import each one separately";
            return Err(Failure::usage(rest, hint));
        }
        sink.warn(rest);
    }

    // The scan would find such a hash only after it has passed on other keys.
    let keyspace = fields.get(&format!("db{}", server.database()));
    let expiring = keyspace.and_then(|counts| {
        counts
            .split(',')
            .find_map(|count| count.strip_prefix("subexpiry="))
    });
    if let Some(count) = expiring.filter(|count| *count != "0") {
        let loss =
            format!("raftnode has no TTLs for fields, so it cannot import {count} of the hashes");
        sink.leave_behind("subexpiry", loss)?;
    }

    // A server before version 7 has no functions.
    let libraries: Vec<Fields> = cmd("FUNCTION").arg("LIST").query(redis).unwrap_or_default();
    for mut library in libraries {
        let name = field::<Vec<u8>>(&mut library, "library_name");
        let text = format!(
            "skipped the functions of library {}; raftnode has no FCALL, so send their code with EVAL",
            excerpt(name.unwrap_or_default())
        );
        sink.warn_of("functions", text);
    }
    Ok(())
}

/// Describes the other databases with keys, unless there are none.
fn other_databases(info: &BTreeMap<String, String>, database: i64) -> Option<String> {
    if info.is_empty() {
        return Some(
            "the server refuses INFO to this user, so other databases may have keys, too"
                .to_owned(),
        );
    }
    let numbers = info.keys().filter_map(|name| name.strip_prefix("db"));
    let is_other = |number: &&str| number.parse().is_ok_and(|other: i64| other != database);
    let others = Vec::from_iter(numbers.filter(is_other)).join(", ");
    (!others.is_empty()).then(|| format!("other databases have keys, too: {others}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_loads_or_lags_is_refused() {
        let is_ready = |name: &str, value: &str| {
            check_state(&[(name.to_owned(), value.to_owned())].into()).is_ok()
        };

        assert!(is_ready("loading", "0") && is_ready("master_link_status", "up"));
        assert!(!is_ready("master_link_status", "down"));
        for name in ["loading", "async_loading", "master_sync_in_progress"] {
            assert!(!is_ready(name, "1"), "{name}");
        }

        for (applied, is_in_sync) in [("9", false), ("65", true)] {
            let info = [
                ("slave_read_repl_offset", "65"),
                ("slave_repl_offset", applied),
            ];
            let info = info.map(|(name, value)| (name.to_owned(), value.to_owned()));
            assert_eq!(check_state(&info.into()).is_ok(), is_in_sync);
        }
    }
}
