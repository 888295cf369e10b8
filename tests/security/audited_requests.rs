//! Which requests of operators get audit lines, and which of them need the audit log.

use std::{fs, path::Path};

use common::{
    Client, ClientConfig,
    protocol::{Run, Script, Step},
    token::Token,
    transport::Credentials,
};
use hyper::Method;

use super::closed::{local, start, wait_for_level};
use crate::harness::cluster::{Http, Raftctl, wait_for};

/// Returns some fields of each audit line, sorted. Returns `None` while a line is incomplete.
fn lines(file: impl AsRef<Path>, names: &[&str]) -> Option<Vec<String>> {
    let text = fs::read_to_string(file).expect("file");
    let lines = text.lines().map(|line| {
        let line: serde_json::Value = serde_json::from_str(line).ok()?;
        let fields = names
            .iter()
            .map(|name| line[name].as_str().unwrap_or_default());
        Some(fields.collect::<Vec<_>>().join(", "))
    });
    let mut lines: Vec<String> = lines.collect::<Option<_>>()?;
    lines.sort();
    Some(lines)
}

#[tokio::test]
async fn a_requested_backup_is_audited_and_works_without_the_audit_log() {
    let directory = tempfile::tempdir().expect("directory");
    let path = directory.path().to_str().expect("path");
    let (file, url) = (format!("{path}/audit.log"), format!("file://{path}"));
    let cluster = start(1, &["--audit-log", &file, "--backup-dir", path]).await;
    let succeeds = |arguments: &[&str]| {
        let run = local(&cluster, 0, arguments);
        assert_eq!(run.code, 0, "{}", run.stderr);
    };
    succeeds(&["backup", "schedule", "set", "daily", &url, "--every", "24h"]);
    succeeds(&["backup", "run", "daily"]);
    succeeds(&["log-level", "info"]);
    let expected = [
        "run backup schedule, daily, ok",
        "set backup schedule, daily, ok",
        "set backup schedule, daily, started",
        "set log level, info, ok",
    ];
    wait_for("the file has the audit lines", async || {
        let mut lines = lines(&file, &["action", "subject", "result"])?;
        lines.retain(|line| line.contains("daily") || line.contains("log level"));
        (lines == expected).then_some(())
    })
    .await;

    fs::remove_file(&file).expect("file");
    fs::create_dir(&file).expect("directory");
    succeeds(&["backup", "run", "daily"]);
    succeeds(&["log-level", "info"]);
    let refused = local(&cluster, 0, &["backup", "schedule", "pause", "daily"]);
    assert!(refused.stderr.contains("audit.log"), "{refused:?}");
}

#[tokio::test]
async fn a_namespace_of_a_first_write_and_a_flush_of_scripts_are_audited() {
    let directory = tempfile::tempdir().expect("directory");
    let file = directory.path().join("audit.log");
    let cluster = start(1, &["--audit-log", file.to_str().expect("path")]).await;
    wait_for_level(&cluster).await;
    let added = local(&cluster, 0, &["user", "add", "ada", "script", "write:*"]);
    let token: Token = added.text().trim().parse().expect("token");
    let mut config = ClientConfig::new([cluster.address(0)]);
    config.credentials = Some(Credentials::new(token));
    let client = Client::new(config);
    for _ in 0..2 {
        client.namespace("put").put("k", "v").await.expect("put");
    }
    for request in [
        &["eval", "redis.call('rpush', 'k', 1)", "0"][..],
        &["script", "flush"],
    ] {
        let script = Script {
            namespace: "scripted".to_owned(),
            request: request.iter().map(|&word| word.into()).collect(),
            version: 2,
        };
        let steps = vec![Step::Script(script)];
        let run = client.write(Run {
            steps,
            ..Run::default()
        });
        run.await.expect("script");
    }
    let expected = [
        "ada, create namespace, put, ok",
        "ada, create namespace, scripted, ok",
        "ada, flush scripts, all, ok",
    ];
    wait_for("the file has the audit lines", async || {
        let mut lines = lines(&file, &["user", "action", "subject", "result"])?;
        lines.retain(|line| line.starts_with("ada, ") && !line.contains("login"));
        (lines == expected).then_some(())
    })
    .await;
}

#[tokio::test]
async fn changes_of_a_history_are_audited() {
    let directory = tempfile::tempdir().expect("directory");
    let file = directory.path().join("audit.log");
    let audited = ["--audit-log", file.to_str().expect("path")];
    // A request that is repeated at a new leader has more lines.
    let cluster = start(3, &audited).await;
    wait_for_level(&cluster).await;
    let added = local(
        &cluster,
        0,
        &["user", "add", "ada", "manage:shop", "write:shop"],
    );
    let bearer = format!("Bearer {}", added.text().trim());
    let mut follower = Http::new(cluster.address(cluster.follower().await));
    let mut send = async |method, path| {
        let headers = [("authorization", bearer.as_str())];
        let response = follower.send(method, path, &headers, "").await;
        response.expect("response").status().as_u16()
    };
    assert_eq!(send(Method::PUT, "/v1/ns/shop").await, 201);
    assert_eq!(send(Method::PATCH, "/v1/ns/shop?history=1h").await, 200);
    assert_eq!(send(Method::PUT, "/v1/kv/shop/password").await, 201);
    assert_eq!(send(Method::POST, "/v1/undo/shop?key=password").await, 200);
    assert_eq!(
        send(Method::DELETE, "/v1/history/shop?key=password").await,
        200
    );
    let expected = [
        "ada, change history, ok",
        "ada, change history, started",
        "ada, create namespace, ok",
        "ada, create namespace, started",
        "ada, purge history, ok",
        "ada, purge history, started",
    ];
    wait_for("the file has the audit lines", async || {
        let mut lines = lines(&file, &["user", "action", "result", "subject"])?;
        lines.retain(|line| line.starts_with("ada, ") && line.contains(", shop"));
        let is_expected = |(line, start): (&String, &str)| line.starts_with(start);
        (lines.len() == expected.len() && lines.iter().zip(expected).all(is_expected)).then_some(())
    })
    .await;

    // An undo is an ordinary write, and needs no audit log.
    fs::remove_file(&file).expect("file");
    fs::create_dir(&file).expect("directory");
    assert_ne!(send(Method::DELETE, "/v1/history/shop?all").await, 200);
    assert_eq!(send(Method::POST, "/v1/undo/shop?key=password").await, 200);
}

#[tokio::test]
async fn a_command_within_its_grants_is_not_audited_as_forbidden() {
    let directory = tempfile::tempdir().expect("directory");
    let file = directory.path().join("audit.log");
    let cluster = start(1, &["--audit-log", file.to_str().expect("path")]).await;
    wait_for_level(&cluster).await;
    local(&cluster, 0, &["ns", "create", "shop"]);

    let source = directory.path().join("keys.json");
    fs::write(&source, r#"{"app/a": "1", "web/a": "2"}"#).expect("file");
    let import = format!("import shop {} --batch 1", source.display());
    let of_app = [
        &import,
        "cp shop app/a app/b",
        "mv shop app/b web/c",
        "undo shop web/c",
        "del shop app/a web/a",
    ];

    let users: [(&[&str], &[&str]); 2] = [
        (&["app", "write:shop/app/", "write:shop/web/"], &of_app),
        (
            &["owner", "manage:shop", "write:shop"],
            &["history purge shop app/a"],
        ),
    ];
    for (user, commands) in users {
        let token = local(&cluster, 0, &[&["user", "add"], user].concat()).text();
        for line in commands {
            let mut command = Raftctl::new(cluster.address(0)).command();
            let run = command
                .env("RAFTCTL_TOKEN", token.trim())
                .arg("--yes")
                .args(line.split(' '));
            let ended = run.output().expect("raftctl runs");
            assert!(ended.status.success(), "{line}: {ended:?}");
        }
    }

    // The lines are in order, so all earlier ones are written once this one is.
    local(&cluster, 0, &["ns", "create", "last"]);
    let all = wait_for("the last line", async || {
        let all = lines(&file, &["subject", "result"])?;
        all.contains(&"last, ok".to_owned()).then_some(all)
    })
    .await;
    assert!(
        !all.iter().any(|line| line.ends_with("forbidden")),
        "{all:?}"
    );
}

#[tokio::test]
async fn a_refusal_hides_neither_another_user_nor_a_write() {
    let directory = tempfile::tempdir().expect("directory");
    let file = directory.path().join("audit.log");
    let cluster = start(1, &["--audit-log", file.to_str().expect("path")]).await;
    wait_for_level(&cluster).await;

    for user in ["ada", "bob"] {
        let token = local(&cluster, 0, &["user", "add", user, "write:shop"]).text();
        for line in ["get bank balance", "put bank balance 0"] {
            let mut command = Raftctl::new(cluster.address(0)).command();
            let run = command
                .env("RAFTCTL_TOKEN", token.trim())
                .args(line.split(' '));
            assert_eq!(run.output().expect("raftctl runs").status.code(), Some(8));
        }
    }

    wait_for(
        "each user has a line for each kind of refusal",
        async || {
            let all = lines(&file, &["user", "subject"])?;
            let has = |start: &str| all.iter().any(|line| line.starts_with(start));
            let expected = [
                "ada, read:bank",
                "ada, write:bank",
                "bob, read:bank",
                "bob, write:bank",
            ];
            expected.into_iter().all(has).then_some(())
        },
    )
    .await;
}
