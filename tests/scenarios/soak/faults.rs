//! The faults of the soak test, and their probabilities.

use rand::{RngExt, rngs::StdRng};

use super::devices::{self, Devices};
use crate::harness::{faults::disks::Filler, run::Run};

/// A fault that can be injected.
pub(super) struct Fault {
    /// Used when the fault is skipped.
    name: &'static str,
    /// Relative probability.
    weight: u32,
    overlap: Overlap,
    /// Returns why the fault is not possible on this machine.
    needs: fn(&Devices) -> Result<(), String>,
    kind: Kind,
}

/// Which other faults may be active at the same time.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Overlap {
    Any,
    /// All except network faults, which could hide the effect of this one.
    NoNetwork,
    /// None, because its effect needs running members.
    None,
}

#[derive(Clone, Copy)]
enum Kind {
    KillLeader,
    KillFollower,
    KillMajority,
    KillAll,
    PauseLeader,
    PauseFollower,
    PauseMajority,
    IsolateLeader,
    IsolateFollower,
    MuteLeader,
    DeafenLeader,
    Delay,
    Reset,
    CutPowerOfLeader,
    CutPowerOfMajority,
    CutPowerOfAll,
    FillLeader,
    FillMajority,
    ChangeClock,
    KillAtFailpoint,
    FailSync,
    LeaveBehind,
    ReplaceDisk,
}

/// An active fault, with what is needed to end it.
pub(super) enum Active {
    Killed(usize),
    /// The member exited at a failpoint. It restarts without failpoints.
    Failpoints(usize),
    Paused(usize),
    Network,
    PowerCut(Vec<usize>),
    FullDisks(Vec<usize>, Vec<Filler>),
    WrongClock,
}

const fn any_time(name: &'static str, weight: u32, kind: Kind) -> Fault {
    Fault {
        name,
        weight,
        overlap: Overlap::Any,
        needs: |_| Ok(()),
        kind,
    }
}

const fn network(name: &'static str, weight: u32, kind: Kind) -> Fault {
    Fault {
        overlap: Overlap::NoNetwork,
        ..any_time(name, weight, kind)
    }
}

const fn disk(name: &'static str, weight: u32, kind: Kind) -> Fault {
    Fault {
        needs: Devices::has_disks,
        ..any_time(name, weight, kind)
    }
}

const fn alone(
    name: &'static str,
    weight: u32,
    kind: Kind,
    needs: fn(&Devices) -> Result<(), String>,
) -> Fault {
    Fault {
        overlap: Overlap::None,
        needs,
        ..any_time(name, weight, kind)
    }
}

const FAULTS: &[Fault] = &[
    any_time("kill the leader", 4, Kind::KillLeader),
    any_time("kill a follower", 2, Kind::KillFollower),
    any_time("kill a majority", 1, Kind::KillMajority),
    any_time("kill all members", 1, Kind::KillAll),
    any_time("pause the leader", 4, Kind::PauseLeader),
    any_time("pause a follower", 2, Kind::PauseFollower),
    any_time("pause a majority", 1, Kind::PauseMajority),
    network("isolate the leader", 4, Kind::IsolateLeader),
    network("isolate a follower", 2, Kind::IsolateFollower),
    network("cut the link from the leader", 2, Kind::MuteLeader),
    network("cut the link to the leader", 2, Kind::DeafenLeader),
    network("delay all links", 2, Kind::Delay),
    network("reset a connection within a frame", 2, Kind::Reset),
    disk("cut the power of the leader", 2, Kind::CutPowerOfLeader),
    disk("cut the power of a majority", 1, Kind::CutPowerOfMajority),
    disk("cut the power of all members", 2, Kind::CutPowerOfAll),
    alone(
        "fill the leader's disk",
        1,
        Kind::FillLeader,
        Devices::has_disks,
    ),
    alone(
        "fill the disks of a majority",
        1,
        Kind::FillMajority,
        Devices::has_disks,
    ),
    alone("change a clock", 2, Kind::ChangeClock, Devices::has_clock),
    alone("kill at a failpoint", 3, Kind::KillAtFailpoint, |_| Ok(())),
    alone("fail a sync of the log", 2, Kind::FailSync, |_| Ok(())),
    alone(
        "make a follower need a snapshot",
        2,
        Kind::LeaveBehind,
        |_| Ok(()),
    ),
    alone("replace a disk", 1, Kind::ReplaceDisk, |_| Ok(())),
];

/// Chooses a random fault. `first` is a fault that is active already.
pub(super) fn choose(rng: &mut StdRng, first: Option<&Fault>) -> &'static Fault {
    let fits = |fault: &Fault| {
        first.is_none_or(|first| {
            let both = first.overlap == Overlap::NoNetwork && fault.overlap == Overlap::NoNetwork;
            fault.overlap != Overlap::None && !both
        })
    };
    let eligible = || FAULTS.iter().filter(|fault| fits(fault));
    let sum = eligible().map(|fault| fault.weight).sum();
    let mut position = rng.random_range(0..sum);
    for fault in eligible() {
        if position < fault.weight {
            return fault;
        }
        position -= fault.weight;
    }
    unreachable!("the position is below the sum of all weights")
}

/// Returns the leader, followed by the other members in random order.
async fn shuffled(run: &mut Run) -> Vec<usize> {
    let leader = run.cluster.leader_now().await.unwrap_or(0);
    let count = run.cluster.members().len();
    let turn = run.rng.random_range(1..count);
    let others = (0..count - 1).map(|step| (leader + 1 + (turn + step) % (count - 1)) % count);
    [leader].into_iter().chain(others).collect()
}

impl Fault {
    /// Returns whether another fault may start before this one ends.
    pub(super) fn may_overlap(&self) -> bool {
        self.overlap != Overlap::None
    }

    /// Starts the fault, as far as an active one permits it. Returns what has to be ended.
    pub(super) async fn start(&self, run: &mut Run, devices: &mut Devices) -> Vec<Active> {
        if let Err(why) = (self.needs)(devices) {
            run.skip(self.name, &why);
            return Vec::new();
        }
        let members = shuffled(run).await;
        let (leader, follower) = (members[0], members[1]);
        let majority = members.len() / 2 + 1;
        let running = |members: &[usize]| -> Vec<usize> {
            let all = members.iter().copied();
            all.filter(|index| run.cluster.members()[*index].is_running())
                .collect()
        };
        match self.kind {
            Kind::KillLeader => kill(run, &members[..1]).await,
            Kind::KillFollower => kill(run, &members[1..2]).await,
            Kind::KillMajority => kill(run, &members[..majority]).await,
            Kind::KillAll => kill(run, &members).await,
            Kind::PauseLeader => pause(run, &members[..1]).await,
            Kind::PauseFollower => pause(run, &members[1..2]).await,
            Kind::PauseMajority => pause(run, &members[..majority]).await,
            Kind::CutPowerOfLeader => {
                let members = running(&members[..1]);
                devices.cut_power(run, members)
            }
            Kind::CutPowerOfMajority => {
                let members = running(&members[..majority]);
                devices.cut_power(run, members)
            }
            Kind::CutPowerOfAll => {
                let members = running(&members);
                devices.cut_power(run, members)
            }
            Kind::FillLeader => devices.fill(run, vec![leader]).await,
            Kind::FillMajority => devices.fill(run, members[..majority].to_vec()).await,
            Kind::ChangeClock => devices.change_clock(run).await,
            Kind::KillAtFailpoint => {
                let victim = run.rng.random_range(0..members.len());
                devices::kill_at_failpoint(run, victim).await
            }
            Kind::FailSync => devices::fail_sync(run, follower).await,
            Kind::LeaveBehind => devices::leave_follower_behind(run, follower).await,
            Kind::ReplaceDisk => devices.replace_disk(run, follower).await,
            Kind::IsolateLeader
            | Kind::IsolateFollower
            | Kind::MuteLeader
            | Kind::DeafenLeader
            | Kind::Delay
            | Kind::Reset => self.start_in_network(run, &members).await,
        }
    }

    async fn start_in_network(&self, run: &mut Run, members: &[usize]) -> Vec<Active> {
        // Only running members send messages that a fault can affect.
        let active: Vec<usize> = members
            .iter()
            .copied()
            .filter(|index| is_active(run, *index))
            .collect();
        let [leader, follower, ..] = active[..] else {
            run.note(format!(
                "skipped while other members are down: {}",
                self.name
            ));
            return Vec::new();
        };
        match self.kind {
            Kind::IsolateLeader => run.isolate(leader).await,
            Kind::IsolateFollower => run.isolate(follower).await,
            Kind::MuteLeader => run.cut_one_way(leader, follower).await,
            Kind::DeafenLeader => run.cut_one_way(follower, leader).await,
            Kind::Delay => run.delay().await,
            _ => run.reset_in_a_frame(leader, follower).await,
        }
        vec![Active::Network]
    }
}

fn is_active(run: &Run, index: usize) -> bool {
    let member = &run.cluster.members()[index];
    member.is_running() && !member.is_paused()
}

/// Kills the running members among `members`.
async fn kill(run: &mut Run, members: &[usize]) -> Vec<Active> {
    let mut active = Vec::new();
    for index in members {
        if run.cluster.members()[*index].is_running() {
            run.kill(*index).await;
            active.push(Active::Killed(*index));
        }
    }
    active
}

/// Pauses the active members among `members`.
async fn pause(run: &mut Run, members: &[usize]) -> Vec<Active> {
    let mut active = Vec::new();
    for index in members {
        if is_active(run, *index) {
            run.pause(*index).await;
            active.push(Active::Paused(*index));
        }
    }
    active
}

impl Active {
    /// Ends the fault.
    pub(super) async fn end(self, run: &mut Run, devices: &mut Devices) {
        match self {
            Self::Killed(index) => run.restart(index).await,
            Self::Failpoints(index) => run.restart_with(index, &[]).await,
            // If the paused member was killed, the end of that fault starts it.
            Self::Paused(index) if run.cluster.members()[index].is_paused() => {
                run.resume(index).await;
            }
            Self::Paused(_) => {}
            Self::Network => run.heal_network(),
            Self::PowerCut(members) => devices.restore_power(run, &members).await,
            Self::FullDisks(members, fillers) => devices.empty(run, &members, fillers).await,
            Self::WrongClock => devices.reset_clock(run),
        }
    }
}
