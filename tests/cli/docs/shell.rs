//! The shell of a reader.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    os::unix::process::CommandExt,
    process::{Child, ChildStdin, Command, Stdio},
    sync::mpsc::{Receiver, channel},
    thread,
};

use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::{NamedTempFile, TempDir};

use crate::harness::cluster::DEFAULT_TIMEOUT;

/// Marks the end of the output of a command.
const MARK: &str = "--- end of output, exit code ";

/// Bash in an empty home directory. Dropping it kills everything that it has started.
pub(super) struct Shell {
    child: Child,
    stdin: ChildStdin,
    lines: Receiver<String>,
    _home: TempDir,
}

impl Shell {
    pub(super) fn start(path: &str, endpoint: &str) -> Self {
        let home = tempfile::tempdir().expect("temporary directory");
        let mut child = Command::new("bash")
            .args(["--noprofile", "--norc"])
            .env_clear()
            .env("PATH", path)
            .env("HOME", home.path())
            .env("TMPDIR", home.path())
            .env("RAFTCTL_ENDPOINTS", endpoint)
            .current_dir(home.path())
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("bash starts");
        let mut stdin = child.stdin.take().expect("pipe");
        writeln!(stdin, "exec 2>&1").expect("bash reads");
        let output = BufReader::new(child.stdout.take().expect("pipe"));
        let (sender, lines) = channel();
        thread::spawn(move || {
            let mut lines = output.lines().map_while(Result::ok);
            lines.try_for_each(|line| sender.send(line))
        });
        Self {
            child,
            stdin,
            lines,
            _home: home,
        }
    }

    /// Runs commands once. Returns their stdout and stderr, and the last exit code.
    pub(super) fn run(&mut self, commands: &str) -> (Vec<String>, i32) {
        writeln!(self.stdin, "{commands}\nprintf '\\n{MARK}%d\\n' $?").expect("bash reads");
        let mut output = Vec::new();
        loop {
            let line = self
                .lines
                .recv_timeout(DEFAULT_TIMEOUT)
                .unwrap_or_else(|_| panic!("no end of `{commands}`; so far: {output:#?}"));
            match line.strip_prefix(MARK) {
                Some(code) => {
                    // The newline before the mark ends a line without one; else it is empty.
                    output.pop_if(|line: &mut String| line.is_empty());
                    return (output, code.parse().expect("exit code"));
                }
                // Bash reports killed background processes at random positions.
                None if line.starts_with("bash: line ") && line.contains(" Killed ") => {}
                None => output.push(line),
            }
        }
    }

    /// Runs commands without input. Returns their stdout, stderr and exit code in the notation of a script.
    pub(super) fn transcript(&mut self, commands: &str) -> Vec<String> {
        let [stdout, stderr] = [(); 2].map(|()| NamedTempFile::new().expect("file"));
        let (mut lines, code) = self.run(&format!(
            "{{ {commands}\n}} </dev/null >'{}' 2>'{}'",
            stdout.path().display(),
            stderr.path().display()
        ));
        for (file, prefix) in [(stdout, ""), (stderr, "! ")] {
            let bytes = fs::read(file.path()).expect("output");
            for line in String::from_utf8_lossy(&bytes).split_inclusive('\n') {
                lines.push(match line.strip_suffix('\n') {
                    Some("") => prefix.trim_end().to_owned(),
                    Some(line) => format!("{prefix}{line}"),
                    None => format!("{prefix}{line} [no newline]"),
                });
            }
        }
        if code != 0 {
            lines.push(format!("[exit {code}]"));
        }
        lines
    }

    /// Expands each `$` in some lines. Backslashes and backticks stay as they are.
    pub(super) fn expand(&mut self, lines: &[String]) -> Vec<String> {
        let text = lines.join("\n");
        if !text.contains('$') {
            return lines.to_vec();
        }
        let text = text.replace('\\', r"\\").replace('`', r"\`");
        let (expanded, _) = self.run(&format!("cat <<END_OF_LINES\n{text}\nEND_OF_LINES"));
        expanded
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
        let _ = self.child.wait();
    }
}
