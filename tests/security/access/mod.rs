//! Users, roles and rights in a closed cluster.
//!
//! The first test goes through all operations, grants, places and protocols. Requests go to a follower,
//! so that the leader decides about requests that another member forwarded.

mod history;
mod operations;
mod reads;
mod redis;

use std::{
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use common::{
    Client, ClientConfig, Error,
    token::{Token, TokenId},
    transport::Credentials,
    types::{
        ChangeAccess, Consistency, DescribeLease, GrantLease, Grantee, KeepAliveLease, Put,
        RevokeLease, Tag,
    },
};
use operations::{Connections, EVERYWHERE, GRANTS, PLACES, control, data};

use super::closed::wait_for_level;
use crate::harness::cluster::{Cluster, Direct, Raftctl, Run, finish, wait_for};

async fn start() -> Cluster {
    start_with(&[]).await
}

async fn start_with(settings: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(3, settings);
    cluster.close();
    cluster.start_all();
    cluster.leader().await;
    wait_for_level(&cluster).await;
    cluster
}

/// Runs raftctl with all rights.
fn admin(cluster: &Cluster, arguments: &[&str]) -> Run {
    let data = cluster.members()[0].data().display().to_string();
    let mut command = Raftctl::new("").command();
    let command = command.arg(format!("--local={data}")).args(arguments);
    finish(command.stdin(Stdio::null()), None)
}

/// Creates a user, and returns its token.
fn user(cluster: &Cluster, name: &str, grants: &[&str]) -> Token {
    let run = admin(cluster, &[&["user", "add", name], grants].concat());
    assert_eq!(run.code, 0, "{}", run.stderr);
    run.text().trim().parse().expect("token")
}

fn done(run: Run) {
    assert_eq!(run.code, 0, "{}", run.stderr);
}

fn client(cluster: &Cluster, token: &Token) -> Client {
    let members = cluster.members().iter().map(|member| member.client());
    let mut config = ClientConfig::new(members);
    config.credentials = Some(Credentials::new(token.clone()));
    Client::new(config)
}

#[tokio::test]
async fn each_protocol_allows_exactly_what_the_grants_say() {
    // Thousands of writes follow each other, and no right depends on their syncs.
    let cluster = start_with(&["--fsync", "never"]).await;
    done(admin(&cluster, &["role", "set", "reader", "read:own"]));
    for namespace in ["own", "other"] {
        done(admin(&cluster, &["put", namespace, "k-1", "1"]));
    }
    let follower = cluster.follower().await;
    let address = cluster.address(follower).to_owned();
    let mut wrong = Vec::new();
    for (number, grant) in GRANTS.into_iter().enumerate() {
        let token = user(&cluster, &format!("user{number}"), &[grant]);
        let mut connections = Connections::open(&address, &token).await;
        for place in &PLACES {
            for row in data() {
                let expected = row.need.is_met_by(grant, place);
                for (protocol, allowed) in connections.send(&row, place).await {
                    if allowed != expected {
                        let name = row.name;
                        wrong.push(format!(
                            "{grant}: {name} {place:?} over {protocol}: {allowed}"
                        ));
                    }
                }
            }
        }
        for (name, need, send) in control() {
            let expected = need.is_met_by(grant, &EVERYWHERE);
            let allowed = !matches!(send(&connections).await, Err(Error::Forbidden { .. }));
            if allowed != expected {
                wrong.push(format!("{grant}: {name}: {allowed}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test]
async fn a_refusal_names_the_command_that_gives_the_right() {
    let cluster = start().await;
    let token = user(&cluster, "ada", &["read:shop"]);
    done(admin(&cluster, &["put", "shop", "apple", "3"]));
    let address = cluster.address(cluster.follower().await).to_owned();
    let ada = |arguments: &[&str]| {
        Raftctl::new(&address)
            .with_token(Some(&token))
            .run(arguments)
    };
    ada(&["get", "shop", "apple"]).prints("3");
    let refused = ada(&["put", "shop", "apple", "4"]);
    assert_eq!(refused.code, 8, "{}", refused.stderr);
    let command = refused.stderr.split('`').nth(1).expect("a command");
    let words: Vec<&str> = command.split(' ').collect();
    assert_eq!(words[0], "raftctl");
    done(admin(&cluster, &words[1..]));
    done(ada(&["put", "shop", "apple", "4"]));
    let me = ada(&["whoami", "-o", "plain"]).text();
    assert!(me.starts_with("ada\t"), "{me}");
    assert!(me.contains("\tread:shop write:shop/apple\t"), "{me}");

    // Nobody needs the token of an admin to get back in.
    for name in ["ada", "tests"] {
        done(admin(&cluster, &["user", "rm", name, "--yes"]));
    }
    assert_eq!(ada(&["get", "shop", "apple"]).code, 8);
    admin(&cluster, &["user", "ls", "-o", "plain"]).prints("");
    user(&cluster, "ada", &["admin"]);
}

#[tokio::test]
async fn open_connections_notice_changed_rights_at_once() {
    let cluster = start().await;
    let token = user(&cluster, "ada", &["write:own"]);
    let address = cluster.address(cluster.follower().await).to_owned();
    let mut connections = Connections::open(&address, &token).await;
    let row = || data().find(|row| row.name == "put").expect("row");
    let place = &PLACES[0];
    let all = |allowed| [("rpc", allowed), ("http", allowed), ("redis", allowed)];
    assert_eq!(connections.send(&row(), place).await, all(true));
    done(admin(&cluster, &["user", "set", "ada", "read:own"]));
    assert_eq!(connections.send(&row(), place).await, all(false));
    done(admin(
        &cluster,
        &["user", "set", "ada", "write:own", "--add"],
    ));
    assert_eq!(connections.send(&row(), place).await, all(true));

    // In a pipeline, only the forbidden commands fail. A transaction fails as a whole.
    let replies = connections
        .redis(&[
            "SELECT own",
            "SET a 1",
            "SELECT other",
            "SET a 1",
            "SELECT own",
            "GET a",
            "MULTI",
            "SET a 2",
            "SELECT other",
            "SET a 2",
            "EXEC",
            "SELECT own",
            "GET a",
        ])
        .await;
    assert!(replies.contains("+OK\r\n-NOPERM "), "{replies}");
    assert!(
        replies.contains("+OK\r\n$1\r\n1\r\n+OK\r\n+QUEUED\r\n"),
        "{replies}"
    );
    assert!(replies.ends_with("\r\n+OK\r\n$1\r\n1\r\n"), "{replies}");
    assert_eq!(replies.matches("-NOPERM").count(), 2, "{replies}");

    let id = TokenId::from(&token.hash()).to_string();
    done(admin(&cluster, &["token", "rm", &id]));
    let revoked = connections.direct.put("own", "a", "3").await;
    assert!(
        matches!(revoked, Err(Error::Unauthenticated { .. })),
        "{revoked:?}"
    );
    assert_eq!(connections.http("PUT", "/v1/kv/own/a", "3").await, 401);
    let reply = connections.redis(&["SET a 3"]).await;
    assert!(reply.starts_with("-NOAUTH "), "{reply}");
}

/// Users write through all members while their rights are revoked. The revocation has a revision, and no
/// write has a later one.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_write_takes_effect_after_its_author_lost_the_right() {
    let cluster = start().await;
    let admin_client = cluster.client().await;
    for round in 0..3 {
        let name = format!("writer{round}");
        let token = user(&cluster, &name, &["write:own"]);
        let written = Arc::new(AtomicU64::new(0));
        let mut writers = Vec::new();
        for index in 0..3 {
            let credentials = Credentials::new(token.clone());
            let direct = Direct::open_as(cluster.address(index), Some(&credentials), false);
            let direct = direct.await.expect("connection");
            for lane in 0..4 {
                let (direct, written) = (direct.clone(), Arc::clone(&written));
                writers.push(tokio::spawn(async move {
                    let mut last = 0;
                    for number in 0.. {
                        let key = format!("{round}-{index}-{lane}-{}", number % 10);
                        // A retry with the same tag is applied once, also after a change of rights.
                        let tag = Some(Tag::Once(rand::random()));
                        match direct.write(tag, Put::new("own", key, "v")).await {
                            Ok(reply) => last = reply.revision,
                            Err(Error::Forbidden { .. } | Error::Unauthenticated { .. }) => break,
                            Err(error) => panic!("{error}"),
                        }
                        written.fetch_add(1, Ordering::Relaxed);
                    }
                    last
                }));
            }
        }
        wait_for("the users write", async || {
            (written.load(Ordering::Relaxed) > 200).then_some(())
        })
        .await;
        // Other changes of users disturb nobody.
        for other in 0..3 {
            user(&cluster, &format!("other{round}-{other}"), &["monitor"]);
        }
        let remove = ChangeAccess::Remove(Grantee::User(name));
        let revoked = admin_client.write(remove).await.expect("revocation");
        for writer in writers {
            let last = writer.await.expect("writer");
            assert!(
                last < revoked,
                "a write at {last} follows the revocation at {revoked}"
            );
        }
        let keys = admin_client
            .namespace("own")
            .list(format!("{round}-"))
            .await;
        let latest = keys
            .expect("keys")
            .entries
            .iter()
            .map(|entry| entry.revision)
            .max();
        assert!(
            latest.is_some_and(|latest| latest < revoked),
            "{latest:?} follows the revocation at {revoked}"
        );
    }
    cluster.assert_replicas_equal("own").await;
}

#[tokio::test]
async fn leases_sessions_and_replies_belong_to_their_user() {
    let cluster = start().await;
    let [ada, bob] = ["ada", "bob"].map(|name| user(&cluster, name, &["write:own"]));
    let ttl = Duration::from_secs(60);
    let (ada, bob) = (client(&cluster, &ada), client(&cluster, &bob));
    let lease = ada.write(GrantLease { ttl }).await.expect("lease").id;
    let refused = |result: Result<(), Error>| {
        assert!(matches!(result, Err(Error::Forbidden { .. })), "{result:?}");
    };
    refused(bob.write(KeepAliveLease { id: lease }).await.map(drop));
    refused(bob.write(RevokeLease { id: lease }).await.map(drop));
    refused(
        bob.namespace("own")
            .put("k", "v")
            .lease(lease)
            .await
            .map(drop),
    );
    let described = bob.read(DescribeLease { id: lease }, Consistency::Linearizable);
    refused(described.await.map(drop));
    ada.namespace("own")
        .put("k", "v")
        .lease(lease)
        .await
        .expect("own lease");
    let everybody = cluster.client().await;
    everybody
        .write(RevokeLease { id: lease })
        .await
        .expect("an admin may");

    // Both chose the same id for their write.
    let put = |client: &Client, key: &'static str| {
        let client = client.with_tag(Some(Tag::Once(7)));
        async move { client.write(Put::new("own", key, "v")).await }
    };
    let first = put(&ada, "a").await.expect("write");
    assert_eq!(put(&ada, "a").await, Ok(first.clone()));
    let other = put(&bob, "a").await.expect("write");
    assert_ne!(other.revision, first.revision);
}

#[tokio::test]
async fn a_lease_stays_within_the_grants_of_its_user() {
    let cluster = start().await;
    let token = user(&cluster, "ada", &["write:own/a/", "write:own/b/"]);
    let (ada, admin) = (client(&cluster, &token), cluster.client().await);
    let ttl = Duration::from_secs(60);
    let id = ada.write(GrantLease { ttl }).await.expect("lease").id;
    for key in ["a/1", "a/2", "b/1"] {
        let put = ada.namespace("own").put(key, "v").lease(id);
        put.await.expect("own key");
    }
    let describe = || ada.read(DescribeLease { id }, Consistency::Linearizable);
    assert_eq!(describe().await.expect("own keys").keys.len(), 3);

    let space = admin.namespace("own");
    space.put("ab", "v").lease(id).await.expect("other key");
    assert!(matches!(describe().await, Err(Error::Forbidden { .. })));
    let revoked = ada.write(RevokeLease { id }).await;
    assert!(matches!(revoked, Err(Error::Forbidden { .. })));
    ada.write(KeepAliveLease { id }).await.expect("renewal");
    space.delete("ab").await.expect("delete");
    let revoked = ada.write(RevokeLease { id }).await;
    assert_eq!(revoked.expect("only own keys").deleted, 3);
}
