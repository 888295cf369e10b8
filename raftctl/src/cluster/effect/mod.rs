//! The effect of a membership change on the quorum.
//!
//! *Tolerates* is how many more voters can fail while writes continue. Only voters that can acknowledge a
//! write count. If too few of them remain for a quorum, the change needs `--force`.

use std::fmt;

use super::{MemberReport, Survey, findings::even_voters, label, quorum, tolerance};

/// A change of the membership.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Change<'a> {
    /// A new member. Unless it is a learner, it becomes a voter.
    Add {
        learner: bool,
    },
    Remove(&'a MemberReport),
    Promote(&'a MemberReport),
    /// A new member takes the place and the role of another.
    Replace(&'a MemberReport),
}

/// The number of voters, and the numbers derived from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) voters: usize,
    /// The voters that can acknowledge a write.
    pub(crate) acknowledging: usize,
    pub(crate) quorum: usize,
    pub(crate) tolerates: usize,
}

impl Counts {
    pub(super) fn of(voters: usize, acknowledging: usize) -> Self {
        let quorum = quorum(voters);
        Self {
            voters,
            acknowledging,
            quorum,
            tolerates: acknowledging.saturating_sub(quorum),
        }
    }
}

/// The effect of a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Effect {
    pub(crate) before: Counts,
    pub(crate) after: Counts,
    pub(crate) warnings: Vec<String>,
}

impl Effect {
    pub(crate) fn of(change: Change<'_>, survey: &Survey) -> Self {
        // A replacement gets its vote in the place of its original, and so does a second attempt.
        let change = match change {
            Change::Replace(seen) | Change::Promote(seen) => {
                survey.original_of(seen).map_or(change, Change::Replace)
            }
            other => other,
        };

        let is_voter = |seen: &MemberReport| usize::from(seen.member.voter);
        let is_able =
            |seen: &MemberReport| usize::from(seen.member.voter && seen.can_acknowledge());
        let before = survey.counts();
        let (voters, able) = (before.voters, before.acknowledging);
        // A new voter can acknowledge: it is promoted only when it has caught up.
        let (voters, able) = match change {
            Change::Add { learner: true } => (voters, able),
            Change::Add { learner: false } => (voters + 1, able + 1),
            Change::Promote(seen) if seen.member.voter => (voters, able),
            Change::Promote(_) => (voters + 1, able + 1),
            Change::Remove(seen) => (voters - is_voter(seen), able - is_able(seen)),
            Change::Replace(seen) if seen.member.stays_learner => (voters, able),
            Change::Replace(seen) => (voters + 1 - is_voter(seen), able + 1 - is_able(seen)),
        };
        let mut effect = Self {
            before,
            after: Counts::of(voters, able),
            warnings: Vec::new(),
        };
        effect.warn(change, survey);
        effect
    }

    /// Returns whether too few voters can acknowledge after the change. Then it needs `force`.
    pub(crate) fn breaks_quorum(&self) -> bool {
        self.after.acknowledging < self.after.quorum || self.after.voters == 0
    }

    fn warn(&mut self, change: Change<'_>, survey: &Survey) {
        let leaving = match change {
            Change::Remove(seen) | Change::Replace(seen) => Some(seen),
            Change::Add { .. } | Change::Promote(_) => None,
        };
        let leader = survey.leader.as_ref().map(|leader| leader.id);
        if let Some(seen) = leaving.filter(|seen| Some(seen.member.id) == leader) {
            let name = label(&seen.member);
            self.warnings
                .push(format!("{name} leads: it hands leadership over first"));
        }

        // `unable` has the voters that stay, but cannot acknowledge writes. `changes` says whether the number of voters
        // changes.
        let unable: Vec<&MemberReport> = survey
            .membership()
            .filter(|seen| seen.member.voter && !seen.can_acknowledge())
            .filter(|seen| leaving.is_none_or(|gone| gone.member.id != seen.member.id))
            .collect();
        let changes = self.before.voters != self.after.voters;
        if changes && !unable.is_empty() && !self.breaks_quorum() {
            self.warnings
                .push(unable_voters_warning(&unable, self.after));
        }

        // A user who adds a voter while exactly one is down may mean to replace that one.
        if let (Change::Add { learner: false }, [one]) = (change, &unable[..])
            && !one.is_up()
        {
            self.warnings.push(format!(
                "to replace {} with the new node, use `raftctl members replace {} HOST:PORT`",
                label(&one.member),
                survey.reference(&one.member)
            ));
        }

        self.warnings
            .extend(even_voters(self.after.voters).filter(|_| changes));
        if self.after.voters == 1 && self.before.voters > 1 {
            self.warnings
                .push("one voter tolerates no failure, and has the only copy".to_owned());
        }

        if let Change::Promote(seen) = change
            && !seen.is_up()
        {
            self.warnings.push(format!(
                "{} does not answer: it becomes a voter when it is back and has caught up",
                label(&seen.member)
            ));
        }
    }
}

/// Returns the warning that members which cannot acknowledge count as voters.
fn unable_voters_warning(unable: &[&MemberReport], after: Counts) -> String {
    let names: Vec<&str> = unable.iter().map(|seen| label(&seen.member)).collect();
    let count = if unable.len() == 1 { "counts" } else { "count" };
    format!(
        "{} cannot acknowledge writes but still {count}: with {} of {} voters, the cluster {}",
        names.join(", "),
        after.acknowledging,
        after.voters,
        tolerance(after.tolerates)
    )
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { before, after, .. } = self;
        write!(
            f,
            "voters {} -> {}, quorum {} -> {}, tolerates {} -> {}",
            before.voters,
            after.voters,
            before.quorum,
            after.quorum,
            before.tolerates,
            after.tolerates
        )
    }
}

#[cfg(test)]
mod tests;
