//! Members that have missed changes of the membership, or return from the time before them. The time is simulated.

use std::{fs, time::Duration};

use common::types::{ProblemCode, Role, TransferLeaderRequest};
use daemon::program::simulated;
use simulator::Crash;
use tokio::time::{sleep, timeout};

use super::{members, operator, put, remove, set, wait_for_members};
use crate::harness::{
    cluster::{Access, Cluster, copy_directory, free_port, wait_for},
    simulation::{self, change_link, machine},
};

/// Starts a node that joins through a member, and returns its index.
fn join(cluster: &mut Cluster, through: usize) -> usize {
    let peer = cluster.members()[through].peer().to_owned();
    let index = cluster.add(&["--join", &peer]);
    cluster.member(index).start();
    index
}

/// Puts a copy back in the place of a data directory.
fn put_back(cluster: &Cluster, image: &str, index: usize) {
    let data = cluster.members()[index].data();
    fs::remove_dir_all(data).expect("data directory");
    copy_directory(&cluster.directory().join(image), data);
}

/// Cuts or restores the links of the first member.
fn cut_off_first(cluster: &Cluster, is_cut: bool) {
    for other in &cluster.members()[1..] {
        change_link(other, &cluster.members()[0], |link| link.is_cut = is_cut);
    }
}

#[test]
fn a_member_follows_a_leader_whose_sponsors_it_has_never_known() {
    simulation::run(async || {
        let mut cluster = Access::Closed.start(3, &[]).await;
        cluster.settled().await;
        cluster.member(2).kill();

        // n4 and n5 take the places of n1 and n2. Then n6 takes that of n4.
        for (through, gone, voters) in [
            (0, 0, ["n1", "n2", "n3", "n4"]),
            (1, 1, ["n2", "n3", "n4", "n5"]),
            (3, 3, ["n3", "n4", "n5", "n6"]),
        ] {
            join(&mut cluster, through);
            wait_for_members(&cluster, &voters, &[]).await;
            let removal = remove(gone as u64 + 1);
            let operator = operator(&cluster).await;
            operator.remove_member(removal).await.expect("removal");
            cluster.member(gone).exited().await;
        }
        put(&operator(&cluster).await, "default", "before").await;

        cluster.member(4).kill();
        cluster.member(5).kill();
        cluster.member(5).start();
        cluster.member(2).start();
        put(&operator(&cluster).await, "default", "after").await;
        cluster.assert_replicas_equal("default").await;
    });
}

fn an_old_image_stops(access: Access) {
    simulation::run(async || {
        let mut cluster = access.start(1, &[]).await;
        put(&cluster.client().await, "default", "first").await;
        cluster.members()[0].copy_data(&cluster.directory().join("image"));
        for _ in 0..2 {
            join(&mut cluster, 0);
        }
        wait_for_members(&cluster, &["n1", "n2", "n3"], &[]).await;
        cluster.settled().await;
        cluster.member(0).kill();
        put(&operator(&cluster).await, "default", "later").await;

        // It leads by itself before the others reach it.
        put_back(&cluster, "image", 0);
        cut_off_first(&cluster, true);
        cluster.member(0).start();
        wait_for("the old image leads", async || {
            (cluster.status(0).await?.role == Role::Leader).then_some(())
        })
        .await;
        cut_off_first(&cluster, false);

        assert_eq!(cluster.member(0).exited().await.code(), Some(3));
        let stderr = cluster.members()[0].stderr();
        assert!(stderr.contains("put back to an earlier time"), "{stderr}");
        assert_eq!(cluster.member(0).refused().await.0, Some(3));
        assert!(!cluster.members()[0].stderr().contains("raftnoded restore"));
        put(&operator(&cluster).await, "default", "last").await;
    });
}

#[test]
fn an_old_image_of_an_open_cluster_stops() {
    an_old_image_stops(Access::Open);
}

#[test]
fn an_old_image_of_a_closed_cluster_stops() {
    an_old_image_stops(Access::Closed);
}

/// The image leads until it meets the others. They have the higher term after a few `elections`.
fn an_old_image_stops_whose_learners_have_become_voters(elections: usize) {
    simulation::run(async || {
        let mut cluster = Access::Closed.start(1, &[]).await;
        let peer = cluster.members()[0].peer().to_owned();
        for _ in 0..2 {
            let learner = cluster.add(&["--join", &peer, "--learner"]);
            cluster.member(learner).start();
        }
        wait_for_members(&cluster, &["n1"], &["n2", "n3"]).await;
        cluster.members()[0].copy_data(&cluster.directory().join("image"));

        for id in [2, 3] {
            let mut promotion = set(id);
            promotion.voter = Some(true);
            let operator = operator(&cluster).await;
            operator.set_member(promotion).await.expect("promotion");
        }
        wait_for_members(&cluster, &["n1", "n2", "n3"], &[]).await;
        put(&operator(&cluster).await, "default", "later").await;
        cluster.settled().await;

        // No leader is left that knows what the first member has acknowledged.
        cluster.kill_all();
        for _ in 0..elections {
            cluster.member(1).start();
            cluster.member(2).start();
            put(&operator(&cluster).await, "default", "later").await;
            cluster.kill_all();
        }
        put_back(&cluster, "image", 0);
        cluster.member(0).start();
        put(&operator(&cluster).await, "default", "forked").await;

        // The others elect a leader before they reach it.
        cut_off_first(&cluster, elections > 0);
        cluster.start_all();
        if elections > 0 {
            put(&cluster.client_of(1).await, "default", "cut-off").await;
            cut_off_first(&cluster, false);
        }

        assert_eq!(cluster.member(0).exited().await.code(), Some(3));
        let client = operator(&cluster).await;
        put(&client, "default", "last").await;
        let kept = client.namespace("default").get("later").await;
        assert!(kept.expect("get").is_some());
    });
}

#[test]
fn an_old_image_with_learners_stops_as_a_leader() {
    an_old_image_stops_whose_learners_have_become_voters(0);
}

#[test]
fn an_old_image_with_learners_stops_as_a_follower() {
    an_old_image_stops_whose_learners_have_become_voters(3);
}

/// The image adds members, whose ids and log indexes the others have used, too.
fn an_old_image_that_grows_stops_nobody(access: Access, newcomers: usize) {
    simulation::run(async || {
        let mut cluster = access.start(1, &[]).await;
        put(&cluster.client().await, "default", "first").await;
        cluster.members()[0].copy_data(&cluster.directory().join("image"));
        for _ in 0..2 {
            join(&mut cluster, 0);
        }
        wait_for_members(&cluster, &["n1", "n2", "n3"], &[]).await;
        put(&operator(&cluster).await, "default", "later").await;
        cluster.settled().await;

        cluster.kill_all();
        put_back(&cluster, "image", 0);
        cluster.member(0).start();
        for number in 0..20 {
            put(&operator(&cluster).await, "default", &number.to_string()).await;
        }
        for _ in 0..newcomers {
            join(&mut cluster, 0);
        }
        wait_for_members(&cluster, &["n1", "n4", "n5"][..=newcomers], &[]).await;

        cluster.start_all();
        cluster
            .await_problem(0, ProblemCode::SecondCluster, true)
            .await;
        sleep(Duration::from_secs(10)).await;
        let sound = cluster.client_of(1).await.namespace("default");
        assert!(sound.get("later").await.expect("get").is_some());
    });
}

#[test]
fn an_old_image_that_grows_a_little_raises_an_alarm() {
    an_old_image_that_grows_stops_nobody(Access::Open, 1);
}

#[test]
fn an_old_image_that_reuses_all_ids_raises_an_alarm() {
    an_old_image_that_grows_stops_nobody(Access::Closed, 2);
}

#[test]
fn a_member_follows_the_leader_whose_id_it_had_given_to_another_node() {
    simulation::run(async || {
        let mut cluster = Access::Closed.start(3, &[]).await;
        cluster.settled().await;
        let first = cluster.leader().await;
        let others = Vec::from_iter((0..3).filter(|index| *index != first));

        // Only the leader stores the addition of n4 as member 4.
        let stall = |cluster: &Cluster, is_stalled| {
            for other in &others {
                machine(&cluster.members()[*other]).stall_disk(is_stalled);
            }
        };
        stall(&cluster, true);
        let early = join(&mut cluster, first);
        sleep(Duration::from_secs(1)).await;
        let status = cluster.status(early).await.expect("status");
        assert_eq!(status.id, 0, "the node learns no id that is not committed");
        for member in cluster.members() {
            let (survival, is_silent) = (0.0, true);
            machine(member).crash(Crash {
                survival,
                is_silent,
            });
        }
        cluster.kill_all();
        stall(&cluster, false);

        for other in &others {
            cluster.member(*other).start();
        }
        let new = join(&mut cluster, others[0]);
        wait_for_members(&cluster, &["n1", "n2", "n3", "n5"], &[]).await;
        assert_eq!(cluster.status(new).await.expect("status").id, 4);
        let request = TransferLeaderRequest { to: Some(4) };
        let transfer = operator(&cluster).await.transfer_leader(request).await;
        transfer.expect("transfer");

        cluster.member(first).start();
        wait_for("it follows", async || {
            (cluster.status(first).await?.leader == Some(4)).then_some(())
        })
        .await;
    });
}

#[test]
fn a_member_that_is_elected_during_its_demotion_hands_over() {
    simulation::run(async || {
        let mut cluster = Access::Open.start(3, &[]).await;
        cluster.settled().await;
        let leader = cluster.leader().await;
        let [demoted, other] = [1, 2].map(|step| (leader + step) % 3);
        let cut = |cluster: &Cluster, is_cut| {
            let members = cluster.members();
            change_link(&members[leader], &members[other], |it| it.is_cut = is_cut);
            change_link(&members[other], &members[leader], |it| it.is_cut = is_cut);
        };

        // The two voters that stay cannot reach each other. So the change hangs, and only the third can win.
        let client = cluster.client().await;
        cut(&cluster, true);
        let mut demotion = set(demoted as u64 + 1);
        (demotion.voter, demotion.force) = (Some(false), true);
        let _ = timeout(Duration::from_millis(200), client.set_member(demotion)).await;
        cluster.member(leader).kill();
        cluster.member(leader).start();

        let leads = |cluster: &Cluster| {
            !cluster.members()[demoted]
                .events("completing an earlier membership change")
                .is_empty()
        };
        wait_for("it completes its demotion", async || {
            leads(&cluster).then_some(())
        })
        .await;
        cut(&cluster, false);

        wait_for("a voter leads", async || {
            let status = cluster.status(demoted).await?;
            status.leader.filter(|id| *id != status.id)
        })
        .await;
        put(&client, "default", "after").await;
    });
}

#[test]
fn two_old_images_do_not_stop_a_sound_majority() {
    simulation::run(async || {
        let mut cluster = Access::Closed.start(3, &[]).await;
        cluster.settled().await;
        let images = [("first", 0), ("second", 1)];
        for (image, index) in images {
            cluster.members()[index].copy_data(&cluster.directory().join(image));
        }
        for _ in 0..2 {
            join(&mut cluster, 0);
        }
        wait_for_members(&cluster, &["n1", "n2", "n3", "n4", "n5"], &[]).await;
        put(&operator(&cluster).await, "default", "later").await;
        cluster.settled().await;
        cluster.kill_all();

        // The images are a majority of their own membership, and have the highest term.
        for (image, index) in images {
            put_back(&cluster, image, index);
            cluster.member(index).start();
        }
        put(&operator(&cluster).await, "default", "forked").await;
        cluster.start_all();

        let client = cluster.client_of(3).await;
        wait_for("the sound members serve", async || {
            let leader = cluster.status(3).await?.leader.filter(|id| *id > 2);
            leader.and(client.namespace("default").put("k", "v").await.ok())
        })
        .await;
        let kept = client.namespace("default").get("later").await;
        assert!(kept.expect("get").is_some());
    });
}

#[test]
fn a_member_that_has_moved_finds_a_voter_that_it_does_not_know() {
    simulation::run(async || {
        let mut cluster = Access::Closed.start(3, &[]).await;
        cluster.settled().await;
        cluster.member(2).kill();
        let new = join(&mut cluster, 0);
        wait_for_members(&cluster, &["n1", "n2", "n3", "n4"], &[]).await;
        let removal = operator(&cluster).await.remove_member(remove(1)).await;
        removal.expect("removal");
        cluster.member(0).exited().await;
        cluster.settled().await;
        cluster.member(1).kill();

        let [client, peer] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
        cluster.move_to(2, &client, &peer);
        let hint = cluster.members()[new].peer().to_owned();
        cluster.member(2).unset("--peers");
        cluster.member(2).set(&["--join", &hint]);
        cluster.member(2).start();
        put(&operator(&cluster).await, "default", "after").await;
    });
}

#[test]
fn a_caller_without_proof_raises_an_alarm_and_stops_nobody() {
    simulation::run(async || {
        let mut cluster = Access::Closed.start(1, &[]).await;
        cluster.members()[0].copy_data(&cluster.directory().join("image"));
        join(&mut cluster, 0);
        wait_for_members(&cluster, &["n1", "n2"], &[]).await;
        cluster.settled().await;

        cluster.kill_all();
        put_back(&cluster, "image", 0);
        let endorsements = cluster.members()[1].data().join("snapshot/endorsements");
        fs::remove_file(endorsements).expect("endorsements");
        cluster.start_all();

        cluster
            .await_problem(0, ProblemCode::UnknownMember, true)
            .await;
        assert!(!cluster.member(0).has_exited());
    });
}

#[test]
fn a_recovery_with_a_second_member_does_not_give_way() {
    simulation::run(async || {
        let mut cluster = Access::Open.start(3, &[]).await;
        cluster.settled().await;
        cluster.kill_all();
        let recovered = simulated::recover(cluster.members()[0].data()).await;
        recovered.expect("recovery");
        cluster.member(0).start();
        let new = join(&mut cluster, 0);
        wait_for_members(&cluster, &["n1", "n4"], &[]).await;

        // The old majority meets first. Each of its members alone would stop.
        cluster.kill_all();
        for index in [1, 2] {
            cluster.member(index).start();
        }
        cluster.leader().await;
        for index in [0, new] {
            cluster.member(index).start();
        }

        sleep(Duration::from_secs(60)).await;
        cluster
            .await_problem(0, ProblemCode::SecondCluster, true)
            .await;
        assert!(!cluster.member(0).has_exited());
    });
}

#[test]
fn founders_with_swapped_addresses_form_no_cluster() {
    simulation::run(async || {
        let mut cluster = Cluster::prepare(3, &[]);
        let peers = Vec::from_iter(cluster.members().iter().map(|it| it.peer().to_owned()));

        // The list is right for n1, and gives each of the others the address of the third.
        cluster.member(1).set_peer(&peers[2]);
        cluster.member(2).set_peer(&peers[1]);
        for index in [1, 2] {
            cluster
                .member(index)
                .set(&["--peer-advertise", &peers[index]]);
        }
        cluster.start_all();

        sleep(Duration::from_secs(15)).await;
        let first = &cluster.members()[0];
        assert!(first.events("founder found").is_empty());
        assert!(first.stderr().contains("belongs to n3"));
    });
}

#[test]
fn emptied_founders_do_not_form_a_second_cluster_in_silence() {
    simulation::run(async || {
        let mut cluster = Access::Open.start(3, &[]).await;
        let last = join(&mut cluster, 0);
        wait_for_members(&cluster, &["n1", "n2", "n3", "n4"], &[]).await;
        cluster.settled().await;

        for founder in 0..3 {
            cluster.member(founder).kill();
            cluster.member(founder).wipe();
        }
        cluster.start_all();
        for index in [0, last] {
            cluster
                .await_problem(index, ProblemCode::SecondCluster, true)
                .await;
        }

        cluster.member(last).kill();
        cluster
            .await_problem(0, ProblemCode::SecondCluster, false)
            .await;
    });
}

#[test]
fn a_replacement_that_fails_before_it_votes_can_be_repeated() {
    simulation::run(async || {
        let mut cluster = Access::Closed.start(3, &[]).await;
        let space = cluster.client().await.namespace("default");
        for number in 0..5 {
            let large = space.put(number.to_string(), vec![1; 1_000_000]);
            large.await.expect("put");
        }
        let set_rate = |cluster: &Cluster, rate| {
            for other in &cluster.members()[..2] {
                change_link(other, &cluster.members()[2], |link| link.rate = rate);
            }
        };

        cluster.member(2).kill();
        cluster.allow_rejoin(2);
        set_rate(&cluster, Some(100_000));
        for id in [4, 5] {
            cluster.member(2).wipe();
            cluster.member(2).start();
            wait_for("the node is admitted", async || {
                let status = cluster.status(2).await?;
                // It can name the others before it has their log.
                (status.id == id && status.members.len() >= 3).then_some(())
            })
            .await;
            sleep(Duration::from_secs(1)).await;
            cluster.member(2).kill();
        }

        set_rate(&cluster, None);
        cluster.member(2).wipe();
        cluster.member(2).start();
        wait_for("the third attempt votes", async || {
            let all = members(&cluster).await?;
            let found = all.iter().map(|member| (member.id, member.voter));
            found.eq([(1, true), (2, true), (6, true)]).then_some(())
        })
        .await;
    });
}
