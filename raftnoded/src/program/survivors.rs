//! What `raftnoded recover` tells the operator about the other nodes that run.

use raftnoded_raft::peer::neighbourhood::{Neighbourhood, Relative};
use raftnoded_state::state_machine::Position;

/// Describes a log entry.
pub(super) fn place(position: Option<Position>) -> String {
    match position {
        Some(Position { index, term }) => format!(
            "index {index}, term {}",
            common::protocol::term_number(term)
        ),
        None => "none".to_owned(),
    }
}

/// Returns why the survivor `name` must not be recovered. One that `is_barred` exits at each start.
pub(super) fn objection(name: &str, is_barred: bool, found: &Neighbourhood) -> Option<String> {
    if let Some(majority) = &found.old_majority {
        let advice = match is_barred {
            true => format!(
                "{name} cannot take part again, and may have writes that they lack: `raftnoded extract` prints its keys. \
                 Keep this directory, and start {name} to see how it can return"
            ),
            false => format!("Start {name} as usual, and it catches up"),
        };
        return Some(format!(
            "nothing was changed, because the cluster needs no recovery: {majority} answer, and are a majority. \
             {advice}. To give up their data anyway, stop them first"
        ));
    }

    let Relative {
        name: other,
        address,
        cluster,
        ..
    } = found.successors.first()?;
    Some(format!(
        "nothing was changed, because {other} at {address} already continues the cluster, as {cluster:032x}. A second \
         recovery would be a second cluster. Keep this directory, which may have writes that {other} lacks: \
         `raftnoded extract` prints its keys. Then start {name} with a new --data-dir and --join {address}, and with a \
         RAFTNODED_TOKEN if the cluster is secured. To give up the data of {other} instead, first stop all members of its cluster"
    ))
}

/// The survivor in the directory, beside the others that run.
pub(super) struct Comparison<'a> {
    pub(super) name: &'a str,
    /// Its last log entry.
    pub(super) last: Option<Position>,
    /// The number of voters of its cluster.
    pub(super) voters: usize,
    pub(super) found: &'a Neighbourhood,
}

impl Comparison<'_> {
    /// Returns lines of text that describe the others, and advise on them.
    pub(super) fn text(&self) -> String {
        let (name, survivors) = (self.name, &self.found.survivors);
        let mut text = String::new();
        for survivor in survivors {
            let end = match survivor.last() {
                Some(last) => format!("its last log entry is {}", place(Some(last))),
                None => "it does not tell its last log entry".to_owned(),
            };
            text += &format!("{} runs at {}: {end}\n", survivor.name, survivor.address);
        }

        if !survivors.is_empty() && survivors.len() + 1 > self.voters / 2 {
            text += &format!(
                "warning: {name} and those that run may be a majority, which needs no recovery. Try to start {name} as \
                 usual first\n"
            );
        }

        // A member in a repair tells nothing, and may have the most.
        for Relative { name: other, .. } in self.silent() {
            text += &format!(
                "warning: {other} may have writes that {name} lacks. Stop {other}, and run this command there to compare\n"
            );
        }

        if let Some(Relative { name: best, .. }) = self.better() {
            text += &format!(
                "warning: {best} has the most, and {name} lacks some of its writes. Stop {best}, and recover it instead\n"
            );
        } else if !survivors.is_empty() && self.is_best() {
            text += &format!("{name} has the most of the survivors that run\n");
        }

        // The last entries tell only how far each log has come on one way.
        if !survivors.is_empty() {
            text += "note: if a disk was rolled back, each may have writes that the others lack. `raftnoded extract` \
                     prints the keys of a stopped member\n";
        }

        for stranger in &self.found.strangers {
            text += &format!(
                "warning: {stranger}; stop that cluster, so that clients do not find two clusters\n"
            );
        }
        text
    }

    /// Returns whether it is certain that no running survivor has more.
    pub(super) fn is_best(&self) -> bool {
        self.better().is_none() && self.silent().next().is_none()
    }

    /// Returns the survivors that do not tell their last log entry.
    fn silent(&self) -> impl Iterator<Item = &Relative> {
        let survivors = self.found.survivors.iter();
        survivors.filter(|survivor| survivor.last().is_none())
    }

    /// Returns the survivor with the most data, if it has more than this one.
    fn better(&self) -> Option<&Relative> {
        let survivors = self.found.survivors.iter();
        let best = survivors.max_by_key(|survivor| survivor.last());
        best.filter(|best| best.last() > self.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_cannot_start_is_not_told_that_it_catches_up() {
        let found = Neighbourhood {
            old_majority: Some("n1, n2".to_owned()),
            ..Neighbourhood::default()
        };

        for (is_barred, advice) in [(false, "it catches up"), (true, "Keep this directory")] {
            let message = objection("n3", is_barred, &found).unwrap();
            assert!(message.contains(advice), "{message}");
        }
    }
}
