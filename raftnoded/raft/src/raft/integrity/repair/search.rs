//! Looks for a member that can send its state.
//!
//! Most obstacles pass: a member is down, or behind. So the search repeats for minutes. It ends early only if all others
//! have refused for good, or if one of them shows that this member may have the only copy of some writes.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use bytesize::ByteSize;
use tokio::time::sleep;

use super::fetch::{Fetch, Fetched, Obstacle};
use crate::raft::{
    peer::protocol::{NodeInfo, NodeState},
    types::errors::StopReason,
};

/// The shortest pause between two attempts.
const PAUSE: Duration = Duration::from_millis(500);

/// How long a member waits for others that are down or behind.
const PATIENCE: Duration = Duration::from_secs(600);

/// How long it waits after all others have refused. If they are damaged too, they must learn that from it.
const GRACE: Duration = Duration::from_secs(10);

/// Why a search has ended without a state.
pub enum Unfetched {
    /// The cluster has no other member.
    Alone,
    /// The text has the reason of each member.
    Refused(String),
    MustStop(StopReason),
}

/// Asks all `others` members for their state, until one sends it or none can.
///
/// `survey` returns the nodes that answer, with their addresses. `report` gets the progress in words.
pub async fn search(
    fetch: &Fetch<'_>,
    others: usize,
    survey: impl AsyncFn() -> Result<Vec<(String, NodeInfo)>, StopReason>,
    report: impl Fn(&str),
) -> Result<Fetched, Unfetched> {
    // The last answer of each member, and its last refusal.
    let mut obstacles = BTreeMap::<String, Obstacle>::new();
    let mut refusals = BTreeMap::new();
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
                donors.push((id, address, node));
                let objection = fetch.objection(id, address, node).await;
                objections.extend(objection.map(|it| (node.name.clone(), it)));
            }
        }
        let is_contradicted = objections.iter().any(|(_, it)| it.is_lasting);
        if !objections.is_empty() {
            donors.clear();
            obstacles.extend(objections);
        }
        for (id, address, node) in donors {
            let report = |bytes| {
                let stage = format!("has received {} from {}", ByteSize(bytes), node.name);
                report(&stage);
            };
            match fetch.ask(id, address, node, report).await {
                Ok(fetched) => return Ok(fetched),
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
