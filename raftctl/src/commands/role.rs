//! `raftctl role`: grants that several users of a secured cluster share.

use common::types::Grantee;

use super::{
    Invocation,
    idempotent::IfExists,
    user::{list, remove, set},
};
use crate::{
    args::{GRANTS, GrantsArgs},
    output::Failure,
};

/// The subcommands of `raftctl role`.
#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Create or change a role
    ///
    /// `raftctl user set NAME --add role:ROLE` gives its grants to a user. A later change of the role applies
    /// to all its users.
    #[command(after_help = GRANTS)]
    Set {
        /// Name: 1 to 64 of A-Z a-z 0-9 . _ - and @, starting with a letter or digit
        name: String,
        #[command(flatten)]
        grants: GrantsArgs,
    },
    /// List roles
    ///
    /// Plain output: NAME, USERS, GRANTS.
    #[command(visible_alias = "list")]
    Ls,
    /// Remove a role
    #[command(visible_aliases = ["del", "delete"])]
    Rm {
        /// Role
        name: String,
        #[command(flatten)]
        missing: IfExists,
    },
}

pub(crate) async fn run(command: &Command, invocation: &Invocation) -> Result<(), Failure> {
    match command {
        Command::Set { name, grants } => {
            set(Grantee::Role(name.clone()), grants, None, invocation).await
        }
        Command::Ls => list(false, invocation).await,
        Command::Rm { name, missing } => {
            let role = Grantee::Role(name.clone());
            let removed = remove(role, ", and its users lose its grants", invocation).await;
            missing.apply(removed, &invocation.output)
        }
    }
}
