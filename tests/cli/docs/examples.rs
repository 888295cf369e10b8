//! Runs all `console` blocks of the manual. No command is repeated, so an example with a race fails.
//!
//! In a `console` block, a command starts with `$ ` and continues on lines that start with `> `. The
//! lines below it are its output, stdout and stderr together. `...` matches any text in a line, or any
//! number of lines if it is alone. A command without such lines must succeed.
//!
//! A block that starts with `#!` is a script for later commands. Its second line, `# NAME`, names the file.
//!
//! Each page gets a new shell, and a new cluster like that of `make demo`. The first two guides share a shell,
//! and start their own members.

use std::{env, net::TcpListener, process::Command};

use futures::future::join_all;

use super::{Block, Page, scripts, shell::Shell};
use crate::harness::{
    cluster::{Cluster, program},
    skip,
};

/// The address of the demo in examples. Tests replace it, so they can run beside a real demo.
const DEMO: &str = "127.0.0.1:7420";

/// The pages that start from nothing. The second continues the first.
const FIRST_GUIDES: [&str; 2] = [
    "docs/guides/getting-started.md",
    "docs/guides/three-members.md",
];

/// The ports of the first guides are those of the demo. Tests add 300 to them.
const FIRST_PORTS: [u16; 6] = [7420, 7421, 7430, 7431, 7440, 7441];

/// A command, and what it prints.
#[derive(Debug)]
pub(super) struct Step {
    /// File and line.
    pub(super) place: String,
    pub(super) command: String,
    pub(super) expected: Vec<String>,
}

impl Step {
    /// Runs the command, and asserts its result.
    fn check(&self, shell: &mut Shell) {
        let (place, command) = (&self.place, &self.command);
        // Killing by name would affect other tests, and the real cluster of a reader.
        let is_broad = command.contains("pkill") || command.contains("killall");
        assert!(!is_broad, "{place}: kill a process by its id: {command}");
        let (output, code) = shell.run(command);
        let is_right = match self.expected.is_empty() {
            true => code == 0,
            false => matches(&self.expected, &output),
        };
        assert!(
            is_right,
            "{place}: `{command}` exited with {code} and printed\n{}\n\ninstead of\n{}",
            output.join("\n"),
            self.expected.join("\n")
        );
    }
}

/// Returns the step that saves a block, if it is a script.
fn save_script(page: &Page, block: &Block) -> Option<Step> {
    let text = &block.text;
    let name = text
        .strip_prefix("#!")?
        .lines()
        .nth(1)?
        .strip_prefix("# ")?;
    Some(Step {
        place: format!("{}:{}", page.path.display(), block.line),
        command: format!(
            "cat > '{name}' <<'END_OF_SCRIPT' && chmod +x '{name}'\n{text}END_OF_SCRIPT"
        ),
        expected: Vec::new(),
    })
}

/// Returns the commands of a page, in order.
pub(super) fn steps(page: &Page) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for block in &page.blocks {
        if block.language != "console" {
            steps.extend(save_script(page, block));
            continue;
        }
        for (number, line) in (block.line..).zip(block.text.lines()) {
            let place = format!("{}:{number}", page.path.display());
            if let Some(command) = line.strip_prefix("$ ") {
                steps.push(Step {
                    place,
                    command: command.to_owned(),
                    expected: Vec::new(),
                });
                continue;
            }
            assert!(number > block.line, "{place}: start with `$ `");
            let step = steps.last_mut().expect("command");
            match line.strip_prefix("> ") {
                Some(more) if step.expected.is_empty() => step.command += &format!("\n{more}"),
                _ => step.expected.push(line.to_owned()),
            }
        }
    }
    steps
}

/// Compares a line. `...` matches any text.
fn line_matches(expected: &str, line: &str) -> bool {
    let mut parts = expected.split("...");
    let Some(rest) = parts.next().and_then(|first| line.strip_prefix(first)) else {
        return false;
    };
    let mut rest = Some(rest);
    let mut parts = parts.peekable();
    if parts.peek().is_none() {
        return rest == Some("");
    }
    while let (Some(part), Some(text)) = (parts.next(), rest) {
        rest = if parts.peek().is_none() {
            text.ends_with(part).then_some("")
        } else {
            text.find(part).map(|place| &text[place + part.len()..])
        };
    }
    rest.is_some()
}

/// Compares the output. A line with only `...` matches any lines.
pub(super) fn matches(expected: &[String], output: &[String]) -> bool {
    match (expected.split_first(), output.split_first()) {
        (None, None) => true,
        (Some((first, rest)), _) if first.trim() == "..." => {
            (0..=output.len()).any(|skipped| matches(rest, &output[skipped..]))
        }
        (Some((first, rest)), Some((line, others))) => {
            line_matches(first, line) && matches(rest, others)
        }
        _ => false,
    }
}

/// Starts a cluster like that of `make demo`.
async fn demo() -> Cluster {
    let cluster = Cluster::start(&[]).await;
    let put = ["put", "-q", "default", "greeting", "hello"];
    cluster.raftctl(0).run(&put).prints("");
    cluster
}

/// Returns whether this machine has the other programs that a command needs.
fn can_run(step: &Step) -> bool {
    ["curl", "gpg", "redis-cli"].into_iter().all(|name| {
        let is_missing = step.command.contains(&format!("{name} "))
            && Command::new(name).arg("--version").output().is_err();
        if is_missing {
            skip(format!("{} needs {name}", step.place));
        }
        !is_missing
    })
}

/// Returns the `PATH` of a reader who has installed the programs.
pub(super) fn installed() -> String {
    let system = env::var("PATH").expect("PATH");
    let programs = program("raftnoded").with_file_name("");
    format!("{}:{system}", programs.display())
}

fn assert_free(ports: [u16; 6]) {
    for port in ports {
        let is_free = TcpListener::bind(("127.0.0.1", port)).is_ok();
        assert!(is_free, "the example needs port {port}, which is in use");
    }
}

#[test]
fn the_first_guides_work_from_nothing_and_clean_up() {
    let pages = FIRST_GUIDES.map(Page::read);
    let mut steps = Vec::from_iter(pages.iter().flat_map(steps));
    assert!(!steps.is_empty());
    if !steps.iter().all(can_run) {
        return;
    }
    assert_free(FIRST_PORTS.map(|port| port + 300));
    let mut shell = Shell::start(&installed(), "127.0.0.1:7720");
    shell.run("export RAFTNODED_LISTEN=127.0.0.1:7720 RAFTNODED_PEER_LISTEN=127.0.0.1:7721");
    for step in &mut steps {
        for text in step.expected.iter_mut().chain([&mut step.command]) {
            for port in FIRST_PORTS {
                *text = text.replace(&port.to_string(), &(port + 300).to_string());
            }
        }
        step.check(&mut shell);
    }
    let left = shell.run("ls ~; jobs -r; raftctl -q -o plain context ls");
    assert_eq!(left, (Vec::new(), 0));
}

#[tokio::test]
async fn each_page_works_on_its_own() {
    let path = installed();
    let mut pages = Page::all();
    pages.retain(|page| !page.path.starts_with(scripts::FOLDER));
    pages.retain(|page| !FIRST_GUIDES.iter().any(|it| page.path.ends_with(it)));
    let mut pages: Vec<_> = pages.iter().map(steps).collect();
    pages.retain(|steps| !steps.is_empty());
    assert!(!pages.is_empty());
    pages.retain(|steps| steps.iter().all(can_run));
    // A new cluster waits for its first election, so several start at the same time.
    for group in pages.chunks_mut(4) {
        let clusters = join_all(group.iter().map(|_| demo())).await;
        for (steps, cluster) in group.iter_mut().zip(&clusters) {
            let mut shell = Shell::start(&path, cluster.address(0));
            for step in steps {
                let address = cluster.address(0);
                let (_, port) = address.rsplit_once(':').expect("port");
                let command = step.command.replace(DEMO, address);
                step.command = command.replace("-p 7420", &format!("-p {port}"));
                step.check(&mut shell);
            }
        }
    }
}

#[test]
fn examples_are_parsed_and_compared() {
    let lines = |text: &str| Vec::from_iter(text.lines().map(str::to_owned));
    let text = "# T\n```sh\nmake\n```\n```console\n$ a \\\n> b\none\n$ c\n```\n```\n$ d\n```\n";
    let found = steps(&Page::parse("README.md", text));
    assert_eq!(found.len(), 2);
    assert_eq!(found[0].place, "README.md:6");
    assert_eq!(found[0].command, "a \\\nb");
    assert_eq!(found[0].expected, ["one"]);
    assert_eq!(found[1].command, "c");
    assert!(line_matches(
        "OK  revision ...  version 1",
        "OK  revision 17  version 1"
    ));
    assert!(!line_matches(
        "OK  revision ...  version 1",
        "OK  revision 17  version 2"
    ));
    assert!(!line_matches("a", "ab"));
    assert!(line_matches("...b...d", "abcd"));
    assert!(matches(&lines("a\n...\nd"), &lines("a\nb\nc\nd")));
    assert!(!matches(&lines("a\n...\nd"), &lines("a\nb\nc")));
    assert!(!matches(&lines("a"), &lines("a\nb")));
}
