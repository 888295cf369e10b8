//! The machine of one member: its disk, its clocks and its process.

use std::{
    fs::File,
    io::Write,
    mem,
    os::unix::process::ExitStatusExt,
    panic,
    path::{Path, PathBuf},
    process::{Command, ExitStatus},
    sync::{
        Arc, Once,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use daemon::program::simulated::{self, SimulatedDisk};
use futures::FutureExt;
use parking_lot::Mutex;
use rustix::process::Signal;
use tokio::{runtime::Runtime, sync::watch, task::JoinHandle, time};
use tracing::{Dispatch, dispatcher};

use super::{BUSY_STEP, network::Host, system::Context};
use crate::harness::cluster::Process;

/// The events that a member logs by default.
const LOG_FILTER: &str = "warn,audit=info,raftnode=info,openraft=error,tarpc=off";

/// The exit code of the daemon after a panic.
const PANICKED: i32 = 101;

/// The machine of a member. It survives the member's processes.
pub(crate) struct Machine {
    pub(super) host: Host,
    data: PathBuf,
    disk: Mutex<SimulatedDisk>,
    is_disk_stalled: AtomicBool,
    /// The nanoseconds by which the monotonic clock has jumped.
    pub(super) jumped: AtomicU64,
    /// The seconds by which the wall clock is ahead.
    pub(super) ahead: AtomicI64,
    log: Mutex<Option<Arc<File>>>,
    state: Mutex<State>,
}

enum State {
    Running(Running),
    Exited(ExitStatus),
}

/// A process. Dropping its runtime ends all its tasks, and closes its sockets.
struct Running {
    /// Its clock is paused. So it jumps to the end of a step as soon as all tasks wait, and no other thread works
    /// for them.
    runtime: Runtime,
    main: JoinHandle<u8>,
    shutdown: watch::Sender<bool>,
    events: Dispatch,
    is_stopped: bool,
}

impl Machine {
    pub(super) fn new(host: Host, data: &Path) -> Self {
        Self {
            host,
            data: data.to_owned(),
            disk: Mutex::default(),
            is_disk_stalled: AtomicBool::default(),
            jumped: AtomicU64::default(),
            ahead: AtomicI64::default(),
            log: Mutex::default(),
            state: Mutex::new(State::Exited(ExitStatus::default())),
        }
    }

    /// Lets syncs of the log hang, or continue.
    pub(crate) fn stall_disk(&self, is_stalled: bool) {
        self.is_disk_stalled.store(is_stalled, Relaxed);
    }

    /// Returns the free bytes that the member sees.
    pub(crate) fn free_space(&self) -> u64 {
        self.disk.lock().free.load(Relaxed)
    }

    /// Sets the free bytes that the member sees.
    pub(crate) fn set_free_space(&self, bytes: u64) {
        self.disk.lock().free.store(bytes, Relaxed);
    }

    /// Sets the wall clock this many seconds ahead of the true date.
    pub(crate) fn set_date_ahead(&self, seconds: i64) {
        self.ahead.store(seconds, Relaxed);
    }

    /// Advances the monotonic clock, as if the machine had been suspended.
    pub(crate) fn jump(&self, time: Duration) {
        self.jumped.fetch_add(time.as_nanos() as u64, Relaxed);
    }

    /// Erases the log. Without its directory, it would look like the log of another member.
    pub(crate) fn erase_log(&self) {
        self.disk.lock().crash(0, |_| false);
    }

    pub(super) fn start(self: Arc<Self>, command: &Command, log: File) -> impl Process + use<> {
        if !self.data.exists() {
            self.erase_log();
        }
        let log = Arc::new(log);
        *self.log.lock() = Some(Arc::clone(&log));
        let events = tracing_subscriber::fmt().json().flatten_event(true);
        let events = events.with_target(false).with_env_filter(LOG_FILTER);
        let events = Dispatch::new(events.with_writer(log).finish());
        let context = Context::on(&self);
        let _entered = context.clone().enter();
        let inherited = events.clone();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .start_paused(true)
            .on_thread_start(move || {
                // Both last until the thread ends.
                mem::forget(context.clone().enter());
                mem::forget(dispatcher::set_default(&inherited));
            })
            .build()
            .expect("runtime");
        let arguments = [command.get_program()].into_iter();
        let arguments = arguments.chain(command.get_args()).map(Into::into);
        let (shutdown, stopping) = watch::channel(false);
        let main = simulated::run(arguments.collect(), self.disk.lock().clone(), stopping);
        *self.state.lock() = State::Running(Running {
            main: runtime.spawn(main),
            runtime,
            shutdown,
            events,
            is_stopped: false,
        });
        self
    }

    /// Runs the process until all its tasks wait, and syncs the disk. Returns whether there was a sync.
    pub(super) fn step(self: &Arc<Self>) -> bool {
        if let Some(code) = self.run_tasks() {
            self.end(ExitStatus::from_raw(code << 8));
        }
        let disk = self.disk.lock();
        let syncs = disk.needs_sync() && !self.is_disk_stalled.load(Relaxed);
        if syncs {
            disk.sync(disk.unsynced().end);
        }
        syncs
    }

    /// Returns the exit code if the process has just ended.
    fn run_tasks(self: &Arc<Self>) -> Option<i32> {
        let State::Running(process) = &mut *self.state.lock() else {
            return None;
        };
        if process.is_stopped {
            return None;
        }
        let _entered = Context::on(self).enter();
        let _events = dispatcher::set_default(&process.events);
        process.runtime.block_on(async {
            time::advance(Instant::now() - time::Instant::now().into_std()).await;
            time::sleep(BUSY_STEP).await;
        });
        let ended = (&mut process.main).now_or_never()?;
        Some(ended.map_or(PANICKED, i32::from))
    }

    /// Ends the process. The disk loses what was not synced, as in a power cut.
    fn end(self: &Arc<Self>, status: ExitStatus) {
        let mut state = self.state.lock();
        let State::Running(_) = *state else { return };
        let disk = self.disk.lock().clone();
        disk.crash(disk.unsynced().start, |_| true);
        let _entered = Context::on(self).enter();
        if let State::Running(process) = mem::replace(&mut *state, State::Exited(status)) {
            process.runtime.shutdown_background();
        }
    }
}

impl Process for Arc<Machine> {
    fn id(&self) -> u32 {
        panic!("a simulated member has no process id");
    }

    fn signal(&self, signal: Signal) {
        if signal == Signal::KILL {
            return self.end(ExitStatus::from_raw(signal.as_raw()));
        }
        let State::Running(process) = &mut *self.state.lock() else {
            return;
        };
        match signal {
            Signal::TERM | Signal::INT => drop(process.shutdown.send_replace(true)),
            Signal::STOP | Signal::CONT => process.is_stopped = signal == Signal::STOP,
            _ => panic!("{signal:?} needs a real process"),
        }
    }

    fn try_wait(&mut self) -> Option<ExitStatus> {
        match *self.state.lock() {
            State::Running(_) => None,
            State::Exited(status) => Some(status),
        }
    }

    fn wait(&mut self) -> ExitStatus {
        self.try_wait().expect("the process was killed")
    }
}

/// Writes each panic of a simulated member to its log, where the cluster looks for it at the end of the test.
pub(super) fn log_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let default = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            let log = Context::with(|context| context.machine.as_ref()?.log.lock().clone());
            if let Some(mut log) = log.flatten() {
                let _ = writeln!(log, "{panic}");
            }
            default(panic);
        }));
    });
}
