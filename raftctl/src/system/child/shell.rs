//! Finds the programs that a shell runs in the foreground.
//!
//! A shell runs no trap until they have exited, so it cannot forward a signal to them. A program in the background
//! ignores SIGQUIT, and reads from `/dev/null`. Node.js resets the first, and a service manager also sets the second.

use std::{
    fs::{self, File},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    process::Command,
};

use rustix::process::Signal;

use super::process::Process;

const NAMES: [&str; 7] = ["sh", "ash", "bash", "busybox", "dash", "ksh", "zsh"];

const NULL: &str = "/dev/null";

/// Opens an empty input for writing, too. That tells it from the one that a shell opens for the background.
pub(super) fn mark_input(command: &mut Command) {
    if Process::current().is_some_and(|own| has_background_input(&own))
        && let Ok(null) = File::options().read(true).write(true).open(NULL)
    {
        command.stdin(null);
    }
}

pub(super) fn is_shell(process: &Process) -> bool {
    let program = fs::read_link(path(process, "exe"));
    program.is_ok_and(|program| NAMES.iter().any(|name| program.ends_with(name)))
}

/// Whether a child of a shell runs in the foreground. Later stages of a pipeline do not count: they end with their
/// input.
pub(super) fn is_foreground(child: &Process, shell: &Process) -> bool {
    let is_own = |it: &PathBuf| {
        !it.as_os_str().as_bytes().starts_with(b"pipe:") || Some(it) == input(shell).as_ref()
    };
    child.group == shell.group
        && child.ignored >> (Signal::QUIT.as_raw() - 1) & 1 == 0
        && input(child).as_ref().is_some_and(is_own)
        && !has_background_input(child)
}

fn has_background_input(process: &Process) -> bool {
    let link = fs::symlink_metadata(path(process, "fd/0"));
    input(process).as_deref() == Some(Path::new(NULL))
        && link.is_ok_and(|it| it.permissions().readonly())
}

fn input(process: &Process) -> Option<PathBuf> {
    fs::read_link(path(process, "fd/0")).ok()
}

fn path(process: &Process, name: &str) -> String {
    format!("/proc/{}/{name}", process.identity.id.as_raw_pid())
}
