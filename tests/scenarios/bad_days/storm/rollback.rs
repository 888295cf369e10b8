//! Sets disks back to before a maintenance. The other members, the *keepers*, still have the writes in between.
//!
//! If the keepers are a majority, those writes must stay. Otherwise the rolled-back members go on without them, and use
//! the same indexes and numbers of terms for other writes. The keepers must then stop. They must neither serve their writes
//! again, nor be overwritten in silence.

use std::time::Duration;

use common::types::Consistency;
use rand::{RngExt, seq::SliceRandom};

use super::{Promise, Storm, TICK, decay::Damage, plan::one_of};
use crate::harness::{cluster::Direct, faults::list::Fault, simulation::tell};

const NAMESPACE: &str = "default";
const KEY: &str = "maintenance";

/// The values of the key before and after the rollback.
const ABANDONED: &str = "abandoned";
const CURRENT: &str = "current";

/// A member has compared its log and its data within this time after its start.
const COMPARED_WITHIN: Duration = Duration::from_secs(4);

impl Storm {
    pub(super) async fn roll_back(&mut self) {
        // Terms are unique only once a new cluster has reached its level, and its members have noted that commit.
        self.pass(Duration::from_secs(3)).await;
        self.cluster.kill_all();
        for member in self.cluster.members() {
            member.copy_data(&member.data().with_extension("image"));
        }
        self.cluster.start_all();
        self.write_some(ABANDONED).await;

        let mut order = Vec::from_iter(0..self.plan.members);
        order.shuffle(&mut self.rng);
        let (members, majority) = (self.plan.members, self.plan.members / 2 + 1);
        let count = one_of(
            &mut self.rng,
            &[1, majority, majority, members - 1, members],
        );
        let (chosen, keepers) = order.split_at(count);

        self.stop_keepers(keepers, count >= majority).await;
        for index in chosen {
            self.put_image_back(*index);
        }
        self.doubtful
            .extend(if count < majority { chosen } else { keepers });

        if count < majority {
            self.end(|_| true).await;
            self.assert_members_agree().await;
            self.require_value(ABANDONED).await;
        } else {
            self.go_on_without(chosen, keepers).await;
        }
    }

    /// Crashes the keepers. If their writes are `doomed`, they may be paused or damaged instead.
    async fn stop_keepers(&mut self, keepers: &[usize], is_doomed: bool) {
        let ending = self.rng.random_range(0..4);
        if ending == 0 {
            // It must find the difference while it runs, and not only by the checks after its start.
            self.pass(COMPARED_WITHIN).await;
        }

        for &keeper in keepers {
            if is_doomed && ending == 0 {
                self.begin(keeper, Fault::Frozen).await;
                continue;
            }

            self.begin(keeper, Fault::Stopped).await;
            if is_doomed && ending == 1 {
                let damage = one_of(&mut self.rng, &[Damage::SnapshotBit, Damage::EntryBit]);
                self.cause(keeper, damage);
            }
        }
    }

    /// Lets a rolled-back majority write, and then meet the keepers.
    async fn go_on_without(&mut self, chosen: &[usize], keepers: &[usize]) {
        // Each restart takes another term.
        for _ in 0..one_of(&mut self.rng, &[0, 0, 1, 2]) {
            self.await_sound().await;
            chosen
                .iter()
                .for_each(|it| _ = self.cluster.member(*it).kill());
        }
        self.write_some(CURRENT).await;

        // Without the word of a majority, nobody may stop.
        let refusals = self.refusals;
        let leader = self.leader().await.map(|(_, leader)| leader);
        if chosen.len() == self.plan.members / 2 + 1 && self.rng.random_ratio(1, 3) {
            let follower = chosen.iter().find(|it| Some(**it) != leader);
            self.begin(*follower.expect("a follower"), Fault::Killed)
                .await;
            tell("the keepers return to a minority");
            self.end(|it| keepers.contains(&it.member)).await;
            self.pass(COMPARED_WITHIN).await;
        }

        tell("all members run");
        self.end(|_| true).await;
        for _ in 0..4 {
            self.require_value(CURRENT).await;
            self.pass(TICK).await;
        }
        self.assert_members_agree().await;
        self.require_value(CURRENT).await;

        let stopped = self.refusals - refusals;
        if !self.has_failed && stopped < keepers.len() {
            let what = format!("only {stopped} of {} keepers stop", keepers.len());
            self.violated(Promise::SameData, None, what);
        }
    }

    /// Writes a value a few times, until all running members have applied it. They may compact their logs.
    async fn write_some(&mut self, value: &'static str) {
        self.await_sound().await;
        let space = self.client().namespace(NAMESPACE);
        for _ in 0..self.rng.random_range(1..20) {
            space.put(KEY, value).await.expect("put");
        }

        self.await_sound().await;
        if self.rng.random() {
            self.snapshot_all().await;
        }
    }

    /// Reads the key at each member. A read may fail, but must not return another value.
    async fn require_value(&mut self, value: &str) {
        for member in self.cluster.running() {
            let Ok(direct) = Direct::open(self.cluster.address(member), false).await else {
                continue;
            };

            let direct = direct.with_timeout(2 * TICK);
            if let Ok(reply) = direct.get(NAMESPACE, KEY, Consistency::Linearizable).await
                && let found = reply.entry.map(|it| it.value)
                && found.as_deref() != Some(value.as_bytes())
            {
                let what = format!("n{} reads {found:?} instead of {value:?}", member + 1);
                self.violated(Promise::SameData, Some(member), what);
            }
        }
    }
}
