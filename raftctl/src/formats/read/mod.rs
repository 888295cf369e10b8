//! The sources of `raftctl import`, one file each.
//!
//! A reader blocks, and passes keys to a [`Sink`]. It never interprets a value: `007` and `no` stay text. JSON,
//! tables, folders and Redis stream. The other formats are read whole, up to [`MAX_DOCUMENT_BYTES`].

mod assignments;
mod detect;
mod env;
pub(crate) mod folder;
mod json;
mod lines;
mod meter;
mod quotes;
pub(super) mod record;
pub(crate) mod redis;
mod seen;
mod table;
#[cfg(test)]
pub(super) mod tests;
mod toml;
mod yaml;

use std::{
    collections::HashSet,
    fmt::Display,
    io::{self, BufRead, BufReader, Cursor, Read},
    path::Path,
};

use clap::ValueEnum;

use self::record::Dialect;
use super::{Batches, Item, jsonl};
use crate::output::{Exit, Failure, error::reason, text::quote};

/// The maximum size of a source that is read whole.
const MAX_DOCUMENT_BYTES: u64 = 64 << 20;

/// The maximum number of levels in a document.
const MAX_DEPTH: usize = 64;

/// The maximum number of remarks about a source.
const MAX_REMARKS: usize = 100;

/// The format of a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    Jsonl,
    Json,
    #[value(alias = "dotenv")]
    Env,
    Docker,
    Systemd,
    #[value(alias = "yml")]
    Yaml,
    Toml,
    Csv,
    Tsv,
    Etcd,
    Consul,
    Dir,
}

/// A result of a reader.
#[derive(Debug)]
pub(crate) enum Event {
    /// Keys that fit into a transaction. No key comes twice.
    Batch(Vec<Item>),
    /// An assumption that the user may want to correct.
    Note(String),
    /// A part of the source that is not imported.
    Warning(String),
}

/// Receives the keys of a reader, and passes them on in batches.
pub(crate) struct Sink<'a> {
    batches: Batches,
    remarks: HashSet<String>,
    /// Returns false if the import has ended.
    send: &'a mut dyn FnMut(Event) -> bool,
}

impl<'a> Sink<'a> {
    /// Runs a reader. A batch has at most `limit` keys.
    ///
    /// # Errors
    /// If the reader fails. The unfinished batch is dropped, so a small source with an error writes nothing.
    pub(crate) fn run(
        limit: usize,
        send: &'a mut dyn FnMut(Event) -> bool,
        read: impl FnOnce(&mut Self) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut sink = Self {
            batches: Batches::new(limit),
            remarks: HashSet::new(),
            send,
        };
        read(&mut sink)?;
        sink.flush()
    }

    pub(super) fn item(&mut self, item: Item) -> Result<(), Failure> {
        let full = self.batches.push(item);
        full.map_or(Ok(()), |batch| self.batch(batch))
    }

    /// Passes on the unfinished batch.
    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        let batch = self.batches.take();
        self.batch(batch)
    }

    fn batch(&mut self, batch: Vec<Item>) -> Result<(), Failure> {
        match batch.is_empty() || (self.send)(Event::Batch(batch)) {
            true => Ok(()),
            false => Err(Failure::Silent(Exit::ERROR)),
        }
    }

    fn warn(&mut self, text: String) {
        self.remark(Event::Warning, text);
    }

    /// Passes on each text once.
    fn remark(&mut self, kind: fn(String) -> Event, text: String) {
        if self.remarks.len() > MAX_REMARKS || !self.remarks.insert(text.clone()) {
            return;
        }
        (self.send)(match self.remarks.len() > MAX_REMARKS {
            true => Event::Warning("further warnings are not shown".to_owned()),
            false => kind(text),
        });
    }
}

/// Reads a file or a pipe. Without a format, its start and its name decide.
///
/// # Errors
/// If it cannot be read or is invalid.
pub(crate) fn stream(
    input: impl Read,
    path: Option<&Path>,
    chosen: Option<Format>,
    sink: &mut Sink,
) -> Result<(), Failure> {
    let mut input = BufReader::with_capacity(256 * 1024, common::text::decode(input));
    let head = detect::head(&mut input, chosen).map_err(|error| unreadable(&error))?;
    let format = chosen.map_or_else(|| detect::format(&head, path), Ok)?;
    let has_lines = detect::has_lines(&head);
    let input = Cursor::new(&head).chain(input);
    match format {
        Format::Jsonl => jsonl::read(input, chosen.map(|_| Dialect::Plain), sink),
        Format::Etcd if has_lines => jsonl::read(input, Some(Dialect::Etcd), sink),
        Format::Consul if has_lines => jsonl::read(input, Some(Dialect::Consul), sink),
        Format::Json => json::read(input, chosen.map(|_| Dialect::Plain), sink),
        Format::Etcd => json::read(input, Some(Dialect::Etcd), sink),
        Format::Consul => json::read(input, Some(Dialect::Consul), sink),
        Format::Env => env::read(&document(input)?, sink),
        Format::Docker => env::docker::read(&document(input)?, sink),
        Format::Systemd => env::systemd::read(&document(input)?, sink),
        Format::Yaml => yaml::read(&document(input)?, sink),
        Format::Toml => toml::read(&document(input)?, sink),
        Format::Csv | Format::Tsv => table::read(&head, input, sink),
        Format::Dir => Err(Failure::usage("not a folder", "omit --format dir")),
    }
}

fn document(input: impl BufRead) -> Result<String, Failure> {
    common::text::read(input, MAX_DOCUMENT_BYTES).map_err(|error| unreadable(&error))
}

/// Appends a nested name to the name of its parent, which the top level lacks.
fn join(parent: Option<&str>, name: &str) -> String {
    parent.map_or_else(|| name.to_owned(), |parent| format!("{parent}/{name}"))
}

/// Quotes a name for a message. A long one is cut.
fn excerpt(name: impl AsRef<[u8]>) -> String {
    const MAX_BYTES: usize = 200;
    match name.as_ref() {
        name if name.len() > MAX_BYTES => format!("{}...", quote(&name[..MAX_BYTES])),
        name => quote(name),
    }
}

/// Returns the error for a line. The message must not repeat a value, which may be a secret.
pub(super) fn invalid(line: u64, message: impl Display) -> Failure {
    let message = format!("line {line}: {message}");
    Failure::new(Exit::ERROR, "invalid_input", message).with_hint("correct the input")
}

fn too_deep(line: u64) -> Failure {
    invalid(line, format!("there are more than {MAX_DEPTH} levels"))
}

fn unreadable(error: &io::Error) -> Failure {
    let message = format!("cannot read: {}", reason(error));
    Failure::new(Exit::ERROR, "invalid_input", message)
}
