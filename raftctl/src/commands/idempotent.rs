//! The options with which a script can repeat a creation or a removal.

use common::ErrorCode;

use crate::output::{Exit, Failure, Output};

#[derive(clap::Args, Clone, Copy, Debug, Default)]
pub(crate) struct IfExists {
    /// Succeed if it does not exist
    #[arg(long)]
    if_exists: bool,
}

impl IfExists {
    /// Converts the result of a removal.
    pub(super) fn apply(self, result: Result<(), Failure>, output: &Output) -> Result<(), Failure> {
        tolerate(result, output, |it| {
            self.if_exists && it.exit() == Exit::NOT_FOUND
        })
    }
}

#[derive(clap::Args, Clone, Copy, Debug, Default)]
pub(crate) struct IfNotExists {
    /// If it exists, succeed and leave it as it is
    #[arg(long)]
    pub(super) if_not_exists: bool,
}

impl IfNotExists {
    /// Converts the result of a creation.
    pub(super) fn apply(self, result: Result<(), Failure>, output: &Output) -> Result<(), Failure> {
        let codes = [ErrorCode::NamespaceExists, ErrorCode::AccessExists];
        tolerate(result, output, |failure| {
            self.if_not_exists
                && matches!(failure, Failure::Api(error) if codes.contains(&error.code()))
        })
    }
}

fn tolerate(
    result: Result<(), Failure>,
    output: &Output,
    is_harmless: impl Fn(&Failure) -> bool,
) -> Result<(), Failure> {
    match result {
        Err(failure) if is_harmless(&failure) => {
            output.remark(&format!("{}; nothing was changed", failure.cause()));
            Ok(())
        }
        result => result,
    }
}
