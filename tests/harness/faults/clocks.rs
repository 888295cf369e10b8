//! Changes the wall clock of one running member.
//!
//! libfaketime intercepts the clock functions of the process, and reads the offset from a file on every
//! call. The monotonic clock is not changed, as on a real machine.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use crate::harness::cluster::{Cluster, Member};

/// The wall clock of one member.
pub(crate) struct WallClock {
    file: PathBuf,
    /// Current offset in seconds.
    ahead: i64,
}

impl WallClock {
    /// Prepares a clock for a member from its next start on. The initial offset is 0.
    ///
    /// # Errors
    /// Says what is missing on this machine.
    pub(crate) fn of(cluster: &mut Cluster, index: usize) -> Result<Self, String> {
        let library = library().ok_or("libfaketime is missing; `make test-all` installs it")?;
        let file = cluster.directory().join(format!("clock{index}"));
        let member = cluster.member(index);
        member.set_variable("LD_PRELOAD", library);
        member.set_variable("FAKETIME_TIMESTAMP_FILE", &file);
        member.set_variable("FAKETIME_NO_CACHE", "1");
        member.set_variable("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        let mut clock = Self { file, ahead: 0 };
        clock.set(0);
        Ok(clock)
    }

    /// Sets the offset in seconds.
    pub(crate) fn set(&mut self, ahead: i64) {
        // Replace the file atomically, because the member may read it at any time.
        let draft = self.file.with_extension("new");
        fs::write(&draft, format!("{ahead:+}\n")).expect("file is written");
        fs::rename(&draft, &self.file).expect("file is renamed");
        self.ahead = ahead;
    }

    /// Returns whether the last log line of a member has the time of this clock.
    pub(crate) fn is_seen(&self, member: &Member) -> bool {
        let stderr = member.stderr();
        let last = stderr.lines().rev().find_map(|line| {
            let event: serde_json::Value = serde_json::from_str(line).ok()?;
            humantime::parse_rfc3339(event["timestamp"].as_str()?).ok()
        });
        let distance = Duration::from_secs(self.ahead.unsigned_abs());
        let now = SystemTime::now();
        let expected = if self.ahead < 0 {
            now - distance
        } else {
            now + distance
        };
        // The last line may be old.
        let near = Duration::from_secs(60);
        last.is_some_and(|last| last > expected - near && last < expected + near)
    }
}

/// Returns the path of libfaketime on Debian and similar systems.
fn library() -> Option<PathBuf> {
    let directories = fs::read_dir("/usr/lib").into_iter().flatten().flatten();
    let mut places = directories
        .map(|directory| directory.path())
        .chain([Path::new("/usr/lib").to_owned()]);
    places.find_map(|place| {
        let library = place.join("faketime/libfaketime.so.1");
        library.exists().then_some(library)
    })
}
