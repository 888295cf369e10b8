//! Ctrl-C and other signals.
//!
//! Ctrl-C ends the program ([`interrupted`]), except while a command handles signals itself
//! ([`Signals`]) or an editor has the terminal ([`hold`]).

use std::{
    collections::VecDeque,
    fs::File,
    os::unix::net,
    sync::atomic::{AtomicUsize, Ordering},
};

use rustix::process::{Signal, getpid};
use signal_hook::iterator::{backend::SignalDelivery, exfiltrator::WithRawSiginfo};
use tokio::{
    io::AsyncReadExt,
    net::UnixStream,
    signal::unix::{self, SignalKind},
};

use super::prompt::restore_terminal;
use crate::output::{Exit, Failure};

/// The signals that cannot be caught, or that report an event or a fault of this very process.
const OWN: [Signal; 10] = [
    Signal::KILL,
    Signal::STOP,
    Signal::CHILD,
    Signal::PIPE,
    Signal::BUS,
    Signal::FPE,
    Signal::ILL,
    Signal::SEGV,
    Signal::SYS,
    Signal::TRAP,
];

/// The signals that suspend and resume a process.
const JOB_CONTROL: [Signal; 4] = [Signal::TSTP, Signal::TTIN, Signal::TTOU, Signal::CONT];

/// The number of guards: a command that handles signals may open an editor.
static GUARDS: AtomicUsize = AtomicUsize::new(0);

/// While it exists, Ctrl-C does not end the program.
pub(crate) struct InterruptGuard(());

/// Prevents Ctrl-C from ending the program.
pub(crate) fn hold() -> InterruptGuard {
    GUARDS.fetch_add(1, Ordering::Relaxed);
    InterruptGuard(())
}

impl Drop for InterruptGuard {
    fn drop(&mut self) {
        GUARDS.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Returns when the user presses Ctrl-C to end the program.
pub(crate) async fn interrupted() {
    // Without a handler, the signal ends the process.
    if let Ok(mut interrupts) = unix::signal(SignalKind::interrupt()) {
        while interrupts.recv().await.is_some() {
            if GUARDS.load(Ordering::Relaxed) == 0 {
                return;
            }
        }
    }
    std::future::pending().await
}

impl From<Signal> for Failure {
    fn from(caught: Signal) -> Self {
        Self::Silent(ended_by(caught.as_raw()))
    }
}

/// Returns the exit code that shells use for a process ended by a signal: 130 for Ctrl-C.
pub(crate) fn ended_by(signal: i32) -> Exit {
    Exit(u8::try_from(128 + signal).unwrap_or(u8::MAX))
}

/// Parses the name of a signal, such as `HUP` or `SIGHUP`.
pub(crate) fn parse(name: &str) -> Result<Signal, &'static str> {
    let name = name.to_ascii_uppercase();
    match name.strip_prefix("SIG").unwrap_or(&name) {
        "HUP" => Ok(Signal::HUP),
        "INT" => Ok(Signal::INT),
        "QUIT" => Ok(Signal::QUIT),
        "TERM" => Ok(Signal::TERM),
        "USR1" => Ok(Signal::USR1),
        "USR2" => Ok(Signal::USR2),
        "WINCH" => Ok(Signal::WINCH),
        _ => Err("use HUP, INT, QUIT, TERM, USR1, USR2 or WINCH"),
    }
}

/// A signal that has arrived.
#[derive(Clone, Copy)]
pub(crate) struct Caught {
    pub(crate) signal: Signal,
    /// Whether the terminal has sent it, and not a process.
    pub(crate) is_from_terminal: bool,
}

/// Receives the signals for a command that has to clean up before it exits.
pub(crate) struct Signals {
    handled: Vec<Signal>,
    delivery: SignalDelivery<UnixStream, WithRawSiginfo>,
    arrived: VecDeque<Caught>,
    _held: InterruptGuard,
}

impl Signals {
    /// Starts to receive SIGINT, SIGTERM and SIGHUP. They no longer end the program.
    ///
    /// # Errors
    /// If the operating system refuses.
    pub(crate) fn listen() -> Result<Self, Failure> {
        Self::listen_to(vec![Signal::INT, Signal::TERM, Signal::HUP])
    }

    /// Starts to receive all signals that can be forwarded.
    ///
    /// # Errors
    /// If the operating system refuses.
    pub(crate) fn listen_to_all() -> Result<Self, Failure> {
        // A shell notices Ctrl-Z only if this program is suspended, too. Process 1 never is.
        let is_job = !getpid().is_init() && has_terminal();
        let mut signals = all();
        signals.retain(|it| !(OWN.contains(it) || is_job && JOB_CONTROL.contains(it)));
        Self::listen_to(signals)
    }

    /// Starts to receive these signals.
    pub(crate) fn listen_to(mut handled: Vec<Signal>) -> Result<Self, Failure> {
        // An ignored signal stays ignored, also for a command: under nohup, both continue without their
        // terminal. A shell ignores SIGINT and SIGQUIT in each background job, so that says nothing about the user.
        let (ignored, always) = (ignored(), [Signal::INT, Signal::QUIT, Signal::TERM]);
        handled.retain(|it| always.contains(it) || ignored >> (it.as_raw() - 1) & 1 == 0);
        let delivery = net::UnixStream::pair().and_then(|(read, write)| {
            read.set_nonblocking(true)?;
            let numbers = handled.iter().map(|signal| signal.as_raw());
            SignalDelivery::with_pipe(UnixStream::from_std(read)?, write, WithRawSiginfo, numbers)
        });
        Ok(Self {
            delivery: delivery.map_err(|error| Failure::io("cannot handle signals", &error))?,
            handled,
            arrived: VecDeque::new(),
            _held: hold(),
        })
    }

    /// Returns the next signal that would have ended the program, and drops others. Cancel safe.
    pub(crate) async fn next(&mut self) -> Signal {
        loop {
            let signal = self.next_any().await.signal;
            if is_fatal(signal) {
                return signal;
            }
        }
    }

    /// Like [`Signals::next`], but returns only a signal that has already arrived.
    pub(crate) fn pending(&mut self) -> Option<Signal> {
        let mut arrived = std::iter::from_fn(|| Some(self.take()?.signal));
        arrived.find(|signal| is_fatal(*signal))
    }

    /// Returns the next signal, to forward it. Cancel safe.
    pub(crate) async fn next_any(&mut self) -> Caught {
        loop {
            if let Some(caught) = self.take() {
                return caught;
            }
            // The handler writes a byte. The other end is open for as long as this one.
            let _ = self.delivery.get_read_mut().read_u8().await;
        }
    }

    fn take(&mut self) -> Option<Caught> {
        if self.arrived.is_empty() {
            self.arrived
                .extend(self.delivery.pending().filter_map(|info| {
                    let signal = *self
                        .handled
                        .iter()
                        .find(|it| it.as_raw() == info.si_signo)?;
                    Some(Caught {
                        signal,
                        is_from_terminal: is_from_terminal(signal, info.si_code),
                    })
                }));
        }
        let caught = self.arrived.pop_front()?;
        if caught.signal == Signal::INT {
            // The terminal shows `^C`: continue on a new line.
            restore_terminal();
        }
        Some(caught)
    }
}

/// Whether this process has a controlling terminal.
pub(crate) fn has_terminal() -> bool {
    File::open("/dev/tty").is_ok()
}

/// Returns the signals of this system.
fn all() -> Vec<Signal> {
    let all = (1..64).filter_map(Signal::from_named_raw);
    #[cfg(target_os = "linux")]
    let all = all.chain((0..).map_while(<Signal as rustix_libc_wrappers::process::SignalExt>::rt));
    all.collect()
}

/// Whether a signal ends a process that has no handler for it.
fn is_fatal(signal: Signal) -> bool {
    // BSD has it for Ctrl-T.
    let is_info = signal_hook::low_level::signal_name(signal.as_raw()) == Some("SIGINFO");
    !(is_info || JOB_CONTROL.contains(&signal) || [Signal::WINCH, Signal::URG].contains(&signal))
}

/// Returns the ignored signals, with bit 0 for signal 1. Only Linux reports them.
fn ignored() -> u128 {
    super::own_number("status", "SigIgn:", 16).unwrap_or(0)
}

/// Whether the terminal has sent a signal. `code` is its `si_code`.
#[cfg(target_os = "linux")]
fn is_from_terminal(signal: Signal, code: i32) -> bool {
    let others = [Signal::INT, Signal::QUIT, Signal::WINCH, Signal::HUP];
    code == rustix_libc_wrappers::libc::SI_KERNEL
        && (others.contains(&signal) || JOB_CONTROL.contains(&signal))
}

/// Whether the terminal has presumably sent a signal. Not all systems name the sender.
#[cfg(not(target_os = "linux"))]
fn is_from_terminal(signal: Signal, _: i32) -> bool {
    let foreground = rustix::termios::tcgetpgrp(std::io::stdin());
    let foreground = foreground.or_else(|_| rustix::termios::tcgetpgrp(std::io::stderr()));
    ([Signal::INT, Signal::QUIT].contains(&signal) || !is_fatal(signal))
        && foreground.is_ok_and(|group| group == rustix::process::getpgrp())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn signals_that_a_command_handles_do_not_end_the_program() {
        let mut signals = Signals::listen().unwrap();
        let mut ending = std::pin::pin!(interrupted());
        // The first poll installs the handler.
        assert!(futures::poll!(ending.as_mut()).is_pending());
        let me = rustix::process::getpid();
        rustix::process::kill_process(me, Signal::INT).unwrap();
        assert_eq!(signals.next().await, Signal::INT);
        assert!(futures::poll!(ending.as_mut()).is_pending());
        rustix::process::kill_process(me, Signal::TERM).unwrap();
        assert_eq!(signals.next().await, Signal::TERM);
    }
}
