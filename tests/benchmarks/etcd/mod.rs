//! The same etcd clients against three members of raftnode and of etcd.
//!
//! `BENCH_SUBJECTS` has `etcd` or stores, with [options](Raftnode::start).

mod failover;
mod latency;
mod lists;
mod puts_and_gets;
mod shell;
mod slow_failover;
mod watches;

use super::setup::{Raftnode, is_etcd, start_etcd};
use crate::harness::{etcd::Etcd, grpc::Grpc};

const SUBJECTS: &str = "etcd memory rocksdb";

enum Subject {
    Etcd(Etcd),
    Raftnode(Box<Raftnode>),
}

impl Subject {
    async fn start(name: &str) -> Self {
        match is_etcd(name) {
            true => Self::Etcd(start_etcd(name).await),
            false => Self::Raftnode(Box::new(Raftnode::start(&format!("{name},etcd")).await)),
        }
    }

    fn client(&self, index: usize) -> Grpc {
        match self {
            Self::Etcd(etcd) => etcd.grpc(index),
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
