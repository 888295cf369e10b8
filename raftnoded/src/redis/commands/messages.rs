//! PUBLISH and PUBSUB, and the arguments of subscriptions.

use bytes::Bytes;
use common::protocol::{ListTopics, Message, Step, TopicKind};

use super::{
    Answer, Pattern, Plan, Request, Session, Unbatched, collections::unsigned, option, unsupported,
};
use crate::{service::Service, watch::kind_of};

/// The most comparisons for counting the receivers of a message. Beyond that, a pattern counts if its start matches.
const COUNTING_STEPS: usize = 1 << 20;

fn is_sharded(request: &Request) -> bool {
    request[0].eq_ignore_ascii_case(b"spublish")
}

/// Counts the subscriptions on this member that get a message.
pub(super) fn receivers(service: &Service, namespace: &str, request: &Request) -> u64 {
    let (channel, mut steps) = (&request[1], 0usize);
    let matches = |pattern: &Bytes| {
        let mut compiled = Pattern::new(pattern.clone());
        channel.starts_with(&compiled.prefix()) && {
            steps = steps.saturating_add(pattern.len().saturating_mul(channel.len()));
            steps > COUNTING_STEPS || compiled.matches(channel) == Ok(true)
        }
    };
    let topic = (kind_of(is_sharded(request)), channel);
    service
        .hub()
        .map_or(0, |hub| hub.channels().receivers(namespace, topic, matches))
}

pub(super) fn publish(
    namespace: &str,
    request: Request,
    steps: &mut Vec<Step>,
    receivers: u64,
) -> Plan<Answer> {
    steps.push(Step::Publish(Message {
        namespace: namespace.to_owned(),
        channel: request[1].clone(),
        is_sharded: is_sharded(&request),
        content: request[2].clone(),
    }));
    Ok(Box::new(move |results| {
        results.next().map(|_| unsigned(receivers))
    }))
}

/// SUBSCRIBE, UNSUBSCRIBE, and their forms for patterns and shards.
pub(super) fn subscription(_: &mut Session, request: Request) -> Plan<Unbatched> {
    let command = option(&request[0]);
    let kind = match &*command {
        "psubscribe" | "punsubscribe" => TopicKind::Pattern,
        "ssubscribe" | "sunsubscribe" => TopicKind::Shard,
        _ => TopicKind::Channel,
    };
    let names = request[1..].to_vec();
    Ok(match command.ends_with("unsubscribe") {
        true => Unbatched::Unsubscribe(kind, names),
        false => Unbatched::Subscribe(kind, names),
    })
}

/// A subcommand of PUBSUB.
pub(crate) struct Census {
    pub list: ListTopics,
    /// The channels to list, unless the command counts.
    pub pattern: Option<Pattern>,
}

pub(super) fn pubsub(session: &mut Session, request: Request) -> Plan<Unbatched> {
    let subcommand = option(&request[1]);
    let kind = kind_of(subcommand.starts_with("shard"));
    let (kind, names, pattern) = match (&*subcommand, &request[2..]) {
        ("channels" | "shardchannels", []) => (kind, None, Some(Pattern::all())),
        ("channels" | "shardchannels", [pattern]) => {
            (kind, None, Some(Pattern::new(pattern.clone())))
        }
        ("numsub" | "shardnumsub", names) => (kind, Some(names.to_vec()), None),
        ("numpat", []) => (TopicKind::Pattern, None, None),
        _ => return Err(unsupported("PUBSUB", &subcommand)),
    };
    let namespace = session.settings.namespace.clone();
    let list = ListTopics {
        namespace,
        kind,
        names,
    };
    Ok(Unbatched::Census(Census { list, pattern }))
}
