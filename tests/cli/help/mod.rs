//! How users find their way in raftctl: help pages, completion and guesses.

mod completion;
mod examples;
mod guesses;

use std::fs;

use crate::harness::cluster::{Raftctl, finish};

/// Returns the help that a command line prints at 80 columns.
fn help(line: &str) -> String {
    let mut command = Raftctl::new("").command();
    let run = finish(
        command.env("COLUMNS", "80").args(line.split_whitespace()),
        None,
    );
    assert_eq!((run.code, run.stderr.as_str()), (0, ""), "{line}");
    run.text()
}

/// Returns the entries below a heading. A line that is indented further continues an entry.
fn entries(page: &str, heading: &str) -> Vec<String> {
    let (_, section) = page
        .split_once(&format!("\n{heading}:\n"))
        .unwrap_or_default();
    let mut entries: Vec<String> = Vec::new();
    for line in section.lines().map_while(|line| line.strip_prefix("  ")) {
        match entries.last_mut() {
            Some(entry) if line.starts_with(' ') => *entry += &format!("\n{line}"),
            _ => entries.push(line.to_owned()),
        }
    }
    entries
}

/// Returns the path and the help of a command, after those of all commands below it.
fn pages(path: &str) -> Vec<(String, String)> {
    let page = help(&format!("{path} --help"));
    let below = match path {
        "" => entries(&help("help commands"), "Commands"),
        _ => entries(&page, "Commands"),
    };
    let names = below
        .iter()
        .filter_map(|it| it.split(' ').next())
        .filter(|name| *name != "help");
    let below = names.flat_map(|name| pages(format!("{path} {name}").trim_start()));
    below.chain([(path.to_owned(), page)]).collect()
}

#[test]
fn the_overview_fits_two_screens() {
    let page = help("--help");
    assert!(page.lines().count() <= 48, "{page}");
    assert!(page.lines().all(|line| line.len() <= 80), "{page}");
    assert_eq!(help("-h"), page);
    assert_eq!(help("help"), page);
    Raftctl::new("").run::<&str>(&[]).is(2, "", &page);
}

#[test]
fn each_page_starts_with_examples_and_has_only_its_own_options() {
    let pages = pages("");
    assert!(pages.iter().any(|(path, _)| path == "backup schedule set"));
    for (path, page) in pages {
        let second = page.split("\n\n").nth(1).unwrap_or_default();
        assert!(second.starts_with("Examples:\n"), "{page}");
        assert!(
            second.contains(&format!("raftctl {path}")),
            "add {path} to examples.txt"
        );
        assert_eq!(page.matches("Examples:").count(), 1, "{page}");
        assert!(
            !page.contains("--endpoints <") && page.contains("help options"),
            "{page}"
        );
    }
}

#[test]
fn the_topics_are_in_the_help_and_in_the_manual() {
    let directory = tempfile::tempdir().expect("temporary directory");
    Raftctl::new("")
        .run(&["man".as_ref(), directory.path().as_os_str()])
        .prints("");
    let manual = |name| fs::read_to_string(directory.path().join(name)).expect("manual page");
    for (topic, text) in [
        ("options", "RAFTCTL_OUTPUT"),
        ("output", "value_b64"),
        ("exit-codes", "no member reachable"),
        ("commands", "Store a value"),
    ] {
        assert!(help(&format!("help {topic}")).contains(text), "{topic}");
        assert!(manual("raftctl.1").contains(text), "{topic}");
    }
    assert!(manual("raftctl-user-rm.1").contains("raftctl user rm deploy"));
}
