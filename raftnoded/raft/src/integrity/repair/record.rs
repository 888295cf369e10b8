//! The record of the latest repairs. Each takes moments, so a failing disk would go unnoticed without it.
//!
//! Its file has a line for each repair, with the seconds since 1970. A word follows unless the whole state was replaced.

use std::{io, path::PathBuf, time::Duration};

use common::types::{Problem, ProblemCode};

use crate::{peer::date::wall_clock, storage::machine::files::SnapshotFiles};

const FILE: &str = "repairs";

/// How long a repair is remembered, and how long its damaged files are kept.
pub const DAY: Duration = Duration::from_secs(24 * 3600);

/// The subject of a repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repaired {
    /// The whole state, at a start.
    State,
    /// The log, or a file of a running member.
    File,
}

/// The repairs of the last day.
pub struct Repairs(Vec<(u64, Repaired)>);

impl Repairs {
    pub fn path(files: &SnapshotFiles) -> PathBuf {
        files.path().with_file_name(FILE)
    }

    /// Reads the record. Blocks.
    pub fn read(files: &SnapshotFiles) -> Self {
        let parse = |line: &str| match line.split_once(' ') {
            None => Some((line.parse().ok()?, Repaired::State)),
            Some((at, _)) => Some((at.parse().ok()?, Repaired::File)),
        };
        let text = files.read(FILE);
        let all = text.lines().filter_map(parse);
        Self(
            all.filter(|(at, _)| wall_clock().as_secs().abs_diff(*at) < DAY.as_secs())
                .collect(),
        )
    }

    /// Adds a repair to the record. Blocks.
    pub fn add(files: &SnapshotFiles, subject: Repaired) -> io::Result<()> {
        let now = wall_clock().as_secs();
        let all = Self::read(files).0.into_iter().chain([(now, subject)]);
        let lines = all.map(|(at, subject)| match subject {
            Repaired::State => format!("{at}\n"),
            Repaired::File => format!("{at} file\n"),
        });
        files.replace(FILE, String::from_iter(lines))
    }

    pub fn count(&self, subject: Repaired) -> usize {
        self.0.iter().filter(|it| it.1 == subject).count()
    }

    pub(super) fn problem(&self, name: &str) -> Option<Problem> {
        let how_often = match self.0.len() {
            0 => return None,
            1 => "once".to_owned(),
            count => format!("{count} times"),
        };
        let message = format!("{name} has repaired damaged files {how_often} within a day");
        Some(Problem::new(ProblemCode::Repaired, message))
    }
}
