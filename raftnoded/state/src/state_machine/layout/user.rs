//! The authors of commands, their names and their grants.

use std::{cell::OnceCell, collections::BTreeMap};

use common::types::{Grant, KeyName};
use raftnoded_base::engine::{EngineError, Reader};
use serde::{Deserialize, Serialize};

use super::{
    keys::{self, Key},
    record::{self, GranteeRecord, scan},
};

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

/// Returns the id of a user by the name that [`user_names`] gives it.
pub(crate) fn user_id(reader: &dyn Reader, name: &str) -> Result<Option<u64>, EngineError> {
    if let Some(removed) = name.strip_prefix('#') {
        return Ok(removed.parse().ok().filter(|id| *id != 0));
    }
    let user: Option<GranteeRecord> = record::find(reader, Key::User(name))?;
    Ok(user.map(|user| user.id))
}

/// Replaces each role among some grants by the grants of that role.
pub(crate) fn with_roles(reader: &dyn Reader, own: Vec<Grant>) -> Result<Vec<Grant>, EngineError> {
    let mut grants = Vec::new();
    for grant in own {
        if let Grant::Role(role) = grant {
            let role: Option<GranteeRecord> = record::find(reader, Key::Role(&role))?;
            grants.extend(role.into_iter().flat_map(|role| role.grants));
        } else {
            grants.push(grant);
        }
    }
    Ok(grants)
}

/// The rights of a user for keys that a request does not name, such as the other name of a moved key. The service can
/// check only the keys in the request.
pub(crate) struct KeyRights<'a> {
    reader: &'a dyn Reader,
    user: u64,
    /// They are read at their first use, because that scans all users.
    grants: OnceCell<Vec<Grant>>,
}

impl<'a> KeyRights<'a> {
    /// Returns the rights of a user. The id 0 has all, and a removed user has none.
    pub(crate) fn new(reader: &'a dyn Reader, user: u64) -> Self {
        Self {
            reader,
            user,
            grants: OnceCell::new(),
        }
    }

    pub(crate) fn may_read(&self, namespace: &str, key: &[u8]) -> Result<bool, EngineError> {
        self.has(|grant| grant.lets_read(namespace, key))
    }

    /// Returns whether the user may read each key in each namespace.
    pub(crate) fn may_read_all(&self) -> Result<bool, EngineError> {
        self.may_read("*", &[])
    }

    pub(crate) fn may_write(&self, name: &KeyName) -> Result<bool, EngineError> {
        self.has(|grant| grant.lets_write(&name.namespace, &name.key))
    }

    pub(crate) fn may_manage(&self, namespace: &str) -> Result<bool, EngineError> {
        self.has(|grant| {
            *grant == Grant::Admin
                || matches!(grant, Grant::Manage(scope) if scope.covers(namespace, b""))
        })
    }

    /// Returns a name, unless the user may not read its key.
    pub(crate) fn shown(&self, name: KeyName) -> Result<Option<KeyName>, EngineError> {
        Ok(self.may_read(&name.namespace, &name.key)?.then_some(name))
    }

    fn has(&self, is_enough: impl Fn(&Grant) -> bool) -> Result<bool, EngineError> {
        if self.user == 0 {
            return Ok(true);
        }
        if let Some(grants) = self.grants.get() {
            return Ok(grants.iter().any(is_enough));
        }

        let grants = self.read_grants()?;
        Ok(self.grants.get_or_init(|| grants).iter().any(is_enough))
    }

    fn read_grants(&self) -> Result<Vec<Grant>, EngineError> {
        for found in scan(self.reader, keys::all(keys::USER), false) {
            let (place, stored) = found?;
            let user: GranteeRecord = record::decode(Key::decode(&place)?, &stored)?;
            if user.id == self.user {
                return with_roles(self.reader, user.grants);
            }
        }
        Ok(Vec::new())
    }
}
