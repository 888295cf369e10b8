//! Members hold the same data, or say so.

use std::{fs, time::Duration};

use common::{
    snapshot::{SnapshotEncoder, SnapshotReader},
    types::TransferLeaderRequest,
};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::harness::{
    cluster::{
        Access, Cluster, DEFAULT_TIMEOUT, FAST_ELECTIONS, client_of, copy_directory, wait_at_most,
        wait_for,
    },
    faults::disks::{log::damage_entry, state::damage_state},
    has_text,
    simulation::machine,
};

const RIGHT: &str = "the right value";
const WRONG: &str = "the wrong value";

/// Waits until `raftctl health` reports a problem with this text.
async fn await_problem(cluster: &Cluster, text: &str) {
    let addresses = Vec::from_iter(cluster.members().iter().map(|it| it.client().to_owned()));
    let client = client_of(cluster.address(cluster.running()[0]));
    wait_for(text, async || {
        let problems = raftctl::problems(&client, &addresses).await.ok()?;
        problems.iter().any(|it| it.contains(text)).then_some(())
    })
    .await;
}

/// Waits until a member has exited because it differs, and until `health` says so.
async fn await_verdict(cluster: &mut Cluster, odd: usize) {
    let member = cluster.member(odd);
    assert_eq!(member.exited().await.code(), Some(3));
    assert!(member.stderr().contains("holds other data"));
    let text = format!(
        "n{} unreachable (it has stopped, because its data differs",
        odd + 1
    );
    await_problem(cluster, &text).await;
}

async fn put(cluster: &Cluster, value: &'static str) {
    let space = cluster.client().await.namespace("default");
    space.put("z", value).await.expect("put");
}

/// Kills a member, and changes a value in its state as a bug would: all checksums match.
pub(super) async fn falsify(cluster: &mut Cluster, index: usize) {
    put(cluster, RIGHT).await;
    cluster.settled().await;
    let client = cluster.client().await;
    let saved = client.trigger_snapshot_of(cluster.address(index), DEFAULT_TIMEOUT);
    saved.await.expect("snapshot");
    cluster.member(index).kill();
    let path = cluster.member(index).data().join("snapshot/current.snap");
    let bytes = fs::read(&path).expect("file");
    let reader = SnapshotReader::new(&bytes[..]).expect("header");
    let (mut encoder, mut file) = SnapshotEncoder::new(reader.header()).expect("header");
    for record in reader {
        let (key, value) = record.expect("record");
        let value = match value.strip_suffix(RIGHT.as_bytes()) {
            Some(head) => [head, WRONG.as_bytes()].concat(),
            None => value.to_vec(),
        };
        file.extend(
            encoder
                .push(&key, &value)
                .expect("block")
                .unwrap_or_default(),
        );
    }
    let ending = encoder.finish().expect("trailer");
    file.extend(ending.block.unwrap_or_default());
    file.extend(ending.trailer);
    assert!(file != bytes, "the snapshot lacks the value");
    fs::write(path, file).expect("file");
}

/// Rolls the first two members back, so that only the third one has some writes. Starts the two.
async fn roll_back_a_majority(cluster: &mut Cluster) {
    write_after_an_image(cluster).await;
    cluster.member(2).kill();
    roll_back(cluster).await;
}

/// Kills all members, and copies their data directories.
async fn take_images(cluster: &mut Cluster) {
    // Terms are unique only once a new cluster has reached its level, and its members have noted that commit.
    sleep(Duration::from_secs(3)).await;

    cluster.kill_all();
    for member in cluster.members() {
        member.copy_data(&member.data().with_extension("image"));
    }
}

/// Copies all data directories, and then writes.
async fn write_after_an_image(cluster: &mut Cluster) {
    take_images(cluster).await;
    cluster.start_all();
    // Only a follower reports its syncs.
    if cluster.leader().await == 2 {
        let client = cluster.client().await;
        client
            .transfer_leader(TransferLeaderRequest { to: None })
            .await
            .expect("transfer");
    }
    for _ in 0..5 {
        put(cluster, WRONG).await;
    }
    cluster.synced(2).await;
}

/// Starts the first two members from their images.
async fn roll_back(cluster: &mut Cluster) {
    (0..2).for_each(|it| _ = cluster.member(it).kill());
    for member in &mut cluster.members_mut()[..2] {
        member.wipe();
        copy_directory(&member.data().with_extension("image"), member.data());
        member.start();
    }
    cluster.leader().await;
}

async fn a_member_that_missed_a_rollback_stops_and_keeps_its_files() {
    // The log of the others is shorter than its own, or longer.
    for (access, writes) in [(Access::Open, 0), (Access::Closed, 20)] {
        let mut cluster = access.start(3, &FAST_ELECTIONS).await;
        cluster.settled().await;
        roll_back_a_majority(&mut cluster).await;
        for _ in 0..writes {
            put(&cluster, RIGHT).await;
        }
        cluster.member(2).start();
        await_verdict(&mut cluster, 2).await;
        let log = fs::read_dir(cluster.member(2).data().join("wal")).expect("log");
        let log = log.map(|file| fs::read(file.expect("file").path()).expect("file"));
        let log = Vec::from_iter(log).concat();
        assert!(has_text(&log, WRONG) && !has_text(&log, RIGHT));

        // All directories remember the verdict.
        wait_for("the others store it", async || {
            let mut others = cluster.members()[..2].iter();
            let is_stored = others.all(|it| it.data().join("snapshot/differing").exists());
            is_stored.then_some(())
        })
        .await;
        cluster.kill_all();
        assert_eq!(cluster.member(2).refused().await.0, Some(3));
        (0..2).for_each(|it| cluster.member(it).start());
        put(&cluster, RIGHT).await;
        await_problem(&cluster, "n3 unreachable (it has stopped, because its data").await;

        let peer = cluster.members()[0].peer().to_owned();
        cluster.member(2).wipe();
        cluster.member(2).forget_settings();
        cluster.member(2).set(&["--join", &peer]);
        cluster.allow_rejoin(2);
        cluster.member(2).start();
        wait_for("the replacement ends the report", async || {
            let details = cluster.details(0).await?;
            details.differing.is_empty().then_some(())
        })
        .await;
    }
}

simulated!(a_member_that_missed_a_rollback_stops_and_keeps_its_files);

async fn an_idle_member_still_knows_its_last_commit_after_a_crash() {
    let mut cluster = Cluster::start(&FAST_ELECTIONS).await;
    cluster.settled().await;

    // The leader has slow followers, so it learns of the commit long after its own sync.
    let to = cluster.status(2).await.map(|it| it.id);
    let client = cluster.client().await;
    let transfer = client.transfer_leader(TransferLeaderRequest { to });
    transfer.await.expect("transfer");
    for member in &cluster.members()[..2] {
        machine(member).set_sync_time(Duration::from_millis(30));
    }
    put(&cluster, WRONG).await;
    let written = cluster.status(2).await.expect("status").commit;
    sleep(Duration::from_secs(3)).await;

    // Otherwise it could not tell that a rolled-back majority has lost that write.
    cluster.kill_all();
    cluster.member(2).start();
    let status = wait_for("a status", async || {
        cluster.status(2).await.filter(|it| it.applied > 0)
    })
    .await;
    assert_eq!(status.applied, written);
}

simulated!(an_idle_member_still_knows_its_last_commit_after_a_crash);

/// Waits until a member has purged all entries that it has applied.
pub(super) async fn purge_log(cluster: &Cluster, index: usize) {
    let client = cluster.client().await;
    wait_for("a purge", async || {
        let saved = client.trigger_snapshot_of(cluster.address(index), DEFAULT_TIMEOUT);
        let saved = saved.await.ok()?;
        (saved.purged >= Some(saved.index)).then_some(())
    })
    .await;
}

async fn no_snapshot_overwrites_a_member_that_missed_a_rollback() {
    let mut cluster = Cluster::start(&["--log-retain", "0"]).await;
    cluster.settled().await;
    write_after_an_image(&mut cluster).await;
    purge_log(&cluster, 2).await;
    cluster.member(2).kill();
    let path = cluster.member(2).data().join("snapshot/current.snap");
    let before = fs::read(&path).expect("file");
    roll_back(&mut cluster).await;
    for _ in 0..20 {
        put(&cluster, RIGHT).await;
    }
    cluster.settled().await;
    for index in 0..2 {
        purge_log(&cluster, index).await;
    }
    (0..2).for_each(|it| _ = cluster.member(it).kill());
    (0..2).for_each(|it| cluster.member(it).start());

    // The leader alone cannot stop it.
    let follower = cluster.follower().await;
    cluster.member(follower).kill();
    cluster.member(2).start();
    await_problem(&cluster, "n3 differs, and no majority").await;
    sleep(Duration::from_secs(5)).await;
    cluster.member(follower).start();
    await_verdict(&mut cluster, 2).await;
    assert!(fs::read(&path).expect("file") == before);
}

simulated!(no_snapshot_overwrites_a_member_that_missed_a_rollback);

async fn a_member_that_runs_through_a_rollback_stops() {
    let mut cluster = Cluster::start(&FAST_ELECTIONS).await;
    cluster.settled().await;
    write_after_an_image(&mut cluster).await;
    cluster.settled().await;
    let term = cluster.status(2).await.expect("status").term;
    cluster.member(2).pause();
    roll_back(&mut cluster).await;
    // It follows only a leader with a higher term.
    while cluster.status(0).await.is_none_or(|it| it.term <= term) {
        (0..2).for_each(|it| _ = cluster.member(it).kill());
        (0..2).for_each(|it| cluster.member(it).start());
        cluster.leader().await;
    }
    cluster.member(2).resume();
    await_verdict(&mut cluster, 2).await;
}

simulated!(a_member_that_runs_through_a_rollback_stops);

/// Waits until a member knows a leader. Returns the term and the id of that leader.
async fn await_leader(cluster: &Cluster, index: usize) -> (u64, u64) {
    wait_for("the member knows a leader", async || {
        let status = cluster.status(index).await?;
        Some((status.term, status.leader?))
    })
    .await
}

/// Pauses the third member, and rolls the others back until its term has another leader. Returns that term.
async fn elect_a_second_leader(cluster: &mut Cluster) -> u64 {
    let (term, first) = await_leader(cluster, 2).await;
    cluster.member(2).pause();
    let patience = Duration::from_secs(300);
    wait_at_most(patience, "the term has a second leader", async || {
        roll_back(cluster).await;
        let status = cluster.status(0).await?;
        (status.term == term && status.leader? != first).then_some(())
    })
    .await;
    cluster.member(2).resume();
    term
}

async fn a_member_that_meets_a_second_leader_of_its_term_stops() {
    let mut cluster = Cluster::start(&FAST_ELECTIONS).await;
    cluster.settled().await;
    write_after_an_image(&mut cluster).await;
    cluster.settled().await;
    elect_a_second_leader(&mut cluster).await;
    await_verdict(&mut cluster, 2).await;
}

simulated!(a_member_that_meets_a_second_leader_of_its_term_stops);

async fn a_learner_that_missed_a_rollback_stops() {
    let mut cluster = Cluster::start_many(2, &FAST_ELECTIONS).await;
    let peer = cluster.members()[0].peer().to_owned();
    cluster.add(&[&["--join", &peer, "--learner"], &FAST_ELECTIONS[..]].concat());
    cluster.start_all();
    await_leader(&cluster, 2).await;
    cluster.settled().await;

    // Only the leader calls it, and that is no majority.
    roll_back_a_majority(&mut cluster).await;
    cluster.member(2).start();
    assert_eq!(cluster.member(2).exited().await.code(), Some(3));
}

simulated!(a_learner_that_missed_a_rollback_stops);

async fn a_newcomer_from_an_abandoned_history_overwrites_nobody() {
    let settings = [&["--log-retain", "0"], &FAST_ELECTIONS[..]].concat();
    let mut cluster = Cluster::start(&settings).await;
    cluster.settled().await;

    // The abandoned history gets many terms, and the third member has it only from a snapshot.
    take_images(&mut cluster).await;
    cluster.start_all();
    for _ in 0..9 {
        let client = cluster.client().await;
        let transfer = client.transfer_leader(TransferLeaderRequest { to: None });
        transfer.await.expect("transfer");
    }
    put(&cluster, WRONG).await;
    cluster.settled().await;
    for index in 0..3 {
        purge_log(&cluster, index).await;
    }
    cluster.member(2).kill();
    cluster.member(2).wipe();
    cluster.allow_rejoin(2);
    cluster.member(2).start();
    wait_for("the newcomer votes", async || {
        let status = cluster.status(2).await?;
        let mut members = status.members.iter();
        members
            .any(|member| member.id == 4 && member.voter)
            .then_some(())
    })
    .await;
    cluster.settled().await;
    cluster.member(2).kill();

    roll_back(&mut cluster).await;
    put(&cluster, RIGHT).await;
    sleep(Duration::from_secs(3)).await;
    cluster.kill_all();

    // It has the highest term, and runs first.
    cluster.member(2).start();
    sleep(Duration::from_secs(2)).await;
    cluster.start_all();
    assert_eq!(cluster.member(2).exited().await.code(), Some(3));
    let kept = cluster.client().await.namespace("default").get("z").await;
    assert_eq!(kept.expect("get").expect("key").value, RIGHT);
}

simulated!(a_newcomer_from_an_abandoned_history_overwrites_nobody);

async fn a_repair_keeps_a_log_that_the_others_contradict() {
    let mut cluster = Cluster::start(&["--log-retain", "0"]).await;
    cluster.settled().await;
    write_after_an_image(&mut cluster).await;
    cluster.settled().await;
    purge_log(&cluster, 2).await;
    put(&cluster, WRONG).await;
    cluster.synced(2).await;
    cluster.member(2).kill();
    damage_state(cluster.members()[2].data());

    // The others must get beyond its purged entries. Until then, they have no state that it could use.
    roll_back(&mut cluster).await;
    for _ in 0..20 {
        put(&cluster, RIGHT).await;
    }
    let member = cluster.member(2);
    member.start();
    assert_eq!(member.exited().await.code(), Some(3));
    assert!(member.stderr().contains("contradicts that of this member"));
}

simulated!(a_repair_keeps_a_log_that_the_others_contradict);

async fn a_repair_keeps_a_damaged_log_that_is_ahead_of_the_leader() {
    let mut cluster = Cluster::start(&FAST_ELECTIONS).await;
    cluster.settled().await;
    write_after_an_image(&mut cluster).await;
    cluster.settled().await;
    cluster.member(2).kill();
    damage_entry(cluster.members()[2].data(), WRONG);

    // The others have no entry at the lost indexes.
    roll_back(&mut cluster).await;
    let member = cluster.member(2);
    member.start();
    assert_eq!(member.exited().await.code(), Some(3));
    assert!(member.stderr().contains("contradicts that of this member"));
}

simulated!(a_repair_keeps_a_damaged_log_that_is_ahead_of_the_leader);

async fn a_repair_copies_no_state_that_is_in_dispute_or_not_yet_compared() {
    // Without a leader, a member withholds its state only for as long as a failover may take.
    let mut cluster = Cluster::start(&["--log-retain", "0", "--election-timeout", "1s"]).await;
    cluster.settled().await;
    purge_log(&cluster, 2).await;
    falsify(&mut cluster, 0).await;
    cluster.kill_all();
    damage_state(cluster.members()[2].data());
    cluster.start_all();
    wait_for("both object", async || {
        let alarms = cluster.status(2).await?.alarms.concat();
        (alarms.matches("the members differ in their data").count() == 2).then_some(())
    })
    .await;
    assert!(cluster.members()[2].events("state repaired").is_empty());
}

simulated!(a_repair_copies_no_state_that_is_in_dispute_or_not_yet_compared);

async fn a_repair_gives_up_if_no_other_member_returns() {
    let mut cluster = Cluster::start(&["--log-retain", "0"]).await;
    cluster.settled().await;
    purge_log(&cluster, 2).await;
    put(&cluster, RIGHT).await;
    cluster.synced(2).await;
    cluster.kill_all();
    damage_state(cluster.members()[2].data());

    let member = cluster.member(2);
    member.start();
    sleep(Duration::from_secs(590)).await;
    assert!(!member.has_exited());
    assert_eq!(member.exited().await.code(), Some(3));
    assert!(member.stderr().contains("2 of 2 do not answer"));
}

simulated!(a_repair_gives_up_if_no_other_member_returns);

async fn a_rollback_needs_a_majority_to_stop_a_member() {
    let mut cluster = Cluster::start(&FAST_ELECTIONS).await;
    cluster.settled().await;
    roll_back_a_majority(&mut cluster).await;
    put(&cluster, RIGHT).await;
    cluster.settled().await;
    cluster.member(1).kill();
    cluster.member(2).start();
    await_problem(&cluster, "the data of n1, n3 differs, and no majority").await;
    assert!(!cluster.member(0).has_exited() && !cluster.member(2).has_exited());
    cluster.member(1).start();
    await_verdict(&mut cluster, 2).await;
}

simulated!(a_rollback_needs_a_majority_to_stop_a_member);

async fn a_member_that_has_forked_gets_no_vote() {
    let mut cluster = Cluster::start(&FAST_ELECTIONS).await;
    cluster.settled().await;
    take_images(&mut cluster).await;

    // Both histories have terms with the same number. That of the third member is longer.
    roll_back(&mut cluster).await;
    cluster.start_all();
    for _ in 0..5 {
        put(&cluster, WRONG).await;
    }
    cluster.synced(2).await;
    let (term, _) = await_leader(&cluster, 2).await;
    cluster.member(2).kill();
    wait_for("the term is used again", async || {
        roll_back(&mut cluster).await;
        (await_leader(&cluster, 0).await.0 == term).then_some(())
    })
    .await;
    put(&cluster, RIGHT).await;
    cluster.settled().await;

    cluster.kill_all();
    for index in [0, 2] {
        cluster.member(index).start();
    }
    await_problem(&cluster, "the data of n1, n3 differs, and no majority").await;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(cluster.status(0).await.expect("status").leader, None);

    cluster.member(1).start();
    await_verdict(&mut cluster, 2).await;
    cluster.settled().await;
    assert_eq!(cluster.replica(0, "default").await[&b"z"[..]], RIGHT);
}

simulated!(a_member_that_has_forked_gets_no_vote);

async fn one_wrong_record_in_a_later_part_is_found_under_steady_writes() {
    let mut cluster = Cluster::start(&FAST_ELECTIONS).await;
    let space = cluster.client().await.namespace("default");
    for number in 0..18 {
        let put = space.put(format!("large/{number}"), vec![1; 1_000_000]);
        put.await.expect("put");
    }
    let odd = cluster.follower().await;
    falsify(&mut cluster, odd).await;
    let _writer = AbortOnDropHandle::new(tokio::spawn(async move {
        loop {
            let _ = space.put("busy", "value").await;
            sleep(Duration::from_millis(2)).await;
        }
    }));
    cluster.member(odd).start();
    await_verdict(&mut cluster, odd).await;
}

simulated!(one_wrong_record_in_a_later_part_is_found_under_steady_writes);

async fn a_leader_that_differs_stops_once_a_majority_can_tell() {
    let mut cluster = Cluster::start(&FAST_ELECTIONS).await;
    falsify(&mut cluster, 0).await;
    cluster.member(2).kill();
    cluster.member(0).start();
    await_problem(&cluster, "the data of n1, n2 differs, and no majority").await;
    let to = cluster.status(0).await.map(|it| it.id);
    let client = cluster.client().await;
    let transfer = client.transfer_leader(TransferLeaderRequest { to });
    transfer.await.expect("transfer");
    assert_eq!(cluster.leader().await, 0);
    cluster.member(2).start();
    await_verdict(&mut cluster, 0).await;
    let found = cluster.replica(cluster.leader().await, "default").await;
    assert_eq!(found[&b"z"[..]], RIGHT);
}

simulated!(a_leader_that_differs_stops_once_a_majority_can_tell);

async fn an_idle_cluster_is_compared_regularly_without_a_write() {
    let cluster = Cluster::single(&[]).await;
    let compared = || cluster.members()[0].events("data compared").len();
    wait_for("the first comparison", async || {
        (compared() == 1).then_some(())
    })
    .await;
    let before = cluster.status(0).await.expect("status").last_log;
    wait_at_most(Duration::from_secs(700), "the next one", async || {
        sleep(Duration::from_secs(10)).await;
        (compared() == 2).then_some(())
    })
    .await;
    assert_eq!(cluster.status(0).await.expect("status").last_log, before);
}

simulated!(an_idle_cluster_is_compared_regularly_without_a_write);
