//! Chooses and names the keys that become configuration, for `export` and `exec`.

use std::{collections::HashSet, time::Duration};

use common::{HyperLogLog, types::Entry};

use crate::{
    formats::write::{Pair, Problem, Written, env::Naming, holders},
    output::{
        self, Exit, Failure,
        text::{counted, quote},
    },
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
    /// The start of each key that is not part of its name.
    removed: &'a [u8],
    warnings: HashSet<String>,
    problem: Option<String>,
}

impl<'a> Selection<'a> {
    pub(crate) fn new(args: &'a SelectArgs, prefix: &'a [u8]) -> Self {
        Self {
            args,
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
        entries: &[Entry],
        format: impl FnOnce(&[Pair]) -> Result<Written<T>, Failure>,
    ) -> Result<(T, u64), Failure> {
        let (mut pairs, mut skipped) = (Vec::new(), Vec::new());
        for entry in entries {
            let key = entry.key.slice(self.removed.len().min(entry.key.len())..);
            let reason = if entry.bloom.is_some() || HyperLogLog::parse(&entry.value).is_some() {
                "it is a sketch"
            } else if entry.collection().is_some() {
                "it is a collection"
            } else if entry.ttl == Some(Duration::ZERO) {
                "its TTL has passed"
            } else if key.is_empty() {
                "it has no name after the prefix"
            } else {
                pairs.push((key, entry.value.clone()));
                continue;
            };
            skipped.push(Problem::new(&key, reason));
        }
        let written = format(&pairs)?;
        skipped.extend(written.skipped);
        let describe = |it: &Problem| {
            let key = quote([self.removed, &it.key[..]].concat());
            format!("key {key}: {}", it.reason)
        };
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
        let skips = skipped.iter().map(|it| format!("skipped {}", describe(it)));
        let warnings: Vec<String> = skips.chain(written.misread.iter().map(describe)).collect();
        for new in warnings.iter().filter(|it| !self.warnings.contains(*it)) {
            output::warning(new);
        }
        self.warnings = warnings.into_iter().collect();
        let keys = (entries.len() - skipped.len()) as u64;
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
    if prefix.last().is_some_and(u8::is_ascii_punctuation) {
        return prefix;
    }
    let slash = prefix.iter().rposition(|byte| *byte == b'/');
    &prefix[..slash.map_or(0, |slash| slash + 1)]
}

#[cfg(test)]
mod tests {
    use super::*;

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
