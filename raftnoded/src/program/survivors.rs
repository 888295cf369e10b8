//! Decides whether `raftnoded recover` may use a survivor, and says what else runs.
//!
//! A recovery must not make a cluster from less than the operator has. No option overrides an objection: an operator who
//! wants to give up the data of a running member stops that member.

use common::protocol::term_number;
use raftnoded_raft::peer::neighbourhood::{Family, Neighbour};
use raftnoded_state::state_machine::Position;

/// Describes a log entry.
pub(super) fn place(position: Option<Position>) -> String {
    match position {
        Some(Position { index, term }) => format!("index {index}, term {}", term_number(term)),
        None => "none".to_owned(),
    }
}

/// Returns the last log entry of a running member, if it has one and tells it.
fn last_of(member: &Neighbour) -> Option<Position> {
    member.standing.as_ref()?.last
}

/// The survivor in the directory, beside the nodes that run.
pub(super) struct Comparison<'a> {
    pub(super) name: &'a str,
    /// Its last log entry.
    pub(super) last: Option<Position>,
    /// Whether it has received all that its cluster had when it joined.
    pub(super) has_data: bool,
    /// Whether it exits at each start.
    pub(super) is_barred: bool,
    /// The number of voters of its cluster.
    pub(super) voters: usize,
    pub(super) family: &'a Family,
    pub(super) foreign: &'a [Neighbour],
}

impl Comparison<'_> {
    /// Returns why the survivor must not be recovered, and what to do instead.
    pub(super) fn objection(&self) -> Option<String> {
        let reason = self
            .working_cluster()
            .or_else(|| self.better_survivor())
            .or_else(|| self.lack_of_data())?;
        Some(format!("nothing was changed, because {reason}"))
    }

    /// Objects if the old cluster still works, or was recovered already.
    fn working_cluster(&self) -> Option<String> {
        let name = self.name;
        if let Some(majority) = &self.family.majority {
            let advice = match self.is_barred {
                true => format!(
                    "{name} cannot take part again, and may have writes that they lack: `raftnoded extract` prints its keys. \
                     Keep this directory, and start {name} to see how it can return"
                ),
                false => format!("Start {name} as usual, and it catches up"),
            };
            return Some(format!(
                "the cluster needs no recovery: {majority} answer, and are a majority. {advice}. To give up their data \
                 anyway, stop them first"
            ));
        }

        let descendant = self.family.descendants.first()?;
        let (other, address, cluster) =
            (&descendant.name, &descendant.address, descendant.cluster?);
        Some(format!(
            "{other} at {address} already continues the cluster, as {cluster:032x}. A second \
             recovery would be a second cluster. Keep this directory, which may have writes that {other} lacks: \
             `raftnoded extract` prints its keys. Then start {name} with a new --data-dir and --join {address}, and with a \
             RAFTNODED_TOKEN if the cluster is secured. To give up the data of {other} instead, first stop all members of its cluster"
        ))
    }

    /// Objects unless it is certain that no running survivor has more.
    fn better_survivor(&self) -> Option<String> {
        let (name, survivors) = (self.name, &self.family.survivors);
        let best = survivors.iter().max_by_key(|member| last_of(member))?;

        let (other, advice) = if last_of(best) > self.last {
            let (other, address) = (&best.name, &best.address);
            let advice = format!(
                "{other} has the most data: it runs at {address}, and its last log entry is {}. Stop {other}, and recover \
                 it instead",
                place(last_of(best))
            );
            (other, advice)
        } else {
            // A member in a repair tells nothing, and may have the most.
            let silent = survivors.iter().find(|member| member.standing.is_none())?;
            let (other, address) = (&silent.name, &silent.address);
            let advice = format!(
                "{other} may have writes that {name} lacks: it runs at {address}, and does not tell its last log entry. \
                 Try again once it has started, or stop it and run this command there to compare"
            );
            (other, advice)
        };

        Some(match self.has_data {
            true => format!(
                "{advice}. To give up its writes anyway, stop {other} and repeat this command"
            ),
            false => advice,
        })
    }

    fn lack_of_data(&self) -> Option<String> {
        let name = self.name;
        (!self.has_data).then(|| {
            format!(
                "{name} has no data to recover: it had not yet received all that the cluster had when it joined. Use \
                 another survivor, or restore a backup. `raftnoded extract` prints the keys that it has, if any"
            )
        })
    }

    /// Returns lines of text on the nodes that run, if there is no objection.
    pub(super) fn text(&self) -> String {
        let (name, survivors) = (self.name, &self.family.survivors);
        let mut text = String::new();
        for survivor in survivors {
            let (other, address, last) =
                (&survivor.name, &survivor.address, place(last_of(survivor)));
            text += &format!("{other} runs at {address}: its last log entry is {last}\n");
        }

        if !survivors.is_empty() {
            if survivors.len() + 1 > self.voters / 2 {
                text += &format!(
                    "warning: {name} and those that run may be a majority, which needs no recovery. Try to start {name} as \
                     usual first\n"
                );
            }

            // The last entries tell only how far each log has come on one way.
            text += &format!(
                "{name} has the most of the survivors that run\n\
                 note: if a disk was rolled back, each may have writes that the others lack. `raftnoded extract` prints \
                 the keys of a stopped member\n"
            );
        }

        for node in self.foreign {
            text += &format!(
                "warning: {node}; stop that cluster, so that clients do not find two clusters\n"
            );
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn beside(family: &Family) -> Comparison<'_> {
        Comparison {
            name: "n3",
            last: Some(Position { term: 2, index: 10 }),
            has_data: true,
            is_barred: false,
            voters: 5,
            family,
            foreign: &[],
        }
    }

    #[test]
    fn a_member_that_cannot_start_is_not_told_that_it_catches_up() {
        let family = Family {
            majority: Some("n1, n2".to_owned()),
            ..Family::default()
        };

        for (is_barred, advice) in [(false, "it catches up"), (true, "Keep this directory")] {
            let comparison = Comparison {
                is_barred,
                ..beside(&family)
            };
            let message = comparison.objection().unwrap();
            assert!(message.contains(advice), "{message}");
        }
    }

    #[test]
    fn only_a_running_survivor_with_more_is_an_objection() {
        let at = |term, index| Some(Position { term, index });
        for (last, has_more) in [
            (None, false),
            (at(1, 11), false),
            (at(2, 10), false),
            (at(2, 11), true),
            (at(3, 9), true),
        ] {
            let mut other = Neighbour::default();
            other.standing.get_or_insert_default().last = last;
            let family = Family {
                survivors: vec![other],
                ..Family::default()
            };
            assert_eq!(beside(&family).objection().is_some(), has_more, "{last:?}");
        }
    }
}
