//! Counts the outcomes of each check, and removes checks. In the copy, this file is the module `common::probe`.

use std::{
    env,
    ffi::OsString,
    fs::File,
    io::Write,
    sync::{
        LazyLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

/// The file that `RAFTNODE_COUNT` names. It gets a line such as `ID=true 4` whenever a count has doubled.
static COUNTS: LazyLock<Option<OsString>> = LazyLock::new(|| env::var_os("RAFTNODE_COUNT"));

/// The checks in `RAFTNODE_REMOVE`, each with the outcome that it always has: `ID=true,ID=false`.
static REMOVED: LazyLock<Vec<(String, bool)>> = LazyLock::new(|| {
    let parse = |removal: &str| {
        let (id, outcome) = removal.split_once('=')?;
        Some((id.to_owned(), outcome.parse().ok()?))
    };
    let list = env::var("RAFTNODE_REMOVE").unwrap_or_default();
    let removals = list.split_terminator(',');
    removals.map(|it| parse(it).expect("ID=OUTCOME")).collect()
});

/// Wraps the condition of a check.
#[macro_export]
macro_rules! probe {
    ($id:literal, $condition:expr) => {{
        static PROBE: $crate::probe::Probe = $crate::probe::Probe::new($id);
        PROBE.pass($condition)
    }};
}

/// The counts of one check.
pub struct Probe {
    id: &'static str,
    /// How often the condition was false, and how often true.
    counts: [AtomicU64; 2],
}

impl Probe {
    /// Creates the probe of a check.
    pub const fn new(id: &'static str) -> Self {
        let counts = [AtomicU64::new(0), AtomicU64::new(0)];
        Self { id, counts }
    }

    /// Counts the outcome of the condition, and returns it unless the check is removed.
    pub fn pass(&self, outcome: bool) -> bool {
        if let Some(path) = &*COUNTS {
            // A process may crash at any time, so the counts cannot wait for its end.
            let count = self.counts[usize::from(outcome)].fetch_add(1, Relaxed) + 1;
            if count.is_power_of_two() {
                let line = format!("{}={outcome} {count}\n", self.id);
                let file = File::options().append(true).open(path);
                let _ = file.and_then(|mut file| file.write_all(line.as_bytes()));
            }
        }

        let removal = REMOVED.iter().find(|(id, _)| id == self.id);
        removal.map_or(outcome, |(_, always)| *always)
    }
}
