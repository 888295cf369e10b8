//! Compares the states of all members.
//!
//! The checksum of a backup covers the log position, the membership and all records, including sessions
//! and leases. So stale backups of all members, opened while no client writes, show whether the members
//! are equal. If the cluster itself writes between them, for example to expire a lease, the positions
//! differ and the comparison is repeated.
//!
//! Backups omit histories. Scenario 16 checks those of all members.

use std::{
    fmt,
    time::{Duration, Instant},
};

use common::{client::Backup, snapshot, types::Consistency};
use futures::future::join_all;

use super::POLL;
use crate::harness::cluster::{Cluster, client_of};

/// Timeout for each part of a backup.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The state of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct State {
    /// The applied index.
    index: u64,
    /// Covers the position, the membership and all records.
    checksum: u32,
    pub(crate) records: u64,
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            index,
            checksum,
            records,
        } = self;
        write!(f, "{records} records, hash {checksum:08x} at index {index}")
    }
}

/// Waits until all running members have the same state at the same index.
///
/// # Errors
/// Describes the difference if the states differ at the same index, or if there was no common index
/// within the time limit.
pub(crate) async fn equal(cluster: &Cluster, within: Duration) -> Result<State, String> {
    let deadline = Instant::now() + within;
    loop {
        let why = match attempt(cluster).await {
            Ok(states) => {
                let (_, first) = &states[0];
                if states.iter().all(|(_, state)| state == first) {
                    return Ok(first.clone());
                }
                let described = describe(&states);
                if states.iter().all(|(_, state)| state.index == first.index) {
                    return Err(format!("the members have different states: {described}"));
                }
                described
            }
            Err(why) => why,
        };
        if Instant::now() > deadline {
            return Err(format!(
                "the members do not have the same state within {within:?}: {why}"
            ));
        }
        tokio::time::sleep(POLL).await;
    }
}

fn describe(states: &[(String, State)]) -> String {
    let states = states
        .iter()
        .map(|(member, state)| format!("{member}: {state}"));
    states.collect::<Vec<_>>().join("; ")
}

/// Returns the states of all running members at about the same time.
async fn attempt(cluster: &Cluster) -> Result<Vec<(String, State)>, String> {
    let members: Vec<_> = cluster
        .running()
        .into_iter()
        .map(|index| &cluster.members()[index])
        .collect();
    let opening = members.iter().map(|member| async {
        let address = member.client();
        Backup::open(&client_of(address), address, Consistency::STALE, TIMEOUT)
            .await
            .map_err(|error| format!("{}: {error}", member.name()))
    });
    let opened = join_all(opening).await;
    let reading = members
        .iter()
        .zip(opened)
        .map(|(member, backup)| async move {
            let (name, backup) = (member.name().to_owned(), backup?);
            let state = read(backup)
                .await
                .map_err(|error| format!("{name}: {error}"))?;
            Ok((name, state))
        });
    join_all(reading).await.into_iter().collect()
}

async fn read(backup: Backup) -> Result<State, String> {
    let index = backup.about().revision;
    let mut bytes = Vec::new();
    backup
        .write_to(&mut bytes)
        .await
        .map_err(|error| error.to_string())?;
    let (_, summary) = snapshot::verify(&bytes[..]).map_err(|error| error.to_string())?;
    Ok(State {
        index,
        checksum: summary.checksum,
        records: summary.records,
    })
}
