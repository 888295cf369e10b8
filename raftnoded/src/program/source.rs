//! The arguments that name the backup for `restore` and `extract`.

use std::{fmt::Write as _, path::Path, time::Duration};

use bytesize::ByteSize;
use clap::Args;
use common::{
    json::time::{date_in_seconds, parse_past},
    types::Moment,
};
use raftnoded_base::{
    limits::MAX_CLOCK_SKEW,
    process::failure::{DATA, Failure, SETTINGS},
};

use super::offline::{
    Choice, CommandLine, Folder, Found, Limit, Outcome, Search, Source, Workplace, describe_cluster,
};
use super::print_error;
use crate::backup;

/// How long to wait for the upload of a write. A leader uploads its log every 10 seconds.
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

    /// Returns the path of the backups, if they are on this machine.
    pub(super) fn local_path(&self) -> Option<&Path> {
        match self.place.split_once("://") {
            Some(("file", path)) => Some(Path::new(path)),
            Some(_) => None,
            None => Some(Path::new(&self.place)),
        }
    }

    /// Finds the state, and prints the warnings about it. `namespace` is the one that the user wants, if only one.
    pub(super) fn find(
        &self,
        namespace: Option<&str>,
        salvages: bool,
        workplace: &Workplace,
    ) -> Result<Outcome, Failure> {
        let words = std::env::args_os().skip(1);
        let words = words.map(|word| word.to_string_lossy().into_owned());
        let command = &CommandLine::new(words, &self.place, namespace);

        let Some(choice) = self.choice() else {
            let mut found = Found::from(Source::find(&self.place)?);
            found.omitted = lines("warning", &found.later_states(None, command));
            return Ok(Outcome::Found(found));
        };
        if self.place == "-" {
            let message = "standard input has one backup; omit --latest and --before";
            return Err(Failure::new(SETTINGS, message));
        }

        if self.local_path().is_some_and(Path::is_file) {
            let message = format!(
                "{} is one backup; for {choice}, name its folder instead",
                self.place
            );
            return Err(Failure::new(DATA, message));
        }

        let folder = Folder::open(&self.place)?;
        let search = Search {
            choice,
            command,
            patience: PATIENCE,
            workplace,
            salvages,
        };
        let mut outcome = search.run(&folder)?;

        match &mut outcome {
            Outcome::Found(found) => {
                warn(&found.warnings);
                let future = self.before.and_then(|it| in_future(it, backup::now()));
                warn(future.as_slice());

                // Later writes are no surprise for somebody who asks for an earlier moment.
                let kind = if self.latest { "warning" } else { "note" };
                let later = found.later_states(Some((&folder.url, choice)), command);
                found.omitted = lines(kind, &later);
            }
            Outcome::Broken(broken) => warn(&broken.warnings),
        }
        Ok(outcome)
    }

    /// Returns a line for each backup below the URL, and then for each period of a log. Both start with the newest. The
    /// second text describes the clusters.
    pub(super) fn list(&self) -> Result<(String, String), Failure> {
        let folder = Folder::open(&self.place)?;
        let catalog = folder.catalog()?;

        let (mut backups, mut periods) = (Vec::new(), Vec::new());
        let mut clusters = String::new();
        for cluster in &catalog.clusters {
            for (url, archive) in &cluster.archives {
                periods.extend(archive.periods().into_iter().map(|period| (period, url)));
                backups.extend(archive.backups.iter().map(|file| (file, url)));
            }
            let description = describe_cluster(&folder, &catalog, cluster);
            let _ = writeln!(clusters, "\n{description}  folder   {}", cluster.url());
        }
        if clusters.is_empty() {
            clusters = format!(
                "{} has no backup; check the URL, and that the storage is mounted\n",
                folder.url
            );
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
        Ok((text, clusters))
    }
}

/// Returns a line for each warning or note.
fn lines(kind: &str, messages: &[String]) -> String {
    messages
        .iter()
        .map(|message| format!("{kind}: {message}\n"))
        .collect()
}

fn warn(messages: &[String]) {
    print_error(&lines("warning", messages));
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

/// Parses a revision or a date. Each date has a dash.
fn parse_limit(text: &str) -> Result<Limit, String> {
    if let Ok(revision) = text.parse() {
        return Ok(Limit::Revision(revision));
    }
    let expected = "not a time, such as 2026-01-31T12:00:00 in UTC or 2026-01-31T21:00:00+09:00, and not a revision";
    match parse_past(text) {
        Ok(Moment::Date(date)) => Ok(Limit::Date(date)),
        _ => Err(expected.to_owned()),
    }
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
}
