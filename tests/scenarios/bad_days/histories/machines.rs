//! Starts and crashes the machines of a history, and notices members that exit.

use std::{collections::BTreeSet, time::Duration};

use rand::RngExt;
use simulator::{Crash, Ending, Link, Machine};
use tokio::time::{Instant, sleep};

use super::{Checked, History, TICK};
use crate::harness::simulation::{change_link, machine, tell};

/// The exit code of a member that was removed.
const REMOVED: u8 = 6;

impl History {
    pub(super) fn machine(&self, index: usize) -> &'static Machine {
        machine(&self.cluster.members()[index])
    }

    pub(super) fn runs(&self, index: usize) -> bool {
        self.machine(index).ending().is_none()
    }

    /// Returns the voters that run with their own data, and reach the others.
    pub(super) fn running_voters(&self) -> BTreeSet<usize> {
        let others = [self.newcomer, self.suspect, self.cut_off];
        let is_sound = |index: &usize| !others.contains(&Some(*index));
        let running = self.voters.iter().filter(|index| self.runs(**index));
        running.copied().filter(is_sound).collect()
    }

    /// Returns the running voters, and then the newcomer if it runs and reaches them.
    pub(super) fn running_members(&self) -> Vec<usize> {
        let newcomer = self
            .newcomer
            .filter(|index| self.runs(*index) && self.cut_off != Some(*index));
        self.running_voters().into_iter().chain(newcomer).collect()
    }

    /// Returns the client addresses of machines.
    pub(super) fn addresses(&self, machines: impl IntoIterator<Item = usize>) -> Vec<String> {
        let address = |index| self.cluster.address(index).to_owned();
        machines.into_iter().map(address).collect()
    }

    /// Starts the member of a machine, unless it runs.
    pub(super) fn boot(&mut self, index: usize) {
        if self.cluster.member(index).has_exited() {
            tell(format_args!("n{} starts", index + 1));
            self.cluster.member(index).start();
        }
    }

    /// Kills the member of a machine, or cuts its power.
    pub(super) fn crash(&mut self, index: usize) {
        if self.rng.random() {
            return self.cut_power(index);
        }

        tell(format_args!("n{} is killed", index + 1));
        self.machine(index).crash(Crash {
            survival: 1.0,
            is_silent: false,
        });
        self.cluster.member(index).kill();
    }

    pub(super) fn cut_power(&mut self, index: usize) {
        tell(format_args!("n{} loses its power", index + 1));
        self.machine(index).crash(Crash {
            survival: f64::from(self.rng.random_range(0..10_u8)) / 10.0,
            is_silent: true,
        });
        self.cluster.member(index).kill();
    }

    /// Gives a machine whose member is down an empty disk.
    pub(super) fn wipe(&mut self, index: usize) {
        tell(format_args!("n{} loses its disk", index + 1));

        // A node may have crashed before it created its directory.
        let member = self.cluster.member(index);
        if member.data().exists() {
            member.wipe();
        }
    }

    /// Cuts a machine off from all others, but not from clients.
    pub(super) fn isolate(&self, index: usize) {
        tell(format_args!("n{} is cut off", index + 1));
        let (members, cut) = (self.cluster.members(), |link: &mut Link| link.is_cut = true);
        for other in (0..members.len()).filter(|other| *other != index) {
            change_link(&members[index], &members[other], cut);
            change_link(&members[other], &members[index], cut);
        }
    }

    /// Lets time pass, and looks after the members.
    pub(super) async fn pass(&mut self, time: Duration) -> Checked {
        let end = Instant::now() + time;
        self.tend()?;
        while Instant::now() < end {
            sleep(TICK.min(end - Instant::now())).await;
            self.tend()?;
        }
        Ok(())
    }

    pub(super) async fn pass_up_to(&mut self, time: Duration) -> Checked {
        let time = self.rng.random_range(Duration::ZERO..time);
        self.pass(time).await
    }

    /// Fails if a member has exited without a reason. Also sends the load to those that run.
    pub(super) fn tend(&mut self) -> Checked {
        for index in self.cluster.running() {
            let Some(Ending::Exited(code)) = self.machine(index).ending() else {
                continue;
            };
            self.cluster.member(index).kill();

            let log = self.cluster.members()[index].stderr();
            let last_line = log.lines().last().unwrap_or_default();
            let reason = last_line.split_once("\"error\":");
            let reason = reason.map_or(last_line, |(_, reason)| reason);
            let exit = format!("n{} exits with {code}: {reason}", index + 1);

            let is_member = self.voters.contains(&index) || self.newcomer == Some(index);
            let is_removed = self.leaving == Some(index) && code == REMOVED;
            if is_member && !is_removed && self.suspect != Some(index) {
                let promise = match self.newcomer == Some(index) {
                    true => "a newcomer or a spare keeps running, whatever interrupts a change",
                    false => "a member needs no operator while it has its disk",
                };
                return Err(format!("{promise}: {exit}"));
            }
            tell(format_args!("{exit:.200}"));
        }

        self.ledger.send_to(self.addresses(self.running_voters()));
        Ok(())
    }
}
