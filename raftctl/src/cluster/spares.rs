//! The members that can take the place of a voter: spares by themselves, and other learners on request.

use std::time::Duration;

use common::{Error, protocol::Since, types::MemberDetails};

use super::{Health, MemberReport, Survey, label};
use crate::output::text::rounded;

impl Survey {
    /// Marks the spares, as the best informed member knows them. A spare may be down, or may not know that it is one.
    pub(super) fn mark_spares(&mut self) {
        let reports = self
            .membership()
            .filter_map(|seen| Some((seen.status()?, seen.details.as_ref()?)));
        let best = reports.max_by_key(|(status, _)| (status.applied, status.last_log));
        let spares = best.map_or_else(Vec::new, |(_, details)| details.spares.clone());

        for seen in &mut self.members {
            seen.is_spare = seen.member.stays_learner && spares.contains(&seen.member.id);
        }
    }

    /// Checks that the cluster can have spares. A command with two requests does so first, so that it makes both or none.
    ///
    /// # Errors
    /// [`Error::UpgradeRequired`] if its feature level is too low.
    pub(crate) fn check_spares(&self) -> Result<(), Error> {
        // A new cluster requires its level a moment before it has it.
        let needed = Since::RELEASE_7.level;
        match self.leader_details() {
            Some(leader) if leader.level.max(leader.required_level) < needed => {
                let reason = format!("spares need feature level {needed}");
                Err(Error::UpgradeRequired { reason })
            }
            _ => Ok(()),
        }
    }

    /// Returns a learner that has caught up, and could replace a voter now. It prefers a spare.
    pub(super) fn successor_of(&self, old: &MemberReport) -> Option<&MemberReport> {
        let has_replacement = self
            .membership()
            .any(|seen| seen.member.replaces == Some(old.member.id));
        if !old.member.voter || has_replacement || self.check_spares().is_err() {
            return None;
        }

        let learners = self.membership().filter(|seen| seen.member.stays_learner);
        let ready = learners.filter(|seen| seen.health == Health::Ok && seen.can_acknowledge());
        ready.min_by_key(|seen| !seen.is_spare)
    }

    /// Says when a spare takes the vote of a member, if one will.
    pub(super) fn coming_takeover(&self, absent: &MemberReport) -> Option<String> {
        let mut coming = self.leader_details()?.coming_takeovers.iter();
        let takeover = coming.find(|takeover| takeover.of == absent.member.id)?;

        let spare = label(&self.member(takeover.by)?.member);
        let time = rounded(Duration::from_secs(takeover.in_ms.div_ceil(1000).max(1)));
        Some(format!("the spare {spare} takes its vote in {time}"))
    }

    fn leader_details(&self) -> Option<&MemberDetails> {
        self.member(self.leader.as_ref()?.id)?.details.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use common::types::{ComingTakeover, Member, Role};

    use super::*;
    use crate::cluster::tests::{member, status, survey};

    /// Returns the problems of the voters n1 to n3 and the learners n4 and n5. `edit` changes the details of the leader.
    fn problems(down: &[u64], edit: impl Fn(&mut MemberDetails)) -> Vec<String> {
        let members = Vec::from_iter((1..=5).map(|id| Member {
            voter: id <= 3,
            stays_learner: id > 3,
            ..member(id)
        }));
        let roles = [
            Role::Leader,
            Role::Follower,
            Role::Follower,
            Role::Learner,
            Role::Learner,
        ];
        let mut statuses =
            Vec::from_iter((1..).zip(roles).map(|(id, role)| status(id, role, Some(1))));
        statuses.retain(|status| !down.contains(&status.id));
        for status in &mut statuses {
            status.members.clone_from(&members);
        }

        let mut details = MemberDetails::default();
        details.level = Since::RELEASE_7.level;
        edit(&mut details);
        let mut cluster = survey(statuses.clone(), down);
        cluster.add_details(&statuses[0], &details);
        cluster
            .problems()
            .map(|finding| finding.problem.to_string())
            .collect()
    }

    #[test]
    fn the_advice_for_a_lost_voter_names_a_learner_that_can_replace_it() {
        let advises = |problems: Vec<String>, command: &str| {
            assert!(
                problems[0].ends_with(&format!("`raftctl members {command}`")),
                "{problems:?}"
            );
        };

        advises(problems(&[3], |_| {}), "replace n3 n4");
        advises(problems(&[3, 4], |_| {}), "replace n3 n5");
        advises(
            problems(&[3], |leader| leader.spares = vec![5]),
            "replace n3 n5",
        );
        advises(problems(&[3, 4, 5], |_| {}), "invite --replace n3");
        advises(
            problems(&[3], |leader| leader.level = 5),
            "invite --replace n3",
        );
    }

    #[test]
    fn a_coming_takeover_has_its_time() {
        let found = problems(&[3], |leader| {
            leader.spares = vec![4];
            leader.coming_takeovers = vec![ComingTakeover {
                of: 3,
                by: 4,
                in_ms: 449_500,
            }];
        });
        let expected = "n3 unreachable (Connection refused); start it again, or the spare n4 takes its vote in 7m 30s; \
                        if it is permanently lost, `raftctl members replace n3 n4`";
        assert_eq!(found, [expected]);
    }

    #[test]
    fn a_spare_that_is_down_is_a_problem() {
        let expected = "n4 unreachable (a spare, Connection refused); start it again; if it is permanently lost, \
                        `raftctl members invite --replace n4`";
        assert_eq!(problems(&[4], |leader| leader.spares = vec![4]), [expected]);
    }
}
