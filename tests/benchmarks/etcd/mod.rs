//! The same etcd clients against three members of raftnode and of etcd.
//!
//! `BENCH_SUBJECTS` has `etcd`, or stores with [options](Raftnode::start).

mod failover;
mod latency;
mod lists;
mod slow_failover;
mod watches;

use super::{setup::Raftnode, throughput};
use crate::harness::{etcd::Etcd, grpc::Grpc};

const SUBJECTS: &str = "etcd memory rocksdb";

enum Subject {
    Etcd(Etcd),
    Raftnode(Box<Raftnode>),
}

impl Subject {
    async fn start(name: &str) -> Self {
        match name {
            "etcd" => Self::Etcd(Etcd::start(3).await),
            setup => Self::Raftnode(Box::new(Raftnode::start(&format!("{setup},etcd")).await)),
        }
    }

    fn client(&self, index: usize) -> Grpc {
        match self {
            Self::Etcd(etcd) => Grpc::new(&etcd.addresses[index]),
            Self::Raftnode(it) => it.cluster.grpc(index),
        }
    }

    async fn leader(&self) -> usize {
        match self {
            Self::Etcd(etcd) => etcd.leader().await,
            Self::Raftnode(it) => it.cluster.leader().await,
        }
    }

    fn processes(&self) -> Vec<u32> {
        match self {
            Self::Etcd(etcd) => etcd.processes(),
            Self::Raftnode(it) => it
                .cluster
                .members()
                .iter()
                .map(|it| it.process_id())
                .collect(),
        }
    }

    fn kill(&mut self, index: usize) {
        match self {
            Self::Etcd(etcd) => etcd.kill(index),
            Self::Raftnode(it) => it.cluster.member(index).send_kill(),
        }
    }

    async fn restart(&mut self, index: usize) {
        match self {
            Self::Etcd(etcd) => etcd.start_missing(),
            Self::Raftnode(it) => {
                it.cluster.member(index).exited().await;
                it.cluster.member(index).start();
                it.cluster.settled().await;
            }
        }
    }
}

#[tokio::test]
#[ignore = "a benchmark: run `make bench-etcd`"]
async fn puts_and_gets() {
    let names = super::list("BENCH_SUBJECTS", SUBJECTS).into_iter();
    let names = names.map(|name| if name == "etcd" { name } else { name + ",etcd" });
    throughput::take_turns(names, "put/64/64 put/256/16 get/64/64 get/256/16").await;
}
