//! The settings that outlast a start: those of a member, and those of the cluster.

use std::{net::TcpStream, process::Stdio};

use common::types::{ClusterSettings, Consistency, GetClusterSettings, ProblemCode};

use super::printed::{Running, paste, shell};
use crate::harness::{
    cluster::{Cluster, client_of, finish, free_port, wait_for},
    resp::{Client, command},
};

const MIB: usize = 1 << 20;

#[tokio::test]
async fn a_flag_stays_until_it_is_forgotten_and_a_variable_until_it_is_removed() {
    let [flagged, declared] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
    let cluster = Cluster::prepare(1, &[]);
    let open_ports = async |flags: &[&str], variable: Option<(&str, &str)>| {
        let mut command = cluster.members()[0].command();
        let started = command
            .args(flags)
            .env_remove("RAFTNODED_ELECTION_TIMEOUT")
            .envs(variable)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let _running = super::Killed(started.expect("raftnoded starts"));
        let client = client_of(cluster.address(0));
        wait_for("the member serves", async || {
            client.namespace("default").put("k", "v").await.ok()
        })
        .await;
        [&flagged, &declared].map(|address| TcpStream::connect(address).is_ok())
    };

    let port = Some(("RAFTNODED_HEALTH_LISTEN", declared.as_str()));
    let other = Some(("RAFTNODED_MAX_IN_FLIGHT", "100"));
    for (flags, variable, expected) in [
        (&["--redis-listen", &flagged][..], port, [true, true]),
        (&["--slow-request", "2s"][..], None, [true, true]),
        (&[][..], other, [true, false]),
        (&["--forget", "redis-listen"][..], other, [false, false]),
    ] {
        let open = open_ports(flags, variable).await;
        assert_eq!(open, expected, "{flags:?} {variable:?}");
    }
}

/// Returns the reply to a SET of a value with `bytes`.
fn set(redis: &mut Client, bytes: usize) -> String {
    let mut set = command("set large");
    set.arg(vec![b'x'; bytes]);
    redis.pipeline(&[set]).remove(0)
}

#[tokio::test]
async fn a_new_member_and_a_restore_have_the_settings_of_the_cluster() {
    let flags = [
        "--redis-databases",
        "default,sessions",
        "--max-value-bytes",
        "2MiB",
    ];
    let mut cluster = Cluster::single(&flags).await;
    let client = cluster.client().await;
    client
        .namespace("sessions")
        .put("anna", "here")
        .await
        .expect("put");
    let stored = wait_for("the flags are stored", async || {
        let stored = client.read(GetClusterSettings, Consistency::Linearizable);
        stored
            .await
            .ok()
            .filter(|it| *it != ClusterSettings::default())
    })
    .await;

    // The first commands arrive while the member joins.
    let peer = cluster.members()[0].peer().to_owned();
    let new = cluster.add(&["--join", &peer]);
    cluster.member(new).start();
    wait_for("the port is open", async || {
        TcpStream::connect(cluster.address(new)).ok()
    })
    .await;
    let mut redis = Client::connect(cluster.address(new));
    let replies = redis.pipeline(&[command("select 1"), command("get anna")]);
    assert!(replies[1].contains("here"), "{replies:?}");
    assert_eq!(set(&mut redis, 2 * MIB), "OK");

    let backup = cluster.save_backup().await;
    let mut restored = Cluster::single(&[]).await;
    restored.restore(&backup).await;
    let client = restored.client().await;
    let found = client.read(GetClusterSettings, Consistency::Linearizable);
    assert_eq!(found.await, Ok(stored));
}

#[tokio::test]
async fn the_flag_of_a_join_or_a_restart_hides_no_data() {
    let mut cluster = Cluster::single(&[]).await;
    let client = cluster.client().await;
    let default = client.namespace("default");
    default.put("anna", "here").await.expect("put");

    let peer = cluster.members()[0].peer().to_owned();
    let new = cluster.add(&["--join", &peer, "--redis-databases", "other"]);
    cluster.member(new).start();
    for _ in ["join", "restart"] {
        cluster
            .await_problem(new, ProblemCode::SettingIgnored, true)
            .await;
        for member in [new, 0] {
            let mut redis = Client::connect(cluster.address(member));
            let replies = redis.pipeline(&[command("get anna")]);
            assert!(replies[0].contains("here"), "{replies:?}");
        }

        cluster.member(new).kill();
        cluster.member(new).start();
    }
}

#[tokio::test]
async fn the_settings_of_init_count_and_a_damaged_file_drops_none() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let (home, client) = (directory.path(), format!("127.0.0.1:{}", free_port()));
    let addresses = format!("--listen {client} --peer-listen 127.0.0.1:{}", free_port());
    paste(
        home,
        &format!("raftnoded init --data-dir d {addresses} --max-value-bytes 9"),
    );

    let running = Running::start(home, "raftnoded --data-dir d");
    let client = client_of(&client);
    wait_for("the flag is stored", async || {
        let stored = client.read(GetClusterSettings, Consistency::Linearizable);
        stored
            .await
            .ok()
            .filter(|stored| stored.max_value_bytes == Some(9))
    })
    .await;
    drop(running);

    std::fs::write(home.join("d/settings.toml"), "treads = 2").expect("file");
    let check = "raftnoded config check --data-dir d --threads 1";
    let refused = finish(&mut shell(home, check), None);
    assert!(
        refused.code == 2 && refused.stderr.contains("--forget all"),
        "{refused:?}"
    );
    paste(home, &format!("{check} --forget all"));
}

#[tokio::test]
async fn a_new_limit_reaches_the_open_connections_of_all_members() {
    // With little memory, a request of 4 MiB exceeds the first limit of a connection.
    let cluster = Cluster::start(&["--max-memory", "256MiB"]).await;
    let (client, follower) = (cluster.client().await, cluster.follower().await);
    let mut redis = Client::connect(cluster.address(follower));
    assert_eq!(set(&mut redis, 1), "OK");
    client
        .namespace("default")
        .put("k", "v")
        .await
        .expect("put");

    let change = async |value: &str| {
        let arguments = ["settings", "set", "--max-value-bytes", value];
        let run = cluster.raftctl(follower).run(&arguments);
        assert_eq!(run.code, 0, "{run:?}");
        cluster.synced(follower).await;
    };

    change("4MiB").await;
    wait_for("the follower forwards more", async || {
        (set(&mut redis, 4 * MIB) == "OK").then_some(())
    })
    .await;
    wait_for("the client sends more", async || {
        let default = client.namespace("default");
        default.put("k", vec![b'x'; 4 * MIB]).await.ok()
    })
    .await;

    change("default").await;
    let mut redis = Client::connect(cluster.address(follower));
    assert!(set(&mut redis, MIB + 1).contains("--max-value-bytes"));
}
