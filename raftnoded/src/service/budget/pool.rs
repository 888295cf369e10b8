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

struct Open<T> {
    resource: T,
    last_use: Instant,
    uses: u64,
}

impl<T> Open<T> {
    /// Returns whether its client has not come back since the first use. It may never do so.
    fn is_new(&self) -> bool {
        self.uses <= 1
    }
}

/// Open resources by id. They are closed when they are idle for too long.
#[derive(Clone)]
pub(crate) struct Pool<T> {
    max: usize,
    idle: Duration,
    name: &'static str,
    open: Arc<Mutex<HashMap<u64, Open<T>>>>,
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
        Ok(self.open_evicting(resource))
    }

    /// Like [`open`](Self::open), but a full pool closes the resource that has been idle the longest.
    ///
    /// While half of the resources are new, it takes one of those. So clients that never come back cannot displace all
    /// clients that do.
    pub(crate) fn open_evicting(&self, resource: T) -> u64 {
        let mut all = self.open.lock();
        let mut evicted = None;
        if all.len() >= self.max {
            let only_new = all.values().filter(|open| open.is_new()).count() >= self.max / 2;
            let candidates = all.iter().filter(|(_, open)| open.is_new() || !only_new);
            let idlest = candidates.min_by_key(|(_, open)| open.last_use);
            evicted = idlest.map(|(id, _)| *id).and_then(|id| all.remove(&id));
        }

        let id = rand::random();
        let open = Open {
            resource,
            last_use: Instant::now(),
            uses: 0,
        };
        all.insert(id, open);

        // Freeing a resource may take long, so release the lock first.
        drop(all);
        drop(evicted);

        common::task::spawn(self.clone().close_when_idle(id));
        id
    }

    async fn close_when_idle(self, id: u64) {
        loop {
            let end = match self.open.lock().get(&id) {
                Some(open) => open.last_use + self.idle,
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
        let open = all.get_mut(&id)?;
        open.last_use = Instant::now();
        open.uses += 1;
        Some(open.resource.clone())
    }

    pub(crate) fn has(&self, id: u64) -> bool {
        self.open.lock().contains_key(&id)
    }

    pub(crate) fn remove(&self, id: u64) {
        self.open.lock().remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn abandoned_resources_do_not_displace_one_that_is_in_use() {
        let pool = Pool::new(4, Duration::from_secs(60), "numbers");
        let busy = pool.open_evicting(0);
        assert_eq!([pool.get(busy), pool.get(busy)], [Some(0); 2]);

        let abandoned = Vec::from_iter((1..=20).map(|number| pool.open_evicting(number)));
        assert!(pool.has(busy) && pool.has(abandoned[19]));
        assert_eq!(abandoned.iter().filter(|id| pool.has(**id)).count(), 3);
    }
}
