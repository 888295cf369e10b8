//! The sources of `raftctl import`, one file each.
//!
//! A reader blocks, and passes keys to a [`Sink`]. It never rewrites a value: `007` stays `007`. JSON,
//! tables, folders and Redis stream. The other formats are read whole, up to [`MAX_DOCUMENT_BYTES`].
//!
//! A few bytes of input can describe many keys, so a reader never collects its items. One that builds a tree limits
//! its nodes.
//!
//! A reader neither guesses nor drops anything. It asks [`Sink::keep_as_typed`] if a text has two meanings, and
//! [`Sink::leave_behind`] if something cannot arrive. Both fail, unless the user has passed their option.

mod assignments;
mod comments;
mod detect;
mod env;
pub(crate) mod folder;
mod guess;
mod ini;
mod json;
pub(crate) mod leases;
mod lines;
mod meter;
mod names;
mod properties;
mod quotes;
pub(super) mod record;
pub(crate) mod redis;
mod repeats;
mod seen;
mod sink;
mod table;
#[cfg(test)]
pub(super) mod tests;
mod toml;
mod yaml;

use std::{
    fmt::{self, Display},
    io::{self, BufReader, Cursor, Read},
    path::PathBuf,
};

use bytes::Bytes;
use clap::ValueEnum;
use common::{Error, types::MAX_KEY_BYTES};

pub(crate) use self::sink::{Event, Sink, Target};
use self::{record::Dialect, repeats::Repeats};
use super::{OnConflict, jsonl, shape::MAX_DEPTH};
use crate::output::{
    Exit, Failure,
    error::reason,
    text::{counted, from_base64, quote},
};

/// The maximum size of a source that is read whole.
const MAX_DOCUMENT_BYTES: u64 = 64 << 20;

/// The byte order mark. `cat` leaves one at the start of each file that it joins.
const MARK: &str = "\u{feff}";

/// The format of a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    Jsonl,
    #[value(alias = "jsonc")]
    Json,
    Env,
    Dotenv,
    Docker,
    Systemd,
    Properties,
    Ini,
    IniPython,
    IniPhp,
    IniMysql,
    #[value(alias = "yml")]
    Yaml,
    Toml,
    Csv,
    Tsv,
    Etcd,
    Consul,
    Dir,
}

impl Display for Format {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        let value = self.to_possible_value().ok_or(fmt::Error)?;
        formatter.write_str(value.get_name())
    }
}

/// How to read a file or a pipe.
#[derive(Clone, Debug, Default)]
pub(crate) struct Options {
    pub(crate) path: Option<PathBuf>,
    /// Without a format, the path and the content decide.
    pub(crate) format: Option<Format>,
    /// The numbers of the chosen documents, from 1.
    pub(crate) documents: Vec<u32>,
    /// Without a rule, repeated keys are not looked for.
    pub(crate) repeats: Option<OnConflict>,
}

/// Reads a file or a pipe.
///
/// # Errors
/// If it cannot be read or is invalid.
pub(crate) fn stream(input: impl Read, options: &Options, sink: &mut Sink) -> Result<(), Failure> {
    let chosen = options.format;
    let mut input = BufReader::with_capacity(256 * 1024, common::text::decode(input));
    let head = detect::head(&mut input, options).map_err(|error| unreadable(&error))?;
    let format = match chosen {
        Some(_) => chosen,
        None => detect::format(&head, options.path.as_deref())?,
    };
    format.map_or(Ok(()), |format| allow_documents(format, options))?;
    sink.repeats = options.repeats.map(Repeats::new);
    let has_lines = detect::has_lines(&head);
    let input = Cursor::new(&head).chain(input);
    match format {
        Some(Format::Jsonl) => jsonl::read(input, chosen.map(|_| Dialect::Plain), sink),
        Some(Format::Etcd) if has_lines => jsonl::read(input, Some(Dialect::Etcd), sink),
        Some(Format::Consul) if has_lines => jsonl::read(input, Some(Dialect::Consul), sink),
        Some(Format::Json) => json::read(input, chosen.map(|_| Dialect::Plain), sink),
        Some(Format::Etcd) => json::read(input, Some(Dialect::Etcd), sink),
        Some(Format::Consul) => json::read(input, Some(Dialect::Consul), sink),
        Some(Format::Csv | Format::Tsv) => table::read(&head, input, sink),
        Some(Format::Dir) => Err(Failure::usage("not a folder", "omit --format dir")),
        _ => {
            let bytes = whole(input)?;
            for (line, text) in (1..).zip(bytes.split(|byte| *byte == b'\n')) {
                check_mark(text, line, sink)?;
            }
            (sink.send)(Event::Document(bytes.clone()));

            let format = format.map_or_else(|| guess::format(utf8(&bytes)?), Ok)?;
            allow_documents(format, options)?;
            document(&bytes, format, &options.documents, sink)
        }
    }
}

/// Reads an input that is in memory.
fn document(bytes: &[u8], format: Format, chosen: &[u32], sink: &mut Sink) -> Result<(), Failure> {
    if !matches!(
        format,
        Format::Yaml | Format::Toml | Format::Csv | Format::Json
    ) {
        check_wrapping(bytes, sink)?;
    }

    match format {
        Format::Env | Format::Dotenv => env::read(utf8(bytes)?, format, sink),
        Format::Docker => env::docker::read(utf8(bytes)?, sink),
        Format::Systemd => env::systemd::read(utf8(bytes)?, sink),
        Format::Properties => properties::read(bytes, chosen, sink),
        Format::Ini => ini::read(utf8(bytes)?, ini::Dialect::Common, sink),
        Format::IniPython => ini::read(utf8(bytes)?, ini::Dialect::Python, sink),
        Format::IniPhp => ini::read(utf8(bytes)?, ini::Dialect::Php, sink),
        Format::IniMysql => ini::read(utf8(bytes)?, ini::Dialect::Mysql, sink),
        Format::Yaml => yaml::read(utf8(bytes)?, chosen, sink),
        Format::Toml => toml::read(utf8(bytes)?, sink),
        Format::Csv | Format::Tsv => table::read(bytes, bytes, sink),
        Format::Json | Format::Jsonl | Format::Etcd | Format::Consul | Format::Dir => {
            json::read(bytes, None, sink)
        }
    }
}

/// Refuses a line that starts with a byte order mark, which would become an invisible part of a key.
pub(super) fn check_mark(text: &[u8], line: u64, sink: &Sink) -> Result<(), Failure> {
    if !text.starts_with(MARK.as_bytes()) {
        return Ok(());
    }
    let doubt = "a byte order mark starts the line, as in joined files";
    sink.keep_as_typed(line, doubt, "remove it, or import each file separately")
}

/// Refuses base64 that continues in the next line, as `base64` and `openssl` wrap it. That line would become a key.
fn check_wrapping(text: &[u8], sink: &Sink) -> Result<(), Failure> {
    let text = String::from_utf8_lossy(text);
    for ((_, before), (line, rest)) in lines::numbered(&text).zip(lines::numbered(&text).skip(1)) {
        let assignment = before.split_once('=').filter(|_| !before.starts_with('#'));
        let start = assignment.map_or("", |(_, value)| value.trim());

        // `KEY=` is base64, too. So it counts only after a value that fills a line, and is no hexadecimal secret.
        let is_full = start.len() >= 48 && !start.bytes().all(|byte| byte.is_ascii_hexdigit());
        let may_continue = is_full && !rest.is_empty() || !start.is_empty() && rest.ends_with("==");
        if may_continue && from_base64(&[start, rest].concat()).is_some() {
            let doubt = "this line seems to continue the base64 before it";
            sink.keep_as_typed(line, doubt, "join the lines")?;
        }
    }
    Ok(())
}

fn whole(input: impl Read) -> Result<Bytes, Failure> {
    let mut bytes = Vec::new();
    let read = input.take(MAX_DOCUMENT_BYTES + 1).read_to_end(&mut bytes);
    if read.map_err(|error| unreadable(&error))? as u64 > MAX_DOCUMENT_BYTES {
        let message = format!("it is larger than {} MiB", MAX_DOCUMENT_BYTES >> 20);
        return Err(unreadable(&io::Error::other(message)).with_hint(SPLIT));
    }
    Ok(bytes.into())
}

/// The hint for a document that exceeds a limit.
const SPLIT: &str = "split the file, or convert it to JSON lines, which may have any size";

fn utf8(bytes: &[u8]) -> Result<&str, Failure> {
    str::from_utf8(bytes).map_err(|error| {
        let valid = String::from_utf8_lossy(&bytes[..error.valid_up_to()]);
        invalid(lines::ends(&valid) + 1, "not UTF-8").with_hint("save the file in that encoding")
    })
}

fn allow_documents(format: Format, options: &Options) -> Result<(), Failure> {
    if options.documents.is_empty() || matches!(format, Format::Yaml | Format::Properties) {
        return Ok(());
    }
    let message = format!("the format {format} has no documents");
    Err(Failure::usage(message, "omit --document"))
}

/// The hint for a key that several documents of a file have.
const CHOOSE: &str =
    "choose one with --document 1, or let one override another with --document 1,2";

/// Checks that a file with `count` documents has the chosen ones.
fn check_choice(count: usize, chosen: &[u32]) -> Result<(), Failure> {
    match chosen.iter().find(|number| **number as usize > count) {
        Some(missing) => Err(Failure::usage(
            format!("there is no document {missing}"),
            format!("the file has {}", counted(count as u64, "document")),
        )),
        None => Ok(()),
    }
}

/// Appends a nested name to the name of its parent, which the top level lacks.
///
/// # Errors
/// If no key is that long. All children would repeat the name.
fn join(parent: Option<&str>, name: &str, line: u64) -> Result<String, Failure> {
    let length = parent.map_or(0, |parent| parent.len() + 1) + name.len();
    if length > MAX_KEY_BYTES {
        let failure = Failure::from(Error::too_large("key", length, MAX_KEY_BYTES, "fixed"));
        let message = format!("line {line}: {failure}");
        return Err(failure.retold(message).with_hint("shorten the names"));
    }
    Ok(parent.map_or_else(|| name.to_owned(), |parent| [parent, name].join("/")))
}

/// Quotes a name for a message. A long one is cut.
pub(crate) fn excerpt(name: impl AsRef<[u8]>) -> String {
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

/// Returns the error for a name that its mapping already has.
fn twice(name: &str, line: u64, earlier: u64) -> Failure {
    let message = format!("the name {} is also in line {earlier}", excerpt(name));
    invalid(line, message).with_hint("remove or rename one of them")
}

fn too_deep(line: u64) -> Failure {
    invalid(line, format!("there are more than {MAX_DEPTH} levels"))
}

fn unreadable(error: &io::Error) -> Failure {
    let message = format!("cannot read: {}", reason(error));
    Failure::new(Exit::ERROR, "invalid_input", message)
}
