//! The faults that a machine can have.
//!
//! A storm injects them into simulated machines, and the soak test into real ones. Both draw from [`Fault::ALL`].

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Killed,
    /// It loses power, which tears the writes that were not synced.
    PowerCut,
    Stopped,
    Frozen,
    /// It is frozen, and its clock stands still as well.
    Suspended,
    /// It restarts, with another address if it has a host name.
    Moved,
    /// It is cut off from the other members, but not from its clients.
    Isolated,
    /// Nothing arrives from the other members.
    Deaf,
    /// Nothing arrives at the other members.
    Mute,
    /// Nothing arrives at the next member.
    BrokenLink,
    Delayed,
    SlowLinks,
    SlowDisk,
    StalledDisk,
    FullDisk,
    WrongClock,
    /// It has less memory than the data needs.
    LittleMemory,
    /// A bit of its log, its snapshot or its identity flips.
    DamagedFile,
    /// Its disk is replaced by an empty one.
    LostDisk,
}

use Fault::*;

impl Fault {
    pub(crate) const ALL: [Self; 19] = [
        Killed,
        PowerCut,
        Stopped,
        Frozen,
        Suspended,
        Moved,
        Isolated,
        Deaf,
        Mute,
        BrokenLink,
        Delayed,
        SlowLinks,
        SlowDisk,
        StalledDisk,
        FullDisk,
        WrongClock,
        LittleMemory,
        DamagedFile,
        LostDisk,
    ];
}
