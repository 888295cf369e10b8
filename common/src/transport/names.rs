//! Connects to host names. Only raftnode's own programs may use it.
//!
//! A name may have several addresses, and a dead one may never answer. So the attempts overlap, and the first
//! connection wins (RFC 8305).
//!
//! Members must also find each other while their name server is slow or down. Each connection looks its host up, so a
//! new address counts at once. If the lookup fails or takes long, the connection uses the last known addresses, and the
//! lookup continues in the background.
//!
//! A member checks who answers, so an outdated address does no harm. A new client could not tell its cluster from another
//! one. That is why only the runtime of a member [remembers](remember) addresses.

use std::{collections::BTreeMap, io, net::SocketAddr, sync::Arc, time::Duration};

use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, Shared},
    stream::FuturesUnordered,
};
use parking_lot::Mutex;
use tokio::{
    net::{TcpStream, lookup_host},
    runtime::{self, Handle},
    sync::Semaphore,
    time::{Instant, sleep, timeout_at},
};

use super::HostPort;

/// How long a lookup may delay connections to a known host.
const PATIENCE: Duration = Duration::from_millis(50);

/// The head start of an address over the next one.
const HEAD_START: Duration = Duration::from_millis(100);

/// All addresses of a name are tried within this time. The timeout of a connection must leave room for a round trip.
const ALL_STARTED: Duration = Duration::from_millis(400);

/// The most lookups at a time. Each blocks a thread until the name server answers, and the same threads read data.
const MAX_LOOKUPS: usize = 8;

/// The most hosts that are remembered. A node that asks to join can name any.
const MAX_HOSTS: usize = 256;

/// The hosts of each runtime that remembers them. Simulated members share a process.
static RUNTIMES: Mutex<Vec<(runtime::Id, Arc<Hosts>)>> = Mutex::new(Vec::new());

type Found = Result<Vec<SocketAddr>, Arc<io::Error>>;

/// A lookup, which all connections to its host share.
#[derive(Clone)]
struct Lookup {
    began: Instant,
    result: Shared<BoxFuture<'static, Found>>,
}

#[derive(Default)]
struct Host {
    /// The result of the last lookup that has succeeded.
    addresses: Option<Vec<SocketAddr>>,
    running: Option<Lookup>,
    has_lookup_failed: bool,
    /// When it accepted the last connection, unless it did not.
    reached: Option<Instant>,
}

struct Hosts {
    by_name: Mutex<BTreeMap<String, Host>>,
    threads: Semaphore,
}

/// Makes the current runtime remember the addresses of hosts.
pub fn remember() {
    if Hosts::current().is_none() {
        let hosts = Hosts {
            by_name: Mutex::default(),
            threads: Semaphore::new(MAX_LOOKUPS),
        };
        RUNTIMES
            .lock()
            .push((Handle::current().id(), Arc::new(hosts)));
    }
}

/// Returns whether the host of an address accepts connections, although its name does not resolve.
pub fn is_unresolved(address: &str) -> bool {
    let Some(((name, _), hosts)) = split(address).zip(Hosts::current()) else {
        return false;
    };
    let by_name = hosts.by_name.lock();
    by_name
        .get(name)
        .is_some_and(|host| host.has_lookup_failed && host.reached.is_some())
}

/// Looks the host of an address up in the background, for a later connection.
pub fn refresh(address: &str) {
    if let Some(((name, _), hosts)) = split(address).zip(Hosts::current()) {
        hosts.update(name, |host| {
            host.running.get_or_insert_with(|| hosts.start_lookup(name));
        });
    }
}

/// Opens a TCP connection to `HOST:PORT`.
///
/// Each connection starts with the first address of the name. An address that has accepted the last one may be an
/// outdated record, so preferring it could hide the right one for good.
pub async fn connect(address: &str) -> io::Result<TcpStream> {
    let connected = race(resolve(address).await?, TcpStream::connect).await;
    if let Some(((name, _), hosts)) = split(address).zip(Hosts::current()) {
        hosts.update(name, |host| {
            host.reached = connected.is_ok().then(Instant::now);
        });
    }
    connected
}

/// Returns all addresses of `HOST:PORT`.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    let Some(((name, port), hosts)) = split(address).zip(Hosts::current()) else {
        return Ok(lookup_host(address).await?.collect());
    };

    let found = hosts.resolve(name).await;
    let mut addresses = found.map_err(|error| io::Error::new(error.kind(), error))?;
    for address in &mut addresses {
        address.set_port(port);
    }
    Ok(addresses)
}

/// Returns the first connection to any address. An attempt starts when another one fails, or after a head start.
pub(crate) async fn race<T, F: Future<Output = io::Result<T>>>(
    addresses: Vec<SocketAddr>,
    connect: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let count = u32::try_from(addresses.len()).unwrap_or(u32::MAX);
    let head_start = HEAD_START.min(ALL_STARTED / count.max(1));
    let mut untried = addresses.into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut failure = io::Error::new(io::ErrorKind::InvalidInput, "the name has no address");

    loop {
        attempts.extend(untried.next().map(&connect));

        let ended = tokio::select! {
            biased;
            ended = attempts.next() => ended,
            () = sleep(head_start), if untried.len() > 0 => continue,
        };
        match ended {
            Some(Ok(connection)) => return Ok(connection),
            // A refusal is the most useful error: it shows that the host runs, and the process does not.
            Some(Err(_)) if failure.kind() == io::ErrorKind::ConnectionRefused => {}
            Some(Err(error)) => failure = error,
            None => return Err(failure),
        }
    }
}

/// Returns the host name and the port, unless the address needs no lookup.
fn split(address: &str) -> Option<(&str, u16)> {
    if address.parse::<SocketAddr>().is_ok() {
        return None;
    }
    HostPort::parse(address).map(|address| (address.host(), address.port))
}

impl Hosts {
    fn current() -> Option<Arc<Self>> {
        let own = Handle::try_current().ok()?.id();
        let all = RUNTIMES.lock();
        all.iter()
            .find(|(id, _)| *id == own)
            .map(|(_, hosts)| Arc::clone(hosts))
    }

    fn update<T>(&self, name: &str, change: impl FnOnce(&mut Host) -> T) -> T {
        let mut by_name = self.by_name.lock();
        if by_name.len() > MAX_HOSTS {
            let oldest = by_name.values().map(|host| host.reached).min().flatten();
            by_name.retain(|_, host| host.reached > oldest);
        }
        change(by_name.entry(name.to_owned()).or_default())
    }

    async fn resolve(self: &Arc<Self>, name: &str) -> Found {
        let (lookup, known) = self.update(name, |host| {
            let lookup = host.running.get_or_insert_with(|| self.start_lookup(name));
            (lookup.clone(), host.addresses.clone())
        });
        let Some(known) = known else {
            return lookup.result.await;
        };
        match timeout_at(lookup.began + PATIENCE, lookup.result).await {
            Ok(Ok(found)) => Ok(found),
            Ok(Err(_)) | Err(_) => Ok(known),
        }
    }

    /// Starts a lookup in a task, so that it counts even if all its connections have given up.
    fn start_lookup(self: &Arc<Self>, name: &str) -> Lookup {
        let result = Arc::clone(self).look_up(name.to_owned()).boxed().shared();
        crate::task::spawn(result.clone());
        Lookup {
            began: Instant::now(),
            result,
        }
    }

    async fn look_up(self: Arc<Self>, name: String) -> Found {
        let _thread = self.threads.acquire().await;
        let found = lookup_host((name.as_str(), 0)).await.map(Vec::from_iter);
        self.update(&name, |host| {
            host.running = None;
            host.has_lookup_failed = found.is_err();
            if let Ok(addresses) = &found {
                host.addresses = Some(addresses.clone());
            }
        });
        found.map_err(Arc::new)
    }
}

#[cfg(test)]
mod tests {
    use io::ErrorKind::{ConnectionRefused, NetworkUnreachable};

    use super::*;

    const DEAD: u16 = 1;
    const REFUSES: u16 = 2;
    const NO_ROUTE: u16 = 3;
    const ACCEPTS: u16 = 4;

    /// Races addresses whose ports say how they behave. Also returns the milliseconds that it takes.
    async fn outcome(ports: &[u16]) -> (Result<(), io::ErrorKind>, u128) {
        let connect = async |address: SocketAddr| match address.port() {
            DEAD => std::future::pending().await,
            REFUSES => Err(ConnectionRefused.into()),
            NO_ROUTE => Err(NetworkUnreachable.into()),
            _ => Ok(()),
        };
        let addresses = ports.iter().map(|port| ([127, 0, 0, 1], *port).into());

        let began = Instant::now();
        let result = race(addresses.collect(), connect).await;
        let result = result.map_err(|error| error.kind());
        (result, began.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn a_dead_address_hides_no_other() {
        assert_eq!(outcome(&[ACCEPTS, DEAD]).await, (Ok(()), 0));
        assert_eq!(outcome(&[REFUSES, ACCEPTS]).await, (Ok(()), 0));
        assert_eq!(outcome(&[DEAD, ACCEPTS]).await, (Ok(()), 100));

        let many = [&[DEAD; 19][..], &[ACCEPTS]].concat();
        assert_eq!(outcome(&many).await, (Ok(()), 380));

        let refused = (Err(ConnectionRefused), 0);
        assert_eq!(outcome(&[REFUSES, NO_ROUTE]).await, refused);
        assert_eq!(outcome(&[NO_ROUTE, REFUSES]).await, refused);
    }
}
