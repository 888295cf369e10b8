//! Resources that a client opens, uses several times, and may forget to close.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use common::Error;
use parking_lot::Mutex;

/// When a client should retry after the pool was full.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Open resources by id, each with its last use. They are closed when they are idle for too long.
#[derive(Clone)]
pub(crate) struct Pool<T> {
    max: usize,
    idle: Duration,
    name: &'static str,
    open: Arc<Mutex<HashMap<u64, (T, Instant)>>>,
}

impl<T: Clone + Send + 'static> Pool<T> {
    /// Creates a pool of at most `max` resources. `name` is their plural in errors.
    pub(crate) fn new(max: usize, idle: Duration, name: &'static str) -> Self {
        Self {
            max,
            idle,
            name,
            open: Arc::default(),
        }
    }

    /// Fails if the pool is full.
    pub(crate) fn check(&self) -> Result<(), Error> {
        if self.open.lock().len() < self.max {
            return Ok(());
        }
        Err(Error::Overloaded {
            reason: format!("it already has {} open {}", self.max, self.name),
            retry_after: RETRY_AFTER,
        })
    }

    /// Adds a resource, and returns its id. Ids are random, because a client may use one of another
    /// member, or of before a restart.
    pub(crate) fn open(&self, resource: T) -> Result<u64, Error> {
        self.check()?;
        let id = rand::random();
        self.open.lock().insert(id, (resource, Instant::now()));
        common::task::spawn(self.clone().close_when_idle(id));
        Ok(id)
    }

    async fn close_when_idle(self, id: u64) {
        loop {
            let end = match self.open.lock().get(&id) {
                Some((_, used)) => *used + self.idle,
                None => return,
            };
            if end <= Instant::now() {
                return self.remove(id);
            }
            tokio::time::sleep_until(end.into()).await;
        }
    }

    /// Returns an open resource.
    pub(crate) fn get(&self, id: u64) -> Option<T> {
        let mut all = self.open.lock();
        let (resource, used) = all.get_mut(&id)?;
        *used = Instant::now();
        Some(resource.clone())
    }

    pub(crate) fn remove(&self, id: u64) {
        self.open.lock().remove(&id);
    }
}
