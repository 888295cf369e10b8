//! The [patterns](glob) in commands, with a limit on their work.

use bytes::Bytes;
use common::glob;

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
        self.bytes.slice_ref(glob::prefix(&self.bytes))
    }

    /// Returns whether a text matches.
    pub(crate) fn matches(&mut self, text: &[u8]) -> Result<bool, Reply> {
        // Unused steps do not add up, so no single text takes long.
        self.steps_left = self.steps_left.min(BASE_STEPS) + STEPS_PER_BYTE * (text.len() + 1);
        glob::matches(&self.bytes, text, &mut self.steps_left).ok_or_else(Reply::too_slow)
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
