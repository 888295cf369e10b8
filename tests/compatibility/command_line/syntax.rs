//! Reads the syntax of the programs from their help and their usage errors.
//!
//! | Fact | Meaning |
//! | --- | --- |
//! | `del`, `rm=del` | a subcommand, and an alias |
//! | `1`, `1?`, `1...`, `1=bash` | the first positional exists, is optional, repeats, accepts `bash` |
//! | `--yes`, `-y=--yes` | a flag without a value, and its short form |
//! | `--color=`, `--color=auto` | a flag with a value, and a possible value |
//! | `$NAME=--name` | the environment variable of a flag |
//!
//! The heading `PROGRAM *` has the flags that all commands of a program share.

use std::{fs, path::Path, process::Command};

use super::facts::Section;
use crate::harness::cluster::{Run, finish};

/// Lines of the help with this indentation continue an entry.
const CONTINUATION: &str = "        ";

/// Returns a section for each command.
pub(super) fn observe(programs: &Path) -> Vec<Section> {
    let mut all = Vec::new();
    for program in ["raftctl", "raftnoded"] {
        let mut commands = command_tree(programs, program);
        let mut shared = Section::new(&format!("{program} *"));
        shared.facts.clone_from(&commands[0].facts);
        shared
            .facts
            .retain(|fact| commands.iter().all(|it| it.facts.contains(fact)));
        for command in &mut commands {
            command.remove(&shared);
        }
        all.push(shared);
        all.extend(commands);
    }
    for command in &mut all {
        add_possible_values(command, programs);
    }
    all.push(settings(programs));
    all
}

/// Removes the facts that hold: they were observed, or they name a flag that the help hides.
pub(super) fn remove_accepted(section: &mut Section, observed: &[Section], programs: &Path) {
    let Some(now) = observed.iter().find(|it| it.heading == section.heading) else {
        return;
    };
    section.remove(now);
    let is_hidden_flag = |word: &str| {
        let value = if word.ends_with('=') { "1" } else { "" };
        let flag = format!("{word}{value}");
        word.starts_with("--") && run(programs, &now.heading, &[&flag, "--help"]).code == 0
    };
    // One command cannot show that all commands accept a flag.
    if !now.heading.ends_with('*') {
        section.facts.retain(|(_, word)| !is_hidden_flag(word));
    }
}

/// Returns a command and all commands below it.
fn command_tree(programs: &Path, command: &str) -> Vec<Section> {
    let help = run(programs, command, &["-h"]);
    assert_eq!(help.code, 0, "{command}: {}", help.stderr);
    let mut help = help.text();
    if help.contains("--help-all") {
        help = run(programs, command, &["--help-all"]).text();
    }
    // Since 0.3, raftctl has separate pages for its commands and for the options that all of them take.
    for topic in ["commands", "options"] {
        if command.starts_with("raftctl") && help.contains(&format!("help {topic}")) {
            let page = run(programs, "raftctl help", &[topic]).text();
            let lines = page
                .lines()
                .filter(|line| command == "raftctl" || !line.contains("--version"));
            help.extend(lines.flat_map(|line| ["\n", line]));
        }
    }
    let mut section = Section::new(command);
    let mut below = Vec::new();
    for (name, text) in entries(&help, "commands:") {
        section.add("commands", &name);
        for alias in list(&text, "[alias: ").chain(list(&text, "[aliases: ")) {
            section.add("commands", format!("{alias}={name}"));
        }
        if name != "help" {
            below.extend(command_tree(programs, &format!("{command} {name}")));
        }
    }
    for (position, (name, text)) in (1..).zip(entries(&help, "arguments:")) {
        for (holds, mark) in [
            (true, ""),
            (name.starts_with('['), "?"),
            (name.ends_with("..."), "..."),
        ] {
            if holds {
                section.add("positionals", format!("{position}{mark}"));
            }
        }
        for value in list(&text, "[possible values: ") {
            section.add("positionals", format!("{position}={value}"));
        }
    }
    for (usage, text) in entries(&help, "options:") {
        add_flag(&mut section, &usage, &text);
    }
    below.insert(0, section);
    below
}

/// Adds a flag with a usage such as `-o, --output <FORMAT>` or `--wait [<BOOL>]`.
fn add_flag(section: &mut Section, usage: &str, text: &str) {
    let long = usage.split([' ', '[']).find(|word| word.starts_with("--"));
    let long = long.expect("every flag has a long name");
    if usage.contains('<') {
        section.add("flags", format!("{long}="));
    }
    if !usage.contains('<') || usage.ends_with(']') {
        section.add("flags", long);
    }
    if let Some((short, _)) = usage.split_once(", --") {
        section.add("flags", format!("{short}={long}"));
    }
    for variable in list(text, "[env: ").filter_map(|it| it.split(['=', ' ']).next()) {
        section.add("flags", format!("${variable}={long}"));
    }
}

/// The help omits some possible values, but the error for an invalid one lists them.
fn add_possible_values(section: &mut Section, programs: &Path) {
    for (_, flag) in section.facts.clone() {
        if flag.ends_with('=') {
            let error = run(programs, &section.heading, &[&format!("{flag}?"), "--help"]).stderr;
            for value in list(&error, "[possible values: ") {
                section.add("values", format!("{flag}{value}"));
            }
        }
    }
}

/// Returns the keys of the settings file. The error for an unknown key lists them.
fn settings(programs: &Path) -> Section {
    let file = tempfile::NamedTempFile::new().expect("temporary file");
    fs::write(&file, "unknown = 1").expect("settings are written");
    let flag = format!("--config={}", file.path().display());
    let error = run(programs, "raftnoded config check", &[&flag]).stderr;
    let (_, keys) = error.split_once("expected one of").expect("list of keys");
    let mut section = Section::new("settings file");
    for key in keys.split('`').skip(1).step_by(2) {
        section.add("keys", key);
    }
    section
}

/// Returns the names and texts below the titles that end in `title`.
fn entries(help: &str, title: &str) -> Vec<(String, String)> {
    let mut entries: Vec<(String, String)> = Vec::new();
    let mut is_inside = false;
    for line in help.lines().filter(|line| !line.trim().is_empty()) {
        if !line.starts_with(' ') {
            is_inside = line.to_lowercase().ends_with(title);
        } else if is_inside && line.starts_with(CONTINUATION) {
            entries.last_mut().expect("entry").1 += &format!(" {}", line.trim());
        } else if is_inside {
            let (name, text) = line.trim().split_once("  ").unwrap_or((line.trim(), ""));
            entries.push((name.to_owned(), text.to_owned()));
        }
    }
    entries
}

/// Returns the items of a list such as `[aliases: delete, rm]`.
fn list<'a>(text: &'a str, start: &'static str) -> impl Iterator<Item = &'a str> {
    let rest = text.split_once(start).map(|(_, rest)| rest);
    let items = rest.and_then(|rest| rest.split(']').next());
    items.into_iter().flat_map(|items| items.split(", "))
}

fn run(programs: &Path, heading: &str, arguments: &[&str]) -> Run {
    let mut words = heading.split(' ').filter(|word| *word != "*");
    let mut command = Command::new(programs.join(words.next().expect("program")));
    finish(command.env_clear().args(words).args(arguments), None)
}
