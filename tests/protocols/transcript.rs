//! Scripts that have the expected replies below each request, indented.

const INDENT: &str = "    ";

/// A line of a script, with its expected replies. Comments and empty lines have none.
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

/// Replaces each number by `#`.
pub(super) fn mask(reply: &str) -> String {
    let mut chars: Vec<_> = reply
        .chars()
        .map(|char| if char.is_ascii_digit() { '#' } else { char })
        .collect();
    chars.dedup_by(|next, last| (*next, *last) == ('#', '#'));
    chars.into_iter().collect()
}
