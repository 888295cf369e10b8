//! The effect of a membership change on the quorum.
//!
//! *Tolerates* is how many voters can fail while writes continue, if all are up. Voters that are down are a
//! warning. If too few voters remain up for a quorum, the change needs `--force`.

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
    /// A new voter takes the place of a member.
    Replace(&'a MemberReport),
}

/// The number of voters and what follows from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) voters: usize,
    pub(crate) quorum: usize,
    pub(crate) tolerates: usize,
}

impl Counts {
    pub(crate) fn of(voters: usize) -> Self {
        let quorum = quorum(voters);
        Self {
            voters,
            quorum,
            tolerates: voters - quorum,
        }
    }
}

/// The effect of a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Effect {
    pub(crate) before: Counts,
    pub(crate) after: Counts,
    /// The voters that are up after it.
    pub(crate) up: usize,
    pub(crate) warnings: Vec<String>,
}

impl Effect {
    pub(crate) fn of(change: Change<'_>, survey: &Survey) -> Self {
        let is_voter = |seen: &MemberReport| usize::from(seen.member.voter);
        let is_up = |seen: &MemberReport| usize::from(seen.member.voter && seen.is_up());
        let (voters, up) = (survey.voters, survey.voters_up);
        // A new voter is up: it is promoted only when it has caught up.
        let (voters, up) = match change {
            Change::Add { learner: true } => (voters, up),
            Change::Add { learner: false } => (voters + 1, up + 1),
            Change::Promote(seen) if seen.member.voter => (voters, up),
            Change::Promote(_) => (voters + 1, up + 1),
            Change::Remove(seen) => (voters - is_voter(seen), up - is_up(seen)),
            Change::Replace(seen) => (voters + 1 - is_voter(seen), up + 1 - is_up(seen)),
        };
        let mut effect = Self {
            before: Counts::of(survey.voters),
            after: Counts::of(voters),
            up,
            warnings: Vec::new(),
        };
        effect.warn(change, survey);
        effect
    }

    /// Returns whether too few voters remain up for a quorum. Then the change needs `force`.
    pub(crate) fn breaks_quorum(&self) -> bool {
        self.up < self.after.quorum || self.after.voters == 0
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
        let down: Vec<&MemberReport> = survey
            .membership()
            .filter(|seen| seen.member.voter && !seen.is_up())
            .filter(|seen| leaving.is_none_or(|gone| gone.member.id != seen.member.id))
            .collect();
        let changes = self.before.voters != self.after.voters;
        if changes && !down.is_empty() && self.up >= self.after.quorum {
            self.warnings.push(down_voters_warning(&down, self));
        }
        if let (Change::Add { learner: false }, [one]) = (change, &down[..]) {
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

/// Returns the warning that members which are down count as voters.
fn down_voters_warning(down: &[&MemberReport], effect: &Effect) -> String {
    let names: Vec<&str> = down.iter().map(|seen| label(&seen.member)).collect();
    let (verb, count) = if down.len() == 1 {
        ("is", "counts")
    } else {
        ("are", "count")
    };
    format!(
        "{} {verb} down but still {count}: with {} of {} voters up, the cluster {}",
        names.join(", "),
        effect.up,
        effect.after.voters,
        tolerance(effect.up - effect.after.quorum)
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
