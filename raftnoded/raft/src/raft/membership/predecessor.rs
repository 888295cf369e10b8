//! Keeps a recovered cluster from ending the one that it was recovered from.
//!
//! A recovered member *claims* to replace the old cluster, and old members that hear this stop. But the recovery may be
//! a mistake, and the old majority only out of reach. So the member keeps asking the old addresses:
//!
//! | the new cluster has | no old majority runs | an old majority runs |
//! | --- | --- | --- |
//! | no write and no other member | It claims nothing. | It stops, which loses nothing. |
//! | writes or members | It claims. | It drops its claim for good, and raises an alarm. |

use std::{io, sync::Arc, time::Duration};

use common::{
    protocol::{Command, Lineage},
    types::{Problem, ProblemCode},
};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::{
    raft::{
        core::consensus::Consensus,
        peer::discovery::{running_majority, survey},
        storage::{
            log::{Content, EntryInfo},
            machine::files::SnapshotFiles,
        },
        timing::Timeouts,
        types::{blocking::run_blocking, errors::StopReason},
    },
    state_machine::{Action, Proposal},
    tls::Keys,
};

/// The file with the peer addresses of the other old members, one on each line.
const ADDRESSES: &str = "predecessors";

/// The file with the names of an old majority that was seen.
const OLD_MAJORITY: &str = "old-majority";

/// The pause between two questions, while the new cluster has one member and later.
const ASK_EVERY: Duration = Duration::from_secs(1);
const LATER_EVERY: Duration = Duration::from_secs(60);

/// A cluster with more new entries than this counts as used.
const FEW_ENTRIES: u64 = 100;

/// Stores the addresses of the old members in the files of a recovered one.
pub fn remember_predecessors(files: &SnapshotFiles, addresses: &[String]) -> io::Result<()> {
    files.replace(ADDRESSES, &addresses.join("\n"))
}

/// Asks some addresses for a running majority of the cluster that a recovery gives up. Returns its names.
pub async fn find_old_majority(
    keys: Option<&Keys>,
    cluster: u128,
    addresses: Vec<String>,
    timeout: Duration,
) -> Option<String> {
    // A valid certificate is enough, because the old cluster may have members that this one never knew.
    running_majority(
        cluster,
        None,
        &survey(keys, |_| true, cluster, addresses, timeout).await,
    )
}

#[derive(Default)]
struct State {
    is_used: bool,
    /// The last index that is known not to be a write.
    checked: u64,
    has_dropped_claim: bool,
    /// The names of the old majority, while it runs.
    majority: Option<String>,
}

/// Watches the cluster that this one was recovered from.
pub(crate) struct Predecessor {
    consensus: Arc<Consensus>,
    cluster: Option<u128>,
    addresses: Vec<String>,
    state: Mutex<State>,
}

impl Predecessor {
    pub(crate) fn new(consensus: &Arc<Consensus>, cluster: Option<u128>) -> Arc<Self> {
        let files = consensus.files();
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            cluster,
            addresses: files.read(ADDRESSES).lines().map(str::to_owned).collect(),
            state: Mutex::new(State {
                checked: Lineage::restored_at(consensus.id().cluster),
                has_dropped_claim: !files.read(OLD_MAJORITY).is_empty(),
                ..State::default()
            }),
        })
    }

    /// Returns the cluster whose members must stop.
    pub(crate) fn claim(&self) -> Option<u128> {
        self.cluster
            .filter(|_| self.is_used() && !self.state.lock().has_dropped_claim)
    }

    /// Returns whether stopping this cluster could lose anything. It reads only a few entries, and none after the first write.
    fn is_used(&self) -> bool {
        let (state, log) = (&mut *self.state.lock(), self.consensus.log());
        let last = log.last_index();
        if !state.is_used && last > state.checked {
            let is_new_write = |it: &EntryInfo| it.index > state.checked && is_write(&it.content);
            let entries = log.tail(FEW_ENTRIES as usize).unwrap_or_default();
            let are_all = entries
                .first()
                .is_some_and(|it| it.index <= state.checked + 1);
            state.is_used = !are_all || entries.iter().any(is_new_write);
            state.checked = last;
        }
        state.is_used || self.consensus.applied_members().highest_id > 1
    }

    /// Asks once before the member serves, if the answer could stop it.
    pub(crate) async fn check_before_start(&self) {
        if !self.addresses.is_empty() && !self.is_used() {
            self.check(Timeouts::first_call(
                self.consensus.settings().election_timeout,
            ))
            .await;
        }
    }

    /// Asks regularly, until consensus stops.
    pub(crate) async fn watch(self: Arc<Self>) {
        let mut asked = Instant::now();
        while !self.addresses.is_empty() && self.consensus.is_running() {
            sleep(ASK_EVERY).await;
            let is_urgent =
                self.consensus.applied_members().highest_id <= 1 || self.problem().is_some();
            if is_urgent || asked.elapsed() >= LATER_EVERY {
                self.check(Timeouts::CALL).await;
                asked = Instant::now();
            }
        }
    }

    async fn check(&self, timeout: Duration) {
        let Some(cluster) = self.cluster else { return };
        let found = find_old_majority(
            self.consensus.keys(),
            cluster,
            self.addresses.clone(),
            timeout,
        )
        .await;
        self.state.lock().majority.clone_from(&found);
        let Some(majority) = found else { return };
        if !self.is_used() {
            return self
                .consensus
                .request_stop(StopReason::NeedlessRecovery { majority });
        }
        if std::mem::replace(&mut self.state.lock().has_dropped_claim, true) {
            return;
        }
        tracing::error!(majority, "the cluster from before the recovery still runs");
        let files = self.consensus.files().clone();
        if let Ok(Err(error)) = run_blocking(move || files.replace(OLD_MAJORITY, &majority)).await {
            tracing::warn!(%error, "cannot note that the old cluster runs");
        }
    }

    /// Reports that clients may find two clusters.
    pub(crate) fn problem(&self) -> Option<Problem> {
        let majority = self.state.lock().majority.clone()?;
        let message = format!(
            "{majority} still run the cluster from before the recovery: clients may write to both"
        );
        let remedy =
            "stop the clients, export what you need from one cluster, and stop its members";
        Some(Problem::new(ProblemCode::SecondCluster, message).with_remedy(remedy))
    }
}

/// Returns whether an entry is the write of a client.
fn is_write(content: &Content) -> bool {
    let Content::Command(command) = content else {
        return false;
    };
    !matches!(
        Proposal::decode(command).map(|it| it.action),
        Ok(Action::Upkeep(_)
            | Action::Write {
                command: Command::RaiseLevel(_) | Command::OpenSession(_),
                ..
            })
    )
}
