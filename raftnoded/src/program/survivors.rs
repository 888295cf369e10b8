//! What `raftnoded recover` tells the operator about the other nodes that run.

use crate::{
    raft::peer::neighbourhood::{Neighbourhood, Relative},
    state_machine::Position,
};

/// Describes a log entry.
pub(super) fn place(position: Option<Position>) -> String {
    match position {
        Some(Position { index, term }) => format!("index {index}, term {term}"),
        None => "none".to_owned(),
    }
}

/// Returns why the survivor `name` must not be recovered.
pub(super) fn objection(name: &str, found: &Neighbourhood) -> Option<String> {
    if let Some(majority) = &found.old_majority {
        return Some(format!(
            "nothing was changed, because the cluster needs no recovery: {majority} answer, and are a majority. \
             Start {name} as usual, and it catches up. To give up their data anyway, stop them first"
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
         `raftnoded extract` prints its keys. Then start {name} with a new --data-dir and --join {address}. To give up \
         the data of {other} instead, stop it first"
    ))
}

/// Compares the survivor `name`, whose log ends at `last`, with the others that run. Returns lines of text.
pub(super) fn comparison(name: &str, last: Option<Position>, found: &Neighbourhood) -> String {
    let mut text = String::new();
    for survivor in &found.survivors {
        let end = match survivor.last() {
            Some(last) => format!("its last log entry is {}", place(Some(last))),
            None => "it does not tell its last log entry".to_owned(),
        };
        text += &format!("{} runs at {}: {end}\n", survivor.name, survivor.address);
    }

    if let Some(best) = better_survivor(last, found) {
        let best = &best.name;
        text += &format!(
            "warning: {best} has the most, and {name} lacks some of its writes. Stop {best}, and recover it instead\n"
        );
    } else if found
        .survivors
        .iter()
        .any(|survivor| survivor.last().is_some())
    {
        text += &format!("{name} has the most of the survivors that tell their last log entry\n");
    }

    for stranger in &found.strangers {
        text +=
            &format!("warning: {stranger}; stop it, so that clients do not find two clusters\n");
    }
    text
}

/// Returns the survivor with the most data, if it has more than a log that ends at `last`.
pub(super) fn better_survivor(last: Option<Position>, found: &Neighbourhood) -> Option<&Relative> {
    let best = found
        .survivors
        .iter()
        .max_by_key(|survivor| survivor.last());
    best.filter(|best| best.last() > last)
}
