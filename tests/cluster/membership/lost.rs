//! Members that lost their disk, or run on a copied one.

use super::{joined, members, operator, put, wait_for_members};
use crate::harness::cluster::{Access, wait_for};

async fn a_wiped_member_rejoins_with_a_new_id(access: Access) {
    let mut cluster = access.start(3, &[]).await;
    put(&cluster.client().await, "default", "k").await;
    cluster.settled().await;
    let index = cluster.follower().await;
    let others: Vec<String> = (0..3)
        .filter(|other| *other != index)
        .map(|other| cluster.members()[other].peer().to_owned())
        .collect();
    cluster.member(index).forget_settings();
    cluster.member(index).set(&["--join", &others.join(",")]);
    cluster.member(index).kill();
    cluster.member(index).wipe();
    cluster.give_token(index);
    let (code, stderr) = cluster.member(index).refused().await;
    assert_eq!(code, Some(3), "{stderr}");
    for words in ["--rejoin", "raftctl members replace"] {
        assert!(stderr.contains(words), "{words:?} is not in {stderr}");
    }
    cluster.member(index).set(&["--rejoin"]);
    cluster.member(index).start();
    let expected: Vec<u64> = (1..=4).filter(|id| *id != index as u64 + 1).collect();
    wait_for("three voters, one of them with a new id", async || {
        let members = members(&cluster).await?;
        let ids: Vec<u64> = members.iter().map(|member| member.id).collect();
        (ids == expected && members.iter().all(|member| member.voter)).then_some(())
    })
    .await;
    assert_eq!(joined(&cluster, index).await.id, 4);
    // `--rejoin` has no effect on a member with data.
    cluster.member(index).kill();
    cluster.member(index).start();
    assert_eq!(joined(&cluster, index).await.id, 4);
    cluster.assert_replicas_equal("default").await;
}

open_and_closed!(a_wiped_member_rejoins_with_a_new_id);

#[tokio::test]
async fn a_running_member_cannot_be_replaced_by_rejoining() {
    let mut cluster = Access::Closed.start(3, &[]).await;
    let peer = cluster.members()[0].peer().to_owned();
    let index = cluster.add(&["--join", &peer, "--rejoin"]);
    cluster.member(index).rename("n2");
    let (code, stderr) = cluster.member(index).refused().await;
    assert_eq!(code, Some(5), "{stderr}");
    assert!(stderr.contains("n2 is already a member"), "{stderr}");
    wait_for_members(&cluster, &["n1", "n2", "n3"], &[]).await;
}

async fn the_original_is_rejected_after_its_copy_has_taken_over(access: Access) {
    let mut cluster = access.start(3, &[]).await;
    put(&operator(&cluster).await, "default", "k").await;
    cluster.settled().await;
    let original = cluster.follower().await;
    cluster.member(original).kill();
    let copy = cluster.add(&[]);
    let name = cluster.members()[original].name().to_owned();
    let data = cluster.directory().join("copy");
    cluster.members()[original].copy_data(&data);
    cluster.member(copy).rename(&name);
    cluster.set_data(copy, &data);
    cluster.member(copy).start();
    let id = original as u64 + 1;
    let address = cluster.members()[copy].peer().to_owned();
    wait_for("the cluster knows the address of the copy", async || {
        let members = members(&cluster).await?;
        let found = members.iter().find(|member| member.id == id)?;
        (found.peer_address == address).then_some(())
    })
    .await;
    let (code, stderr) = cluster.member(original).refused().await;
    assert_eq!(code, Some(3), "{stderr}");
    let expected = format!("with clients on {}", cluster.address(copy));
    assert!(stderr.contains("is a copy of one in use"), "{stderr}");
    assert!(stderr.contains(&expected), "{stderr}");
}

open_and_closed!(the_original_is_rejected_after_its_copy_has_taken_over);
