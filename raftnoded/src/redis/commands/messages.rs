//! PUBLISH and SPUBLISH.

use bytes::Bytes;
use common::protocol::{Message, Step};
use raftnoded_state::hub::{Hub, kind_of};

use super::{Answer, OpenRun, Pattern, Plan, Request, collections::unsigned};

/// The most comparisons for counting the receivers of a message. Beyond that, a pattern counts if its start matches.
const COUNTING_STEPS: usize = 1 << 20;

fn is_sharded(request: &Request) -> bool {
    request[0].eq_ignore_ascii_case(b"spublish")
}

/// Counts the subscriptions on this member that get a message.
pub(super) fn receivers(hub: Option<&Hub>, namespace: &str, request: &Request) -> u64 {
    let (channel, mut steps) = (&request[1], 0usize);
    let matches = |pattern: &Bytes| {
        let mut compiled = Pattern::new(pattern.clone());
        channel.starts_with(&compiled.prefix()) && {
            steps = steps.saturating_add(pattern.len().saturating_mul(channel.len()));
            steps > COUNTING_STEPS || compiled.matches(channel) == Ok(true)
        }
    };
    let topic = (kind_of(is_sharded(request)), channel);
    hub.map_or(0, |hub| hub.channels().receivers(namespace, topic, matches))
}

pub(super) fn publish(request: Request, run: &mut OpenRun, receivers: u64) -> Plan<Answer> {
    run.push(Step::Publish(Message {
        namespace: run.namespace.to_owned(),
        channel: request[1].clone(),
        is_sharded: is_sharded(&request),
        content: request[2].clone(),
    }));
    Ok(Box::new(move |results| {
        results.next().map(|_| unsigned(receivers))
    }))
}
