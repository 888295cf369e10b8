//! Adding, removing and replacing members, and transferring leadership.

use crate::{
    harness::{
        cluster::{Cluster, Raftctl, Run, Terminal, free_port, wait_for},
        curl::curl,
    },
    security::closed,
};

/// Starts a node that waits to be added, and returns its index.
pub(super) async fn waiting(cluster: &mut Cluster) -> usize {
    let index = cluster.add(&["--wait"]);
    cluster.member(index).start();
    wait_for("the node waits", async || {
        let status = cluster.status(index).await?;
        (status.role.as_str() == "joining").then_some(())
    })
    .await;
    index
}

#[track_caller]
fn ok(run: &Run) -> String {
    assert_eq!(run.code, 0, "{}{}", run.text(), run.stderr);
    run.text()
}

/// Returns the name and the kind of every member.
fn listed(raftctl: &Raftctl) -> Vec<(String, String)> {
    ok(&raftctl.run(&["members", "ls", "-o", "plain"]))
        .lines()
        .map(|line| {
            let fields: Vec<&str> = line.split('\t').collect();
            (fields[0].to_owned(), fields[2].to_owned())
        })
        .collect()
}

fn voters(names: &[&str]) -> Vec<(String, String)> {
    names
        .iter()
        .map(|name| ((*name).to_owned(), "voter".to_owned()))
        .collect()
}

#[tokio::test]
async fn nodes_can_be_added_by_either_address_and_removed() {
    let mut cluster = Cluster::single(&[]).await;
    let raftctl = cluster.raftctl(0);
    ok(&raftctl.run(&["put", "default", "k", "v"]));
    let second = waiting(&mut cluster).await;
    let misnamed = raftctl.run(&["members", "add", "n7", cluster.address(second)]);
    assert!(
        misnamed.code == 4 && misnamed.stderr.contains(r#"is named "n2", not "n7""#),
        "{misnamed:?}"
    );
    let added = raftctl.run(&["members", "add", "n2", cluster.address(second)]);
    added.is(
        0,
        "OK  added n2 (id 2)  voters 2  quorum 2  tolerates 0\n",
        "note: voters 1 -> 2, quorum 1 -> 2, tolerates 0 -> 0\n",
    );
    let third = waiting(&mut cluster).await;
    let peer = cluster.members()[third].peer().to_owned();
    let object = &raftctl
        .run(&["-q", "members", "add", &peer, "-o", "json"])
        .objects()[0];
    assert_eq!(
        (&object["name"], &object["kind"]),
        (&"n3".into(), &"voter".into())
    );
    assert_eq!(
        (&object["voters"], &object["tolerates"]),
        (&3.into(), &1.into())
    );
    assert_eq!(listed(&raftctl), voters(&["n1", "n2", "n3"]));
    // Adding a member twice is an error.
    assert_eq!(raftctl.run(&["members", "add", &peer]).code, 4);

    let removed = raftctl.run(&["members", "remove", "n3", "--yes"]);
    removed.is(
        0,
        "OK  removed n3 (id 3)  voters 2  quorum 2  tolerates 0\n",
        "note: voters 3 -> 2, quorum 2 -> 2, tolerates 1 -> 0\n",
    );
    assert_eq!(listed(&raftctl), voters(&["n1", "n2"]));
    assert_eq!(ok(&raftctl.run(&["get", "default", "k"])), "v");

    // This is the only member that the command knows.
    let removed = raftctl.run(&["-q", "members", "remove", "n1", "--yes"]);
    let export = format!("export RAFTCTL_ENDPOINTS={}\n", cluster.address(second));
    assert!(
        removed.code == 0 && removed.stderr.ends_with(&export),
        "{removed:?}"
    );
}

#[tokio::test]
async fn a_person_who_adds_a_member_gets_all_endpoints() {
    let mut cluster = Cluster::single(&[]).await;
    let second = waiting(&mut cluster).await;
    let add = ["members", "add", cluster.address(second)];
    let (shown, code) = Terminal::raftctl(cluster.address(0), &add).finish();
    let export = format!("export RAFTCTL_ENDPOINTS={}", cluster.endpoints());
    assert!(code == 0 && shown.contains(&export), "{shown}");
}

#[tokio::test]
async fn a_learner_can_be_promoted_and_demoted() {
    let mut cluster = Cluster::single(&[]).await;
    let raftctl = cluster.raftctl(0);
    let second = waiting(&mut cluster).await;
    let added = raftctl.run(&["members", "add", cluster.address(second), "--learner"]);
    assert_eq!(
        ok(&added),
        "OK  added n2 (id 2)  voters 1  quorum 1  tolerates 0\n"
    );
    assert_eq!(listed(&raftctl)[1].1, "learner");
    let refused = raftctl.run(&["leader", "transfer", "n2", "--yes"]);
    assert_eq!(refused.code, 4, "{}", refused.stderr);
    let promoted = raftctl.run(&["members", "promote", "n2"]);
    assert_eq!(
        ok(&promoted),
        "OK  promoted n2 (id 2)  voters 2  quorum 2  tolerates 0\n"
    );
    assert_eq!(listed(&raftctl), voters(&["n1", "n2"]));
    let demoted = raftctl.run(&["members", "demote", "2", "--yes"]);
    assert_eq!(
        ok(&demoted),
        "OK  demoted n2 (id 2)  voters 1  quorum 1  tolerates 0\n"
    );
    assert_eq!(listed(&raftctl)[1].1, "learner");
}

#[tokio::test]
async fn a_member_becomes_a_spare_and_leaves_that_role() {
    let mut cluster = Cluster::single(&[]).await;
    let raftctl = cluster.raftctl(0);
    let second = waiting(&mut cluster).await;

    // An empty list would make Prometheus drop all members.
    let url = format!("http://{}/metrics/targets", cluster.address(second));
    curl(&[&url]).expect("response").fails(503, "not_ready");

    let added = raftctl.run(&["members", "add", cluster.address(second), "--spare"]);
    assert_eq!(
        ok(&added),
        "OK  added n2 (id 2, a spare)  voters 1  quorum 1  tolerates 0\n"
    );

    let status = &raftctl.run(&["status", "-o", "json"]).objects()[0];
    assert_eq!(status["members"][1]["role"], "spare");
    let invitation = ok(&raftctl.run(&["members", "invite", "--replace", "n2"]));
    assert!(invitation.contains(" --rejoin --spare "), "{invitation}");
    let url = format!("http://{}/metrics/targets", cluster.address(0));
    let targets = curl(&[&url]).expect("response").expect(200).json();
    assert_eq!(targets[1]["labels"]["__meta_raftnode_role"], "spare");

    for (command, kind) in [
        ("demote n2", "learner"),
        ("demote n2 --spare", "spare"),
        ("promote n2", "voter"),
        ("demote n2 --spare --yes", "spare"),
    ] {
        let arguments = Vec::from_iter(["members"].into_iter().chain(command.split(' ')));
        ok(&raftctl.run(&arguments));
        assert_eq!(listed(&raftctl)[1].1, kind, "{command}");
    }
}

#[tokio::test]
async fn a_learner_replaces_a_voter_by_its_name_id_or_address() {
    let mut cluster = Cluster::single(&[]).await;
    let mut raftctl = cluster.raftctl(0);

    for id in 2..=5 {
        let index = waiting(&mut cluster).await;
        ok(&raftctl.run(&["members", "add", cluster.address(index), "--learner"]));
        let (old, name) = (format!("n{}", id - 1), format!("n{id}"));
        let new = match id {
            2 => name.clone(),
            3 => format!("id:{id}"),
            4 => cluster.members()[index].peer().to_owned(),
            _ => cluster.address(index).replace("127.0.0.1", "localhost"),
        };

        // These are refused: a voter as NEW, a learner as the old member, an unknown id, and no confirmation.
        for (old, new, code) in [
            (&*old, &*old, 4),
            (&*name, &*new, 4),
            (&*old, "id:9", 3),
            (&*old, &*new, 10),
        ] {
            let refused = raftctl.run(&["members", "replace", old, new]);
            assert_eq!(refused.code, code, "{refused:?}");
        }

        let replaced = raftctl.run(&["members", "replace", &old, &new, "--yes"]);
        let text =
            format!("OK  replaced {old} with {name} (id {id})  voters 1  quorum 1  tolerates 0\n");
        assert_eq!(ok(&replaced), text);
        raftctl = cluster.raftctl(index);
        assert_eq!(listed(&raftctl), voters(&[&name]));
    }
}

#[tokio::test]
async fn health_announces_a_takeover_and_reports_it() {
    let mut cluster = Cluster::start(&[]).await;
    cluster.settled().await;
    let (raftctl, dead) = (
        cluster.raftctl(cluster.leader().await),
        cluster.follower().await,
    );
    let spare = waiting(&mut cluster).await;
    ok(&raftctl.run(&["members", "add", cluster.address(spare), "--spare"]));
    let says = async |words: &str| {
        wait_for(words, async || {
            raftctl
                .run(&["health"])
                .text()
                .contains(words)
                .then_some(())
        })
        .await;
    };

    cluster.member(dead).kill();
    says("the spare n4 takes its vote in 9m").await;

    ok(&raftctl.run(&["settings", "set", "--spare-after", "1s"]));
    let settings = &raftctl.run(&["settings", "show", "-o", "json"]).objects()[0];
    assert_eq!(settings["spare_after_ms"], 1000);
    says(&format!("n{} unreachable (a spare", dead + 1)).await;
    wait_for("the takeover has left no spare", async || {
        let health = &raftctl.run(&["health", "-o", "json"]).objects()[0];
        let has = |code: &str| {
            health["codes"]
                .as_array()
                .is_some_and(|codes| codes.contains(&code.into()))
        };
        (has("spare_took_over") && has("no_spare_ready")).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_dead_member_is_replaced_in_one_command() {
    let mut cluster = Cluster::start(&[]).await;
    cluster.settled().await;
    let dead = cluster.follower().await;
    let name = format!("n{}", dead + 1);
    cluster.member(dead).kill();
    let alive = cluster.leader().await;
    let raftctl = cluster.raftctl(alive);
    let fresh = waiting(&mut cluster).await;
    let replaced = raftctl.run(&["members", "replace", &name, cluster.address(fresh)]);
    let text = format!("OK  replaced {name} with n4 (id 4)  voters 3  quorum 2  tolerates 1\n");
    assert_eq!(ok(&replaced), text);
    assert!(
        replaced
            .stderr
            .starts_with("note: voters 3 -> 3, quorum 2 -> 2, tolerates 0 -> 1\n"),
        "{}",
        replaced.stderr
    );
    let names: Vec<String> = listed(&raftctl).into_iter().map(|(name, _)| name).collect();
    assert!(
        names.contains(&"n4".to_owned()) && !names.contains(&name),
        "{names:?}"
    );
    let health = raftctl.run(&["health"]).text();
    assert!(health.contains("3 of 3 members up"), "{health}");
}

#[tokio::test]
async fn adding_an_unreachable_node_is_exit_code_5() {
    let cluster = Cluster::single(&[]).await;
    let raftctl = cluster.raftctl(0);
    let nobody = format!("127.0.0.1:{}", free_port());
    let refused = raftctl.run(&["members", "add", &nobody]);
    assert_eq!((refused.code, refused.text().as_str()), (5, ""));
    let says = format!("error: the node at {nobody} cannot become a member: ");
    assert!(refused.stderr.contains(&says), "{}", refused.stderr);
    assert!(
        refused.stderr.contains("raftnoded --wait"),
        "{}",
        refused.stderr
    );
    assert_eq!(listed(&raftctl), voters(&["n1"]));
}

#[tokio::test]
async fn a_node_that_fails_while_it_is_added_is_exit_code_7() {
    let mut cluster = Cluster::single(&[]).await;
    let raftctl = cluster.raftctl(0);
    let second = waiting(&mut cluster).await;
    let address = cluster.address(second).to_owned();
    let added = raftctl.run(&["members", "add", &address, "--learner", "--no-wait"]);
    ok(&added);
    wait_for("it is a learner", async || {
        (listed(&raftctl).get(1)?.1 == "learner").then_some(())
    })
    .await;
    cluster.member(second).kill();
    let late = raftctl.run(&["members", "promote", "n2", "--wait-for", "1s"]);
    assert_eq!(
        (late.code, late.text().as_str()),
        (7, ""),
        "{}",
        late.stderr
    );
    assert!(
        late.stderr
            .contains("is not complete after 1s: n2 unreachable"),
        "{}",
        late.stderr
    );
    // The cluster completes the change when the node is back.
    cluster.member(second).start();
    wait_for("it votes", async || {
        (listed(&raftctl) == voters(&["n1", "n2"])).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_change_stops_waiting_for_a_member_that_is_removed() {
    let mut cluster = Cluster::single(&[]).await;
    let raftctl = cluster.raftctl(0);
    let second = waiting(&mut cluster).await;
    ok(&raftctl.run(&["members", "add", cluster.address(second), "--learner"]));
    cluster.member(second).kill();

    let other = cluster.raftctl(0);
    let promotion = std::thread::spawn(move || other.run(&["members", "promote", "n2"]));
    wait_for("it is to vote", async || {
        (listed(&raftctl)[1].1 == "joining").then_some(())
    })
    .await;
    ok(&raftctl.run(&["members", "remove", "n2"]));

    let ended = promotion.join().expect("raftctl");
    assert_eq!(ended.code, 7);
    assert!(ended.stderr.contains("has removed n2 (id 2)"), "{ended:?}");
}

#[tokio::test]
async fn a_membership_change_survives_a_leader_failure() {
    let mut cluster = Cluster::start(&[]).await;
    cluster.settled().await;
    let leader = cluster.leader().await;
    let other = cluster.follower().await;
    let fresh = waiting(&mut cluster).await;
    let raftctl = cluster.raftctl(other);
    let address = cluster.address(fresh).to_owned();
    let adding = tokio::task::spawn_blocking(move || {
        raftctl.run(&["--timeout", "20s", "members", "add", &address])
    });
    wait_for("the node is known", async || {
        let members = cluster.status(other).await?.members;
        (members.len() == 4).then_some(())
    })
    .await;
    cluster.member(leader).kill();
    let added = adding.await.expect("raftctl ends");
    // The change may be complete before the leader dies, so the tolerance varies.
    let (text, begins) = (ok(&added), "OK  added n4 (id 4)  voters 4  quorum 3  ");
    assert!(text.starts_with(begins), "{text}");
}

#[tokio::test]
async fn a_dead_member_does_not_count_when_another_one_is_added() {
    let mut cluster = Cluster::start(&[]).await;
    cluster.settled().await;
    let (leader, dead) = (cluster.leader().await, cluster.follower().await);
    cluster.member(dead).kill();
    let fresh = waiting(&mut cluster).await;
    let raftctl = cluster.raftctl(leader);
    let added = raftctl.run(&["members", "add", cluster.address(fresh)]);
    let text = "OK  added n4 (id 4)  voters 4  quorum 3  tolerates 0\n";
    assert_eq!(ok(&added), text);
    let effect = "note: voters 3 -> 4, quorum 2 -> 3, tolerates 0 -> 0\n";
    assert!(added.stderr.contains(effect), "{}", added.stderr);
}

#[tokio::test]
async fn leadership_can_be_transferred() {
    let cluster = Cluster::start(&[]).await;
    cluster.settled().await;
    let old = cluster.leader().await;
    let new = cluster.follower().await;
    let raftctl = cluster.raftctl(0);
    let name = format!("n{}", new + 1);
    let moved = ok(&raftctl.run(&["leader", "transfer", &name, "--yes"]));
    let begins = format!("OK  leader n{} -> {name}  took ", old + 1);
    assert!(moved.starts_with(&begins), "{moved}");
    assert_eq!(cluster.leader().await, new);
    let object = &raftctl
        .run(&["leader", "transfer", "--yes", "-o", "json"])
        .objects()[0];
    assert_eq!(object["from"], *name);
    assert_ne!(object["to"], *name);
    let status = cluster.status(cluster.leader().await).await;
    assert_eq!(object["term"], status.expect("status").term.to_string());
}

#[tokio::test]
async fn a_closed_cluster_finds_nodes_by_their_ports_for_clients() {
    let mut cluster = closed::start(1, &[]).await;
    for command in [&["add", "--learner"][..], &["replace", "--yes", "n2"]] {
        let new = cluster.add(&["--wait"]);
        cluster.member(new).start();
        let arguments = [&["-o", "json", "members"], command, &[cluster.address(new)]].concat();
        let added = wait_for("the node is added", async || {
            let run = cluster.raftctl(0).run(&arguments);
            (run.code == 0).then_some(run)
        })
        .await;
        let peer = cluster.members()[new].peer();
        assert_eq!(added.objects()[0]["peer_address"], peer);
    }
}

#[tokio::test]
async fn a_script_adds_its_own_options_to_an_invitation_of_a_closed_cluster() {
    let mut cluster = closed::start(3, &[]).await;
    cluster.settled().await;
    let (leader, lost) = (cluster.leader().await, cluster.follower().await);
    let name = cluster.members()[lost].name().to_owned();
    cluster.member(lost).kill();
    let raftctl = cluster.raftctl(leader);
    let printed = raftctl
        .run(&["members", "invite", "--replace", &name])
        .text();
    let secret = printed.strip_prefix("env RAFTNODED_TOKEN=").expect("token");
    let mut words: Vec<&str> = secret.split_whitespace().collect();
    let token = words.remove(0);
    words.extend(["--token", token]);
    assert_eq!(words[2], cluster.members()[leader].peer());
    // The harness gives the program and the name.
    let given: Vec<&str> = words.drain(3..5).collect();
    assert_eq!((words[0], given), ("raftnoded", vec!["--name", &name]));
    let local = format!("--local={}", cluster.members()[leader].data().display());
    let (shown, _) = Terminal::raftctl("", &[&local, "members", "invite"]).finish();
    assert!(shown.contains(" --data-dir raftnode-n4"), "{shown}");
    let new = cluster.add(&words[1..]);
    cluster.member(new).rename(&name);
    cluster.member(new).start();
    wait_for("the new node has the place of the old one", async || {
        let members = cluster.status(leader).await?.members;
        let has_new = members
            .iter()
            .any(|it| it.client_address == cluster.address(new) && it.voter);
        (has_new && members.len() == 3).then_some(())
    })
    .await;
}

#[tokio::test]
async fn removing_a_healthy_member_needs_confirmation() {
    let cluster = Cluster::start(&[]).await;
    cluster.settled().await;
    let leader = cluster.leader().await;
    let name = format!("n{}", cluster.follower().await + 1);
    let arguments = ["members", "remove", name.as_str()];
    for (answer, code, left) in [("\r", 10, 3), ("n", 10, 3), ("y", 0, 2)] {
        let mut terminal = Terminal::raftctl(cluster.address(leader), &arguments);
        terminal.expect("Continue? [y/N]");
        assert!(
            terminal
                .text()
                .contains("voters 3 -> 2, quorum 2 -> 2, tolerates 1 -> 0"),
            "{}",
            terminal.text()
        );
        terminal.press(answer);
        let (shown, ended) = terminal.finish();
        assert_eq!(ended, code, "{shown}");
        assert_eq!(listed(&cluster.raftctl(leader)).len(), left);
    }
}
