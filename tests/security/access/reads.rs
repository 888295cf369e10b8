//! Rights apply in the same way to a read on the leader, on a follower, and to a stale read.

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use common::{
    Error,
    client::Observer,
    token::Token,
    transport::Credentials,
    types::{ActivityRequest, ChangeAccess, Consistency, DeleteNamespace, Grantee, OperationKind},
};
use futures::future::join_all;

use super::{admin, done, start, user};
use crate::harness::cluster::{Cluster, Direct, client_of, wait_for};

/// Opens a connection to each member, and pairs it with each consistency.
async fn all_paths(cluster: &Cluster, token: &Token) -> Vec<(Direct, Consistency)> {
    let (credentials, mut paths) = (Credentials::new(token.clone()), Vec::new());
    for member in cluster.members() {
        let direct = Direct::open_as(member.client(), Some(&credentials), false);
        let direct = direct.await.expect("connection");
        paths.push((direct.clone(), Consistency::Linearizable));
        paths.push((direct, Consistency::STALE));
    }
    paths
}

#[tokio::test]
async fn a_forbidden_read_counts_once_on_every_path() {
    let cluster = start().await;
    let paths = all_paths(&cluster, &user(&cluster, "ada", &["read:own"])).await;
    for (direct, consistency) in &paths {
        let refused = direct.get("other", "k", *consistency).await;
        assert!(
            matches!(refused, Err(Error::Forbidden { .. })),
            "{refused:?}"
        );
    }
    let mut counted = 0;
    for member in cluster.members() {
        let mut observer = Observer::new(&client_of(member.client()), member.client());
        let looked = observer.look(ActivityRequest::default(), Duration::from_secs(30));
        let operations = looked.await.expect("activity").1.operations;
        let gets = operations.iter().find(|it| it.kind == OperationKind::Get);
        counted += gets.map_or(0, |gets| gets.latencies.count());
    }
    assert_eq!(counted, paths.len() as u64);
}

/// A user reads all the time. It is removed, and then its namespace is deleted. No read reports the missing
/// namespace, although some got their permit before the removal.
#[tokio::test]
async fn no_error_shows_a_change_after_the_reader_lost_the_right() {
    let cluster = start().await;
    let leader = cluster.direct(cluster.leader().await).await;
    for round in 0..5 {
        let name = format!("own{round}");
        done(admin(&cluster, &["put", &name, "k", "v"]));
        let token = user(&cluster, &name, &[&format!("read:{name}")]);
        let (paths, reads) = (all_paths(&cluster, &token).await, AtomicUsize::new(0));
        let read_until_error = async |(direct, consistency): &(Direct, Consistency)| loop {
            match direct.count(&name, *consistency).await {
                Ok(_) => reads.fetch_add(1, Relaxed),
                Err(error) => return error,
            };
        };
        let readers = paths.iter().cycle().take(8 * paths.len());
        let changes = async {
            wait_for("the user reads", async || {
                (reads.load(Relaxed) > 100).then_some(())
            })
            .await;
            let remove = ChangeAccess::Remove(Grantee::User(name.clone()));
            let delete = DeleteNamespace {
                name: name.clone(),
                only_if_empty: false,
            };
            // The next two writes wait for this one, so they are usually applied together.
            let first = leader.put("default", "k", "v");
            tokio::join!(
                first,
                leader.write(None, remove),
                leader.write(None, delete)
            )
        };
        let (errors, (_, removed, deleted)) =
            tokio::join!(join_all(readers.map(read_until_error)), changes);
        let is_in_order = removed.expect("removal") < deleted.expect("deletion").revision;
        for error in errors {
            let is_refused = matches!(error, Error::Unauthenticated { .. });
            assert!(is_refused || !is_in_order, "{error}");
        }
    }
}
