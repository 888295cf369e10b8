//! The programs accept every command that their messages and their help name.
//!
//! A command is in backticks or in a `Hint`, or follows a colon or a pipe. Its placeholders get values, and the real program parses it.
//! A bare name, such as `raftctl export`, may lack its arguments. Other tests run the examples of the help, and the
//! commands that are built from data.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use crate::harness::cluster::{finish, program};

/// The sources, and the pages that have the whole help.
const PLACES: [&str; 8] = [
    "common/src",
    "raftctl/src",
    "raftnoded/src",
    "raftnoded/base/src",
    "raftnoded/raft/src",
    "raftnoded/state/src",
    "docs/reference/commands.md",
    "docs/reference/settings.md",
];

/// Placeholders and their values. Other words in capitals are valid as they are.
const VALUES: [(&str, &str); 15] = [
    ("HOST:PORT", "127.0.0.1:1"),
    ("{address}", "127.0.0.1:1"),
    ("{first}", "127.0.0.1:1"),
    ("{history}", "history NS"),
    ("{target}", "--local"),
    ("{local}", "--local"),
    ("--{setting} {unit}", "--max-keys 1"),
    ("settings set --{name}", "settings set --max-value-bytes"),
    ("settings set {option}", "settings set --max-value-bytes"),
    ("settings set {setting}", "settings set --max-value-bytes"),
    ("ORIGIN", "https://app.example"),
    ("SIZE", "1MiB"),
    ("TTL", "30s"),
    ("COMMAND", "put"),
    (" ID", " 5f3a9c1e7b20d846"),
];

/// Sample values for the other placeholders of a format string: one argument, two, none, a grant or an option.
const FILLINGS: [&str; 5] = ["1", "1 1", "", "monitor", " --max-keys 1"];

/// With these invalid variables, the programs stop after they have parsed their command line.
const STOPS: [&str; 2] = ["RAFTCTL_OUTPUT", "RAFTNODED_STOP"];

/// Returns the files at or below a path, except those of tests.
fn files(path: &Path) -> Vec<PathBuf> {
    if path.file_stem().is_some_and(|name| name == "tests") {
        return Vec::new();
    }
    match fs::read_dir(path) {
        Ok(entries) => Vec::from_iter(entries.flat_map(|it| files(&it.expect("entry").path()))),
        Err(_) => vec![path.to_owned()],
    }
}

/// Returns the string literals of a Rust file, up to its tests.
fn literals(source: &str) -> Vec<String> {
    let tests = source.find("#[cfg(test)]\nmod tests {");
    let source = &source[..tests.unwrap_or(source.len())];
    let mut rest = source;
    let mut found = Vec::new();
    while let Some(first) = rest.chars().next() {
        let after = |start: &str, end: &str| rest.strip_prefix(start)?.split_once(end);
        if let Some((_, next)) = after("//", "\n")
            .or(after("'\"", "'"))
            .or(after("'\\\"", "'"))
        {
            rest = next;
        } else if let Some((text, next)) = after("r#\"", "\"#") {
            found.push(text.to_owned());
            rest = next;
        } else if let Some(inside) = rest.strip_prefix('"') {
            let (text, next) = unescape(inside);
            found.push(
                match is_command_of_hint(&source[..source.len() - rest.len()]) {
                    true => format!("`raftctl {text}`"),
                    false => text,
                },
            );
            rest = next;
        } else {
            rest = &rest[first.len_utf8()..];
        }
    }
    found
}

/// Returns whether the literal after this source is the argument of `output::command`.
fn is_command_of_hint(before: &str) -> bool {
    let before = before.trim_end();
    let call = before.strip_suffix("format!(").unwrap_or(before).trim_end();
    let start = call.strip_suffix("command(");
    start.is_some_and(|start| start.ends_with([' ', '[', '(']))
}

/// Returns the text up to the closing quote, and the source after it.
fn unescape(source: &str) -> (String, &str) {
    let (mut text, mut chars) = (String::new(), source.chars());
    while let Some(next) = chars.next().filter(|it| *it != '"') {
        match (next == '\\').then(|| chars.next()).flatten() {
            Some('\n') => chars = chars.as_str().trim_start().chars(),
            Some('n') => text.push('\n'),
            escaped => text.push(escaped.unwrap_or(next)),
        }
    }
    (text, chars.as_str())
}

/// Returns the commands in a message.
fn commands(message: &str) -> Vec<String> {
    let message = message.replace("{program} ", "raftctl ");
    let mut found = Vec::new();
    for program in ["raftctl ", "raftnoded "] {
        for (start, _) in message.match_indices(program) {
            let (before, rest) = message.split_at(start);
            let command = if before.ends_with('`') {
                rest.split(['`', '|']).next()
            } else if before.ends_with(": ") || before.ends_with("| ") {
                let sentence = rest.split(". ").next().unwrap_or_default();
                sentence.split(['`', '|', '\n']).next()
            } else {
                None
            };
            found.extend(command.map(|it| Vec::from_iter(it.split_whitespace()).join(" ")));
        }
    }
    found
}

/// Returns the lines that a command may stand for.
fn filled(command: &str) -> Vec<String> {
    let Some((before, after)) = command.split_once('{') else {
        return vec![command.to_owned()];
    };
    let (_, after) = after.split_once('}').unwrap_or_default();
    let fill = |filling| filled(&format!("{before}{filling}{after}"));
    FILLINGS.into_iter().flat_map(fill).collect()
}

/// Lets a shell and the program parse a line. Returns their complaint.
fn parse(line: &str, is_name: bool, home: &Path) -> Result<(), String> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", &format!("exec {line}")]);
    shell.env_clear().current_dir(home).stdin(Stdio::null());
    shell.env("PATH", program("raftctl").with_file_name(""));
    shell.envs(STOPS.map(|name| (name, "stop")));
    // An option for the format overrides the first variable.
    shell.envs([("RAFTCTL_ENDPOINTS", "/"), ("RAFTCTL_TOKEN", "stop")]);
    let run = finish(&mut shell, None);
    let is_parsed =
        run.code == 0 || run.stderr.contains("RAFTCTL_") || run.stderr.contains(STOPS[1]);
    let lacks_arguments = ["required arguments", "requires a subcommand", "Examples:"]
        .iter()
        .any(|it| run.stderr.contains(it));
    match lacks_arguments {
        true if is_name => Ok(()),
        false if is_parsed && !run.stderr.contains("tip: ") => Ok(()),
        _ => Err(run.stderr),
    }
}

/// Returns the complaint about a command if no values make it valid.
fn check(command: &str, home: &Path) -> Result<(), String> {
    let replace = |line: String, (from, to): (&str, &str)| line.replace(from, to);
    let is_in_name = |it: char| it.is_ascii_lowercase() || " -".contains(it);
    let is_name = command.chars().all(is_in_name) && !command.contains(" -");
    let mut complaints = Vec::new();
    for line in filled(&VALUES.into_iter().fold(command.to_owned(), replace)) {
        match parse(&line, is_name, home) {
            Ok(()) => return Ok(()),
            Err(complaint) => complaints.push(complaint),
        }
    }
    Err(complaints.swap_remove(0))
}

#[test]
fn every_command_in_a_message_or_the_help_is_valid() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("");
    let mut places = BTreeMap::new();
    for file in PLACES.iter().flat_map(|place| files(&root.join(place))) {
        let read = || fs::read_to_string(&file).expect("text");
        let messages = match file.extension().and_then(|it| it.to_str()) {
            Some("rs") => literals(&read()),
            // A usage line is no command.
            Some("md") => vec![read().replace("Usage: ", "")],
            _ => Vec::new(),
        };
        let found = messages.iter().flat_map(|it| commands(it));
        places.extend(found.map(|command| (command, file.clone())));
    }
    assert!(places.len() > 150, "only {} commands", places.len());
    let home = tempfile::tempdir().expect("temporary directory");
    let failures = Vec::from_iter(places.iter().filter_map(|(command, file)| {
        let complaint = check(command, home.path()).err()?;
        Some(format!("{}: `{command}`\n{complaint}", file.display()))
    }));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn a_wrong_command_is_found() {
    let source = r#"// `raftctl a`
        f('"', "see `raftctl get \
            {name}`, or: raftnoded init\nthen raftctl ends", command("ns ls"));"#;
    let found = Vec::from_iter(literals(source).iter().flat_map(|it| commands(it)));
    assert_eq!(
        found,
        ["raftctl get {name}", "raftnoded init", "raftctl ns ls"]
    );
    let home = tempfile::tempdir().expect("temporary directory");
    for wrong in [
        "raftctl members enroll",
        "raftctl get NS",
        "raftctl ns set {name}",
        "raftctl get NS KEY --metadata",
        "raftctl put NS KEY it's",
        "raftnoded extract FILE --salvage",
    ] {
        assert!(check(wrong, home.path()).is_err(), "{wrong}");
    }
}
