//! The options with which a script can repeat a creation or a removal.

use std::fmt::Display;

use common::ErrorCode;

use crate::output::{Exit, Failure, Output, shell::option};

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
    /// If it exists, succeed and leave it as it is; fail if its settings differ
    #[arg(long)]
    pub(super) if_not_exists: bool,
}

impl IfNotExists {
    /// Converts the result of a creation. If it exists, `compare` fails for other settings.
    pub(super) async fn apply(
        self,
        result: Result<(), Failure>,
        output: &Output,
        compare: impl AsyncFnOnce() -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let codes = [ErrorCode::NamespaceExists, ErrorCode::AccessExists];
        let exists = matches!(&result, Err(Failure::Api(error)) if codes.contains(&error.code()));
        let is_repeated = self.if_not_exists && exists;
        if is_repeated {
            compare().await?;
        }
        tolerate(result, output, |_| is_repeated)
    }
}

/// The requested settings that something does not have, because it existed before.
#[derive(Debug, Default)]
pub(super) struct Differences {
    descriptions: Vec<String>,
    /// The options that request these settings, each after a space.
    pub(super) options: String,
}

impl Differences {
    pub(super) fn compare(&mut self, name: &str, found: impl Display, wanted: impl Display) {
        let (found, wanted) = (found.to_string(), wanted.to_string());
        if found != wanted {
            let description = format!("{name} {found} instead of {wanted}");
            self.descriptions.push(description);
            self.options += &option(name, wanted);
        }
    }

    /// Fails if there are any differences.
    pub(super) fn refuse(&self, subject: &str, advice: &str) -> Result<(), Failure> {
        if self.descriptions.is_empty() {
            return Ok(());
        }
        let all = self.descriptions.join(", ");
        let message = format!("{subject} exists with other settings: {all}");
        let failure = Failure::new(Exit::PRECONDITION, "settings_differ", message);
        Err(failure.unchanged().with_hint(advice))
    }
}

fn tolerate(
    result: Result<(), Failure>,
    output: &Output,
    is_harmless: impl Fn(&Failure) -> bool,
) -> Result<(), Failure> {
    match result {
        Err(failure) if is_harmless(&failure) => {
            output.note(format!("{}; nothing was changed", failure.cause()));
            Ok(())
        }
        result => result,
    }
}
