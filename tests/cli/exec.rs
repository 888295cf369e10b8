//! `raftctl exec`.

use std::{
    fs::{self, File},
    process::{Child, Command, Stdio},
};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;

use super::{put, single};
use crate::harness::cluster::{Access, Cluster, Raftctl, wait_for};

/// A program that runs beside the test, with its output in files.
pub(crate) struct Running {
    child: Child,
    stdout: NamedTempFile,
    stderr: NamedTempFile,
}

impl Running {
    pub(super) fn start(raftctl: &Raftctl, arguments: &[&str]) -> Self {
        Self::spawn(raftctl.command().args(arguments))
    }

    pub(crate) fn spawn(command: &mut Command) -> Self {
        let [stdout, stderr] = [(); 2].map(|()| NamedTempFile::new().expect("file"));
        let append = |file: &NamedTempFile| File::options().append(true).open(file).expect("file");
        command.stdin(Stdio::null());
        command.stdout(append(&stdout)).stderr(append(&stderr));
        Self {
            child: command.spawn().expect("program starts"),
            stdout,
            stderr,
        }
    }

    /// Waits until all of stdout is this text.
    pub(super) async fn prints(&self, text: &str) {
        wait_for(&format!("stdout is {text:?}"), async || {
            let printed = fs::read_to_string(&self.stdout).expect("stdout");
            assert!(
                text.starts_with(&printed),
                "{printed:?} instead of {text:?}"
            );
            (printed == text).then_some(())
        })
        .await;
    }

    pub(crate) fn stdout(&self) -> String {
        fs::read_to_string(&self.stdout).expect("stdout")
    }

    pub(crate) fn stderr(&self) -> String {
        fs::read_to_string(&self.stderr).expect("stderr")
    }

    /// Waits until stdout contains a text, while the command runs.
    pub(crate) async fn shows(&mut self, text: &str) {
        wait_for(&format!("stdout has {text:?}"), async || {
            let exit = self.child.try_wait().expect("status");
            assert_eq!(exit, None, "{:?}", fs::read_to_string(&self.stderr));
            self.stdout().contains(text).then_some(())
        })
        .await;
    }

    /// Waits until stderr contains a text.
    pub(super) async fn notes(&self, text: &str) {
        wait_for(&format!("stderr has {text:?}"), async || {
            let printed = fs::read_to_string(&self.stderr).expect("stderr");
            printed.contains(text).then_some(())
        })
        .await;
    }

    pub(crate) fn send(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("signal");
    }

    pub(crate) async fn exit_code(&mut self) -> Option<i32> {
        let exited = async || self.child.try_wait().expect("status");
        wait_for("the program exits", exited).await.code()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs a command that must succeed, and returns its stdout.
#[track_caller]
pub(super) fn done(raftctl: &Raftctl, line: &str) -> String {
    let run = raftctl.run(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(run.code, 0, "{line}: {}", run.stderr);
    run.text()
}

/// Returns a raftctl that may only read the prefix `app/`.
pub(super) fn reader(cluster: &Cluster, member: usize) -> Raftctl {
    let token = done(&cluster.raftctl(member), "user add app read:default/app/");
    let token = token.trim().parse().expect("token");
    Raftctl::new(cluster.address(member)).with_token(Some(&token))
}

#[tokio::test]
async fn a_program_restarts_once_per_change_and_outlives_the_cluster() {
    let mut cluster = Access::Closed.start(1, &[]).await;
    let admin = cluster.raftctl(0);
    done(&admin, "put default app/a 1");
    done(&admin, "put default app/b 1");
    let script = r#"trap 'echo alive' USR1; trap 'exit 7' TERM; echo "$A$B"
        while :; do sleep 0.05; done"#;
    let line = [
        "exec",
        "default",
        "app/",
        "--watch",
        "--allow-empty",
        "--",
        "sh",
        "-c",
        script,
    ];
    let mut exec = Running::start(&reader(&cluster, 0), &line);
    exec.prints("11\n").await;
    done(&admin, "del default --prefix app/ --yes");
    exec.prints("11\n\n").await;

    cluster.kill_all();
    exec.notes("the watch is interrupted").await;
    exec.send(Signal::USR1);
    exec.prints("11\n\nalive\n").await;
    cluster.start_all();
    cluster.leader().await;
    exec.notes("the watch has resumed").await;
    done(&admin, "put default app/a 2");
    exec.prints("11\n\nalive\n2\n").await;

    // Neither bad keys nor a revoked token end the program.
    done(&admin, "put default app/A 3");
    exec.notes("both set A").await;
    done(&admin, "user rm app --yes");
    exec.notes("token").await;
    exec.send(Signal::TERM);
    assert_eq!(exec.exit_code().await, Some(7));
    exec.prints("11\n\nalive\n2\n").await;
}

#[tokio::test]
async fn a_program_can_get_a_signal_instead_of_a_restart() {
    let (_cluster, raftctl, direct) = single().await;
    put(&direct, "a", "1").await;
    let script = r#"trap 'echo "still $A"; exit 3' USR2; echo "$A"; while :; do sleep 0.05; done"#;
    let line = [
        "exec",
        "default",
        "--watch",
        "--signal=usr2",
        "--",
        "sh",
        "-c",
        script,
    ];
    let mut exec = Running::start(&raftctl, &line);
    exec.prints("1\n").await;
    put(&direct, "a", "2").await;
    exec.prints("1\nstill 1\n").await;
    assert_eq!(exec.exit_code().await, Some(3));
}

#[tokio::test]
async fn a_program_keeps_its_last_good_configuration() {
    let (_cluster, raftctl, direct) = single().await;
    put(&direct, "app/a", "1").await;
    let script = r#"echo "$A"; exec sleep 300"#;
    let line = [
        "exec", "default", "app/", "--watch", "--", "sh", "-c", script,
    ];
    let exec = Running::start(&raftctl, &line);
    exec.prints("1\n").await;
    done(&raftctl, "del default --prefix app/ --yes");
    exec.notes("the last configuration stays in use: there are no keys")
        .await;
    put(&direct, "app/path", "/elsewhere").await;
    put(&direct, "app/a", "2").await;
    exec.notes("stays in use: cannot use key \"app/path\"")
        .await;
    done(&raftctl, "put default app/a 3");
    done(&raftctl, "del default app/path");
    exec.prints("1\n3\n").await;
}
