//! The commands that `raftnoded` prints work when they are pasted into a shell.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use tempfile::NamedTempFile;

use super::Killed;
use crate::harness::cluster::{finish, free_port, program, wait_for};

/// Returns a shell that runs one command in a home directory.
pub(super) fn shell(home: &Path, line: &str) -> Command {
    let raftctl = program("raftctl");
    let mut command = Command::new("/bin/sh");
    command.args(["-c", &format!("exec {line}")]);
    command.env_clear().env("HOME", home).current_dir(home);
    let programs = raftctl.parent().expect("folder").display();
    command.env("PATH", format!("{programs}:/usr/bin"));
    command.stdin(Stdio::null());
    command
}

/// Runs a command that must succeed, and returns its output.
#[track_caller]
pub(super) fn paste(home: &Path, line: &str) -> String {
    let run = finish(&mut shell(home, line), None);
    assert_eq!(run.code, 0, "{line}: {run:?}");
    run.text()
}

/// Returns the rest of the line after `label`.
pub(super) fn after(label: &str, output: &str) -> Option<String> {
    let (line, _) = output.split_once(label)?.1.split_once('\n')?;
    Some(line.to_owned())
}

/// Returns flags with free addresses.
pub(super) fn addresses() -> String {
    let (client, peer) = (free_port(), free_port());
    format!("--listen 127.0.0.1:{client} --peer-listen 127.0.0.1:{peer}")
}

/// A member that was started by a shell. Its stderr is printed if the test fails.
pub(super) struct Running {
    _process: Killed,
    line: String,
    output: NamedTempFile,
    log: NamedTempFile,
}

impl Running {
    pub(super) fn start(home: &Path, line: &str) -> Self {
        let output = NamedTempFile::new().expect("temporary file");
        let log = NamedTempFile::new().expect("temporary file");
        let mut command = shell(home, line);
        command.stdout(output.reopen().expect("file"));
        command.stderr(log.reopen().expect("file"));
        let _process = Killed(command.spawn().expect("the shell starts"));
        Self {
            _process,
            line: line.to_owned(),
            output,
            log,
        }
    }

    pub(super) fn output(&self) -> String {
        fs::read_to_string(&self.output).expect("output")
    }

    pub(super) fn log(&self) -> String {
        fs::read_to_string(&self.log).expect("log")
    }

    /// Waits until the member is ready. Returns the command that it suggests.
    pub(super) async fn suggestion(&self) -> String {
        wait_for("the member is ready", async || {
            after("try: ", &self.output())
        })
        .await
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = fs::read(&self.log).unwrap_or_default();
            let log = String::from_utf8_lossy(&log);
            eprintln!("--- stderr of {}\n{log}", self.line);
        }
    }
}

#[tokio::test]
async fn a_closed_cluster_is_created_and_restored() {
    let home = tempfile::tempdir().expect("temporary directory");
    let home = home.path();
    let created = paste(home, "raftnoded ca new 'my ca.pem'");
    let ca = after("start each with ", &created).expect("flag");
    let addresses = addresses();
    let init = format!("raftnoded init --data-dir=\"-it's \\$old\" --name=-n {ca} {addresses}");
    let start = after("start it: ", &paste(home, &init)).expect("command");
    let old = Running::start(home, &start);
    let put = old.suggestion().await;
    let elsewhere = tempfile::tempdir().expect("temporary directory");
    paste(elsewhere.path(), &put);
    let (raftctl, _) = put.split_once(" put ").expect("command");
    let token = paste(home, &format!("{raftctl} user add ada admin -o plain"));
    fs::write(home.join("old.token"), token).expect("file");
    let endpoint = addresses.split(' ').nth(1).expect("address");
    let get = |token| format!("raftctl -e {endpoint} --token-file {token} get default greeting");
    assert_eq!(paste(home, &get("old.token")).trim(), "hello");
    paste(home, &format!("{raftctl} snapshot save backup"));
    drop(old);

    // A closed cluster does not start with `--insecure`.
    let restore = format!("raftnoded restore backup --data-dir 'new one' --insecure {addresses}");
    let restored = paste(home, &restore);
    assert!(restored.contains("tokens no longer work"), "{restored}");
    let new = Running::start(home, &after("start it: ", &restored).expect("command"));
    new.suggestion().await;
    assert_eq!(finish(&mut shell(home, &get("old.token")), None).code, 8);
    let renew = after("for each user: ", &restored).expect("command");
    let token = paste(home, &renew.replace(" USER", " ada"));
    fs::write(home.join("new.token"), token).expect("file");
    assert_eq!(paste(home, &get("new.token")).trim(), "hello");
    let tokens = paste(home, &renew.replace("new USER", "ls -o table"));
    let dead = tokens.matches("dead since a restore").count();
    assert_eq!((tokens.matches(" ada ").count(), dead), (2, 1), "{tokens}");

    // The old CA brings the old token back.
    drop(new);
    fs::copy(home.join("my ca.pem"), home.join("new one/tls/ca.key")).expect("file");
    let new = Running::start(home, &after("start it: ", &restored).expect("command"));
    new.suggestion().await;
    assert_eq!(paste(home, &get("old.token")).trim(), "hello");
    assert!(!paste(home, &renew.replace("new USER", "ls -o table")).contains("dead since"));
}

#[tokio::test]
async fn a_recovered_member_has_its_addresses_and_settings() {
    let home = tempfile::tempdir().expect("temporary directory");
    let (home, addresses) = (home.path(), addresses());
    let first = format!("raftnoded --data-dir 'my data' --name=-n {addresses} --heartbeat 50ms");
    let old = Running::start(home, &first);
    paste(home, &old.suggestion().await);
    let output = old.output();
    drop(old);

    let report = paste(home, "raftnoded recover --data-dir 'my data'");
    let confirm = after("to create the new cluster: ", &report).expect("command");
    let start = after("start it: ", &paste(home, &confirm)).expect("command");
    for flag in [" --listen ", " --peer-listen ", " --heartbeat 50ms"] {
        assert!(start.contains(flag), "{start}");
    }
    // A service manager may give it no settings.
    let new = Running::start(home, "raftnoded --data-dir 'my data'");
    paste(home, &new.suggestion().await);
    assert_eq!(new.output(), output);
}

#[tokio::test]
async fn a_first_start_without_settings_has_those_of_init_or_restore() {
    let home = tempfile::tempdir().expect("temporary directory");
    let (home, addresses) = (home.path(), addresses());
    let endpoint = addresses.split(' ').nth(1).expect("address");
    paste(home, "raftnoded ca new ca.pem");
    let settings = format!("--ca ca.pem {addresses} --heartbeat 50ms");
    paste(home, &format!("raftnoded init --data-dir old {settings}"));
    let old = Running::start(home, "raftnoded --data-dir old");
    paste(home, &old.suggestion().await);
    let token = paste(home, "raftctl --local=old user add ada admin -o plain");
    fs::write(home.join("token"), token).expect("file");
    let raftctl = format!("raftctl -e {endpoint} --token-file token");
    paste(home, &format!("{raftctl} snapshot save backup"));
    drop(old);

    let advised = paste(home, "raftnoded restore backup --data-dir trial");
    assert!(advised.contains(" --listen 0.0.0.0:7420"), "{advised}");
    let wrong = "raftnoded restore backup --data-dir new --ca token";
    assert_eq!(finish(&mut shell(home, wrong), None).code, 2);
    let restore = format!("raftnoded restore backup --data-dir new {settings}");
    paste(home, &restore);
    let shown = paste(home, "raftnoded config show --data-dir new");
    assert!(shown.contains("heartbeat = \"50ms\""), "{shown}");
    let new = Running::start(home, "raftnoded --data-dir new");
    new.suggestion().await;
    let value = paste(home, &format!("{raftctl} get default greeting"));
    assert_eq!(value.trim(), "hello");
}
