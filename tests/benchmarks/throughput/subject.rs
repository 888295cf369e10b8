//! The servers that are compared.

use tempfile::TempDir;

use super::{Load, Turn, floor::Floor, generators, grpc};
use crate::{
    benchmarks::{
        await_idle, own_processor_time, processor_time, resident_mib,
        setup::{Protocol, Raftnode, is_etcd, start_etcd},
        written_bytes,
    },
    harness::{etcd::Etcd, grpc::Grpc, redis_server::Redis},
};

/// A cluster or a single server, with all keys.
pub(super) struct Subject {
    pub(super) name: String,
    server: Server,
}

enum Server {
    Etcd(Etcd),
    Floor(Floor),
    Redis { redis: Redis, _directory: TempDir },
    Raftnode(Box<Raftnode>),
}

impl Subject {
    /// Starts `etcd`, `floor`, `redis`, or a [`Raftnode`].
    pub(super) async fn start(name: &str, load: Load) -> Self {
        let mut name = name.to_owned();
        let server = match name.as_str() {
            setup if is_etcd(setup) => {
                let etcd = start_etcd(setup).await;
                name += &format!(" {}", Etcd::version().expect("etcd is installed"));
                Server::Etcd(etcd)
            }
            "floor" => Server::Floor(Floor::start().await),
            "redis" => {
                let directory = tempfile::tempdir().expect("temporary directory");
                let durable = ["--appendonly", "yes", "--appendfsync", "always"];
                let started = Redis::start(directory.path(), &durable).await;
                Server::Redis {
                    redis: started.expect("redis-server is installed").0,
                    _directory: directory,
                }
            }
            setup => Server::Raftnode(Box::new(Raftnode::start(setup).await)),
        };
        let subject = Self { name, server };
        subject.fill(load).await;
        await_idle(&subject.processes()).await;
        subject
    }

    /// Writes all keys.
    async fn fill(&self, load: Load) {
        let (leader, address) = self.addresses().await;
        match &self.server {
            Server::Etcd(etcd) => grpc::fill(&etcd.grpc(leader), load).await,
            Server::Floor(_) | Server::Redis { .. } => generators::fill_redis(&address, load),
            Server::Raftnode(it) => match it.options.protocol {
                Protocol::Redis => generators::fill_redis(&address, load),
                Protocol::Etcd => grpc::fill(&Grpc::new(&address), load).await,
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
            Server::Floor(floor) => (0, floor.address.clone()),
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
            Server::Floor(floor) => floor.processes(),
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
        let written = || self.processes().into_iter().map(written_bytes).sum::<u64>();
        let (before, own, written_before) = (times(), own_processor_time(), written());

        let sent = match &self.server {
            Server::Etcd(etcd) => grpc::run(&etcd.grpc(leader), load).await,
            Server::Floor(_) | Server::Redis { .. } => generators::redis_benchmark(&address, load),
            Server::Raftnode(it) => match it.options.protocol {
                Protocol::Native => generators::raftctl(&it.raftctl(&address), load),
                Protocol::Redis => generators::redis_benchmark(&address, load),
                Protocol::Http => generators::wrk(&address, load),
                Protocol::Etcd => grpc::run(&Grpc::new(&address), load).await,
            },
        };
        await_idle(&self.processes()).await;
        let spent = times().into_iter().zip(before);
        let spent: Vec<_> = spent.map(|(after, before)| after - before).collect();
        Turn {
            sent,
            leader: spent[leader],
            servers: spent.iter().sum(),
            generator: own_processor_time() - own,
            written_bytes: (written() - written_before) / spent.len() as u64,
        }
    }
}
