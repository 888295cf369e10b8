//! Chooses and names the keys that become configuration, for `export` and `exec`.

use std::{collections::HashSet, time::Duration};

use common::types::ValueType;

use crate::{
    formats::{
        shape,
        write::{Pair, Problem, Written, env::Naming, holders},
    },
    mistakes::folder::{ends_with_separator, is_separator},
    output::{
        self, Exit, Failure, Output, Tally,
        text::{counted, quote},
    },
    waiting::prefix::{State, is_plain},
};

/// The options for keys that become configuration.
#[derive(clap::Args, Debug, Default, PartialEq, Eq)]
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
    /// Fail instead of skipping a key
    #[arg(long)]
    strict: bool,
    /// Fail if there are no keys; a watch keeps the last configuration
    #[arg(long)]
    pub(crate) require_keys: bool,
}

impl SelectArgs {
    pub(crate) fn naming(&self) -> Naming<'_> {
        Naming {
            allowed: &self.allow,
            keeps_case: self.keep_case,
        }
    }
}

/// Converts the states of a prefix. It does not repeat a warning while its cause lasts.
pub(crate) struct Selection<'a> {
    args: &'a SelectArgs,
    prefix: &'a [u8],
    output: &'a Output,
    /// The start of each key that is not part of its name.
    removed: &'a [u8],
    warnings: HashSet<String>,
    problem: Option<String>,
}

impl<'a> Selection<'a> {
    pub(crate) fn new(args: &'a SelectArgs, prefix: &'a [u8], output: &'a Output) -> Self {
        Self {
            args,
            prefix,
            output,
            removed: if args.keep_prefix { &[] } else { stem(prefix) },
            warnings: HashSet::new(),
            problem: None,
        }
    }

    /// Converts entries with a format, and warns about skipped keys. Also returns the number of the others.
    ///
    /// # Errors
    /// If the format fails or refuses a key, a key is skipped with `--strict`, or none is left with `--require-keys`.
    pub(crate) fn convert<T>(
        &mut self,
        state: &State,
        is_nested: bool,
        format: impl FnOnce(&[Pair], &[Option<ValueType>]) -> Result<Written<T>, Failure>,
    ) -> Result<(T, u64), Failure> {
        let entries = &state.entries[..];

        // Separate the entries that can be configuration from those that are skipped. `types` has the type of each
        // pair.
        let (mut pairs, mut types, mut skipped) = (Vec::new(), Vec::new(), Vec::new());
        for (entry, value_type) in entries.iter().zip(&state.types) {
            let key = entry.key.slice(self.removed.len().min(entry.key.len())..);
            // A key that lists the names of a table matters only to a nested format. Others omit it without a warning.
            let reason = if shape::is_names_key(&key) && !is_nested {
                continue;
            } else if entry.collection().is_some() {
                "it is a collection"
            } else if !is_plain(entry) {
                "it is a sketch"
            } else if entry.ttl == Some(Duration::ZERO) {
                "its TTL has passed"
            } else if key.is_empty() && !is_nested {
                "it has no name after the prefix"
            } else {
                pairs.push((key, entry.value.clone()));
                types.push(*value_type);
                continue;
            };
            skipped.push(Problem::new(&key, reason));
        }

        // The format may skip further keys. `keys` counts those that it has written.
        let written = format(&pairs, &types)?;
        let keys = (pairs.len() - written.skipped.len()) as u64;
        skipped.extend(written.skipped);
        let describe = |it: &Problem| {
            let key = quote([self.removed, &it.key[..]].concat());
            format!("key {key}: {}", it.reason)
        };

        // A key that the format refuses is always an error. The hint names the formats that can hold it.
        if let [first, others @ ..] = &written.refused[..] {
            let mut message = format!("this format cannot hold {}", describe(first));
            if !others.is_empty() {
                let others = counted(others.len() as u64, "other key");
                message += &format!("; it also cannot hold {others}");
            }
            let pair = pairs.iter().find(|(key, _)| *key == first.key);
            let hint = match pair.map(holders).unwrap_or_default().join(", ") {
                none if none.is_empty() => "an export without --format holds any key".to_owned(),
                formats => format!("choose a --format that holds this key: {formats}"),
            };
            return Err(Failure::new(Exit::ERROR, "key_refused", message).with_hint(hint));
        }

        if let (Some(first), true) = (skipped.first(), self.args.strict) {
            let all = counted(skipped.len() as u64, "key");
            let hint = format!("omit --strict to skip {all}");
            let message = format!("cannot use {}", describe(first));
            return Err(Failure::new(Exit::ERROR, "key_skipped", message).with_hint(hint));
        }

        // Collect the warnings, each as a kind and a text. They are about skipped keys, keys that other programs would
        // misread, and neighbours: keys that match only because the prefix ends within a word.
        let skips = skipped
            .iter()
            .map(|it| (it, format!("skipped {}", describe(it))));
        let problems = skips.chain(written.misread.iter().map(|it| (it, describe(it))));
        let problems = problems.map(|(it, text)| (it.kind.unwrap_or(&it.reason), text));
        let neighbours = entries
            .iter()
            .filter(|it| is_neighbour(&it.key, self.prefix))
            .map(|it| {
                let (prefix, key) = (quote(self.prefix), quote(&it.key));
                let hint = "end it with its separator, such as /";
                (
                    "neighbour",
                    format!("the prefix {prefix} also matches key {key}; {hint}"),
                )
            });

        // Print only the warnings that the previous state did not have. The tally groups them by kind.
        let (known, mut new) = (std::mem::take(&mut self.warnings), Tally::default());
        for (kind, text) in neighbours.chain(problems) {
            if !known.contains(&text) {
                self.output.verbose(&text);
                new.add(kind, &text);
            }
            self.warnings.insert(text);
        }
        new.lines().for_each(|line| output::warning(&line));

        if keys == 0 && self.args.require_keys {
            let (message, hint) = match entries {
                [] => ("there are no keys", "check the namespace and the prefix"),
                _ => ("all keys are skipped", "the warnings say why"),
            };
            return Err(Failure::new(Exit::NOT_FOUND, "no_keys", message).with_hint(hint));
        }

        Ok((written.content, keys))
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
