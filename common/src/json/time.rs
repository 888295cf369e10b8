//! Durations and dates as text.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::types::{MAX_TTL, Moment};

/// The shortest TTL: the clock of the cluster counts milliseconds.
const MIN_TTL: Duration = Duration::from_millis(1);

/// The units from a day to a millisecond, in milliseconds.
const UNITS: [(u128, &str); 5] = [
    (24 * 60 * 60 * 1000, "d"),
    (60 * 60 * 1000, "h"),
    (60 * 1000, "m"),
    (1000, "s"),
    (1, "ms"),
];

/// The last millisecond of the year 9999: RFC 3339 has no later date.
const LAST_DATE: u64 = 253_402_300_799_999;

/// Parses a duration such as `500ms`, `5s` or `1h 30m`. A number without a unit counts seconds.
///
/// # Errors
/// A message for the user.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let is_number = text.chars().all(|digit| matches!(digit, '0'..='9' | '.'));
    let unit = if is_number { "s" } else { "" };
    humantime::parse_duration(&format!("{text}{unit}"))
        .map_err(|_| "not a duration, such as 500ms, 5s or 1h 30m".to_owned())
}

/// Parses a past time: a duration before now, such as `10m`, or a date in UTC, such as `2026-11-24`,
/// `2026-11-24 17:32` or `2026-11-24T17:32:08Z`. The date may end in an offset, such as `+01:00`.
///
/// The duration needs a unit, because a number could also be a revision.
///
/// # Errors
/// A message for the user.
pub fn parse_moment(text: &str) -> Result<Moment, String> {
    let ago = |duration| {
        SystemTime::now()
            .checked_sub(duration)
            .unwrap_or(UNIX_EPOCH)
    };
    let time = humantime::parse_duration(text)
        .ok()
        .map(ago)
        .or_else(|| parse_date(text));
    let expected = "not a duration or a date, such as 10m or 2026-11-24T17:32:08Z";
    time.map(Moment::from).ok_or_else(|| expected.to_owned())
}

/// Like [`parse_moment`], but a duration becomes [`Moment::Ago`], so the clock of this machine has no effect.
///
/// # Errors
/// A message for the user.
pub fn parse_past(text: &str) -> Result<Moment, String> {
    humantime::parse_duration(text).map_or_else(|_| parse_moment(text), |ago| Ok(Moment::Ago(ago)))
}

fn parse_date(text: &str) -> Option<SystemTime> {
    let (day, time) = text.split_once(['T', ' ']).unwrap_or((text, "00:00"));
    let (time, zone) = time.split_at(time.find(['Z', '+', '-']).unwrap_or(time.len()));
    let parse = |day: &str, time: &str| {
        let seconds = if time.len() == "00:00".len() {
            ":00"
        } else {
            ""
        };
        humantime::parse_rfc3339(&format!("{day}T{time}{seconds}Z")).ok()
    };
    let offset = |time| parse("1970-01-01", time)?.duration_since(UNIX_EPOCH).ok();
    let local = parse(day, time)?;
    match zone.split_at_checked(1) {
        None | Some(("Z", "")) => Some(local),
        Some(("+", ahead)) => local.checked_sub(offset(ahead)?),
        Some(("-", behind)) => local.checked_add(offset(behind)?),
        Some(_) => None,
    }
}

/// Parses the TTL of a key: a duration from 1 ms to [`MAX_TTL`].
///
/// # Errors
/// A message for the user.
pub fn parse_ttl(text: &str) -> Result<Duration, String> {
    let ttl = parse_duration(text)?;
    if ttl < MIN_TTL {
        return Err(format!("must be at least {}", exact(MIN_TTL)));
    }
    if ttl > MAX_TTL {
        return Err(format!("must be at most {}", exact(MAX_TTL)));
    }
    Ok(ttl)
}

/// Formats a duration to the millisecond, so that [`parse_duration`] reads it: `1h 30m`,
/// `1s 500ms`.
pub fn exact(duration: Duration) -> String {
    let mut rest = duration.as_millis();
    let mut parts = Vec::new();
    for (unit, name) in UNITS {
        if rest >= unit {
            parts.push(format!("{}{name}", rest / unit));
            rest %= unit;
        }
    }
    if parts.is_empty() {
        return "0s".to_owned();
    }
    parts.join(" ")
}

/// Formats a duration in at most two units, and milliseconds only below a second: `29m 58s`.
pub fn rounded(duration: Duration) -> String {
    let millis = duration.as_millis();
    let precision = match UNITS.iter().position(|(unit, _)| millis >= *unit) {
        Some(greatest) if greatest + 2 < UNITS.len() => UNITS[greatest + 1].0,
        Some(greatest) => UNITS[greatest].0,
        None => 1,
    };
    let rounded = millis / precision * precision;
    exact(Duration::from_millis(
        u64::try_from(rounded).unwrap_or(u64::MAX),
    ))
}

/// Formats milliseconds since 1970 as in RFC 3339: `2026-11-24T17:32:08.250Z`.
pub fn date(millis: u64) -> String {
    let at = UNIX_EPOCH + Duration::from_millis(millis.min(LAST_DATE));
    humantime::format_rfc3339_millis(at).to_string()
}

/// Formats milliseconds since 1970 without a fraction: `2026-11-24T17:32:08Z`.
pub fn date_in_seconds(millis: u64) -> String {
    let at = UNIX_EPOCH + Duration::from_millis(millis.min(LAST_DATE));
    humantime::format_rfc3339_seconds(at).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_is_a_date_or_a_duration_before_now() {
        for (text, expected) in [
            ("1970-01-02", Some(86_400_000)),
            ("1970-01-01 00:01", Some(60_000)),
            ("1970-01-01T00:00:01.250Z", Some(1250)),
            ("1970-01-01T02:00:00+01:30", Some(1_800_000)),
            ("1970-01-01T00:00-01:00", Some(3_600_000)),
            ("10000y", Some(0)),
            ("1970-01-01T00:00:00+1", None),
            ("1970-13-01", None),
            ("1200", None),
            ("é", None),
        ] {
            assert_eq!(
                parse_moment(text).ok(),
                expected.map(Moment::Date),
                "{text}"
            );
        }
    }

    #[test]
    fn a_ttl_has_a_minimum_and_a_maximum() {
        assert_eq!(parse_ttl("1m 30s"), Ok(Duration::from_secs(90)));
        assert_eq!(parse_ttl("1ms"), Ok(MIN_TTL));
        assert_eq!(parse_ttl("3650d"), Ok(MAX_TTL));
        assert_eq!(parse_ttl("0s"), Err("must be at least 1ms".to_owned()));
        assert_eq!(parse_ttl("3651d"), Err("must be at most 3650d".to_owned()));
    }

    #[test]
    fn a_number_counts_seconds_but_names_no_moment() {
        assert_eq!(parse_duration("60"), Ok(Duration::from_secs(60)));
        assert_eq!(parse_duration("0.5"), Ok(Duration::from_millis(500)));
        for wrong in ["", ".", "-1", "1h 30"] {
            assert!(parse_duration(wrong).is_err(), "{wrong}");
        }
        assert!(parse_past("60").is_err());
    }

    #[test]
    fn an_exact_duration_can_be_parsed_again() {
        let table = [
            (0, "0s"),
            (30_000, "30s"),
            (1_500, "1s 500ms"),
            (5_400_000, "1h 30m"),
            (3_650 * 86_400_000, "3650d"),
        ];
        for (millis, text) in table {
            let duration = Duration::from_millis(millis);
            assert_eq!(exact(duration), text);
            assert_eq!(parse_duration(text), Ok(duration));
        }
    }

    #[test]
    fn any_number_of_milliseconds_is_a_date() {
        assert_eq!(date(1_795_541_528_250), "2026-11-24T17:32:08.250Z");
        assert_eq!(date(u64::MAX), "9999-12-31T23:59:59.999Z");
    }

    #[test]
    fn a_rounded_duration_has_at_most_two_units() {
        let table = [
            (0, "0s"),
            (850, "850ms"),
            (9_999, "9s"),
            (1_798_500, "29m 58s"),
            (3_605_000, "1h"),
            (90_061_000, "1d 1h"),
            (86_405_000, "1d"),
        ];
        for (millis, text) in table {
            assert_eq!(rounded(Duration::from_millis(millis)), text);
        }
    }
}
