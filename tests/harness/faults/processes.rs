//! Process faults: kill, pause and restart. The exit status confirms a kill, and `/proc` confirms a
//! pause.

use std::{fs, os::unix::process::ExitStatusExt, time::Duration};

use crate::harness::{cluster::wait_at_most, run::Run};

/// SIGKILL of a member.
const KILL: &str = "kill";

/// SIGSTOP of a member.
const PAUSE: &str = "pause";

/// Time for a signal to have an effect.
const SIGNALLED_WITHIN: Duration = Duration::from_secs(5);

/// The number of SIGKILL on Linux.
const SIGKILL: i32 = 9;

impl Run {
    pub(super) fn name(&self, index: usize) -> String {
        self.cluster.members()[index].name().to_owned()
    }

    /// Sends SIGKILL and waits for the process.
    pub(crate) async fn kill(&mut self, index: usize) {
        let name = self.name(index);
        self.start_fault(KILL, &name);
        let status = self.cluster.member(index).kill();
        if status.and_then(|status| status.signal()) == Some(SIGKILL) {
            self.confirm_fault(KILL);
        }
    }

    /// Starts a stopped member.
    pub(crate) async fn restart(&mut self, index: usize) {
        let name = self.name(index);
        self.note(format!("start {name}"));
        self.cluster.member(index).start();
    }

    /// Sends SIGSTOP. Connections stay open.
    pub(crate) async fn pause(&mut self, index: usize) {
        let name = self.name(index);
        self.start_fault(PAUSE, &name);
        self.cluster.member(index).pause();
        let process = self.cluster.members()[index].process_id();
        wait_at_most(SIGNALLED_WITHIN, "the process is stopped", async || {
            is_stopped(process).then_some(())
        })
        .await;
        self.confirm_fault(PAUSE);
    }

    /// Sends SIGCONT.
    pub(crate) async fn resume(&mut self, index: usize) {
        let name = self.name(index);
        self.note(format!("resume {name}"));
        self.cluster.member(index).resume();
    }
}

/// Returns whether a process is stopped by a signal.
fn is_stopped(process: u32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
    // The state follows the name, which is in parentheses and may contain anything.
    stat.rsplit(')')
        .next()
        .is_some_and(|rest| rest.trim_start().starts_with('T'))
}
