//! The pages on commands and settings are the help of the programs, and that on problems lists their codes.
//! `make reference` writes them.

use std::{env, fs, process::Command};

use common::types::ProblemCode;

use super::root;
use crate::harness::cluster::program;

const COMMANDS: &str = "# Commands

This page is the help of `raftctl`, as `raftctl help COMMAND` prints it. `make reference` generates it.
";

const SETTINGS: &str = "# Settings

This page is the help of `raftnoded`, as `raftnoded --help-all` prints it. `make reference` generates it.
";

const PROBLEMS: &str = "# Problems

Each problem has a code, which stays the same in later releases. Its message and remedy may change, and a release may add
codes. [Monitoring](../guides/monitoring.md#select-a-problem) shows how to use them. `make reference` generates this page.

| severity | meaning | exit code of `raftctl health` |
| --- | --- | --- |
| `notice` | All is well, but may not stay so. | 0 |
| `problem` | The cluster works, but somebody should act. | 1 |
| `outage` | Writes fail. | 6 |

The JSON of `raftctl health` and `raftctl status` has all current codes in `codes`. Each of its `findings` has one `code`.
A finding may sum up several problems of a member, and lists them in `causes`.
";

const OF_MEMBERS: &str = "## Problems that a member reports

These are also in `problems` of `/v1/status`, and in the metric `raftnode_problems`. Only the leader reports those of
backups and tokens.";

const OF_CLIENTS: &str = "## Problems that raftctl finds

`raftctl` finds these by asking all members, so they are not in `raftnode_problems`. The shipped alerts use other
[metrics](metrics.md) for outages and for members that are down.";

/// The line that ends the help of each command of `raftctl`. The page has those options once.
const FOOTER: &str = "`raftctl help options` lists the global options";

/// Returns what a command line prints.
fn output(line: &str) -> String {
    let mut words = line.split(' ');
    let mut command = Command::new(program(words.next().expect("program")));
    let output = command.args(words).env_clear().output().expect("it starts");
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

fn section(title: &str, help: &str) -> String {
    let lines = help.lines().filter(|line| !line.starts_with(FOOTER));
    let text = Vec::from_iter(lines.map(str::trim_end)).join("\n");
    format!("\n## {title}\n\n```text\n{}\n```\n", text.trim_end())
}

/// Returns a section for each command that `help` lists, and for those below it.
fn commands(parent: &str, help: &str) -> String {
    let lines = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    let names = lines.map_while(|line| line.strip_prefix("  ")?.split(' ').next());
    let mut sections = String::new();
    for name in names.filter(|name| !matches!(*name, "" | "help")) {
        let command = format!("{parent} {name}");
        let help = output(&format!("{command} --help"));
        sections += &section(&command, &help);
        sections += &commands(&command, &help);
    }
    sections
}

fn check(name: &str, expected: &str) {
    let path = root().join("docs/reference").join(name);
    if env::var_os("WRITE_REFERENCE").is_some() {
        fs::write(&path, expected).expect("page");
    }
    let is_current = fs::read_to_string(&path).is_ok_and(|page| page == expected);
    assert!(is_current, "{name} is out of date: `make reference`");
}

#[test]
fn the_page_on_commands_is_the_help() {
    let mut page = COMMANDS.to_owned() + &section("raftctl", &output("raftctl --help"));
    for topic in ["options", "output", "exit-codes"] {
        let line = format!("raftctl help {topic}");
        page += &section(&line, &output(&line));
    }
    page += &commands("raftctl", &output("raftctl help commands"));
    check("commands.md", &page);
}

#[test]
fn the_page_on_settings_is_the_help() {
    let help = output("raftnoded --help-all");
    let page = SETTINGS.to_owned() + &section("raftnoded", &help) + &commands("raftnoded", &help);
    check("settings.md", &page);
}

#[test]
fn the_page_on_problems_lists_all_codes() {
    let mut page = PROBLEMS.to_owned();
    for (heading, of_members) in [(OF_MEMBERS, true), (OF_CLIENTS, false)] {
        page += &format!(
            "\n{heading}\n\n| code | severity | meaning | usual remedy |\n| --- | --- | --- | --- |\n"
        );
        for code in ProblemCode::ALL {
            if code.is_reported_by_members() == of_members {
                page += &format!(
                    "| `{}` | {} | {} | {} |\n",
                    code.as_str(),
                    code.severity().as_str(),
                    code.meaning(),
                    code.remedy()
                );
            }
        }
    }
    check("problems.md", &page);
}
