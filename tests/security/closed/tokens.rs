//! Logging in with a token, and the warning before it expires.

use std::{fs, os::unix::fs::PermissionsExt, process::Stdio};

use common::{
    token::{Token, TokenKind},
    transport::Credentials,
};

use super::{local, start};
use crate::harness::{
    cluster::{Raftctl, finish, wait_for},
    curl::curl,
};

#[tokio::test]
async fn raftctl_remembers_a_login_for_its_user_only() {
    let cluster = start(3, &[]).await;
    let home = tempfile::tempdir().expect("directory");
    let raftctl = |arguments: &[&str]| {
        let mut command = Raftctl::new("").command();
        command.env("XDG_CONFIG_HOME", home.path()).args(arguments);
        finish(command.stdin(Stdio::null()), None)
    };
    let added = local(&cluster, 0, &["user", "add", "app", "write:default"]);
    assert_eq!(added.code, 0, "{}", added.stderr);
    let token = home.path().join("token").display().to_string();
    fs::write(&token, &added.stdout).expect("file");

    let address = cluster.address(0);
    let missing = raftctl(&["login", address]);
    assert_eq!(missing.code, 8, "{}", missing.stderr);
    let valid: Token = added.text().trim().parse().expect("token");
    let wrong = Token::generate(TokenKind::Client, Credentials::new(valid).ca());
    let wrong = Raftctl::new(address)
        .with_token(Some(&wrong))
        .run(&["whoami"]);
    assert_eq!(wrong.code, 8, "{}", wrong.stderr);
    let contexts = raftctl(&["context", "ls"]);
    assert_eq!((contexts.code, contexts.text().as_str()), (0, ""));
    let login = [
        "login",
        address,
        "--name",
        "shop",
        "--token-file",
        token.as_str(),
    ];
    let login = raftctl(&login);
    assert_eq!(login.code, 0, "{}", login.stderr);

    let put = raftctl(&["put", "default", "k", "v"]);
    assert_eq!(put.code, 0, "{}", put.stderr);
    let got = raftctl(&["--context", "shop", "get", "default", "k"]);
    assert_eq!(got.text(), "v");
    let unknown = raftctl(&["--context", "other", "get", "default", "k"]);
    assert_eq!(unknown.code, 3, "{}", unknown.stderr);

    // A login is enough to set up curl, with any name in the certificate.
    let ca = home.path().join("ca.pem").display().to_string();
    fs::write(&ca, raftctl(&["ca", "show"]).stdout).expect("file");
    let (route, user) = (
        format!("::{address}"),
        format!("app:{}", added.text().trim()),
    );
    let url = "https://raftnode.internal/v1/kv/default/k";
    let response = curl(&[
        "--noproxy",
        "*",
        "--cacert",
        &ca,
        "--connect-to",
        &route,
        "-u",
        &user,
        url,
    ]);
    assert_eq!(response.expect("response").expect(200).body, b"v");

    let refused = raftctl(&["ns", "create", "secret"]);
    assert_eq!(refused.code, 8, "{}", refused.stderr);
    for words in [
        "\"message\":\"login\",\"from\":\"127.0.0.1:",
        "\"message\":\"create token\"",
        "\"subject\":\"manage:secret\"",
    ] {
        wait_for("the log has the audit line", async || {
            let logs = cluster.members().iter().map(|member| member.stderr());
            logs.into_iter()
                .any(|log| log.contains(words))
                .then_some(())
        })
        .await;
    }

    let file = home.path().join("raftnode/contexts.toml");
    let mode = |mode| fs::set_permissions(&file, fs::Permissions::from_mode(mode));
    let permissions = fs::metadata(&file).expect("file").permissions();
    assert_eq!(permissions.mode() & 0o777, 0o600);
    mode(0o644).expect("mode");
    let exposed = raftctl(&["get", "default", "k"]);
    assert_eq!(exposed.code, 2);
    assert!(exposed.stderr.contains("chmod 600"), "{}", exposed.stderr);
    mode(0o600).expect("mode");

    assert_eq!(raftctl(&["context", "rm", "shop"]).code, 0);
    let content = fs::read_to_string(file).expect("file");
    assert!(!content.contains("rnt_"), "{content}");
}

#[tokio::test]
async fn health_warns_in_the_last_days_of_a_token() {
    let cluster = start(1, &[]).await;
    let user = ["user", "add", "ada", "monitor"];
    // The first one is never valid for long.
    let tokens = ["13d", "14d 1s"].map(|time| ["token", "new", "ada", "--expires", time]);
    for arguments in [&user[..], &tokens[0], &tokens[1]] {
        let run = local(&cluster, 0, arguments);
        assert_eq!(run.code, 0, "{}", run.stderr);
    }
    let health = wait_for("there is an alarm", async || {
        let health = local(&cluster, 0, &["health"]);
        // In its first millisecond, the alarm says 14d.
        (health.code == 1 && !health.text().contains("expires in 14d")).then(|| health.text())
    })
    .await;
    let alarms: Vec<&str> = health.matches("of user ada expires in 13d 23h").collect();
    assert_eq!(alarms.len(), 1, "{health}");
}
