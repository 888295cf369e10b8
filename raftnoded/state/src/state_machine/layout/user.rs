//! The authors of commands, and their names.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    keys::{self, Key},
    record::{self, GranteeRecord, scan},
};
use crate::engine::{EngineError, Reader};

/// The author of a command.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    /// The id of the user. 0 is the cluster itself, which has all rights.
    pub user: u64,
    /// Whether the user may use the leases of others.
    pub is_admin: bool,
    /// The access revision at which the rights were checked.
    pub access: u64,
}

impl Author {
    /// Returns whether the author may use a lease of this user.
    pub fn may_use_lease_of(self, owner: u64) -> bool {
        self.user == 0 || self.is_admin || self.user == owner
    }
}

/// Returns the names of users by their ids, and `#ID` for a removed one. The cluster itself has no name.
pub(crate) fn user_names(
    reader: &dyn Reader,
    ids: impl IntoIterator<Item = u64>,
) -> Result<BTreeMap<u64, String>, EngineError> {
    let ids = ids.into_iter().filter(|id| *id != 0);
    let mut names: BTreeMap<_, _> = ids.map(|id| (id, format!("#{id}"))).collect();
    if !names.is_empty() {
        for found in scan(reader, keys::all(keys::USER), false) {
            let (place, stored) = found?;
            let key = Key::decode(&place)?;
            let user: GranteeRecord = record::decode(key, &stored)?;
            if let (Key::User(name), Some(known)) = (key, names.get_mut(&user.id)) {
                name.clone_into(known);
            }
        }
    }
    Ok(names)
}
