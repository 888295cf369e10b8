//! The limits and the extent of histories in `raftctl ns`.

use std::time::Duration;

use bytesize::ByteSize;
use common::{
    json::{History, time::date},
    types::{Change, HistoryInfo, MAX_HISTORY_BYTES, MAX_TTL, MIN_HISTORY_AGE, MIN_HISTORY_BYTES},
};
use serde_json::json;

use crate::{
    args::duration,
    output::{
        Failure, Record, Value,
        text::{exact, since, size},
    },
};

/// The limits of a history.
#[derive(clap::Args, Clone, Copy, Debug)]
#[group(skip)]
pub(crate) struct HistoryArgs {
    /// How long to keep past values, such as 24h; off erases them
    #[arg(long, value_name = "DURATION", value_parser = parse_age)]
    pub(super) history: Option<Change<Duration>>,
    /// Maximum size of the history, from 64KiB to 1GiB, or default
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    pub(super) history_bytes: Option<Change<u64>>,
}

fn parse_age(text: &str) -> Result<Change<Duration>, String> {
    match text {
        "off" => Ok(Change::Clear),
        _ => match duration(MIN_HISTORY_AGE..=MAX_TTL)(text) {
            Ok(age) => Ok(Change::Set(age)),
            Err(error) => Err(format!("{error}; `off` turns the history off")),
        },
    }
}

fn parse_bytes(text: &str) -> Result<Change<u64>, String> {
    match text.parse::<ByteSize>().map(|size| size.as_u64()) {
        Ok(bytes @ MIN_HISTORY_BYTES..=MAX_HISTORY_BYTES) => Ok(Change::Set(bytes)),
        _ if text == "default" => Ok(Change::Clear),
        _ => Err(format!(
            "must be a size from {} to {}, or `default`",
            size(MIN_HISTORY_BYTES),
            size(MAX_HISTORY_BYTES)
        )),
    }
}

impl HistoryArgs {
    /// Rejects options that contradict each other.
    pub(super) fn check(self) -> Result<(), Failure> {
        match (self.history, self.history_bytes) {
            (Some(Change::Clear), Some(_)) => Err(Failure::usage(
                "a history that is off has no size",
                "omit --history-bytes",
            )),
            _ => Ok(()),
        }
    }
}

/// Returns the settings as they are typed.
pub(super) fn limits(history: Option<&HistoryInfo>) -> String {
    let Some(history) = history else {
        return "history off".to_owned();
    };
    let bytes = history.max_bytes.map_or_else(|| "default".to_owned(), size);
    format!("history {}  history-bytes {bytes}", exact(history.max_age))
}

/// Returns the fields of a history.
pub(super) fn record(info: Option<&HistoryInfo>) -> Record {
    // An undo reaches less far than the history while the leader has yet to trim it.
    let reach = info.and_then(|info| info.reach);
    let start = info.map(|info| {
        reach.map_or((info.oldest, info.since_ms), |reach| {
            (reach.oldest, reach.since_ms)
        })
    });

    let shown = match start {
        Some((_, since_ms)) => format!("since {}", since(since_ms)),
        None => "off".to_owned(),
    };
    let since = start.map(|(_, since_ms)| date(since_ms));
    let oldest = start.map(|(oldest, _)| Value::Id(oldest));
    let bytes = info.map(|it| Value::Size(it.bytes));
    let max_age = info.map(|it| Value::Millis(it.max_age));
    let max_bytes = info.and_then(|it| it.max_bytes).map(Value::Size);
    Record::new()
        .json("history", info.map(|it| json!(History::from(it))))
        .field("history_since", since)
        .title("history")
        .shown(shown)
        .not_json()
        .detail("oldest_revision", oldest)
        .not_json()
        .detail("history_size", bytes)
        .not_json()
        .detail("max_history_age", max_age)
        .not_json()
        .shown(info.map(|it| exact(it.max_age)))
        .detail("max_history_size", max_bytes)
        .not_json()
}

/// Returns how far back an undo restores deleted collections. Only a table has this line, and JSON has it in `history`.
pub(super) fn collections(info: Option<&HistoryInfo>) -> Record {
    let reach = info.and_then(|info| info.reach).map(|reach| {
        let since = since(reach.collections_since_ms);
        format!("since {since}, after revision {}", reach.collections_oldest)
    });
    Record::new().table("deleted_collections", reach)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_has_a_range_and_a_word_that_clears_it() {
        assert_eq!(parse_age("1m"), Ok(Change::Set(Duration::from_secs(60))));
        assert_eq!(parse_age("off"), Ok(Change::Clear));
        // For the other limits, `none` means that there is no limit.
        for wrong in ["0s", "none"] {
            assert!(parse_age(wrong).unwrap_err().contains("`off`"));
        }
        assert_eq!(parse_bytes("64KiB"), Ok(Change::Set(MIN_HISTORY_BYTES)));
        assert_eq!(parse_bytes("default"), Ok(Change::Clear));
        for wrong in ["65535", "2GiB", "none"] {
            assert!(parse_bytes(wrong).unwrap_err().contains("`default`"));
        }
    }
}
