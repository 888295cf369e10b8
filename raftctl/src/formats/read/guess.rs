//! Finds the format of a text whose name does not tell it.
//!
//! The look of the text selects candidates, and each of them reads it. If two give different keys or values, the
//! user must choose.

use std::hash::{BuildHasher, RandomState};

use super::{Event, Format, Sink, document, invalid, lines, table};
use crate::output::{Exit, Failure, Hint, command, hint};

/// Returns the hint for a text in no known format.
fn name_it() -> Hint {
    hint![
        "if it is json, env, properties, ini, yaml, toml or csv, name that with --format; ",
        command("put NS KEY --file FILE"),
        " stores any other file as one value"
    ]
}

/// Returns the format of a whole text.
///
/// # Errors
/// If no format fits, or two disagree.
pub(super) fn format(text: &str) -> Result<Format, Failure> {
    let candidates = candidates(text);
    if candidates.contains(&Format::Env) || candidates.contains(&Format::Ini) {
        check_slashes(text)?;
    }
    if let [only] = candidates[..] {
        return Ok(only);
    }
    let seed = RandomState::new();
    let (mut found, mut errors) = (None::<(Format, Reading)>, Vec::new());
    for format in candidates {
        // These accept nearly any text, so they can only contradict another format.
        if matches!(format, Format::Properties | Format::IniPhp) && found.is_none() {
            break;
        }
        match (reading(text, format, &seed), &found) {
            (Err(failure), _) => errors.push((format, failure)),
            (Ok(reading), None) => found = Some((format, reading)),
            (Ok(reading), Some((first, expected))) => {
                if let Some(line) = difference(expected, &reading) {
                    let message = format!("the formats {first} and {format} read this differently");
                    let hint = format!("choose --format {first} or --format {format}");
                    return Err(invalid(line, message).with_hint(hint));
                }
            }
        }
    }
    found
        .map(|(format, _)| format)
        .ok_or_else(|| unknown(text, &errors))
}

/// Refuses a value without quotes in which `//` may start a comment, as in HOCON.
fn check_slashes(text: &str) -> Result<(), Failure> {
    let has_comment = |line: &str| {
        let start = line.split_once(" // ").map_or("", |(start, _)| start);
        start.contains('=') && !start.contains(['"', '\'', '#', ';'])
    };
    match lines::numbered(text).find(|(_, line)| has_comment(line)) {
        Some((line, _)) => Err(invalid(
            line,
            "the format is unknown, and `//` may start a comment",
        )
        .with_hint(name_it())),
        None => Ok(()),
    }
}

/// Returns the error for a text that these formats reject.
pub(super) fn unknown(text: &str, errors: &[(Format, Failure)]) -> Failure {
    let causes = errors
        .iter()
        .map(|(format, failure)| format!("; as {format}, {failure}"));
    let message = match first_line(text).filter(|_| errors.is_empty()) {
        Some((line, _)) => format!("line {line}: the format is unknown"),
        None => format!("the format is unknown{}", String::from_iter(causes)),
    };
    // A reader may know the formats that would fit.
    let mut hints = errors
        .iter()
        .rev()
        .filter_map(|(_, failure)| failure.hint());
    let hint = hints
        .find(|hint| hint.suggests("--format"))
        .unwrap_or_else(name_it);
    Failure::new(Exit::ERROR, "invalid_input", message).with_hint(hint)
}

/// The line and the hash of each key with its value.
type Reading = Vec<(u32, u64)>;

fn reading(text: &str, format: Format, seed: &RandomState) -> Result<Reading, Failure> {
    let mut reading = Reading::new();
    let mut send = |event| {
        if let Event::Batch(batch) = event {
            let items = batch.iter();
            reading.extend(items.map(|it| (it.line as u32, seed.hash_one((&it.key, &it.value)))));
        }
        true
    };
    Sink::run(1000, &mut send, |sink| {
        // The real reading refuses doubtful text and losses. Here that would only hide a format that fits.
        (sink.target.is_literal, sink.target.skips_unfit) = (true, true);
        document(text.as_bytes(), format, &[], sink)
    })?;
    Ok(reading)
}

/// Returns the first line in which two readings differ.
fn difference(one: &Reading, other: &Reading) -> Option<u64> {
    let equal = one
        .iter()
        .zip(other)
        .take_while(|(a, b)| a.1 == b.1)
        .count();
    let next = one.get(equal).into_iter().chain(other.get(equal));
    next.map(|(line, _)| u64::from(*line)).min()
}

/// Returns the first line that is neither blank nor a comment.
fn first_line(text: &str) -> Option<(u64, &str)> {
    let mut all = lines::numbered(text).map(|(number, line)| (number, line.trim()));
    all.find(|(_, line)| !line.is_empty() && !line.starts_with(['#', ';', '!']))
}

/// Returns the formats in which people write such a text.
pub(super) fn candidates(text: &str) -> Vec<Format> {
    let first = match first_line(text) {
        None => return vec![Format::Env],
        Some((_, xml)) if xml.starts_with('<') && xml.ends_with('>') => return Vec::new(),
        Some((_, first)) => first,
    };

    // The start of a text is enough to recognize JSON. A `[` alone is not, because it may also start a section.
    let array = text.trim_start().strip_prefix('[');
    let has_records = array.is_some_and(|it| it.trim_start().starts_with(['{', ']', '/']));
    if has_records || ["{", "//", "/*"].iter().any(|it| first.starts_with(it)) {
        return vec![Format::Json];
    }

    // `assigned` is the name before `=` in the first line. The filter excludes lines of YAML and CSV, such as `sep=;`.
    let assigned = first.split_once('=').map(|(name, _)| name);
    let assigned = assigned.filter(|name| !name.contains([':', ',', ';']) && *name != "sep");
    let signs = Signs::of(text);

    // Pair each format with whether it fits. An assignment or a section in the first line selects the first group.
    let choices = if assigned.is_some() || first.starts_with('[') {
        let starts_as_toml = assigned.is_none_or(|name| name.ends_with(' ') && is_toml(first));
        let has_syntax = signs.spaces || signs.quotes || signs.brackets;
        let is_nested = starts_as_toml || signs.section;
        let is_java = (signs.lower_case || signs.escapes) && !signs.quotes && !signs.export;
        vec![
            (Format::Env, !starts_as_toml),
            (Format::Toml, is_nested || signs.lower_case && has_syntax),
            (
                Format::Ini,
                (is_nested || signs.semicolon) && signs.assignment && !signs.brackets,
            ),
            // Quotes alone mean the same to TOML and to most programs that read INI, so only escapes in them make this
            // dialect a candidate.
            (
                Format::IniPhp,
                signs.section && signs.quoted_escapes && !signs.brackets,
            ),
            (
                Format::Properties,
                is_java && !signs.section && !signs.brackets,
            ),
        ]
    } else {
        let is_yaml = ["---", "%YAML"].iter().any(|it| first.starts_with(it))
            || first.ends_with(':')
            || first.contains(": ");
        let is_flat = !text.lines().any(|line| line.starts_with([' ', '-']));
        let header = table::header_line(text.as_bytes());

        // A line that looks like a CSV header may be part of a YAML value or comment, so it does not rule out YAML.
        let fits_yaml =
            |line: &[u8]| matches!(line, [b' ' | b'-' | b'#', ..]) || line.contains(&b':');
        vec![
            (Format::Yaml, is_yaml && header.is_none_or(fits_yaml)),
            (Format::Csv, header.is_some()),
            (
                Format::Properties,
                is_yaml && is_flat && signs.escapes && !signs.quotes,
            ),
        ]
    };

    let fitting = choices.into_iter().filter(|(_, fits)| *fits);
    fitting.map(|(format, _)| format).collect()
}

/// Whether an assignment is TOML, or the start of it.
fn is_toml(line: &str) -> bool {
    line.ends_with(['[', '{', '"', '\'', ',']) || super::toml::is_valid(line)
}

/// The features of a text that point to a format.
#[derive(Default)]
struct Signs {
    section: bool,
    /// A comment that starts with `;`.
    semicolon: bool,
    assignment: bool,
    export: bool,
    /// A name that is unusual for a variable.
    lower_case: bool,
    /// A space before `=`.
    spaces: bool,
    /// A value that starts with a quote.
    quotes: bool,
    /// A value that starts with `[` or `{`.
    brackets: bool,
    /// The escapes that Java writes.
    escapes: bool,
    /// A value in double quotes with an escape for a control character, which may also be a part of a path.
    quoted_escapes: bool,
}

impl Signs {
    fn of(text: &str) -> Self {
        let mut signs = Self::default();
        for (_, line) in lines::numbered(text) {
            let line = line.trim();
            signs.section |= line.starts_with('[');
            signs.semicolon |= line.starts_with(';');
            if !line.starts_with(['#', ';', '['])
                && let Some((name, value)) = line.split_once(['=', ':'])
            {
                let value = value.trim_start();
                signs.assignment = true;
                signs.export |= name.starts_with("export ");
                signs.lower_case |= name.contains(|it: char| it.is_lowercase() || it == '.');
                signs.spaces |= name.ends_with(' ');
                signs.quotes |= value.starts_with(['"', '\'']);
                signs.quoted_escapes |= value.starts_with('"')
                    && [r"\b", r"\f", r"\n", r"\r", r"\t"]
                        .iter()
                        .any(|it| value.contains(it));
                signs.brackets |= value.starts_with(['[', '{']);
                signs.escapes |= [r"\:", r"\=", r"\u0"].iter().any(|it| value.contains(it));
            }
        }
        signs
    }
}
