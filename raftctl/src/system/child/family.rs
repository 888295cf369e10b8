//! Finds the processes of a command.
//!
//! They are the command and its descendants. A process whose parent has exited is no descendant any more, so the orphans
//! of a supervised command are [adopted and marked](super::guard). The kernel keeps these facts, whatever a process does
//! to its title, its environment, its session or its files.

use std::collections::{HashMap, HashSet};

use rustix::process::Signal;

use super::process::{Identity, Process};

/// How often a kill looks for new processes.
const ROUNDS: usize = 16;

/// The processes of a command.
#[derive(Default)]
pub(super) struct Family {
    /// A process stays a member when its parent exits.
    members: HashSet<Identity>,
    mark: Option<u64>,
    /// A process all of whose children are members.
    adopter: Option<Identity>,
    /// Whether a process that has started a session is a member.
    has_daemons: bool,
}

impl Family {
    /// Creates a family without daemons: a process leaves it if it starts a session, or its parent exits.
    pub(super) fn attached() -> Self {
        Self::default()
    }

    /// Creates a family that also has each process with the mark, and each child of the adopter.
    pub(super) fn whole(mark: Option<u64>, adopter: Option<Identity>) -> Self {
        Self {
            members: HashSet::new(),
            mark,
            adopter,
            has_daemons: true,
        }
    }

    /// Whether each member is a descendant of the adopter.
    pub(super) fn has_adopter(&self) -> bool {
        self.adopter.is_some()
    }

    /// Adds processes, and so their descendants.
    pub(super) fn extend(&mut self, members: impl IntoIterator<Item = Identity>) {
        self.members.extend(members);
    }

    /// Returns the members that run.
    pub(super) fn search(&mut self) -> Vec<Process> {
        let all = Process::all();
        // If it still runs, its id was its own throughout.
        self.adopter = self.adopter.filter(Identity::is_running);
        self.select(&all)
    }

    fn select(&mut self, all: &[Process]) -> Vec<Process> {
        let mut children = HashMap::<_, Vec<_>>::new();
        for process in all {
            children.entry(process.parent).or_default().push(process);
        }
        let is_member = |process: &&Process| {
            self.members.contains(&process.identity)
                || self.mark.is_some() && process.mark == self.mark
                || self.adopter.is_some_and(|it| process.parent == Some(it.id))
        };
        let mut open: Vec<_> = all.iter().filter(is_member).collect();
        let mut running = Vec::new();
        self.members.clear();
        while let Some(member) = open.pop() {
            if !self.members.insert(member.identity) {
                continue;
            }
            running.extend(member.is_running.then_some(*member));
            let children = children.remove(&Some(member.identity.id));
            open.extend(children.into_iter().flatten().filter(|child| {
                // An older process had another parent with the same id.
                child.identity.start >= member.identity.start
                    && (self.has_daemons || child.session == member.session)
            }));
        }
        running
    }

    /// Kills all members. Returns whether there was one that may be killed.
    pub(super) fn kill(&mut self) -> bool {
        // They are suspended first. Otherwise, one could start a process and die before the next search.
        let mut suspended = HashSet::new();
        for _ in 0..ROUNDS {
            let before = suspended.len();
            let members = self.search().into_iter().map(|it| it.identity);
            suspended.extend(members.filter(|member| member.send(Signal::STOP)));
            if suspended.len() == before {
                break;
            }
        }
        for member in &suspended {
            member.send(Signal::KILL);
        }
        !suspended.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use rustix::process::Pid;

    use super::*;

    const MARK: Option<u64> = Some(42);

    fn process(id: i32, parent: i32, start: u64) -> Process {
        let id = Pid::from_raw(id).unwrap();
        Process {
            identity: Identity { id, start },
            parent: Pid::from_raw(parent),
            group: None,
            session: None,
            is_running: true,
            is_suspended: false,
            mark: None,
            handled: 0,
            ignored: 0,
        }
    }

    fn ids(family: &mut Family, all: &[Process]) -> Vec<i32> {
        let members = family.select(all);
        let mut ids: Vec<_> = members
            .iter()
            .map(|it| it.identity.id.as_raw_pid())
            .collect();
        ids.sort_unstable();
        ids
    }

    #[test]
    fn only_a_whole_family_has_daemons() {
        let command = process(10, 2, 5);
        let session = Pid::from_raw(12);
        let all = [
            process(2, 1, 0),
            command,
            process(11, 10, 5),
            Process {
                session,
                ..process(12, 10, 6)
            },
            Process {
                mark: MARK,
                ..process(13, 1, 6)
            },
            process(14, 13, 7),
            process(15, 2, 7),
            Process {
                mark: Some(43),
                ..process(16, 1, 7)
            },
        ];
        let table: [(_, &[_]); 4] = [
            (Family::attached(), &[10, 11]),
            (Family::whole(None, None), &[10, 11, 12]),
            (Family::whole(MARK, None), &[10, 11, 12, 13, 14]),
            (
                Family::whole(None, Some(all[0].identity)),
                &[10, 11, 12, 15],
            ),
        ];
        for (mut family, expected) in table {
            family.extend([command.identity]);
            assert_eq!(ids(&mut family, &all), expected);
        }
    }

    #[test]
    fn an_orphan_stays_a_member_but_its_id_does_not() {
        let mut family = Family::attached();
        let (command, older) = (process(10, 2, 5), process(9, 10, 4));
        family.extend([command.identity]);
        let before = [older, command, process(11, 10, 6)];
        assert_eq!(ids(&mut family, &before), [10, 11]);
        let after = [process(10, 1, 8), process(11, 1, 6), process(12, 10, 9)];
        assert_eq!(ids(&mut family, &after), [11]);
    }
}
