//! `string.find` with the patterns of Lua 5.1 (section 5.4.1 of its manual).
//!
//! The matcher of Lua cannot be stopped, and a pattern of 30 bytes can keep it busy for years. It also recurses
//! without a limit, which crashes the process.

use mlua::{Lua, LuaString, MultiValue, Value};

use super::{error, limits};

/// The deepest recursion, as in later versions of Lua.
const MAX_DEPTH: usize = 200;

const MAX_CAPTURES: usize = 32;

/// The number of compared bytes that count as one instruction.
const STEPS_PER_INSTRUCTION: usize = 8;

#[derive(Clone, Copy)]
enum Capture {
    Open(usize),
    Closed(usize, usize),
    Position(usize),
}

struct Matcher<'a> {
    lua: &'a Lua,
    text: &'a [u8],
    captures: Vec<Capture>,
    /// The steps that are not counted yet.
    steps: usize,
}

/// Returns the first and the last position of the first match from `from` on, then the captures.
pub(super) fn find(
    lua: &Lua,
    (text, pattern, from, is_plain): (LuaString, LuaString, Option<f64>, bool),
) -> mlua::Result<MultiValue> {
    let (text, pattern) = (text.as_bytes(), pattern.as_bytes());

    // Convert `from` to an offset. Lua counts from 1, and a negative position counts from the end.
    let from = from.map_or(1, |it| it as i64);
    let from = if from < 0 {
        from.saturating_add(text.len() as i64)
    } else {
        from - 1
    };

    // `anchored` is the pattern without its leading `^`, if it has one.
    let anchored = pattern.strip_prefix(b"^").filter(|_| !is_plain);
    let mut matcher = Matcher {
        lua,
        text: &text,
        captures: Vec::new(),
        steps: 0,
    };

    // Try each start in turn. An anchored pattern may only match at the first one.
    for start in from.clamp(0, text.len() as i64) as usize..=text.len() {
        let end = if is_plain {
            matcher.count(1 + pattern.len() / 64)?;
            text[start..]
                .starts_with(&pattern)
                .then_some(start + pattern.len())
        } else {
            matcher.matches(start, anchored.unwrap_or(&pattern), 0)?
        };

        if let Some(end) = end {
            let ends = [start + 1, end].map(|it| Ok(Value::Number(it as f64)));
            let captures = matcher.captures.iter().map(|capture| match *capture {
                Capture::Open(_) => Err(error("unfinished capture")),
                Capture::Closed(start, end) => {
                    lua.create_string(&text[start..end]).map(Value::String)
                }
                Capture::Position(at) => Ok(Value::Number((at + 1) as f64)),
            });
            return ends.into_iter().chain(captures).collect();
        }

        if anchored.is_some() {
            break;
        }
    }

    Ok([Value::Nil].into_iter().collect())
}

/// Returns whether a byte is in the class that follows a `%`.
fn in_class(class: u8, byte: u8) -> bool {
    let is_in = match class.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => byte.is_ascii_whitespace() || byte == 0x0b,
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return class == byte,
    };
    is_in != class.is_ascii_uppercase()
}

/// Returns whether a byte matches a part of a pattern that stands for one byte.
fn is_one_of(single: &[u8], byte: u8) -> bool {
    let [b'[', set @ .., b']'] = single else {
        return match *single {
            [b'%', class] => in_class(class, byte),
            _ => single == b"." || single == [byte],
        };
    };
    let (mut rest, is_negated) = set
        .strip_prefix(b"^")
        .map_or((set, false), |rest| (rest, true));
    loop {
        let (is_in, length) = match *rest {
            [] => return is_negated,
            [b'%', class, ..] => (in_class(class, byte), 2),
            [low, b'-', high, ..] => ((low..=high).contains(&byte), 3),
            [only, ..] => (only == byte, 1),
        };
        if is_in {
            return !is_negated;
        }
        rest = &rest[length..];
    }
}

/// Splits off the part of a pattern that stands for one byte.
fn split_single(pattern: &[u8]) -> mlua::Result<(&[u8], &[u8])> {
    let length = match pattern {
        [b'%'] => return Err(error("malformed pattern (ends with '%')")),
        [b'%', ..] => 2,
        [b'[', rest @ ..] => {
            // The first byte of a set may be `]`.
            let mut at = 1 + usize::from(rest.starts_with(b"^"));
            loop {
                at += if pattern.get(at) == Some(&b'%') { 2 } else { 1 };
                match pattern.get(at) {
                    None => return Err(error("malformed pattern (missing ']')")),
                    Some(b']') => break at + 1,
                    Some(_) => {}
                }
            }
        }
        _ => 1,
    };
    Ok(pattern.split_at(length))
}

impl Matcher<'_> {
    fn count(&mut self, steps: usize) -> mlua::Result<()> {
        self.steps += steps;
        match self.steps < 4096 {
            true => Ok(()),
            false => limits::spend(
                self.lua,
                (std::mem::take(&mut self.steps) / STEPS_PER_INSTRUCTION) as u64,
            ),
        }
    }

    fn has(&mut self, at: usize, single: &[u8]) -> mlua::Result<bool> {
        self.count(single.len())?;
        Ok(self
            .text
            .get(at)
            .is_some_and(|byte| is_one_of(single, *byte)))
    }

    /// Returns the end of a match that starts at a position. Without one, the captures are as before.
    fn matches(
        &mut self,
        mut at: usize,
        mut pattern: &[u8],
        depth: usize,
    ) -> mlua::Result<Option<usize>> {
        if depth > MAX_DEPTH {
            return Err(error("pattern too complex"));
        }

        // Match one item of the pattern per iteration. `length` is the number of bytes that the item matches, or `None`
        // if it fails. Captures and repetitions may have to backtrack, so they match the rest recursively.
        loop {
            self.count(1)?;
            let (length, rest) = match pattern {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.text.len()).then_some(at)),

                [b'(', b')', rest @ ..] => {
                    return self.open(Capture::Position(at), at, rest, depth);
                }
                [b'(', rest @ ..] => return self.open(Capture::Open(at), at, rest, depth),
                [b')', rest @ ..] => return self.close(at, rest, depth),

                // `%bxy` matches from an `x` to the `y` that balances it.
                [b'%', b'b', open, close, rest @ ..] => (self.balanced(at, *open, *close)?, rest),
                [b'%', b'b', ..] => return Err(error("unbalanced pattern")),

                // `%f[set]` matches no bytes, at a place where the previous byte is not in the set and the next one is.
                // Both ends of the text count as a zero byte.
                [b'%', b'f', b'[', ..] => {
                    let (set, rest) = split_single(&pattern[2..])?;
                    self.count(set.len())?;
                    let is_in = |at: Option<usize>| {
                        is_one_of(set, at.and_then(|at| self.text.get(at)).map_or(0, |it| *it))
                    };
                    (
                        (!is_in(at.checked_sub(1)) && is_in(Some(at))).then_some(0),
                        rest,
                    )
                }
                [b'%', b'f', ..] => return Err(error("missing '[' after '%f' in pattern")),

                // `%1` to `%9` match the text of an earlier capture again.
                [b'%', digit @ b'0'..=b'9', rest @ ..] => {
                    let capture = usize::from(digit - b'0')
                        .checked_sub(1)
                        .and_then(|it| self.captures.get(it));
                    let Some(&Capture::Closed(start, end)) = capture else {
                        return Err(error("invalid capture index"));
                    };
                    self.count((end - start) / 64)?;
                    (
                        self.text[at..]
                            .starts_with(&self.text[start..end])
                            .then_some(end - start),
                        rest,
                    )
                }

                // Any other item stands for one byte, and may be followed by a repetition.
                _ => match split_single(pattern)? {
                    (single, [how @ (b'*' | b'+' | b'?' | b'-'), rest @ ..]) => {
                        return self.repeat(at, single, *how, rest, depth);
                    }
                    (single, rest) => (self.has(at, single)?.then_some(1), rest),
                },
            };

            let Some(length) = length else {
                return Ok(None);
            };
            (at, pattern) = (at + length, rest);
        }
    }

    fn repeat(
        &mut self,
        at: usize,
        single: &[u8],
        how: u8,
        rest: &[u8],
        depth: usize,
    ) -> mlua::Result<Option<usize>> {
        let mut end = at;
        if how == b'-' {
            loop {
                let found = self.matches(end, rest, depth + 1)?;
                if found.is_some() || !self.has(end, single)? {
                    return Ok(found);
                }
                end += 1;
            }
        }
        while (how != b'?' || end == at) && self.has(end, single)? {
            end += 1;
        }
        for end in (at + usize::from(how == b'+')..=end).rev() {
            if let found @ Some(_) = self.matches(end, rest, depth + 1)? {
                return Ok(found);
            }
        }
        Ok(None)
    }

    fn open(
        &mut self,
        capture: Capture,
        at: usize,
        rest: &[u8],
        depth: usize,
    ) -> mlua::Result<Option<usize>> {
        if self.captures.len() == MAX_CAPTURES {
            return Err(error("too many captures"));
        }
        self.captures.push(capture);
        let found = self.matches(at, rest, depth + 1)?;
        if found.is_none() {
            self.captures.pop();
        }
        Ok(found)
    }

    fn close(&mut self, at: usize, rest: &[u8], depth: usize) -> mlua::Result<Option<usize>> {
        let last = self
            .captures
            .iter()
            .enumerate()
            .rev()
            .find_map(|(position, capture)| match capture {
                Capture::Open(start) => Some((position, *start)),
                _ => None,
            });
        let (position, start) = last.ok_or_else(|| error("invalid pattern capture"))?;
        self.captures[position] = Capture::Closed(start, at);
        let found = self.matches(at, rest, depth + 1)?;
        if found.is_none() {
            self.captures[position] = Capture::Open(start);
        }
        Ok(found)
    }

    /// Returns the length from an opening byte to the one that closes it.
    fn balanced(&mut self, at: usize, open: u8, close: u8) -> mlua::Result<Option<usize>> {
        let Some(rest) = self.text[at..].strip_prefix(&[open]) else {
            return Ok(None);
        };
        let mut depth = 1usize;
        let end = rest.iter().position(|byte| {
            depth = if *byte == close {
                depth - 1
            } else {
                depth + usize::from(*byte == open)
            };
            depth == 0
        });
        self.count(end.unwrap_or(rest.len()))?;
        Ok(end.map(|end| end + 2))
    }
}
