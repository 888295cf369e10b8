//! Compares the commands that a server has run with those of raftnode.

use std::cmp::Reverse;

use redis::Connection;

use crate::{
    formats::read::Sink,
    output::text::{counted, quote},
    redis_server::Info,
};

/// The commands of raftnode, as `INFO commandstats` names them. A test compares them with the daemon's.
const SUPPORTED: &str = include_str!("commands.txt");

/// Commands that operators, monitoring, replicas and imports send, each with all its subcommands.
const OF_OPERATORS: &str = "acl bgrewriteaof bgsave client|kill client|pause client|unpause commandlog config|resetstat \
    config|rewrite config|set debug failover function|list function|stats lastsave latency lolwut memory module monitor \
    psync replconf replicaof save shutdown slaveof slowlog sync";

/// Returns the commands that programs have called and raftnode lacks, with the number of their calls. The most frequent
/// one is first.
fn missing<'a>(fields: impl IntoIterator<Item = (&'a str, &'a str)>) -> Vec<(&'a str, u64)> {
    let calls = |(name, value): (&'a str, &'a str)| {
        let count = value.strip_prefix("calls=")?.split(',').next()?;
        Some((name.strip_prefix("cmdstat_")?, count.parse().ok()?))
    };
    let has = |list: &str, name: &str| {
        list.split_whitespace()
            .any(|known| known.eq_ignore_ascii_case(name))
    };

    let mut missing: Vec<(&str, u64)> = fields.into_iter().filter_map(calls).collect();
    missing.retain(|(name, calls)| {
        let command = name.split_once('|').map_or(*name, |(command, _)| command);
        let is_of_operators = has(OF_OPERATORS, name) || has(OF_OPERATORS, command);
        *calls > 0 && !has(SUPPORTED, name) && !is_of_operators
    });
    missing.sort_by_key(|(_, calls)| Reverse(*calls));
    missing
}

/// Tells whether the programs of a server use commands that raftnode lacks.
pub(super) fn report(redis: &mut Connection, sink: &mut Sink) {
    let Info(fields) = Info::read(redis, "commandstats");
    if fields.is_empty() {
        let text = "the server does not tell which commands it has run (INFO commandstats), so they are not checked";
        return sink.warn(text.to_owned());
    }

    let missing = missing(fields.iter().map(|(name, value)| (&**name, &**value)));
    let describe = |(name, calls): &(&str, u64)| {
        let name = quote(name.replace('|', " ").to_uppercase());
        format!("{name} ({})", counted(*calls, "call"))
    };
    if !missing.is_empty() {
        sink.warn(format!(
            "programs have sent commands that raftnode lacks, and would get errors: {}",
            Vec::from_iter(missing.iter().map(describe)).join(", ")
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_commands_are_told_apart_by_subcommand_and_sender() {
        let missing = missing([
            ("cmdstat_get", "calls=900,usec=1"),
            ("cmdstat_BF.ADD", "calls=1,usec=1"),
            ("cmdstat_client|setname", "calls=5,usec=1"),
            ("cmdstat_client|tracking", "calls=2,usec=1"),
            ("cmdstat_geoadd", "calls=7,usec=1"),
            ("cmdstat_fcall", "calls=0,usec=0,rejected_calls=1"),
            ("cmdstat_slowlog|get", "calls=3,usec=1"),
            ("cmdstat_nonsense", "usec=1"),
        ]);
        assert_eq!(missing, [("geoadd", 7), ("client|tracking", 2)]);
    }
}
