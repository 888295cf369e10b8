//! Closed clusters, as operators and strangers meet them.

mod audit;
mod authority;
mod certificates;
mod expiry;
mod files;
mod members;
mod secrets;
mod strangers;
mod tls;
mod tokens;

use std::process::{Command, Stdio};

use crate::harness::cluster::{Cluster, Raftctl, Run, finish, wait_for};

/// Returns a closed cluster that runs.
pub(crate) async fn start(count: usize, settings: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(count, settings);
    cluster.close();
    cluster.start_all();
    cluster.leader().await;
    cluster
}

/// Waits until all members of a new cluster know its feature level.
pub(crate) async fn wait_for_level(cluster: &Cluster) {
    for index in cluster.running() {
        wait_for("the member has the feature level", async || {
            let details = cluster.details(index).await?;
            (details.level == details.supported_level).then_some(())
        })
        .await;
    }
}

/// Runs raftctl with the rights that the data directory of a member gives.
pub(crate) fn local(cluster: &Cluster, index: usize, arguments: &[&str]) -> Run {
    let data = cluster.members()[index].data().display().to_string();
    let directory = format!("--local={data}");
    let arguments = [&[directory.as_str()], arguments].concat();
    let mut command = Raftctl::new("").command();
    finish(command.args(arguments).stdin(Stdio::null()), None)
}

/// Returns the settings in the line that `members invite` prints, as arguments.
fn invite(cluster: &Cluster, index: usize) -> Vec<String> {
    let printed = local(cluster, index, &["members", "invite"]);
    assert_eq!(printed.code, 0, "{}", printed.stderr);
    let line = printed.text();
    let (token, arguments) = line.split_once(" raftnoded ").expect("command");
    let token = token.strip_prefix("env RAFTNODED_TOKEN=").expect("token");
    assert!(!arguments.contains(token), "{line}");
    let words = arguments.split_whitespace().chain(["--token", token]);
    words.map(str::to_owned).collect()
}

async fn wait_for_voters(cluster: &Cluster, count: usize) {
    wait_for("all members vote", async || {
        let leader = cluster.leader_now().await?;
        let members = cluster.status(leader).await?.members;
        let voters = members.iter().filter(|member| member.voter).count();
        (voters == count).then_some(())
    })
    .await;
}

/// Runs openssl with an empty input. Returns whether it succeeded, and its output.
fn openssl(arguments: &[&str]) -> (bool, String) {
    let run = finish(
        Command::new("openssl").args(arguments).stdin(Stdio::null()),
        None,
    );
    (run.code == 0, run.text() + &run.stderr)
}
