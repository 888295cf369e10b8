//! The rights that follow from the grants of a user.

use common::types::Grant;
use raftnoded_state::state_machine::{DEFAULT_NAMESPACE, KeyRange};

/// The grants of a user. Each method checks whether they are enough, and returns one that is missing.
pub(crate) struct Rights<'a>(pub(crate) &'a [Grant]);

pub(crate) type Checked = Result<(), Grant>;

impl Rights<'_> {
    /// Returns `missing` unless a grant is enough.
    fn any(&self, is_enough: impl Fn(&Grant) -> bool, missing: impl FnOnce() -> Grant) -> Checked {
        let mut grants = self.0.iter();
        match grants.any(|grant| *grant == Grant::Admin || is_enough(grant)) {
            true => Ok(()),
            false => Err(missing()),
        }
    }

    pub(crate) fn has(&self, wanted: &Grant) -> Checked {
        let monitors = |grant: &Grant| matches!(grant, Grant::Operate | Grant::Backup);
        let is_enough =
            |grant: &Grant| grant == wanted || (*wanted == Grant::Monitor && monitors(grant));
        self.any(is_enough, || wanted.clone())
    }

    /// Checks that the user may read some keys. One grant must cover the whole prefix of the range.
    pub(crate) fn read<'k>(&self, namespace: &str, keys: impl Into<KeyRange<'k>>) -> Checked {
        let prefix = keys.into().prefix();
        self.any(
            |grant| grant.lets_read(namespace, prefix),
            || Grant::Read(namespace.into()),
        )
    }

    /// Checks that the user may write some keys. One grant must cover the whole prefix of the range.
    pub(crate) fn write<'k>(&self, namespace: &str, keys: impl Into<KeyRange<'k>>) -> Checked {
        let prefix = keys.into().prefix();
        self.any(
            |grant| grant.lets_write(namespace, prefix),
            || Grant::Write(namespace.into()),
        )
    }

    /// Checks that the user may write some key.
    pub(crate) fn write_anywhere(&self) -> Checked {
        self.any(
            |grant| matches!(grant, Grant::Write(_)) && *grant != Grant::script(),
            || Grant::Write(DEFAULT_NAMESPACE.into()),
        )
    }

    /// Checks that the user may write some key in a namespace.
    pub(crate) fn write_in(&self, namespace: &str) -> Checked {
        self.any(
            |grant| matches!(grant, Grant::Write(scope) if scope.reaches(namespace)),
            || Grant::Write(namespace.into()),
        )
    }

    pub(crate) fn manage(&self, namespace: &str) -> Checked {
        self.any(
            |grant| matches!(grant, Grant::Manage(scope) if scope.covers(namespace, b"")),
            || Grant::Manage(namespace.into()),
        )
    }

    /// A user that may read or manage a namespace may see its size and settings.
    pub(crate) fn describe(&self, namespace: &str) -> Checked {
        let managed = self.manage(namespace);
        managed.or_else(|_| self.read(namespace, KeyRange::ALL))
    }
}
