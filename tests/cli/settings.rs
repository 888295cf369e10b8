//! The settings of a namespace change in the same way through `raftctl`, HTTP and the dashboard.

use std::time::Duration;

use common::{
    ErrorCode,
    protocol::{Configure, Recipient},
    types::Change,
};
use serde_json::{Value, json};

use super::{
    exec::done,
    history::{fails, object, run},
    tui::{answer, quit},
};
use crate::harness::{
    cluster::{Cluster, Kind, Screen},
    curl::Http,
};

/// Creates a cache with 100 keys of 3 bytes.
async fn fill_cache(cluster: &Cluster, name: &str) {
    done(&cluster.raftctl(0), &format!("ns create {name} --evict"));
    let cache = cluster.client().await.namespace(name);
    for key in 0..100 {
        cache.put(format!("{key:02}"), "v").await.expect("put");
    }
}

#[tokio::test]
async fn a_former_cache_keeps_its_keys_and_a_refusal_changes_nothing() {
    let cluster = Cluster::single(&[]).await;
    let (raftctl, http) = (cluster.raftctl(0), Http::new(&cluster));
    fill_cache(&cluster, "one").await;
    fill_cache(&cluster, "two").await;
    let set = run(&raftctl, "ns set one --evict off --max-keys 10");
    assert!(set.stderr.contains("only deletes are accepted"), "{set:?}");
    let key = ["-H", "Idempotency-Key: k"];
    let patch = || http.send("PATCH", "/v1/ns/two?evict=false&max_keys=10", &key);
    assert_eq!(patch().expect(200).json(), patch().expect(200).json());
    for name in ["one", "two"] {
        let space = object(&raftctl, &format!("ns describe {name}"));
        assert_eq!(
            json!([space["keys"], space["max_keys"], space["evict"]]),
            json!([100, 10, null])
        );
    }

    object(&raftctl, "ns create etcd --etcd --history 2h");
    let before = object(&raftctl, "ns describe etcd");
    fails(
        &raftctl,
        "ns set etcd --history 1h --default-ttl 1m -q",
        2,
        "invalid",
    );
    http.send("PATCH", "/v1/ns/etcd?max_keys=1&history=off", &[])
        .fails(400, "invalid");
    assert_eq!(object(&raftctl, "ns describe etcd"), before);
}

#[tokio::test]
async fn a_new_etcd_namespace_takes_no_default_ttl() {
    let cluster = Cluster::single(&[]).await;
    // `raftctl` rejects these options itself.
    let mut change = Configure {
        recipient: Recipient::NewForEtcd,
        ..Configure::default()
    };
    change.limits.name = "etcd".to_owned();
    change.limits.default_ttl = Change::Set(Duration::from_secs(60));
    let refused = cluster.client().await.configure(&change).await;
    assert_eq!(refused.expect_err("TTL").code(), ErrorCode::Invalid);
}

#[tokio::test]
async fn a_dry_run_and_the_question_name_the_evicted_keys() {
    let cluster = Cluster::single(&[]).await;
    let (raftctl, http) = (cluster.raftctl(0), Http::new(&cluster));
    fill_cache(&cluster, "cache").await;
    let effect = "this permanently evicts 90 keys with 270 B\n";
    let text = done(&raftctl, "ns set cache --max-keys 10 --dry-run");
    assert!(text.ends_with(effect), "{text}");
    let fields = [
        "dry_run",
        "keys",
        "evicts_keys",
        "evicts_bytes",
        "erases_history_bytes",
        "is_estimate",
    ];
    for preview in [
        object(&raftctl, "ns set cache --max-keys 10 --dry-run"),
        http.send("PATCH", "/v1/ns/cache?max_keys=10&dry_run", &[])
            .expect(200)
            .json(),
    ] {
        let found = Value::from_iter(fields.map(|field| preview[field].clone()));
        assert_eq!(found, json!([true, 10, 90, 270, 0, false]));
    }
    http.send("PUT", "/v1/ns/new?dry_run", &[]).expect(200);
    http.get("/v1/ns/new").expect(404);
    let set = run(&raftctl, "--no-input ns set cache --max-keys 10");
    assert!(
        set.code == 10 && set.stderr.contains(effect.trim_end()),
        "{set:?}"
    );
    assert_eq!(object(&raftctl, "ns describe cache")["keys"], 100);
    done(&raftctl, "ns set cache --max-keys 10 --yes");
    assert_eq!(object(&raftctl, "ns describe cache")["keys"], 10);
}

#[tokio::test]
async fn the_dashboard_says_what_a_lower_quota_does() {
    let cluster = Cluster::single(&[]).await;
    fill_cache(&cluster, "cache").await;
    let raftctl = cluster.raftctl(0);
    for (evict, warning, left) in [("off", "Its keys stay", 100), ("on", "evicts 90 keys", 10)] {
        done(
            &raftctl,
            &format!("ns set cache --max-keys none --evict {evict} --yes"),
        );
        let mut screen = Screen::open(
            &cluster.endpoints(),
            &["--screen", "namespaces"],
            &Kind::default(),
        );
        screen.expect("cache");
        screen.press("e\t10");
        screen.expect("max keys: none → 10");
        screen.expect(warning);
        answer(&mut screen, "\r\r\r\r");
        quit(screen);
        assert_eq!(object(&raftctl, "ns describe cache")["keys"], left);
    }
}
