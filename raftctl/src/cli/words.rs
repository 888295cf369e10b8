//! Finds the command in a line that clap has rejected.

use std::ffi::OsString;

use clap::{Arg, CommandFactory};

use super::Cli;

/// The words of a command line, without the global options, up to the first other option.
pub(super) struct Words<'a> {
    pub(super) arguments: &'a [OsString],
    positions: Vec<usize>,
    /// The first other option, and all that follows it.
    tail: &'a [OsString],
}

impl<'a> Words<'a> {
    pub(super) fn of(arguments: &'a [OsString]) -> Self {
        let cli = Cli::command();
        let mut positions = Vec::new();
        let mut tail: &[OsString] = &[];
        let mut rest = arguments.iter().enumerate().skip(1);
        while let Some((position, word)) = rest.next() {
            let word = word.to_string_lossy();
            if !word.starts_with('-') {
                positions.push(position);
                continue;
            }
            match cli
                .get_arguments()
                .find_map(|option| needs_next(option, &word))
            {
                Some(true) => _ = rest.next(),
                Some(false) => {}
                None => {
                    tail = &arguments[position..];
                    break;
                }
            }
        }
        Self {
            arguments,
            positions,
            tail,
        }
    }

    /// Returns whether the words fit a pattern, in upper or lower case.
    ///
    /// In a pattern, `a|b` is either word, `_` is any word, and a final `...` is any number of words.
    pub(super) fn fit(&self, pattern: &str) -> bool {
        let mut words = self.positions.iter().map(|at| &self.arguments[*at]);
        for part in pattern.split(' ') {
            if part == "..." {
                return true;
            }
            let fits = |word: &OsString| {
                part.split('|')
                    .any(|it| it == "_" || word.eq_ignore_ascii_case(it))
            };
            if !words.next().is_some_and(fits) {
                return false;
            }
        }
        words.next().is_none()
    }

    /// Returns whether the line is a command without arguments, followed by `-h`.
    pub(super) fn is_short_help(&self) -> bool {
        let cli = Cli::command();
        let mut names = self.positions.iter().map(|at| &self.arguments[*at]);
        let command = names.try_fold(&cli, |parent, name| parent.find_subcommand(name));
        command.is_some() && self.tail == ["-h"]
    }

    /// Returns whether the command, or one above it, has an option with this long name.
    pub(super) fn has_option(&self, name: &str) -> bool {
        let cli = Cli::command();
        let mut commands = vec![&cli];
        for position in &self.positions {
            let parent = commands[commands.len() - 1];
            match parent.find_subcommand(&self.arguments[*position]) {
                Some(command) => commands.push(command),
                None => break,
            }
        }

        let mut options = commands.into_iter().flat_map(clap::Command::get_arguments);
        options.any(|option| option.get_long() == Some(name))
    }

    /// Returns the command line with `command` in place of the words that a pattern names, if it fits.
    pub(super) fn replace(&self, pattern: &str, command: &str) -> Option<Vec<OsString>> {
        if !self.fit(pattern) {
            return None;
        }
        let count = pattern.split(' ').filter(|part| *part != "...").count();
        let mut line = self.arguments.to_vec();
        for at in self.positions[..count].iter().rev() {
            line.remove(*at);
        }
        let first = *self.positions.first()?;
        line.splice(first..first, command.split(' ').map(OsString::from));
        Some(line)
    }
}

/// Returns whether the next word is the value of an option, or `None` if `word` is not that option.
fn needs_next(option: &Arg, word: &str) -> Option<bool> {
    let attached = match word.strip_prefix("--") {
        Some(long) => long
            .strip_prefix(option.get_long()?)
            .filter(|rest| rest.is_empty() || rest.starts_with('='))?,
        None => word.strip_prefix('-')?.strip_prefix(option.get_short()?)?,
    };
    Some(
        attached.is_empty()
            && option.get_action().takes_values()
            && !option.is_require_equals_set(),
    )
}
