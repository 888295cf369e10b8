//! The read index for linearizable reads on a follower or a learner (Ongaro's dissertation, section 6.4).
//!
//! The member asks the leader for the read index, and waits until it has applied that entry. A request serves
//! all reads that were waiting when it began.
//!
//! This is only a shortcut. If anything is in the way, the read goes to the leader: the member lags or fails, the leader
//! changes, or a key has expired and the log does not say so yet.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use common::protocol::ReadIndex;
use tokio::sync::{mpsc, oneshot};

use super::route::Forwarder;
#[cfg(feature = "failpoints")]
use raftnoded_base::process::failpoint::{self, Switch};
use raftnoded_base::{
    process::{overlap::serve_rounds, tasks},
    tls::Keys,
};
use raftnoded_raft::{Consensus, RaftMember};

/// How long the leader may take to reply in a fast cluster.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// How long this member may take to apply the read index. Asking the leader would be faster than a longer wait.
const MAX_LAG: Duration = Duration::from_millis(100);

/// Receives the leader's clock when the state is recent enough. It is dropped otherwise.
type Waiting = oneshot::Sender<u64>;

/// The queue of reads that wait for the next read index.
pub(crate) struct FollowerReads(mpsc::UnboundedSender<Waiting>);

impl FollowerReads {
    /// Starts the task that asks the leader. It ends when the result is dropped.
    pub(crate) fn start(raft: Arc<RaftMember>, keys: Option<&Keys>) -> Self {
        let (queue, waiting) = mpsc::unbounded_channel();

        // Use a separate connection, because forwarded writes can fill the other one.
        let forwarder = Forwarder::new(&raft, keys);
        let rounds = run_rounds(raft, forwarder, waiting);
        tasks::essential("follower reads", rounds);
        Self(queue)
    }

    /// Waits until the state has everything that was acknowledged before the call. Returns the leader's clock.
    pub(crate) async fn wait(&self) -> Option<u64> {
        let (waiting, clock) = oneshot::channel();
        self.0.send(waiting).ok()?;
        clock.await.ok()
    }
}

/// Serves the waiting reads in rounds. A round that fails drops its reads, which then go to the leader.
async fn run_rounds(
    raft: Arc<RaftMember>,
    forwarder: Forwarder,
    waiting: mpsc::UnboundedReceiver<Waiting>,
) {
    let consensus = raft.consensus();
    let forwarder = &forwarder;

    // The highest read index that this member has not applied in time.
    let missed = &AtomicU64::new(0);

    let round = |reads: Vec<Waiting>| async move {
        // Do not ask while this member still lacks an index that it has missed: the reads would wait in vain. Do not
        // ask either if it may have applied entries that the leader lacks.
        if consensus.applied() >= missed.load(Relaxed)
            && !consensus.forks().exist()
            && let Some(ReadIndex { index, clock }) = ask(consensus, forwarder).await
        {
            #[cfg(feature = "failpoints")]
            let index = if failpoint::is_on(Switch::HastyFollowerReads) {
                0
            } else {
                index
            };

            let until = Instant::now() + MAX_LAG;
            if consensus.wait_for_applied(index, until).await {
                for read in reads {
                    let _ = read.send(clock);
                }
            } else {
                missed.fetch_max(index, Relaxed);
            }
        }
    };

    serve_rounds(waiting, || consensus.overlap(), round).await;
}

/// Asks the leader for the read index. Returns `None` if there is no leader, or if it fails or changes.
async fn ask(consensus: &Consensus, forwarder: &Forwarder) -> Option<ReadIndex> {
    let leader = consensus.leader()?;
    // The request names the term of this member, so that the leader can count it towards its majority.
    let witness = consensus.own_term()?;

    let sent = Instant::now();
    let timeout = ASK_TIMEOUT + 2 * consensus.allowance();
    let client = forwarder.client(&leader.address, sent + timeout).ok()?;

    tokio::select! {
        biased;
        reply = client.read_index(witness) => reply.ok().inspect(|_| consensus.note_answer(leader.id, sent)),
        () = consensus.leader_changed(Some(leader.id), timeout) => None,
    }
}
