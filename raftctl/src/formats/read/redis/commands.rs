//! Compares the commands that a server has run with those of raftnode.

use std::cmp::Reverse;

use redis::Connection;

use crate::{
    formats::read::Sink,
    output::text::{counted, quote},
    redis_server::info,
};

/// The commands of raftnode, as `INFO commandstats` names them. A test compares them with the daemon's.
const SUPPORTED: &str = include_str!("commands.txt");

/// Commands that operators, monitoring and replicas send, each with all its subcommands.
const OF_OPERATORS: &str = "acl bgrewriteaof bgsave client|kill client|pause client|unpause commandlog config|resetstat \
    config|rewrite config|set debug failover function|stats lastsave latency lolwut memory module monitor \
    psync replconf replicaof save shutdown slaveof slowlog sync";

/// The missing commands that were called, with the number of their calls. The most frequent one is first.
#[derive(Debug, Default, PartialEq, Eq)]
struct Missing<'a> {
    of_programs: Vec<(&'a str, u64)>,
    of_operators: Vec<(&'a str, u64)>,
}

impl<'a> Missing<'a> {
    fn find(fields: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let calls = |(name, value): (&'a str, &'a str)| {
            let count = value.strip_prefix("calls=")?.split(',').next()?;
            Some((name.strip_prefix("cmdstat_")?, count.parse().ok()?))
        };
        let has = |list: &str, name: &str| {
            list.split_whitespace()
                .any(|it| it.eq_ignore_ascii_case(name))
        };
        let mut all: Vec<(&str, u64)> = fields.into_iter().filter_map(calls).collect();
        // An import sends FUNCTION LIST itself.
        all.retain(|(name, calls)| *calls > 0 && !has(SUPPORTED, name) && *name != "function|list");
        all.sort_by_key(|(_, calls)| Reverse(*calls));
        let (of_operators, of_programs) = all.into_iter().partition(|(name, _)| {
            let command = name.split_once('|').map_or(*name, |(command, _)| command);
            has(OF_OPERATORS, name) || has(OF_OPERATORS, command)
        });
        Self {
            of_programs,
            of_operators,
        }
    }
}

fn list(commands: &[(&str, u64)]) -> String {
    let describe = |(name, calls): &(&str, u64)| {
        let name = quote(name.replace('|', " ").to_uppercase());
        format!("{name} ({})", counted(*calls, "call"))
    };
    Vec::from_iter(commands.iter().map(describe)).join(", ")
}

/// Tells whether the programs of a server use commands that raftnode lacks.
pub(super) fn report(redis: &mut Connection, sink: &mut Sink) {
    let fields = info(redis, "commandstats");
    if fields.is_empty() {
        let text = "the server does not tell which commands it has run (INFO commandstats), so they are not checked";
        return sink.note("commands", text.to_owned());
    }

    let missing = Missing::find(fields.iter().map(|(name, value)| (&**name, &**value)));
    if missing.of_programs.is_empty() {
        let text =
            "raftnode has all commands that programs have sent to this server since its start";
        sink.note("commands", text.to_owned());
    } else {
        sink.warn(format!(
            "programs have sent commands that raftnode lacks, and would get errors: {}",
            list(&missing.of_programs)
        ));
    }

    if missing
        .of_programs
        .iter()
        .any(|it| it.0 == "client|tracking")
    {
        let text = "CLIENT TRACKING is client-side caching; turn that off in the client library";
        sink.note("tracking", text.to_owned());
    }

    if !missing.of_operators.is_empty() {
        let text = format!(
            "raftnode also lacks these commands, which usually only operators and monitoring send: {}",
            list(&missing.of_operators)
        );
        sink.note("operators", text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_commands_are_told_apart_by_subcommand_and_sender() {
        let missing = Missing::find([
            ("cmdstat_get", "calls=900,usec=1"),
            ("cmdstat_BF.ADD", "calls=1,usec=1"),
            ("cmdstat_client|setname", "calls=5,usec=1"),
            ("cmdstat_client|tracking", "calls=2,usec=1"),
            ("cmdstat_geoadd", "calls=7,usec=1"),
            ("cmdstat_fcall", "calls=0,usec=0,rejected_calls=1"),
            ("cmdstat_slowlog|get", "calls=3,usec=1"),
            ("cmdstat_nonsense", "usec=1"),
        ]);
        let expected = Missing {
            of_programs: vec![("geoadd", 7), ("client|tracking", 2)],
            of_operators: vec![("slowlog|get", 3)],
        };
        assert_eq!(missing, expected);
    }
}
