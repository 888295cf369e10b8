//! Looks for members that can send what this one has lost.
//!
//! Most obstacles pass: a member is down, or behind. So the search repeats for minutes. It ends early only if all others
//! have refused for good, or if one of them shows that this member may have the only copy of some writes.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use bytesize::ByteSize;
use tokio::time::sleep;

use super::{
    entries::OwnLog,
    fetch::{Candidate, Fetch, Fetched, Obstacle},
};
use crate::{
    peer::protocol::{NodeInfo, NodeState},
    types::errors::StopReason,
};

/// The shortest pause between two attempts.
const PAUSE: Duration = Duration::from_millis(500);

/// How long a member waits for others that are down or behind.
const PATIENCE: Duration = Duration::from_secs(600);

/// How long it waits after all others have refused. If they are damaged too, they must learn that from it.
const GRACE: Duration = Duration::from_secs(10);

/// How long a member that doubts the end of its log waits for all others. A cluster must also return without one of them.
const DOUBT: Duration = Duration::from_secs(5);

/// Why a search has ended without a state.
pub enum Unfetched {
    /// The cluster has no other member.
    Alone,
    /// The text has the reason of each member.
    Refused(String),
    MustStop(StopReason),
}

/// Asks all `others` members until one sends its state, or none can. Returns `None` if their entries have made a damaged
/// log whole, which costs far less.
///
/// `survey` returns the nodes that answer, with their addresses. `report` gets the progress in words.
pub async fn search(
    fetch: &Fetch<'_>,
    others: usize,
    survey: impl AsyncFn() -> Result<Vec<(String, NodeInfo)>, StopReason>,
    report: impl Fn(&str),
) -> Result<Option<Fetched>, Unfetched> {
    // The last answer of each member, and its last refusal.
    let mut obstacles = BTreeMap::<String, Obstacle>::new();
    let mut refusals = BTreeMap::new();
    let mut have_sent_entries = BTreeSet::new();
    let began = Instant::now();
    let mut hopeful_at = began;
    report("asking the other members");
    loop {
        let nodes = survey().await.map_err(Unfetched::MustStop)?;
        let asked = Instant::now();
        let mut donors = Vec::new();
        let mut objections = Vec::new();
        for (address, node) in &nodes {
            if let NodeState::Member { cluster_id, id, .. } = node.state
                && cluster_id == fetch.member.cluster
                && id != fetch.member.node
            {
                donors.push(Candidate {
                    id,
                    address,
                    node,
                    committed: None,
                });
                let objection = fetch.objection(id, address, node).await;
                objections.extend(objection.map(|it| (node.name.clone(), it)));
            }
        }
        let is_contradicted = objections.iter().any(|(_, it)| it.is_lasting);
        if !objections.is_empty() {
            donors.clear();
            obstacles.extend(objections);
        }
        if let OwnLog::Damaged(log) = fetch.log {
            for donor in &mut donors {
                // A member that cannot send the entries may still send its state.
                match fetch.fill_holes(log, donor).await {
                    Ok(()) => _ = have_sent_entries.insert(donor.id),
                    Err(Obstacle { reason, .. }) => {
                        tracing::debug!(peer = donor.id, reason, "no entries fetched");
                    }
                }
            }

            if log.holes().is_empty() {
                let may_learn_more = log.doubts_end() && have_sent_entries.len() < others;
                if !may_learn_more || began.elapsed() > DOUBT {
                    return Ok(None);
                }
                report("waits for the other members, which may have its last writes");
                sleep(PAUSE).await;
                continue;
            }
        }
        for donor in &donors {
            let node = donor.node;
            let report = |bytes| {
                let stage = format!("has received {} from {}", ByteSize(bytes), node.name);
                report(&stage);
            };
            match fetch.ask(donor, report).await {
                Ok(fetched) => return Ok(Some(fetched)),
                Err(obstacle) => obstacles.insert(node.name.clone(), obstacle),
            };
        }
        for (name, obstacle) in &mut obstacles {
            if obstacle.is_lasting {
                refusals.insert(name.clone(), obstacle.clone());
            } else if nodes.iter().all(|(_, node)| node.name != *name)
                && let Some(refusal) = refusals.remove(name)
            {
                // It has given up, and its exit has only interrupted the last request.
                *obstacle = refusal;
            }
        }
        let reasons = describe(&obstacles, others);
        if !is_contradicted && obstacles.values().filter(|it| it.is_lasting).count() < others {
            hopeful_at = Instant::now();
        }
        if others == 0 && obstacles.is_empty() {
            return Err(Unfetched::Alone);
        }
        if hopeful_at.elapsed() > GRACE || began.elapsed() > PATIENCE {
            return Err(Unfetched::Refused(reasons));
        }
        report(&format!("waits for another member ({reasons})"));
        // A transfer that fails must not keep its sender busy.
        sleep(PAUSE.max(asked.elapsed())).await;
    }
}

/// Says why each of the `others` has not sent its state.
fn describe(obstacles: &BTreeMap<String, Obstacle>, others: usize) -> String {
    let known = obstacles.iter();
    let mut reasons = Vec::from_iter(known.map(|(name, it)| format!("{name}: {}", it.reason)));
    if obstacles.len() < others {
        let silent = others - obstacles.len();
        reasons.push(format!("{silent} of {others} do not answer"));
    }
    reasons.join("; ")
}
