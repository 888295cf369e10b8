//! Chooses and names the keys that become configuration, for `export` and `exec`.
//!
//! One rule holds for all formats: a key that the result cannot hold is an error, unless `--skip-unfit` is given.

use std::collections::HashSet;

use common::types::ValueType;

use crate::{
    formats::{
        shape,
        write::{Pair, Problem, Written, env::Naming},
    },
    mistakes::folder::{ends_with_separator, is_separator},
    operations::export::refuse,
    output::{
        self, Exit, Failure,
        shell::word,
        text::{counted, quote},
    },
    waiting::prefix::{State, is_plain},
};

/// The most keys that a message names.
const NAMED: usize = 10;

/// The options for keys that become configuration.
#[derive(clap::Args, Debug)]
pub(crate) struct SelectArgs {
    /// Keep the prefix in the names
    #[arg(long)]
    keep_prefix: bool,
    /// Keep the letter case in the names of variables
    #[arg(long)]
    keep_case: bool,
    /// Let keys set these protected variables, such as PATH or 'LD_*'
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    allow: Vec<String>,
    /// Go on without the keys that the result cannot hold
    #[arg(long)]
    pub(super) skip_unfit: bool,
    /// Go on if there are no keys
    #[arg(long)]
    allow_empty: bool,
    /// The default
    #[arg(long, hide = true, conflicts_with = "skip_unfit")]
    strict: bool,
    /// The default
    #[arg(long, hide = true, conflicts_with = "allow_empty")]
    require_keys: bool,
}

impl SelectArgs {
    pub(crate) fn naming(&self) -> Naming<'_> {
        Naming {
            allowed: &self.allow,
            keeps_case: self.keep_case,
        }
    }

    /// Whether an option applies only to configuration.
    pub(super) fn needs_format(&self) -> bool {
        self.keep_prefix || self.keep_case || !self.allow.is_empty() || self.require_keys
    }

    /// Accepts a result without keys only if the user has asked for it. `is_confirmed` stands for `--yes`.
    pub(crate) fn accept_empty(&self, is_confirmed: bool) -> Result<(), Failure> {
        if self.allow_empty || is_confirmed && !self.require_keys {
            return Ok(());
        }
        Err(
            Failure::new(Exit::NOT_FOUND, "no_keys", "there are no keys")
                .with_hint("check the namespace and the prefix, or add --allow-empty"),
        )
    }
}

/// Joins the first descriptions of keys, and counts the others.
fn list(descriptions: &[String]) -> String {
    let (named, others) = descriptions.split_at(descriptions.len().min(NAMED));
    let named = named.join("; and ");
    match others.len() as u64 {
        0 => named,
        others => format!("{named}; and {}", counted(others, "other key")),
    }
}

/// Converts the states of a prefix. It does not repeat a warning while its cause lasts.
pub(crate) struct Selection<'a> {
    args: &'a SelectArgs,
    prefix: &'a [u8],
    /// The start of each key that is not part of its name.
    pub(super) removed: &'a [u8],
    /// The descriptions of the keys that the last result lacks.
    skipped: HashSet<String>,
    problem: Option<String>,
}

impl<'a> Selection<'a> {
    pub(crate) fn new(args: &'a SelectArgs, prefix: &'a [u8]) -> Self {
        Self {
            args,
            prefix,
            removed: if args.keep_prefix { &[] } else { stem(prefix) },
            skipped: HashSet::new(),
            problem: None,
        }
    }

    /// Converts entries with a format. Also returns the number of keys in the result.
    ///
    /// # Errors
    /// If the format fails, or cannot hold a key that may not be skipped.
    pub(crate) fn convert<T>(
        &mut self,
        state: &State,
        is_nested: bool,
        format: impl FnOnce(&[Pair], &[Option<ValueType>]) -> Result<Written<T>, Failure>,
    ) -> Result<(T, u64), Failure> {
        self.check_prefix(state)?;

        // Separate the entries that can be configuration from those that no format holds. `types` has the type of each
        // pair.
        let (mut pairs, mut types, mut unfit) = (Vec::new(), Vec::new(), Vec::new());
        for (entry, value_type) in state.entries.iter().zip(&state.types) {
            let key = entry.key.slice(self.removed.len()..);
            // A key that lists the names of a table is no setting, and matters only to a nested format.
            let reason = if shape::is_names_key(&key) && !is_nested {
                continue;
            } else if entry.collection().is_some() {
                "it is a collection"
            } else if !is_plain(entry) {
                "it is a sketch"
            } else if key.is_empty() && !is_nested {
                "it has no name after the prefix"
            } else {
                pairs.push((key, entry.value.clone()));
                types.push(*value_type);
                continue;
            };
            unfit.push(Problem::new(&key, reason));
        }

        let written = format(&pairs, &types)?;
        let keys = (pairs.len() - written.unfit.len()) as u64;
        unfit.extend(written.unfit);

        let mut unfit = Vec::from_iter(unfit.iter().map(|problem| {
            let key = quote([self.removed, &problem.key[..]].concat());
            format!("key {key}: {}", problem.reason)
        }));
        if !unfit.is_empty() && !self.args.skip_unfit {
            return Err(refuse(&list(&unfit)));
        }

        // Name only the keys that the previous result did not lack.
        let known = std::mem::replace(&mut self.skipped, unfit.iter().cloned().collect());
        unfit.retain(|description| !known.contains(description));
        if !unfit.is_empty() {
            output::warning(&format!("skipped {}", list(&unfit)));
        }

        Ok((written.content, keys))
    }

    /// Refuses a prefix that names a folder and also matches its neighbours, which may be the secrets of another program.
    fn check_prefix(&self, state: &State) -> Result<(), Failure> {
        let mut keys = state.entries.iter().map(|entry| &entry.key[..]);
        let mut starts = keys.clone().filter_map(|key| key.get(..=self.prefix.len()));
        let folder = starts.find(|start| start.last().is_some_and(is_separator));
        let neighbour = keys.find(|key| is_neighbour(key, self.prefix));
        let (Some(folder), Some(key), false) = (folder, neighbour, self.args.keep_prefix) else {
            return Ok(());
        };

        let (prefix, key, folder) = (quote(self.prefix), quote(key), word(folder));
        Err(Failure::usage(
            format!("the prefix {prefix} names a folder, but also matches key {key}"),
            format!("use the prefix {folder}, or add --keep-prefix to take all these keys"),
        ))
    }

    /// Returns the result of an update, or warns that the last good state stays in use.
    pub(crate) fn tolerate<T>(&mut self, update: Result<T, Failure>) -> Option<T> {
        let problem = update.as_ref().err().map(Failure::in_full);
        if let Some(new) = problem.as_ref().filter(|_| problem != self.problem) {
            output::warning(&format!("the last configuration stays in use: {new}"));
        }
        self.problem = problem;
        update.ok()
    }
}

/// Returns the part of a prefix that names lose. A prefix that ends within a word ends at its last `/`, so that
/// `app` does not turn `apple` into `le`.
fn stem(prefix: &[u8]) -> &[u8] {
    if ends_with_separator(prefix) {
        return prefix;
    }
    let slash = prefix.iter().rposition(|byte| *byte == b'/');
    &prefix[..slash.map_or(0, |slash| slash + 1)]
}

/// Whether a key continues the last word or folder of a prefix, as `app2/x` and `app-test/x` continue `app`.
fn is_neighbour(key: &[u8], prefix: &[u8]) -> bool {
    match key.strip_prefix(prefix) {
        Some([next, rest @ ..]) if stem(prefix) != prefix && !is_separator(next) => {
            !next.is_ascii_punctuation() || *next == b'-' || rest.iter().any(is_separator)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_neighbour_continues_a_word_or_a_folder() {
        for key in ["app2/x", "app-test/x", "app_old:x", "apple"] {
            assert!(is_neighbour(key.as_bytes(), b"app"), "{key}");
        }
        for key in ["app", "app/db/x", "app:x", "app.port", "app_port"] {
            assert!(!is_neighbour(key.as_bytes(), b"app"), "{key}");
        }
        assert!(!is_neighbour(b"app/x", b"app/") && !is_neighbour(b"app", b""));
    }

    #[test]
    fn a_name_loses_only_whole_words() {
        let table = [
            ("", ""),
            ("a/", "a/"),
            ("a:", "a:"),
            ("a", ""),
            ("a/b.c", "a/"),
        ];
        for (prefix, removed) in table {
            assert_eq!(stem(prefix.as_bytes()), removed.as_bytes());
        }
    }
}
