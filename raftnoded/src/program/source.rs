//! The arguments that name the backup for `restore` and `extract`.

use std::{
    fmt::Write as _,
    io::{self, Write},
    time::{Duration, UNIX_EPOCH},
};

use bytesize::ByteSize;
use clap::Args;
use common::{
    json::time::{date_in_seconds, parse_past},
    types::Moment,
};

use super::offline::{Choice, Folder, Found, Limit, Search, Source};
use crate::{
    backup,
    limits::MAX_CLOCK_SKEW,
    process::{
        failure::{Failure, SETTINGS},
        shell,
    },
};

/// How long to wait for the upload of a revision. A leader uploads its log every 10 seconds.
const PATIENCE: Duration = Duration::from_secs(20);

#[derive(Args)]
pub(super) struct SourceArguments {
    /// File from `raftctl snapshot save`, - for stdin, or the URL of a backup. With --latest or --before, the
    /// URL of a backup schedule
    #[arg(value_name = "FILE|URL")]
    pub(super) place: String,

    /// Use the newest state below the URL
    #[arg(long, group = "choice")]
    latest: bool,

    /// Use the last state before this time in UTC, such as 2026-01-31T12:00:00, or before this revision
    #[arg(long, group = "choice", value_name = "TIME", value_parser = parse_limit)]
    before: Option<Limit>,
}

impl SourceArguments {
    pub(super) fn choice(&self) -> Option<Choice> {
        let latest = self.latest.then_some(Choice::Latest);
        self.before.map(Choice::Before).or(latest)
    }

    /// Finds the backup, and prints the warnings about it. A log is replayed only if `check` accepts its base.
    pub(super) fn find(
        &self,
        check: &dyn Fn(&Source) -> Result<(), Failure>,
    ) -> Result<Found, Failure> {
        let Some(choice) = self.choice() else {
            return Source::find(&self.place).map(Found::from);
        };
        if self.place == "-" {
            let message = "standard input has one backup; omit --latest and --before";
            return Err(Failure::new(SETTINGS, message));
        }
        let words = std::env::args_os().skip(1);
        let command = &without_choice(words.map(|it| it.to_string_lossy().into_owned()));
        let search = Search {
            choice,
            command,
            patience: PATIENCE,
            check,
        };
        let found = search.run(&Folder::open(&self.place)?)?;
        let future = self.before.and_then(|it| in_future(it, backup::now()));
        for warning in found.warnings.iter().chain(&future) {
            let _ = writeln!(io::stderr(), "warning: {warning}");
        }
        Ok(found)
    }

    /// Returns a line for each backup below the URL, and then for each period of a log. Both start with the newest.
    pub(super) fn list(&self) -> Result<String, Failure> {
        let (mut backups, mut periods) = (Vec::new(), Vec::new());
        for schedule in Folder::open(&self.place)?.schedules()? {
            let schedule = schedule.with_log()?;
            let url = &schedule.folder.url;
            periods.extend(schedule.periods().into_iter().map(|it| (it, url.clone())));
            backups.extend(schedule.backups.into_iter().map(|it| (it, url.clone())));
        }
        backups.sort_by_key(|(file, _)| (file.revision, file.date));
        periods.sort_by_key(|(period, _)| period.to_revision);
        let mut text = String::new();
        for (file, url) in backups.iter().rev() {
            let (date, size) = (date_in_seconds(file.date), ByteSize(file.bytes).to_string());
            let _ = writeln!(text, "{date}  {size:>10}  {url}/{}", file.name);
        }
        for (period, url) in periods.iter().rev() {
            let _ = writeln!(
                text,
                "any moment from {} to {} (revisions {} to {}) is in {url}",
                date_in_seconds(period.from_date),
                date_in_seconds(period.to_date),
                period.from_revision,
                period.to_revision,
            );
        }
        Ok(text)
    }
}

/// Returns a warning if a limit has not come yet. East of Greenwich, that is often a local time.
fn in_future(limit: Limit, now: u64) -> Option<String> {
    let Limit::Date(date) = limit else {
        return None;
    };
    (Duration::from_millis(date.saturating_sub(now)) > MAX_CLOCK_SKEW).then(|| {
        format!(
            "{limit} is in the future, so this is the newest state, and it may have the change that you want to \
             leave out. Times are in UTC, where it is now {}; a local time needs an offset, such as +09:00",
            date_in_seconds(now)
        )
    })
}

/// Returns the command with these arguments, except `--latest`, `--before` and the secret `--token`.
fn without_choice(mut words: impl Iterator<Item = String>) -> String {
    let mut kept = vec!["raftnoded".to_owned()];
    while let Some(word) = words.next() {
        match word.split_once('=') {
            Some(("--before" | "--token", _)) => {}
            None if word == "--latest" => {}
            None if word == "--before" || word == "--token" => drop(words.next()),
            _ => kept.push(shell::quoted(&word)),
        }
    }
    kept.join(" ")
}

/// Parses a revision or a date. Each date has a dash.
fn parse_limit(text: &str) -> Result<Limit, String> {
    if let Ok(revision) = text.parse() {
        return Ok(Limit::Revision(revision));
    }
    if let Ok(Moment::Date(date)) = parse_past(text) {
        return Ok(Limit::Date(date));
    }
    // Earlier releases have accepted all that this parser does.
    let full = match text.len() {
        10 => format!("{text}T00:00:00"),
        _ => text.to_owned(),
    };
    let date = humantime::parse_rfc3339_weak(&full);
    let since = date
        .ok()
        .and_then(|date| date.duration_since(UNIX_EPOCH).ok());
    let millis = since.and_then(|since| u64::try_from(since.as_millis()).ok());
    let expected = "not a time, such as 2026-01-31T12:00:00 in UTC or 2026-01-31T21:00:00+09:00, and not a revision";
    millis.map(Limit::Date).ok_or_else(|| expected.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_a_revision() {
        assert_eq!(
            parse_limit("1234567890"),
            Ok(Limit::Revision(1_234_567_890))
        );
        assert_eq!(parse_limit("1970-01-02"), Ok(Limit::Date(86_400_000)));
        assert_eq!(parse_limit("1970-01-01 00:00:02"), Ok(Limit::Date(2000)));
        assert!(parse_limit("10m").is_err());
    }

    #[test]
    fn a_local_time_gets_a_warning_unless_it_has_its_offset() {
        let warning = |text| in_future(parse_limit(text).unwrap(), 60_000);
        assert!(warning("1970-01-01 09:00:02").unwrap().contains("in UTC"));
        assert_eq!(warning("1970-01-01 09:00:02+09:00"), None);
        assert_eq!(warning("1234567890"), None);
        let exact = parse_limit("1970-01-01T09:00:02.5+09:00");
        assert_eq!(exact, Ok(Limit::Date(2500)));
    }

    #[test]
    fn advice_repeats_all_other_arguments() {
        for choice in [&["--latest"][..], &["--before", "7"], &["--before=7"]] {
            let words = [&["restore", "my backups"], choice, &["--name=n1"]].concat();
            assert_eq!(
                without_choice(words.into_iter().map(str::to_owned)),
                "raftnoded restore 'my backups' --name=n1"
            );
        }
    }
}
