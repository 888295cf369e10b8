//! Metrics and health checks, and the dashboard and alerts that use them. Prometheus's own `promtool`
//! checks all of them.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::Value;

use crate::harness::{
    cluster::{Cluster, free_port, wait_for},
    curl::curl,
    packages, resp,
};

/// Returns `promtool`, with the arguments of a check.
fn promtool(check: &[&str]) -> Command {
    let is_installed = Command::new("promtool").arg("--version").output().is_ok();
    let program = match is_installed {
        true => PathBuf::from("promtool"),
        false => packages::debian("prometheus").join("usr/bin/promtool"),
    };
    let mut command = Command::new(program);
    command.args(check);
    command
}

/// Returns the path of a file in `raftnoded/observability`.
fn shipped(name: &str) -> PathBuf {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../raftnoded/observability");
    directory.join(name)
}

/// Returns the metrics that a text mentions.
fn names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|letter: char| letter != '_' && !letter.is_ascii_alphanumeric());
    words
        .filter(|word| word.starts_with("raftnode_") || word.starts_with("process_"))
        .collect()
}

/// Returns the queries of the dashboard, with values for its variables.
fn queries(dashboard: &Value) -> Vec<String> {
    let panels = dashboard["panels"].as_array().expect("panels").iter();
    let targets = panels.flat_map(|panel| panel["targets"].as_array().into_iter().flatten());
    targets
        .map(|target| {
            let query = target["expr"].as_str().expect("query");
            query
                .replace("$__rate_interval", "1m")
                .replace("$job", "raftnode")
        })
        .collect()
}

/// Returns the metrics of a member.
fn scrape(cluster: &Cluster, index: usize, path: &str) -> String {
    let url = format!("http://{}{path}", cluster.address(index));
    let metrics = curl(&[&url]).expect("response").expect(200);
    String::from_utf8(metrics.body).expect("text")
}

#[tokio::test]
async fn a_problem_has_the_same_code_in_health_status_and_metrics() {
    let cluster = Cluster::single(&["--fsync", "never"]).await;
    let sample = r#"raftnode_problems{code="fsync_off",severity="problem"} 1"#;
    assert!(scrape(&cluster, 0, "/metrics").contains(sample));

    let status: Value = serde_json::from_str(&scrape(&cluster, 0, "/v1/status")).expect("JSON");
    let problem = &status["problems"][0];
    assert_eq!(problem["code"], "fsync_off");
    assert_eq!(problem["remedy"], "restart it without --fsync never");
    assert_eq!(problem["message"], status["alarms"][0]);

    let health = cluster.raftctl(0).run(&["health", "-o", "json"]);
    let health: Value = serde_json::from_slice(&health.stdout).expect("JSON");
    assert_eq!(health["codes"][0], "fsync_off");
    assert_eq!(health["findings"][0]["code"], "fsync_off");
    assert_eq!(health["findings"][0]["causes"][0], *problem);
}

#[tokio::test]
async fn metrics_count_namespaces_and_their_content() {
    let cluster = Cluster::single(&[]).await;
    for command in [
        "ns create shop --max-keys 5",
        "put -q shop k value",
        "put default k v",
        "lease grant 1h",
    ] {
        let run = cluster
            .raftctl(0)
            .run(&command.split(' ').collect::<Vec<_>>());
        assert_eq!(run.code, 0, "{}", run.stderr);
    }
    let served = scrape(&cluster, 0, "/metrics/namespaces?prefix=sh");
    let samples = served
        .lines()
        .filter_map(|line| line.strip_prefix("raftnode_namespace_"));
    let expected = [
        r#"keys{namespace="shop"} 1"#,
        r#"bytes{namespace="shop"} 6"#,
        r#"quota_keys{namespace="shop"} 5"#,
        r#"requests_total{namespace="shop",kind="read"} 0"#,
        r#"requests_total{namespace="shop",kind="write"} 1"#,
    ];
    assert_eq!(samples.collect::<Vec<_>>(), expected);
    wait_for("the totals are current", async || {
        let served = scrape(&cluster, 0, "/metrics");
        let expected = [
            "namespaces 2",
            "keys 2",
            "leases 1",
            "connections{protocol=\"http\"} 1",
        ];
        let has = |sample| served.contains(&format!("\nraftnode_{sample}\n"));
        expected.into_iter().all(has).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "test-clients: needs promtool"]
async fn dashboard_and_alerts_use_only_metrics_that_exist() {
    let cluster = Cluster::start(&[]).await;
    let leader = cluster.leader().await;
    let put = cluster.raftctl(leader).run(&["put", "default", "k", "v"]);
    assert_eq!(put.code, 0, "{}", put.stderr);
    let served = scrape(&cluster, leader, "/metrics");
    assert!(
        served.contains("raftnode_request_duration_seconds_count{operation=\"put\"} 1\n"),
        "{served}"
    );
    let file = cluster.directory().join("metrics");
    for path in ["/metrics", "/metrics/namespaces"] {
        fs::write(&file, scrape(&cluster, leader, path)).expect("file");
        packages::run(promtool(&["check", "metrics"]).stdin(File::open(&file).expect("file")));
    }

    let alerts = fs::read_to_string(shipped("alerts.yml")).expect("alerts");
    let dashboard = fs::read_to_string(shipped("grafana.json")).expect("dashboard");
    let queries = queries(&serde_json::from_str(&dashboard).expect("JSON"));
    let served = names(&served);
    assert!(!queries.is_empty() && !names(&alerts).is_empty());
    for text in queries.iter().chain([&alerts]) {
        let missing: Vec<_> = names(text).difference(&served).copied().collect();
        assert!(missing.is_empty(), "no member serves {missing:?}: {text}");
    }

    packages::run(promtool(&["check", "rules"]).arg(shipped("alerts.yml")));
    packages::run(promtool(&["test", "rules"]).arg(shipped("alerts_test.yml")));
    // promtool reads no dashboards, but rules with the same queries.
    let rules = queries.iter().enumerate().map(
        |(number, query)| serde_json::json!({ "record": format!("query_{number}"), "expr": query }),
    );
    let rules = serde_json::json!({
        "groups": [{ "name": "dashboard", "rules": rules.collect::<Vec<_>>() }]
    });
    let file = cluster.directory().join("dashboard.yml");
    fs::write(&file, rules.to_string()).expect("file");
    packages::run(promtool(&["check", "rules"]).arg(&file));
}

/// Returns the samples of the histogram of requests, as series and value.
fn request_samples(cluster: &Cluster) -> Vec<(String, f64)> {
    let served = scrape(cluster, 0, "/metrics");
    let lines = served
        .lines()
        .filter(|line| line.starts_with("raftnode_request_duration_seconds_bucket"));
    let samples = lines.filter_map(|line| line.rsplit_once(' '));
    samples
        .map(|(series, value)| (series.to_owned(), value.parse().expect("number")))
        .collect()
}

#[tokio::test]
#[ignore = "test-clients: needs promtool"]
async fn dashboard_and_alerts_see_the_slow_writes_of_each_protocol() {
    let cluster = Cluster::single(&[]).await;
    let raftctl = cluster.raftctl(0);
    assert_eq!(raftctl.run(&["ns", "create", "etcd", "--etcd"]).code, 0);
    let redis = |command| drop(resp::Client::connect(cluster.address(0)).run(command));
    let http = |method, path, body| {
        let url = format!("http://{}{path}", cluster.address(0));
        drop(
            curl(&["-X", method, "-d", body, &url])
                .expect("response")
                .expect(200),
        );
    };
    let writes: [(&str, &dyn Fn()); 6] = [
        ("raftctl", &|| {
            drop(raftctl.run(&["put", "-q", "default", "k", "v"]))
        }),
        ("HTTP", &|| http("POST", "/v1/kv/default/n?op=incr", "")),
        ("etcd", &|| {
            http(
                "POST",
                "/v3/kv/txn",
                r#"{"success":[{"request_put":{"key":"aw=="}}]}"#,
            )
        }),
        ("HSET", &|| redis("HSET job f v")),
        ("DEL", &|| redis("DEL job")),
        ("EVAL", &|| {
            redis(r#"EVAL "return redis.call('rpush', 'q', 'v')" 0"#)
        }),
    ];

    for (name, write) in writes {
        let before = request_samples(&cluster);
        write();

        // Replay the series in which the write has counted, with requests that all take longer than the last bucket.
        let after = request_samples(&cluster);
        let has_grown = |sample: &&(String, f64)| sample.1 > 0.0 && !before.contains(sample);
        let grown = after.iter().filter(has_grown);
        let operations =
            Vec::from_iter(grown.filter_map(|(series, _)| series.strip_suffix("le=\"+Inf\"}")));
        let slow = after
            .iter()
            .filter(|(series, _)| operations.iter().any(|start| series.starts_with(start)));
        let input = Vec::from_iter(slow.map(|(series, _)| {
            let values = if series.contains("+Inf") {
                "0+60x20"
            } else {
                "0x20"
            };
            serde_json::json!({ "series": series, "values": values })
        }));
        let test = serde_json::json!({
            "rule_files": [shipped("alerts.yml")],
            "tests": [{
                "interval": "1m",
                "input_series": input,
                "promql_expr_test": [{
                    "expr": r#"count(ALERTS{alertname="RaftnodeSlowWrites", alertstate="firing"})"#,
                    "eval_time": "15m",
                    "exp_samples": [{ "labels": "{}", "value": 1 }],
                }],
            }],
        });
        let file = cluster.directory().join(format!("{name}.yml"));
        fs::write(&file, test.to_string()).expect("file");
        packages::run(promtool(&["test", "rules"]).arg(&file));
    }
}

#[tokio::test]
async fn the_failed_requests_of_each_protocol_count_for_the_alert() {
    let cluster = Cluster::single(&[]).await.with_etcd().await;
    let raftctl = |command: &str| cluster.raftctl(0).run(&Vec::from_iter(command.split(' ')));
    assert_eq!(raftctl("put -q default k v").code, 0);
    assert_eq!(raftctl("ns set default --max-keys 1").code, 0);

    let errors = || -> u64 {
        let served = scrape(&cluster, 0, "/metrics");
        let samples = served
            .lines()
            .filter(|line| line.starts_with("raftnode_request_errors_total"));
        let values = samples.filter_map(|line| line.rsplit(' ').next());
        values
            .map(|value| value.parse::<u64>().expect("number"))
            .sum()
    };
    let redis = |command| drop(resp::Client::connect(cluster.address(0)).run(command));
    let post = |path, body| {
        let url = format!("http://{}{path}", cluster.address(0));
        curl(&["-d", body, &url]).expect("response");
    };
    let failures: [(&str, &dyn Fn()); 5] = [
        ("raftctl", &|| drop(raftctl("put default other v"))),
        ("HTTP", &|| post("/v1/kv/default/other?op=incr", "")),
        ("Redis", &|| redis("MULTI; SET other v; EXEC")),
        ("a write of etcd", &|| {
            post("/v3/kv/put", r#"{"key":"aw==","lease":7}"#)
        }),
        ("a read of etcd", &|| {
            post("/v3/kv/range", r#"{"key":"aw==","revision":1000000}"#)
        }),
    ];

    for (name, fail) in failures {
        let before = errors();
        fail();
        assert!(errors() > before, "{name}");
    }
}

#[tokio::test]
async fn the_health_port_of_a_closed_cluster_needs_no_token() {
    let mut cluster = Cluster::prepare(3, &[]);
    cluster.close();
    let health = format!("127.0.0.1:{}", free_port());
    cluster.member(0).set(&["--health-listen", &health]);
    cluster.member(0).start();
    let get = |path: &str| curl(&[&format!("http://{health}{path}")]);
    // Alone, the member lives, but is not ready.
    wait_for("the member lives", async || get("/livez"))
        .await
        .expect(200);
    get("/readyz").expect("response").fails(503, "not_ready");
    cluster.start_all();
    wait_for("the member is ready", async || {
        (get("/readyz")?.status == 200).then_some(())
    })
    .await;
    let metrics = get("/metrics").expect("response").expect(200);
    assert!(metrics.body.starts_with(b"# HELP raftnode_"));
    let targets = get("/metrics/targets").expect("response").expect(200);
    assert_eq!(targets.json().as_array().map(Vec::len), Some(3));
    get("/v1/ns").expect("response").expect(404);
    // The client port wants a token.
    let client = format!("https://{}/metrics", cluster.address(0));
    let rejected = curl(&["--insecure", &client]).expect("response");
    rejected.fails(401, "unauthenticated");
}
