//! What a test does with the process of a member, whether it is real or simulated.

use std::process::{Child, ExitStatus};

use rustix::process::{Pid, Signal, kill_process};

pub(crate) trait Process: Send + Sync {
    /// Returns the process id.
    fn id(&self) -> u32;

    fn signal(&self, signal: Signal);

    /// Returns the exit status, if the process has ended.
    fn try_wait(&mut self) -> Option<ExitStatus>;

    /// Waits for a process that was killed.
    fn wait(&mut self) -> ExitStatus;
}

impl Process for Child {
    fn id(&self) -> u32 {
        Child::id(self)
    }

    fn signal(&self, signal: Signal) {
        // The process was not waited for yet, so its id is still valid.
        kill_process(Pid::from_child(self), signal).expect("signal is sent");
    }

    fn try_wait(&mut self) -> Option<ExitStatus> {
        Child::try_wait(self).expect("status")
    }

    fn wait(&mut self) -> ExitStatus {
        Child::wait(self).expect("exit status")
    }
}
