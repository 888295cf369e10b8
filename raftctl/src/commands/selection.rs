//! The changes that `history`, `diff` and `undo` cover, as a command line names them.

use std::ops::RangeInclusive;

use bytes::Bytes;
use common::{
    Client,
    types::{ChangeSelection, Revision, WatchTarget, parse_revisions},
};

use crate::{
    args::bytes,
    mistakes::folder::{self, Takes},
    output::{
        Output,
        shell::{option, word},
    },
};

/// The arguments that select changes. A change must meet all of them.
#[derive(clap::Args, Debug)]
#[group(skip)]
pub(super) struct SelectionArgs {
    /// Only this key
    #[arg(value_parser = bytes())]
    pub(super) key: Option<Bytes>,
    /// Only keys with this prefix
    #[arg(long, conflicts_with = "key", allow_hyphen_values = true, value_parser = bytes())]
    prefix: Option<Bytes>,
    /// Only keys that match this pattern, such as 'app/*/db'; may be repeated
    #[arg(long, value_name = "PATTERN", conflicts_with_all = ["key", "prefix"], value_parser = bytes())]
    glob: Vec<Bytes>,
    /// Only the changes of this user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Only this revision, or these, such as 1207 or 1207-1210,1215
    #[arg(long, value_name = "N", value_delimiter = ',', value_parser = parse_revisions)]
    revision: Vec<RangeInclusive<Revision>>,
}

impl SelectionArgs {
    /// Returns the key or the prefix.
    pub(super) fn name(&self) -> Option<&Bytes> {
        self.key.as_ref().or(self.prefix.as_ref())
    }

    /// Returns the revision, if the arguments name exactly one.
    pub(super) fn sole_revision(&self) -> Option<Revision> {
        match &self.revision[..] {
            [only] if only.start() == only.end() => Some(*only.start()),
            _ => None,
        }
    }

    /// Returns the selection without a [sole revision](Self::sole_revision). Each request has its own field for that.
    pub(super) fn scope<'a>(&self, namespace: &'a str) -> Scope<'a> {
        let mut target = match &self.glob[..] {
            [] => Scope::new(namespace, self.key.as_ref(), self.prefix.as_ref()).target,
            globs => ChangeSelection::matching(globs.iter().cloned()),
        };
        target.user.clone_from(&self.user);
        if self.sole_revision().is_none() {
            target = target.of_revisions(self.revision.iter().cloned());
        }
        Scope { namespace, target }
    }
}

/// Some changes in a namespace.
#[derive(Clone)]
pub(super) struct Scope<'a> {
    pub(super) namespace: &'a str,
    pub(super) target: ChangeSelection,
}

impl<'a> Scope<'a> {
    pub(super) fn new(namespace: &'a str, key: Option<&Bytes>, prefix: Option<&Bytes>) -> Self {
        let keys = match key {
            Some(key) => WatchTarget::Key(key.clone()),
            None => WatchTarget::Prefix(prefix.cloned().unwrap_or_default()),
        };
        let target = keys.into();
        Self { namespace, target }
    }

    /// Returns the key, if the scope names one.
    pub(super) fn key(&self) -> Option<&Bytes> {
        match &self.target.keys {
            WatchTarget::Key(key) => Some(key),
            WatchTarget::Prefix(_) => None,
        }
    }

    /// Warns that the key is a folder, after a command has found no change of it.
    pub(super) async fn note_folder(&self, client: &Client, output: &Output) {
        // A quiet script may well miss `job1` beside `job10`, but `jobs/` is a mistake.
        if let Some(key) = self.key()
            && (folder::is_named_like(key) || !output.is_quiet())
            && let Some(hint) = folder::hint(self.namespace, key, Takes::PastPrefix, client).await
        {
            output.warn(hint);
        }
    }

    /// Returns the revisions as the value of `--revision`.
    pub(super) fn revisions(&self) -> String {
        let ranges = self
            .target
            .revisions
            .iter()
            .map(|range| match range.clone().into_inner() {
                (first, last) if first == last => first.to_string(),
                (first, last) => format!("{first}-{last}"),
            });
        Vec::from_iter(ranges).join(",")
    }

    /// Returns a subcommand for these changes, to be pasted into a shell.
    pub(super) fn command(&self, program: &str, name: &str, options: &str) -> String {
        let target = &self.target;
        let mut rest = String::from_iter(target.globs.iter().map(|glob| option("glob", glob)));
        rest.extend(
            target
                .user
                .iter()
                .map(|user| option("user", user.as_bytes())),
        );
        if !target.revisions.is_empty() {
            rest += &format!(" --revision {}", self.revisions());
        }
        if !options.is_empty() {
            rest += &format!(" {options}");
        }

        let start = format!("{program} {name} {}", word(self.namespace));
        match &target.keys {
            WatchTarget::Key(key) if key.starts_with(b"-") => {
                format!("{start}{rest} -- {}", word(key))
            }
            WatchTarget::Key(key) => format!("{start} {}{rest}", word(key)),
            WatchTarget::Prefix(prefix) if prefix.is_empty() || !target.globs.is_empty() => {
                start + &rest
            }
            WatchTarget::Prefix(prefix) => format!("{start}{}{rest}", option("prefix", prefix)),
        }
    }
}
