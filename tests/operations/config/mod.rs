//! Invalid settings, precedence of settings, and startup output.

mod files;
mod help;
mod neighbours;
mod original;
mod printed;
mod restarts;

use std::{
    fs::{self, Permissions},
    io::{PipeReader, PipeWriter, Write},
    net::TcpListener,
    os::unix::fs::PermissionsExt,
    process::{Child, Stdio},
    time::Duration,
};

use common::types::Consistency;
use rustix::{
    fs::{OFlags, fcntl_getfl, fcntl_setfl},
    process::{Pid, Signal, kill_process},
};

use crate::harness::cluster::{
    Cluster, Direct, Raftctl, Run, client_of, daemon, finish, free_port, wait_for,
};

/// Runs `raftnoded` until it exits.
fn run(arguments: &[&str]) -> Run {
    finish(daemon().args(arguments).stdin(Stdio::null()), None)
}

/// Asserts that the settings are rejected with an error that begins with `begins` and contains `words`.
#[track_caller]
fn refused(arguments: &[&str], begins: &str, words: &str) {
    let run = run(arguments);
    assert_eq!(run.code, 2, "{arguments:?}: {}", run.stderr);
    assert_eq!(run.text(), "", "{arguments:?}");
    assert!(
        run.stderr.starts_with(begins),
        "{arguments:?}: {}",
        run.stderr
    );
    assert!(run.stderr.contains(words), "{arguments:?}: {}", run.stderr);
}

#[test]
fn invalid_settings_are_rejected_by_name() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let data = directory.path().join("data");
    let data = data.to_str().expect("path in UTF-8");
    let with = |more: &[&'static str]| [&["--data-dir", data], more].concat();
    refused(
        &with(&["--listen", "192.0.2.1:7420", "--join", "192.0.2.2:7421"]),
        "error: --token: others can reach 192.0.2.1:7420",
        "If the cluster is open and the network is trusted, give --insecure",
    );
    refused(
        &with(&["--name", "n4", "--peers", "n1=127.0.0.1:1,n2=127.0.0.1:2"]),
        "error: --peers: n4 is not in the list",
        "set --name to one of these names",
    );
    for peers in [
        "n1",
        "n1=",
        "n1=127.0.0.1",
        "=127.0.0.1:1",
        "n1=127.0.0.1:1,",
        "",
    ] {
        let run = run(&["--data-dir", data, "--name", "n1", "--peers", peers]);
        assert_eq!(run.code, 2, "{peers:?}: {}", run.stderr);
        assert!(run.stderr.contains("--peers"), "{peers:?}: {}", run.stderr);
    }
    let twice = "n1=127.0.0.1:1,n1=127.0.0.1:2";
    refused(&with(&["--peers", twice]), "error: ", "named twice");
    refused(
        &with(&["--listen", "nonsense"]),
        "error: --listen: ",
        "HOST:PORT",
    );
    refused(
        &with(&["--heartbeat", "400ms"]),
        "error: --election-timeout: ",
        "twice",
    );
    refused(&with(&["--heartbeat", "soon"]), "error: ", "--heartbeat");
    refused(
        &with(&["--threads", "0"]),
        "error: --threads: ",
        "at least 1",
    );
    refused(
        &with(&["--name", "a b"]),
        "error: --name: ",
        "not a valid member name",
    );
    refused(
        &with(&["--max-value-bytes", "1GiB"]),
        "error: --max-value-bytes: ",
        "not between",
    );
    refused(&with(&["--store", "tape"]), "error: ", "memory");
    refused(
        &with(&["--log-level", "raftnoded=loud"]),
        "error: --log-level: ",
        "expected one of",
    );
    refused(&with(&["--no-such-flag"]), "error: ", "--no-such-flag");
    let quoted = format!("'rnj_{}'", "a".repeat(84));
    refused(&["--token", &quoted], "error: ", "'rnj_...'");
    refused(
        &with(&["--wait", "--join", "127.0.0.1:1"]),
        "error: ",
        "--wait",
    );
    let misspelled = finish(
        daemon()
            .args(["--data-dir", data])
            .env("RAFTNODED_PEER", "n1=127.0.0.1:1"),
        None,
    );
    assert_eq!(misspelled.code, 2, "{misspelled:?}");
    assert!(
        misspelled.stderr.contains("did you mean RAFTNODED_PEERS?"),
        "{misspelled:?}"
    );
    assert!(
        !directory.path().join("data").exists(),
        "a rejected start creates no files"
    );
}

#[test]
fn an_invalid_configuration_file_is_rejected() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let file = directory.path().join("raftnoded.toml");
    let path = file.to_str().expect("path in UTF-8");
    fs::write(&file, "name = 'n1'\nheart-beat = '100ms'\n").expect("file");
    refused(
        &["--config", path],
        &format!("error: {path}: "),
        "heart-beat",
    );
    fs::write(&file, "name = \n").expect("file");
    refused(&["--config", path], &format!("error: {path}: "), "line 1");
    fs::write(&file, "name = 7\n").expect("file");
    refused(&["--config", path], &format!("error: {path}: "), "string");
    let missing = directory.path().join("missing.toml");
    let missing = missing.to_str().expect("path in UTF-8");
    refused(
        &["--config", missing],
        "error: cannot read ",
        "missing.toml",
    );
}

#[test]
fn flags_override_variables_and_variables_override_the_file() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let file = directory.path().join("raftnoded.toml");
    fs::write(
        &file,
        "name = 'file'\nheartbeat = '30ms'\nstore = 'rocksdb'\n",
    )
    .expect("file");
    let show = |variables: &[(&str, &str)], flags: &[&str]| {
        let mut command = daemon();
        command.envs(variables.iter().copied());
        command.arg("--config").arg(&file).args(flags);
        command.arg("--data-dir").arg(directory.path());
        command.args(["config", "show"]);
        let run = finish(command.stdin(Stdio::null()), None);
        assert_eq!(
            (run.code, run.stderr.as_str()),
            (0, ""),
            "{variables:?} {flags:?}"
        );
        run.text()
    };
    let has = |text: &str, line: &str| {
        assert!(
            text.lines().any(|found| found == line),
            "{line} is not in {text}"
        );
    };
    let text = show(&[], &[]);
    has(&text, "name = \"file\"");
    has(&text, "store = \"rocksdb\"");
    has(&text, "heartbeat = \"30ms\"");
    has(&text, "election-timeout = \"300ms\"");
    let variables = [
        ("RAFTNODED_NAME", "variable"),
        ("RAFTNODED_HEARTBEAT", "40ms"),
    ];
    let text = show(&variables, &[]);
    has(&text, "name = \"variable\"");
    has(&text, "heartbeat = \"40ms\"");
    let text = show(&variables, &["--name", "flag"]);
    has(&text, "name = \"flag\"");
    has(&text, "heartbeat = \"40ms\"");

    let check = |heartbeat: &str| {
        run(&[
            "--heartbeat",
            heartbeat,
            "--data-dir",
            "/x",
            "config",
            "check",
        ])
    };
    assert_eq!(check("50ms").code, 0);
    assert_eq!(check("500ms").code, 2);
}

#[tokio::test]
async fn a_port_in_use_is_reported() {
    let mut cluster = Cluster::prepare(1, &[]);
    for (setting, address) in [
        ("listen", cluster.members()[0].client().to_owned()),
        ("peer-listen", cluster.members()[0].peer().to_owned()),
    ] {
        let taken = TcpListener::bind(&address).expect("port is free");
        let (code, message) = cluster.member(0).refused().await;
        assert_eq!(code, Some(4), "{message}");
        for words in [
            format!("cannot listen on {address}"),
            format!("Give another --{setting}"),
        ] {
            assert!(message.contains(&words), "{words:?} is not in {message}");
        }
        drop(taken);
    }
    cluster.member(0).start();
    cluster.leader().await;
}

/// Kills the process when dropped.
struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test]
async fn without_settings_it_starts_a_single_member_and_prints_the_next_command() {
    let home = tempfile::tempdir().expect("temporary directory");
    let output = home.path().join("stdout");
    // The default ports may be in use on this machine.
    let child = daemon()
        .env("XDG_STATE_HOME", home.path())
        .args([
            "--listen",
            "127.0.0.1:0",
            "--peer-listen",
            "127.0.0.1:0",
            "--name",
            "solo",
        ])
        .stdin(Stdio::null())
        .stdout(fs::File::create(&output).expect("file"))
        .stderr(Stdio::null())
        .spawn()
        .expect("raftnoded starts");
    let _killed = Killed(child);
    let message = wait_for("the startup message", async || {
        let message = fs::read_to_string(&output).expect("output");
        (message.matches('\n').count() >= 6).then_some(message)
    })
    .await;
    let lines: Vec<&str> = message.lines().collect();
    let addresses = lines[0]
        .strip_prefix("solo serves clients on ")
        .and_then(|rest| rest.split_once(" and members on "));
    let (client, peer) = addresses.expect("both addresses");
    assert!(
        !client.ends_with(":0") && !peer.ends_with(":0"),
        "{message}"
    );
    let data = home.path().join("raftnoded");
    assert_eq!(lines[1], format!("data is in {}", data.display()));
    let next = format!("try: raftctl --endpoints {client} put default greeting hello");
    assert_eq!(lines[2], next);
    assert_eq!(
        lines[3],
        format!("dashboard: raftctl --endpoints {client} tui")
    );
    assert!(lines[4].contains("Redis, etcd and HTTP"), "{message}");
    assert!(lines[5].starts_with("the cluster is open"), "{message}");
    let mode = fs::metadata(&data).expect("directory").permissions().mode();
    assert_eq!(mode & 0o777, 0o700);

    wait_for("the member becomes leader", async || {
        let status = client_of(client)
            .status_of(client, Duration::from_secs(2))
            .await
            .ok()?;
        status.leader
    })
    .await;
    let words: Vec<&str> = lines[2].split_whitespace().skip(2).collect();
    let run = Raftctl::new("127.0.0.1:1").run(&words);
    assert_eq!((run.code, run.stderr.as_str()), (0, ""), "{}", run.text());
    let direct = Direct::open(client, false).await.expect("connection");
    let found = direct
        .get("default", "greeting", Consistency::Linearizable)
        .await;
    assert_eq!(found.expect("get").entry.expect("key").value, "hello");
}

/// Returns a pipe whose buffer is full.
fn full_pipe() -> (PipeReader, PipeWriter) {
    let (reader, mut writer) = std::io::pipe().expect("pipe");
    let flags = fcntl_getfl(&writer).expect("its flags");
    fcntl_setfl(&writer, flags | OFlags::NONBLOCK).expect("it does not block");
    while writer.write(&[b'\n'; 4096]).is_ok() {}
    while writer.write(b"\n").is_ok() {}
    fcntl_setfl(&writer, flags).expect("it blocks again");
    (reader, writer)
}

#[tokio::test]
async fn a_blocked_or_closed_output_does_not_stop_the_daemon() {
    for reads in [false, true] {
        let cluster = Cluster::prepare(1, &[]);
        let (reader, writer) = full_pipe();
        // While it exists, writes block. Without a reader, they fail.
        let _reader = reads.then_some(reader);
        let child = cluster.members()[0]
            .command()
            .args(["--log-level", "debug"])
            .stdin(Stdio::null())
            .stdout(writer.try_clone().expect("pipe"))
            .stderr(writer)
            .spawn()
            .expect("raftnoded starts");
        let mut killed = Killed(child);
        let direct = cluster.direct(0).await;
        wait_for("the member serves writes", async || {
            direct.put("default", "k", "v").await.ok()
        })
        .await;
        let process = Pid::from_child(&killed.0);
        kill_process(process, Signal::TERM).expect("signal is sent");
        let status = wait_for("the member exits", async || {
            killed.0.try_wait().expect("status")
        })
        .await;
        assert!(status.success(), "{status}");
    }
}

#[tokio::test]
async fn other_signals_are_ignored() {
    let cluster = Cluster::single(&[]).await;
    let member = &cluster.members()[0];
    let signals = [Signal::HUP, Signal::USR1, Signal::USR2, Signal::ALARM];
    for signal in signals {
        member.signal(signal);
    }
    wait_for("the signals are logged", async || {
        (member.events("signal ignored").len() == signals.len()).then_some(())
    })
    .await;
    let direct = cluster.direct(0).await;
    direct.put("default", "k", "v").await.expect("put");
}

async fn the_data_directory_is_private(store: &str) {
    let mut cluster = Cluster::prepare(1, &["--store", store]);
    let data = cluster.members()[0].data().to_owned();
    fs::create_dir(&data).expect("directory");
    fs::set_permissions(&data, Permissions::from_mode(0o755)).expect("permissions are set");
    cluster.start_all();
    cluster.leader().await;
    let run = cluster.raftctl(0).run(&["snapshot", "trigger"]);
    assert_eq!(run.code, 0, "{run:?}");
    for entry in fs::read_dir(&data).expect("data") {
        let entry = entry.expect("entry");
        let mode = entry.metadata().expect("its mode").permissions().mode();
        assert_eq!(mode & 0o077, 0, "{} {mode:o}", entry.path().display());
    }
}

on_both_stores!(the_data_directory_is_private);

#[tokio::test]
async fn the_log_is_json_lines_without_values() {
    let mut cluster = Cluster::single(&["--log-level", "debug"]).await;
    let direct = cluster.direct(0).await;
    direct
        .put("default", "k", "a secret value")
        .await
        .expect("put");
    cluster.member(0).terminate();
    assert!(cluster.member(0).exited().await.success());
    let member = &cluster.members()[0];
    for line in member.stderr().lines() {
        let event: serde_json::Value = serde_json::from_str(line).expect("JSON object");
        assert!(
            event["message"].is_string() && event["level"].is_string(),
            "{line}"
        );
    }
    let serving = member.events("serving");
    assert_eq!(serving.len(), 1);
    assert_eq!(serving[0]["client"], member.client());
    assert_eq!(serving[0]["peer"], member.peer());
    assert_eq!(serving[0]["name"], "n1");
    let elected = member.events("leader elected");
    assert_eq!(elected.len(), 1, "{elected:?}");
    assert_eq!(elected[0]["leader"], 1);
    assert!(
        elected[0]["term"].is_u64() && elected[0]["index"].is_u64(),
        "{elected:?}"
    );
    assert_eq!(member.events("stopped").len(), 1);
    assert!(!member.stderr().contains("secret"));
}

#[test]
fn a_name_that_does_not_resolve_lets_the_service_manager_retry() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let data = directory.path().to_str().expect("path in UTF-8");
    // The empty label fails without a request to a name server.
    let arguments = ["--data-dir", data, "--listen", "no..name:7420"];
    let started = run(&arguments);
    assert_eq!(started.code, 4, "{started:?}");
    assert!(started.stderr.contains("cannot resolve"), "{started:?}");
    assert_eq!(
        run(&[&arguments[..], &["config", "check"]].concat()).code,
        2
    );
}

#[tokio::test]
async fn the_advertised_address_is_published() {
    let port = free_port();
    let advertised = format!("localhost:{port}");
    let mut cluster = Cluster::prepare(1, &["--advertise", &advertised]);
    cluster.member(0).start();
    cluster.leader().await;
    let status = cluster.status(0).await.expect("status");
    assert_eq!(status.client_address, advertised);
    assert_eq!(status.members[0].client_address, advertised);

    // It keeps its addresses when it is started without settings.
    cluster.member(0).kill();
    let member = &cluster.members()[0];
    let mut command = daemon();
    command.arg("--data-dir").arg(member.data());
    let quiet = command.stdin(Stdio::null()).stdout(Stdio::null());
    let _killed = Killed(quiet.spawn().expect("raftnoded starts"));
    let again = wait_for("the member starts again", async || {
        let client = client_of(member.client());
        let status = client.status_of(member.client(), Duration::from_secs(2));
        status.await.ok()
    })
    .await;
    assert_eq!(again.client_address, advertised);
    assert_eq!(again.peer_address, member.peer());
}

#[tokio::test]
async fn fsync_never_is_reported_everywhere() {
    let cluster = Cluster::single(&["--fsync", "never"]).await;
    let direct = cluster.direct(0).await;
    direct.put("default", "k", "v").await.expect("put");
    let status = cluster.status(0).await.expect("status");
    assert!(!status.durable);
    assert!(
        status
            .alarms
            .iter()
            .any(|alarm| alarm.contains("--fsync never")),
        "{status:?}"
    );
    let run = cluster.raftctl(0).run(&["health"]);
    assert_eq!(run.code, 1, "{}", run.text());
    assert!(run.text().contains("--fsync never"), "{}", run.text());
    let message = cluster.members()[0].stderr();
    assert!(
        message.contains("\"WARN\"") && message.contains("fsync"),
        "there is no warning: {message}"
    );
}
