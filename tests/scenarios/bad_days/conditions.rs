//! What can be wrong on a day.

use std::time::Duration;

use common::{
    Error,
    types::{Change, Consistency, DescribeNamespace, Put, SetNamespace},
};
use rand::RngExt;
use tokio::time::sleep;

use super::{
    dates,
    world::{MAX_VALUE, World},
};
use crate::harness::{cluster::wait_for, simulation::machine};

/// The namespace that takes the memory.
const BALLAST: &str = "ballast";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    MemoryFull,
    DiskFull,
    QuotaOnKeys,
    QuotaOnBytes,
    QuotaOnValues,
    /// The token may only use the keys that start with `a:`.
    RestrictedToken,
    /// The wall clock of one member is days ahead or behind.
    WrongClock,
    /// All members have lost power. The other conditions also have values at their limit.
    AfterRestart,
    /// The cluster was restored twice from one backup.
    AfterRestore,
}

impl Condition {
    pub(super) const ALL: [Self; 9] = [
        Self::MemoryFull,
        Self::DiskFull,
        Self::QuotaOnKeys,
        Self::QuotaOnBytes,
        Self::QuotaOnValues,
        Self::RestrictedToken,
        Self::WrongClock,
        Self::AfterRestart,
        Self::AfterRestore,
    ];

    pub(super) async fn begin(self, world: &mut World) {
        match self {
            Self::MemoryFull => self.renew(world).await,
            Self::DiskFull => {
                set_free_space(world, 200 << 20);
                wait_for("the disk is full", async || {
                    add_ballast(world, 0).await.err()
                })
                .await;
            }
            Self::QuotaOnKeys | Self::QuotaOnBytes | Self::QuotaOnValues => {
                for name in world.namespaces() {
                    self.set_quota(world, name).await;
                }
            }
            Self::RestrictedToken => {
                world
                    .grant(&["script", "write:shop/a:", "write:etcd/a:"])
                    .await
            }
            Self::WrongClock => {
                dates::set_one_clock(world).await;
            }
            Self::AfterRestore => {
                super::restore::revisions_grow_and_watches_start_over(world).await;
            }
            Self::AfterRestart => {
                world.cluster.kill_all();
                world.cluster.start_all();
                world.cluster.settled().await;
            }
        }
    }

    async fn set_quota(self, world: &mut World, name: &str) {
        let mut set = SetNamespace {
            name: name.to_owned(),
            ..SetNamespace::default()
        };
        let name = name.to_owned();
        let usage = world
            .admin
            .read(DescribeNamespace { name }, Consistency::Linearizable);
        let usage = usage.await.expect("usage");
        // An operator may also lower a quota below the usage.
        let divisor = world.rng.random_range(1..=2);
        match self {
            Self::QuotaOnKeys => set.max_keys = Change::Set(usage.keys / divisor),
            Self::QuotaOnBytes => set.max_bytes = Change::Set(usage.bytes / divisor),
            _ => set.max_value_bytes = Change::Set(100),
        }
        world.admin.write(set).await.expect("quota");
    }

    /// Takes the memory that earlier operations have freed.
    pub(super) async fn renew(self, world: &World) {
        while self == Self::MemoryFull && add_ballast(world, MAX_VALUE).await.is_ok() {}
    }

    pub(super) async fn end(self, world: &mut World) {
        world.grant(&["admin"]).await;
        world.delete_namespace(BALLAST).await;
        set_free_space(world, 50 << 30);
        wait_for("writes resume", async || add_ballast(world, 0).await.ok()).await;
        // The leader may act on one more report from before.
        sleep(Duration::from_secs(2)).await;
    }
}

fn set_free_space(world: &World, bytes: u64) {
    for member in world.cluster.members() {
        machine(member).set_free_space(bytes);
    }
}

/// Stores another value. Fails if the cluster is full.
async fn add_ballast(world: &World, bytes: usize) -> Result<(), ()> {
    let key = rand::random::<u64>().to_string();
    match world
        .admin
        .write(Put::new(BALLAST, key, vec![0; bytes]))
        .await
    {
        Ok(_) => Ok(()),
        Err(Error::ReadOnly { .. }) => Err(()),
        Err(error) => panic!("{error}"),
    }
}
