//! Members of different sizes run short of space. Only the right things go, and never in silence.

use std::time::Duration;

use common::{
    Client,
    protocol::{Configure, Recipient},
    types::{Change, HistoryInfo, SetNamespace},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::sleep;

use crate::harness::{
    cluster::{Cluster, wait_for},
    simulation::{machine, tell},
};

const MIB: u64 = 1 << 20;

const VALUE: usize = 64 << 10;

/// The history of `quiet`. It is less than half of what histories keep beside a full cache, so `noisy` shrinks instead.
const QUIET_BYTES: u64 = 6 * VALUE as u64;

/// Starts members with these limits of memory, in MiB. The namespace `cache` is one, and `quiet` has a small history.
async fn start(limits: [u64; 3]) -> (Cluster, Client) {
    let mut cluster = Cluster::prepare(3, &["--disk-reserve", "16MiB"]);
    for (member, limit) in cluster.members_mut().iter_mut().zip(limits) {
        member.set(&["--max-memory", &format!("{limit}MiB")]);
    }
    let cluster = cluster.started().await;
    cluster.settled().await;
    let client = cluster.client().await.with_timeout(Duration::from_secs(60));
    for name in ["cache", "noisy", "quiet"] {
        let is_cache = name == "cache";
        let create = Configure {
            recipient: Recipient::New,
            limits: SetNamespace {
                name: name.to_owned(),
                ..SetNamespace::default()
            },
            history_bytes: if is_cache {
                Change::Keep
            } else {
                Change::Set(1024 * MIB)
            },
            evict: Some(is_cache),
            ..Configure::default()
        };
        client.configure(&create).await.expect("namespace");
    }
    overwrite(&client, "quiet", QUIET_BYTES).await;
    (cluster, client)
}

/// Adds to the history of a namespace.
async fn overwrite(client: &Client, name: &str, bytes: u64) {
    for _ in 0..bytes / VALUE as u64 {
        client
            .namespace(name)
            .put("k", vec![0; VALUE])
            .await
            .expect("no history makes a write fail");
    }
}

async fn history(client: &Client, name: &str) -> HistoryInfo {
    let space = client.describe_settings(name, Default::default()).await;
    space.expect("namespace").history.expect("history")
}

async fn evicted(client: &Client) -> u64 {
    let space = client.describe_settings("cache", Default::default()).await;
    space.expect("namespace").cache.expect("cache").evicted
}

async fn assert_cut_is_reported(cluster: &Cluster) {
    wait_for("the status and the log name the history", async || {
        let notices = cluster.status(0).await?.notices;
        let logged = cluster.members()[0].events("a history has ended before its limits");
        notices
            .iter()
            .find(|it| it.contains("history of namespace noisy"))?;
        logged.into_iter().find(|it| it["namespace"] == "noisy")
    })
    .await;
}

pub(super) async fn nothing_is_dropped_in_silence(seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut limits = [0; 3].map(|_| rng.random_range(24..200));
    limits[rng.random_range(0..3)] = rng.random_range(16..24);
    tell(format_args!("the members have {limits:?} MiB"));
    let (mut cluster, client) = start(limits).await;
    let (quiet, noisy) = (
        history(&client, "quiet").await,
        history(&client, "noisy").await,
    );
    let mut cached = 0;
    for _ in 0..8 {
        let (bytes, fills_cache) = (rng.random_range(1..30) * MIB, rng.random());
        tell(format_args!("{bytes} bytes; for the cache: {fills_cache}"));
        if fills_cache {
            let before = evicted(&client).await;
            for _ in 0..bytes / VALUE as u64 {
                cached += 1;
                client
                    .namespace("cache")
                    .put(cached.to_string(), vec![0; VALUE])
                    .await
                    .expect("a cache has room");
            }

            // Beside a full cache, histories keep 5 % of the smallest member.
            if evicted(&client).await > before {
                let kept = history(&client, "noisy").await.bytes;
                assert!(
                    kept < 2 * MIB,
                    "a history of {kept} bytes costs cached keys"
                );
            }
        } else {
            overwrite(&client, "noisy", bytes).await;
        }
        let victim = rng.random_range(0..3);
        cluster.member(victim).kill();
        client
            .namespace("default")
            .put("order", "1")
            .await
            .expect("any two members have room");
        cluster.member(victim).start();
        cluster.settled().await;
        for index in 0..3 {
            wait_for("each member has memory left", async || {
                let details = cluster.details(index).await?;
                (details.memory_bytes <= details.max_memory_bytes / 10 * 7).then_some(())
            })
            .await;
        }
        let cache = client
            .describe_settings("cache", Default::default())
            .await
            .expect("cache");
        assert_eq!(
            cache.info.keys + cache.cache.expect("cache").evicted,
            cached
        );
        assert_eq!(history(&client, "quiet").await, quiet);
        if history(&client, "noisy").await.oldest > noisy.oldest {
            assert_cut_is_reported(&cluster).await;
        }
    }
    cluster.assert_replicas_equal("cache").await;
}

async fn a_disk_gets_only_what_ends_its_lasting_shortage() {
    let (cluster, client) = start([512; 3]).await;
    overwrite(&client, "noisy", 8 * MIB).await;
    let (quiet, noisy) = (
        history(&client, "quiet").await,
        history(&client, "noisy").await,
    );
    let follower = cluster.follower().await;
    let disk = machine(&cluster.members()[follower]);
    // The next snapshot takes 9 MiB, and a full disk needs 20 MiB more.
    for (free, seconds) in [(24, 2), (1000, 10), (6, 30), (1000, 10)] {
        disk.set_free_space(free * MIB);
        sleep(Duration::from_secs(seconds)).await;
        assert_eq!(history(&client, "noisy").await, noisy, "{free} MiB");
    }
    disk.set_free_space(24 * MIB);
    assert_cut_is_reported(&cluster).await;
    wait_for("the follower has room", async || {
        cluster
            .status(follower)
            .await?
            .read_only
            .is_none()
            .then_some(())
    })
    .await;
    sleep(Duration::from_secs(30)).await;
    assert!(history(&client, "noisy").await.bytes > MIB);
    assert_eq!(history(&client, "quiet").await, quiet);
}

simulated!(a_disk_gets_only_what_ends_its_lasting_shortage);

async fn a_delete_during_a_moment_without_space_keeps_the_history() {
    let (cluster, client) = start([512; 3]).await;
    let (space, quiet) = (client.namespace("quiet"), history(&client, "quiet").await);
    space
        .put("large", vec![0; MIB as usize])
        .await
        .expect("put");
    machine(&cluster.members()[cluster.follower().await]).set_free_space(12 * MIB);
    sleep(Duration::from_secs(3)).await;
    space.delete("large").await.expect("delete");
    assert_eq!(history(&client, "quiet").await.oldest, quiet.oldest);
}

simulated!(a_delete_during_a_moment_without_space_keeps_the_history);

async fn a_voter_that_cannot_hold_the_data_costs_no_history() {
    let (mut cluster, client) = start([512; 3]).await;
    for key in 0..20 * MIB / VALUE as u64 {
        client
            .namespace("default")
            .put(key.to_string(), vec![0; VALUE])
            .await
            .expect("put");
    }
    let (quiet, follower) = (history(&client, "quiet").await, cluster.follower().await);
    let member = cluster.member(follower);
    member.kill();
    member.unset("--max-memory");
    member.set(&["--max-memory", "16MiB"]);
    member.start();
    sleep(Duration::from_secs(30)).await;
    assert!(
        cluster
            .status(follower)
            .await
            .expect("status")
            .read_only
            .is_some()
    );
    assert_eq!(history(&client, "quiet").await, quiet);
}

simulated!(a_voter_that_cannot_hold_the_data_costs_no_history);
