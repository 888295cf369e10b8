//! `raftctl context`: the clusters that `raftctl login` has saved.

use super::{Invocation, idempotent::IfExists};
use crate::{
    connection::{contexts::Contexts, credentials::require_no_override},
    output::{Failure, Output, Record, Tone, text::escape},
};

/// The subcommands of `raftctl context`.
#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// List the clusters that you have logged in to
    ///
    /// Plain output: NAME, CURRENT, ENDPOINTS.
    #[command(visible_alias = "list")]
    Ls,
    /// Use a cluster for commands that name no other one
    Use {
        /// Name, as `raftctl context ls` prints it
        name: String,
    },
    /// Forget a cluster and its token
    ///
    /// The token remains valid. `raftctl token rm` revokes it.
    #[command(visible_aliases = ["del", "delete"])]
    Rm {
        /// Name, as `raftctl context ls` prints it
        name: String,
        #[command(flatten)]
        missing: IfExists,
    },
}

pub(crate) fn run(command: &Command, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let contexts = Contexts::load()?;

    match command {
        Command::Ls => {
            let records = contexts.list().map(|(name, context, is_current)| {
                Record::new()
                    .field("name", name)
                    .tone(Tone::Accent)
                    .field("current", if is_current { "yes" } else { "no" })
                    .field("endpoints", context.endpoints.join(","))
            });
            output.table(records)
        }
        Command::Use { name } => {
            require_no_override(name, contexts.get(name)?)?;
            Contexts::select(name)?;

            let record = Record::new().field("name", name);
            output.done_as(
                &record,
                format!("{} is now the default cluster", escape(name)),
            )
        }
        Command::Rm { name, missing } => missing.apply(remove(name, &contexts, output), output),
    }
}

fn remove(name: &str, contexts: &Contexts, output: &Output) -> Result<(), Failure> {
    Contexts::remove(name)?;
    if contexts.current() == Some(name) {
        output.note("no context is current now, so commands use the member on this machine");
    }
    let record = Record::new().field("name", name);
    output.done_as(&record, format!("forgot {}", escape(name)))
}
