//! The faults of single members.

use std::{fs, time::Duration};

use rand::{
    RngExt,
    seq::{IndexedRandom, IteratorRandom},
};
use simulator::{Crash, Ending, Link, Machine};
use tokio::time::{Instant, timeout};

use super::{Promise, Storm};
use crate::harness::{
    faults::list::Fault::{self, *},
    simulation::{change_link, machine, tell},
};

/// The exit code of a member that refuses its data.
const REFUSES_DATA: u8 = 3;

/// A member that stops in order gets this long.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Each fault has a degree from 1 to this.
pub(super) const MAX_DEGREE: u32 = 10;

/// Each degree of [`Fault::Delayed`] adds this in each direction.
const DELAY: Duration = Duration::from_millis(30);

/// The most that [`Fault::Delayed`] adds to a round trip.
pub(super) const LONGEST_DETOUR: Duration = DELAY.saturating_mul(2 * MAX_DEGREE);

impl Fault {
    /// Returns whether it stops or restarts the process. A member has one such fault at a time.
    pub(super) fn concerns_process(self) -> bool {
        self.ends_process()
            || matches!(
                self,
                Frozen | Suspended | Moved | LittleMemory | DamagedFile | LostDisk
            )
    }

    fn ends_process(self) -> bool {
        matches!(self, Killed | PowerCut | Stopped)
    }

    /// Returns whether the member may have to be replaced. Two such members could lose data.
    pub(super) fn loses_data(self) -> bool {
        matches!(self, DamagedFile | LostDisk)
    }

    /// Returns whether `health` must name the member. A slow one may still keep up.
    pub(super) fn must_be_named(self) -> bool {
        !matches!(self, Moved | Delayed | SlowLinks | SlowDisk)
    }
}

/// A fault in progress.
#[derive(Clone, Copy)]
pub(super) struct Active {
    pub(super) member: usize,
    pub(super) fault: Fault,
    /// How bad it is, from 1 to 10.
    degree: u32,
    since: Instant,
}

impl Storm {
    pub(super) fn faults_of(&self, member: usize) -> impl Iterator<Item = Fault> {
        let own = self.active.iter().filter(move |it| it.member == member);
        own.map(|it| it.fault)
    }

    /// Returns whether a fault hurts a member. Either end of a broken link may be the one that the majority leaves out.
    pub(super) fn hurts(&self, active: &Active, member: usize) -> bool {
        active.member == member
            || (active.fault == BrokenLink && (active.member + 1) % self.plan.members == member)
    }

    /// Begins a fault, unless it conflicts with another one.
    pub(super) async fn begin(&mut self, member: usize, fault: Fault) {
        let degree = self.rng.random_range(1..=MAX_DEGREE);
        self.begin_to_a_degree(member, fault, degree).await;
    }

    pub(super) async fn begin_to_a_degree(&mut self, member: usize, fault: Fault, degree: u32) {
        self.tend().await;
        let conflicts =
            |it: Fault| it == fault || (it.concerns_process() && fault.concerns_process());
        if self.faults_of(member).any(conflicts)
            || (fault.loses_data() && !self.doubtful.is_empty())
        {
            return;
        }
        tell(format_args!(
            "n{} begins to be {fault:?}, to a degree of {degree}",
            member + 1
        ));
        self.active.push(Active {
            member,
            fault,
            degree,
            since: Instant::now(),
        });
        self.apply_faults();
        match fault {
            Killed | PowerCut => {
                let is_silent = fault == PowerCut;
                let survival = if is_silent {
                    f64::from(10 - degree) / 10.0
                } else {
                    1.0
                };
                self.machine(member).crash(Crash {
                    survival,
                    is_silent,
                });
                self.cluster.member(member).kill();
            }
            Stopped => _ = self.stop(member).await,
            Frozen | Suspended => self.cluster.member(member).pause(),
            Moved => {
                if self.plan.has_host_names {
                    self.cluster.member(member).change_address();
                }
                self.restart(member).await;
            }
            LittleMemory => {
                self.cluster.member(member).set(&["--max-memory", "16MiB"]);
                self.restart(member).await;
            }
            DamagedFile => {
                // After a kill, damage to the last sync looks like a torn write.
                if self.stop(member).await {
                    self.damage(member);
                }
                self.cluster.member(member).start();
            }
            LostDisk => self.replace(member),
            _ => {}
        }
    }

    /// Ends the faults that `ends` selects.
    pub(super) async fn end(&mut self, mut ends: impl FnMut(&Active) -> bool) {
        self.tend().await;
        let ended = Vec::from_iter(self.active.extract_if(.., |it| ends(it)));
        self.apply_faults();
        for Active {
            member,
            fault,
            since,
            ..
        } in ended
        {
            tell(format_args!("n{} is no longer {fault:?}", member + 1));
            match fault {
                Frozen => self.cluster.member(member).resume(),
                Suspended => {
                    self.machine(member).miss(since.elapsed());
                    self.cluster.member(member).resume();
                }
                LittleMemory => {
                    self.cluster.member(member).unset("--max-memory");
                    self.restart(member).await;
                }
                _ => {}
            }
        }
        self.tend().await;
    }

    pub(super) fn machine(&self, member: usize) -> &'static Machine {
        machine(&self.cluster.members()[member])
    }

    /// Gives all links, disks and clocks the state that the weather and the active faults say.
    pub(super) fn apply_faults(&self) {
        let degree = |member, fault| {
            let mut active = self.active.iter();
            active
                .find(|it| (it.member, it.fault) == (member, fault))
                .map_or(0, |it| it.degree)
        };
        let has = |member, fault| degree(member, fault) > 0;
        let members = || self.cluster.members().iter().enumerate();
        for (one, member) in members() {
            let machine = machine(member);
            machine.set_lookup(self.weather.lookup);
            machine.stall_disk(has(one, StalledDisk));
            machine.set_sync_time(
                self.weather.sync_time + Duration::from_millis(30) * degree(one, SlowDisk),
            );
            machine.set_read_time(Duration::from_millis(2) * degree(one, SlowDisk));
            machine.set_free_space(match degree(one, FullDisk) {
                0 => Machine::DISK_BYTES,
                1..=5 => 100 << 20,
                _ => 0,
            });
            let days = i64::from(degree(one, WrongClock).pow(2));
            machine.set_date_ahead(86_400 * if days % 2 == 0 { days } else { -days });
            for (other, peer) in members().filter(|it| it.0 != one) {
                let worst = |fault| degree(one, fault).max(degree(other, fault));
                let is_broken = has(one, BrokenLink) && other == (one + 1) % self.plan.members;
                let link = Link {
                    is_cut: worst(Isolated) > 0 || has(one, Mute) || has(other, Deaf) || is_broken,
                    hanging: self.partition.hanging(one, other),
                    delay: self.weather.delay(one, other) + DELAY * worst(Delayed),
                    rate: (8_u64 << 20).checked_div(worst(SlowLinks).pow(2).into()),
                };
                change_link(member, peer, |it| *it = link);
            }
        }
    }

    /// Stops a member. Returns whether it has stopped in order.
    async fn stop(&mut self, member: usize) -> bool {
        let member = self.cluster.member(member);
        member.terminate();
        let status = timeout(STOP_TIMEOUT, member.exited()).await;
        member.kill();
        status.is_ok_and(|status| status.success())
    }

    pub(super) async fn restart(&mut self, member: usize) {
        self.stop(member).await;
        self.cluster.member(member).start();
    }

    fn damage(&mut self, member: usize) {
        let data = self.cluster.members()[member].data();
        let folders = ["wal", "snapshot"].map(|it| fs::read_dir(data.join(it)));
        let entries = folders.into_iter().flatten().flatten().flatten();
        let mut files = Vec::from_iter(
            entries
                .map(|it| it.path())
                .chain([data.join("identity.toml")]),
        );
        files.retain(|it| it.is_file());
        files.sort();
        let file = files.choose(&mut self.rng).expect("a file");
        let mut bytes = fs::read(file).expect("file");
        let used = bytes
            .iter()
            .rposition(|byte| *byte != 0)
            .map_or(0, |it| it + 1);
        if let Some(at) = (0..used).choose(&mut self.rng) {
            bytes[at] ^= 1 << self.rng.random_range(0..8);
            fs::write(file, bytes).expect("file");
            tell(format_args!(
                "a bit flips at offset {at} of {}",
                file.display()
            ));
            self.doubtful.insert(member);
            self.damaged.insert(member);
        }
    }

    /// Gives a member an empty disk, and lets it join again.
    pub(super) fn replace(&mut self, index: usize) {
        tell(format_args!(
            "n{} gets an empty disk, and joins again",
            index + 1
        ));
        let (peers, settings) = (self.peers_of(index), self.plan.settings());
        let member = self.cluster.member(index);
        member.kill();
        member.wipe();
        member.forget_settings();
        member.set(&[&["--join", &peers], &settings[..]].concat());
        if self.plan.has_host_names {
            member.use_host_name();
        }
        self.cluster.allow_rejoin(index);
        self.cluster.member(index).start();
        self.doubtful.insert(index);
    }

    /// Returns the peer addresses of the other founders.
    pub(super) fn peers_of(&self, index: usize) -> String {
        let others = (0..self.plan.members).filter(|it| *it != index);
        let address = |index: usize| match &self.cluster.members()[index] {
            member if self.plan.has_host_names => member.named_peer(),
            member => member.peer().to_owned(),
        };
        Vec::from_iter(others.map(address)).join(",")
    }

    /// Starts the founders that should run, as a service manager and an operator would.
    pub(super) async fn tend(&mut self) {
        for index in 0..self.plan.members {
            let was_running = self.cluster.members()[index].is_running();
            if self.faults_of(index).any(Fault::ends_process)
                || !self.cluster.member(index).has_exited()
            {
                continue;
            }
            match self.machine(index).ending() {
                Some(Ending::Exited(REFUSES_DATA)) if self.doubtful.contains(&index) => {
                    tell(format_args!("n{} refuses its data", index + 1));
                    self.refusals += 1;
                    self.replace(index);
                    continue;
                }
                Some(Ending::Exited(0)) if self.decayed == Some(index) => {
                    tell(format_args!("n{} restarts itself", index + 1));
                }
                Some(Ending::Exited(code)) if was_running => {
                    let log = self.cluster.members()[index].stderr();
                    let last = log.lines().last().unwrap_or_default();
                    let what = format!("n{} exits with {code}: {last}", index + 1);
                    self.violated(Promise::KeepsRunning, Some(index), what);
                }
                _ => {}
            }
            self.cluster.member(index).start();
        }
    }
}
