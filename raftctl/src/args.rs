//! Arguments that several commands have in common.

use std::{ops::RangeInclusive, os::unix::ffi::OsStringExt, time::Duration};

use bytes::Bytes;
use clap::{
    ValueEnum,
    builder::{OsStringValueParser, TypedValueParser},
};
pub(crate) use common::json::time::parse_duration;
use common::{
    json::time::{parse_past, parse_ttl},
    types::{Condition, Consistency, Grant, LeaseId, Lifetime, MIN_LEASE_TTL, Moment, Revision},
};

use crate::output::{
    Failure, Output, Record,
    text::{exact, from_base64},
};

/// Parses a key or value, which need not be UTF-8.
pub(crate) fn bytes() -> impl TypedValueParser<Value = Bytes> {
    OsStringValueParser::new().map(|text| text.into_vec().into())
}

/// Returns a parser for durations within limits.
pub(crate) fn duration(
    limits: RangeInclusive<Duration>,
) -> impl Fn(&str) -> Result<Duration, String> + Clone + Send + Sync + 'static {
    move |text| match (parse_duration(text)?, &limits) {
        (duration, limits) if duration < *limits.start() => {
            Err(format!("must be at least {}", exact(*limits.start())))
        }
        (duration, limits) if duration > *limits.end() => {
            Err(format!("must be at most {}", exact(*limits.end())))
        }
        (duration, _) => Ok(duration),
    }
}

/// The limits of refresh intervals.
pub(crate) const INTERVALS: RangeInclusive<Duration> =
    Duration::from_millis(100)..=Duration::from_secs(60);

/// A key in a namespace.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct KeyArgs {
    /// Namespace
    #[arg(value_name = "NS")]
    pub(crate) namespace: String,
    /// Key
    #[arg(value_parser = bytes())]
    pub(crate) key: Bytes,
}

impl KeyArgs {
    /// Returns the JSON fields that name the key.
    pub(crate) fn record(&self) -> Record {
        Record::new()
            .json("namespace", &self.namespace)
            .json("key", &self.key)
    }
}

/// The prefix of a command that reads all keys without one.
#[derive(clap::Args, Debug)]
pub(crate) struct PrefixArgs {
    /// Only keys with this prefix
    #[arg(value_parser = bytes())]
    prefix: Option<Bytes>,
    /// The same as PREFIX
    #[arg(long = "prefix", value_name = "PREFIX", hide = true, conflicts_with = "prefix", allow_hyphen_values = true, value_parser = bytes())]
    prefix_option: Option<Bytes>,
}

impl PrefixArgs {
    pub(crate) fn get(&self) -> Option<&Bytes> {
        self.prefix.as_ref().or(self.prefix_option.as_ref())
    }
}

/// The rows that a terminal shows by default. Nobody reads thousands.
pub(crate) const TERMINAL_ROWS: u64 = 100;

/// The part of a list that is printed.
#[derive(clap::Args, Debug)]
pub(crate) struct PageArgs {
    /// Print at most this many rows [default: 100 in a table on a terminal, else all]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) limit: Option<u64>,
    /// Print all rows, even on a terminal
    #[arg(long, conflicts_with = "limit")]
    pub(crate) all: bool,
    /// Continue a list that ended at --limit
    #[arg(long, value_name = "TOKEN", value_parser = parse_page)]
    pub(crate) page: Option<Bytes>,
}

impl PageArgs {
    pub(crate) fn is_given(&self) -> bool {
        self.limit.is_some() || self.page.is_some() || self.all
    }

    /// Returns the most rows to print.
    pub(crate) fn rows(&self, output: &Output) -> Option<u64> {
        let default = output.screenful(TERMINAL_ROWS).filter(|_| !self.all);
        self.limit.or(default)
    }
}

/// The consistency of a read.
#[derive(clap::Args, Clone, Copy, Debug)]
pub(crate) struct ReadArgs {
    /// linearizable: see every acknowledged write; stale: read from any member, even without a
    /// leader
    #[arg(
        long,
        value_enum,
        value_name = "LEVEL",
        default_value = "linearizable",
        hide_possible_values = true
    )]
    consistency: ConsistencyArg,

    /// With --consistency stale: fail if the member last heard from a leader longer ago than this
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    max_age: Option<Duration>,
}

impl ReadArgs {
    /// Returns the consistency.
    ///
    /// # Errors
    /// If a linearizable read has a maximum age.
    pub(crate) fn consistency(&self) -> Result<Consistency, Failure> {
        match (self.consistency, self.max_age) {
            (ConsistencyArg::Stale, max_age) => Ok(Consistency::Stale { max_age }),
            (ConsistencyArg::Linearizable, None) => Ok(Consistency::Linearizable),
            (ConsistencyArg::Linearizable, Some(_)) => Err(Failure::usage(
                "--max-age is only for stale reads",
                "add --consistency stale, or omit --max-age",
            )),
        }
    }
}

/// [`Consistency`] on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ConsistencyArg {
    Linearizable,
    Stale,
}

/// The past state that a read shows.
#[derive(clap::Args, Clone, Copy, Debug)]
#[group(multiple = false)]
pub(crate) struct PastArgs {
    /// Read the state after this revision, from the history
    #[arg(long, value_name = "N")]
    revision: Option<Revision>,
    /// Read the state this long ago or at this date in UTC, such as 10m or '2026-11-24 17:32'
    #[arg(long, value_name = "TIME", value_parser = parse_past)]
    at: Option<Moment>,
}

impl PastArgs {
    /// Returns `None` for the current state.
    pub(crate) fn moment(self) -> Option<Moment> {
        self.revision.map(Moment::Revision).or(self.at)
    }
}

/// Parses a past state: a revision, or a time as for `--at`.
pub(crate) fn parse_state(text: &str) -> Result<Moment, &'static str> {
    let moment = text
        .parse()
        .map(Moment::Revision)
        .or_else(|_| parse_past(text));
    moment.map_err(
        |_| "not a duration, a date or a revision, such as 10m, 2026-11-24T17:32:08Z or 1207",
    )
}

/// When a key expires. Commands can add options to the group, or require one of them.
#[derive(clap::Args, Clone, Copy, Debug)]
#[group(id = "lifetime", multiple = false)]
pub(crate) struct LifetimeArgs {
    /// Expire the key after this duration, such as 30s or 7d; a number counts seconds
    #[arg(long, value_name = "DURATION", value_parser = parse_ttl)]
    ttl: Option<Duration>,
    /// Expire the key together with this lease
    #[arg(long, value_name = "ID", value_parser = parse_lease)]
    pub(crate) lease: Option<LeaseId>,
    /// Never expire the key, even if the namespace has a default TTL
    #[arg(long)]
    no_ttl: bool,
}

impl LifetimeArgs {
    pub(crate) fn lifetime(self) -> Option<Lifetime> {
        let forever = self.no_ttl.then_some(Lifetime::Forever);
        let ttl = self.ttl.map(Lifetime::Ttl);
        ttl.or(self.lease.map(Lifetime::Lease)).or(forever)
    }
}

/// The condition of a write. Commands can add options to the group.
#[derive(clap::Args, Clone, Copy, Debug)]
#[group(id = "condition", multiple = false)]
pub(crate) struct ConditionArgs {
    /// Change the key only if it has this version; 0 stands for a missing key
    #[arg(long, value_name = "N")]
    if_version: Option<u64>,
    /// Change the key only if this revision last wrote it; 0 stands for a missing key
    #[arg(long, value_name = "N")]
    if_revision: Option<Revision>,
    /// Change the key only if it exists
    #[arg(long)]
    if_present: bool,
}

impl ConditionArgs {
    pub(crate) fn condition(self) -> Option<Condition> {
        // A missing key has the version 0 and the revision 0, as in a transaction.
        if self.if_version == Some(0) || self.if_revision == Some(0) {
            return Some(Condition::Absent);
        }

        let version = self.if_version.map(Condition::Version);
        let revision = self.if_revision.map(Condition::Revision);
        let present = self.if_present.then_some(Condition::Present);
        version.or(revision).or(present)
    }
}

/// The help for commands that take grants.
pub(crate) const GRANTS: &str = "\
Grants:
  read:NS[/PREFIX]   read keys
  write:NS[/PREFIX]  read and write keys
  manage:NS          create, change and delete namespaces
  script             run Lua scripts, with the other grants
  monitor            see the state of the members
  operate            manage the members, and monitor
  backup             save and schedule backups of everything, and monitor
  admin              everything
  role:NAME          the grants of a role

NS may end in *, which stands for any text.";

/// New grants.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct GrantsArgs {
    /// Grants, which replace all others
    #[arg(required = true, value_name = "GRANT")]
    pub(crate) grants: Vec<Grant>,
    /// Keep the other grants
    #[arg(long)]
    pub(crate) add: bool,
}

/// Parses the token for the next page of a list.
pub(crate) fn parse_page(text: &str) -> Result<Bytes, String> {
    let page = from_base64(text).map(Bytes::from);
    page.ok_or_else(|| "use the token that a list printed".to_owned())
}

/// Parses the id of a lease.
pub(crate) fn parse_lease(text: &str) -> Result<LeaseId, String> {
    text.parse()
        .map_err(|_| "a lease is a number; `raftctl lease ls` shows them".to_owned())
}

/// Parses the TTL of a lease.
pub(crate) fn parse_lease_ttl(text: &str) -> Result<Duration, String> {
    match parse_ttl(text)? {
        ttl if ttl < MIN_LEASE_TTL => Err(format!("must be at least {}", exact(MIN_LEASE_TTL))),
        ttl => Ok(ttl),
    }
}
