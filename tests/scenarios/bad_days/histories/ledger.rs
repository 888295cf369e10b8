//! A light load that remembers which writes were acknowledged, and the check that none of them is lost.
//!
//! Each write has its own key and goes to one chosen member. The writes of the client library, which looks for members
//! by itself, come from the step with [`decoys`](super::decoys).

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};

use bytes::Bytes;
use common::types::Consistency;
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use tokio::{
    task::spawn_local,
    time::{Instant, sleep, timeout},
};

use super::{Checked, History, PATIENCE, TICK};
use crate::harness::cluster::{Direct, try_contents};

const NAMESPACE: &str = "default";

/// A request to one member is given up after this time.
const ATTEMPT: Duration = Duration::from_secs(1);

/// Keys with their values.
pub(super) type Contents = BTreeMap<Bytes, Bytes>;

/// The load. It runs until the history ends.
pub(super) struct Ledger(Rc<RefCell<State>>);

#[derive(Default)]
struct State {
    /// The addresses of the members that may get writes.
    targets: Vec<String>,
    is_paused: bool,
    acknowledged: Contents,
}

impl Ledger {
    pub(super) fn start(rng: StdRng) -> Self {
        let state = Rc::default();
        spawn_local(keep_writing(Rc::clone(&state), rng));
        Self(state)
    }

    pub(super) fn send_to(&self, targets: Vec<String>) {
        self.0.borrow_mut().targets = targets;
    }

    /// Holds back new writes, or lets them continue.
    pub(super) fn set_paused(&self, is_paused: bool) {
        self.0.borrow_mut().is_paused = is_paused;
    }

    /// Adds a write of another client.
    pub(super) fn note(&self, key: String) {
        let acknowledged = &mut self.0.borrow_mut().acknowledged;
        acknowledged.insert(key.into(), Bytes::new());
    }
}

/// Writes about ten values a second. It stays with one member until a write fails.
async fn keep_writing(state: Rc<RefCell<State>>, mut rng: StdRng) {
    let mut connection: Option<(String, Direct)> = None;
    for number in 0_u64.. {
        sleep(Duration::from_millis(rng.random_range(1..200))).await;
        if state.borrow().is_paused {
            continue;
        }

        let targets = state.borrow().targets.clone();
        connection = connection.filter(|(address, _)| targets.contains(address));
        if connection.is_none()
            && let Some(address) = targets.choose(&mut rng)
            && let Ok(direct) = connect(address).await
        {
            connection = Some((address.clone(), direct));
        }
        let Some((_, direct)) = &connection else {
            continue;
        };

        // With values of many sizes, records end anywhere in a block.
        let key = Bytes::from(format!("ledger/{number:05}"));
        let value = Bytes::from(key.repeat(rng.random_range(1..30)));
        match direct.put(NAMESPACE, key.clone(), value.clone()).await {
            Ok(_) => _ = state.borrow_mut().acknowledged.insert(key, value),
            Err(_) => connection = None,
        }
    }
}

async fn connect(address: &str) -> Result<Direct, String> {
    match timeout(ATTEMPT, Direct::open(address, false)).await {
        Ok(Ok(direct)) => Ok(direct.with_timeout(ATTEMPT)),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err("no connection".to_owned()),
    }
}

/// Tries once to store an empty value through one member. Returns its revision.
pub(super) async fn write_at(address: &str, key: &str) -> Result<u64, String> {
    let direct = connect(address).await?;
    match direct.put(NAMESPACE, key.to_owned(), Bytes::new()).await {
        Ok(reply) => Ok(reply.revision),
        Err(error) => Err(error.to_string()),
    }
}

/// Tries once to read all keys through one member.
pub(super) async fn read_at(address: &str, consistency: Consistency) -> Result<Contents, String> {
    let contents = try_contents(&connect(address).await?, NAMESPACE, consistency).await;
    contents.map_err(|error| error.to_string())
}

impl History {
    /// Returns all keys that the cluster has.
    pub(super) async fn read_all(&mut self) -> Checked<Contents> {
        let began = Instant::now();
        loop {
            for address in self.addresses(self.running_voters()) {
                if let Ok(contents) = read_at(&address, Consistency::Linearizable).await {
                    return Ok(contents);
                }
            }
            if began.elapsed() > PATIENCE {
                let what = format!("no read for {PATIENCE:?}");
                return Err(self.explain("a majority serves", &what).await);
            }
            self.pass(TICK).await?;
        }
    }

    /// Looks for each write that was acknowledged so far.
    pub(super) async fn check_ledger(&mut self) -> Checked {
        let mut lost = self.ledger.0.borrow().acknowledged.clone();
        let (total, found) = (lost.len(), self.read_all().await?);
        lost.retain(|key, value| found.get(key) != Some(&*value));

        match lost.keys().next() {
            None => Ok(()),
            Some(first) => Err(format!(
                "nothing is lost: {} of {total} acknowledged writes are gone, such as {first:?}",
                lost.len()
            )),
        }
    }
}
