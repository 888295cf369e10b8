//! Questions to the user.
//!
//! They are asked on stderr, and only if stdin and stderr are terminals and `--no-input` is absent.

use std::io::{self, IsTerminal};

use dialoguer::{Confirm, Input, Password, console::Term};
use rustix::process::Signal;

use crate::output::{Exit, Failure, text::escape};

/// Whether and how to ask the user.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Prompt {
    interactive: bool,
    yes: bool,
    /// The cluster that confirmations are about.
    cluster: &'static str,
    /// Whether a context chose the cluster. Then neither the command nor its script may show it.
    is_context: bool,
}

impl Prompt {
    /// `yes` confirms everything in advance.
    pub(crate) fn new(yes: bool, no_input: bool) -> Self {
        let is_terminal = io::stdin().is_terminal() && io::stderr().is_terminal();
        Self {
            interactive: is_terminal && !no_input,
            yes,
            cluster: "",
            is_context: false,
        }
    }

    /// Names the cluster in confirmations. The name is leaked, so that a prompt stays `Copy`.
    pub(crate) fn about(self, cluster: &str, is_context: bool) -> Self {
        Self {
            cluster: escape(cluster).leak(),
            is_context,
            ..self
        }
    }

    /// Whether `--yes` was given.
    pub(crate) fn assumes_yes(self) -> bool {
        self.yes
    }

    /// Whether the user can be asked.
    pub(crate) fn is_interactive(self) -> bool {
        self.interactive
    }

    /// Asks before a destructive change. The default is no. `effect` is a clause such as "this deletes
    /// 12 keys".
    ///
    /// # Errors
    /// If the user declines or cannot be asked.
    pub(crate) async fn confirm(self, effect: String) -> Result<(), Failure> {
        self.check(effect, async |effect| {
            yes_or_no(format!("{effect}. Continue?"), false).await
        })
        .await
    }

    /// Asks the user to type a name before a change that cannot be undone.
    ///
    /// # Errors
    /// As [`Prompt::confirm`].
    pub(crate) async fn confirm_by_name(self, effect: String, name: &str) -> Result<(), Failure> {
        self.check(effect, async |effect| {
            let typed = text(format!("{effect}. Type {name} to confirm")).await?;
            Ok(typed == name)
        })
        .await
    }

    async fn check(
        self,
        effect: String,
        question: impl AsyncFnOnce(String) -> Result<bool, Failure>,
    ) -> Result<(), Failure> {
        if self.yes {
            return Ok(());
        }
        let cluster = self.cluster;
        if !self.interactive {
            let message = match self.is_context {
                true => format!("in the cluster {cluster}, {effect}, which needs confirmation"),
                false => format!("{effect}, which needs confirmation"),
            };
            return Err(
                unconfirmed("confirmation_required", message).with_hint("add --yes to confirm")
            );
        }
        Term::stderr()
            .write_line(&format!("Cluster: {cluster}"))
            .map_err(|error| Failure::io("cannot ask", &error))?;
        let (first, rest) = effect.split_at(1);
        match question(format!("{}{rest}", first.to_uppercase())).await? {
            true => Ok(()),
            false => Err(unconfirmed("declined", "not confirmed").unchanged()),
        }
    }

    /// Asks whether to continue with something harmless. The default is yes; without a terminal, the
    /// answer is no.
    pub(crate) async fn agrees(self, question: String) -> Result<bool, Failure> {
        if self.yes || !self.interactive {
            return Ok(self.yes);
        }
        yes_or_no(question, true).await
    }

    /// Asks for a value, which may be empty. Returns nothing if the user cannot be asked.
    pub(crate) async fn value(self, prompt: String) -> Result<Option<String>, Failure> {
        match self.interactive {
            true => text(prompt).await.map(Some),
            false => Ok(None),
        }
    }

    /// Asks for a secret, which may be empty and is not shown. Returns nothing if the user cannot be asked.
    pub(crate) async fn secret(self, prompt: String) -> Result<Option<String>, Failure> {
        if !self.interactive {
            return Ok(None);
        }
        let question = move || {
            Password::new()
                .with_prompt(prompt)
                .allow_empty_password(true)
                .interact()
        };
        ask(question).await.map(Some)
    }
}

fn unconfirmed(code: &'static str, message: impl Into<String>) -> Failure {
    Failure::new(Exit::UNCONFIRMED, code, message)
}

async fn yes_or_no(question: String, default: bool) -> Result<bool, Failure> {
    let question = move || {
        Confirm::new()
            .with_prompt(question)
            .default(default)
            .interact()
    };
    ask(question).await
}

async fn text(prompt: String) -> Result<String, Failure> {
    let question = move || {
        Input::new()
            .with_prompt(prompt)
            .allow_empty(true)
            .interact_text()
    };
    ask(question).await
}

/// Asks on a separate thread, so that Ctrl-C ends the program.
async fn ask<T: Send + 'static>(
    question: impl FnOnce() -> dialoguer::Result<T> + Send + 'static,
) -> Result<T, Failure> {
    match common::task::blocking(question).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(dialoguer::Error::IO(error))) if error.kind() == io::ErrorKind::Interrupted => {
            restore_terminal();
            Err(Signal::INT.into())
        }
        Ok(Err(dialoguer::Error::IO(error))) => Err(Failure::io("cannot ask", &error)),
        Err(error) => Err(error.into()),
    }
}

/// Cleans up after an interrupted prompt or progress bar: a hidden cursor, half a line.
pub(crate) fn restore_terminal() {
    let terminal = Term::stderr();
    if terminal.is_term() {
        // If the terminal is gone, there is nothing to restore.
        let _ = terminal.show_cursor();
        let _ = terminal.write_line("");
    }
}
