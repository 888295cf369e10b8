//! Power cuts and full disks as faults of a [`Run`].

use super::{Disks, Filler};
use crate::harness::{cluster::wait_for, run::Run};

/// One or more members lose power.
pub(crate) const POWER_CUT: &str = "power cut";

/// The disks of one or more members are full.
pub(crate) const FULL_DISK: &str = "full disk";

impl Disks {
    /// Cuts the power of running members: first all disks, then the processes.
    pub(crate) fn cut_power(&self, run: &mut Run, members: &[usize]) {
        run.start_fault(POWER_CUT, names(run, members));
        for index in members {
            self.volumes()[*index].cut();
        }
        for index in members {
            run.cluster.members()[*index].send_kill();
        }
        for index in members {
            run.cluster.member(*index).kill();
        }
    }

    /// Remounts the disks after a power cut, and starts the members. Confirms the fault if unsynced data
    /// was lost.
    pub(crate) async fn restore_power(&self, run: &mut Run, members: &[usize]) {
        let mut lost = true;
        for index in members {
            lost &= self.volumes()[*index].restore();
        }
        if lost {
            run.confirm_fault(POWER_CUT);
        }
        for index in members {
            run.restart(*index).await;
        }
    }

    /// Fills the disks of running members, except for `leave` bytes. Confirms the fault when all of them
    /// report that they are read-only.
    pub(crate) async fn fill(&self, run: &mut Run, members: &[usize], leave: u64) -> Vec<Filler> {
        let detail = format!("{}, {leave} bytes left", names(run, members));
        run.start_fault(FULL_DISK, detail);
        let fillers = members
            .iter()
            .map(|index| self.volumes()[*index].fill(leave))
            .collect();
        for index in members {
            wait_for("the member reports a full disk", async || {
                let status = run.cluster.status(*index).await?;
                let alarm = status.alarms.iter().any(|alarm| alarm.contains("is full"));
                (alarm && status.read_only.is_some()).then_some(())
            })
            .await;
        }
        run.confirm_fault(FULL_DISK);
        fillers
    }

    /// Frees the space, and waits until all members are writable again.
    pub(crate) async fn empty(&self, run: &mut Run, members: &[usize], fillers: Vec<Filler>) {
        drop(fillers);
        run.note(format!("free the disks of {}", names(run, members)));
        for index in members {
            wait_for("the member is writable again", async || {
                let status = run.cluster.status(*index).await?;
                status.read_only.is_none().then_some(())
            })
            .await;
        }
    }
}

fn names(run: &Run, members: &[usize]) -> String {
    let names = members
        .iter()
        .map(|index| run.cluster.members()[*index].name());
    names.collect::<Vec<_>>().join(", ")
}
