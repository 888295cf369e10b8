//! Detects the format of a file or a pipe.
//!
//! JSON lines are recognized under any file name, because an export may have any name.

use std::{
    fmt,
    io::{self, BufRead, Read},
    path::Path,
};

use clap::ValueEnum;
use serde::{
    Deserializer,
    de::{IgnoredAny, MapAccess, Visitor},
};

use super::{Format, table};
use crate::output::{Exit, Failure};

/// The number of bytes that decide.
const HEAD_BYTES: u64 = 64 * 1024;

/// Reads the start of the input. It stops after a first line with a key, because a pipe may be slow.
pub(super) fn head(input: impl BufRead, chosen: Option<Format>) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    if chosen != Some(Format::Jsonl) {
        let mut input = input.take(HEAD_BYTES);
        input.read_until(b'\n', &mut head)?;
        if !has_lines(&head) {
            input.read_to_end(&mut head)?;
        }
    }
    Ok(head)
}

/// Whether the input has one JSON object in each line.
pub(super) fn has_lines(head: &[u8]) -> bool {
    let mut lines = head.trim_ascii_start().splitn(2, |byte| *byte == b'\n');
    let (first, rest) = (lines.next().unwrap_or_default(), lines.next());
    let (names, is_complete) = names(first);
    let has = |wanted: &[&str]| names.iter().any(|name| wanted.contains(&name.as_str()));
    let has_key = has(&["key", "key_b64"]);
    let has_value = has(&["value", "value_b64", "bloom_b64", "mod_revision"]);
    let is_cut = !is_complete && rest.is_none();
    let has_more = is_complete && rest.is_some_and(|rest| !rest.trim_ascii().is_empty());
    has(&["raftnode_export"])
        || has_key && has_value
        || is_cut && (has_key || has_value)
        || has_more
}

/// Returns the format for the start of the input and its path.
///
/// # Errors
/// If no format fits.
pub(super) fn format(head: &[u8], path: Option<&Path>) -> Result<Format, Failure> {
    let text = String::from_utf8_lossy(head);
    let is_header = |name: &String| name == "header";
    let unknown = |message| Failure::new(Exit::ERROR, "invalid_input", message);
    if has_lines(head) {
        Ok(Format::Jsonl)
    } else if head.contains(&0) {
        Err(unknown("line 1: the input is not text")
            .with_hint("unpack it, or save it as UTF-8; `raftctl put --file` stores any bytes"))
    } else if names(head).0.first().is_some_and(is_header) && text.contains("\"cluster_id\"") {
        Ok(Format::Etcd)
    } else {
        let format = path.and_then(by_name).or_else(|| by_content(&text));
        format.ok_or_else(|| {
            unknown("the format is unknown")
                .with_hint("name it with --format: json, jsonl, env, yaml, toml, csv or tsv")
        })
    }
}

fn by_name(path: &Path) -> Option<Format> {
    let name = path.file_name()?.to_str()?.to_lowercase();
    let extension = name.rsplit_once('.')?.1;
    let format = Format::from_str(extension, true).ok();
    let format =
        format.filter(|format| !matches!(format, Format::Dir | Format::Docker | Format::Systemd));
    format.or(name.starts_with(".env.").then_some(Format::Env))
}

fn by_content(text: &str) -> Option<Format> {
    let mut lines = text.lines().map(str::trim);
    let Some(first) = lines.find(|line| !line.is_empty() && !line.starts_with('#')) else {
        return Some(Format::Env);
    };
    let array = text.trim_start().strip_prefix('[');
    let assigned = first.split_once('=').map(|(name, _)| name);
    let assigned = assigned.filter(|name| !name.contains([':', ',', ';']) && *name != "sep");
    if first.starts_with('{') || array.is_some_and(|it| it.trim_start().starts_with(['{', ']'])) {
        Some(Format::Json)
    } else if first.starts_with('[') {
        Some(Format::Toml)
    } else if let Some(name) = assigned {
        let is_toml = name.ends_with(' ')
            && (first.parse::<toml::Table>().is_ok() || first.ends_with(['[', '{', '"']));
        Some(if is_toml { Format::Toml } else { Format::Env })
    } else if table::has_header(text.as_bytes()) {
        Some(Format::Csv)
    } else {
        let is_yaml = first.starts_with("---") || first.ends_with(':') || first.contains(": ");
        is_yaml.then_some(Format::Yaml)
    }
}

/// Returns the names in a JSON object in lower case, up to the first error, and whether there is no error.
fn names(text: &[u8]) -> (Vec<String>, bool) {
    struct Names<'a>(&'a mut Vec<String>);

    impl<'de> Visitor<'de> for Names<'_> {
        type Value = ();

        fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
            formatter.write_str("an object")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
            while let Some(name) = map.next_key::<String>()? {
                self.0.push(name.to_lowercase());
                map.next_value::<IgnoredAny>()?;
            }
            Ok(())
        }
    }

    let mut names = Vec::new();
    let read = serde_json::Deserializer::from_slice(text).deserialize_map(Names(&mut names));
    (names, read.is_ok())
}
