//! Sends the requests of members to a secured cluster, with the wrong keys.
//!
//! Each request is right in all details, and several would stop the member. Only the key of the caller tells it from a true
//! one.

use std::fs;

use common::transport::Credentials;
use daemon::program::simulated;

use super::{Known, Storm, wire::*};

/// The files with the key of a member, and with that of its cluster.
pub(super) const MEMBER_KEY: &str = "member.key";
pub(super) const CLUSTER_KEY: &str = "ca.key";

impl Storm {
    /// Lets four kinds of callers pose as `other`. Each has fewer keys than the one before.
    pub(super) async fn pose_as(&mut self, target: &Known, other: &Known, third: &Known) {
        // A member speaks only for itself.
        let mut requests = in_the_name_of(other, target);
        self.require_refusals(target.index, third.keys.as_ref(), alone(&requests))
            .await;

        // A removed member still has a certificate of the cluster, but no key of its membership.
        requests.extend(of_any_member(target));
        let removed = self.copy_keys(target.index, &[CLUSTER_KEY]);
        self.require_refusals(target.index, removed.as_ref(), alone(&requests))
            .await;

        // A node of another cluster, or one without TLS, must not even learn who runs here.
        requests.extend(of_any_certified_node(target));
        for keys in [self.copy_keys(target.index, &[]), None] {
            self.require_refusals(target.index, keys.as_ref(), alone(&requests))
                .await;
        }
    }

    /// Returns the credentials of a node that has some key files of a member. Its other keys are new.
    pub(super) fn copy_keys(&self, member: usize, files: &[&str]) -> Option<Credentials> {
        let data = self.cluster.members()[member].data();
        let copy = self.cluster.directory().join("copied-keys");
        let _ = fs::remove_dir_all(&copy);
        fs::create_dir_all(copy.join("tls")).expect("folder");

        // A disaster may have taken the disk of the member.
        for file in files {
            let content = fs::read(data.join("tls").join(file)).ok()?;
            fs::write(copy.join("tls").join(file), content).expect("file");
        }
        Some(simulated::credentials(&copy).expect("keys"))
    }
}

fn in_the_name_of(other: &Known, target: &Known) -> Vec<Vec<u8>> {
    vec![
        hello((OPEN, other.id, target.id.1, CONTROL_CHANNEL)),
        hello((UPDATE_ADDRESSES, other.id, &other.client, &other.peer)),
        hello((ENDORSE, other.id)),
    ]
}

fn of_any_member(target: &Known) -> Vec<Vec<u8>> {
    let (cluster, _, incarnation) = target.id;
    let missing = (target.term, target.applied + 1_000_000);
    vec![
        hello((DISMISS, target.id)),
        hello((DIFFERS, target.id)),
        hello((LOG_LOST, target.id, target.leader, target.term, missing)),
        hello((COMPARE, target.id, DISPUTES)),
        hello((CHOSEN, cluster, target.term)),
        hello((LEVEL, incarnation, 1_u8, false)),
    ]
}

fn of_any_certified_node(target: &Known) -> Vec<Vec<u8>> {
    let (cluster, node, _) = target.id;
    vec![
        hello(IDENTIFY),
        hello(DESCRIBE),
        hello((MEASURE, cluster, node)),
        hello((ADMIT, target.id, [NOTHING; 3])),
    ]
}

/// Gives each request its own connection.
pub(super) fn alone(requests: &[Vec<u8>]) -> Vec<Call> {
    Vec::from_iter(requests.iter().map(|request| vec![request.clone()]))
}
