//! The faults of the soak test, and their probabilities.

use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};

use super::devices::{self, Devices};
use crate::harness::{
    faults::{
        disks::Filler,
        list::Fault::{self, *},
    },
    run::Run,
};

/// The members that get a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Victims {
    Leader,
    Follower,
    Majority,
    All,
}

/// An event that the soak test can cause.
#[derive(Clone, Copy, Debug)]
pub(super) enum Injection {
    Fault(Fault, Victims),
    ResetWithinFrame,
    KillAtFailpoint,
    FailSync,
    /// Makes a follower need a snapshot.
    LeaveBehind,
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

/// Returns who gets a fault, with relative probabilities.
fn weights(fault: Fault) -> &'static [(Victims, u32)] {
    use Victims::*;
    match fault {
        Killed => &[(Leader, 4), (Follower, 2), (Majority, 1), (All, 1)],
        Frozen => &[(Leader, 4), (Follower, 2), (Majority, 1)],
        PowerCut => &[(Leader, 2), (Majority, 1), (All, 2)],
        Isolated => &[(Leader, 4), (Follower, 2)],
        BrokenLink => &[(Leader, 2), (Follower, 2)],
        FullDisk => &[(Leader, 1), (Majority, 1)],
        LostDisk => &[(Follower, 1)],
        // These two choose their own victims.
        Delayed | WrongClock => &[(All, 2)],
        // Only storms have these.
        Stopped | Suspended | Moved | Deaf | Mute | SlowLinks | SlowDisk | StalledDisk
        | LittleMemory | DamagedFile => &[],
    }
}

/// Chooses a random injection. `first` is one that is active already.
pub(super) fn choose(rng: &mut StdRng, first: Option<Injection>) -> Injection {
    let mut all = vec![
        (Injection::ResetWithinFrame, 2),
        (Injection::KillAtFailpoint, 3),
        (Injection::FailSync, 2),
        (Injection::LeaveBehind, 2),
    ];
    for fault in Fault::ALL {
        for (victims, weight) in weights(fault) {
            all.push((Injection::Fault(fault, *victims), *weight));
        }
    }
    if let Some(first) = first {
        all.retain(|(second, _)| match second.overlap() {
            Overlap::Any => true,
            Overlap::NoNetwork => first.overlap() != Overlap::NoNetwork,
            Overlap::None => false,
        });
    }
    let (chosen, _) = all
        .choose_weighted(rng, |(_, weight)| *weight)
        .expect("an injection");
    *chosen
}

/// Returns the leader, followed by the other members in random order.
async fn shuffled(run: &mut Run) -> Vec<usize> {
    let leader = run.cluster.leader_now().await.unwrap_or(0);
    let count = run.cluster.members().len();
    let turn = run.rng.random_range(1..count);
    let others = (0..count - 1).map(|step| (leader + 1 + (turn + step) % (count - 1)) % count);
    [leader].into_iter().chain(others).collect()
}

impl Injection {
    fn overlap(self) -> Overlap {
        match self {
            Self::Fault(Killed | Frozen | PowerCut, _) => Overlap::Any,
            Self::Fault(Isolated | BrokenLink | Delayed, _) | Self::ResetWithinFrame => {
                Overlap::NoNetwork
            }
            _ => Overlap::None,
        }
    }

    /// Returns whether another fault may start before this one ends.
    pub(super) fn may_overlap(self) -> bool {
        self.overlap() != Overlap::None
    }

    /// Starts the fault, as far as an active one permits it. Returns what has to be ended.
    pub(super) async fn start(self, run: &mut Run, devices: &mut Devices) -> Vec<Active> {
        let possible = match self {
            Self::Fault(PowerCut | FullDisk, _) => devices.has_disks(),
            Self::Fault(WrongClock, _) => devices.has_clock(),
            _ => Ok(()),
        };
        if let Err(why) = possible {
            run.skip(&format!("{self:?}"), &why);
            return Vec::new();
        }
        let members = shuffled(run).await;
        let follower = members[1];
        let select = |victims| match victims {
            Victims::Leader => &members[..1],
            Victims::Follower => &members[1..2],
            Victims::Majority => &members[..=members.len() / 2],
            Victims::All => &members[..],
        };
        match self {
            Self::Fault(Killed, victims) => kill(run, select(victims)).await,
            Self::Fault(Frozen, victims) => pause(run, select(victims)).await,
            Self::Fault(PowerCut, victims) => {
                let mut running = select(victims).to_vec();
                running.retain(|index| run.cluster.members()[*index].is_running());
                devices.cut_power(run, running)
            }
            Self::Fault(FullDisk, victims) => devices.fill(run, select(victims).to_vec()).await,
            Self::Fault(WrongClock, _) => devices.change_clock(run).await,
            Self::Fault(LostDisk, _) => devices.replace_disk(run, follower).await,
            Self::KillAtFailpoint => {
                let victim = run.rng.random_range(0..members.len());
                devices::kill_at_failpoint(run, victim).await
            }
            Self::FailSync => devices::fail_sync(run, follower).await,
            Self::LeaveBehind => devices::leave_follower_behind(run, follower).await,
            Self::Fault(..) | Self::ResetWithinFrame => self.start_in_network(run, members).await,
        }
    }

    async fn start_in_network(self, run: &mut Run, mut members: Vec<usize>) -> Vec<Active> {
        // Only running members send messages that a fault can affect.
        members.retain(|index| is_active(run, *index));
        let [leader, follower, ..] = members[..] else {
            run.note(format!("skipped while other members are down: {self:?}"));
            return Vec::new();
        };
        match self {
            Self::Fault(Isolated, Victims::Leader) => run.isolate(leader).await,
            Self::Fault(Isolated, Victims::Follower) => run.isolate(follower).await,
            Self::Fault(BrokenLink, Victims::Leader) => run.cut_one_way(leader, follower).await,
            Self::Fault(BrokenLink, Victims::Follower) => run.cut_one_way(follower, leader).await,
            Self::Fault(Delayed, _) => run.delay().await,
            Self::ResetWithinFrame => run.reset_in_a_frame(leader, follower).await,
            _ => panic!("{self:?} has a weight, but no way to start"),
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
