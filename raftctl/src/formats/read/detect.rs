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

use super::{Format, Options, comments::WithoutComments, guess, invalid};
use crate::output::{Failure, command, hint};

/// The number of bytes that decide.
pub(super) const HEAD_BYTES: usize = 64 * 1024;

/// Reads the start of the input. It stops after a first line with a key, because a pipe may be slow. In a file that is
/// named as JSON, the second line counts, too.
pub(super) fn head(input: impl BufRead, options: &Options) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    if options.format != Some(Format::Jsonl) {
        let mut input = input.take(HEAD_BYTES as u64);
        input.read_until(b'\n', &mut head)?;
        if !has_lines(&head) || options.path.as_deref().and_then(by_name) == Some(Format::Json) {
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
    let has_more =
        is_complete && rest.is_some_and(|rest| rest.trim_ascii_start().starts_with(b"{"));
    has(&["raftnode_export"])
        || has_key && has_value
        || is_cut && (has_key || has_value)
        || has_more
}

/// Returns the format for the start of the input and its path, or nothing if only the whole text can tell.
///
/// # Errors
/// If no format fits.
pub(super) fn format(head: &[u8], path: Option<&Path>) -> Result<Option<Format>, Failure> {
    let text = String::from_utf8_lossy(head).replace(super::MARK, "");
    let named = path.and_then(|path| by_name(path).or_else(|| ini_by_name(path, &text)));

    if has_lines(head) {
        // One line with `key` and `value` is also a valid object of two names.
        let is_export = text.contains("raftnode_export") || text.contains("mod_revision");
        if named == Some(Format::Json) && !is_export && !text.trim().contains('\n') {
            return Err(invalid(1, "this is a record, but also a document")
                .with_hint("--format jsonl reads one key, and --format json one for each field"));
        }
        Ok(Some(Format::Jsonl))
    } else if head.contains(&0) {
        Err(invalid(1, "the input is not text").with_hint(hint![
            "unpack it, or save it as UTF-8; ",
            command("put NS KEY --file FILE"),
            " stores any bytes"
        ]))
    } else if is_etcd(&text)? {
        Ok(Some(Format::Etcd))
    } else if named == Some(Format::Jsonl) && text.trim_start().starts_with('[') {
        Ok(Some(Format::Json))
    } else if named.is_some() {
        Ok(named)
    } else {
        match guess::candidates(&text)[..] {
            [] => Err(guess::unknown(&text, &[])),
            [streaming @ (Format::Json | Format::Csv)] => Ok(Some(streaming)),
            _ => Ok(None),
        }
    }
}

/// Whether the text starts a reply of etcd. Its members may have any order.
///
/// # Errors
/// If it may also be a document.
fn is_etcd(text: &str) -> Result<bool, Failure> {
    let mut json = Vec::new();
    // The text may end within a comment.
    let _ = WithoutComments::new(text.as_bytes()).read_to_end(&mut json);
    let (names, _) = names(&json);
    let has = |member: &str, field| names.iter().any(|it| it == member) && text.contains(field);
    if !names
        .iter()
        .all(|it| ["header", "kvs", "count", "more"].contains(&it.as_str()))
    {
        return Ok(false);
    }
    let is_certain = has("header", "\"cluster_id\"") || has("kvs", "\"mod_revision\"");
    if !is_certain && has("kvs", "\"key\"") {
        return Err(invalid(1, "`kvs` may have the keys of etcd")
            .with_hint("--format etcd decodes them, and --format json reads a nested list"));
    }
    Ok(is_certain)
}

fn by_name(path: &Path) -> Option<Format> {
    let name = path.file_name()?.to_str()?.to_lowercase();
    let extension = match &*name {
        "setup.cfg" | "tox.ini" | "pytest.ini" => return Some(Format::IniPython),
        "php.ini" => return Some(Format::IniPhp),
        "my.cnf" | ".my.cnf" | "my.ini" => return Some(Format::IniMysql),
        name => name.rsplit_once('.')?.1,
    };
    let format = Format::from_str(extension, true).ok();
    // `.env.docker` names a place, and may have any rules.
    let format = format.filter(|it| !matches!(it, Format::Dir | Format::Docker | Format::Systemd));
    format.or(name.starts_with(".env.").then_some(Format::Env))
}

/// Recognizes the extensions under which a text with sections is INI, even if it is valid TOML.
fn ini_by_name(path: &Path, text: &str) -> Option<Format> {
    const EXTENSIONS: &str = "cfg cnf desktop editorconfig gitconfig mount service socket timer";
    let extension = path.file_name()?.to_str()?.rsplit_once('.')?.1;
    let is_known = EXTENSIONS
        .split(' ')
        .any(|it| it.eq_ignore_ascii_case(extension));
    (is_known && text.lines().any(|line| line.starts_with('['))).then_some(Format::Ini)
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
