//! The layout of the help and of the manual pages.
//!
//! `overview.txt` groups the commands by task. `examples.txt` has a section for each command, in which an indented
//! line continues an example. If scripts capture the output of a command, its first example has the form for them,
//! because the default is a table or a sentence. `tests/cli/help` runs all examples.

use std::ffi::OsString;

use clap::{Command, CommandFactory, builder::Styles};

use super::{Cli, words::Words};

const OVERVIEW: &str = include_str!("overview.txt");
const EXAMPLES: &str = include_str!("examples.txt");

const FOOTER: &str =
    "`raftctl help options` lists the global options, such as -o plain for scripts.";

const EXIT_CODES: &str = "\
Exit codes:
  0  success                        6    no leader or no quorum; not applied
  1  error                          7    timeout; a write may have been applied
  2  usage                          8    not permitted
  3  not found                      9    quota or limit exceeded, or disk full
  4  condition failed, or exists    10   confirmation missing or declined
  5  no member reachable            130  interrupted";

const FORMATS: &str = "\
Output formats:
  table  for people
  plain  for scripts: one record per line, fields separated by tabs, no header
  json   for programs: one object per line

The default is table, even in a pipe. Choose another with -o, as in -o plain, or with RAFTCTL_OUTPUT. \
Data goes to stdout, everything else to stderr.

In plain output, a missing field is `-`. Keys and values escape a backslash as \\\\, a tab as \
\\t, a newline as \\n, a carriage return as \\r, and other control characters and invalid UTF-8 \
as \\xNN.

In JSON, 64-bit ids, terms, log indexes and revisions are strings. Keys and values that are not \
UTF-8 are base64, in `key_b64` and `value_b64`. Errors are {code, message, hint, retryable} on \
stderr; a failed condition adds `key` and `current`.

If --limit ends a list early, stderr has the token for --page: {\"next_page\": TOKEN} in JSON.";

/// The pages of `raftctl help` that describe no command: a name, a text, and the list that clap adds.
pub(crate) const TOPICS: [(&str, &str, &str); 4] = [
    (
        "options",
        "These options can stand before or after the command.",
        "Global options:\n{options}",
    ),
    ("output", FORMATS, ""),
    ("exit-codes", EXIT_CODES, ""),
    (
        "commands",
        "`raftctl help COMMAND` shows examples and options.",
        "Commands:\n{subcommands}",
    ),
];

/// Returns the page that a command line requests, in the form in which clap returns help.
///
/// Only this builds the pages, so other runs do not pay for them.
pub(super) fn page(arguments: &[OsString]) -> Option<clap::Error> {
    let cli = Cli::command().mut_args(|option| option.hide(true));
    let cli = lay_out(cli, "raftctl", &|command, opening, details| {
        command
            .help_template("{before-help}{usage-heading} {usage}\n\n{all-args}{after-help}")
            .before_help(styled(opening))
            .after_help(styled(format!("{details}\n\n{FOOTER}").trim_start()))
    });
    cli.override_usage("raftctl [OPTIONS] <COMMAND>")
        .help_template("{before-help}{usage-heading} {usage}{after-help}")
        .after_help(styled(OVERVIEW))
        .try_get_matches_from(arguments)
        .err()
}

/// Returns the page for `raftctl help TOPIC`.
pub(super) fn topic(words: &Words<'_>) -> Option<clap::Error> {
    let (_, text, list) = TOPICS
        .into_iter()
        .find(|(name, ..)| words.fit(&format!("help {name}")))?;
    let template = format!("{{before-help}}{}", styled(list));
    let cli = Cli::command()
        .help_template(template)
        .before_help(styled(text));
    cli.try_get_matches_from(["raftctl", "-h"]).err()
}

/// Returns the command line with the texts for manual pages.
pub(super) fn manual() -> Command {
    let cli = lay_out(Cli::command(), "raftctl", &|command, opening, details| {
        command.long_about(format!("{opening}\n\n{details}"))
    });
    cli.after_help(format!("{FORMATS}\n\n{EXIT_CODES}"))
}

/// Lets `place` arrange the texts of each command: its summary with the examples, and all other paragraphs.
fn lay_out(
    command: Command,
    path: &str,
    place: &impl Fn(Command, &str, &str) -> Command,
) -> Command {
    let [summary, long, after] = [
        command.get_about(),
        command.get_long_about(),
        command.get_after_help(),
    ]
    .map(|text| text.map(ToString::to_string).unwrap_or_default());
    let examples = examples(&command, path).join("\n  ");
    let opening = format!("{summary}\n\nExamples:\n  {examples}");
    let (_, more) = long.split_once("\n\n").unwrap_or_default();
    let details = format!("{more}\n\n{after}");
    let command = command.long_about(None).after_help(None);
    place(command, &opening, details.trim()).mut_subcommands(|below| {
        let path = format!("{path} {}", below.get_name());
        lay_out(below, &path, place)
    })
}

/// Returns the lines of the examples. A command without a section shows the first example of each subcommand.
fn examples(command: &Command, path: &str) -> Vec<&'static str> {
    if let Some((_, section)) = EXAMPLES.split_once(&format!("[{path}]\n")) {
        return section
            .lines()
            .take_while(|line| !line.is_empty())
            .collect();
    }
    let first = |below: &Command| {
        let mut lines = examples(below, &format!("{path} {}", below.get_name())).into_iter();
        let start = lines.next().into_iter();
        start.chain(lines.take_while(|line| line.starts_with(' ')))
    };
    command.get_subcommands().flat_map(first).collect()
}

/// Gives headings the style of clap's own.
fn styled(text: &str) -> String {
    const LONGEST_HEADING: usize = 30;
    let style = *Styles::default().get_header();
    let lines = text.lines().map(|line| {
        match line.ends_with(':') && !line.starts_with(' ') && line.len() <= LONGEST_HEADING {
            true => format!("{style}{line}{style:#}"),
            false => line.to_owned(),
        }
    });
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_overview_has_each_command_once() {
        let rows = OVERVIEW
            .lines()
            .filter_map(|line| line.strip_prefix("  ")?.split("  ").next());
        let (topics, mut listed): (Vec<_>, Vec<_>) = rows
            .flat_map(|row| row.split(", "))
            .partition(|name| name.starts_with("help "));
        let cli = Cli::command();
        let visible = cli.get_subcommands().filter(|it| !it.is_hide_set());
        let mut commands: Vec<_> = visible.map(Command::get_name).collect();
        listed.sort_unstable();
        commands.sort_unstable();
        assert_eq!(listed, commands);
        assert_eq!(topics[1..], TOPICS.map(|(name, ..)| format!("help {name}")));
    }

    #[test]
    fn each_section_of_examples_belongs_to_a_command_and_fits_a_terminal() {
        let cli = Cli::command();
        for line in EXAMPLES.lines() {
            assert!(line.len() <= 78, "{line}");
            if let Some(path) = line.strip_prefix("[raftctl ") {
                let mut names = path.trim_end_matches(']').split(' ');
                assert!(
                    names
                        .try_fold(&cli, |it, name| it.find_subcommand(name))
                        .is_some(),
                    "{line}"
                );
            }
        }
    }
}
