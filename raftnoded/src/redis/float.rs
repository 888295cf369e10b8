//! Floating point numbers, as Redis 7.2 reads and writes them.

use common::types::Score;

/// Redis writes a whole number up to this one with all its digits.
const MAX_WHOLE: f64 = (1u64 << 62) as f64;

/// Returns the text of a score, with the fewest digits that identify it.
pub(crate) fn text(score: Score) -> String {
    let number = f64::from(score);
    if number.fract() == 0.0 && number.abs() <= MAX_WHOLE {
        return (number as i64).to_string();
    }

    // Only the infinities have no exponent.
    let scientific = format!("{number:e}");
    let Some((mantissa, Ok(exponent))) = scientific
        .split_once('e')
        .map(|(mantissa, exponent)| (mantissa, exponent.parse::<i32>()))
    else {
        return scientific;
    };

    // Redis chooses the notation by the place of the last digit, so 5e20 has an exponent, and 1.234567890123e19 has none.
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count() as i32;
    let last_place = exponent + 1 - digits;
    let is_plain = (-6..=7).contains(&last_place) || (last_place < 0 && exponent.abs() < 4);
    match is_plain {
        true => number.to_string(),
        false => format!("{mantissa}e{exponent:+}"),
    }
}

/// Parses a score or a weight. Its digits must round to neither infinity nor zero.
pub(crate) fn exact(argument: &[u8]) -> Option<Score> {
    let text = str::from_utf8(argument).ok()?;
    let score: Score = text.parse().ok()?;
    let mantissa = text.split(['e', 'E']).next()?;
    let has_vanished =
        score == Score::default() && mantissa.contains(|digit: char| matches!(digit, '1'..='9'));
    (!has_vanished).then_some(score)
}

/// Parses an end of a range of scores. It may be rounded, or follow spaces. An empty one is 0.
pub(crate) fn rounded(argument: &[u8]) -> Option<Score> {
    if argument.is_empty() {
        return Some(Score::default());
    }
    let text = str::from_utf8(argument.trim_ascii_start()).ok()?;
    text.parse::<f64>().ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_have_the_text_of_redis() {
        for (given, expected) in [
            ("-0", "0"),
            ("-3", "-3"),
            ("-inf", "-inf"),
            ("0.1", "0.1"),
            ("4.6e18", "4600000000000000000"),
            ("4611686018427387904", "4611686018427387904"),
            ("4.7e18", "4.7e+18"),
            ("5e20", "5e+20"),
            ("1.234567890123e19", "12345678901230000000"),
            ("1.2345678901234567e23", "123456789012345670000000"),
            ("1.2345678901234567e24", "1.2345678901234568e+24"),
            ("1e-6", "0.000001"),
            ("1e-7", "1e-7"),
            ("1.234e-4", "1.234e-4"),
            ("1.2345e-3", "0.0012345"),
            ("1234.5678901", "1234.5678901"),
            ("12345.678901", "12345.678901"),
            ("-1700000000.1234567", "-1.7000000001234567e+9"),
            ("5e-324", "5e-324"),
        ] {
            assert_eq!(exact(given.as_bytes()).map(text).as_deref(), Some(expected));
        }
    }
}
