//! Programs on a pseudo-terminal.

use std::{
    io::{Read, Write},
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use portable_pty::{Child, CommandBuilder, MasterPty, PtySize, native_pty_system};

use super::{DEFAULT_TIMEOUT, program};
use crate::harness::assert_not_simulated;

/// A program on a pseudo-terminal.
pub(super) struct Pty {
    child: Box<dyn Child + Send + Sync>,
    keyboard: Box<dyn Write + Send>,
    reader: Option<thread::JoinHandle<()>>,
    // Closes the terminal when dropped.
    master: Box<dyn MasterPty + Send>,
}

impl Pty {
    /// Starts a program, and passes its output to `sink`.
    pub(super) fn start(
        mut command: CommandBuilder,
        (columns, lines): (u16, u16),
        mut sink: impl FnMut(&[u8]) + Send + 'static,
    ) -> Self {
        assert_not_simulated();
        // The default is the home directory, which may not exist.
        command.cwd(std::env::temp_dir());
        let pair = native_pty_system()
            .openpty(size(columns, lines))
            .expect("pseudo-terminal");
        let child = pair.slave.spawn_command(command).expect("program starts");
        // Otherwise the output would never end.
        drop(pair.slave);
        let mut output = pair.master.try_clone_reader().expect("screen");
        let reader = thread::spawn(move || {
            let mut chunk = [0; 16_384];
            // Reading fails when the program has exited.
            while let Ok(count @ 1..) = output.read(&mut chunk) {
                sink(&chunk[..count]);
            }
        });
        Self {
            child,
            keyboard: pair.master.take_writer().expect("keyboard"),
            reader: Some(reader),
            master: pair.master,
        }
    }

    /// Types keys.
    pub(super) fn press(&mut self, keys: &str) {
        self.keyboard
            .write_all(keys.as_bytes())
            .and_then(|()| self.keyboard.flush())
            .expect("terminal takes keys");
    }

    pub(super) fn resize(&self, columns: u16, lines: u16) {
        self.master
            .resize(size(columns, lines))
            .expect("terminal takes any size");
    }

    /// Returns the process id.
    pub(super) fn process(&self) -> u32 {
        self.child.process_id().expect("process that runs")
    }

    /// Waits until the program has exited and all output was passed on. Returns the exit code.
    pub(super) fn finish(&mut self, shown: impl Fn() -> String) -> u32 {
        let deadline = Instant::now() + DEFAULT_TIMEOUT;
        let status = loop {
            if let Some(status) = self.child.try_wait().expect("own child can be waited for") {
                break status;
            }
            assert!(
                Instant::now() < deadline,
                "the program did not exit, and shows\n{}",
                shown()
            );
            thread::sleep(Duration::from_millis(10));
        };
        if let Some(reader) = self.reader.take() {
            reader.join().expect("reader of the screen");
        }
        status.exit_code()
    }
}

impl Drop for Pty {
    fn drop(&mut self) {
        if self.reader.is_some() {
            // The test failed. The program may have exited already.
            let _ = self.child.kill();
        }
    }
}

fn size(columns: u16, lines: u16) -> PtySize {
    PtySize {
        rows: lines,
        cols: columns,
        ..PtySize::default()
    }
}

/// A terminal with 24 lines of 100 characters.
pub(crate) struct Terminal {
    pty: Pty,
    shown: Arc<Mutex<Vec<u8>>>,
}

impl Terminal {
    /// Starts raftctl.
    pub(crate) fn raftctl(endpoint: &str, arguments: &[&str]) -> Self {
        let mut command = CommandBuilder::new(program("raftctl"));
        command.env_clear();
        command.env("TERM", "xterm-256color");
        command.env("NO_COLOR", "1");
        command.env("LANG", "C.UTF-8");
        command.env("RAFTCTL_ENDPOINTS", endpoint);
        command.args(arguments);
        Self::start(command)
    }

    /// Starts raftnoded.
    pub(crate) fn raftnoded(arguments: &[&str]) -> Self {
        let mut command = CommandBuilder::new(program("raftnoded"));
        command.env_clear();
        command.env("TERM", "xterm-256color");
        command.env("NO_COLOR", "1");
        command.args(arguments);
        Self::start(command)
    }

    /// Starts an interactive bash that finds the programs.
    pub(crate) fn bash(endpoint: &str) -> Self {
        let programs = program("raftctl");
        let programs = programs.parent().expect("directory").display();
        let mut command = CommandBuilder::new("bash");
        command.env_clear();
        command.env("TERM", "xterm-256color");
        command.env("PATH", format!("{programs}:/usr/bin:/bin"));
        command.env("RAFTCTL_ENDPOINTS", endpoint);
        command.args(["--noprofile", "--norc", "-i"]);
        Self::start(command)
    }

    fn start(command: CommandBuilder) -> Self {
        let shown = Arc::new(Mutex::new(Vec::new()));
        let sink = Arc::clone(&shown);
        let pty = Pty::start(command, (100, 24), move |chunk| {
            let mut sink = sink.lock();
            sink.extend_from_slice(chunk);
        });
        Self { pty, shown }
    }

    /// Returns the output so far without escape sequences.
    pub(crate) fn text(&self) -> String {
        text_of(&self.shown)
    }

    /// Forgets the output so far.
    pub(crate) fn clear(&self) {
        self.shown.lock().clear();
    }

    /// Waits for a text.
    pub(crate) fn expect(&self, text: &str) {
        let deadline = Instant::now() + DEFAULT_TIMEOUT;
        while !self.text().contains(text) {
            assert!(
                Instant::now() < deadline,
                "{text:?} was not shown, but {:?}",
                self.text()
            );
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// Types keys.
    pub(crate) fn press(&mut self, keys: &str) {
        self.pty.press(keys);
    }

    /// Waits until the program has exited. Returns all output and the exit code.
    pub(crate) fn finish(mut self) -> (String, u32) {
        let shown = Arc::clone(&self.shown);
        let code = self.pty.finish(|| text_of(&shown));
        (self.text(), code)
    }
}

fn text_of(shown: &Mutex<Vec<u8>>) -> String {
    let shown = shown.lock();
    plain(&String::from_utf8_lossy(&shown)).replace("\r\n", "\n")
}

/// Removes control sequences (ECMA-48: `ESC [`, parameters, a final byte).
fn plain(text: &str) -> String {
    let mut kept = String::new();
    let mut rest = text.chars();
    while let Some(character) = rest.next() {
        if character != '\u{1b}' {
            kept.push(character);
        } else if rest.clone().next() == Some('[') {
            rest.next();
            rest.by_ref()
                .find(|end| ('\u{40}'..='\u{7e}').contains(end));
        }
    }
    kept
}
