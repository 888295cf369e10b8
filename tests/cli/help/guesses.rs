//! Guesses that need a cluster or the environment. The unit tests of raftctl have the others.

use crate::harness::cluster::{Cluster, Run, finish};

fn run(cluster: &Cluster, format: &str, line: &str) -> Run {
    let mut command = cluster.raftctl(0).command();
    command
        .current_dir(cluster.directory())
        .env("HOME", cluster.directory())
        .env("RAFTCTL_OUTPUT", format);
    finish(
        command
            .args(line.split(' '))
            .stdin(std::process::Stdio::null()),
        None,
    )
}

#[tokio::test]
async fn a_guess_works_or_gets_a_tip() {
    let cluster = Cluster::single(&[]).await;
    let address = cluster.address(0);
    std::fs::create_dir(cluster.directory().join("cluster")).expect("directory");
    for (line, code, text) in [
        ("put shop key v", 0, "OK"),
        ("ls", 0, "shop"),
        (&format!("-e http://{address}/ leader"), 0, "n1"),
        ("get shop key", 0, "v"),
        ("put k v", 2, "NS KEY VALUE"),
        ("--local cluster status", 2, "cannot read cluster/"),
        ("backup save", 2, "snapshot save"),
        (&format!("login {address} --name test"), 0, "test"),
        ("logout -e 127.0.0.1:1", 3, "not logged in"),
        ("logout", 0, "forgot test"),
        ("logout", 3, "not logged in"),
    ] {
        let run = run(&cluster, "", line);
        let output = run.text() + &run.stderr;
        assert!(
            run.code == code && output.contains(text),
            "{line}: {}, {output}",
            run.code
        );
    }
}

#[test]
fn an_option_beats_the_variable_for_the_format() {
    let cluster = Cluster::prepare(1, &[]);
    for (variable, line, meant) in [
        ("json", "version", "version -o json"),
        ("json", "version -o table", "version"),
        ("plain", "--json version", "version -o json"),
        ("yaml", "version -o plain", "version -o plain"),
        ("json", "ttl", "ttl -o json"),
        ("json", "ttl -o plain", "ttl"),
        ("", "ttl --json", "ttl -o json"),
    ] {
        assert_eq!(
            run(&cluster, variable, line),
            run(&cluster, "", meant),
            "{variable}: {line}"
        );
    }
    let invalid = run(&cluster, "yaml", "version");
    assert!(
        invalid.code == 2 && invalid.stderr.contains("RAFTCTL_OUTPUT"),
        "{invalid:?}"
    );
}
