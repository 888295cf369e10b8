//! The settings that all members share.
//!
//! The leader puts the limits that `apply` needs into each log entry. The settings decide which requests are allowed, as
//! rights do. So a change is a new [access revision](super::access), which tells members to read them again.

use common::types::SetClusterSettings;
use raftnoded_base::engine::EngineError;

use super::access;
use crate::state_machine::layout::{globals::cluster_settings, keys::Key, record};
use crate::state_machine::store::Store;

pub(crate) fn set(store: &mut Store<'_>, set: &SetClusterSettings) -> Result<(), EngineError> {
    let (old, given) = (cluster_settings(&store.batch)?, set.settings.clone());
    let new = match set.only_missing {
        true => old.clone().or(given),
        false => given.or(old.clone()),
    };

    if new != old {
        record::put(&mut store.batch, Key::Settings, &new);
        access::note_change(store);
    }
    Ok(())
}
