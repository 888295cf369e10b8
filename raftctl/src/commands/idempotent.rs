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
    /// If it exists, succeed and leave it as it is; warn if its settings differ
    #[arg(long)]
    pub(super) if_not_exists: bool,
}

impl IfNotExists {
    /// Converts the result of a creation. If it exists, `compare` warns of other settings.
    pub(super) async fn apply(
        self,
        result: Result<(), Failure>,
        output: &Output,
        compare: impl AsyncFnOnce() -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let codes = [ErrorCode::NamespaceExists, ErrorCode::AccessExists];
        let exists = matches!(&result, Err(Failure::Api(error)) if codes.contains(&error.code()));
        tolerate(result, output, |_| self.if_not_exists && exists)?;
        if exists && let Err(failure) = compare().await {
            let cause = failure.cause();
            output.shortfall(format!(
                "its settings may differ, and cannot be read: {cause}"
            ));
        }
        Ok(())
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

    /// Names the differences, if there are any.
    pub(super) fn warn(&self, subject: &str, advice: &str, output: &Output) {
        if !self.descriptions.is_empty() {
            let all = self.descriptions.join(", ");
            output.shortfall(format!(
                "{subject} exists with other settings: {all}; {advice}"
            ));
        }
    }
}

fn tolerate(
    result: Result<(), Failure>,
    output: &Output,
    is_harmless: impl Fn(&Failure) -> bool,
) -> Result<(), Failure> {
    match result {
        Err(failure) if is_harmless(&failure) => {
            output.remark(format!("{}; nothing was changed", failure.cause()));
            Ok(())
        }
        result => result,
    }
}
