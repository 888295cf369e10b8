//! raftctl with pipes: exact stdout, stderr and exit codes.

mod animation;
mod browser;
mod cluster;
mod collections;
mod contexts;
mod copy;
mod docs;
mod edit;
pub(crate) mod exec;
mod exits;
mod export;
mod health;
mod help;
mod hints;
mod history;
mod import;
mod keys;
mod long_running;
mod marks;
mod members;
mod outages;
mod partial;
mod pictures;
mod printed;
mod redis;
mod refusals;
mod register;
mod scripting;
mod settings;
mod supervision;
mod terminal;
mod tui;
mod undo;
mod undo_scope;
mod value_types;
mod views;

use common::types::{Consistency, PutReply};

use crate::harness::cluster::{Cluster, Direct, Raftctl};

/// Starts a single member. Returns it with raftctl and a direct connection.
async fn single() -> (Cluster, Raftctl, Direct) {
    let cluster = Cluster::single(&[]).await;
    let raftctl = cluster.raftctl(0);
    let direct = cluster.direct(0).await;
    (cluster, raftctl, direct)
}

/// Returns the revision of a key.
async fn revision(direct: &Direct, key: &str) -> u64 {
    let found = direct
        .get("default", key.to_owned(), Consistency::Linearizable)
        .await;
    found.expect("get").entry.expect("key").revision
}

async fn put(direct: &Direct, key: &'static str, value: &'static str) -> PutReply {
    direct.put("default", key, value).await.expect("put")
}
