//! Remembers which tokens of a backup stopped working when the restored cluster created its own CA.
//!
//! A token names its CA, but the state has only its hash. So only the first start can tell which tokens are dead. The
//! list only informs people, and has no effect on access.

use std::{collections::BTreeSet, fs, path::Path};

use raftnoded_base::{
    engine::{EngineError, Reader},
    process::private_file,
    tls::Keys,
};
use raftnoded_state::state_machine;

/// The file in the data directory. It has the hash of the new CA, and then one id on each line.
const FILE: &str = "tls/dead-tokens";

/// The maximum number of ids that a member reports. Each status has them.
const REPORTED: usize = 1000;

/// Returns the ids of the dead tokens that still exist. If the CA is new, these are all tokens.
pub(super) fn dead(
    directory: &Path,
    state: &dyn Reader,
    keys: Option<&Keys>,
    has_new_ca: bool,
) -> Result<Vec<String>, EngineError> {
    let Some(ca) = keys.map(|it| it.ca().to_string()) else {
        return Ok(Vec::new());
    };
    let path = directory.join(FILE);
    let recorded = fs::read_to_string(&path).unwrap_or_default();
    // Any other CA may be the old one, with which the tokens work.
    if recorded.lines().next() != Some(&ca) && !has_new_ca {
        return Ok(Vec::new());
    }
    let recorded = BTreeSet::from_iter(recorded.lines());
    let tokens = state_machine::access_list(state, state_machine::clock(state)?)?.tokens;
    let mut ids = Vec::from_iter(tokens.iter().map(|it| it.id.to_string()));
    if !has_new_ca {
        ids.retain(|id| recorded.contains(&**id));
    } else if !ids.is_empty()
        && let Err(error) = private_file::replace(&path, &format!("{ca}\n{}", ids.join("\n")))
    {
        tracing::warn!(
            "remove the dead tokens in `raftctl token ls` before a restart forgets them: {error}"
        );
    }
    ids.truncate(REPORTED);
    Ok(ids)
}
