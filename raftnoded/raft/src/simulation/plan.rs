//! The parameters of a run.

/// A run. The same plan gives the same run.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    /// Determines all random choices.
    pub(super) seed: u64,
    /// The number of members at the start: 3 or 5.
    pub(super) founders: u64,
    /// The number of clients, each with a session.
    pub(super) clients: usize,
    /// The number of events after which the faults end and the cluster must recover.
    pub(super) steps: u64,
    /// What a run about time checks.
    pub(super) timed: Option<Timed>,
    pub(super) sabotage: Option<Sabotage>,
    /// Whether the trace keeps all lines.
    pub(super) whole_trace: bool,
}

impl Plan {
    /// Returns the ordinary run of a seed.
    pub(super) fn new(seed: u64) -> Self {
        Self {
            seed,
            founders: if seed.is_multiple_of(3) { 5 } else { 3 },
            clients: 3,
            steps: 4_000,
            timed: None,
            sabotage: None,
            whole_trace: false,
        }
    }

    /// Returns a run about time. The cluster is nearly idle, faults are rare, and outages are long.
    pub(super) fn timed(seed: u64, timed: Timed) -> Self {
        Self {
            clients: 0,
            steps: 6_000,
            timed: Some(timed),
            ..Self::new(seed)
        }
    }
}

/// The workload of a run about time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timed {
    /// One key with a TTL after another.
    Keys,
    /// A lease that is renewed all the time.
    Lease,
}

/// A deliberate bug, to prove that the invariants detect it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sabotage {
    /// A crash removes synced records.
    SyncedIsLost,
    /// Votes are not written to the disk.
    VoteIsNotSaved,
    /// The disk reports a sync before it has ended.
    AcknowledgedBeforeSync,
    /// Every requested vote is granted.
    VotesAreForged,
    /// An entry is changed on its way to another member.
    EntriesAreForged,
    /// Sessions do not remember their replies.
    RepliesAreForgotten,
    /// After a crash, the state is newer than its applied position.
    AppliesTwice,
    /// Writes are sent twice and without their session.
    WritesAreDuplicated,
    /// One member drops a write to its state.
    StateDrifts,
    /// Writes have all rights.
    RightsAreNotChecked,
    /// Reads do not check whether their member still leads.
    ReadsSkipTheBarrier,
    /// A voter that cannot be reached counts as agreeing.
    SilentVotersAgree,
    /// The clocks of the members run fast.
    ClocksAreFast,
    /// An idle leader writes ticks too rarely.
    TicksAreRare,
}
