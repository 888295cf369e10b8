//! `raftctl` with its three streams in pipes.

use std::{
    ffi::OsStr,
    io::Write,
    os::unix::process::ExitStatusExt,
    path::PathBuf,
    process::{Command, Stdio},
};

use common::token::Token;

use super::program;
use crate::harness::assert_not_simulated;

/// Runs raftctl with fixed endpoints.
#[derive(Clone)]
pub(crate) struct Raftctl {
    program: PathBuf,
    endpoints: String,
    token: Option<Token>,
}

/// The result of a command.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) code: i32,
    pub(crate) stdout: Vec<u8>,
    pub(crate) stderr: String,
}

impl Run {
    /// Returns stdout as text.
    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }

    /// Parses stdout as JSON lines.
    pub(crate) fn objects(&self) -> Vec<serde_json::Value> {
        self.text()
            .lines()
            .map(|line| serde_json::from_str(line).expect("JSON object"))
            .collect()
    }

    /// Asserts the exact exit code, stdout and stderr.
    #[track_caller]
    pub(crate) fn is(&self, code: i32, stdout: impl AsRef<[u8]>, stderr: &str) {
        let expected = Self {
            code,
            stdout: stdout.as_ref().to_vec(),
            stderr: stderr.to_owned(),
        };
        assert!(
            *self == expected,
            "\n  code {}, stdout {:?}, stderr {:?}\nexpected\n  code {code}, stdout {:?}, stderr {stderr:?}",
            self.code,
            self.text(),
            self.stderr,
            expected.text()
        );
    }

    /// Asserts success with exactly this output and an empty stderr.
    #[track_caller]
    pub(crate) fn prints(&self, stdout: impl AsRef<[u8]>) {
        self.is(0, stdout, "");
    }
}

impl Raftctl {
    /// Passes the endpoints in the environment.
    pub(crate) fn new(endpoints: &str) -> Self {
        Self {
            program: "raftctl".into(),
            endpoints: endpoints.to_owned(),
            token: None,
        }
    }

    /// Runs the raftctl at an absolute path.
    pub(crate) fn with_program(mut self, path: PathBuf) -> Self {
        self.program = path;
        self
    }

    /// Passes a token in the environment.
    pub(crate) fn with_token(mut self, token: Option<&Token>) -> Self {
        self.token = token.cloned();
        self
    }

    /// Returns the command without arguments, and with an otherwise empty environment.
    pub(crate) fn command(&self) -> Command {
        assert_not_simulated();
        let mut command = Command::new(program(&self.program));
        command
            .env_clear()
            .env("RAFTCTL_ENDPOINTS", &self.endpoints)
            .envs(self.token.iter().map(|it| ("RAFTCTL_TOKEN", it.reveal())));
        command
    }

    /// Runs a command with an empty stdin.
    pub(crate) fn run<S: AsRef<OsStr>>(&self, arguments: &[S]) -> Run {
        finish(self.command().args(arguments).stdin(Stdio::null()), None)
    }

    /// Runs a command with `input` on stdin.
    pub(crate) fn run_with_input<S: AsRef<OsStr>>(&self, input: &[u8], arguments: &[S]) -> Run {
        finish(
            self.command().args(arguments).stdin(Stdio::piped()),
            Some(input),
        )
    }
}

/// Runs a command until it exits, with its output in pipes.
pub(crate) fn finish(command: &mut Command, input: Option<&[u8]>) -> Run {
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("command starts");
    if let (Some(input), Some(mut stdin)) = (input, child.stdin.take()) {
        // A command that rejects its arguments does not read stdin.
        let _ = stdin.write_all(input);
    }
    let output = child.wait_with_output().expect("command exits");
    Run {
        code: output
            .status
            .code()
            .unwrap_or_else(|| -output.status.signal().unwrap_or(0)),
        stdout: output.stdout,
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}
