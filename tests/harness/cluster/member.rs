//! One `raftnoded` process and its files.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs::{self, File, OpenOptions},
    path::{Path, PathBuf},
    process::{Command, ExitStatus, Stdio},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
};

use rustix::process::Signal;

use super::{Process, program, wait_for};

/// The default program of a member.
const DAEMON: &str = "raftnoded";

/// With this timeout, only a stall of three seconds causes an election. A flag overrides the variable.
const ELECTION_TIMEOUT: (&str, &str) = ("RAFTNODED_ELECTION_TIMEOUT", "1s");

/// Number of output lines to print when a test fails.
const TAIL_LINES: usize = 60;

/// A member, running or not.
pub(crate) struct Member {
    name: String,
    client: String,
    peer: String,
    data: PathBuf,
    output: PathBuf,
    program: PathBuf,
    settings: Vec<String>,
    environment: BTreeMap<String, OsString>,
    memory_limit: Option<u64>,
    working_directory: Option<PathBuf>,
    process: Option<Box<dyn Process>>,
    paused: bool,
    /// The process id, shared with background tasks. 0 if there is no process.
    shared_pid: Arc<AtomicU32>,
}

impl Member {
    /// Prepares a member with its data under `root`.
    pub(crate) fn new(name: String, client: &str, peer: &str, root: &Path) -> Self {
        Self {
            data: root.join(&name),
            output: root.join(format!("{name}.log")),
            name,
            client: client.to_owned(),
            peer: peer.to_owned(),
            program: DAEMON.into(),
            settings: Vec::new(),
            environment: BTreeMap::new(),
            memory_limit: None,
            working_directory: None,
            process: None,
            paused: false,
            shared_pid: Arc::default(),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Returns the address for clients.
    pub(crate) fn client(&self) -> &str {
        &self.client
    }

    /// Returns the address for other members.
    pub(crate) fn peer(&self) -> &str {
        &self.peer
    }

    /// Returns the data directory.
    pub(crate) fn data(&self) -> &Path {
        &self.data
    }

    /// Changes the name, but not the data directory, from the next start on.
    pub(crate) fn rename(&mut self, name: &str) {
        name.clone_into(&mut self.name);
    }

    /// Deletes the data directory, as if the disk had been replaced.
    pub(crate) fn wipe(&self) {
        assert!(!self.is_running(), "{} runs", self.name);
        fs::remove_dir_all(&self.data).expect("data directory is removed");
    }

    /// Copies the data directory. `to` must not exist.
    pub(crate) fn copy_data(&self, to: &Path) {
        copy_directory(&self.data, to);
    }

    /// Changes the addresses from the next start on.
    pub(crate) fn move_to(&mut self, client: &str, peer: &str) {
        client.clone_into(&mut self.client);
        peer.clone_into(&mut self.peer);
    }

    /// Changes the data directory from the next start on.
    pub(crate) fn set_data(&mut self, data: &Path) {
        data.clone_into(&mut self.data);
    }

    /// Changes the peer address from the next start on. Other members are not informed.
    pub(crate) fn set_peer(&mut self, peer: &str) {
        peer.clone_into(&mut self.peer);
    }

    /// Adds arguments from the next start on.
    pub(crate) fn set(&mut self, settings: &[&str]) {
        self.settings
            .extend(settings.iter().map(|setting| (*setting).to_owned()));
    }

    /// Sets an environment variable from the next start on.
    pub(crate) fn set_variable(&mut self, name: &str, value: impl Into<OsString>) {
        self.environment.insert(name.to_owned(), value.into());
    }

    /// Changes the working directory from the next start on.
    pub(crate) fn set_working_directory(&mut self, directory: &Path) {
        self.working_directory = Some(directory.to_owned());
    }

    /// Changes the program from the next start on: one of this workspace, or an absolute path.
    pub(crate) fn set_program(&mut self, name: impl Into<PathBuf>) {
        self.program = name.into();
    }

    /// Limits the memory of the process from the next start on, as `ulimit -d` does.
    pub(crate) fn limit_memory(&mut self, bytes: u64) {
        self.memory_limit = Some(bytes);
    }

    /// Returns the value of a flag in the settings.
    pub(crate) fn setting(&self, flag: &str) -> Option<&str> {
        let at = self.settings.iter().position(|it| it == flag)?;
        self.settings.get(at + 1).map(String::as_str)
    }

    /// Removes all arguments except name, addresses and data directory from the next start on.
    pub(crate) fn forget_settings(&mut self) {
        self.settings.clear();
        self.forget_earlier_starts();
    }

    /// Keeps a removed flag from outlasting the next start. Released programs have no `--forget`.
    fn forget_earlier_starts(&self) {
        let _ = fs::remove_file(self.data().join("settings.toml"));
    }

    /// Removes a flag and its value from the next start on.
    pub(crate) fn unset(&mut self, flag: &str) {
        if let Some(at) = self.settings.iter().position(|it| it == flag) {
            self.settings.drain(at..at + 2);
            self.forget_earlier_starts();
        }
    }

    /// Returns the command line of this member.
    pub(crate) fn command(&self) -> Command {
        let mut command = match self.memory_limit {
            None => bare(program(&self.program)),
            Some(bytes) => {
                let mut command = bare("prlimit");
                command.args([&format!("--data={bytes}"), "--core=0"]);
                command.arg(program(&self.program));
                command
            }
        };
        command
            .args(["--name", &self.name])
            .args(["--listen", &self.client])
            .args(["--peer-listen", &self.peer])
            .arg("--data-dir")
            .arg(&self.data)
            .args(["--threads", "1", "--log-format", "json"])
            .args(&self.settings)
            .envs([ELECTION_TIMEOUT])
            .envs(&self.environment);
        if let Some(directory) = &self.working_directory {
            command.current_dir(directory);
        }
        command
    }

    /// Starts the process. Its output is appended to that of earlier processes.
    pub(crate) fn start(&mut self) {
        assert!(!self.is_running(), "{} runs already", self.name);
        #[cfg(feature = "simulation")]
        if simulator::is_running() {
            assert!(
                self.program == Path::new(DAEMON)
                    && self.environment.is_empty()
                    && self.memory_limit.is_none(),
                "another program, a variable or a memory limit needs a real process"
            );
            let process = crate::harness::simulation::start(self, self.output_file("stderr"));
            self.process = Some(Box::new(process));
            return;
        }
        let child = self
            .command()
            .stdin(Stdio::null())
            .stdout(self.output_file("stdout"))
            .stderr(self.output_file("stderr"))
            .spawn()
            .expect("raftnoded starts");
        self.shared_pid.store(child.id(), Ordering::Relaxed);
        self.process = Some(Box::new(child));
    }

    fn output_file(&self, stream: &str) -> File {
        OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.output.with_extension(stream))
            .expect("file for the output")
    }

    /// Returns the process id.
    pub(crate) fn process_id(&self) -> u32 {
        self.process.as_ref().expect("running member").id()
    }

    /// Returns the most memory that the process has had resident, in bytes.
    pub(crate) fn peak_memory(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.process_id()));
        let status = status.expect("status of the process");
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let kibibytes = peak.expect("the process runs").trim_end_matches("kB");
        kibibytes.trim().parse::<u64>().expect("number") << 10
    }

    /// Returns the shared process id, which follows every start and exit. 0 if there is no process.
    pub(crate) fn shared_pid(&self) -> Arc<AtomicU32> {
        Arc::clone(&self.shared_pid)
    }

    fn clear_process(&mut self) {
        self.shared_pid.store(0, Ordering::Relaxed);
        self.process = None;
        self.paused = false;
    }

    /// Returns whether the process was started and is not known to have exited.
    pub(crate) fn is_running(&self) -> bool {
        self.process.is_some()
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused
    }

    pub(crate) fn signal(&self, signal: Signal) {
        self.process
            .as_ref()
            .expect("running member")
            .signal(signal);
    }

    /// Sends SIGKILL without waiting.
    pub(crate) fn send_kill(&self) {
        if self.is_running() {
            self.signal(Signal::KILL);
        }
    }

    /// Sends SIGKILL and waits for the process. Returns its exit status.
    pub(crate) fn kill(&mut self) -> Option<ExitStatus> {
        self.send_kill();
        let process = self.process.as_mut()?;
        let status = process.wait();
        self.clear_process();
        Some(status)
    }

    /// Sends SIGTERM.
    pub(crate) fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Sends SIGINT.
    pub(crate) fn interrupt(&self) {
        self.signal(Signal::INT);
    }

    /// Sends SIGSTOP. Connections stay open.
    pub(crate) fn pause(&mut self) {
        self.signal(Signal::STOP);
        self.paused = true;
    }

    /// Sends SIGCONT.
    pub(crate) fn resume(&mut self) {
        self.signal(Signal::CONT);
        self.paused = false;
    }

    /// Waits until the process exits without a kill.
    pub(crate) async fn exited(&mut self) -> ExitStatus {
        let process = self.process.as_mut().expect("running member");
        let status = wait_for("the member exits", async || process.try_wait()).await;
        self.clear_process();
        status
    }

    /// Returns whether the process has exited.
    pub(crate) fn has_exited(&mut self) -> bool {
        if let Some(process) = &mut self.process
            && process.try_wait().is_some()
        {
            self.clear_process();
        }
        self.process.is_none()
    }

    /// Starts a member that must fail to start. Returns its exit code and what it wrote to stderr.
    pub(crate) async fn refused(&mut self) -> (Option<i32>, String) {
        let before = self.stderr().len();
        self.start();
        let status = self.exited().await;
        (status.code(), self.stderr()[before..].to_owned())
    }

    /// Returns the stdout of all processes so far.
    pub(crate) fn stdout(&self) -> String {
        self.read("stdout")
    }

    /// Returns the stderr of all processes so far.
    pub(crate) fn stderr(&self) -> String {
        self.read("stderr")
    }

    fn read(&self, stream: &str) -> String {
        let bytes = fs::read(self.output.with_extension(stream)).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Returns the log events with this message.
    pub(crate) fn events(&self, message: &str) -> Vec<serde_json::Value> {
        self.stderr()
            .lines()
            .filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok())
            .filter(|event| event["message"] == message)
            .collect()
    }

    /// Returns the disk usage of the data directory in bytes: allocated blocks, not file lengths.
    pub(crate) fn disk_bytes(&self) -> u64 {
        use std::os::unix::fs::MetadataExt;
        let mut sum = 0;
        let mut directories = vec![self.data.clone()];
        while let Some(directory) = directories.pop() {
            // A running member creates and deletes files.
            for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
                match entry.metadata() {
                    Ok(found) if found.is_dir() => directories.push(entry.path()),
                    Ok(found) => sum += found.blocks() * 512,
                    Err(_) => {}
                }
            }
        }
        sum
    }

    /// Prints the end of the output.
    pub(crate) fn print_output(&self) {
        for (stream, text) in [("stdout", self.stdout()), ("stderr", self.stderr())] {
            let lines: Vec<&str> = text.lines().collect();
            // A panic may be far before the end.
            for (number, line) in lines.iter().enumerate() {
                if line.contains("panicked at") {
                    let panic = &lines[number..lines.len().min(number + 3)];
                    eprintln!("--- panic of {}: {}", self.name, panic.join("\n"));
                }
            }
            let tail = &lines[lines.len().saturating_sub(TAIL_LINES)..];
            eprintln!("--- {stream} of {}, last {} lines", self.name, tail.len());
            for line in tail {
                eprintln!("{line}");
            }
        }
    }

    /// Prints how the process has ended, and its last words. A log that is cut short keeps only its end.
    pub(crate) fn print_end(&self, exit: Option<ExitStatus>) {
        let (stderr, name) = (self.stderr(), &self.name);
        let exit = exit.map_or("not running".to_owned(), |it| it.to_string());
        let last = stderr.lines().last().unwrap_or_default();
        eprintln!("--- {name} ({exit}): {last:.600}");
    }
}

/// Copies a directory. `to` must not exist.
pub(crate) fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir(to).expect("directory");
    for entry in fs::read_dir(from).expect("directory") {
        let entry = entry.expect("entry");
        let target = to.join(entry.file_name());
        if entry.file_type().expect("type").is_dir() {
            copy_directory(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).expect("copy");
        }
    }
}

/// Returns `raftnoded` without settings, and with only the environment variables that it needs.
pub(crate) fn daemon() -> Command {
    bare(program(DAEMON))
}

fn bare(program: impl AsRef<Path>) -> Command {
    let mut command = Command::new(program.as_ref());
    command.env_clear().env("RUST_BACKTRACE", "1");
    for name in ["PATH", crate::harness::COUNT, crate::harness::REMOVE] {
        command.envs(std::env::var_os(name).map(|value| (name, value)));
    }
    command
}
