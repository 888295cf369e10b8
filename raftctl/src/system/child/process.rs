//! The processes of this machine, as the `/proc` of Linux shows them. Without it, there are none.

use std::{collections::HashSet, fmt, fs, path::Path, process, str, sync::LazyLock};

use rustix::process::{Pid, Signal, getpid, kill_process};

/// How often a list looks for new processes.
const ROUNDS: usize = 16;

/// Whether `/proc` has the ids that this program uses. It may be that of another PID namespace.
static IS_VISIBLE: LazyLock<bool> = LazyLock::new(|| {
    let own = process::id().to_string();
    cfg!(target_os = "linux") && fs::read_link("/proc/self").is_ok_and(|it| it == Path::new(&own))
});

/// Identifies one process. An id alone can be reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Identity {
    pub(super) id: Pid,
    /// The time of its start, in ticks of the clock.
    pub(super) start: u64,
}

impl fmt::Display for Identity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}@{}", self.id.as_raw_pid(), self.start)
    }
}

impl Identity {
    /// Parses the displayed form.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (id, start) = text.split_once('@')?;
        let (id, start) = (parse_id(id)?, start.parse().ok()?);
        Some(Self { id, start })
    }

    pub(super) fn is_running(&self) -> bool {
        Process::read(self.id).is_some_and(|now| now.identity == *self && now.is_running)
    }

    /// Sends a signal. Returns `false` if the process has exited, or may not be signalled.
    pub(super) fn send(&self, signal: Signal) -> bool {
        // A descriptor stays with its process, so the id cannot change hands after the check. Linux has it from 5.3 on.
        #[cfg(target_os = "linux")]
        {
            use rustix::process::{PidfdFlags, pidfd_open, pidfd_send_signal};
            if let Ok(descriptor) = pidfd_open(self.id, PidfdFlags::empty()) {
                return self.is_running() && pidfd_send_signal(descriptor, signal).is_ok();
            }
        }
        self.is_running() && kill_process(self.id, signal).is_ok()
    }
}

/// The state of a process. An id is `None` if it is outside this PID namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Process {
    pub(super) identity: Identity,
    pub(super) parent: Option<Pid>,
    pub(super) group: Option<Pid>,
    pub(super) session: Option<Pid>,
    /// Whether it has not exited.
    pub(super) is_running: bool,
    pub(super) is_suspended: bool,
    /// Its limit of file locks, where the [guard](super::guard) puts its mark.
    pub(super) mark: Option<u64>,
    /// The signals that it catches or blocks, with bit 0 for signal 1.
    pub(super) handled: u64,
    pub(super) ignored: u64,
}

impl Process {
    pub(super) fn current() -> Option<Self> {
        Self::read(getpid())
    }

    pub(super) fn read(id: Pid) -> Option<Self> {
        if !*IS_VISIBLE {
            return None;
        }
        let read = |name| fs::read(format!("/proc/{}/{name}", id.as_raw_pid()));
        // If the id is reused between the two, the limits are those of the newer process, and the identity is dead.
        let (stat, limits) = (read("stat").ok()?, read("limits").unwrap_or_default());
        Self::parse(id, &stat, &String::from_utf8_lossy(&limits))
    }

    fn parse(id: Pid, stat: &[u8], limits: &str) -> Option<Self> {
        // The name comes in parentheses, and may contain any byte.
        let rest = stat.rsplit(|byte| *byte == b')').next()?;
        let fields: Vec<_> = str::from_utf8(rest).ok()?.split_whitespace().collect();
        // The numbers are those of proc_pid_stat(5).
        let field = |number: usize| fields.get(number - 3).copied();
        let start = field(22)?.parse().ok()?;
        let mask = |number| {
            field(number)
                .and_then(|it| it.parse::<u64>().ok())
                .unwrap_or(0)
        };
        let locks = limits.split_once("Max file locks");
        Some(Self {
            identity: Identity { id, start },
            parent: parse_id(field(4)?),
            group: parse_id(field(5)?),
            session: parse_id(field(6)?),
            // The state is that of the first thread, which may exit before the others.
            is_running: !["Z", "X"].contains(&field(3)?) || !["0", "1"].contains(&field(20)?),
            is_suspended: field(3)? == "T",
            mark: locks.and_then(|(_, rest)| rest.split_whitespace().next()?.parse().ok()),
            handled: mask(32) | mask(34),
            ignored: mask(33),
        })
    }

    /// Whether it can react to a standard signal, for example by forwarding it.
    pub(super) fn handles(&self, signal: Signal) -> bool {
        self.handled >> (signal.as_raw() - 1) & 1 == 1
    }

    /// Returns all processes.
    pub(super) fn all() -> Vec<Self> {
        let (mut seen, mut all) = (HashSet::new(), Vec::new());
        // A daemon forks and exits. If it does so after the folder was read, only the next round finds it.
        for _ in 0..ROUNDS {
            let before = seen.len();
            let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
            let ids = entries.filter_map(|entry| parse_id(entry.file_name().to_str()?));
            all.extend(ids.filter(|id| seen.insert(*id)).filter_map(Self::read));
            if seen.len() == before {
                break;
            }
        }
        all
    }
}

fn parse_id(text: &str) -> Option<Pid> {
    Pid::from_raw(text.parse().ok().filter(|id| *id > 0)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_forge_the_state() {
        let id = Pid::from_raw(7).unwrap();
        let parse = |state: &str, threads: u32| {
            let rest = format!(
                "{state} 5 6 0 0 -1 0 0 0 0 0 0 0 0 0 20 0 {threads} 0 99 1 1 0 0 0 0 0 0 0 1 2 4\n"
            );
            let stat = [b"7 (\xff) Z 1 1\n) ", rest.as_bytes()].concat();
            Process::parse(id, &stat, "Max file locks  42  unlimited  locks\n").unwrap()
        };
        let expected = Process {
            identity: Identity { id, start: 99 },
            parent: Pid::from_raw(5),
            group: Pid::from_raw(6),
            session: None,
            is_running: true,
            is_suspended: false,
            mark: Some(42),
            handled: 5,
            ignored: 2,
        };
        assert_eq!(parse("S", 1), expected);
        assert_eq!(parse("Z", 2), expected);
        assert!(!parse("Z", 1).is_running);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_reused_id_gets_no_signal() {
        let own = Process::current().unwrap().identity;
        assert!(own.send(Signal::CONT));
        let start = own.start - 1;
        assert!(!Identity { start, ..own }.send(Signal::CONT));
    }
}
