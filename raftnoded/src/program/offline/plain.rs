//! Finds the nearest plain backup before a limit that is sound.
//!
//! A backup is read only if it would be used, because a log usually gets further.

use std::{cmp::Reverse, collections::VecDeque};

use common::types::BackupFile;
use raftnoded_state::state_machine;

use super::{
    folder::{Folder, Schedule},
    limit::Limit,
    replay::foreign,
    source::Source,
};
use crate::backup::{Mark, is_base};

/// The plain backups of a cluster, the nearest to a limit first.
pub(super) struct Plains<'a> {
    limit: Limit,
    /// Those that are not ruled out yet.
    candidates: VecDeque<(&'a Folder, &'a BackupFile)>,
    /// The revision of each one that was wanted and cannot be read, and the reason.
    pub(super) damaged: Vec<(u64, String)>,
    /// A warning for each one that belongs to another cluster.
    pub(super) foreign: Vec<String>,
}

impl<'a> Plains<'a> {
    pub(super) fn new(schedules: &'a [Schedule], limit: Limit) -> Self {
        let is_candidate =
            |file: &&BackupFile| !is_base(&file.name) && limit.admits(Mark::of(file));

        let mut candidates = Vec::new();
        for schedule in schedules {
            let files = schedule.files.backups.iter().filter(is_candidate);
            candidates.extend(files.map(|file| (&schedule.folder, file)));
        }
        candidates.sort_by_key(|(_, file)| match limit {
            Limit::Date(_) => Reverse((file.date, file.revision)),
            Limit::Revision(_) => Reverse((file.revision, file.date)),
        });

        Self {
            limit,
            candidates: candidates.into(),
            damaged: Vec::new(),
            foreign: Vec::new(),
        }
    }

    /// Takes the nearest sound backup, unless its revision is of no use. Returns it with its state.
    pub(super) fn take(&mut self, is_useful: impl Fn(u64) -> bool) -> Option<(Source, Mark)> {
        while is_useful(self.candidates.front()?.1.revision) {
            let (folder, file) = self.candidates.pop_front()?;
            let source = folder.source(&file.name);

            if let Some(cluster) = folder.foreign_cluster_of(file) {
                self.foreign.push(foreign(&source.to_string(), cluster));
                continue;
            }
            match self.check(source, file) {
                Ok(None) => {}
                Ok(found) => return found,
                Err(problem) => self.damaged.push((file.revision, problem)),
            }
        }
        None
    }

    /// Verifies a backup. Returns `None` if its state is later than its name, and beyond the limit.
    fn check(&self, source: Source, file: &BackupFile) -> Result<Option<(Source, Mark)>, String> {
        let mark = match self.limit {
            Limit::Date(_) => source.state(file).map_err(|failure| failure.to_string())?,
            Limit::Revision(_) => Mark::of(file),
        };
        if !self.limit.admits_state(mark) {
            return Ok(None);
        }

        let stream = source.open().map_err(|failure| failure.to_string())?;
        let verified = state_machine::verify(stream);
        let verified = verified.map_err(|error| format!("{source} cannot be read: {error}"))?;
        Ok(Some((source.verified(verified), mark)))
    }
}
