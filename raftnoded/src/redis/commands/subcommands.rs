//! The subcommands of commands such as CLIENT. They are checked with their command, so a bad one aborts a transaction.

use super::{Answer, OpenRun, Plan, Reply, Request, option};

/// A command, a subcommand, the number of arguments with both names (the least, if it is negative), and their syntax.
type Row = (&'static str, &'static str, i64, &'static str);

/// Ordered by name. Each of these commands also has HELP.
#[rustfmt::skip]
const SUBCOMMANDS: &[Row] = &[
    ("client", "getname", 2, ""),
    ("client", "id", 2, ""),
    ("client", "info", 2, ""),
    ("client", "list", -2, "[TYPE type | ID id...]"),
    ("client", "no-evict", 3, "ON|OFF"),
    ("client", "no-touch", 3, "ON|OFF"),
    ("client", "setinfo", 4, "LIB-NAME|LIB-VER value"),
    ("client", "setname", 3, "name"),
    ("command", "count", 2, ""),
    ("command", "docs", -2, "[command...]"),
    ("command", "info", -2, "[command...]"),
    ("command", "list", -2, "[FILTERBY PATTERN pattern]"),
    ("config", "get", -3, "pattern..."),
    ("config", "set", -4, "notify-keyspace-events letters"),
    ("memory", "usage", -3, "key [SAMPLES count]"),
    ("object", "encoding", 3, "key"),
    ("object", "freq", 3, "key"),
    ("object", "idletime", 3, "key"),
    ("object", "refcount", 3, "key"),
    ("pubsub", "channels", -2, "[pattern]"),
    ("pubsub", "numpat", 2, ""),
    ("pubsub", "numsub", -2, "[channel...]"),
    ("pubsub", "shardchannels", -2, "[pattern]"),
    ("pubsub", "shardnumsub", -2, "[channel...]"),
    ("script", "exists", -3, "sha1..."),
    ("script", "flush", -2, "[ASYNC|SYNC]"),
    ("script", "kill", 2, ""),
    ("script", "load", 3, "script"),
    ("xgroup", "create", -5, "key group id|$ [MKSTREAM] [ENTRIESREAD count]"),
    ("xgroup", "createconsumer", 5, "key group consumer"),
    ("xgroup", "delconsumer", 5, "key group consumer"),
    ("xgroup", "destroy", 4, "key group"),
    ("xgroup", "setid", -5, "key group id|$ [ENTRIESREAD count]"),
    ("xinfo", "consumers", 4, "key group"),
    ("xinfo", "groups", 3, "key"),
    ("xinfo", "stream", -3, "key [FULL [COUNT count]]"),
];

/// Returns the subcommands of a command. Most have none.
pub(super) fn of(command: &str) -> &'static [Row] {
    let start = SUBCOMMANDS.partition_point(|row| row.0 < command);
    let rows = SUBCOMMANDS[start..].iter();
    let count = rows.take_while(|row| row.0 == command).count();
    &SUBCOMMANDS[start..][..count]
}

/// Replies with the syntax of each subcommand.
pub(super) fn help(request: Request, _: &mut OpenRun) -> Plan<Answer> {
    let line = |(command, subcommand, _, syntax): &Row| {
        let names = format!("{command} {subcommand}").to_uppercase();
        Reply::text(format!("{names} {syntax}").trim_end())
    };
    let lines = of(&option(&request[0])).iter().map(line);

    // It has no steps, so its reply is known now, like an error.
    Err(Reply::Array(lines.collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subcommands_are_ordered_by_name() {
        assert!(SUBCOMMANDS.is_sorted());
    }
}
