//! A TCP load balancer. It gives new connections to members that pass `/readyz`, and never ends an old one.

use std::{cell::Cell, rc::Rc, time::Duration};

use hyper::Method;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    task::{JoinSet, spawn_local},
    time::{interval, timeout},
};

use super::Seat;
use crate::harness::cluster::{Cluster, Http};

/// The time between two checks of a member, and the timeout of one.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// The balancer knows of a change within this time.
pub(super) const NOTICES_WITHIN: Duration = CHECK_EVERY.saturating_mul(2);

/// Whether each member has passed its last check.
#[derive(Clone)]
pub(super) struct Balancer(Rc<[Cell<bool>]>);

impl Balancer {
    pub(super) fn start(cluster: &Cluster, tasks: &mut JoinSet<()>) -> Self {
        let balancer = Self(cluster.members().iter().map(|_| Cell::new(true)).collect());
        for (index, member) in cluster.members().iter().enumerate() {
            tasks.spawn_local(balancer.clone().check(index, Http::new(member.client())));
        }
        balancer
    }

    async fn check(self, member: usize, mut http: Http) {
        let mut pace = interval(CHECK_EVERY);
        loop {
            pace.tick().await;
            let reply = timeout(CHECK_EVERY, http.send(Method::GET, "/readyz", &[], "")).await;
            self.0[member].set(matches!(reply, Ok(Ok(it)) if it.status().is_success()));
        }
    }

    /// Forwards the connections of a client. Each client has its own address, so that its member is known.
    pub(super) async fn serve(self, seat: Rc<Seat>, address: String) {
        let listener = TcpListener::bind(address).await.expect("port");
        let mut turns = (0..self.0.len()).cycle().skip(seat.first);
        loop {
            let (mut client, _) = listener.accept().await.expect("connection");
            let chosen = turns
                .by_ref()
                .take(self.0.len())
                .find(|it| self.0[*it].get());
            let Some(member) = chosen else { continue };
            seat.move_to(chosen);
            let address = seat.members[member].0.clone();
            spawn_local(async move {
                let mut member = timeout(CHECK_EVERY, TcpStream::connect(address)).await??;
                copy_bidirectional(&mut client, &mut member).await
            });
        }
    }
}
