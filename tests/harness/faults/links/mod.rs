//! Network faults between members, separately for each direction.
//!
//! Every member listens on a secret port. The other members know only the address of a proxy in the test
//! process. All members use the same proxy address, so the proxy asks the kernel which process opened a
//! connection ([`caller`]). It does not parse the protocol.
//!
//! A *link* carries the bytes from one member to another, whichever of them opened the connection. It
//! has these faults:
//!
//! - **cut**: nothing arrives. Connections stay open, and new ones hang. Data arrives when the link is
//!   healed, as if TCP had retransmitted it, so members receive old messages.
//! - **delay**: every chunk arrives later by a random time, in order.
//! - **refuse**: existing and new connections in this direction are reset. If a member refuses all others,
//!   its port is closed.
//! - **reset**: a chunk arrives without its last byte, and then the connection is reset within a frame.
//!
//! # Dead processes
//!
//! Members detect a dead process because the kernel refuses connections to it. The proxy must not hide
//! this. It keeps its port open only while the member listens. When a connection to the member fails, the
//! proxy resets the caller and closes the port, even for members that are cut off.
//!
//! # Limitations
//!
//! - Packets are not lost, duplicated or reordered, because TCP hides that.
//! - The proxy acknowledges data of a cut link, so the connections do not time out in the kernel.
//! - Clients, and members that forward requests to the client port of the leader, are not affected.

mod caller;
mod link;
mod proxy;
mod relay;
mod tests;

use std::{
    net::SocketAddrV4,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
};

use parking_lot::RwLock;
use tokio::{runtime::Runtime, sync::watch};

use crate::harness::{
    cluster::{Cluster, free_port},
    run::Plan,
};
use link::Link;
pub(crate) use link::{Delay, Stats};
use proxy::Proxy;

/// The links between the members of one cluster.
pub(crate) struct Links {
    network: Arc<Network>,
    /// A separate thread, so that the test does not delay the traffic.
    runtime: Option<Runtime>,
}

/// State that all proxies share.
struct Network {
    seed: u64,
    peers: RwLock<Peers>,
    /// Notifies of every change to a link.
    changes: watch::Sender<()>,
}

/// The members and the links between them.
#[derive(Default)]
struct Peers {
    /// Process ids by member. 0 if there is no process.
    processes: Vec<Arc<AtomicU32>>,
    /// Links by sender and receiver. Those from a member to itself are not used.
    links: Vec<Vec<Arc<Link>>>,
}

impl Network {
    fn link(&self, from: usize, to: usize) -> Arc<Link> {
        let peers = self.peers.read();
        Arc::clone(&peers.links[from][to])
    }

    fn count(&self) -> usize {
        self.peers.read().processes.len()
    }

    /// Returns the process ids by member.
    fn processes(&self) -> Vec<u32> {
        let peers = self.peers.read();
        let all = peers.processes.iter();
        all.map(|process| process.load(Ordering::Relaxed)).collect()
    }

    /// Returns whether a member refuses all others.
    fn refuses_all(&self, to: usize) -> bool {
        let peers = self.peers.read();
        let mut others = (0..peers.links.len()).filter(|from| *from != to).peekable();
        others.peek().is_some() && others.all(|from| peers.links[from][to].condition().refusing)
    }

    /// Adds a member and returns its index.
    fn add(&self, process: Arc<AtomicU32>) -> usize {
        let mut peers = self.peers.write();
        let index = peers.processes.len();
        peers.processes.push(process);
        let link = |from: usize, to: usize| {
            let seed = self.seed ^ ((from as u64) << 32 | to as u64);
            Arc::new(Link::new(seed, self.changes.clone()))
        };
        for (from, links) in peers.links.iter_mut().enumerate() {
            links.push(link(from, index));
        }
        let own = (0..=index).map(|to| link(index, to)).collect();
        peers.links.push(own);
        index
    }
}

impl Links {
    /// Creates links without members. The seed determines the delays.
    pub(crate) fn new(seed: u64) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("links")
            .enable_all()
            .build()
            .expect("runtime");
        Self {
            network: Arc::new(Network {
                seed,
                peers: RwLock::default(),
                changes: watch::Sender::new(()),
            }),
            runtime: Some(runtime),
        }
    }

    /// Adds a proxy on `address` for a member that listens on `target`.
    pub(crate) fn put_before(
        &self,
        address: SocketAddrV4,
        target: SocketAddrV4,
        process: Arc<AtomicU32>,
    ) {
        let index = self.network.add(process);
        let proxy = Proxy::new(Arc::clone(&self.network), index, address, target);
        let runtime = self.runtime.as_ref().expect("runtime");
        runtime.spawn(proxy.run());
    }

    /// Cuts the link from one member to another.
    pub(crate) fn cut_one_way(&self, from: usize, to: usize) {
        self.network.link(from, to).change(|now| now.cut = true);
    }

    /// Cuts the links between two members.
    pub(crate) fn cut(&self, one: usize, other: usize) {
        self.cut_one_way(one, other);
        self.cut_one_way(other, one);
    }

    /// Cuts all links of a member.
    pub(crate) fn isolate(&self, index: usize) {
        for other in self.others(index) {
            self.cut(index, other);
        }
    }

    /// Restores the links between two members. Delayed data arrives first.
    pub(crate) fn reconnect(&self, one: usize, other: usize) {
        for (from, to) in [(one, other), (other, one)] {
            self.network.link(from, to).change(|now| now.cut = false);
        }
    }

    /// Refuses all connections to a member, as if its process had exited.
    pub(crate) fn refuse_calls_to(&self, index: usize) {
        for other in self.others(index) {
            self.refuse(other, index);
        }
    }

    /// Refuses connections from one member to another, and resets existing ones.
    pub(crate) fn refuse(&self, from: usize, to: usize) {
        self.network.link(from, to).change(|now| {
            now.refusing = true;
            now.broken += 1;
        });
    }

    /// Resets all connections to a member. New ones are possible.
    pub(crate) fn break_connections_to(&self, index: usize) {
        for other in self.others(index) {
            self.network
                .link(other, index)
                .change(|now| now.broken += 1);
        }
    }

    /// Delays all links.
    pub(crate) fn delay(&self, delay: Delay) {
        self.each_link(|link| link.change(|now| now.delay = Some(delay)));
    }

    /// Resets a connection within the next frame from one member to another.
    pub(crate) fn reset_in_a_frame(&self, from: usize, to: usize) {
        self.network.link(from, to).reset_next();
    }

    /// Ends all faults. Delayed data arrives.
    pub(crate) fn heal(&self) {
        self.each_link(Link::heal);
    }

    /// Returns the statistics of one link.
    pub(crate) fn stats(&self, from: usize, to: usize) -> Stats {
        self.network.link(from, to).stats()
    }

    /// Returns the sum of all statistics.
    pub(crate) fn total_stats(&self) -> Stats {
        let mut sum = Stats::default();
        self.each_link(|link| sum.add(link.stats()));
        sum
    }

    fn others(&self, index: usize) -> impl Iterator<Item = usize> + use<> {
        (0..self.network.count()).filter(move |other| *other != index)
    }

    fn each_link(&self, mut act: impl FnMut(&Link)) {
        for from in self.others(usize::MAX) {
            for to in self.others(from) {
                act(&self.network.link(from, to));
            }
        }
    }
}

impl Drop for Links {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // An async context must not wait for the tasks of another runtime.
            runtime.shutdown_background();
        }
    }
}

impl Cluster {
    /// Prepares members that are connected by links, without starting them.
    pub(crate) fn prepare_behind_links(
        count: usize,
        settings: &[&str],
        seed: u64,
    ) -> (Self, Links) {
        Self::prepare(count, settings).behind_links(seed)
    }

    /// Puts links between the members of a prepared cluster.
    fn behind_links(mut self, seed: u64) -> (Self, Links) {
        let links = Links::new(seed);
        for member in self.members_mut() {
            // `--peers` contains the proxy addresses, so members advertise these to each other.
            let address = member.peer().parse().expect("address");
            let own = format!("127.0.0.1:{}", free_port());
            member.set_peer(&own);
            links.put_before(address, own.parse().expect("address"), member.shared_pid());
        }
        (self, links)
    }
}

impl Plan {
    /// Prepares the members with links, without starting them.
    pub(crate) fn prepare_behind_links(&self) -> (Cluster, Links) {
        self.prepare().behind_links(self.seed)
    }
}
