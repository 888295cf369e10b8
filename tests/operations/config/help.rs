//! The help of `raftnoded`: its size, its examples and its tips.

use std::fs;

use super::{
    printed::{Running, addresses, paste},
    refused, run,
};

/// Returns the help of a command and of all below it.
fn pages(path: &[&str]) -> Vec<String> {
    let help = run(&[path, &["--help"]].concat()).text();
    let names = section(&help, "Commands:").filter_map(|it| it.split(' ').next());
    let names = names.filter(|it| !matches!(*it, "" | "help"));
    let below = names.flat_map(|name| pages(&[path, &[name]].concat()));
    [help.clone()].into_iter().chain(below).collect()
}

fn section<'a>(help: &'a str, title: &'a str) -> impl Iterator<Item = &'a str> {
    let lines = help.lines().skip_while(move |line| *line != title).skip(1);
    lines.map_while(|line| line.strip_prefix("  "))
}

#[test]
fn each_page_starts_with_examples_and_fits_two_screens() {
    for page in pages(&[]) {
        assert_eq!(page.lines().nth(2), Some("Examples:"), "{page}");
        assert!(page.lines().count() <= 48, "{page}");
        assert!(page.lines().all(|line| line.len() <= 80), "{page}");
        assert!(!page.contains("--heartbeat"), "{page}");
    }
    assert!(!run(&["ca", "new", "-h"]).text().contains("--data-dir"));
    assert!(run(&["--help-all"]).text().contains("RAFTNODED_HEARTBEAT"));
}

#[tokio::test]
async fn the_examples_work() {
    let shared = tempfile::tempdir().expect("temporary directory");
    let (shared, path) = (shared.path(), shared.path().display());
    paste(shared, "raftnoded ca new ca.pem");
    // On loopback, only a CA closes a cluster.
    let closed = || format!("{} --ca {path}/ca.pem", addresses());
    let line = format!(
        "raftnoded --name n1 --data-dir data --backup-dir {path} {}",
        closed()
    );
    let member = Running::start(shared, &line);
    member.suggestion().await;
    let url = format!("file://{path}/backups");
    let schedule = format!("backup schedule set daily {url} --every 1d");
    for line in [
        "put carts a 1",
        "snapshot save monday.snap",
        &schedule,
        "backup run daily",
    ] {
        paste(shared, &format!("raftctl --local=data {line}"));
    }
    drop(member);

    for page in pages(&[]) {
        let home = tempfile::tempdir().expect("temporary directory");
        let home = home.path();
        fs::copy(shared.join("monday.snap"), home.join("monday.snap")).expect("file");
        fs::write(home.join("n1.toml"), "name = 'n1'").expect("file");
        let mut members = Vec::new();
        for example in section(&page, "Examples:") {
            let line = example
                .split(" #")
                .next()
                .expect("command")
                .replace("--listen 10.0.0.1:7420", &closed())
                .replace(" demo", &format!(" demo {}", addresses()))
                .replace("--data-dir data", &format!("--data-dir {path}/data"))
                .replace("s3://backups/raftnode", &url)
                .replace("raftctl ", "raftctl --local=.local/state/raftnoded ");
            if line.starts_with("raftnoded --") {
                let member = Running::start(home, &line);
                member.suggestion().await;
                members.push(member);
            } else {
                paste(home, &line);
            }
        }
    }
}

#[test]
fn a_guess_gets_a_tip() {
    refused(&["start"], "error: ", "tip: `raftnoded` without a command");
    refused(&["status"], "error: ", "with `raftctl`");
    refused(&["--port=1"], "error: ", "tip: use `--listen HOST:PORT`");
}
