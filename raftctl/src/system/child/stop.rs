//! Decides which processes of a command need a signal from raftctl.
//!
//! Many servers drain at the first SIGTERM, and abort at the second. So only the command gets the signal, and it may
//! forward it. raftctl signals the processes that nobody else does: the [foreground](shell) of a shell, and orphans.
//! Linux does not tell whether an orphan has received a signal. But a parent without a handler has forwarded none, and
//! a process without a handler would not have survived one.

use std::collections::{HashMap, HashSet};

use rustix::process::{Pid, Signal};

use super::{
    process::{Identity, Process},
    shell,
};

/// One request to stop.
pub(super) struct Stop {
    pub(super) signal: Signal,
    command: Pid,
    /// The processes before the signal. A server may remove its handler when it starts to drain.
    before: HashMap<Pid, Process>,
    shells: HashSet<Pid>,
    /// The programs that those shells have waited for.
    foreground: Vec<Process>,
    signalled: HashSet<Identity>,
}

impl Stop {
    /// The caller signals the command.
    pub(super) fn new(signal: Signal, command: Pid, running: &[Process]) -> Self {
        let before: HashMap<_, _> = running.iter().map(|it| (it.identity.id, *it)).collect();
        let shells = running.iter().filter(|it| shell::is_shell(it));
        let shells: HashSet<_> = shells.map(|it| it.identity.id).collect();
        let is_foreground = |child: &&Process| {
            let parent = child.parent.filter(|it| shells.contains(it));
            parent.is_some_and(|it| shell::is_foreground(child, &before[&it]))
        };
        Self {
            foreground: running.iter().filter(is_foreground).copied().collect(),
            shells,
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

    /// Notes that the signal has ended the command. Node.js and Go catch it for that, but a shell has run a trap.
    pub(super) fn note_death(&mut self) {
        if let Some(command) = self.before.get_mut(&self.command)
            && !self.shells.contains(&self.command)
        {
            command.handled = 0;
        }
    }

    /// Signals the foreground of the command. Each shell expects that SIGINT reaches its foreground, as in a terminal.
    pub(super) fn begin(&mut self) {
        for child in self.foreground.clone() {
            if child.parent == Some(self.command) || self.signal == Signal::INT {
                self.send(&child, self.signal);
            }
        }
    }

    /// Signals a process and its foreground, unless it has a signal from raftctl. Returns whether it had none.
    fn send(&mut self, process: &Process, signal: Signal) -> bool {
        if !self.signalled.insert(process.identity) || !process.identity.send(signal) {
            return false;
        }
        let children = self
            .foreground
            .iter()
            .filter(|it| it.parent == Some(process.identity.id));
        for child in Vec::from_iter(children.copied()) {
            self.send(&child, signal);
        }
        true
    }

    /// Sends SIGTERM to the orphans that cannot have received the signal, or to `all`. Returns whether one may drain
    /// now.
    pub(super) fn signal_orphans(&mut self, running: &[Process], all: bool) -> bool {
        let ids: HashSet<_> = running.iter().map(|it| Some(it.identity.id)).collect();
        let parents: HashSet<_> = running.iter().map(|it| it.parent).collect();
        let has_exited = !ids.contains(&Some(self.command));
        let is_draining = running
            .iter()
            .any(|it| self.had_handler(it) && !self.shells.contains(&it.identity.id));

        // Decide whether an orphan needs the signal now. `sender` is the process that may have forwarded it.
        let is_due = |orphan: &&Process| {
            // An orphan without a known parent may be a daemon, which the command may stop by its id. So leave it alone
            // until the command has exited.
            let sender = match self.earlier_parent(orphan) {
                None if !has_exited => return false,
                parent => parent.or(self.before.get(&self.command)),
            };

            match self.had_handler(orphan) {
                // A shell does not forward the signal to its foreground.
                true if self
                    .foreground
                    .iter()
                    .any(|it| it.identity == orphan.identity) =>
                {
                    true
                }

                // A sender without a handler cannot have forwarded the signal.
                true => !sender.is_some_and(|it| it.handles(self.signal)),
                // An orphan without a handler dies at once, so spare it while another process drains, unless it has
                // children. In `server | tee`, the server still needs its reader.
                false => !is_draining || parents.contains(&Some(orphan.identity.id)),
            }
        };

        // An orphan is a process whose parent is not among the running processes of the command.
        let orphans = running.iter().filter(|it| !ids.contains(&it.parent));
        let mut may_drain = false;
        for orphan in Vec::from_iter(orphans.filter(|it| all || is_due(it))) {
            may_drain |= self.send(orphan, Signal::TERM) && self.had_handler(orphan);
        }
        may_drain
    }
}
