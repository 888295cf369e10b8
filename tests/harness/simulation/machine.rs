//! The machines of the members, their processes and their logs.

use std::{
    env,
    fs::File,
    io::{self, Write},
    mem::ManuallyDrop,
    os::unix::process::ExitStatusExt,
    panic,
    process::ExitStatus,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use daemon::program::simulated;
use parking_lot::Mutex;
use rustix::process::Signal;
use simulator::{Crash, Ending, Machine};
use tokio::sync::watch;

use crate::harness::cluster::{Member, Process};

/// The events that a member logs by default.
const LOG_FILTER: &str = "warn,audit=info,raftnode=info,openraft=error,tarpc=off";

/// With this variable, the story has the logs of all members. Its value is 1, or a filter for the logs.
const TRACE: &str = "RAFTNODE_TRACE";

/// The memory of a machine, and that of a member's process.
const MEMORY: u64 = 8 << 30;
const RESIDENT: u64 = 64 << 20;

/// The machines, each with the log of its member.
static MACHINES: Mutex<Vec<(&Machine, Option<File>)>> = Mutex::new(Vec::new());

static COMPACTS_OFTEN: AtomicBool = AtomicBool::new(false);

/// Returns the machine of a member.
pub(crate) fn machine(member: &Member) -> &'static Machine {
    let mut machines = MACHINES.lock();
    if let Some((machine, _)) = machines.iter().find(|it| it.0.directory() == member.data()) {
        return machine;
    }
    let machine = Machine::new(member.data());
    machines.push((machine, None));
    machine
}

/// Lets members that start from now on compact their log as often as with RocksDB.
pub(crate) fn compact_often() {
    COMPACTS_OFTEN.store(true, Relaxed);
}

/// Connects the daemon to the machines. Its events and panics go to the log of its member.
pub(super) fn prepare() {
    simulated::DESCRIBE.get_or_init(|| describe);
    simulated::OBSERVER.get_or_init(|| super::trap::observe);
    if let Ok(bug) = env::var(super::BUG) {
        simulated::arm(&format!("broken.{bug}")).expect("a deliberate bug");
    }
    let filter = env::var(TRACE).ok().filter(|it| it != "1");
    let events = tracing_subscriber::fmt().json().flatten_event(true);
    let events = events.with_env_filter(filter.as_deref().unwrap_or(LOG_FILTER));
    events.with_target(false).with_writer(|| Log).init();
    let default = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        let _ = Log.write(format!("{panic}\n").as_bytes());
        default(panic);
    }));
}

fn describe() -> Option<simulated::Machine> {
    Some(simulated::Machine {
        available_memory: MEMORY,
        resident_memory: RESIDENT,
        disk_bytes: Machine::current()?.capacity(),
        free_disk_bytes: Machine::current()?.free_space(),
        compacts_often: COMPACTS_OFTEN.load(Relaxed),
    })
}

/// The log of the member whose thread writes to it.
struct Log;

impl Write for Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let Some(machine) = Machine::current() else {
            return Ok(line.len());
        };
        if env::var_os(TRACE).is_some() {
            let name = machine.directory().file_name().unwrap_or_default();
            let line = String::from_utf8_lossy(line);
            // The story has its own times.
            let fields = line.split_once("Z\",").map_or(&*line, |it| it.1);
            super::tell(format_args!("    {} {}", name.display(), fields.trim_end()));
        }
        with_log(machine, |log| log.as_ref().expect("log").write(line))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn with_log<T>(machine: &Machine, use_it: impl FnOnce(&mut Option<File>) -> T) -> T {
    let mut machines = MACHINES.lock();
    let found = machines.iter_mut().find(|it| std::ptr::eq(it.0, machine));
    use_it(&mut found.expect("machine").1)
}

/// Starts a member. Its events go to `log`.
pub(crate) fn start(member: &Member, log: File) -> impl Process + use<> {
    let (machine, command) = (machine(member), member.command());
    with_log(machine, |place| *place = Some(log));
    let arguments = [command.get_program()].into_iter();
    let arguments = Vec::from_iter(arguments.chain(command.get_args()).map(Into::into));
    let (shutdown, stopping) = watch::channel(false);
    machine.start(move || simulated::run(arguments, stopping));
    Running {
        machine,
        shutdown: ManuallyDrop::new(shutdown),
    }
}

struct Running {
    machine: &'static Machine,
    /// Dropping it would wake the runtime of a killed process, through a file that is closed.
    shutdown: ManuallyDrop<watch::Sender<bool>>,
}

impl Process for Running {
    fn id(&self) -> u32 {
        panic!("a simulated member has no process id");
    }

    fn signal(&self, signal: Signal) {
        match signal {
            _ if self.machine.ending().is_some() => {}
            // This is the worst case: the disk loses all that was not synced.
            Signal::KILL => self.machine.crash(Crash {
                survival: 0.0,
                is_silent: false,
            }),
            Signal::TERM | Signal::INT => drop(self.shutdown.send_replace(true)),
            Signal::STOP | Signal::CONT => self.machine.set_frozen(signal == Signal::STOP),
            _ => panic!("{signal:?} needs a real process"),
        }
    }

    fn try_wait(&mut self) -> Option<ExitStatus> {
        Some(ExitStatus::from_raw(match self.machine.ending()? {
            Ending::Exited(code) => i32::from(code) << 8,
            Ending::Killed => Signal::KILL.as_raw(),
        }))
    }

    fn wait(&mut self) -> ExitStatus {
        self.try_wait().expect("the process was killed")
    }
}
