//! Patterns with `*`, `?`, `[a-z]`, `[^a]` and `\`, as in Redis.

use bytes::Bytes;

use super::Reply;

/// The number of comparisons that a pattern may always make.
const BASE_STEPS: usize = 1 << 20;

/// The number of further comparisons for each byte of the texts.
const STEPS_PER_BYTE: usize = 128;

/// A pattern, and the work that it may still do.
///
/// Matching takes up to the product of both lengths. The limit keeps the work of a command linear in the texts.
#[derive(Clone)]
pub(crate) struct Pattern {
    bytes: Bytes,
    steps_left: usize,
}

impl Pattern {
    pub(crate) fn new(bytes: Bytes) -> Self {
        Self {
            bytes,
            steps_left: BASE_STEPS,
        }
    }

    pub(crate) fn all() -> Self {
        Self::new(Bytes::from_static(b"*"))
    }

    /// Returns what each match starts with.
    pub(crate) fn prefix(&self) -> Bytes {
        let special = |byte: &u8| b"*?[\\".contains(byte);
        let length = self.bytes.iter().position(special);
        self.bytes.slice(..length.unwrap_or(self.bytes.len()))
    }

    /// Returns whether a text matches. After a mismatch, only the last `*` is tried again.
    pub(crate) fn matches(&mut self, text: &[u8]) -> Result<bool, Reply> {
        // Unused steps do not add up, so no single text takes long.
        self.steps_left = self.steps_left.min(BASE_STEPS) + STEPS_PER_BYTE * (text.len() + 1);
        let (pattern, mut at, mut read) = (&self.bytes[..], 0, 0);
        let mut last_star = None;
        loop {
            let is_star = pattern.get(at) == Some(&b'*');
            let (length, is_match) = match text.get(read) {
                _ if is_star => (1, true),
                Some(byte) => matches_one(&pattern[at..], *byte),
                None => return Ok(at == pattern.len()),
            };
            let left = self.steps_left.checked_sub(length);
            self.steps_left = left.ok_or_else(Reply::too_slow)?;
            if is_star {
                at += 1;
                if at == pattern.len() {
                    return Ok(true);
                }
                last_star = Some((at, read));
            } else if is_match {
                (at, read) = (at + length, read + 1);
            } else if let Some((after, skipped)) = last_star {
                last_star = Some((after, skipped + 1));
                (at, read) = (after, skipped + 1);
            } else {
                return Ok(false);
            }
        }
    }
}

/// Compares one byte with the start of a pattern. Returns the length of that part, and whether it matches.
fn matches_one(pattern: &[u8], byte: u8) -> (usize, bool) {
    match *pattern {
        [] => (1, false),
        [b'?', ..] => (1, true),
        [b'\\', escaped, ..] => (2, escaped == byte),
        [b'[', ..] => {
            let negated = pattern.get(1) == Some(&b'^');
            let mut at = 1 + usize::from(negated);
            let mut found = false;
            while let Some(&first) = pattern.get(at).filter(|byte| **byte != b']') {
                let is_escaped = first == b'\\' && at + 1 < pattern.len();
                at += usize::from(is_escaped);
                let first = pattern[at];
                at += 1;
                let last = match pattern[at..] {
                    [b'-', last, ..] if last != b']' && !is_escaped => {
                        at += 2;
                        last
                    }
                    _ => first,
                };
                found |= (first.min(last)..=first.max(last)).contains(&byte);
            }
            ((at + 1).min(pattern.len()), found != negated)
        }
        [first, ..] => (1, first == byte),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(pattern: &str, text: &str) -> Result<bool, Reply> {
        Pattern::new(pattern.to_owned().into()).matches(text.as_bytes())
    }

    #[test]
    fn patterns_match_as_in_redis() {
        for (pattern, yes, no) in [
            ("h?llo", "hello", "hllo"),
            ("h*llo", "heeeello", "hell"),
            ("h[ae]llo", "hallo", "hillo"),
            ("h[^e]llo", "hallo", "hello"),
            ("h[a-c]llo", "hbllo", "hdllo"),
            ("a\\*b", "a*b", "axb"),
            ("*a*b*", "xxaxxbxx", "xxbxxaxx"),
            ("a**", "a", ""),
            ("[a\\-c]", "-", "b"),
            ("a[b", "ab", "ac"),
        ] {
            assert_eq!(matches(pattern, yes), Ok(true), "{pattern} {yes}");
            assert_eq!(matches(pattern, no), Ok(false), "{pattern} {no}");
        }
        assert_eq!(matches("*", ""), Ok(true));
        assert_eq!(matches("[", "a"), Ok(false));
        assert_eq!(Pattern::new("user:*".into()).prefix(), "user:");
    }

    #[test]
    fn work_is_linear_in_the_texts() {
        let text = "a".repeat(4096);
        assert_eq!(matches("*a*a*a*a*a*a*a*a*a*a*b", &text), Ok(false));
        for pattern in [
            format!("*{}b", "a".repeat(2048)),
            format!("*[{}]", "b".repeat(4096)),
            "*".repeat(2 << 20) + "b",
        ] {
            assert!(matches(&pattern, &text).is_err());
        }
        let mut ordinary = Pattern::new("*[0-9a-f][0-9a-f][0-9a-f]:*z".into());
        for _ in 0..100 {
            assert_eq!(ordinary.matches(text.as_bytes()), Ok(false));
        }
    }
}
