//! Decides which processes of a command need a signal from raftctl.
//!
//! Many servers drain at the first SIGTERM, and abort at the second. So only the command gets the signal, and it may
//! forward it. An orphan gets one from raftctl, unless its parent may have sent one. Linux does not tell whether a
//! process has received a signal. But a parent without a handler has forwarded none, and a process without a handler
//! would not have survived one.

use std::collections::{HashMap, HashSet};

use rustix::process::{Pid, Signal};

use super::process::{Identity, Process};

/// One request to stop.
pub(super) struct Stop {
    pub(super) signal: Signal,
    command: Pid,
    /// The processes before the signal. A server may remove its handler when it starts to drain.
    before: HashMap<Pid, Process>,
    signalled: HashSet<Identity>,
}

impl Stop {
    /// The caller signals the command.
    pub(super) fn new(signal: Signal, command: Pid, running: &[Process]) -> Self {
        let before: HashMap<_, _> = running.iter().map(|it| (it.identity.id, *it)).collect();
        Self {
            signal,
            command,
            signalled: HashSet::from_iter(before.get(&command).map(|it| it.identity)),
            before,
        }
    }

    fn earlier(&self, process: &Process) -> Option<&Process> {
        self.before
            .get(&process.identity.id)
            .filter(|it| it.identity == process.identity)
    }

    fn had_handler(&self, process: &Process) -> bool {
        self.earlier(process)
            .is_some_and(|it| it.handles(self.signal))
    }

    fn earlier_parent(&self, process: &Process) -> Option<&Process> {
        self.before.get(&self.earlier(process)?.parent?)
    }

    /// Notes that the terminal has signalled the group of the command.
    pub(super) fn note_group(&mut self, group: Option<Pid>) {
        let reached = self
            .before
            .values()
            .filter(|it| it.group == group && it.handles(self.signal));
        self.signalled.extend(reached.map(|it| it.identity));
    }

    /// Sends the signal to the children of a shell. A shell expects that SIGINT reaches them, as from a terminal.
    pub(super) fn signal_children(&mut self, shell: Pid) {
        if !self.before.get(&shell).is_some_and(Process::is_shell) {
            return;
        }
        let children = self.before.values().filter(|it| it.parent == Some(shell));
        for child in Vec::from_iter(children.copied()) {
            self.signal_children(child.identity.id);
            if child.identity.send(self.signal) && child.handles(self.signal) {
                self.signalled.insert(child.identity);
            }
        }
    }

    /// Returns the orphans that cannot have received the signal.
    pub(super) fn orphans(&self, running: &[Process]) -> Vec<Process> {
        let ids: HashSet<_> = running.iter().map(|it| Some(it.identity.id)).collect();
        let parents: HashSet<_> = running.iter().map(|it| it.parent).collect();
        let has_exited = !ids.contains(&Some(self.command));
        let is_draining = running
            .iter()
            .any(|it| self.had_handler(it) && !it.is_shell());
        let is_due = |orphan: &&Process| {
            // The command may stop a daemon by its id.
            let sender = match self.earlier_parent(orphan) {
                None if !has_exited => return false,
                parent => parent.or(self.before.get(&self.command)),
            };
            match self.had_handler(orphan) {
                true => !sender.is_some_and(|it| it.handles(self.signal)),
                // In `server | tee`, the server still needs its reader.
                false => !is_draining || parents.contains(&Some(orphan.identity.id)),
            }
        };
        let orphans = running.iter().filter(|it| !ids.contains(&it.parent));
        orphans.filter(is_due).copied().collect()
    }

    /// Returns the processes that keep a shell from running its trap, unless a server may be draining.
    pub(super) fn blockers(&self, running: &[Process]) -> Vec<Process> {
        let programs = running.iter().filter(|it| !it.is_shell());
        if programs.clone().any(|it| self.had_handler(it)) {
            return Vec::new();
        }
        let is_awaited = |it: &&Process| self.earlier_parent(it).is_some_and(Process::is_shell);
        programs.filter(is_awaited).copied().collect()
    }

    /// Sends SIGTERM to those processes that have no signal from raftctl yet. Returns whether one of them, or its
    /// parent, may need time for it.
    pub(super) fn terminate(&mut self, processes: &[Process]) -> bool {
        let mut needs_time = false;
        for process in processes {
            if self.signalled.insert(process.identity) && process.identity.send(Signal::TERM) {
                let parent = self.earlier_parent(process);
                needs_time |=
                    self.had_handler(process) || parent.is_some_and(|it| it.handles(self.signal));
            }
        }
        needs_time
    }
}
