//! Redis commands keep their replies, in both versions of the protocol.
//!
//! The fixture is a script for one connection. It runs once with RESP2 and once with RESP3:
//!
//! ```text
//! > HGETALL h          a command; spaces separate its arguments
//!     *2 "a" "1"       its reply, with the type bytes of the protocol
//!     %1 "a" "1"       its reply in RESP3, if that differs
//! ~ TIME               a command whose reply varies or may grow
//!     *# "#" "#"       these words must occur in this order; `#` stands for any number
//! | PUBLISH news a     a command on a new connection
//! <                    receives a message, or another reply to the last command
//! ```
//!
//! An error has only its code, because its text may change.

use std::{
    collections::BTreeSet,
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
};

use fuzzing::released;

use crate::harness::{cluster::Cluster, resp, wire};

pub(super) const FIXTURE: &str = "redis.txt";

pub(super) const INDENT: &str = "    ";

/// A line of a script, with its recorded replies. Comments and empty lines have none.
pub(super) struct Step<'a> {
    pub(super) line: &'a str,
    pub(super) replies: Vec<&'a str>,
}

pub(super) fn steps(script: &str) -> Vec<Step<'_>> {
    let mut steps: Vec<Step<'_>> = Vec::new();
    for line in script.lines() {
        match line.strip_prefix(INDENT) {
            Some(reply) => steps.last_mut().expect("command").replies.push(reply),
            None => steps.push(Step {
                line,
                replies: Vec::new(),
            }),
        }
    }
    steps
}

/// A connection that shows the exact types of replies. The `redis` crate does not, for example of nulls.
struct Connection(BufReader<TcpStream>);

impl Connection {
    fn call(&mut self, words: &str) -> String {
        let request = resp::command(words).get_packed_command();
        self.0.get_mut().write_all(&request).expect("request");
        self.receive()
    }

    fn receive(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).expect("reply");
        let head = line.strip_suffix("\r\n").expect("a whole line");
        let (kind, rest) = head.split_at(1);
        match (kind, rest.parse::<usize>()) {
            ("-", _) => head.split(' ').take(1).collect(),
            ("$", Ok(length)) => {
                let mut bytes = vec![0; length + 2];
                self.0.read_exact(&mut bytes).expect("bytes");
                let bytes = bytes.strip_suffix(b"\r\n").expect("end of the bytes");
                format!("\"{}\"", bytes.escape_ascii())
            }
            ("*" | "~" | ">" | "%", Ok(length)) => {
                let items = if kind == "%" { 2 * length } else { length };
                (0..items).fold(head.to_owned(), |text, _| text + " " + &self.receive())
            }
            _ => head.to_owned(),
        }
    }
}

/// Replaces each number by `#`.
pub(super) fn mask(reply: &str) -> String {
    let mut chars: Vec<_> = reply
        .chars()
        .map(|it| if it.is_ascii_digit() { '#' } else { it })
        .collect();
    chars.dedup_by(|next, last| (*next, *last) == ('#', '#'));
    chars.into_iter().collect()
}

/// Returns the reply to each step, with empty databases at the start.
fn run(address: &str, version: usize, steps: &[Step<'_>]) -> Vec<Option<String>> {
    let connect = || Connection(BufReader::new(wire::connect(address)));
    let mut connection = connect();
    for command in [&*format!("HELLO {version}"), "FLUSHALL", "SCRIPT FLUSH"] {
        let reply = connection.call(command);
        assert!(!reply.starts_with('-'), "{command}: {reply}");
    }
    let reply = |step: &Step<'_>| match step.line.split_once(' ').unwrap_or((step.line, "")) {
        ("" | "#", _) => None,
        (">", command) => Some(connection.call(command)),
        ("~", command) => Some(mask(&connection.call(command))),
        // A member closes a connection that sends nothing at first, so this one opens late.
        ("|", command) => Some(connect().call(command)),
        ("<", "") => Some(connection.receive()),
        _ => panic!("unknown step: {}", step.line),
    };
    steps.iter().map(reply).collect()
}

/// Returns a script with the replies of a member.
pub(super) fn with_replies(address: &str, script: &str) -> String {
    let steps = steps(script);
    let [two, three] = [2, 3].map(|version| run(address, version, &steps));
    let mut text = String::new();
    for (step, (two, three)) in steps.iter().zip(two.into_iter().zip(three)) {
        text += &format!("{}\n", step.line);
        let mut replies: Vec<_> = two.into_iter().chain(three).collect();
        replies.dedup();
        text.extend(replies.iter().map(|reply| format!("{INDENT}{reply}\n")));
    }
    text
}

/// Returns whether a reply has all words of a recorded one, in their order.
fn has_words(reply: &str, recorded: &str) -> bool {
    let words = |text: &str| -> Vec<String> {
        let text = text.replace(r"\r", " ").replace(r"\n", " ");
        let text = text.replace('"', " \" ");
        text.split_whitespace().map(str::to_owned).collect()
    };
    let mut found = words(reply).into_iter();
    words(recorded)
        .into_iter()
        .all(|word| found.any(|it| it == word))
}

#[tokio::test]
async fn commands_keep_their_replies() {
    let cluster = Cluster::single(&["--fsync", "never"]).await;
    let mut report = String::new();
    for (release, script) in released::read_all(FIXTURE) {
        let steps = steps(&script);
        for version in [2, 3] {
            for (step, reply) in steps.iter().zip(run(cluster.address(0), version, &steps)) {
                let Some(reply) = reply else { continue };
                let recorded = step.replies.get(version - 2).or(step.replies.first());
                let (line, recorded) = (step.line, *recorded.expect("a recorded reply"));
                if reply != recorded && !(line.starts_with('~') && has_words(&reply, recorded)) {
                    report += &format!("{release}, RESP{version} {line}\n{recorded}\n{reply}\n\n");
                }
            }
        }
    }
    assert!(report.is_empty(), "recorded and new replies:\n{report}");
}

#[test]
fn the_scripts_have_every_released_command() {
    let mut used = BTreeSet::new();
    for (release, script) in released::read_all(FIXTURE) {
        let steps = steps(&script);
        let names = steps.iter().filter_map(|step| match step.replies[..] {
            [reply, ..] if !reply.starts_with('-') => step.line.split(' ').nth(1),
            _ => None,
        });
        used.extend(names.map(str::to_lowercase));
        let list = steps.iter().find(|step| step.line == "~ COMMAND LIST");
        let list = list.expect("the list of commands").replies[0];
        let names = list.split('"').skip(1).step_by(2);
        let missing: Vec<_> = names.filter(|name| !used.contains(*name)).collect();
        assert!(missing.is_empty(), "{release} lacks {missing:?}");
    }
}

#[test]
fn a_reply_that_varies_may_gain_words_but_not_lose_one() {
    let recorded = mask(r#"*2 "a:1\r\nb:x\r\n" :10"#);
    let passes = |reply| has_words(&mask(reply), &recorded);
    assert!(passes(r#"*3 "a:25\r\nnew:1\r\nb:x\r\n" :7 _"#));
    assert!(!passes(r#"*2 "a:1\r\nb:y\r\n" :10"#));
    assert!(!passes(r#"*2 "a:1\r\nb:x\r\n" "10""#));
}
