//! The state that a command uses, and what the user must know about it.

use raftnoded_state::state_machine;

use super::{
    Choice, Source,
    advice::CommandLine,
    clusters::Portrait,
    later::{Chosen, later_states},
};
use crate::backup::Mark;

/// A backup, or the result of a replay.
pub(crate) struct Found {
    pub(crate) source: Source,
    /// The end of the replay, if there was one.
    pub(crate) reached: Option<Mark>,
    pub(crate) warnings: Vec<String>,
    /// The lines about the later states in the storage.
    pub(crate) omitted: String,
}

impl From<Source> for Found {
    fn from(source: Source) -> Self {
        Self {
            source,
            reached: None,
            warnings: Vec::new(),
            omitted: String::new(),
        }
    }
}

impl Found {
    /// Returns some lines that name the cluster and the moment. A pipe has none, because it can be read only once.
    pub(crate) fn describe(&self) -> String {
        let replay = self.reached.map(|it| format!("the replay reached {it}\n"));
        let portrait = (!self.source.is_pipe()).then(|| Portrait::of(&self.source));
        let portrait = portrait.flatten().map(|it| it.describe(self.mark()));
        replay.unwrap_or_default() + &portrait.unwrap_or_default()
    }

    /// Returns the revision and the date of the state, if it has a date.
    pub(super) fn mark(&self) -> Option<Mark> {
        let of_content = || {
            let date = self.source.date().ok()??;
            let (header, _) =
                state_machine::namespaces_of_snapshot(self.source.open().ok()?).ok()?;
            let revision = header.applied?.index;
            Some(Mark { revision, date })
        };
        let of_name = || self.source.schedule()?.1;
        self.reached.or_else(of_content).or_else(of_name)
    }

    /// Returns a sentence for each later state in the storage. `search` has the URL and the choice that have led to
    /// this one, unless the user has named a file.
    pub(crate) fn later_states(
        &self,
        search: Option<(&str, Choice)>,
        command: &CommandLine,
    ) -> Vec<String> {
        let Some((folder, named)) = self.source.schedule() else {
            return Vec::new();
        };
        let Some(mark) = self.reached.or(named) else {
            return Vec::new();
        };

        let newest_in =
            search.and_then(|(url, choice)| matches!(choice, Choice::Latest).then_some(url));
        let chosen = Chosen {
            folder: &folder,
            mark,
            is_deliberate: matches!(search, Some((_, Choice::Before(_)))),
            newest_in,
        };
        later_states(&chosen, command)
    }
}
