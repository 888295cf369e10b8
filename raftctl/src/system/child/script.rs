//! Runs a script without `#!` in `/bin/sh`, as a shell does.
//!
//! The system refuses such a file, like a program for another machine. Only their contents tell them apart. `spawn`
//! gives neither to a shell. With glibc, `exec` gives both to one, which reads the bytes of a program as commands.

use std::{
    convert::Infallible,
    env,
    fs::File,
    io::{self, Read},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::Command,
};

use rustix::{
    fs::{Access, access},
    io::Errno,
};

use super::CURRENT_EXE;

/// The number of bytes by which a file is recognized.
const HEAD: u64 = 128;

/// Starts a command with `start`. If the system refuses a text file, a shell runs it.
///
/// # Errors
/// Those of the first attempt.
pub(super) fn start<T>(
    command: &mut Command,
    start: impl Fn(&mut Command) -> io::Result<T>,
) -> io::Result<T> {
    start(command).or_else(|error| {
        let is_text = || head_of_program(command).is_some_and(|head| !is_binary(&head));
        match is_refusal(&error) && is_text() {
            true => start(&mut in_shell(command)).map_err(|_| error),
            false => Err(error),
        }
    })
}

/// Replaces this process with a command. Returns only if that fails.
pub(super) fn replace(command: &mut Command) -> io::Error {
    // An emulator may run it, so only the system can decide. A shell asks it, and reports a refusal.
    if head_of_program(command).is_some_and(|head| is_foreign(&head)) {
        let _ = in_shell(command).exec();
    }
    let Err(error) = start::<Infallible>(command, |command| Err(command.exec()));
    error
}

/// Whether the system does not know the format of a file.
pub(super) fn is_refusal(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::NOEXEC)
}

/// Returns the file that a command runs.
pub(super) fn find(command: &Command) -> Option<PathBuf> {
    let is_program = |path: &PathBuf| path.is_file() && access(path, Access::EXEC_OK).is_ok();
    let name = command.get_program();
    if name.as_encoded_bytes().contains(&b'/') {
        return Some(PathBuf::from(name)).filter(is_program);
    }
    let folders = match command.get_envs().find(|(name, _)| *name == "PATH") {
        Some((_, folders)) => folders?.to_owned(),
        None => env::var_os("PATH")?,
    };
    let mut paths = env::split_paths(&folders).map(|folder| folder.join(name));
    paths.find(is_program)
}

/// Returns a shell that replaces itself with a command. The words stay arguments, so the shell expands nothing.
fn in_shell(command: &Command) -> Command {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", r#"exec "$@""#, "raftctl"]);
    shell.arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => shell.env(name, value),
            None => shell.env_remove(name),
        };
    }
    shell
}

fn head_of_program(command: &Command) -> Option<Vec<u8>> {
    head(&find(command)?)
}

fn head(path: &Path) -> Option<Vec<u8>> {
    let (file, mut head) = (File::open(path).ok()?, Vec::new());
    file.take(HEAD).read_to_end(&mut head).ok()?;
    Some(head)
}

/// Only the first line counts, because an installer has an archive after its script.
fn is_binary(head: &[u8]) -> bool {
    let mut line = head.iter().take_while(|byte| **byte != b'\n');
    line.any(|byte| *byte == 0)
}

/// Whether a file is a binary for another kind of machine than raftctl.
fn is_foreign(program: &[u8]) -> bool {
    let own = head(Path::new(CURRENT_EXE));
    is_binary(program) && own.is_some_and(|own| machine(&own) != machine(program))
}

/// Returns the magic number, the word size, the byte order and the processor from the header of an ELF file.
fn machine(head: &[u8]) -> Option<(&[u8], &[u8])> {
    head.get(..6).zip(head.get(18..20))
}
