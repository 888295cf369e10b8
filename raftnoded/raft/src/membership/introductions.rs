//! Tells a member that has missed the addition of this one about it. In a closed cluster, that needs a proof.
//!
//! There, a new member asks the older ones to endorse its key, and stores their answers. Each answer also has the endorsements
//! of its signer. So the chain reaches back to members that any older membership has, even if all of them are gone.
//!
//! If another member refuses it later, it sends those endorsements. The other member [checks](crate::core::keyring)
//! them, and accepts the next call. A greeting follows the introduction, so that an old image of a
//! member learns of its [fork](crate::peer::forks), even if the sender expects another node at that address.

use std::{sync::Arc, time::Duration};

use common::{token::KeyHash, transport::Peer};
use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use parking_lot::Mutex;
use raftnoded_base::tls::Endorsement;
use tokio::time::{sleep, timeout};

use crate::{
    core::{consensus::Consensus, keyring::Keyring},
    peer::protocol::{self, Channel, Expected, Reply, Request},
    timing::Timeouts,
    types::{MemberId, blocking::run_blocking, codec},
};

/// The file with the endorsements.
const FILE: &str = "endorsements";

/// The most endorsements that are kept. They must fit into a hello.
const MAX_ENDORSEMENTS: usize = 200;

/// The pause before a member is asked again for its endorsement.
const ASK_EVERY: Duration = Duration::from_secs(2);

/// The pause between two looks for members that may not know this one.
const INTRODUCE_EVERY: Duration = Duration::from_millis(200);

/// Collects and presents the endorsements of this member.
pub(crate) struct Introductions {
    consensus: Arc<Consensus>,
    keyring: Arc<Keyring>,
    /// As in the file. The oldest members come first.
    endorsements: Mutex<Vec<Endorsement>>,
}

impl Introductions {
    pub(crate) fn new(consensus: &Arc<Consensus>, keyring: &Arc<Keyring>) -> Arc<Self> {
        // If the file is lost, the others are asked again.
        let stored = codec::decode(&consensus.files().read_bytes(FILE));
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            keyring: Arc::clone(keyring),
            endorsements: Mutex::new(stored.unwrap_or_default()),
        })
    }

    /// Gets a first endorsement for a member that has just joined, before it can become a voter.
    pub(crate) async fn collect_before_start(&self) {
        if self.consensus.keys().is_none() || !self.consensus.log().is_pristine() {
            return;
        }

        let addresses = self.consensus.settings().hints.iter();
        let mut answers = FuturesUnordered::from_iter(addresses.map(|address| self.ask(address)));
        while let Some(answer) = answers.next().await {
            if let Some(endorsements) = answer {
                return self.store(endorsements).await;
            }
        }
    }

    /// Collects endorsements, and presents them where they are needed. Ends with consensus.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::join!(self.collect_regularly(), self.introduce_regularly());
    }

    /// Asks each older member until it has signed. One signer would not be enough: it may have joined under an earlier
    /// release, and have no endorsement itself.
    async fn collect_regularly(&self) {
        while self.consensus.keys().is_some() && self.consensus.is_running() {
            // The promotion of this member shows that the others have applied its addition, and can sign.
            let _ = timeout(ASK_EVERY, self.consensus.membership_changed()).await;

            let mut missing = self.consensus.effective_members();
            missing.retain(|id, info| {
                *id < self.consensus.node_id() && info.key.is_some_and(|key| !self.has_signed(key))
            });

            let asking = Vec::from_iter(missing.values().map(|info| self.ask(&info.peer_address)));
            let received = Vec::from_iter(join_all(asking).await.into_iter().flatten().flatten());
            if !received.is_empty() {
                self.store(received).await;
            }
        }
    }

    fn has_signed(&self, signer: KeyHash) -> bool {
        let own = self.consensus.node_id();
        let is_wanted = |kept: &Endorsement| kept.member == own && kept.signer() == signer;
        self.endorsements.lock().iter().any(is_wanted)
    }

    /// Asks the node at an address for its endorsement. Only the answer of an older member counts.
    async fn ask(&self, address: &str) -> Option<Vec<Endorsement>> {
        let (keys, request) = (self.consensus.keys(), Request::Endorse(self.consensus.id()));
        let call = protocol::call(keys, address, Expected::Certified, request, Timeouts::CALL);
        let (connection, Reply::Endorsed(endorsements)) = call.await.ok()? else {
            return None;
        };

        let signer = connection.get_ref().peer()?.key();
        self.keyring.is_member_key(signer).then_some(endorsements)
    }

    /// Adds endorsements to the file. If that fails, they are collected again.
    async fn store(&self, received: Vec<Endorsement>) {
        let mut all = self.endorsements.lock().clone();
        all.extend(received);
        all.sort_by_cached_key(|kept| (kept.member, kept.signer()));
        all.dedup_by_key(|kept| (kept.member, kept.signer()));
        all.drain(..all.len().saturating_sub(MAX_ENDORSEMENTS));

        let (files, bytes) = (self.consensus.files().clone(), codec::encode(&all));
        match run_blocking(move || files.replace(FILE, bytes)).await {
            Ok(Ok(())) => *self.endorsements.lock() = all,
            Ok(Err(error)) | Err(error) => tracing::warn!(%error, "cannot store the endorsements"),
        }
    }

    async fn introduce_regularly(&self) {
        let mut calls = FuturesUnordered::new();
        while self.consensus.is_running() {
            // A call that hangs must not delay those to other members.
            tokio::select! {
                Some(()) = calls.next() => {}
                () = sleep(INTRODUCE_EVERY) => {
                    let members = self.consensus.peers().take_introductions();
                    calls.extend(members.into_iter().map(|id| self.introduce_to(id)));
                }
            }
        }
    }

    async fn introduce_to(&self, id: u64) {
        let Some(address) = self.consensus.peers().address(id) else {
            return;
        };
        let request = Request::Introduce {
            from: self.consensus.id(),
            peer_address: self.consensus.settings().peer_address.clone(),
            endorsements: self.endorsements.lock().clone(),
        };

        // The next connection leads to another attempt.
        let keys = self.consensus.keys();
        let greeting = Request::Greet {
            from: self.consensus.id(),
            to: id,
            channel: Channel::Watch,
            side: self.consensus.forks().own_side(),
        };
        for request in [request, greeting] {
            let _ =
                protocol::ask(keys, &address, Expected::Certified, request, Timeouts::CALL).await;
        }
    }

    /// Answers a younger member that asks for an endorsement.
    pub(crate) fn endorse(&self, member: MemberId, peer: Option<&Peer>) -> Reply {
        // Hearsay must not become a signature, which would outlast the removal of its source. So only the applied
        // membership counts.
        let applied = self.consensus.applied_members().membership;
        let known_key = applied.get_node(&member.node).and_then(|info| info.key);
        let own = self.consensus.id();
        let is_younger = member.cluster == own.cluster && member.node > own.node;
        let key = known_key.filter(|key| is_younger && peer.map(Peer::key) == Some(*key));

        let keys = self.consensus.keys().zip(key);
        let Some(signed) = keys.and_then(|(keys, key)| keys.endorse(own.cluster, member.node, key))
        else {
            return Reply::NotReady;
        };

        let mut endorsements = self.endorsements.lock().clone();
        endorsements.push(signed);
        Reply::Endorsed(endorsements)
    }
}
