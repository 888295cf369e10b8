//! Compares what `raftctl health` says at each member with what the test knows, and takes it at its word.

use std::time::Duration;

use common::types::Member;
use futures::future::join_all;
use rand::seq::IteratorRandom;
use tokio::time::Instant;

use super::{Checked, History, PATIENCE, TICK, names, quorum};
use crate::harness::{cluster::client_of, simulation::tell};

const PROMISE: &str = "health is true at every member";

/// `health` notices within this time that a member has stopped storing entries.
const NOTICED_WITHIN: Duration = Duration::from_secs(5);

impl History {
    /// Returns whether `health --wait` succeeds with one member as its endpoint. It then prints "N of N members up".
    async fn is_healthy_at(&self, index: usize) -> bool {
        let (address, endpoints) = (self.cluster.address(index), self.addresses([index]));
        let is_settled = raftctl::is_settled(&client_of(address), &endpoints).await;
        is_settled.unwrap_or(false)
    }

    /// Returns how many failures `health` says are tolerated, with one member as its endpoint.
    async fn tolerance_at(&self, index: usize) -> usize {
        let (address, endpoints) = (self.cluster.address(index), self.addresses([index]));
        let tolerance = raftctl::tolerates(&client_of(address), &endpoints).await;
        tolerance.unwrap_or(0)
    }

    /// Checks that no member claims more than the running voters can keep.
    pub(super) async fn check_health(&mut self) -> Checked {
        let running = self.running_members();
        let Some((leader, before)) = self.leader().await else {
            return Ok(());
        };

        let ask = async |index: &usize| {
            let claims = tokio::join!(self.is_healthy_at(*index), self.tolerance_at(*index));
            (*index, claims)
        };
        let claims = join_all(running.iter().map(ask)).await;

        // The check is valid only if the membership has not changed while it ran.
        let after = self.cluster.status(leader).await;
        let members = before.members;
        if after.is_none_or(|after| after.term != before.term || after.members != members) {
            return Ok(());
        }
        let voters = members.iter().filter(|member| member.voter).count();
        let (mut voters_up, mut is_all_well) = (0, true);
        for member in &members {
            let is_up = self.is_up(member, &running).await;
            voters_up += usize::from(is_up && member.voter);
            is_all_well &= member.stays_learner || (is_up && member.voter);
        }

        for (index, (is_healthy, tolerates)) in claims {
            let claim = if tolerates > voters_up.saturating_sub(quorum(voters)) {
                format!("that it tolerates {tolerates} failures")
            } else if is_healthy && !is_all_well {
                format!("that all is well with {} members", members.len())
            } else {
                continue;
            };

            let name = index + 1;
            let what = format!("n{name} says {claim}, but {voters_up} of {voters} voters are up");
            return Err(self.explain(PROMISE, &what).await);
        }
        Ok(())
    }

    /// Returns whether one of the `running` machines has this member, and not its successor with the same name.
    async fn is_up(&self, member: &Member, running: &[usize]) -> bool {
        // A member that has moved may already work before the cluster has its new address.
        for &index in running {
            let has_member = match self.cluster.status(index).await {
                Some(status) => status.id == member.id,
                None => self.cluster.address(index) == member.client_address,
            };
            if has_member {
                return true;
            }
        }
        false
    }

    /// Crashes as many voters as the boldest member says are tolerated. Writes must resume.
    pub(super) async fn call_the_bluff(&mut self) -> Checked {
        self.pass(NOTICED_WITHIN).await?;
        let running = self.running_members();
        let claims = join_all(running.iter().map(|index| self.tolerance_at(*index))).await;
        let tolerates = claims.into_iter().max().unwrap_or(0);
        if tolerates == 0 {
            return Ok(());
        }

        let voters = self.running_voters().into_iter();
        let victims = voters.sample(&mut self.rng, tolerates);
        tell(format_args!("health says that it tolerates {tolerates}"));
        for victim in &victims {
            self.crash(*victim);
        }
        let promise = format!("{PROMISE}, so {} may fail", names(&victims));
        self.await_write(&promise).await?;

        for victim in victims {
            self.boot(victim);
        }
        Ok(())
    }

    /// Waits until no member of a sound cluster reports a problem.
    pub(super) async fn await_healthy(&mut self) -> Checked {
        let began = Instant::now();
        for index in self.running_voters() {
            while !self.is_healthy_at(index).await {
                if began.elapsed() > PATIENCE {
                    let what = format!("nothing is wrong, but n{} reports a problem", index + 1);
                    return Err(self.explain(PROMISE, &what).await);
                }
                self.pass(2 * TICK).await?;
            }
        }
        Ok(())
    }
}
