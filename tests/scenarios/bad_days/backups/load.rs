//! Random writes and undos. Their outcomes do not matter, because only states are compared.

use std::{cell::RefCell, collections::BTreeSet, io, time::Duration};

use common::{
    Client,
    protocol::{Command, Configure, EvictionPolicy, Recipient},
    transport::connect,
    types::{Change, Put, Run, Step, UndoEffect},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::{sleep, timeout},
};

use crate::harness::{cluster::Cluster, resp::command};

/// A namespace with so many keys that their delete and its undo run in pieces.
pub(super) const BULK: &str = "bulk";
const BULK_KEYS: usize = 1200;

/// A namespace for large values. It has no history.
pub(super) const LARGE: &str = "large";

const SHOP: &str = "shop";

/// A namespace whose history is trimmed all the time.
const BRIEF: &str = "brief";

/// A cache that is always full.
const CACHE: &str = "cache";

/// A namespace that is deleted again and again.
const DOOMED: &str = "doomed";

/// `#` stands for one of two keys, and `%` for a number below 1000.
const COMMANDS: &[&str] = &[
    "RPUSH list# a% b%",
    "LPUSH list# c%",
    "LMOVE list# list0 LEFT RIGHT",
    "RENAME list# list1",
    "PEXPIRE list# %0",
    "SET list# overwritten PX %",
    "EVAL return(redis.call('rpush','list#',redis.call('time')[2])) 0",
    "SADD set# a% b%",
    "SPOP set#",
    "SUNIONSTORE set# set0 set1",
    "ZADD ranks# % a%",
    "HSET hash# a% value",
    "XADD stream# * number %",
    "XGROUP CREATE stream# workers 0 MKSTREAM",
    "XREADGROUP GROUP workers w# COUNT 2 STREAMS stream# >",
    "SETBIT bits# 9%0000 1",
    "BF.ADD bloom# a%",
    "SET text# %",
    "SET text% brief PX %0",
    "GET text#",
    "DEL list# set# stream#",
];

/// The prefixes that are deleted. Only the last one has plain values, too.
const PREFIXES: [&str; 6] = ["list", "list", "set", "stream", "b", ""];

/// Adds a batch of keys to [`BULK`].
pub(super) async fn fill(client: &Client, batch: usize) {
    let put = |number| Step::Put(Put::new(BULK, format!("{batch}/{number}"), "v"));
    let run = Run {
        steps: (0..BULK_KEYS).map(put).collect(),
        ..Run::default()
    };
    client.write(run).await.expect("bulk");
}

/// Sleeps for a random time of up to this many milliseconds.
pub(super) async fn pause(rng: &mut StdRng, millis: u64) {
    sleep(Duration::from_millis(rng.random_range(0..=millis))).await;
}

pub(super) struct Load {
    client: Client,
    addresses: Vec<String>,
    /// The effects of undos on lists.
    effects: RefCell<BTreeSet<&'static str>>,
}

impl Load {
    /// Creates the namespaces.
    pub(super) async fn prepare(cluster: &Cluster) -> Self {
        let client = cluster.client().await;
        let [mut brief, mut cache] = [BRIEF, CACHE].map(|name| {
            let mut settings = Configure {
                recipient: Recipient::New,
                ..Configure::default()
            };
            name.clone_into(&mut settings.limits.name);
            settings
        });
        brief.history_age = Change::Set(Duration::from_secs(5));
        cache.evict_policy = Some(EvictionPolicy::AllKeys);
        cache.limits.max_keys = Change::Set(12);
        for settings in [brief, cache] {
            let create = Command::Configure(Box::new(settings));
            client.apply(&create).await.expect("namespace");
        }
        fill(&client, 0).await;
        cluster.turn_off_history(LARGE).await;
        Self {
            client: client.with_timeout(Duration::from_secs(3)),
            addresses: Vec::from_iter(cluster.members().iter().map(|it| it.client().to_owned())),
            effects: RefCell::default(),
        }
    }

    /// Never returns.
    pub(super) async fn run(&self, mut rng: StdRng) {
        let mut fork = || StdRng::from_rng(&mut rng);
        tokio::join!(
            self.write(fork()),
            self.delete_and_undo(fork()),
            self.delete_and_undo_in_pieces(fork()),
            self.abandon(fork()),
        );
    }

    /// Returns whether one undo has brought a list back, and one has merged a list.
    pub(super) fn has_restored_lists(&self) -> bool {
        let wanted = [UndoEffect::Recreate, UndoEffect::Merge];
        let effects = self.effects.borrow();
        wanted.iter().all(|it| effects.contains(it.as_str()))
    }

    pub(super) fn forget_undos(&self) {
        self.effects.borrow_mut().clear();
    }

    /// Sends pipelines of Redis commands.
    async fn write(&self, mut rng: StdRng) {
        loop {
            pause(&mut rng, 400).await;
            let namespaces = [SHOP, SHOP, BRIEF, CACHE, DOOMED];
            let namespace = namespaces.choose(&mut rng).expect("namespace");
            let mut commands = vec![format!("SELECT {namespace}")];
            for _ in 0..rng.random_range(1..12) {
                let words = COMMANDS.choose(&mut rng).expect("command");
                let words = words.replace('#', &rng.random_range(0..2_u32).to_string());
                commands.push(words.replace('%', &rng.random_range(1..1000_u32).to_string()));
            }
            let address = self.addresses.choose(&mut rng).expect("member");
            let sending = timeout(Duration::from_secs(1), send(address, &commands));
            if let Ok(Ok(replies)) = sending.await {
                let typos = ["unknown command", "syntax error", "wrong number"];
                let has_typo = typos.iter().any(|it| replies.contains(it));
                assert!(!has_typo, "{commands:?}: {replies}");
            }
        }
    }

    /// Deletes prefixes, and undoes that in each way. The delete may be older than the last backup.
    async fn delete_and_undo(&self, mut rng: StdRng) {
        let mut deletes = Vec::new();
        loop {
            pause(&mut rng, 600).await;
            if deletes.len() < 6 {
                let name = [SHOP, SHOP, BRIEF].choose(&mut rng).expect("namespace");
                let space = self.client.namespace(*name);
                let prefix = *PREFIXES.choose(&mut rng).expect("prefix");
                if let Ok(deleted) = space.delete_prefix(prefix).await {
                    deletes.push((space.undo_prefix(prefix), deleted.revision));
                }
                continue;
            }
            let (undo, revision) = deletes.swap_remove(rng.random_range(0..deletes.len()));
            let undo = match rng.random_range(0..6) {
                0 => undo,
                1 => undo.to(revision - 1),
                2 => undo.revision(revision).keep_newer(),
                _ => undo.revision(revision).merge(),
            };
            if let Ok(reply) = undo.await {
                let lists = reply.keys.iter().filter(|it| it.0.starts_with(b"list"));
                let mut effects = self.effects.borrow_mut();
                effects.extend(lists.map(|it| it.1.as_str()));
            }
        }
    }

    async fn delete_and_undo_in_pieces(&self, mut rng: StdRng) {
        let space = self.client.namespace(BULK);
        loop {
            pause(&mut rng, 40_000).await;
            let _ = space.delete_prefix("").await;
            pause(&mut rng, 10_000).await;
            let _ = space.undo_prefix("").await;
        }
    }

    /// Leaves leases and namespaces to the upkeep of the leader.
    async fn abandon(&self, mut rng: StdRng) {
        loop {
            if let Ok(lease) = self.client.grant_lease(Duration::from_secs(5)).await {
                for name in [SHOP, DOOMED] {
                    let space = self.client.namespace(name);
                    let _ = space.put("leased", "").lease(lease.id).await;
                }
            }
            pause(&mut rng, 10_000).await;
            let _ = self.client.delete_namespace(DOOMED).await;
        }
    }
}

/// Sends Redis commands over a new connection, and returns all replies.
async fn send(address: &str, commands: &[String]) -> io::Result<String> {
    let mut socket = connect(address, None).await?;
    let commands = commands.iter().map(String::as_str).chain(["QUIT"]);
    let packed = commands.flat_map(|words| command(words).get_packed_command());
    socket.write_all(&Vec::from_iter(packed)).await?;
    socket.flush().await?;
    let mut replies = Vec::new();
    socket.read_to_end(&mut replies).await?;
    Ok(String::from_utf8_lossy(&replies).into_owned())
}
