//! What an undo covers: printed commands, locks, lost elements, moved secrets, patterns and users.

use std::process::{Command, Stdio};

use common::{token::Token, types::Consistency};
use hyper::Method;
use serde_json::{Value, json};

use super::{
    history::{run, write},
    put, single,
    undo::{has, import, lines},
};
use crate::harness::{
    cluster::{Access, Cluster, Http, Raftctl, Run, contents, finish, program},
    resp,
};

/// Runs a command that must succeed.
#[track_caller]
fn succeeds(raftctl: &Raftctl, line: &str) -> Run {
    let ran = run(raftctl, line);
    assert_eq!(ran.code, 0, "{line}: {}", ran.stderr);
    ran
}

/// Returns both streams of a command.
fn said(ran: &Run) -> String {
    ran.text() + &ran.stderr
}

/// Confirms a printed command in a shell.
fn paste(cluster: &Cluster, line: &str) -> Run {
    let script = format!("raftctl() {{ \"$PROGRAM\" --yes \"$@\"; }}\n{line}");
    let mut shell = Command::new("bash");
    shell.env_clear().env("PROGRAM", program("raftctl"));
    shell.env("RAFTCTL_ENDPOINTS", cluster.address(0));
    finish(
        shell.args(["--norc", "-c", &script]).stdin(Stdio::null()),
        None,
    )
}

/// Returns the revision of the latest change of a key.
#[track_caller]
fn latest(raftctl: &Raftctl, key: &str) -> u64 {
    write(raftctl, &format!("history default {key}"))
}

/// Creates a user, and returns raftctl with its token.
fn user(admin: &Raftctl, name_and_grants: &str) -> Raftctl {
    let added = succeeds(admin, &format!("user add {name_and_grants}"));
    let token: Token = added.text().trim().parse().expect("token");
    admin.clone().with_token(Some(&token))
}

/// Imports more keys than one batch has, and a list that needs a draft.
fn load(raftctl: &Raftctl, namespace: &str, prefix: &str) -> Run {
    let list =
        json!({"key": format!("{prefix}jobs"), "collection": {"type": "list", "length": 1100}});
    let elements = "{\"element\":{\"value\":\"job\"}}\n".repeat(1100);
    let [before, after] = ["a", "z"].map(|it| lines(&format!("{prefix}{it}"), 550, "v"));
    let loaded = import(
        raftctl,
        namespace,
        &format!("{before}{list}\n{elements}{after}"),
    );
    assert_eq!(loaded.code, 0, "{}", loaded.stderr);
    loaded
}

/// Fills `new/` with a command, lets another client write, and then runs the undo that the command has printed.
async fn revert_later(verb: &str) {
    let (cluster, raftctl, direct) = single().await;
    let mut redis = resp::Client::connect(cluster.address(0));
    for (namespace, conflicts) in [("calm", false), ("busy", true)] {
        let mut state = async || {
            let values = contents(&direct, namespace, Consistency::Linearizable).await;
            let lists =
                format!("SELECT {namespace}; LLEN old/jobs; LLEN new/jobs; KEYS *:loading:*");
            (values, redis.run(&lists))
        };
        write(&raftctl, &format!("put {namespace} new/stock 10"));
        if verb != "import" {
            load(&raftctl, namespace, "old/");
        }
        let mut expected = state().await;
        let ran = match verb {
            "import" => load(&raftctl, namespace, "new/"),
            _ => succeeds(
                &raftctl,
                &format!("{verb} {namespace} --prefix old/ new/ --yes"),
            ),
        };
        let offer = ran
            .stderr
            .lines()
            .find_map(|it| it.split_once("to revert this: "));
        let (_, offer) = offer.unwrap_or_else(|| panic!("no offer: {}", ran.stderr));

        let later = ["new/stock", "new/order", "old/order"].into_iter();
        for key in later.chain(conflicts.then_some("new/z7")) {
            direct.put(namespace, key, "later").await.expect("put");
            expected.0.insert(key.into(), "later".into());
        }
        let filled = state().await;
        assert!(filled.1.ends_with("; 1100; []"), "{}", filled.1);
        if conflicts {
            expected = filled;
        }

        let undone = paste(&cluster, offer);
        assert_eq!(
            undone.code,
            if conflicts { 4 } else { 0 },
            "{offer}\n{}",
            undone.stderr
        );
        let found = state().await;
        assert_eq!(found.1, expected.1, "{offer}");
        assert!(
            found.0 == expected.0,
            "{offer}: {} keys, not {}",
            found.0.len(),
            expected.0.len()
        );
        let history = succeeds(&raftctl, &format!("history {namespace} --prefix new/j"));
        for text in [ran, undone, history].each_ref().map(said) {
            assert!(!text.contains(":loading:"), "{text}");
        }
    }
}

#[tokio::test]
async fn the_printed_undo_of_an_import_reverts_only_its_own_writes_or_refuses() {
    revert_later("import").await;
}

#[tokio::test]
async fn the_printed_undo_of_a_copy_reverts_only_its_own_writes_or_refuses() {
    revert_later("cp").await;
}

#[tokio::test]
async fn the_printed_undo_of_a_move_reverts_only_its_own_writes_or_refuses() {
    revert_later("mv").await;
}

#[tokio::test]
async fn only_an_undo_that_names_a_redis_lock_frees_it_or_gives_it_back() {
    let (cluster, raftctl, direct) = single().await;
    let mut redis = resp::Client::connect(cluster.address(0));
    put(&direct, "pool", "10").await;
    for (key, is_released) in [("held:mail", false), ("free:mail", true)] {
        assert_eq!(redis.run(&format!("SET {key} ann NX PX 3600000")), "OK");
        if is_released {
            assert_eq!(redis.run(&format!("DEL {key}")), "1");
        }
        let (now, before) = if is_released {
            ("nil", "ann")
        } else {
            ("ann", "nil")
        };
        let revision = latest(&raftctl, key);
        put(&direct, "pool", "0").await;

        // An undo that has only the lock to change refuses.
        for (selection, code) in [
            (format!("--prefix {}", &key[..5]), 4),
            (format!("--revision {revision}"), 4),
            (format!("--to {}", revision - 1), 0),
        ] {
            let undone = run(&raftctl, &format!("undo default {selection} --yes"));
            assert_eq!(undone.code, code, "{selection}: {}", said(&undone));
            has(&said(&undone), "lock");
            assert_eq!(redis.run(&format!("GET {key}")), now, "{selection}");
        }
        assert_eq!(redis.run("GET pool"), "10");

        succeeds(&raftctl, &format!("undo default {key} --yes"));
        assert_eq!(redis.run(&format!("GET {key}")), before);
    }
}

#[tokio::test]
async fn a_rollback_spares_a_lock_without_a_ttl_but_restores_flushed_data() {
    let (cluster, raftctl, _direct) = single().await;
    let mut redis = resp::Client::connect(cluster.address(0));
    assert_eq!(
        redis.run("SETNX released ann; SETNX user:1 ann; SETNX user:2 bob"),
        "1; 1; 1"
    );
    let before = latest(&raftctl, "user:2");
    assert_eq!(
        redis.run("DEL released; FLUSHDB; SETNX held bob"),
        "1; OK; 1"
    );

    succeeds(&raftctl, &format!("undo default --to {before} --yes"));
    assert_eq!(
        redis.run("MGET released held user:1 user:2"),
        "[nil bob ann bob]"
    );
}

#[tokio::test]
async fn a_moved_lock_does_not_move_back_unless_it_is_named() {
    let (cluster, raftctl, _direct) = single().await;
    let mut redis = resp::Client::connect(cluster.address(0));
    assert_eq!(
        redis.run("SET app:lock ann NX PX 3600000; SET app:pool 10"),
        "OK; OK"
    );
    let moved = write(&raftctl, "mv default --prefix app: old:");

    succeeds(
        &raftctl,
        &format!("undo default --prefix old: --revision {moved} --yes"),
    );
    assert_eq!(redis.run("MGET app:lock app:pool old:lock"), "[nil 10 ann]");
    succeeds(&raftctl, "undo default old:lock --yes");
    assert_eq!(redis.run("GET app:lock"), "ann");
}

#[tokio::test]
async fn a_merge_does_not_mix_a_queue_with_the_one_that_has_overwritten_it() {
    let (cluster, raftctl, _direct) = single().await;
    let mut redis = resp::Client::connect(cluster.address(0));
    assert_eq!(redis.run("RPUSH stage t; RPUSH prod p"), "1; 1");
    let copied = write(&raftctl, "cp default stage prod --on-conflict overwrite");
    assert_eq!(redis.run("RPUSH prod new"), "2");

    let undone = run(
        &raftctl,
        &format!("undo default --revision {copied} --merge --yes"),
    );
    assert_eq!(undone.code, 4, "{}", said(&undone));
    assert_eq!(redis.run("LRANGE prod 0 -1"), "[t new]");
}

#[tokio::test]
async fn a_purge_follows_a_move_only_into_namespaces_that_its_user_manages() {
    let cluster = Access::Closed.start(1, &[]).await;
    let admin = cluster.raftctl(0);
    for line in [
        "put shop token a",
        "mv shop token vault token",
        "del vault token",
    ] {
        write(&admin, line);
    }

    let tenant = user(&admin, "tenant manage:shop");
    succeeds(&tenant, "history purge shop token --yes");
    has(
        &succeeds(&admin, "undo vault token --dry-run").text(),
        "recreate",
    );
    succeeds(&admin, "history purge shop token --yes");
    assert_eq!(run(&admin, "undo vault token --dry-run").code, 4);
}

#[tokio::test]
async fn a_merge_brings_back_a_list_that_ltrim_has_emptied() {
    let (cluster, raftctl, _direct) = single().await;
    let mut redis = resp::Client::connect(cluster.address(0));
    assert_eq!(
        redis.run("RPUSH q a b c; LTRIM q 1 0; RPUSH q d"),
        "3; OK; 1"
    );
    succeeds(&raftctl, "undo default q --merge --yes");
    assert_eq!(redis.run("LRANGE q 0 -1"), "[a b c d]");
}

#[tokio::test]
async fn a_merge_after_two_losses_refuses_and_lists_both() {
    let (cluster, raftctl, _direct) = single().await;
    let mut redis = resp::Client::connect(cluster.address(0));
    let undos = ["RPUSH q bad; DEL q", "RPUSH q a b c; LTRIM q 1 0"].map(|loss| {
        redis.run(loss);
        format!(
            "raftctl undo default q --revision {} --merge",
            latest(&raftctl, "q")
        )
    });

    let refused = run(&raftctl, "undo default q --merge --yes");
    assert_eq!(refused.code, 4, "{}", said(&refused));
    assert_eq!(redis.run("EXISTS q"), "0");
    for undo in &undos {
        has(&refused.stderr, undo);
    }

    let chosen = paste(&cluster, &undos[1]);
    assert_eq!(chosen.code, 0, "{}", chosen.stderr);
    assert_eq!(redis.run("LRANGE q 0 -1"), "[a b c]");
}

#[tokio::test]
async fn a_merge_leaves_out_a_member_that_was_removed_since() {
    let (cluster, raftctl, _direct) = single().await;
    let mut redis = resp::Client::connect(cluster.address(0));
    assert_eq!(
        redis.run("SADD s a b c; DEL s; SADD s b d; SREM s b"),
        "3; 1; 2; 1"
    );
    let told = said(&succeeds(&raftctl, "undo default s --merge --yes"));
    has(&told, "without the elements that clients have removed");
    assert!(!told.contains("to bring back"), "{told}");
    assert_eq!(redis.run("SMISMEMBER s a b c d"), "[1 0 1 1]");

    redis.run("XADD x 1-0 f v; XADD x 2-0 f v; DEL x; XADD x 3-0 f v; XDEL x 1-0");
    succeeds(&raftctl, "undo default x --merge --yes");
    assert_eq!(redis.run("XRANGE x - +"), "[[2-0 [f v]] [3-0 [f v]]]");
}

#[tokio::test]
async fn a_moved_secret_is_as_private_as_its_new_name_and_a_purge_follows_it() {
    let cluster = Access::Closed.start(1, &[]).await;
    let admin = cluster.raftctl(0);
    write(&admin, "put config public/colour green");
    let stored = write(&admin, "put config public/password hunter2");
    succeeds(&admin, "mv config public/password private/password --yes");
    write(&admin, "put config public/colour blue");
    let reader = user(&admin, "reader read:config/public/");

    let reads = [
        "history config --prefix public/ --diff".to_owned(),
        format!("diff config --prefix public/ --from {stored}"),
        "history config public/password --diff".to_owned(),
        format!("get config public/password --revision {stored}"),
    ];
    let assert_hidden = |raftctl: &Raftctl| {
        for line in &reads {
            let text = said(&run(raftctl, line));
            assert!(!text.contains("hunter2"), "{line}: {text}");
        }
    };
    for line in &reads {
        has(&succeeds(&admin, line).text(), "hunter2");
    }
    for line in &reads[..2] {
        has(&succeeds(&reader, line).text(), "green");
    }
    assert_hidden(&reader);

    write(&admin, "del config private/password");
    assert_hidden(&reader);
    succeeds(&admin, "history purge config private/password --wait --yes");
    assert_hidden(&admin);
    has(&succeeds(&admin, &reads[0]).text(), "green");
}

/// Sends `history`, `diff` or `undo` with some options, and returns the sorted keys of the reply.
async fn select(
    cluster: &Cluster,
    over: &str,
    name: &str,
    options: &[(&str, &str)],
) -> Vec<String> {
    let (method, list) = match name {
        "history" => (Method::GET, "changes"),
        "diff" => (Method::GET, "differences"),
        _ => (Method::POST, "keys"),
    };
    let options = Vec::from_iter(
        options
            .iter()
            .map(|(name, value)| format!("{name}={value}")),
    );
    let objects = if over == "http" {
        let path = format!("/v1/{name}/{over}?{}", options.join("&"));
        let response = Http::new(cluster.address(0))
            .send(method, &path, &[], "")
            .await;
        let response = response.expect("response");
        assert_eq!(response.status(), 200, "{path}: {response:?}");
        let body: Value = serde_json::from_slice(response.body()).expect("JSON");
        body[list].as_array().expect(list).clone()
    } else {
        let line = format!("-o json --yes {name} {over} --{}", options.join(" --"));
        let objects = succeeds(&cluster.raftctl(0), &line).objects();
        match name {
            "undo" => objects[0][list].as_array().expect(list).clone(),
            _ => objects,
        }
    };
    let mut keys = Vec::from_iter(
        objects
            .iter()
            .filter_map(|it| Some(it["key"].as_str()?.to_owned())),
    );
    keys.sort();
    keys
}

/// The ways to [`select`]. Each has a namespace with its name.
const WAYS: [&str; 2] = ["raftctl", "http"];

#[tokio::test]
async fn a_pattern_restores_one_kubernetes_namespace_and_nothing_that_others_deleted() {
    let (cluster, raftctl, direct) = single().await;
    let shop = ["/registry/pods/shop/web", "/registry/services/shop/web"];
    let all = [
        shop[0],
        "/registry/pods/blog/web",
        shop[1],
        "/registry/pods/shop2/web",
    ];
    for over in WAYS {
        let [.., full] = all.map(|key| write(&raftctl, &format!("put {over} {key} v")).to_string());
        for key in all {
            write(&raftctl, &format!("del {over} {key}"));
        }

        let glob = ("glob", "/registry/*/shop/*");
        let changes = select(&cluster, over, "history", &[glob]).await;
        assert_eq!(changes, [shop[0], shop[0], shop[1], shop[1]], "{over}");
        for (name, moment) in [("diff", "from"), ("undo", "to")] {
            let keys = select(&cluster, over, name, &[glob, (moment, &full)]).await;
            assert_eq!(keys, shop, "{name} over {over}");
        }
        let stored = contents(&direct, over, Consistency::Linearizable).await;
        assert_eq!(Vec::from_iter(stored.into_keys()), shop, "{over}");
    }
}

#[tokio::test]
async fn an_empty_variable_as_the_pattern_reverts_nothing() {
    let (_cluster, raftctl, _direct) = single().await;
    write(&raftctl, "put default a 1");
    assert_eq!(run(&raftctl, "undo default --glob= --yes").code, 2);
    run(&raftctl, "get default a").prints("1");
}

#[tokio::test]
async fn an_undo_for_a_user_reverts_only_the_actions_of_that_user() {
    let cluster = Access::Closed.start(1, &[]).await;
    let admin = cluster.raftctl(0);
    let [ada, bob] =
        ["ada", "bob"].map(|it| user(&admin, &format!("{it} write:raftctl write:http")));
    for over in WAYS {
        let [.., good] =
            ["a", "b", "c"].map(|key| write(&admin, &format!("put {over} {key} old")).to_string());
        write(&ada, &format!("put {over} a ada"));
        write(&bob, &format!("put {over} b bob"));
        write(&ada, &format!("del {over} c"));
        write(&bob, &format!("put {over} d bob"));

        let by_ada = ("user", "ada");
        for (name, options) in [
            ("history", &[by_ada][..]),
            ("diff", &[by_ada, ("from", &good)]),
            ("undo", &[by_ada, ("to", &good)]),
        ] {
            let keys = select(&cluster, over, name, options).await;
            assert_eq!(keys, ["a", "c"], "{name} over {over}");
        }
        for (key, value) in [("a", "old"), ("b", "bob"), ("c", "old"), ("d", "bob")] {
            run(&admin, &format!("get {over} {key}")).prints(value);
        }
    }

    // A misspelled name must not look like a user without changes.
    let unknown = run(&admin, "history http --user adda");
    assert!(
        unknown.code != 0 && unknown.stderr.contains("adda"),
        "{}",
        said(&unknown)
    );

    // With `--keep-newer`, a moment only brings back what the user has deleted.
    let good = write(&ada, "put http e old");
    for line in ["put http a ada", "del http b"] {
        write(&ada, line);
    }
    write(&bob, "del http c");
    succeeds(
        &admin,
        &format!("undo http --user ada --to {good} --keep-newer --yes"),
    );
    run(&admin, "get http a").prints("ada");
    run(&admin, "get http b").prints("bob");
    assert_ne!(run(&admin, "get http c").code, 0);
}

#[tokio::test]
async fn a_diff_of_binary_values_shows_their_text() {
    let (_cluster, raftctl, direct) = single().await;
    let old = direct.put("default", "pod", &b"k8s\0\xff\x0anginx:1.26\x12\xfe"[..]);
    let old = old.await.expect("put").revision;
    let new = direct.put("default", "pod", &b"k8s\0\xff\x0anginx:1.27\x12\xfe"[..]);
    new.await.expect("put");
    for line in [
        format!("diff default --from {old}"),
        "history default pod --diff".to_owned(),
    ] {
        let shown = succeeds(&raftctl, &format!("-o table {line}")).text();
        for part in ["(binary value", "-nginx:1.26", "+nginx:1.27"] {
            has(&shown, part);
        }
    }
}
