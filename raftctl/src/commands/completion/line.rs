//! The quoting of a command line that is still being typed. Parsers for complete lines reject an open quote.

use std::mem;

/// A command line up to the cursor. Nothing in it is expanded.
#[derive(Default)]
pub(super) struct Line {
    /// The complete words, without their quoting.
    pub(super) before: Vec<String>,
    /// The word at the cursor, without its quoting.
    pub(super) current: String,
    open_quote: Option<char>,
    ends_in_backslash: bool,
}

impl Line {
    pub(super) fn parse(text: &str) -> Self {
        let mut line = Self::default();
        let mut is_in_word = false;
        for character in text.chars() {
            let is_escaped = mem::take(&mut line.ends_in_backslash);
            match (line.open_quote, character) {
                (_, '\n') if is_escaped => is_in_word = !line.current.is_empty(),
                (Some(_), _) if is_escaped && !"\"$`\\".contains(character) => {
                    line.current.extend(['\\', character])
                }
                _ if is_escaped => line.current.push(character),
                (None | Some('"'), '\\') => line.ends_in_backslash = true,
                (None, '\'' | '"') => line.open_quote = Some(character),
                (Some(quote), _) if quote == character => line.open_quote = None,
                (None, ' ' | '\t' | '\n') => {
                    if mem::take(&mut is_in_word) {
                        line.before.push(mem::take(&mut line.current));
                    }
                    continue;
                }
                _ => line.current.push(character),
            }
            is_in_word |= character != '\n';
        }
        line
    }

    /// Returns what bash must put in place of `tail`, the end of the line, so that the current word becomes `word`.
    ///
    /// Returns `None` if the open quote cannot hold the word as plain text.
    pub(super) fn complete(&self, tail: &str, word: &str) -> Option<String> {
        let mut reply = tail.to_owned();
        if self.ends_in_backslash {
            reply.pop();
        }
        for character in word.strip_prefix(&self.current)?.chars() {
            match (self.open_quote, character) {
                _ if character.is_control() => return None,
                (Some('\''), '\'' | '\\') | (Some('"'), '"' | '\\' | '$' | '`' | '!') => {
                    return None;
                }
                (None, _) if is_special(character) => reply.extend(['\\', character]),
                _ => reply.push(character),
            }
        }
        Some(reply)
    }
}

fn is_special(character: char) -> bool {
    character.is_ascii() && !character.is_alphanumeric() && !"._-/:+,=".contains(character)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_lose_their_quoting() {
        let line = Line::parse(r#"get  -e a:1 'my ns' '' "a\b\$" it\'s" x"#);
        assert_eq!(line.before, ["get", "-e", "a:1", "my ns", "", r"a\b$"]);
        assert_eq!(line.current, "it's x");
    }

    #[test]
    fn a_completion_continues_the_quoting() {
        for (typed, tail, word, reply) in [
            ("get user:1", "1", "user:12", Some("12")),
            ("get ", "", "~a $b*", Some(r"\~a\ \$b\*")),
            (r"get a\", r"a\", "a;b", Some(r"a\;b")),
            ("get 'a", "a", "a $b", Some("a $b")),
            ("get 'a", "a", "a'b", None),
            ("get \"a", "a", "a$b", None),
            ("get a", "a", "a\nb", None),
        ] {
            assert_eq!(
                Line::parse(typed).complete(tail, word).as_deref(),
                reply,
                "{typed}"
            );
        }
    }
}
