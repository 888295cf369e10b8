//! The reply to each Redis command, in both versions of the protocol.
//!
//! Each file in `replies` is a script for one connection. It runs once with RESP2 and once with RESP3:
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
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
};

use crate::{
    harness::{cluster::Cluster, resp, wire},
    protocols::transcript::{Step, mask, steps},
};

const SCRIPTS: [&str; 5] = [
    include_str!("replies/types.txt"),
    include_str!("replies/keys.txt"),
    include_str!("replies/bitmaps.txt"),
    include_str!("replies/copies.txt"),
    include_str!("replies/edges.txt"),
];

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

/// Returns whether a reply has all words of an expected one, in their order.
fn has_words(reply: &str, expected: &str) -> bool {
    let words = |text: &str| -> Vec<String> {
        let text = text.replace(r"\r", " ").replace(r"\n", " ");
        let text = text.replace('"', " \" ");
        text.split_whitespace().map(str::to_owned).collect()
    };
    let mut found = words(reply).into_iter();
    words(expected)
        .into_iter()
        .all(|word| found.any(|it| it == word))
}

#[tokio::test]
async fn each_command_has_its_reply() {
    let cluster = Cluster::single(&["--fsync", "never"]).await;
    let mut report = String::new();
    for script in SCRIPTS {
        let steps = steps(script);
        for version in [2, 3] {
            for (step, reply) in steps.iter().zip(run(cluster.address(0), version, &steps)) {
                let Some(reply) = reply else { continue };
                let expected = step.replies.get(version - 2).or(step.replies.first());
                let (line, expected) = (step.line, *expected.expect("an expected reply"));
                if reply != expected && !(line.starts_with('~') && has_words(&reply, expected)) {
                    report += &format!("RESP{version} {line}\n{expected}\n{reply}\n\n");
                }
            }
        }
    }
    assert!(report.is_empty(), "expected and actual replies:\n{report}");
}

#[test]
fn a_reply_that_varies_may_gain_words_but_not_lose_one() {
    let expected = mask(r#"*2 "a:1\r\nb:x\r\n" :10"#);
    let passes = |reply| has_words(&mask(reply), &expected);
    assert!(passes(r#"*3 "a:25\r\nnew:1\r\nb:x\r\n" :7 _"#));
    assert!(!passes(r#"*2 "a:1\r\nb:y\r\n" :10"#));
    assert!(!passes(r#"*2 "a:1\r\nb:x\r\n" "10""#));
}
