//! Asks a server whether a scan finds all its data.

use redis::{Connection, cmd};

use super::groups::{Fields, field};
use crate::{
    formats::read::{Sink, excerpt},
    output::{Exit, Failure, text::counted},
    redis_server::{Info, Server},
};

/// The statistics of the commands that can move a key to a place that a scan has passed.
const RENAMES: [&str; 3] = ["cmdstat_rename", "cmdstat_renamenx", "cmdstat_swapdb"];

/// Fails if the server says that its data is incomplete or old.
pub(super) fn check_state(info: &Info) -> Result<(), Failure> {
    let is_behind = info.is("master_link_status", "down")
        || info.is("master_sync_in_progress", "1")
        || info.number("slave_read_repl_offset") > info.number("slave_repl_offset");

    let state = if info.is("loading", "1") || info.is("async_loading", "1") {
        "the server is loading its data"
    } else if is_behind {
        "the server is a replica that is not in sync with its primary"
    } else {
        return Ok(());
    };
    Err(Failure::new(Exit::ERROR, "source_not_ready", state).with_hint(
        "wait, or import from the primary; if that is gone for good, `REPLICAOF NO ONE` promotes the replica",
    ))
}

/// Checks that no key has escaped the scan that ran between two replies to `INFO`.
pub(super) fn check_scan(
    before: &Info,
    after: &Info,
    is_dry_run: bool,
    sink: &mut Sink,
) -> Result<(), Failure> {
    // A replica may have lost its primary.
    check_state(after)?;

    let evicted = |info: &Info| info.number("evicted_keys").unwrap_or(0);
    if let count @ 1.. = evicted(after).saturating_sub(evicted(before)) {
        let loss = format!(
            "Redis has evicted {} while it was read, so the import may lack some; raise its maxmemory first",
            counted(count, "key")
        );
        sink.leave_behind("eviction", loss)?;
    }

    // A dry run comes before the programs are stopped.
    if !is_dry_run
        && RENAMES
            .iter()
            .any(|name| before.get(name) != after.get(name))
    {
        let loss = "a program has renamed keys while Redis was read, so the import may lack some; stop that program first";
        sink.leave_behind("rename", loss.to_owned())?;
    }
    Ok(())
}

/// Checks what the server has besides the keys of a scan.
pub(super) fn check_the_rest(
    redis: &mut Connection,
    server: &Server,
    info: &Info,
    sink: &mut Sink,
) -> Result<(), Failure> {
    let hello = Info::hello(redis);
    if info.0.is_empty() && hello.is("role", "replica") {
        let message =
            "the server is a replica, and refuses INFO, which tells whether it is in sync";
        let failure = Failure::new(Exit::ERROR, "source_not_ready", message);
        return Err(failure.with_hint("import from the primary, or allow INFO to this user"));
    }
    if hello.is("mode", "cluster") || info.is("cluster_enabled", "1") {
        let loss = "the other primaries of this Redis Cluster have further keys, and each needs its own import";
        sink.leave_behind("cluster", loss.to_owned())?;
    }

    // A URL without a database may be meant as the whole server.
    if let Some(rest) = other_databases(info, server.database()) {
        if !server.names_database {
            let hint = "end the URL with the number of a database, such as /0, and import each one separately";
            return Err(Failure::usage(rest, hint));
        }
        sink.warn(rest);
    }

    // The scan would find such a hash only after it has passed on other keys.
    let keyspace = info.get(&format!("db{}", server.database()));
    let mut counts = keyspace.unwrap_or_default().split(',');
    let expiring = counts.find_map(|count| count.strip_prefix("subexpiry="));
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
fn other_databases(Info(info): &Info, database: i64) -> Option<String> {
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
        let is_ready = |text: &str| check_state(&Info::parse(text)).is_ok();

        assert!(is_ready("loading:0\nmaster_link_status:up"));
        assert!(is_ready("slave_read_repl_offset:65\nslave_repl_offset:65"));
        for text in [
            "loading:1",
            "async_loading:1",
            "master_link_status:down",
            "master_sync_in_progress:1",
            "slave_read_repl_offset:65\nslave_repl_offset:9",
        ] {
            assert!(!is_ready(text), "{text}");
        }
    }
}
