//! Damages the logs of several members at once. Each entry keeps a sound copy, so no member may give up.

use std::time::Duration;

use rand::{RngExt, seq::IteratorRandom};

use super::Storm;
use crate::harness::{
    faults::{
        disks::{log::Segment, state::flip},
        list::Fault,
    },
    simulation::tell,
};

/// The damage hits one of this many latest entries. Older ones are more often covered by a snapshot.
const LATEST: usize = 10;

impl Storm {
    pub(super) async fn rot(&mut self) {
        let members = self.plan.members;
        // A damaged member that votes could elect those that lag.
        let first = self.rng.random_range(0..members);
        let order = Vec::from_iter((first..first + members).map(|it| it % members));
        for member in &order[..members / 2] {
            self.begin(*member, Fault::Killed).await;
        }
        self.await_sound().await;
        self.pass(Duration::from_secs(1)).await;
        for member in 0..members {
            self.begin(member, Fault::Killed).await;
        }
        for member in 0..members {
            if self.rng.random_ratio(3, 4) {
                self.damage_an_entry(member);
            }
        }
        self.end(|it| order[..=members / 2].contains(&it.member))
            .await;
        self.pass_up_to(Duration::from_secs(6)).await;
        self.end(|_| true).await;
        // The power may fail during a repair.
        self.pass_up_to(Duration::from_millis(700)).await;
        if self.rng.random() {
            let member = self.rng.random_range(0..members);
            self.begin(member, Fault::PowerCut).await;
            self.end(|_| true).await;
        }
    }

    /// Flips a bit of an entry whose index belongs to this member alone.
    fn damage_an_entry(&mut self, member: usize) {
        let segments = Segment::all(self.cluster.members()[member].data());
        let entries = segments.iter().flat_map(|it| {
            it.sealed_entries()
                .into_iter()
                .map(move |entry| (it, entry))
        });
        let own = entries.filter(|(_, (index, _))| *index as usize % self.plan.members == member);
        if let Some((segment, (index, bytes))) = own.rev().take(LATEST).choose(&mut self.rng) {
            tell(format_args!(
                "a bit flips in entry {index} of n{}",
                member + 1
            ));
            flip(segment.path(), self.rng.random_range(bytes));
            self.damaged.insert(member);
        }
    }
}
