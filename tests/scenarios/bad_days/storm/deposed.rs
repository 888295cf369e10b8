//! Deposes a leader that does not notice it, while clients and perhaps a follower still reach it.
//!
//! A cut that begins and ends at one instant hides most of the risk, because the first bytes after it name the new term.
//! So the connections hang and recover one by one, as they do when each waits for its own retransmission. The old leader
//! may also be suspended, so that its clock gives no warning.

use std::time::Duration;

use common::{
    Client,
    protocol::{DataClient, Witness},
    types::{Consistency, Role},
};
use rand::{
    RngExt,
    seq::{IteratorRandom, SliceRandom},
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{PROGRESS_WITHIN, Promise, Storm};
use crate::harness::{
    cluster::{Direct, client_config, within},
    faults::list::Fault,
    simulation::tell,
};

const NAMESPACE: &str = "default";
const KEY: &str = "probe/deposed";

/// The time between the changes of two connections.
const STEP: Duration = Duration::from_millis(3);

/// The limit of a stale read.
const MAX_AGE: Duration = Duration::from_millis(500);

/// The age of a stale read may be this much too low at a member that is cut off with its leader.
const AGE_ERROR: Duration = Duration::from_secs(1);

/// The connections that hang between two groups of members.
#[derive(Default)]
pub(super) struct Partition {
    minority: Vec<usize>,
    /// The [groups of connections](simulator::Link::hanging) from the minority, and those to it.
    hanging: [u32; 2],
}

impl Partition {
    pub(super) fn hanging(&self, from: usize, to: usize) -> u32 {
        match (self.minority.contains(&from), self.minority.contains(&to)) {
            (true, false) => self.hanging[0],
            (false, true) => self.hanging[1],
            _ => 0,
        }
    }
}

/// The clients that stay with the minority.
struct Readers {
    members: Vec<(usize, Direct)>,
    /// The last acknowledged revision of the key.
    acknowledged: u64,
    /// Each returns what it has found wrong.
    reads: JoinSet<Option<String>>,
}

impl Readers {
    /// Starts a read at each member, without waiting for the earlier ones.
    fn read(&mut self, consistency: Consistency) {
        for (member, direct) in self.members.clone() {
            let least = self.acknowledged;
            self.reads.spawn_local(async move {
                let reply = direct.get(NAMESPACE, KEY, consistency).await.ok()?;
                let (name, found) = (member + 1, reply.entry.map_or(0, |it| it.revision));
                (found < least).then(|| {
                    format!("n{name} reads revision {found} after {least}, with {consistency:?}")
                })
            });
        }
    }
}

impl Storm {
    pub(super) async fn depose_the_leader(&mut self) {
        let Some((_, leader)) = self.leader().await else {
            return;
        };
        let others = (0..self.plan.members).filter(|it| *it != leader);
        let is_alone = self.plan.members < 5 || self.rng.random_ratio(1, 4);
        let mut minority = others.sample(&mut self.rng, usize::from(!is_alone));
        minority.push(leader);

        let names = Vec::from_iter(minority.iter().map(|it| format!("n{}", it + 1)));
        tell(format_args!(
            "the connections of {} begin to hang",
            names.join(" and ")
        ));
        // The old leader may still read its log when the new one truncates it.
        if self.rng.random_ratio(1, 4) {
            self.begin(leader, Fault::SlowDisk).await;
        }
        let mut readers = self.connect_readers(&minority).await;
        let old_leader = self.cluster.direct(leader).await.data;
        self.partition.minority.clone_from(&minority);
        self.change_connections(&mut readers).await;

        let is_suspended = self.rng.random_ratio(3, 4);
        for member in minority.iter().filter(|_| is_suspended) {
            self.begin(*member, Fault::Suspended).await;
        }
        self.write_at_the_majority(&mut readers).await;

        if !is_suspended {
            self.pass(MAX_AGE + self.stretch(AGE_ERROR)).await;
            let max_age = Some(MAX_AGE);
            readers.read(Consistency::Stale { max_age });
            sleep(STEP).await;
        }
        readers.read(Consistency::Linearizable);
        self.ask_as_followers(&mut readers, old_leader).await;
        self.end(|it| it.fault == Fault::Suspended).await;
        if self.rng.random_ratio(1, 4) {
            self.pass_up_to(Duration::from_secs(1)).await;
        }

        tell("the connections begin to recover");
        self.change_connections(&mut readers).await;
        for what in readers.reads.join_all().await.into_iter().flatten() {
            self.violated(Promise::Safety, None, what);
        }
        self.end(|_| true).await;
    }

    /// Asks the old leader for the read index in the name of each other member, with the term that it has now.
    ///
    /// A follower does that if it votes for another leader between two of its own steps. No simulated thread can.
    async fn ask_as_followers(&self, readers: &mut Readers, leader: DataClient) {
        let timeout = self.stretch(PROGRESS_WITHIN);

        for (index, status) in self.statuses().await.into_iter().enumerate() {
            let Some(status) = status.filter(|status| status.role != Role::Leader) else {
                continue;
            };
            let Some(term) = self.term_of(index).await else {
                continue;
            };

            let cluster = u128::from_str_radix(&status.cluster_id, 16).expect("a cluster id");
            let (leader, least) = (leader.clone(), readers.acknowledged);
            let witness = Witness {
                cluster,
                id: status.id,
                term,
            };

            readers.reads.spawn_local(async move {
                let index = leader
                    .read_index(within(timeout), witness)
                    .await
                    .ok()?
                    .ok()?
                    .index;
                (index < least)
                    .then(|| format!("{witness:?} gets the read index {index} after {least}"))
            });
        }
    }

    async fn connect_readers(&self, minority: &[usize]) -> Readers {
        let mut members = Vec::new();
        for member in minority {
            if let Ok(direct) = Direct::open(self.cluster.address(*member), false).await {
                members.push((*member, direct.with_timeout(self.stretch(PROGRESS_WITHIN))));
            }
        }

        Readers {
            members,
            acknowledged: 0,
            reads: JoinSet::new(),
        }
    }

    /// Lets all connections of the minority hang, or recover. Each direction of each group has its own moment.
    async fn change_connections(&mut self, readers: &mut Readers) {
        let ways = (0..u32::BITS).flat_map(|group| [(0, group), (1, group)]);
        let mut ways = Vec::from_iter(ways);
        ways.shuffle(&mut self.rng);

        // One direction may fail or recover well before the other. Or both ways of a connection do so together.
        match self.rng.random_range(0..4) {
            0 => {}
            1 => ways.sort_by_key(|(direction, _)| 1 - direction),
            _ => {
                let order = ways.clone();
                ways.sort_by_key(|(_, group)| order.iter().position(|it| it.1 == *group));
            }
        }

        for (turn, (direction, group)) in ways.into_iter().enumerate() {
            if turn % 4 == 0 {
                readers.read(Consistency::Linearizable);
            }
            self.partition.hanging[direction] ^= 1 << group;
            self.apply_faults();
            sleep(STEP).await;
        }
    }

    async fn write_at_the_majority(&mut self, readers: &mut Readers) {
        let majority = (0..self.plan.members).filter(|it| !self.partition.minority.contains(it));
        let config = client_config(majority.map(|it| self.cluster.address(it)));
        let (began, limit) = (Instant::now(), self.stretch(2 * PROGRESS_WITHIN));

        let space = Client::new(config).with_timeout(limit).namespace(NAMESPACE);
        match space.put(KEY, "").await {
            Ok(reply) => readers.acknowledged = reply.revision,
            Err(error) => {
                let what = format!("no write succeeds for {:?}: {error}", began.elapsed());
                self.violated(Promise::Progress, None, what);
            }
        }
    }
}
