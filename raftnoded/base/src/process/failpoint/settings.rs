//! The parsed variable, and how often each point was reached.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use rustix::io::Errno;

use super::names::{Point, Switch};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Kills the process with SIGKILL.
    Kill,
    Fail(Errno),
    Delay(Duration),
}

impl Action {
    fn parse(text: &str) -> Option<Self> {
        match text {
            "kill" => Some(Self::Kill),
            "eio" => Some(Self::Fail(Errno::IO)),
            "enospc" => Some(Self::Fail(Errno::NOSPC)),
            _ => {
                let time = text.strip_prefix("delay(")?.strip_suffix(')')?;
                humantime::parse_duration(time).ok().map(Self::Delay)
            }
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill => f.write_str("kill"),
            Self::Fail(error) => error.fmt(f),
            Self::Delay(delay) => write!(f, "delay({})", humantime::format_duration(*delay)),
        }
    }
}

#[derive(Debug)]
struct Trigger {
    action: Action,
    /// The only time at which it acts, counted from 1.
    only: Option<u64>,
    reached: AtomicU64,
}

pub(super) struct Hit {
    pub(super) action: Action,
    /// How often the point was reached.
    pub(super) time: u64,
    pub(super) first: bool,
}

#[derive(Debug, Default)]
pub struct Settings {
    triggers: BTreeMap<Point, Trigger>,
    switches: BTreeSet<Switch>,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "\"{part}\" is not understood. Parts are separated by \";\": a switch ({}), or \
     POINT=ACTION or POINT=ACTION@N, where the action is kill, eio, enospc or delay(TIME), N counts \
     from 1, and the point, given once, is one of {}",
    list(Switch::ALL.iter().map(|one| one.name())),
    list(Point::ALL.iter().map(|one| one.name()))
)]
pub struct SettingsError {
    part: String,
}

fn list<'a>(names: impl Iterator<Item = &'a str>) -> String {
    names.collect::<Vec<_>>().join(", ")
}

impl Settings {
    pub(super) fn parse(text: &str) -> Result<Self, SettingsError> {
        let mut settings = Self::default();
        for part in text
            .split(';')
            .map(str::trim)
            .filter(|part| !part.is_empty())
        {
            settings.add(part).ok_or_else(|| SettingsError {
                part: part.to_owned(),
            })?;
        }
        Ok(settings)
    }

    fn add(&mut self, part: &str) -> Option<()> {
        let Some((name, what)) = part.split_once('=') else {
            self.switches.insert(Switch::named(part)?);
            return Some(());
        };
        let (action, only) = match what.split_once('@') {
            Some((action, time)) => (action, Some(time.parse().ok().filter(|time| *time > 0)?)),
            None => (what, None),
        };
        let trigger = Trigger {
            action: Action::parse(action)?,
            only,
            reached: AtomicU64::new(0),
        };
        let former = self.triggers.insert(Point::named(name)?, trigger);
        former.is_none().then_some(())
    }

    pub(super) fn has(&self, switch: Switch) -> bool {
        self.switches.contains(&switch)
    }

    /// Counts a visit, and returns the action that is due.
    pub(super) fn hit(&self, point: Point) -> Option<Hit> {
        let trigger = self.triggers.get(&point)?;
        let time = trigger.reached.fetch_add(1, Ordering::Relaxed) + 1;
        trigger.only.is_none_or(|only| only == time).then(|| Hit {
            action: trigger.action,
            time,
            first: trigger.only.is_some() || time == 1,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failpoint_acts_only_at_its_time() {
        let text = " wal.sync.before=eio@2;apply.before=delay(200ms) ; wal.unsynced;";
        let settings = Settings::parse(text).unwrap();
        assert!(settings.has(Switch::Unsynced) && !settings.has(Switch::SkipSync));
        assert!(settings.hit(Point::ApplyAfter).is_none());
        assert!(settings.hit(Point::WalSyncBefore).is_none());
        let hit = settings.hit(Point::WalSyncBefore).unwrap();
        assert_eq!((hit.action, hit.time), (Action::Fail(Errno::IO), 2));
        assert!(settings.hit(Point::WalSyncBefore).is_none());
        let delay = Action::Delay(Duration::from_millis(200));
        for first in [true, false] {
            let hit = settings.hit(Point::ApplyBefore).unwrap();
            assert_eq!((hit.action, hit.first), (delay, first));
        }
    }

    #[test]
    fn unknown_failpoints_are_rejected_with_all_valid_names() {
        for part in [
            "wal.sink.before=eio",
            "wal.sync.before",
            "wal.unsynced=kill",
            "wal.sync.before=panic",
            "wal.sync.before=kill@0",
            "wal.sync.before=kill@x",
            "apply.before=delay(soon)",
            "apply.before=",
        ] {
            let words = Settings::parse(part).unwrap_err().to_string();
            for name in [part, "broken.no_sessions", "snapshot.install.after", "eio"] {
                assert!(words.contains(name), "{words}");
            }
        }
        let twice = "apply.before=kill@1;apply.before=kill@2";
        assert!(Settings::parse(twice).is_err());
        assert!(Settings::parse("").is_ok());
    }
}
