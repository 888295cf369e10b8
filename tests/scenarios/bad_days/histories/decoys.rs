//! Gives clients a *decoy* among their endpoints: an empty node, or an old image that runs at other addresses.
//!
//! Such a client may refuse to write. But each write that it acknowledges must be in the real cluster, however late that
//! one replies. A client counts a refused connection as a machine that is down, so one of its real endpoints always runs.

use std::time::Duration;

use common::Client;
use futures::future::join_all;
use rand::{
    RngExt,
    seq::{IndexedRandom, IteratorRandom, SliceRandom},
};
use simulator::Link;

use super::{Checked, History, plan::one_of, quorum};
use crate::harness::{
    cluster::{client_config, copy_directory, credentials},
    simulation::{heal, tell},
};

/// The number of clients that write at once. Each has other endpoints.
const CLIENTS: usize = 4;

const TIMEOUT: Duration = Duration::from_secs(3);

/// The round trips from the clients to a machine, in milliseconds. The last one exceeds the time for a connection.
const ROUND_TRIPS: [u64; 5] = [0, 0, 80, 600, 1400];

impl History {
    pub(super) async fn tempt_clients(&mut self) -> Checked<bool> {
        self.wake_all().await?;
        let anchor = self.any_running_voter();
        let decoys = Vec::from_iter((0..self.rng.random_range(1..=2)).map(|_| self.new_decoy()));

        // These clients meet the cluster first. They must write, because the decoys are still down.
        let veterans = self.clients_beside(&decoys, anchor);
        if let Some(error) = self.write_with(&veterans).await.first() {
            let promise = "an endpoint that is down stops no client";
            return Err(self.explain(promise, error).await);
        }

        for decoy in &decoys {
            self.boot(*decoy);
        }
        for _ in 0..3 {
            self.pass_up_to(Duration::from_secs(1)).await?;
            self.move_the_clients(&decoys);

            // A client that loses its leader tries all endpoints again.
            if let Some((leader, _)) = self.leader().await
                && leader != anchor
                && self.running_without(leader) >= quorum(self.voters.len())
            {
                self.crash(leader);
            }

            let mut clients = self.clients_beside(&decoys, anchor);
            clients.extend(veterans.iter().cloned());
            self.write_with(&clients).await;
        }

        for decoy in &decoys {
            self.crash(*decoy);
        }
        for voter in &self.voters {
            self.set_way_of_clients(*voter, Duration::ZERO, false);
        }
        heal();
        self.wake_all().await?;
        Ok(true)
    }

    /// Lets new clients write that know a `decoy` and some running voters.
    pub(super) async fn write_beside(&mut self, decoy: usize) {
        let anchor = self.any_running_voter();
        let clients = self.clients_beside(&[decoy], anchor);
        self.write_with(&clients).await;
    }

    /// Prepares the machine of a decoy. An image reaches no member, so nothing tells it that it is outdated.
    fn new_decoy(&mut self) -> usize {
        // Only the image of a sole voter can lead, and the oldest ones are most likely that.
        let oldest = &self.images[..self.images.len().min(2)];
        let image = oldest.choose(&mut self.rng).cloned();

        let decoy = match image.filter(|_| self.rng.random_ratio(2, 3)) {
            Some(image) => {
                let (decoy, settings) = (self.new_machine(), self.plan.settings());
                let name = self.cluster.members()[image.machine].name().to_owned();
                tell(format_args!(
                    "STEP: n{} is an image of {name}, of when the voters were {}",
                    decoy + 1,
                    image.voters
                ));

                let member = self.cluster.member(decoy);
                copy_directory(&image.path, member.data());
                member.rename(&name);
                member.forget_settings();
                member.set(&settings);
                decoy
            }
            None => {
                let decoy = self.cluster.add_open(&self.plan.settings());
                tell(format_args!("STEP: n{} is an empty node", decoy + 1));
                decoy
            }
        };

        self.isolate(decoy);
        self.never_joined.insert(decoy);
        decoy
    }

    /// Gives the cluster and each decoy a random distance from the clients. The cluster may also be silent.
    fn move_the_clients(&mut self, decoys: &[usize]) {
        let trip = Duration::from_millis(one_of(&mut self.rng, &ROUND_TRIPS));
        let is_silent = self.rng.random_ratio(1, 5);
        tell(format_args!(
            "the cluster is {trip:?} from the clients; silent: {is_silent}"
        ));
        for voter in &self.voters {
            self.set_way_of_clients(*voter, trip, is_silent);
        }

        for decoy in decoys {
            let trip = Duration::from_millis(one_of(&mut self.rng, &ROUND_TRIPS[..4]));
            tell(format_args!("n{} is {trip:?} from them", decoy + 1));
            self.set_way_of_clients(*decoy, trip, false);
        }
    }

    fn set_way_of_clients(&self, index: usize, round_trip: Duration, is_cut: bool) {
        let machine = Some(self.machine(index));
        let change = |link: &mut Link| (link.delay, link.is_cut) = (round_trip / 2, is_cut);
        simulator::change_link(None, machine, change);
        simulator::change_link(machine, None, change);
    }

    /// Returns new clients. Each has the decoys, the `anchor` and some more voters as its endpoints, in a random order.
    fn clients_beside(&mut self, decoys: &[usize], anchor: usize) -> Vec<Client> {
        let new_client = |_| {
            let others = self.voters.iter().copied();
            let others = others.filter(|voter| *voter != anchor && !decoys.contains(voter));
            let count = self.rng.random_range(0..self.voters.len());

            let mut machines = others.sample(&mut self.rng, count);
            machines.extend(decoys.iter().chain([&anchor]));
            machines.shuffle(&mut self.rng);

            let mut config = client_config(self.addresses(machines));
            config.credentials = credentials(self.cluster.address(anchor));
            Client::new(config).with_timeout(TIMEOUT)
        };
        (0..CLIENTS).map(new_client).collect()
    }

    /// Lets each client write once, and notes the acknowledged writes in the ledger. Returns the errors of the others.
    async fn write_with(&self, clients: &[Client]) -> Vec<String> {
        let now = simulator::elapsed().as_millis();
        let write = async |(number, client): (usize, &Client)| {
            let key = format!("beside-a-decoy/{now}/{number}");
            let written = client.namespace("default").put(key.clone(), "").await;
            written.map(|_| self.ledger.note(key))
        };

        let results = join_all(clients.iter().enumerate().map(write)).await;
        let errors = results.into_iter().filter_map(Result::err);
        let errors = Vec::from_iter(errors.map(|error| error.to_string()));
        tell(format_args!(
            "{} of {} clients write; {:.200}",
            clients.len() - errors.len(),
            clients.len(),
            errors.first().map_or("", String::as_str)
        ));
        errors
    }
}
