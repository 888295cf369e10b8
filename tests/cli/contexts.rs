//! Commands reach the cluster that the user means.

use std::{fs, process::Stdio};

use tempfile::TempDir;

use crate::{
    harness::cluster::{Cluster, Raftctl, Run, finish, wait_for},
    security::closed::{local, start},
};

/// The home directory of a user.
struct Home(TempDir);

impl Home {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("directory"))
    }

    /// Runs raftctl in this directory.
    fn run_with(&self, variables: &[(&str, &str)], line: &str) -> Run {
        let mut command = Raftctl::new("").command();
        command
            .current_dir(&self.0)
            .env("XDG_CONFIG_HOME", self.0.path())
            .env("XDG_STATE_HOME", self.0.path())
            .envs(variables.iter().copied());
        finish(command.args(line.split(' ')).stdin(Stdio::null()), None)
    }

    #[track_caller]
    fn succeeds(&self, line: &str) -> Run {
        let run = self.run_with(&[], line);
        assert_eq!(run.code, 0, "{line}: {}", run.stderr);
        run
    }

    #[track_caller]
    fn fails(&self, line: &str, code: i32, words: &str) {
        let run = self.run_with(&[], line);
        assert_eq!(run.code, code, "{line}: {}", run.stderr);
        assert!(run.stderr.contains(words), "{line}: {}", run.stderr);
    }

    /// Returns the user and the cluster, as `USER@CLUSTER`.
    #[track_caller]
    fn whoami(&self, variables: &[(&str, &str)], options: &str) -> String {
        let run = self.run_with(variables, format!("whoami -o plain {options}").trim());
        assert_eq!(run.code, 0, "{options}: {}", run.stderr);
        let text = run.text();
        let fields: Vec<&str> = text.trim().split('\t').collect();
        format!("{}@{}", fields[0], fields[3])
    }

    /// Edits the contexts, and saves them as a Windows editor does.
    fn edit(&self, old: &str, new: &str) {
        let file = self.0.path().join("raftnode/contexts.toml");
        let text = fs::read_to_string(&file).expect("contexts");
        assert!(text.contains(old), "{text}");
        fs::write(file, windows(&text.replace(old, new))).expect("contexts");
    }

    /// Creates a user, and a file of that name with its token.
    fn add_user(&self, cluster: &Cluster, name: &str) {
        let added = local(cluster, 0, &["user", "add", name, "admin"]);
        let text = windows(&format!("\n{}", added.text()));
        fs::write(self.0.path().join(name), text).expect("token");
    }
}

fn windows(text: &str) -> Vec<u8> {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[tokio::test]
async fn an_unknown_current_context_is_an_error_until_it_is_repaired() {
    let cluster = Cluster::single(&[]).await;
    let home = Home::new();
    let login = format!("login {} --name prod", cluster.address(0));
    home.succeeds(&login);
    for repair in ["context use prod", &login] {
        home.edit("current = \"prod\"", "current = \"PROD\"");
        home.fails("whoami", 3, "the current context \"PROD\" does not exist");
        home.succeeds("version");
        home.succeeds("context ls");
        home.succeeds(repair);
        assert_eq!(home.whoami(&[], ""), "-@prod");
    }
    home.edit("endpoints", "endpoint");
    home.fails("context ls", 2, "contexts.toml, line 4: unknown field");
}

#[tokio::test]
async fn no_context_becomes_current_while_a_variable_overrides_it() {
    let cluster = Cluster::single(&[]).await;
    let (home, address) = (Home::new(), cluster.address(0));
    let odd = home.succeeds(&format!("login {address} --name a\x1b[2J"));
    assert_eq!(odd.text(), "OK  a\\x1b[2J is now the default cluster\n");
    home.succeeds(&format!("login {address} --name test"));
    let (context, endpoints) = (("RAFTCTL_CONTEXT", "test"), ("RAFTCTL_ENDPOINTS", address));
    let login = format!("login {address} --name prod");
    assert_eq!(home.run_with(&[endpoints], &login).code, 0);
    let elsewhere = ("RAFTCTL_ENDPOINTS", "127.0.0.1:1");
    for (variable, line) in [(context, login.as_str()), (elsewhere, "context use test")] {
        let run = home.run_with(&[variable], line);
        let error = format!("error: {} is set and overrides", variable.0);
        assert!(run.code == 2 && run.stderr.starts_with(&error), "{run:?}");
    }
    assert_eq!(home.whoami(&[context], ""), "-@test");
    assert_eq!(home.run_with(&[context, endpoints], "whoami").code, 2);
    assert_eq!(
        home.whoami(&[context, endpoints], "--context prod"),
        "-@prod"
    );
    home.succeeds("put default k v");
    home.fails(
        "del default --prefix k",
        10,
        "in the cluster prod, this deletes",
    );
}

#[tokio::test]
async fn options_combine_only_with_a_context_of_the_same_cluster() {
    let mut cluster = start(1, &[]).await;
    let other = cluster.add_open(&[]);
    cluster.member(other).start();
    wait_for("the open cluster runs", async || {
        cluster.status(other).await?.leader
    })
    .await;
    let (closed, open) = (cluster.address(0), cluster.address(other));
    let home = Home::new();
    home.add_user(&cluster, "ada");
    home.add_user(&cluster, "bob");
    home.succeeds(&format!("login {closed} --name prod --token-file ada"));
    home.succeeds(&format!("login {open} --name test"));

    assert_eq!(home.whoami(&[], &format!("-e {closed}")), "ada@prod");
    assert_eq!(home.whoami(&[], "--token-file bob"), "bob@prod");
    assert_eq!(
        home.whoami(&[], &format!("-e https://{closed}")),
        "ada@prod"
    );
    home.fails(&format!("whoami -e http://{closed}"), 2, "plain text");
    home.fails(&format!("whoami -e https://{open}"), 8, "asks for TLS");
    home.fails(&format!("login https://{open}"), 8, "asks for TLS");
    let all = format!("--context prod -e {closed} --token-file bob");
    assert_eq!(home.whoami(&[], &all), "bob@prod");
    let foreign = "does not belong to the context \"test\"";
    home.fails("whoami --context test --token-file bob", 2, foreign);
    home.fails(&format!("whoami --context test -e {closed}"), 2, foreign);
    home.fails(
        &format!("whoami --context prod -e {open}"),
        8,
        "does not speak TLS",
    );

    // A saved address has a new owner.
    home.succeeds("context use prod");
    home.edit(closed, open);
    // The handshake that tells the owner may time out on a busy machine.
    wait_for("the other context is chosen", async || {
        let run = home.run_with(&[], &format!("whoami -o plain -e {open}"));
        run.text().ends_with("\ttest\n").then_some(())
    })
    .await;
    assert_eq!(home.run_with(&[], &format!("whoami -e {closed}")).code, 8);
}

#[tokio::test]
async fn saved_addresses_follow_the_membership() {
    let mut cluster = Cluster::single(&[]).await;
    let home = Home::new();
    home.succeeds(&format!("login {} --name prod", cluster.address(0)));
    let saved = || home.succeeds("context ls -o json").objects()[0]["endpoints"].clone();
    let peer = cluster.members()[0].peer().to_owned();
    let new = cluster.add(&["--join", &peer]);
    cluster.member(new).start();
    wait_for("the new member votes", async || {
        let members = cluster.status(new).await?.members;
        members.get(1)?.voter.then_some(())
    })
    .await;
    cluster.settled().await;
    home.succeeds("count default");
    assert_eq!(
        saved(),
        format!("{},{}", cluster.address(0), cluster.address(new))
    );
    home.succeeds("members rm n1 --yes");
    assert_eq!(saved(), cluster.address(new));
}

#[tokio::test]
async fn a_cluster_that_is_down_is_named_by_its_context() {
    let (mut cluster, home) = (Cluster::single(&[]).await, Home::new());
    home.succeeds(&format!("login {} --name prod", cluster.address(0)));
    cluster.member(0).kill();
    home.fails("get default k", 5, "in the context \"prod\", no member");
    home.fails("status --json", 5, "\"retryable\":true");
}
