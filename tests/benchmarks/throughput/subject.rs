//! The servers that are compared.

use std::{path::PathBuf, time::Duration};

use tempfile::TempDir;

use super::{Load, Turn, generators, grpc};
use crate::{
    benchmarks::{own_processor_time, processor_time, resident_mib},
    harness::{
        cluster::{Cluster, Raftctl},
        etcd::Etcd,
        faults::links::{Delay, Links},
        redis_server::Redis,
    },
};

/// A cluster or a single server, with all keys.
pub(super) struct Subject {
    pub(super) name: String,
    server: Server,
}

enum Server {
    Etcd(Etcd),
    Redis { redis: Redis, _directory: TempDir },
    Raftnode(Box<Raftnode>),
}

struct Raftnode {
    cluster: Cluster,
    options: Options,
    _links: Option<Links>,
}

#[derive(Clone, Copy, Default)]
enum Protocol {
    #[default]
    Native,
    Redis,
    Http,
}

#[derive(Default)]
struct Options {
    protocol: Protocol,
    members: Option<usize>,
    round_trip: Option<Duration>,
    programs: Option<PathBuf>,
    is_closed: bool,
    has_no_history: bool,
    uses_follower: bool,
}

impl Options {
    fn parse<'a>(words: impl Iterator<Item = &'a str>) -> Self {
        let mut options = Self::default();
        for word in words {
            match word.split_once('=').unwrap_or((word, "")) {
                ("resp", "") => options.protocol = Protocol::Redis,
                ("http", "") => options.protocol = Protocol::Http,
                ("closed", "") => options.is_closed = true,
                ("no-history", "") => options.has_no_history = true,
                ("follower", "") => options.uses_follower = true,
                ("members", count) => options.members = Some(count.parse().expect("number")),
                ("round-trip", time) => {
                    options.round_trip = Some(humantime::parse_duration(time).expect("duration"));
                }
                ("programs", directory) => options.programs = Some(directory.into()),
                _ => panic!("{word} is no option of a subject"),
            }
        }
        options
    }
}

impl Subject {
    /// Starts `etcd`, `redis`, or raftnode with the store `memory` or `rocksdb`.
    ///
    /// Options follow a store, each after a comma:
    ///
    /// ```text
    /// resp, http        the protocol of the clients
    /// closed            TLS and tokens, for the native protocol
    /// no-history        the namespace keeps no history
    /// follower          the clients connect to a follower, and stay there
    /// members=5         the number of members (3)
    /// round-trip=10ms   a delay between the members
    /// programs=DIR      another build of raftnoded and raftctl
    /// ```
    pub(super) async fn start(name: &str, load: Load) -> Self {
        let mut words = name.split(',');
        let mut name = name.to_owned();
        let server = match words.next().unwrap_or_default() {
            "etcd" => {
                name += &format!(" {}", Etcd::version().expect("etcd is installed"));
                Server::Etcd(Etcd::start(3).await)
            }
            "redis" => {
                let directory = tempfile::tempdir().expect("temporary directory");
                let durable = ["--appendonly", "yes", "--appendfsync", "always"];
                let started = Redis::start(directory.path(), &durable).await;
                Server::Redis {
                    redis: started.expect("redis-server is installed").0,
                    _directory: directory,
                }
            }
            store => {
                let raftnode = Raftnode::start(store, Options::parse(words)).await;
                Server::Raftnode(Box::new(raftnode))
            }
        };
        let subject = Self { name, server };
        subject.fill(load).await;
        subject
    }

    /// Writes all keys.
    async fn fill(&self, load: Load) {
        let address = self.addresses().await.1;
        match &self.server {
            Server::Etcd(_) => grpc::fill(&address, load).await,
            Server::Redis { .. } => generators::fill_redis(&address, load),
            Server::Raftnode(it) => match it.options.protocol {
                Protocol::Redis => generators::fill_redis(&address, load),
                Protocol::Native | Protocol::Http => generators::fill(&it.raftctl(&address), load),
            },
        }
    }

    /// Returns the index of the leader, and the address for the clients.
    async fn addresses(&self) -> (usize, String) {
        match &self.server {
            Server::Etcd(etcd) => {
                let leader = etcd.leader().await;
                (leader, etcd.addresses[leader].clone())
            }
            Server::Redis { redis, .. } => (0, format!("127.0.0.1:{}", redis.port)),
            Server::Raftnode(it) => {
                let leader = it.cluster.leader().await;
                let target = leader + usize::from(it.options.uses_follower);
                let target = target % it.cluster.members().len();
                (leader, it.cluster.address(target).to_owned())
            }
        }
    }

    fn processes(&self) -> Vec<u32> {
        match &self.server {
            Server::Etcd(etcd) => etcd.processes(),
            Server::Redis { redis, .. } => vec![redis.process_id()],
            Server::Raftnode(it) => {
                let members = it.cluster.members().iter();
                members.map(|member| member.process_id()).collect()
            }
        }
    }

    /// Returns the resident memory of the largest process.
    pub(super) fn resident_mib(&self) -> f64 {
        let sizes = self.processes().into_iter().map(resident_mib);
        sizes.fold(0.0, f64::max)
    }

    /// Takes a turn.
    pub(super) async fn run(&self, load: Load) -> Turn {
        let (leader, address) = self.addresses().await;
        let times = || Vec::from_iter(self.processes().into_iter().map(processor_time));
        let (before, own) = (times(), own_processor_time());
        let sent = match &self.server {
            Server::Etcd(_) => grpc::run(&address, load).await,
            Server::Redis { .. } => generators::redis_benchmark(&address, load),
            Server::Raftnode(it) => match it.options.protocol {
                Protocol::Native => generators::raftctl(&it.raftctl(&address), load),
                Protocol::Redis => generators::redis_benchmark(&address, load),
                Protocol::Http => generators::wrk(&address, load),
            },
        };
        let spent = times().into_iter().zip(before);
        let spent: Vec<_> = spent.map(|(after, before)| after - before).collect();
        Turn {
            sent,
            leader: spent[leader],
            servers: spent.iter().sum(),
            generator: own_processor_time() - own,
        }
    }
}

impl Raftnode {
    async fn start(store: &str, options: Options) -> Self {
        let (count, settings) = (options.members.unwrap_or(3), ["--store", store]);
        let (mut cluster, links) = match options.round_trip {
            Some(time) => {
                let (cluster, links) = Cluster::prepare_behind_links(count, &settings, 0);
                links.delay(Delay::new(time / 2, Duration::ZERO));
                (cluster, Some(links))
            }
            None => (Cluster::prepare(count, &settings), None),
        };
        if options.is_closed {
            cluster.close();
        }
        if let Some(directory) = &options.programs {
            for member in cluster.members_mut() {
                member.set_program(directory.join("raftnoded"));
            }
        }
        let cluster = cluster.started().await;
        if options.has_no_history {
            cluster.turn_off_history(generators::NAMESPACE).await;
        }
        Self {
            cluster,
            options,
            _links: links,
        }
    }

    fn raftctl(&self, address: &str) -> Raftctl {
        let mut members = self.cluster.members().iter();
        let index = members.position(|member| member.client() == address);
        let raftctl = self.cluster.raftctl(index.expect("address of a member"));
        match &self.options.programs {
            Some(directory) => raftctl.with_program(directory.join("raftctl")),
            None => raftctl,
        }
    }
}
