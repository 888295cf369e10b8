//! Runs the programs in `common/examples/` against three members.

use std::{
    fs, mem,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use rustix::process::Signal;

use crate::{
    cli::exec::Running,
    harness::{
        cluster::{Access, Cluster, FAST_ELECTIONS, program, wait_for},
        packages, skip,
    },
};

/// The grants that `docs/guides/http-and-rust.md` gives to the examples.
const GRANTS: [&str; 2] = ["write:sessions", "write:jobs"];

/// Adds a user to a closed cluster. Returns its token, and the path of the CA certificate.
pub(super) async fn application(cluster: &Cluster, grants: &[&str]) -> (String, String) {
    let run = |arguments: &[&str]| packages::run(cluster.raftctl(0).command().args(arguments));
    let token = run(&[&["user", "add", "app"], grants].concat());
    let ca = cluster.directory().join("the ca.pem");
    fs::write(&ca, run(&["ca", "show"])).expect("file");
    cluster.settled().await;
    (token.trim().to_owned(), ca.display().to_string())
}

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

/// Kills the member that an example uses now, and returns its index.
fn kill_member_of(example: &Running, cluster: &mut Cluster, first: usize) -> usize {
    let notes = example.stderr();
    let last = notes
        .lines()
        .rev()
        .find_map(|it| it.strip_prefix("trying https://"));
    let index = (0..3).find(|index| last == Some(cluster.address(*index)));
    let index = index.unwrap_or(first);
    cluster.member(index).kill();
    index
}

/// Gives an example one address of a closed cluster. Kills its member during a write, and the next one during a watch.
async fn assert_survives_its_member(example: impl Fn() -> Command) {
    let mut cluster = Access::Closed.start(3, &FAST_ELECTIONS).await;
    let (token, ca) = application(&cluster, &GRANTS).await;
    let client = cluster.client().await;
    let (jobs, sessions) = (client.namespace("jobs"), client.namespace("sessions"));
    let first = cluster.leader().await;
    let mut command = example();
    command.args([&format!("https://{}", cluster.address(first)), "3"]);
    command.env("RAFTNODE_CA", ca).env_remove("RAFTNODE_TOKEN");

    let mut refused = Running::spawn(&mut command);
    assert_eq!(refused.exit_code().await, Some(1));
    let notes = refused.stderr();
    assert_eq!(notes.matches("has no token").count(), 1, "{notes}");

    // The request for the lock has taken effect, and its reply is lost.
    let rival = jobs.lock("cleanup").ttl(Duration::from_secs(600));
    let rival = rival.await.expect("lock");
    let mut running = Running::spawn(command.env("RAFTNODE_TOKEN", token));
    running
        .shows(&format!("holder: token {}\n", rival.token()))
        .await;
    running.shows("Ada").await;
    let place = wait_for("the example is in the queue", async || {
        let queue = jobs.list("").await.ok()?.entries;
        queue.into_iter().find(|entry| entry.key != rival.key())
    })
    .await;
    let killed = kill_member_of(&running, &mut cluster, first);
    cluster.leader().await;
    rival.release().await.expect("release");
    // A second place in the queue would have a greater token.
    running
        .shows(&format!("locked: token {}\n", place.create_revision))
        .await;
    running.shows("user-42").await;
    cluster.member(killed).start();

    let (lease, mut before) = (place.lease.expect("lease"), Duration::MAX);
    wait_for("the example renews its lease", async || {
        let remaining = client.describe_lease(lease).await.ok()?.lease.remaining;
        let gained = remaining.saturating_sub(mem::replace(&mut before, remaining));
        (gained > Duration::from_secs(1)).then_some(())
    })
    .await;
    cluster.settled().await;

    // These changes happen while the example has no watch.
    running.send(Signal::STOP);
    kill_member_of(&running, &mut cluster, first);
    cluster.leader().await;
    for key in ["user-43", "other", "user-\"44\"\n"] {
        sessions
            .put(key, r#"{"key":"k","next":"0"}"#)
            .await
            .expect("put");
    }
    running.send(Signal::CONT);
    assert_eq!(running.exit_code().await, Some(0), "{}", running.stderr());
    let output = running.stdout();
    let changes = output.lines().filter(|line| line.starts_with("change: "));
    let keys: Vec<_> = changes.filter_map(|line| line.rsplit(' ').next()).collect();
    assert_eq!(keys, [r#""user-42""#, r#""user-43""#, r#""user-\"44\"\n""#]);
    assert_eq!(jobs.list("").await.expect("listing").entries, []);
}

async fn assert_works_over_http(example: impl Fn() -> Command) {
    assert_works_with_any_member("http://", &example).await;
    assert_survives_its_member(example).await;
}

#[tokio::test]
async fn the_rust_example_takes_a_token() {
    let cluster = Access::Closed.start(1, &[]).await;
    let (token, _) = application(&cluster, &GRANTS).await;
    let mut example = Command::new(program("examples/session"));
    let output = packages::run(example.arg(cluster.address(0)).env("RAFTNODE_TOKEN", token));
    assert!(output.contains("locked: token "), "{output}");
}

#[tokio::test]
async fn the_rust_example_works() {
    assert_works_with_any_member("", || Command::new(program("examples/session"))).await;
}

#[tokio::test]
#[ignore = "test-clients: needs Python"]
async fn the_python_example_works() {
    // These packages include requests.
    let packages = packages::python("protocols/http");
    assert_works_over_http(|| {
        let mut python = script("python3", "session.py");
        python.env("PYTHONPATH", &packages);
        python
    })
    .await;
}

#[tokio::test]
#[ignore = "test-clients: needs Node.js"]
async fn the_javascript_example_works() {
    assert_works_over_http(|| script("node", "session.mjs")).await;
}

#[tokio::test]
async fn the_shell_example_works() {
    assert_works_over_http(|| script("sh", "session.sh")).await;
}

#[tokio::test]
#[ignore = "test-clients: needs Go"]
async fn the_go_example_works() {
    if let Err(error) = Command::new("go").arg("version").output() {
        return skip(format!("cannot run go: {error}"));
    }
    let unformatted = packages::run(Command::new("gofmt").arg("-d").arg(source("session.go")));
    assert_eq!(unformatted, "");
    let go = |verb: &str| {
        let mut go = Command::new("go");
        go.env("CGO_ENABLED", "0").arg(verb);
        go
    };
    packages::run(go("vet").arg(source("session.go")));
    let directory = tempfile::tempdir().expect("directory");
    let built = directory.path().join("session");
    packages::run(go("build").arg("-o").arg(&built).arg(source("session.go")));
    assert_works_over_http(|| Command::new(&built)).await;
}
