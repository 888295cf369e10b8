//! Clients that find their member through Sentinels, and then block without a timeout.
//!
//! They leave only after an error or an announcement. ioredis listens for that at all Sentinels, and go-redis only at
//! the one that has named the master. If that is the master itself, it needs a timeout.

use std::collections::BTreeSet;

use ::redis::{
    AsyncConnectionConfig, FromRedisValue, RedisConnectionInfo, Value,
    aio::{MultiplexedConnection, PubSub, PubSubStream},
};
use common::transport::{self, Credentials, Socket};
use futures::{StreamExt, future::select_all};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::{Kind, Leave, PACE, Seat, TIMEOUT};
use crate::harness::{
    cluster::credentials,
    resp::{command, show},
};

async fn dial(address: &str) -> Result<(RedisConnectionInfo, Socket), Leave> {
    let (credentials, mut info) = (credentials(address), RedisConnectionInfo::default());
    if let Some(token) = credentials.as_ref().and_then(Credentials::token) {
        info = info.set_password(token.reveal());
    }
    Ok((
        info,
        timeout(TIMEOUT, transport::connect(address, credentials.as_ref())).await??,
    ))
}

/// Dropping it closes the socket, also while a command waits.
struct Connection {
    requests: MultiplexedConnection,
    _driver: AbortOnDropHandle<()>,
}

impl Connection {
    async fn open(address: &str) -> Result<Self, Leave> {
        let (info, socket) = dial(address).await?;
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let opening = MultiplexedConnection::new_with_config(&info, socket, config);
        let (requests, driver) = timeout(TIMEOUT, opening).await??;
        let _driver = AbortOnDropHandle::new(tokio::spawn(driver));
        Ok(Self { requests, _driver })
    }

    async fn block<T: FromRedisValue>(&mut self, words: &str) -> Result<T, Leave> {
        Ok(command(words).query_async(&mut self.requests).await?)
    }

    async fn run<T: FromRedisValue>(&mut self, words: &str) -> Result<T, Leave> {
        timeout(TIMEOUT, self.block(words)).await?
    }
}

async fn subscribe(address: &str, channel: &str) -> Result<PubSubStream, Leave> {
    let (info, socket) = dial(address).await?;
    let mut subscriber = timeout(TIMEOUT, PubSub::new(&info, socket)).await??;
    timeout(TIMEOUT, subscriber.subscribe(channel)).await??;
    Ok(subscriber.into_on_message())
}

/// Waits until a Sentinel says that `master` is replaced.
async fn await_switch(sentinel: &str, master: &str) {
    let prefix = format!("raftnode {} ", master.replace(':', " "));
    loop {
        if let Ok(mut announcements) = subscribe(sentinel, "+switch-master").await {
            while let Some(announcement) = announcements.next().await {
                if announcement
                    .get_payload_bytes()
                    .starts_with(prefix.as_bytes())
                {
                    return;
                }
            }
        }
        sleep(PACE).await;
    }
}

/// Pings a member until it fails to answer in time.
async fn await_silence(seat: &Seat, address: &str) -> Result<(), Leave> {
    let mut connection = Connection::open(address).await?;
    loop {
        timeout(seat.timeout(), connection.block::<()>("PING")).await??;
        sleep(PACE).await;
    }
}

pub(super) async fn wait(seat: &Seat, listens_to_all: bool) {
    seat.roam(async |sentinel| {
        let mut connection = Connection::open(&seat.members[sentinel].0).await?;
        let (host, port): (String, u16) = connection
            .run("SENTINEL get-master-addr-by-name raftnode")
            .await?;
        let master = format!("{host}:{port}");
        seat.move_to(seat.members.iter().position(|it| it.0 == master));
        let heard = (0..seat.members.len()).filter(|it| listens_to_all || *it == sentinel);
        let switches = heard.map(|it| Box::pin(await_switch(&seat.members[it].0, &master)));
        let needs_timeout = !listens_to_all && seat.members[sentinel].0 == master;
        tokio::select! {
            ended = work(seat, &master) => ended,
            ended = await_silence(seat, &master), if needs_timeout => ended,
            _ = select_all(switches) => Err("+switch-master".into()),
        }
    })
    .await;
}

async fn work(seat: &Seat, master: &str) -> Result<(), Leave> {
    let name = &seat.name;
    if seat.kind == Kind::RedisSubscriber {
        let mut messages = subscribe(master, name).await?;
        while let Some(message) = messages.next().await {
            seat.receive(message.get_payload()?);
        }
        return Ok(());
    }
    let mut connection = Connection::open(master).await?;
    if seat.kind == Kind::RedisWorker {
        loop {
            seat.receive(
                connection
                    .block(&format!("BLMOVE {name} {name}:done LEFT RIGHT 0"))
                    .await?,
            );
        }
    }
    match connection
        .block(&format!("XGROUP CREATE {name} workers 0 MKSTREAM"))
        .await
    {
        Err(Leave(error)) if error.contains("BUSYGROUP") => {}
        created => created?,
    }
    loop {
        let read = format!("XREADGROUP GROUP workers one BLOCK 0 NOACK STREAMS {name} >");
        for job in jobs(&connection.block(&read).await?) {
            seat.receive(job);
        }
    }
}

/// Returns the jobs in the items of a stream.
fn jobs(reply: &Value) -> Vec<u64> {
    let text = show(reply);
    let numbers = text
        .split("[job ")
        .skip(1)
        .flat_map(|it| it.split(']').next());
    numbers.map(|it| it.parse().expect("job")).collect()
}

/// Sends jobs or messages. It has a socket timeout, and never repeats one.
pub(super) async fn produce(seat: &Seat) {
    let (name, mut number) = (&seat.name, 0);
    seat.roam(async |member| {
        let mut connection = Connection::open(&seat.members[member].0).await?;
        loop {
            number += 1;
            let words = match seat.kind {
                Kind::RedisWorker => format!("RPUSH {name} {number}"),
                Kind::RedisConsumer => format!("XADD {name} * job {number}"),
                _ => format!("PUBLISH {name} {number}"),
            };
            timeout(seat.timeout(), connection.block::<()>(&words)).await??;
            seat.sent.borrow_mut().insert(number);
            sleep(PACE).await;
        }
    })
    .await;
}

/// Returns an error unless the cluster has each job of a client exactly once.
pub(super) async fn account(seat: &Seat, address: &str) -> Option<String> {
    let name = &seat.name;
    let stored = async || -> Result<Vec<u64>, Leave> {
        let mut connection = Connection::open(address).await?;
        if seat.kind == Kind::RedisConsumer {
            return Ok(jobs(
                &connection.block(&format!("XRANGE {name} - +")).await?,
            ));
        }
        // The worker has left, but its last move may still run.
        let mut both = ::redis::pipe();
        both.atomic()
            .lrange(name, 0, -1)
            .lrange(format!("{name}:done"), 0, -1);
        let lists: Vec<Vec<u64>> = both.query_async(&mut connection.requests).await?;
        Ok(lists.concat())
    };
    if !matches!(seat.kind, Kind::RedisWorker | Kind::RedisConsumer) {
        return None;
    }
    let stored = match stored().await {
        Ok(stored) => stored,
        Err(Leave(error)) => return Some(format!("the jobs of {name} cannot be read: {error}")),
    };
    let unique = BTreeSet::from_iter(stored.iter().copied());
    let known = seat
        .sent
        .borrow()
        .union(&seat.received.borrow())
        .copied()
        .collect::<BTreeSet<_>>();
    let (lost, twice) = (&known - &unique, stored.len() - unique.len());
    (!lost.is_empty() || twice > 0)
        .then(|| format!("{name} has lost the jobs {lost:?}, and has {twice} twice"))
}
