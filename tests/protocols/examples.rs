//! Runs the programs in `common/examples/` against three members.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use crate::harness::{
    cluster::{Cluster, program},
    packages, skip,
};

fn source(name: &str) -> PathBuf {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../common/examples")).join(name)
}

/// Returns a command that runs an example with an interpreter.
fn script(interpreter: &str, name: &str) -> Command {
    let mut command = Command::new(interpreter);
    command.arg(source(name));
    command
}

/// Runs an example once with the address of each member, after `scheme`.
async fn assert_works_with_any_member(scheme: &str, example: impl Fn() -> Command) {
    let cluster = Cluster::start(&[]).await;
    let mut last_token = 0;
    for member in cluster.members() {
        let output = packages::run(example().arg(format!("{scheme}{}", member.client())));
        let line = |name: &str| {
            let line = output.lines().find_map(|line| line.strip_prefix(name));
            line.unwrap_or_else(|| panic!("no {name:?} in {output}"))
        };
        assert!(line("session: ").contains("Ada"), "{output}");
        assert!(line("change").contains("user-42"), "{output}");
        let token: u64 = line("locked: token ").parse().expect("number");
        assert!(token > last_token, "{output}");
        last_token = token;
        let client = cluster.client().await;
        let locks = client.namespace("jobs").list("").await.expect("listing");
        assert_eq!(locks.entries, [], "the lock was not released");
    }
}

#[tokio::test]
async fn the_rust_example_works() {
    assert_works_with_any_member("", || Command::new(program("examples/session"))).await;
}

#[tokio::test]
#[ignore = "test-all: needs Python"]
async fn the_python_example_works() {
    // These packages include requests.
    let packages = packages::python("protocols/http");
    assert_works_with_any_member("http://", || {
        let mut python = script("python3", "session.py");
        python.env("PYTHONPATH", &packages);
        python
    })
    .await;
}

#[tokio::test]
#[ignore = "test-all: needs Node.js"]
async fn the_javascript_example_works() {
    assert_works_with_any_member("http://", || script("node", "session.mjs")).await;
}

#[tokio::test]
async fn the_shell_example_works() {
    assert_works_with_any_member("http://", || script("sh", "session.sh")).await;
}

#[tokio::test]
#[ignore = "test-all: needs Go"]
async fn the_go_example_works() {
    if let Err(error) = Command::new("go").arg("version").output() {
        return skip(format!("cannot run go: {error}"));
    }
    let directory = tempfile::tempdir().expect("directory");
    let built = directory.path().join("session");
    let mut go = Command::new("go");
    go.env("CGO_ENABLED", "0").args(["build", "-o"]);
    packages::run(go.arg(&built).arg(source("session.go")));
    assert_works_with_any_member("http://", || Command::new(&built)).await;
}
