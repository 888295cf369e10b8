//! While a leader commits and its members serve, no rule may end that without something better in its place.

use std::{cell::Cell, rc::Rc, time::Duration};

use common::Client;
use rand::RngExt;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{PROGRESS_WITHIN, Promise, Storm, TICK, plan::one_of};
use crate::harness::{
    faults::list::Fault,
    grpc::{Failed, Grpc, messages::Watch},
    simulation::tell,
};

/// Each rule about a slow or missing member has acted within this time.
const RULES_ACT_WITHIN: Duration = Duration::from_secs(10);

const LONGEST_PAUSE: Duration = Duration::from_secs(10);

/// Watches a key that never changes, until the member sends the client away.
async fn wait_at(client: Grpc) -> Result<(), Failed> {
    let client = client.with_timeout(Duration::from_secs(3600));
    let mut stream = client.watch(Watch::key("quiet")).await?;
    while !stream.next().await?.canceled {}
    Ok(())
}

/// Writes steadily, and notes the time of each success.
async fn write(client: Client, written: Rc<Cell<Instant>>) {
    loop {
        sleep(rand::random_range(Duration::ZERO..2 * TICK)).await;
        if client.namespace("default").put("probe", "").await.is_ok() {
            written.set(Instant::now());
        }
    }
}

impl Storm {
    /// Lets a sound cluster go through a pause of a follower, and through a change of the weather.
    pub(super) async fn do_no_harm(&mut self) {
        let weather = self.plan.worst_weather;
        tell("nothing fails, but the weather changes");
        self.await_sound().await;
        let (mut watches, mut writers) = (JoinSet::new(), JoinSet::new());
        for member in 0..self.plan.members {
            let waiting = wait_at(self.cluster.grpc(member));
            watches.spawn_local(async move { (member, waiting.await) });
        }
        self.pass(TICK).await;
        let before = self.leader().await;
        if let Some((_, leader)) = before.filter(|_| self.rng.random_ratio(1, 3)) {
            self.begin((leader + 1) % self.plan.members, Fault::Frozen)
                .await;
            self.pass_up_to(LONGEST_PAUSE).await;
            self.end(|_| true).await;
            self.await_sound().await;
        }
        let (began, written) = (Instant::now(), Rc::new(Cell::new(Instant::now())));
        for _ in 0..one_of(&mut self.rng, &[1, 8]) {
            writers.spawn_local(write(self.client(), written.clone()));
        }
        self.pass(2 * TICK).await;
        self.set_weather(weather);
        // It ends with a write, so that a pause has its full length.
        while written.get() < began + RULES_ACT_WITHIN {
            self.pass(TICK).await;
            let pause = written.get().elapsed();
            if pause > self.stretch(PROGRESS_WITHIN) {
                return self.violated(
                    Promise::NoHarm,
                    None,
                    format!("no write succeeds for {pause:?}"),
                );
            }
        }
        let after = self.leader().await;
        if after != before && !weather.is_uneven {
            let what = format!(
                "no member is better off, but the term and the leader change from {before:?} to {after:?}"
            );
            self.violated(Promise::NoHarm, None, what);
        }
        while let Some(ended) = watches.try_join_next() {
            let (member, reason) = ended.expect("a watcher");
            let what = format!("n{} ends a watch: {reason:?}", member + 1);
            self.violated(Promise::NoHarm, Some(member), what);
        }
    }
}
