//! Metrics keep their names, types and labels.

use std::collections::BTreeSet;

use fuzzing::released;

use super::{content, get, setup::connect};
use crate::harness::cluster::{Cluster, wait_for};

pub(super) const FIXTURE: &str = "metrics.txt";

/// The labels whose values a query may rely on.
const FIXED: [&str; 5] = ["cause", "code", "kind", "operation", "protocol"];

/// Returns a line for each metric and for each of its labels.
pub(super) async fn served(cluster: &Cluster) -> BTreeSet<String> {
    // Some metrics have labels only if there is something to report.
    content::fill(&connect(&cluster.members()[0]).await, "shop").await;
    let client = cluster.client().await;
    client.create_namespace("cache").await.expect("namespace");
    client.set_eviction("cache", true).await.expect("cache");
    let text = wait_for("the metrics of the leader", async || {
        let leader = cluster.leader().await;
        cluster
            .direct(leader)
            .await
            .put("shop", "key", "")
            .await
            .ok()?;
        let address = cluster.address(leader);
        let text = get(address, "/metrics").await + &get(address, "/metrics/namespaces").await;
        text.contains("\nraftnode_is_leader 1\n").then_some(text)
    })
    .await;
    let mut lines = BTreeSet::new();
    for line in text.lines().filter(|line| !line.starts_with("# HELP")) {
        if let Some(metric) = line.strip_prefix("# TYPE ") {
            lines.insert(metric.to_owned());
        } else if let [name, labels, _] = line.split(['{', '}']).collect::<Vec<_>>()[..] {
            lines.extend(labels.split(',').map(|pair| match pair.split_once('=') {
                Some((label, _)) if !FIXED.contains(&label) => format!("{name}{{{label}}}"),
                _ => format!("{name}{{{pair}}}"),
            }));
        }
    }
    lines
}

#[tokio::test]
async fn no_metric_is_removed() {
    let served = served(&Cluster::start(&[]).await).await;
    for (release, recorded) in released::read_all(FIXTURE) {
        let missing: Vec<_> = recorded
            .lines()
            .filter(|line| !served.contains(*line))
            .collect();
        assert!(missing.is_empty(), "{release} served {missing:#?}");
    }
}
