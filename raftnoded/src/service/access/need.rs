//! The right that a request needs.

use common::{
    Error,
    protocol::{Command, Step},
    types::Grant,
};
use raftnoded_state::state_machine::{Account, KeyRange};

use crate::service::rules::{
    self, AnyQuery,
    rights::{Checked, Rights},
};

/// The right that a request needs.
pub(crate) enum Need<'a> {
    /// To have a valid token.
    Token,
    /// To apply a command.
    Write(&'a Command),
    /// To apply steps.
    Steps(&'a [Step]),
    /// To run a query.
    Read(&'a dyn AnyQuery),
    /// To read some keys of a namespace. The namespace "" stands for all.
    Keys(&'a str, &'a KeyRange<'a>),
    /// To write some keys of a namespace.
    WriteKeys(&'a str, KeyRange<'a>),
    /// To have a grant without a scope.
    Grant(Grant),
}

impl Need<'_> {
    /// Returns whether the request reads or writes the state, rather than asking about the member.
    pub(super) fn is_for_data(&self) -> bool {
        !matches!(self, Self::Token | Self::Grant(_))
    }

    /// Fails with [`Error::Forbidden`] unless a user has this right.
    pub(super) fn require_of(&self, account: &Account) -> Result<(), Error> {
        self.check(&Rights(&account.grants)).map_err(|missing| {
            let user = account.name.clone();
            Error::Forbidden { user, missing }
        })
    }

    fn check(&self, user: &Rights<'_>) -> Checked {
        match self {
            Self::Token => Ok(()),
            Self::Write(command) => rules::of_command(command).rights(user),
            Self::Steps(steps) => rules::may_run(steps, user),
            Self::Read(query) => query.rights(user),
            Self::Keys(namespace, keys) => user.read(namespace, **keys),
            Self::WriteKeys(namespace, keys) => user.write(namespace, *keys),
            Self::Grant(grant) => user.has(grant),
        }
    }
}
