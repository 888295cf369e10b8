//! The conditions that all members share: a kind of disk, a network and a name server.
//!
//! A condition holds for the members that the cluster has at the call, whether they run or not.

use std::{
    net::{Ipv4Addr, SocketAddrV4},
    time::Duration,
};

use simulator::Lookup;

use super::{change_link, machine};
use crate::harness::cluster::{Cluster, Member};

impl Cluster {
    pub(crate) fn set_sync_time(&self, time: Duration) {
        for member in self.members() {
            machine(member).set_sync_time(time);
        }
    }

    /// Sets the round trip between any two members. Clients stay near to all of them.
    pub(crate) fn set_round_trip(&self, time: Duration) {
        for from in self.members() {
            for to in self.members().iter().filter(|it| it.name() != from.name()) {
                change_link(from, to, |link| link.delay = time / 2);
            }
        }
    }

    pub(crate) fn set_lookup(&self, lookup: Lookup) {
        for member in self.members() {
            machine(member).set_lookup(lookup);
        }
    }

    /// Lets the members of a prepared cluster know each other by host name.
    pub(crate) fn use_host_names(&mut self) {
        let entry = |member: &Member| format!("{}={}", member.name(), member.named_peer());
        let peers = Vec::from_iter(self.members().iter().map(entry)).join(",");
        for member in self.members_mut() {
            member.use_host_name();
            member.unset("--peers");
            member.set(&["--peers", &peers]);
        }
    }
}

impl Member {
    /// Advertises a host name to the other members, from the next start on.
    pub(crate) fn use_host_name(&mut self) {
        self.publish_address();
        self.set(&["--peer-advertise", &self.named_peer()]);
    }

    /// Returns the address for other members, with the host name.
    pub(crate) fn named_peer(&self) -> String {
        format!("{}:{}", self.host_name(), self.peer_socket().port())
    }

    /// Gives the host name a new address. The member listens there from its next start on.
    pub(crate) fn change_address(&mut self) {
        let mut socket = self.peer_socket();
        socket.set_ip(Ipv4Addr::from_bits(socket.ip().to_bits() + 1));
        self.set_peer(&socket.to_string());
        self.publish_address();
    }

    fn publish_address(&self) {
        simulator::set_address(&self.host_name(), (*self.peer_socket().ip()).into());
    }

    fn host_name(&self) -> String {
        format!("{}.test", self.name())
    }

    fn peer_socket(&self) -> SocketAddrV4 {
        self.peer().parse().expect("an address in digits")
    }
}
