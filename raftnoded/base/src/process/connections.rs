//! Accepts connections, for the client port and the peer port.

use std::{
    collections::BTreeMap,
    future::Future,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::FutureExt;
use parking_lot::Mutex;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    task::{AbortHandle, JoinSet},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// The pause after a failed accept, most likely because there are too many open files.
const PAUSE: Duration = Duration::from_millis(100);

/// Connections beyond the limit that get an error message. Further ones are closed at once.
const MAX_EXCESS: usize = 16;

/// How often the same problem is logged.
const LOG_EVERY: Duration = Duration::from_secs(5);

/// Whether a connection is within the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Capacity {
    /// Serve it.
    Available,
    /// Beyond the limit: send an error, and close it.
    Exceeded,
}

/// The connections of one port that are within its limit.
pub struct Places(Arc<Semaphore>);

impl Places {
    /// Returns whether the port refuses new connections.
    pub fn is_full(&self) -> bool {
        self.0.available_permits() == 0
    }
}

/// Marks a connection that has not identified itself yet. Drop it when it has.
pub struct PendingLogin {
    number: u64,
    all: PendingLogins,
}

impl PendingLogin {
    /// Removes the mark, for a connection that does not have to identify itself.
    pub fn waive(&self) {
        self.all.lock().remove(&self.number);
    }
}

impl Drop for PendingLogin {
    fn drop(&mut self) {
        self.waive();
    }
}

/// The unauthenticated connections of one port, oldest first. The handle is `None` until the task is spawned.
type PendingLogins = Arc<Mutex<BTreeMap<u64, Option<AbortHandle>>>>;

/// The tasks that accept and serve connections.
#[derive(Clone, Debug, Default)]
pub struct Connections {
    stopping: CancellationToken,
    tasks: TaskTracker,
    grace: Duration,
}

impl Connections {
    /// Gives connections this time to finish after [`Connections::stopping`] is cancelled.
    pub fn with_grace(grace: Duration) -> Self {
        Self {
            grace,
            ..Self::default()
        }
    }

    /// Returns a token that is cancelled when connections must finish their current requests.
    pub fn stopping(&self) -> CancellationToken {
        self.stopping.clone()
    }

    /// Calls `serve` for each connection, in its own task. Each listener has its own limit.
    ///
    /// If there are more than `max_pending_logins`, the oldest is closed. Others finish their greeting within
    /// milliseconds, so silent connections never keep them out.
    pub fn accept<S, F>(
        &self,
        listener: TcpListener,
        limit: usize,
        max_pending_logins: usize,
        serve: S,
    ) -> Places
    where
        S: Fn(TcpStream, Capacity, PendingLogin) -> F + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        // Each connection holds a permit: from `free` within the limit, and from `excess` beyond it.
        let free = Arc::new(Semaphore::new(limit.min(Semaphore::MAX_PERMITS)));
        let places = Places(Arc::clone(&free));
        let excess = Arc::new(Semaphore::new(MAX_EXCESS));

        let this = self.clone();
        let (mut failed, mut full) = (LogLimit::default(), LogLimit::default());
        let pending_logins = PendingLogins::default();

        self.tasks
            .spawn(super::tasks::watched("a port", async move {
                let mut running = JoinSet::new();
                for number in 0.. {
                    // Wait for a connection, and remove the tasks that have ended.
                    let accepted = tokio::select! {
                        () = this.stopping.cancelled() => break,
                        Some(_) = running.join_next() => continue,
                        accepted = listener.accept() => accepted,
                    };
                    let socket = match accepted {
                        Ok((socket, _)) => socket,
                        Err(error) => {
                            if failed.is_due() {
                                tracing::warn!(%error, "cannot accept a connection");
                            }
                            tokio::time::sleep(PAUSE).await;
                            continue;
                        }
                    };

                    // Take a permit. If there is none, not even for an error message, dropping the socket closes it.
                    let (permit, capacity) = match Arc::clone(&free).try_acquire_owned() {
                        Ok(permit) => (permit, Capacity::Available),
                        Err(_) => {
                            if full.is_due() {
                                let address = socket.local_addr().ok();
                                tracing::warn!(?address, limit, "too many connections");
                            }
                            match Arc::clone(&excess).try_acquire_owned() {
                                Ok(permit) => (permit, Capacity::Exceeded),
                                Err(_) => continue,
                            }
                        }
                    };

                    // Register the pending login before the task starts, because the task may remove it at once.
                    let pending_login = PendingLogin {
                        number,
                        all: Arc::clone(&pending_logins),
                    };
                    pending_logins.lock().insert(number, None);
                    let serving = serve(socket, capacity, pending_login);
                    let task = running.spawn(serving.map(|()| drop(permit)).boxed());

                    // Store the handle of the task if its login is still pending. If too many are pending, close the
                    // oldest.
                    let evicted = {
                        let mut pending = pending_logins.lock();
                        pending.entry(number).and_modify(|slot| *slot = Some(task));
                        (pending.len() > max_pending_logins).then(|| pending.pop_first()?.1)
                    };
                    if let Some(oldest) = evicted.flatten() {
                        oldest.abort();
                    }
                }

                // Stop listening. The connections get the grace period to finish, and are then aborted.
                drop(listener);
                let finished = async { while running.join_next().await.is_some() {} };
                let _ = tokio::time::timeout(this.grace, finished).await;
                running.shutdown().await;
            }));

        places
    }

    /// Stops accepting, lets the connections finish, and aborts those that take too long.
    pub async fn close(&self) {
        self.stopping.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// Limits how often the same problem is logged.
#[derive(Default)]
pub struct LogLimit(Option<Instant>);

impl LogLimit {
    /// Returns whether to log it now.
    pub fn is_due(&mut self) -> bool {
        let due = self.0.is_none_or(|at| at.elapsed() >= LOG_EVERY);
        if due {
            self.0 = Some(Instant::now());
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn silent_connections_make_room_for_new_ones() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let connections = Connections::default();
        let (accepted, mut capacities) = mpsc::unbounded_channel();
        connections.accept(listener, 4, 2, move |socket, capacity, pending_login| {
            accepted.send(capacity).unwrap();
            async move {
                std::future::pending::<()>().await;
                drop((socket, pending_login));
            }
        });
        let mut silent = Vec::new();
        for _ in 0..10 {
            silent.push(std::net::TcpStream::connect(address).unwrap());
            assert_eq!(capacities.recv().await, Some(Capacity::Available));
        }
        let mut oldest = silent.swap_remove(0);
        let closed = tokio::task::spawn_blocking(move || oldest.read(&mut [0]));
        assert!(matches!(closed.await.unwrap(), Ok(0)));
        connections.close().await;
    }

    #[tokio::test]
    async fn a_flood_of_connections_takes_a_bounded_number_of_files() {
        const LIMIT: usize = 3;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let connections = Connections::default();
        let (accepted, mut capacities) = mpsc::unbounded_channel();
        connections.accept(
            listener,
            LIMIT,
            LIMIT,
            move |socket, capacity, _stranger| {
                accepted.send(capacity).unwrap();
                async move {
                    std::future::pending::<()>().await;
                    drop(socket);
                }
            },
        );
        let flood: Vec<_> = (0..LIMIT + MAX_EXCESS + 5)
            .map(|_| std::net::TcpStream::connect(address).unwrap())
            .collect();
        for number in 0..LIMIT + MAX_EXCESS {
            let expected = if number < LIMIT {
                Capacity::Available
            } else {
                Capacity::Exceeded
            };
            assert_eq!(capacities.recv().await, Some(expected));
        }
        // The others are closed.
        let closed = tokio::task::spawn_blocking(move || {
            flood[LIMIT + MAX_EXCESS..]
                .iter()
                .all(|mut socket| matches!(socket.read(&mut [0]), Ok(0)))
        });
        assert!(closed.await.unwrap());
        assert!(capacities.try_recv().is_err());
        connections.close().await;
    }
}
