//! Opens everything in order, connects it, and stops it in order.
//!
//! Start: [`bind`] the data directory and the ports, form or join a [`cluster`] if there is none yet, ask other nodes
//! whether this member may take part, open log and state, and [`start`] consensus. So clients get a reply from the
//! beginning, and members can start in any order. A member is ready when it knows a leader.
//!
//! Stop: send waiting clients away, reject new requests, hand leadership over, finish the current requests, stop
//! consensus, and close the files. The member stays in the membership. One that has found damage stops in the same way,
//! and [repairs](repair) its files at the next start.

mod bind;
mod cluster;
mod collision;
mod ignored;
mod ports;
mod repair;
mod start;
mod systemd;
mod tokens;
mod upkeep;
mod vital;

use std::{sync::Arc, time::Duration};

use raftnoded_base::{
    engine::Engine,
    process::{connections::Connections, disk::Disk, failure::Failure, tasks::restarting},
    tls::Keys,
};
use raftnoded_raft::{Consensus, NodeInfo, PeerServer};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::{
    config::Config,
    data_dir::identity::{DataDirectory, Identity},
    service::{Joined, Service},
};

/// How long current requests may take when the member stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause before a restart for lack of space, which may be needed again at once.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// Why a node has ended without a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Stopped,
    /// It has found damage, and must start again to repair its files.
    Damaged,
    /// A sync or RocksDB has found no space, and can only continue after the files are opened again.
    OutOfSpace,
}

/// A node with open ports.
pub(crate) struct Node {
    config: Config,
    directory: Arc<DataDirectory>,
    identity: Identity,
    /// The keys of this member, if the cluster is closed.
    keys: Option<Arc<Keys>>,
    /// Whether this start has created the CA of the cluster.
    has_new_ca: bool,
    service: Arc<Service>,
    clients: Connections,
    peers: PeerServer,
    /// Whether the member has known a leader.
    ready: watch::Sender<bool>,
    disk: Arc<Disk>,
    /// Whether a full disk has kept the identity or the settings from being stored.
    has_unsaved: bool,
    /// The state, once it is open.
    engine: Option<Arc<dyn Engine>>,
    /// Background tasks, which end with the node.
    tasks: Vec<AbortOnDropHandle<()>>,
}

impl Node {
    /// Describes this process to others.
    pub(crate) fn info(&self) -> &NodeInfo {
        self.peers.node()
    }

    /// Returns a flag that becomes true when the member first knows a leader.
    pub(crate) fn ready(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// Runs until `shutdown` is true, or until a fault.
    pub(crate) async fn run(mut self, shutdown: watch::Receiver<bool>) -> Result<Ending, Failure> {
        common::transport::names::remember();

        match self.serve(shutdown.clone()).await {
            Err(failure) if failure.lacks_space() => {
                tracing::warn!(error = %failure, "restarting for lack of disk space");
                self.service.drain(Duration::ZERO).await;
                self.close().await;
                tokio::time::sleep(RESTART_PAUSE).await;

                // A member that was asked to stop does not start again, so it reports the failure.
                if *shutdown.borrow() {
                    return Err(failure);
                }
                Ok(Ending::OutOfSpace)
            }
            ended => ended,
        }
    }

    /// Starts the member, runs it until there is a reason to stop, and stops it.
    async fn serve(&mut self, shutdown: watch::Receiver<bool>) -> Result<Ending, Failure> {
        let stop = stop_requested(shutdown.clone());
        tokio::pin!(stop);

        // Start. That may wait for other members or for disk space, so a request to stop interrupts it.
        let (log_failure, mut log_failed) = watch::channel(None);
        let started = tokio::select! {
            () = &mut stop => {
                self.service.drain(Duration::ZERO).await;
                self.close().await;
                return Ok(Ending::Stopped);
            }
            started = self.start(log_failure) => started,
        };

        let engine = self.engine.clone();
        let state_damage = || engine.as_ref()?.damage();
        let joined = match started {
            Ok(joined) => joined,
            Err(failure) => {
                // Prefer the log's own failure, because openraft passes on only its text.
                let failure = log_failed.borrow().clone().unwrap_or(failure);

                // A damaged state is no reason to give up, because the next start repairs it. Without damage, the
                // failure is returned.
                let damage = state_damage().ok_or(failure)?;
                self.damage_files().begin(&damage)?;
                return Ok(Ending::Damaged);
            }
        };
        let raft = &joined.replica.raft;
        let consensus = raft.consensus();

        let ready = self.ready.clone();
        let observing = move |member| observe(member, ready.clone());
        let observer = restarting("logging elections", consensus, observing);
        // This task lives through the stop, so that an interrupted backup can remove what it has uploaded.
        let _backups = joined.spawn_backups();

        // Run. A request to stop and damage give no failure, because the member then stops in order.
        let is_log_damaged = || *consensus.log().damage_flag().borrow();
        let failure = tokio::select! {
            () = stop => None,
            reason = consensus.must_stop() => Some(self.stopped_by(reason)),
            never = self.note_members(raft) => match never {},
            failure = consensus.stopped() => {
                let is_damaged = state_damage().is_some() || is_log_damaged();
                (!is_damaged).then_some(failure)
            }
            () = repair::damage_found(engine.as_deref()) => None,
            () = raft.reclaimer().resume_store() => {
                raft.handover().hand_over().await;
                Some(Failure::new(1, "RocksDB has stopped: disk quota exceeded").for_lack_of_space(true))
            }
            // The failure stays in the channel, and is returned below.
            Ok(_) = log_failed.wait_for(Option::is_some) => None,
        };
        drop(observer);

        // Report a failed write to the log first, because it is often the cause of the other failures.
        if let Some(failure) = &*log_failed.borrow() {
            return Err(failure.clone());
        }
        if let Some(failure) = failure {
            return Err(failure);
        }

        // Stop. If nobody has asked for that, the reason is damage.
        let damage = state_damage();
        let must_restart = !*shutdown.borrow();
        if must_restart {
            let damage = damage.as_deref().unwrap_or("the log cannot be read");
            tracing::error!(damage, "stopping for a repair");
        } else {
            tracing::info!("stopping");
            systemd::stopping();
        }
        self.stop_in_order(&joined, must_restart).await?;

        // Prepare the repair, which the next start runs.
        if let Some(damage) = damage {
            self.damage_files().begin(&damage)?;
        } else if is_log_damaged() {
            // Save the state, because it may have the last copy of a lost entry.
            if let Err(error) = raft.file_check().save_state().await {
                tracing::warn!(%error, "cannot save the state before a repair");
            }
        }

        // Look again, because a request to stop may have arrived during the steps above.
        if !*shutdown.borrow() {
            return Ok(Ending::Damaged);
        }
        tracing::info!("stopped");
        Ok(Ending::Stopped)
    }

    /// Finishes the running requests, hands leadership over, closes the ports, and stops consensus.
    async fn stop_in_order(&mut self, joined: &Joined, must_restart: bool) -> Result<(), Failure> {
        let raft = &joined.replica.raft;
        let consensus = raft.consensus();
        let has_led = consensus.leads();

        let draining = self.service.drain(DRAIN_TIMEOUT);
        let handing_over = async {
            raft.handover().hand_over().await;

            // Damage may have stopped consensus, and with it the handover. So close the port for members now: the
            // others elect a leader as soon as they notice that.
            if must_restart {
                self.peers.shutdown().await;
            }
        };
        tokio::join!(draining, handing_over);

        // Upload the rest of the log from here, because the next leader may be stopping, too.
        if !must_restart && (has_led || consensus.leads()) {
            joined.finish_shipping().await;
        }

        self.close().await;
        consensus.shutdown().await.map_err(Failure::log)?;
        self.note_end(consensus.log());
        Ok(())
    }

    /// Closes the ports and their connections.
    async fn close(&self) {
        self.clients.close().await;
        self.peers.shutdown().await;
    }
}

/// Waits until `shutdown` is true. If its sender is dropped before that, it never returns.
async fn stop_requested(mut shutdown: watch::Receiver<bool>) {
    if shutdown.wait_for(|stop| *stop).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Logs every new leader, and tells the service manager the state.
async fn observe(consensus: Arc<Consensus>, ready: watch::Sender<bool>) {
    let mut logged = (None, 0);
    let mut told = String::new();

    loop {
        let state = systemd::describe(&consensus);
        if state != told {
            systemd::status(&state);
            told = state;
        }

        let view = consensus.view();
        if view.leader.is_some() {
            ready.send_if_modified(|ready| !std::mem::replace(ready, true));
        }

        let (term, index) = (common::protocol::term_number(view.term), view.last_log);
        if (view.leader, term) != logged {
            match view.leader {
                Some(leader) => tracing::info!(leader, term, index, "leader elected"),
                None => tracing::warn!(term, index, "no leader"),
            }
            logged = (view.leader, term);
        }

        // The state can also change without a new leader, so look again each second.
        let timeout = Duration::from_secs(1);
        consensus.leader_changed(view.leader, timeout).await;
    }
}
