//! Decides whether the cluster has room for a write.
//!
//! A write that removes more than it adds needs no room. Every other write must fit, but its [`Class`] may give it an
//! *overdraft*: an amount by which it may exceed a limit. For example, the workers of a job queue have one, so they can
//! still take jobs out of a cluster that producers have filled.
//!
//! The leader first tries to reserve the write's [`Cost`], which is an estimate from the request alone. That is too
//! strict for a full cluster: a write may remove more than it adds, or only move a job. So a write of the right
//! [`Shape`] gets a second chance. The leader *rehearses* it: it runs the write on a scratch state, and a
//! [`NetAdmission`] judges its real effect. Scripts are always judged so, because their requests show no cost.
//!
//! A Redis client cannot say that a write returns a job, so [`requeue`](crate::service::requeue) infers it.
//!
//! Only memory and disks count here. The quotas of namespaces decide the result of a log entry, so the state machine
//! checks them.

pub(crate) mod caches;

use common::{Error, protocol::Command, types::Tag};
use raftnoded_raft::{FreeSpace, Reservation};
use raftnoded_state::state_machine::{self, Class, NetEffect};

use crate::service::{
    context::replica::Replica,
    rules::{self, Cost, Prerequisite, Shape},
};

/// The bytes that a rehearsal may always add to its scratch state, even if the process has no free memory.
const MIN_SCRATCH: u64 = 2 << 20;

/// The answer to a write. A reservation must be kept until the write is applied. A write has none if it needs no room,
/// or if only its rehearsal can admit it.
pub(crate) enum Admission<'a> {
    /// The write may enter the log.
    Admit(Option<Reservation<'a>>),
    /// A rehearsal must show that the write fits.
    Rehearse(Option<Reservation<'a>>, NetAdmission),
    /// There may be room soon. The error tells the client when to retry.
    Wait(Error),
    /// There is no room.
    Refuse(Error),
}

impl From<Error> for Admission<'_> {
    fn from(error: Error) -> Self {
        if matches!(error, Error::Overloaded { .. }) {
            Self::Wait(error)
        } else {
            Self::Refuse(error)
        }
    }
}

/// Decides whether a write may enter the log. `tag` is the one for its log entry, by which a retry is recognized.
pub(crate) fn decide<'a>(
    replica: &'a Replica,
    command: &Command,
    tag: Option<Tag>,
    cost: Cost,
    prerequisite: Option<Prerequisite<'_>>,
) -> Admission<'a> {
    // Reserve the estimated cost. If that does not fit, the write may get a second chance.
    let space = replica.consensus.free_space();
    let admission = match space.reserve(cost.growth, cost.class) {
        Ok(room) => Admission::Admit(room),
        Err(full @ Error::ReadOnly { .. }) => {
            decide_when_full(replica, command, tag, cost, full).unwrap_or_else(Admission::from)
        }
        Err(error) => error.into(),
    };

    // A write that may add data retries while memory is being freed, even if it has room.
    let has_room = matches!(admission, Admission::Admit(_));
    if (cost.growth.is_some() || prerequisite == Some(Prerequisite::Scripts))
        && let Err(error) = check_relief(replica, has_room)
    {
        return error.into();
    }

    // Some writes are rehearsed even if they have room. For example, the cost of a script is unknown until it runs.
    if prerequisite.is_some_and(Prerequisite::is_rehearsal)
        && let Admission::Admit(room) = admission
    {
        return Admission::Rehearse(room, NetAdmission::of_scripts());
    }
    admission
}

/// Returns the error that a write would get now. It keeps no reservation.
pub(crate) fn check(replica: &Replica, command: &Command) -> Result<(), Error> {
    let (cost, _) = rules::cost_of(command);
    match decide(replica, command, None, cost, None) {
        Admission::Admit(_) | Admission::Rehearse(..) => Ok(()),
        Admission::Wait(error) | Admission::Refuse(error) => Err(error),
    }
}

/// Decides on a write whose cost does not fit. `full` says why it does not.
fn decide_when_full(
    replica: &Replica,
    command: &Command,
    tag: Option<Tag>,
    cost: Cost,
    full: Error,
) -> Result<Admission<'static>, Error> {
    // There is no second chance if the cluster accepts not even the writes that control it.
    replica.consensus.free_space().accepts(Class::Control)?;

    // A retry of an applied write only fetches its reply, so it needs no room.
    if let Some(tag) = tag
        && state_machine::has_reply(&*replica.engine.snapshot(), tag)?
    {
        return Ok(Admission::Admit(None));
    }

    // A rehearsal can show that the write fits after all, but only if the write is applied as a whole.
    let shape = rules::of_command(command).shape();
    let is_whole = matches!(shape, Shape::Whole | Shape::Run { is_whole: true });
    if is_whole {
        return Ok(Admission::Rehearse(None, NetAdmission::of_whole(cost)));
    }
    Err(full)
}

/// Makes a write retry while deleted data or caches take the memory that it needs. The leader can free both.
///
/// A write that `has_room` tolerates more of them than one that was refused.
fn check_relief(replica: &Replica, has_room: bool) -> Result<(), Error> {
    let memory = replica.consensus.free_space().memory();
    let is_refused = !has_room;

    if memory.awaits_deleted(is_refused) {
        return Err(caches::freeing());
    }

    // If memory is short, caches may keep only a certain size. Wait for their eviction if they are larger.
    if let Some(tolerated_bytes) = memory.tolerated_caches(is_refused)
        && state_machine::caches_exceed(&*replica.engine, tolerated_bytes)?
    {
        return Err(caches::evicting());
    }
    Ok(())
}

/// Admits the steps of a rehearsal by their net effect.
///
/// The rehearsal calls [`add`](Self::add) before each call of a script. The costs add up until it calls
/// [`admit`](Self::admit) with the effect of those steps, or [`forget`](Self::forget) after a rollback. Nothing is
/// reserved: each check only includes the growth that this rehearsal has admitted before.
pub(crate) struct NetAdmission {
    /// The cost of the steps that are not admitted yet.
    pending: Cost,
    /// The growth of the steps that are admitted.
    admitted: u64,
    /// Whether the write has no step that removes data. If such a write keeps the size, it has only overwritten values,
    /// and gets no overdraft for that.
    must_shrink: bool,
}

impl NetAdmission {
    /// Judges only the calls of scripts. The other steps of the write have their room.
    fn of_scripts() -> Self {
        Self {
            must_shrink: false,
            ..Self::of_whole(Cost::NO_GROWTH)
        }
    }

    /// Judges all of a write with this cost.
    fn of_whole(cost: Cost) -> Self {
        Self {
            pending: cost,
            admitted: 0,
            must_shrink: !cost.removes,
        }
    }

    /// Adds the cost of a script's call before it runs. The scratch state takes memory, too, so this may fail.
    pub(crate) fn add(&mut self, space: &FreeSpace, cost: Cost) -> Result<(), Error> {
        self.pending = Cost::of_all([self.pending, cost].into_iter());

        // Small steps, and those that fit into the free memory, may run now and are judged afterwards. Larger ones must
        // pass as ordinary data before they run.
        if let Some(growth) = self.pending.growth
            && growth > MIN_SCRATCH
            && growth > space.memory().free()
        {
            return space.admit(growth, Class::Data);
        }
        Ok(())
    }

    /// Checks that there is room for the pending steps, which had this effect.
    pub(crate) fn admit(&mut self, space: &FreeSpace, effect: NetEffect) -> Result<(), Error> {
        let Cost { growth, class, .. } = std::mem::replace(&mut self.pending, Cost::NO_GROWTH);
        let Some(estimate) = growth else {
            // The steps cannot add anything.
            return Ok(());
        };

        // Choose how many bytes the steps pay, and with which overdraft.
        let (bytes, class) = match u64::try_from(effect.growth) {
            // The growth is negative, so the steps need no room.
            Err(_) => return space.accepts(Class::Control),
            // The steps keep the size, or have taken an element out of a collection, as a worker does with a job. They
            // pay only their net growth, with the overdraft of workers.
            Ok(net) if (net == 0 && !self.must_shrink) || effect.has_taken => (net, Class::Work),
            // All other steps pay their estimate.
            Ok(_) => (estimate, class),
        };

        space.admit(self.admitted + bytes, class)?;
        self.admitted += bytes;
        Ok(())
    }

    /// Forgets the pending steps, because they were rolled back.
    pub(crate) fn forget(&mut self) {
        self.pending = Cost::NO_GROWTH;
    }
}
