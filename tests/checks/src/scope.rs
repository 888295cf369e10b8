//! Reads `scope.toml`, which says where the checks are, and which conditions there are excused.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use crate::{Files, Result};

const FILE: &str = "tests/checks/scope.toml";

/// This starts an excuse that names a test.
const TEST: &str = "test ";

/// Why a simulation need not reach a condition.
pub(crate) enum Excuse {
    /// It protects no guarantee, or its removal cannot change a result.
    NoCheck,
    /// No simulated member can reach it, but the test with this name does.
    Tested(String),
}

/// The conditions of one file by their excuse. Each is `*`, a function, or `function: part of the condition`.
type Excuses = BTreeMap<String, Vec<String>>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Scope {
    /// The files and folders of each area.
    areas: BTreeMap<String, Vec<String>>,
    /// The excuses by the path of their file.
    excuses: BTreeMap<String, Excuses>,
    /// The files and patterns that a condition has matched.
    #[serde(skip)]
    used: BTreeSet<(String, String)>,
}

impl Scope {
    /// Reads the scope, and verifies that its paths and tests exist.
    pub(crate) fn parse(files: &Files) -> Result<Self> {
        let text = files.get(FILE).ok_or(format!("{FILE} is missing"))?;
        let scope: Self = toml::from_slice(text).map_err(|error| format!("{FILE}: {error}"))?;

        for start in scope.areas.values().flatten() {
            if !files.keys().any(|path| path.starts_with(start)) {
                return Err(format!("{FILE} names {start}, which does not exist").into());
            }
        }

        let sources = files.iter().filter(|(path, _)| path.ends_with(".rs"));
        let sources = Vec::from_iter(sources.map(|(_, it)| String::from_utf8_lossy(it)));
        for excuse in scope.excuses.values().flat_map(BTreeMap::keys) {
            if let Some(test) = excuse.strip_prefix(TEST)
                && let definition = format!("fn {test}(")
                && !sources.iter().any(|it| it.contains(&definition))
            {
                return Err(format!("{FILE} names the test {test}, which does not exist").into());
            }
        }
        Ok(scope)
    }

    /// Returns the area of a source file. The longest path that matches decides.
    pub(crate) fn area_of(&self, path: &str) -> Option<String> {
        let is_test = path.contains("/tests") || path.contains("/fuzz");
        if is_test || !path.ends_with(".rs") {
            return None;
        }

        let areas = self.areas.iter();
        let starts = areas.flat_map(|(area, starts)| starts.iter().map(move |start| (area, start)));
        let matching = starts.filter(|(_, start)| path.starts_with(*start));
        let (area, _) = matching.max_by_key(|(_, start)| start.len())?;
        Some(area.clone())
    }

    /// Returns the excuse of a condition. The longest pattern that matches decides.
    pub(crate) fn excuse(&mut self, path: &str, function: &str, text: &str) -> Option<Excuse> {
        let matches = |pattern: &str| match pattern.split_once(": ") {
            Some((name, part)) => name == function && text.contains(part),
            None => pattern == "*" || pattern == function,
        };
        let excuses = self.excuses.get(path)?.iter();
        let patterns = excuses.flat_map(|(why, patterns)| patterns.iter().map(move |it| (why, it)));
        let matching = patterns.filter(|(_, pattern)| matches(pattern));
        let (why, pattern) = matching.max_by_key(|(_, pattern)| pattern.len())?;

        self.used.insert((path.to_owned(), pattern.clone()));
        let test = why.strip_prefix(TEST).map(str::to_owned);
        Some(test.map_or(Excuse::NoCheck, Excuse::Tested))
    }

    /// Fails if an excuse has outlived its condition. It might otherwise excuse a new one.
    pub(crate) fn check_use(&self) -> Result<()> {
        let mut unused = String::new();
        for (path, excuses) in &self.excuses {
            for pattern in excuses.values().flatten() {
                if !self.used.contains(&(path.clone(), pattern.clone())) {
                    unused += &format!("\n{path}: {pattern:?}");
                }
            }
        }

        match unused.is_empty() {
            true => Ok(()),
            false => {
                Err(format!("no condition matches these excuses; update {FILE}:{unused}").into())
            }
        }
    }
}
