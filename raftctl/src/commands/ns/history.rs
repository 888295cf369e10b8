//! The limits and the extent of histories in `raftctl ns`.

use std::{collections::HashMap, time::Duration};

use bytesize::ByteSize;
use common::{
    Client, Error,
    json::{History, time::date},
    types::{
        Change, Consistency, HistoryInfo, MAX_HISTORY_BYTES, MAX_TTL, MIN_HISTORY_AGE,
        MIN_HISTORY_BYTES,
    },
};
use serde_json::json;

use crate::{
    cli::args::duration,
    output::{
        Failure, Output, Record, Value,
        text::{exact, since, size},
    },
    system::prompt::Prompt,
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

    /// Asks before a history is erased.
    pub(super) async fn confirm(
        self,
        namespace: &str,
        client: &Client,
        prompt: Prompt,
    ) -> Result<(), Failure> {
        if !self.turns_off() || prompt.assumes_yes() {
            return Ok(());
        }
        match client.namespace(namespace).describe_history().await {
            Ok(Some(info)) if info.bytes > 0 => {
                let effect =
                    format!("this permanently erases the history of namespace {namespace:?}");
                prompt.confirm(effect).await
            }
            Ok(_) | Err(Error::UpgradeRequired { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Turns the history off, unless an option is given.
    pub(super) fn or_off(self) -> Self {
        let off = (!self.is_given()).then_some(Change::Clear);
        Self {
            history: self.history.or(off),
            ..self
        }
    }

    pub(super) fn turns_off(self) -> bool {
        self.history == Some(Change::Clear)
    }

    /// Returns whether an option changes the history.
    pub(super) fn is_given(self) -> bool {
        self.history.is_some() || self.history_bytes.is_some()
    }

    /// Changes the history of a namespace, if an option says so.
    pub(super) async fn apply(self, namespace: &str, client: &Client) -> Result<(), Error> {
        if !self.is_given() {
            return Ok(());
        }
        let age = self.history.unwrap_or_default();
        let bytes = self.history_bytes.unwrap_or_default();
        match client.namespace(namespace).set_history(age, bytes).await {
            // Such a cluster has no histories.
            Err(Error::UpgradeRequired { .. }) if age == Change::Clear => Ok(()),
            result => result.map(drop),
        }
    }
}

/// The histories that are on, by namespace. `None` if the cluster did not tell.
pub(super) struct Histories(Option<HashMap<String, HistoryInfo>>);

impl Histories {
    /// Describes one history or all. A failure is only noted, because the namespaces are known by now.
    pub(super) async fn read(
        namespace: Option<&str>,
        consistency: Consistency,
        client: &Client,
        output: &Output,
    ) -> Self {
        let namespace = namespace.map(str::to_owned);
        let all = match client.describe_histories(namespace, consistency).await {
            Ok(all) => all,
            Err(Error::UpgradeRequired { .. }) => Vec::new(),
            Err(error) => {
                output.note(&format!("histories are not shown: {error}"));
                return Self(None);
            }
        };
        let all = all.into_iter().map(|info| (info.namespace.clone(), info));
        Self(Some(all.collect()))
    }

    /// Whether the namespace is known to have no history.
    pub(super) fn is_off(&self, namespace: &str) -> bool {
        self.0
            .as_ref()
            .is_some_and(|all| !all.contains_key(namespace))
    }

    /// Returns the settings as they are typed, after two spaces.
    pub(super) fn limits(&self, namespace: &str) -> String {
        match self.0.as_ref().map(|all| all.get(namespace)) {
            Some(Some(info)) => {
                let bytes = info.max_bytes.map_or_else(|| "default".to_owned(), size);
                format!("  history {}  history-bytes {bytes}", exact(info.max_age))
            }
            Some(None) => "  history off".to_owned(),
            None => String::new(),
        }
    }

    pub(super) fn record(&self, namespace: &str) -> Record {
        let info = self.0.as_ref().and_then(|all| all.get(namespace));
        let reach = match info {
            Some(info) => Some(format!("since {}", since(info.since_ms))),
            None => self.0.is_some().then(|| "off".to_owned()),
        };
        let since = info.map(|it| date(it.since_ms));
        let oldest = info.map(|it| Value::Id(it.oldest));
        let bytes = info.map(|it| Value::Size(it.bytes));
        let max_age = info.map(|it| Value::Millis(it.max_age));
        let max_bytes = info.and_then(|it| it.max_bytes).map(Value::Size);
        Record::new()
            .json("history", info.map(|it| json!(History::from(it))))
            .field("history_since", since)
            .title("history")
            .shown(reach)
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
