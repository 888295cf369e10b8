//! A command that does not do what its user means says so.

use super::{
    exec::done,
    history::{run, write},
    single,
    undo::{has, import, lines},
};
use crate::harness::cluster::{Access, Cluster, Raftctl, Terminal, wait_for};

#[tokio::test]
async fn a_folder_in_the_place_of_a_key_gets_a_hint() {
    let cluster = Access::Closed.start(1, &[]).await;
    let raftctl = cluster.raftctl(0);
    let first = write(&raftctl, "put config app/pool 10");
    write(&raftctl, "put config old/pool 1");
    write(&raftctl, "del config old/pool");
    let (list, prefix) = ("`raftctl ls config app/`", "use --prefix app/ ");
    for (line, code, hint) in [
        ("get config app", 3, list),
        ("get config app/ --all", 3, list),
        ("touch config app/ --no-ttl", 3, list),
        ("groups config app/", 3, list),
        ("bloom info config app/", 3, list),
        ("history purge config app/ --yes", 0, list),
        ("history config app", 0, prefix),
        ("history config old/", 0, "use --prefix old/ "),
        ("diff config app/ --from @", 0, prefix),
        ("undo config app/", 3, prefix),
        ("undo config app/ --to @", 0, prefix),
        ("undo -q config app/ --to @ --yes", 0, prefix),
    ] {
        let ran = run(&raftctl, &line.replace('@', &first.to_string()));
        assert_eq!(ran.code, code, "{line}: {ran:?}");
        assert_eq!(ran.stderr.matches(hint).count(), 1, "{line}: {ran:?}");
    }
    run(&raftctl, "del -q config app/po").prints("");

    let token = done(&raftctl, "user add web read:config/app/x");
    let web = raftctl.with_token(Some(&token.trim().parse().expect("token")));
    let refused = run(&web, "get config app/po");
    assert!(
        refused.code == 8 && !refused.stderr.contains("pool"),
        "{refused:?}"
    );
    has(
        &refused.stderr,
        "`raftctl user set web --add read:config/app/`",
    );
    let stranger = Raftctl::new(cluster.address(0));
    has(&run(&stranger, "get config k").stderr, "`raftctl login ");
}

#[tokio::test]
async fn the_lease_of_another_user_gets_no_advice_to_become_an_admin() {
    let cluster = Access::Closed.start(1, &[]).await;
    let raftctl = cluster.raftctl(0);
    write(&raftctl, "put config n 1");
    let granted = done(&raftctl, "lease grant 1h -o plain");
    let id = granted.split('\t').next().expect("id");
    let token = done(&raftctl, "user add web write:config");
    let web = raftctl.with_token(Some(&token.trim().parse().expect("token")));

    let txn =
        r#"{"namespace": "config", "then": [{"put": {"key": "n", "value": "2", "lease": @}}]}"#;
    let txn = txn.replace('@', id);
    let mut refusals = vec![web.run_with_input(txn.as_bytes(), &["txn"])];
    for line in [
        "lease revoke",
        "lease keepalive",
        "lease show",
        "put config n 2 --lease",
        "touch config n --lease",
        "incr config n --lease",
    ] {
        refusals.push(run(&web, &format!("{line} {id}")));
    }

    for refused in refusals {
        assert_eq!(refused.code, 8, "{refused:?}");
        has(
            &refused.stderr,
            &format!("lease {id} belongs to another user"),
        );
        has(&refused.stderr, "lease grant TTL`");
        assert!(!refused.stderr.contains("--add"), "{refused:?}");
    }
}

#[tokio::test]
async fn a_user_with_one_folder_gets_advice_that_fits() {
    let cluster = Access::Closed.start(1, &[]).await;
    let raftctl = cluster.raftctl(0);
    write(&raftctl, "put config app/pool 10");
    let token = done(&raftctl, "user add web write:config/app/ read:config/ro/");
    let web = raftctl.with_token(Some(&token.trim().parse().expect("token")));

    for line in [
        "diff config --prefix app/ --from 1h",
        "undo config --prefix app/ --to 1h --dry-run",
    ] {
        let ran = run(&web, line);
        assert_eq!(ran.code, 4, "{line}: {ran:?}");
        has(&ran.stderr, "the namespace may be younger");
        has(&ran.stderr, "the earliest moment is revision ");
    }

    for (line, grant) in [
        ("cp config app/pool ro/pool", "write:config/ro/"),
        ("cp config secret/p app/p", "read:config/secret/"),
        ("export config --prefix secret/", "read:config/secret/"),
        ("diff config secret/p --from 1m", "read:config/secret/"),
        ("history config secret/p", "read:config/secret/"),
        ("count config secret/", "read:config/secret/"),
        ("lock config job", "write:config/job/"),
        ("lock config job --show", "read:config/job/"),
        ("elect config job me", "write:config/job/"),
        ("register config web/1 here", "write:config/web/"),
        ("groups config secret/s", "read:config/secret/"),
        ("bloom add config ro/f item", "write:config/ro/"),
        ("hll merge config app/h secret/h", "read:config/secret/"),
        (
            "del config app/k a/k b/k",
            "write:config/a/ write:config/b/",
        ),
    ] {
        let ran = run(&web, line);
        assert_eq!(ran.code, 8, "{line}: {ran:?}");
        has(&ran.stderr, &format!("--add {grant}`"));
    }
    let refused = import(&web, "config --prefix ro/", &lines("k", 2, "v"));
    has(&refused.stderr, "--add write:config/ro/");

    let txn = br#"{
        "namespace": "config",
        "compare": [{"key": "secret/p", "exists": true}],
        "then": [{"put": {"key": "app/p", "value": "1"}}],
        "else": [{"delete": {"key": "ro/p"}}]
    }"#;
    let refused = web.run_with_input(txn, &["txn"]);
    has(
        &refused.stderr,
        "--add write:config/ro/ read:config/secret/`",
    );
}

#[tokio::test]
async fn an_invitation_for_this_machine_has_what_is_free() {
    for (access, line) in [
        (Access::Open, "members invite"),
        (Access::Closed, "members invite --same-machine"),
    ] {
        let cluster = access.start(1, &[]).await;
        let printed = done(&cluster.raftctl(0), line);
        let value = |name: &str| {
            let mut words = printed.split_whitespace().skip_while(|it| *it != name);
            words.nth(1).unwrap_or_else(|| panic!("{name}: {printed}"))
        };
        assert_eq!(value("--join"), cluster.members()[0].peer());
        assert_eq!(
            [value("--name"), value("--data-dir")],
            ["n2", "raftnode-n2"]
        );
        let taken = [cluster.address(0), value("--join"), value("--listen")];
        assert!(!taken[..2].contains(&taken[2]) && !taken.contains(&value("--peer-listen")));
    }
}

#[tokio::test]
async fn a_list_on_a_terminal_keeps_to_what_is_useful() {
    let (cluster, raftctl, _) = single().await;
    let keys = lines(&"k".repeat(64), 150, &"v".repeat(200));
    import(&raftctl, "-q default", &keys).prints("");
    let shown = |words: &[&str]| Terminal::raftctl(cluster.address(0), words).finish().0;
    let rows = |text: &str| {
        text.lines()
            .filter(|it| it.contains(&"v".repeat(20)))
            .count()
    };
    let first = shown(&["ls", "default"]);
    assert_eq!(rows(&first), 100, "{first}");
    has(&first, "--all");
    assert_eq!(rows(&shown(&["ls", "default", "--all"])), 150);
    assert_eq!(rows(&done(&raftctl, "ls default")), 150);

    done(&raftctl, &format!("ns create {}", "n".repeat(45)));
    let names = shown(&["ls"]);
    assert!(!names.contains("CREATE") && !names.contains('…'), "{names}");
}

#[tokio::test]
async fn without_a_majority_the_status_has_no_leader() {
    let mut cluster = Cluster::start(&[]).await;
    let leader = cluster.leader().await;
    for index in (0..3).filter(|index| *index != leader) {
        cluster.member(index).kill();
    }
    wait_for("the status agrees with a write", async || {
        let status = run(&cluster.raftctl(leader), "status").text();
        status.contains("has no majority)").then_some(())
    })
    .await;
}
