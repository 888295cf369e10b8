//! The processes and signals of the commands that raftctl runs.

use std::{fs, process::Command};

use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

use super::{
    exec::{Running, done},
    put,
    scripting::write_program,
    single,
};
use crate::harness::{
    cluster::{Cluster, Raftctl, Terminal, wait_for},
    skip,
};

/// Starts processes that are hard to find. Each prints its id on a line: one has no environment, one is a daemon,
/// one ignores SIGTERM, and one has other limits.
const ELUSIVE: &str = r#"
    report='echo $$; exec sleep 300'
    env -i /bin/sh -c "$report" &
    (env -i setsid /bin/sh -c "$report" &)
    (trap '' TERM; sh -c "$report" &)
    (ulimit -x unlimited; setsid sh -c "$report") &
"#;

/// Waits until stdout has this number of lines, and returns them as ids.
async fn ids(running: &Running, count: usize) -> Vec<Pid> {
    wait_for("the processes have started", async || {
        let stdout = running.stdout();
        let ids = stdout.lines().map(|id| Pid::from_raw(id.parse().ok()?));
        ids.collect::<Option<Vec<_>>>()
            .filter(|ids| ids.len() == count)
    })
    .await
}

fn status(id: Pid) -> Option<String> {
    fs::read_to_string(format!("/proc/{}/status", id.as_raw_pid())).ok()
}

fn runs(id: Pid) -> bool {
    status(id).is_some_and(|status| !status.contains("(zombie)"))
}

async fn all_end(ids: &[Pid]) {
    let ended = async || (!ids.iter().copied().any(runs)).then_some(());
    wait_for("the processes end", ended).await;
}

fn start(raftctl: &Raftctl, line: &str, script: &str) -> Running {
    let words = line.split(' ').chain(["--", "bash", "-c", script]);
    Running::start(raftctl, &words.collect::<Vec<_>>())
}

/// Returns a command that runs raftctl after these words.
fn wrapped(words: &[&str], raftctl: &Raftctl) -> Command {
    let (inner, mut command) = (raftctl.command(), Command::new(words[0]));
    command.args(&words[1..]).arg(inner.get_program());
    let variables = inner.get_envs();
    command.envs(variables.filter_map(|(name, value)| Some((name, value?))));
    command
}

#[tokio::test]
async fn no_process_survives_a_restart_or_a_killed_raftctl() {
    let (_cluster, raftctl, direct) = single().await;
    put(&direct, "a", "1").await;
    let script = format!("{ELUSIVE} wait");
    let exec = start(&raftctl, "exec default --watch --grace=100ms", &script);
    let old = ids(&exec, 4).await;
    put(&direct, "a", "2").await;
    let all = ids(&exec, 8).await;
    assert!(old.iter().all(|id| test_kill_process(*id).is_err()));
    assert!(all[4..].iter().copied().all(runs));
    exec.send(Signal::KILL);
    all_end(&all).await;
}

/// Counts the signals that arrive while it drains.
const SERVER: &str = "trap 'n=$((n + 1))' TERM; echo up; until [ $n ]; do sleep 0.02; done; \
    for _ in 1 2 3 4 5 6 7 8; do sleep 0.05; done; echo signals $n";

#[tokio::test]
async fn a_server_gets_one_sigterm_through_any_start_script() {
    let (_cluster, raftctl, _) = single().await;
    let scripts = [
        r#"sh -c "$0"; exit"#,
        r#"trap 'sleep 0.1; kill $!; wait' TERM; sh -c "$0" & wait"#,
        r#"trap 'kill $!; sleep 0.1; exit' TERM; sh -c "$0" & wait"#,
        // npm signals only a shell, which does not forward.
        r#"trap 'kill $!; wait' TERM; sh -c 'sh -c "$0"; exit' "$0" & wait"#,
        r#"exec "$1" exec default none/ --watch --allow-empty -- sh -c "$0""#,
        // These keep the signal for themselves.
        r#"trap exit TERM; sh -c "$0" & wait"#,
        r#"trap exit TERM; sh -c "$0""#,
        r#"exec bash -c 'trap : EXIT; sh -c "$0"; exit' "$0""#,
    ];
    let check = async |number, script: &str, line: &str| {
        let mut command = raftctl.command();
        let program = command.get_program().to_owned();
        command.args(line.replace('#', &format!("{number}")).split(' '));
        command
            .args(["--grace=6s", "--", "sh", "-c", script, SERVER])
            .arg(program);
        let mut running = Running::spawn(&mut command);
        running.shows("up").await;
        if line.starts_with("exec") {
            done(&raftctl, &format!("put default {number}/a 1"));
            return running.prints("up\nsignals 1\nup\n").await;
        }
        running.send(Signal::TERM);
        running.exit_code().await;
        assert_eq!(running.stdout(), "up\nsignals 1\n", "{line}: {script}");
    };
    let lines = [
        "exec default #/ --watch --allow-empty",
        "register default web# a",
    ];
    let cases = scripts
        .iter()
        .enumerate()
        .flat_map(|(number, script)| lines.map(|line| check(number, script, line)));
    futures::future::join_all(cases).await;
}

#[tokio::test]
async fn a_script_that_ignores_or_defers_sigterm_is_ended() {
    let (_cluster, raftctl, _) = single().await;
    for (line, trap, code) in [
        ("lock default a --grace=100ms", "", 137),
        ("lock default b", "exit 7", 7),
    ] {
        let script = format!("trap '{trap}' TERM; sh -c 'echo up; exec sleep 300'");
        let mut running = start(&raftctl, line, &script);
        running.shows("up").await;
        running.send(Signal::TERM);
        assert_eq!(running.exit_code().await, Some(code));
    }
}

#[tokio::test]
async fn no_process_survives_its_command() {
    let (_cluster, raftctl, _) = single().await;
    // As after `su`, only its adoption tells where this daemon comes from.
    let script = "(ulimit -x unlimited; setsid sleep 300 & echo $!); kill -USR1 $$";
    for line in ["exec default --watch --allow-empty", "lock default job"] {
        let mut running = start(&raftctl, line, script);
        assert_eq!(running.exit_code().await, Some(128 + libc::SIGUSR1));
        assert!(test_kill_process(ids(&running, 1).await[0]).is_err());
    }
}

#[tokio::test]
async fn a_holder_without_a_network_has_ended_before_the_next_one_starts() {
    let tunnel = TcpListener::bind("127.0.0.1:0").await.expect("port");
    let far = tunnel.local_addr().expect("address").to_string();
    // The holder learns no other address.
    let cluster = Cluster::single(&["--advertise", &far]).await;
    let member = cluster.address(0).to_owned();
    let network = tokio::spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((mut client, _)) = tunnel.accept().await {
            let mut member = TcpStream::connect(&member).await.expect("member");
            connections.spawn(async move { copy_bidirectional(&mut client, &mut member).await });
        }
    });
    let script = "trap 'sleep 1; exit' TERM; echo $$; sleep 300 & wait";
    let mut first = start(&Raftctl::new(&far), "lock default job --ttl 10s", script);
    let id = ids(&first, 1).await[0].as_raw_pid();
    let check = format!("! kill -0 {id}");
    let mut second = start(&cluster.raftctl(0), "lock default job", &check);
    second.notes("waiting").await;
    network.abort();
    assert_eq!(second.exit_code().await, Some(0));
    first.notes("was lost").await;
    assert_eq!(first.exit_code().await, Some(1));
}

#[tokio::test]
async fn a_job_that_waits_for_a_lock_outlasts_a_flush() {
    let (_cluster, raftctl, _) = single().await;
    let first = start(&raftctl, "lock default job", "echo $$; exec sleep 300");
    let id = ids(&first, 1).await[0].as_raw_pid();
    let mut second = start(&raftctl, "lock default job", &format!("! kill -0 {id}"));
    second.notes("waiting").await;

    done(&raftctl, "del default --prefix job --yes");
    assert_eq!(second.exit_code().await, Some(0));
}

#[tokio::test]
async fn no_process_survives_a_nested_raftctl() {
    let (_cluster, raftctl, _) = single().await;
    let mut outer = raftctl.command();
    let inner = outer.get_program().to_owned();
    outer.args(["lock", "default", "job", "--"]).arg(inner);
    outer.args([
        "exec",
        "default",
        "--watch",
        "--allow-empty",
        "--",
        "bash",
        "-c",
    ]);
    let outer = Running::spawn(outer.arg(format!("{ELUSIVE} wait")));
    let all = ids(&outer, 4).await;
    outer.send(Signal::KILL);
    all_end(&all).await;
}

#[tokio::test]
async fn other_children_of_raftctl_are_left_alone() {
    let (_cluster, raftctl, _) = single().await;
    let entry = r#"sleep 300 & echo $!; exec "$@""#;
    let mut command = wrapped(&["sh", "-c", entry, "sh"], &raftctl);
    command.args([
        "exec",
        "default",
        "--watch",
        "--allow-empty",
        "--",
        "sh",
        "-c",
    ]);
    let mut exec = Running::spawn(command.arg("setsid sleep 300 & echo $!"));
    assert_eq!(exec.exit_code().await, Some(0));
    let all = ids(&exec, 2).await;
    assert_eq!([runs(all[0]), runs(all[1])], [true, false]);
    kill_process(all[0], Signal::KILL).expect("signal");
}

#[tokio::test]
async fn signals_reach_the_command() {
    let (_cluster, raftctl, _) = single().await;
    let names = "HUP QUIT USR1 USR2 WINCH ALRM ABRT PWR TSTP TTIN TTOU CONT RTMIN+3 RTMAX";
    let script = format!(
        r#"for name in {names}; do trap "echo $name" $name; done
        trap 'exit 7' TERM; echo $PPID; sleep 300 & while :; do wait; done"#
    );
    for line in [
        "exec default --watch --allow-empty",
        "register default web/1 a:80",
    ] {
        // Without a terminal, the signals of job control are forwarded, too.
        let mut command = wrapped(&["setsid"], &raftctl);
        command.args(line.split(' '));
        let mut running = Running::spawn(command.args(["--", "bash", "-c", &script]));
        let id = ids(&running, 1).await[0].as_raw_pid();
        let mut expected = running.stdout();
        for name in names.split(' ') {
            let mut kill = Command::new("bash");
            kill.args(["-c", &format!("kill -s {name} {id}")]);
            assert!(kill.status().expect("bash").success());
            expected += &format!("{name}\n");
            running.prints(&expected).await;
        }
        running.send(Signal::TERM);
        assert_eq!(running.exit_code().await, Some(7));
    }
}

#[tokio::test]
async fn a_signal_that_the_caller_ignores_stays_ignored() {
    let (_cluster, raftctl, _) = single().await;
    let mut command = wrapped(&["sh", "-c", r#"trap '' USR1; exec "$@""#, "sh"], &raftctl);
    command.args([
        "-q",
        "lock",
        "default",
        "l",
        "--",
        "sh",
        "-c",
        "kill -USR1 $$; echo alive",
    ]);
    crate::harness::cluster::finish(&mut command, None).prints("alive\n");
}

#[tokio::test]
async fn a_resized_window_does_not_end_the_wait_for_a_lock() {
    let (_cluster, raftctl, _) = single().await;
    let mut holder = start(&raftctl, "lock default job", "echo held; exec sleep 300");
    holder.shows("held").await;
    let mut waiter = start(&raftctl, "lock default job", "exit 3");
    waiter.notes("waiting").await;
    waiter.send(Signal::WINCH);
    holder.send(Signal::TERM);
    assert_eq!(waiter.exit_code().await, Some(3));
}

#[tokio::test]
async fn a_command_keeps_its_input_and_job_control() {
    let (cluster, _, direct) = single().await;
    put(&direct, "state", "started").await;
    let mut bash = Terminal::bash(cluster.address(0));
    let script = "echo $STATE; for n in 1 2; do read -r word; echo read $word; done; exit 7";
    bash.press(&format!(
        "raftctl exec default --watch -- sh -c '{script}'\r"
    ));
    bash.expect("started");
    bash.press("this\r");
    bash.expect("read this");
    bash.press("\u{1a}");
    bash.expect("Stopped");
    bash.press("echo $((6 * 7))nd; fg; exit\r");
    bash.expect("42nd");
    bash.press("that\r");
    let (shown, code) = bash.finish();
    assert!(shown.contains("read that"), "{shown}");
    assert_eq!(code, 7, "{shown}");
}

#[tokio::test]
async fn an_interrupt_arrives_once_from_the_terminal_and_from_a_process() {
    let (cluster, _, _) = single().await;
    let script = r#"trap 'echo "interrupt $((n += 1))"' INT; trap 'exit $n' TERM
        (trap '' INT; echo "raftctl is $PPID."; exec sleep 300) & while :; do wait; done"#;
    let line = [
        "exec",
        "default",
        "--watch",
        "--allow-empty",
        "--",
        "bash",
        "-c",
        script,
    ];
    let mut terminal = Terminal::raftctl(cluster.address(0), &line);
    let id = wait_for("the id is shown", async || {
        let text = terminal.text();
        let (id, _) = text.split_once("raftctl is ")?.1.split_once('.')?;
        Pid::from_raw(id.parse().ok()?)
    })
    .await;
    let send = |signal| kill_process(id, signal).expect("signal");
    // The command must handle Ctrl-C before raftctl does. Otherwise, a second signal could merge with the first.
    send(Signal::STOP);
    wait_for("raftctl is suspended", async || {
        status(id)?.contains("(stopped)").then_some(())
    })
    .await;
    terminal.press("\u{3}");
    terminal.expect("interrupt 1\n");
    send(Signal::CONT);
    // raftctl answers it with a new line.
    terminal.expect("interrupt 1\n\n");
    send(Signal::INT);
    terminal.expect("interrupt 2");
    send(Signal::TERM);
    let (shown, interrupts) = terminal.finish();
    assert_eq!(interrupts, 2, "{shown}");
}

#[tokio::test]
async fn the_command_of_a_watch_need_not_read_its_input() {
    let (_cluster, raftctl, direct) = single().await;
    let value = "x".repeat(300_000);
    let put = direct.put("default", "a", value).await.expect("put");
    let from = format!("--from-rev={}", put.revision);
    for (script, printed) in [("wc -c", "300000\n"), ("true", "")] {
        let line = ["-q", "watch", "default", &from, "--count=1", "--exec"];
        let run = raftctl.run(&[&line[..], &[script]].concat());
        assert_eq!((run.code, &*run.text()), (0, printed), "{run:?}");
    }
}

#[tokio::test]
#[ignore = "test-all: needs root and unshare"]
async fn process_1_reaps_orphans_and_forwards_sigterm() {
    let container = ["unshare", "--pid", "--kill-child", "--mount-proc"];
    let probe = Command::new("unshare")
        .args(&container[1..])
        .arg("true")
        .output();
    if !probe.is_ok_and(|probe| probe.status.success()) {
        skip("it needs root and unshare");
        return;
    }
    let (cluster, raftctl, direct) = single().await;
    put(&direct, "a", "1").await;
    let run = async |line: &str, command: &[&str]| {
        let mut exec = wrapped(&container, &raftctl);
        let mut exec = Running::spawn(exec.args(line.split(' ')).arg("--").args(command));
        (exec.exit_code().await, exec.stdout())
    };
    // A zombie would still take signals.
    let script = "orphan=$(true & echo $!); while kill -0 $orphan; do sleep 0.02; done; \
        kill 1; exec sleep 300";
    for line in ["exec default", "exec default --watch"] {
        let ended = run(line, &["sh", "-c", script]).await;
        assert_eq!(ended, (Some(143), String::new()));
    }
    let job = cluster.directory().join("job");
    write_program(&job, b"echo $PPID");
    let ended = run("exec default", &[job.to_str().expect("path")]).await;
    assert_eq!(ended, (Some(0), "1\n".to_owned()));
    let init = cluster.directory().join("init");
    std::os::unix::fs::symlink("/bin/sh", &init).expect("link");
    let init = init.to_str().expect("path");
    for (line, program) in [("exec default --no-init", "sh"), ("exec default", init)] {
        let ended = run(line, &[program, "-c", "echo $$"]).await;
        assert_eq!(ended, (Some(0), "1\n".to_owned()));
    }
}

#[tokio::test]
async fn a_reload_that_hangs_is_stopped_and_its_daemon_is_not() {
    let (cluster, raftctl, direct) = single().await;
    put(&direct, "a", "1").await;
    let file = cluster.directory().join("app.env");
    let mut command = raftctl.command();
    command.args(["-q", "export", "default", "--format=env", "--watch"]);
    let script = r#"if grep -q 1 "$FILE"; then
            setsid sleep 300 & echo $!; sleep 300 & echo $!; wait
        else sleep 300 & echo $!; fi"#;
    command.args(["--exec-timeout=2s", "--exec", script]);
    let mut export = Running::spawn(command.arg(&file).env("FILE", &file));
    ids(&export, 2).await;
    done(&raftctl, "put default a 2");
    export
        .notes("warning: the command of --exec was stopped after 2s")
        .await;
    let all = ids(&export, 3).await;
    assert_eq!(fs::read_to_string(&file).expect("file"), "A='2'\n");
    export.send(Signal::KILL);
    assert_eq!(export.exit_code().await, None);
    assert_eq!([0, 1, 2].map(|it| runs(all[it])), [true, false, true]);
    for daemon in [all[0], all[2]] {
        kill_process(daemon, Signal::KILL).expect("signal");
    }
}
