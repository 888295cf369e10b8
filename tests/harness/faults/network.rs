//! Network faults of a [`Run`] with links. The statistics of the links confirm each fault.

use std::time::Duration;

use super::links::{Delay, Links};
use crate::harness::{cluster::wait_at_most, run::Run};

/// A member is cut off from all others.
const ISOLATION: &str = "isolation";

/// One direction between two members is cut.
const ONE_WAY_CUT: &str = "one-way cut";

/// All messages between members are delayed.
const DELAY: &str = "delay";

/// A connection is reset within a frame.
const RESET: &str = "reset";

/// Mean and maximum deviation of the delay.
const DELAY_TIMES: (Duration, Duration) = (Duration::from_millis(75), Duration::from_millis(50));

/// Time for a fault to have an effect. Running members send at least ten messages a second.
const EFFECT_WITHIN: Duration = Duration::from_secs(10);

impl Run {
    fn links(&self) -> &Links {
        self.links.as_ref().expect("plan with links")
    }

    /// Waits until a counter of the links has increased, and confirms the fault.
    async fn wait_for_effect(
        &mut self,
        fault: &'static str,
        before: u64,
        count: impl Fn(&Links) -> u64,
    ) {
        wait_at_most(EFFECT_WITHIN, fault, async || {
            (count(self.links()) > before).then_some(())
        })
        .await;
        self.confirm_fault(fault);
    }

    /// Cuts a member off from all others, but not from clients.
    pub(crate) async fn isolate(&mut self, index: usize) {
        let name = self.name(index);
        self.start_fault(ISOLATION, name);
        let others = 0..self.cluster.members().len();
        let others: Vec<usize> = others.filter(|other| *other != index).collect();
        let held = |links: &Links| {
            let outgoing = others.iter().map(|other| links.stats(index, *other).held);
            let incoming = others.iter().map(|other| links.stats(*other, index).held);
            outgoing.chain(incoming).sum()
        };
        let before = held(self.links());
        self.links().isolate(index);
        self.wait_for_effect(ISOLATION, before, held).await;
    }

    /// Cuts the link from one member to another.
    pub(crate) async fn cut_one_way(&mut self, from: usize, to: usize) {
        let (sender, receiver) = (self.name(from), self.name(to));
        self.start_fault(ONE_WAY_CUT, format!("from {sender} to {receiver}"));
        let held = |links: &Links| links.stats(from, to).held;
        let before = held(self.links());
        self.links().cut_one_way(from, to);
        self.wait_for_effect(ONE_WAY_CUT, before, held).await;
    }

    /// Delays all links.
    pub(crate) async fn delay(&mut self) {
        let (mean, jitter) = DELAY_TIMES;
        self.start_fault(DELAY, format!("{mean:?} +- {jitter:?}"));
        let delayed = |links: &Links| links.total_stats().delayed;
        let before = delayed(self.links());
        self.links().delay(Delay::new(mean, jitter));
        self.wait_for_effect(DELAY, before, delayed).await;
    }

    /// Resets a connection within the next frame from one member to another.
    pub(crate) async fn reset_in_a_frame(&mut self, from: usize, to: usize) {
        let (sender, receiver) = (self.name(from), self.name(to));
        self.start_fault(RESET, format!("from {sender} to {receiver}"));
        let resets = |links: &Links| links.stats(from, to).resets;
        let before = resets(self.links());
        self.links().reset_in_a_frame(from, to);
        self.wait_for_effect(RESET, before, resets).await;
    }

    /// Ends all network faults.
    pub(crate) fn heal_network(&mut self) {
        self.note("heal all links");
        self.links().heal();
    }
}
