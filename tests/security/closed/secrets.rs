//! Keys and tokens stay out of logs and backups.

use std::{fs, path::Path};

use super::{invite, local, start, wait_for_voters};
use crate::harness::{
    cluster::{Raftctl, daemon, finish, wait_for},
    curl::curl,
};

#[tokio::test]
async fn no_secret_is_in_logs_backups_or_the_files_of_others() {
    let mut cluster = start(1, &["--log-level", "trace"]).await;
    let printed = invite(&cluster, 0);
    let settings: Vec<&str> = printed.iter().map(String::as_str).collect();
    let trace = [&settings[..], &["--log-level", "trace"]].concat();
    let joined = cluster.add(&trace);
    cluster.member(joined).start();
    wait_for_voters(&cluster, 2).await;
    let client_token = local(&cluster, 0, &["token", "new", "tests"]).text();
    let backup = cluster.directory().join("backup");
    let saved = local(
        &cluster,
        0,
        &["snapshot", "save", &backup.display().to_string()],
    );
    assert_eq!(saved.code, 0, "{}", saved.stderr);
    let triggered = local(&cluster, 0, &["snapshot", "trigger"]);
    assert_eq!(triggered.code, 0, "{}", triggered.stderr);

    let key = |index: usize, name: &str| {
        let path = cluster.members()[index].data().join("tls").join(name);
        let text = fs::read_to_string(path).expect("file");
        // The second line of a key is random.
        let line = text.lines().nth(if name == "local.token" { 0 } else { 2 });
        line.expect("line").to_owned()
    };
    let mut secrets = vec![client_token.trim().to_owned(), printed[3].clone()];
    for index in [0, 1] {
        secrets.extend(["member.key", "ca.key", "local.token"].map(|name| key(index, name)));
    }
    let mut files = vec![backup];
    for member in cluster.members() {
        for part in ["wal", "snapshot", "identity.toml"] {
            collect(&member.data().join(part), &mut files);
        }
    }
    assert!(files.len() > 5, "{files:?}");
    let mut texts: Vec<(String, Vec<u8>)> = files
        .iter()
        .map(|file| (file.display().to_string(), fs::read(file).expect("file")))
        .collect();
    for member in cluster.members() {
        texts.push((member.name().to_owned(), member.stderr().into_bytes()));
        texts.push((member.name().to_owned(), member.stdout().into_bytes()));
    }
    for (place, bytes) in &texts {
        // The secrets are ASCII, and a search in a string is much faster than one in bytes.
        let text = String::from_utf8_lossy(bytes);
        for secret in &secrets {
            assert!(secret.len() >= 20 && secret.is_ascii(), "{secret}");
            assert!(!text.contains(secret), "{secret} is in {place}");
        }
    }
    assert_ne!(key(0, "member.key"), key(1, "member.key"));

    // A restored cluster is closed, too, and does not accept the tokens of the old one.
    let backup = files[0].display().to_string();
    let data = cluster.directory().join("restored").display().to_string();
    let restored = finish(
        daemon().args(["restore", &backup, "--data-dir", &data, "--name", "n3"]),
        None,
    );
    assert_eq!(restored.code, 0, "{}", restored.stderr);
    let index = cluster.add_open(&[]);
    let member = cluster.member(index);
    member.set_data(Path::new(&data));
    member.start();
    wait_for("the restored cluster has a leader", async || {
        let run = local(&cluster, index, &["health"]);
        (run.code == 0).then_some(())
    })
    .await;
    let old = client_token.trim().parse().expect("token");
    let run = Raftctl::new(cluster.address(index)).with_token(Some(&old));
    assert_eq!(run.run(&["ns", "ls"]).code, 8);
    // raftctl does not send the token to another cluster, but curl does.
    let url = format!("https://{}/v1/ns", cluster.address(index));
    let response = curl(&["--insecure", "--oauth2-bearer", client_token.trim(), &url]);
    response.expect("response").fails(401, "unauthenticated");
}

fn collect(path: &Path, files: &mut Vec<std::path::PathBuf>) {
    if path.is_dir() {
        for entry in fs::read_dir(path).expect("directory") {
            collect(&entry.expect("entry").path(), files);
        }
    } else if path.exists() {
        files.push(path.to_owned());
    }
}
