//! Patterns with `*`, `?`, `[a-z]`, `[^a]` and `\`, as in Redis. A `*` also matches `/`.

const SPECIAL: &[u8] = b"*?[\\";

/// Returns what each match of a pattern starts with.
pub fn prefix(pattern: &[u8]) -> &[u8] {
    let length = pattern.iter().position(|byte| SPECIAL.contains(byte));
    &pattern[..length.unwrap_or(pattern.len())]
}

/// Returns whether a text matches, or `None` if that takes more comparisons than are left.
///
/// After a mismatch, only the last `*` is tried again. So the work is at most the product of both lengths.
pub fn matches(pattern: &[u8], text: &[u8], steps_left: &mut usize) -> Option<bool> {
    let (mut at, mut read) = (0, 0);
    let mut last_star = None;

    loop {
        let is_star = pattern.get(at) == Some(&b'*');
        let (length, is_match) = match text.get(read) {
            _ if is_star => (1, true),
            Some(byte) => matches_one(&pattern[at..], *byte),
            None => return Some(at == pattern.len()),
        };
        *steps_left = steps_left.checked_sub(length)?;

        if is_star {
            at += 1;
            if at == pattern.len() {
                return Some(true);
            }
            last_star = Some((at, read));
        } else if is_match {
            (at, read) = (at + length, read + 1);
        } else if let Some((after, skipped)) = last_star {
            last_star = Some((after, skipped + 1));
            (at, read) = (after, skipped + 1);
        } else {
            return Some(false);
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

/// Returns the pattern for all keys with a prefix.
pub fn of_prefix(prefix: &[u8]) -> Vec<u8> {
    let mut pattern = Vec::new();
    for byte in prefix {
        pattern.extend(b"*?[\\".contains(byte).then_some(b'\\'));
        pattern.push(*byte);
    }
    pattern.extend(if prefix.contains(&b'*') {
        &b"**"[..]
    } else {
        b"*"
    });
    pattern
}
