//! The progress of an upgrade, and its next step.

use common::types::{FeatureLevel, MemberDetails, MemberStatus, Problem, ProblemCode};
use strum::IntoStaticStr;

use super::{Finding, MemberReport, NoReport, Survey, label};
use crate::output::Record;

/// The next step of an upgrade. Members are given by their names.
#[derive(Clone, Debug, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum NextStep {
    None,
    StartMembers(String),
    UpgradeMembers(String),
    Finish,
}

/// The feature levels of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Upgrade {
    pub(crate) level: FeatureLevel,
    /// The highest level that a member supports.
    pub(crate) target: FeatureLevel,
    pub(crate) next: NextStep,
}

impl Upgrade {
    pub(crate) fn is_in_progress(&self) -> bool {
        self.level < self.target
    }

    pub(crate) fn advice(&self) -> Option<String> {
        Some(match &self.next {
            NextStep::None => return None,
            NextStep::StartMembers(names) => {
                format!("start {names}, then see `raftctl upgrade status`")
            }
            NextStep::UpgradeMembers(names) => {
                format!("upgrade {names}, then run `raftctl upgrade finish`")
            }
            NextStep::Finish => "run `raftctl upgrade finish`".to_owned(),
        })
    }

    /// Returns "feature level 5 of 6", or "feature level 6" without an upgrade.
    pub(crate) fn words(&self) -> String {
        match self.is_in_progress() {
            false => format!("feature level {}", self.level),
            true => format!("feature level {} of {}", self.level, self.target),
        }
    }

    pub(crate) fn finding(&self) -> Option<Finding> {
        let what = format!("an upgrade is in progress, at {}", self.words());
        let mut problem = Problem::new(ProblemCode::UpgradeInProgress, what);
        problem.remedy = self.advice();
        self.is_in_progress().then(|| problem.into())
    }

    pub(crate) fn record(&self) -> Record {
        Record::new()
            .json("level", u64::from(self.level))
            .json("target_level", u64::from(self.target))
            .json("next_step", <&str>::from(&self.next))
    }
}

impl Survey {
    /// Adds the details to the member that reported this status.
    pub(crate) fn add_details(&mut self, status: &MemberStatus, details: &MemberDetails) {
        let mut members = self.members.iter_mut();
        if let Some(seen) = members.find(|seen| seen.status() == Some(status)) {
            seen.details = Some(details.clone());
        }
        self.mark_spares();

        for seen in &mut self.members {
            if let Err(reason) = &mut seen.answer
                && status.cluster_id == self.cluster_id
                && details.differing.contains(&seen.member.id)
            {
                let text = "it has stopped, because its data differs from that of the majority";
                *reason = NoReport::Other(text.to_owned());
            }
        }
    }

    pub(crate) fn upgrade(&self) -> Upgrade {
        // A node that has not joined reports the level 0. If only such nodes responded, that would look like an
        // upgrade, so ignore their levels.
        let is_level_known = self.has_informed_member();
        let details = || {
            let members = self.membership().filter(move |_| is_level_known);
            members.filter_map(|seen| seen.details.as_ref())
        };
        let level = details().map(|it| it.level).max().unwrap_or(0);
        let target = details().map(|it| it.supported_level).max().unwrap_or(0);
        let names = |is_wanted: &dyn Fn(&MemberReport) -> bool| {
            let members = self.membership().filter(|seen| is_wanted(seen));
            let names: Vec<&str> = members.map(|seen| label(&seen.member)).collect();
            (!names.is_empty()).then(|| names.join(", "))
        };
        let is_old = |it: &MemberDetails| it.supported_level < target;
        let next = if let Some(outdated) = names(&MemberReport::is_incompatible) {
            // It takes no part, so its restart costs nothing.
            NextStep::UpgradeMembers(outdated)
        } else if let Some(down) = names(&|seen| !seen.is_up()) {
            // To stop a second member could cost the quorum.
            NextStep::StartMembers(down)
        } else if level >= target {
            NextStep::None
        } else if let Some(old) = names(&|seen| seen.details.as_ref().is_none_or(is_old)) {
            NextStep::UpgradeMembers(old)
        } else {
            NextStep::Finish
        };
        Upgrade {
            level,
            target,
            next,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::{assemble_after, tests::all_well};

    /// Returns the next step of three members. The first ones respond with these supported levels.
    fn next(level: FeatureLevel, supported: &[FeatureLevel]) -> NextStep {
        let mut statuses = all_well();
        statuses.sort_by_key(|status| status.id);
        statuses.truncate(supported.len());
        let reply = |it: &MemberStatus| (it.client_address.clone(), Ok(it.clone()));
        let mut survey = assemble_after(
            None,
            statuses.iter().map(reply).collect(),
            std::time::Duration::ZERO,
        )
        .unwrap();
        for (status, supported) in statuses.iter().zip(supported) {
            let mut details = MemberDetails::default();
            (details.level, details.supported_level) = (level, *supported);
            survey.add_details(status, &details);
        }
        survey.upgrade().next
    }

    #[test]
    fn the_next_step_follows_the_members() {
        assert_eq!(next(0, &[0, 0, 0]), NextStep::None);
        assert_eq!(
            next(0, &[0, 1, 0]),
            NextStep::UpgradeMembers("n1, n3".into())
        );
        assert_eq!(next(0, &[0, 1]), NextStep::StartMembers("n3".into()));
        assert_eq!(next(0, &[1, 1, 1]), NextStep::Finish);
        assert_eq!(next(1, &[1, 1, 1]), NextStep::None);
        assert_eq!(next(0, &[0, 0]), NextStep::StartMembers("n3".into()));
    }

    #[test]
    fn a_member_of_an_old_release_needs_an_upgrade_and_no_start() {
        let reply = |status: MemberStatus| {
            let message = "too old".to_owned();
            let refusal = NoReport::Failed(common::Error::Incompatible { message });
            match status.name.as_str() {
                "n3" => (status.client_address, Err(refusal)),
                _ => (status.client_address.clone(), Ok(status)),
            }
        };
        let replies = all_well().into_iter().map(reply).collect();
        let survey = assemble_after(None, replies, std::time::Duration::ZERO).unwrap();
        assert_eq!(survey.upgrade().next, NextStep::UpgradeMembers("n3".into()));
    }
}
