//! Ctrl-C and other signals.
//!
//! Ctrl-C ends the program ([`interrupted`]), except while a command handles signals itself
//! ([`Signals`]) or an editor has the terminal ([`hold`]).

use std::{
    fs,
    future::poll_fn,
    io,
    sync::atomic::{AtomicUsize, Ordering},
    task::Poll,
};

use futures::FutureExt;
use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind};

use super::prompt::restore_terminal;
use crate::output::{Exit, Failure};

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

/// Receives the signals for a command that has to clean up before it exits.
pub(crate) struct Signals {
    receivers: Vec<(Signal, unix::Signal)>,
    _held: InterruptGuard,
}

impl Signals {
    /// Starts to receive SIGINT, SIGTERM and SIGHUP. They no longer end the program.
    ///
    /// # Errors
    /// If the operating system refuses.
    pub(crate) fn listen() -> Result<Self, Failure> {
        Self::listen_to(&[])
    }

    /// Also receives SIGQUIT, SIGUSR1 and SIGUSR2, to forward them.
    ///
    /// # Errors
    /// If the operating system refuses.
    pub(crate) fn listen_to_all() -> Result<Self, Failure> {
        Self::listen_to(&[Signal::QUIT, Signal::USR1, Signal::USR2])
    }

    fn listen_to(further: &[Signal]) -> Result<Self, Failure> {
        // Under nohup, the program continues without its terminal.
        let hangup = (!is_ignored(Signal::HUP)).then_some(Signal::HUP);
        let signals = [Signal::INT, Signal::TERM].into_iter().chain(hangup);
        let receivers = signals.chain(further.iter().copied()).map(|signal| {
            let receiver = unix::signal(SignalKind::from_raw(signal.as_raw()));
            receiver.map(|receiver| (signal, receiver))
        });
        let receivers: io::Result<_> = receivers.collect();
        Ok(Self {
            receivers: receivers.map_err(|error| Failure::io("cannot handle signals", &error))?,
            _held: hold(),
        })
    }

    /// Returns the next signal. Cancel safe.
    pub(crate) async fn next(&mut self) -> Signal {
        let caught = poll_fn(|context| {
            for (signal, receiver) in &mut self.receivers {
                if receiver.poll_recv(context) == Poll::Ready(Some(())) {
                    return Poll::Ready(*signal);
                }
            }
            Poll::Pending
        });
        let caught = caught.await;
        if caught == Signal::INT {
            // The terminal shows `^C`: continue on a new line.
            restore_terminal();
        }
        caught
    }

    /// Returns a signal that has already arrived.
    pub(crate) async fn pending(&mut self) -> Option<Signal> {
        // The runtime delivers signals only between tasks.
        tokio::task::yield_now().await;
        self.next().now_or_never()
    }
}

/// Whether the program was started with a signal ignored. Only Linux reports this.
fn is_ignored(signal: Signal) -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask >> (signal.as_raw() - 1) & 1 == 1)
}

/// Whether the terminal has presumably sent a signal. Then the processes that the program has started have it, too.
pub(crate) fn is_from_terminal(caught: Signal) -> bool {
    [Signal::INT, Signal::QUIT].contains(&caught) && is_foreground()
}

fn is_foreground() -> bool {
    let foreground = rustix::termios::tcgetpgrp(io::stdin());
    foreground
        .or_else(|_| rustix::termios::tcgetpgrp(io::stderr()))
        .is_ok_and(|group| group == rustix::process::getpgrp())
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
