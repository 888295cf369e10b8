//! The dashboard acts on marked rows, and changes the settings of a namespace.

use std::{fs, time::Duration};

use common::{
    client::Namespace,
    types::{NamespaceSettings, Operation, Put, Txn},
};

use super::tui::{answer, quit};
use crate::harness::cluster::{Cluster, Kind, Screen};

/// Creates the rows `a`, `ab`, `jobs/` and `z` in `app/`. The folder has more keys than one request changes.
async fn shop(cluster: &Cluster, jobs: u32) -> Namespace {
    let client = cluster.client().await;
    let jobs = (1..jobs).map(|number| format!("jobs/{number}"));
    let names = jobs.chain(["a", "ab", "z"].map(str::to_owned));
    let put = |name| Operation::Put(Put::new("shop", format!("app/{name}"), "v"));
    let txn = Txn {
        then: names.map(put).collect(),
        ..Txn::default()
    };
    client.write(txn).await.expect("puts");
    let lease = client
        .grant_lease(Duration::from_secs(600))
        .await
        .expect("a lease");
    let shop = client.namespace("shop");
    shop.put("app/jobs/lock", "v")
        .lease(lease.id)
        .await
        .expect("a put");
    shop
}

fn open(cluster: &Cluster, arguments: &[&str]) -> Screen {
    Screen::open(&cluster.endpoints(), arguments, &Kind::default())
}

/// Marks `a` and `jobs/`, presses a key, and waits for the count in its dialog.
fn act(screen: &mut Screen, key: &str) {
    screen.expect("jobs/");
    screen.press(&format!("kkkmjm{key}"));
    screen.expect("1 key and 1 folder");
    screen.expect("keys in total");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ttl_is_set_and_removed_except_on_leased_keys() {
    let cluster = Cluster::single(&[]).await;
    let shop = shop(&cluster, 600).await;
    let get = async |key: &'static str| shop.get(key).await.expect("a get").expect("a key");
    let mut screen = open(&cluster, &["shop", "app/"]);
    for (typed, expires, result) in [
        ("1h", true, "set the TTL of 600 keys to 1h"),
        ("none", false, "removed the TTL of 600 keys"),
    ] {
        act(&mut screen, "t");
        answer(&mut screen, &format!("{typed}\r\r"));
        screen.expect(&format!("{result}; skipped 1 key with a lease"));
        for key in ["app/a", "app/jobs/99"] {
            assert_eq!(get(key).await.ttl.is_some(), expires, "{key}");
        }
        assert_eq!(get("app/ab").await.ttl, None);
        assert!(get("app/jobs/lock").await.lease.is_some());
    }
    quit(screen);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_small_delete_is_one_revision_and_a_large_one_takes_steps() {
    let cluster = Cluster::single(&[]).await;
    for (jobs, effect, restored) in [
        (600, "This can be undone", 602),
        (10_001, "It takes 2 steps", 10_002),
    ] {
        let shop = shop(&cluster, jobs).await;
        let mut screen = open(&cluster, &["shop", "app/"]);
        act(&mut screen, "\x04");
        screen.expect(effect);
        answer(&mut screen, "\t\r");
        assert_eq!(shop.count("").await.expect("a count"), 2);
        screen.press("U");
        screen.expect("Undo revision");
        answer(&mut screen, "\t\r");
        screen.expect("restored");
        assert!(shop.count("").await.expect("a count") >= restored);
        assert_eq!(
            shop.get("app/a").await.expect("a get").is_some(),
            jobs == 600
        );
        quit(screen);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_only_dashboard_exports_to_a_new_file() {
    let cluster = Cluster::single(&[]).await;
    shop(&cluster, 600).await;
    let taken = cluster.directory().join("out").display().to_string();
    fs::write(&taken, "mine").expect("a file");
    let mut screen = open(&cluster, &["shop", "app/", "--read-only"]);
    act(&mut screen, "x");
    screen.press(&format!("\x15{taken}\r\r"));
    screen.expect("exists already");
    answer(&mut screen, "\t.jsonl\r\r");
    screen.expect("exported 601 keys");
    quit(screen);
    assert_eq!(fs::read(&taken).expect("a file"), b"mine");
    let imported = cluster
        .raftctl(0)
        .run(&["import", "copy", &format!("{taken}.jsonl")]);
    assert_eq!(imported.code, 0);
    let copy = cluster.client().await.namespace("copy");
    assert_eq!(copy.count("").await.expect("a count"), 601);
    assert_eq!(copy.get("app/ab").await.expect("a get"), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_edited_settings_of_a_namespace_change() {
    let cluster = Cluster::single(&[]).await;
    let client = cluster.client().await;
    let mut settings = NamespaceSettings {
        max_keys: Some(5),
        max_bytes: Some(1_234_567),
        ..NamespaceSettings::default()
    };
    client
        .create_namespace("cache")
        .settings(settings)
        .await
        .expect("a namespace");
    let mut screen = open(&cluster, &["--screen", "namespaces"]);
    screen.expect("cache");
    screen.press("e10m\r\x15");
    screen.expect("max keys: 5 → none");
    answer(&mut screen, "\r\r\r\r");
    quit(screen);
    (settings.max_keys, settings.default_ttl) = (None, Some(Duration::from_secs(600)));
    let listed = client.namespaces().await.expect("a list");
    assert!(
        listed.iter().any(|it| it.settings == settings),
        "{listed:?}"
    );
}
