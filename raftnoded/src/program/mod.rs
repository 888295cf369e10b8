//! The command line: flags, logging, signals and exit codes.
//!
//! It is in the library because two programs use it: `raftnoded`, and `raftnoded-faulty` for tests
//! with failpoints.

mod environment;
mod help;
mod maintenance;
pub(crate) mod offline;
mod output;
#[cfg(feature = "failpoints")]
#[doc(hidden)]
pub mod simulated;
mod source;
mod survivors;

use std::{
    backtrace::{Backtrace, BacktraceStatus},
    collections::BTreeSet,
    io::Write,
    os::unix::process::CommandExt,
    panic,
    path::PathBuf,
    process::{self, ExitCode},
    time::Duration,
};

use clap::{
    CommandFactory, FromArgMatches, Parser, Subcommand, error::ErrorKind, parser::ValueSource,
};
use common::token::redact;
use raftnoded_base::process::{
    failure::{Failure, SETTINGS},
    logging, memory, shell, tasks,
};
use rustix::{fs::Mode, process::Signal};
use tokio::{
    runtime::Builder,
    signal::unix::{SignalKind, signal},
    sync::watch,
};
use tracing_appender::non_blocking::NonBlocking;

use crate::{
    config::{Config, LogFormat, Options, Store, expand_home},
    data_dir::open,
    node::{Ending, Node},
};
use output::Output;

/// How long blocking work may take after the member has stopped. A file operation may hang on a
/// broken disk.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The stack of a thread that serves requests. It is Rust's default, which `RUST_MIN_STACK` could otherwise lower.
const THREAD_STACK: usize = 2 << 20;

/// One member of a raftnode cluster: a replicated, namespaced key-value store
#[derive(Parser)]
#[command(version, max_term_width = 80)]
struct Arguments {
    #[command(flatten)]
    options: Options,

    /// TOML file with settings: the flags without their dashes. Flags and RAFTNODED_* take
    /// precedence
    #[arg(long, global = true, value_name = "FILE", env = "RAFTNODED_CONFIG")]
    config: Option<PathBuf>,

    /// Seconds between the pings of the Python package. It has no effect here: see --heartbeat
    #[arg(short, long, global = true, value_name = "SECONDS")]
    timeout: Option<f64>,

    #[command(subcommand)]
    command: Option<Command>,

    /// Warnings about words that the user may have meant differently.
    #[arg(skip)]
    warnings: Vec<String>,

    /// The names of the settings on the command line.
    #[arg(skip)]
    flags: BTreeSet<String>,
}

impl Arguments {
    /// Parses the command line of this process.
    fn read() -> Result<Self, clap::Error> {
        let words: Vec<_> = std::env::args_os().collect();
        let is_complete = words.iter().any(|word| word == "--help-all");
        let mut command = help::describe(Self::command(), is_complete);
        let first = words.get(1).and_then(|it| it.to_str()).unwrap_or_default();
        let matches = command.try_get_matches_from_mut(&words);
        let matches = matches.map_err(|error| help::add_tip(error, first))?;
        let mut arguments = Self::from_arg_matches(&matches)?;
        arguments.warnings = help::single_dash_warnings(&command, &words);

        let is_flag = |name: &String| {
            matches.value_source(&name.replace('-', "_")) == Some(ValueSource::CommandLine)
        };
        arguments.flags = arguments
            .options
            .names()
            .into_iter()
            .filter(is_flag)
            .collect();

        let options = &mut arguments.options;
        if matches.contains_id("database") && options.database.is_none() {
            if options.store == Some(Store::Memory) {
                let message =
                    "--database without a name selects RocksDB; omit it, or --store memory";
                return Err(command.error(ErrorKind::ArgumentConflict, message));
            }
            options.store = Some(Store::Rocksdb);
            arguments.flags.insert("store".to_owned());
        }
        Ok(arguments)
    }
}

#[derive(Subcommand)]
enum Command {
    /// Create a new cluster of one in a new data directory
    #[command(after_help = maintenance::INIT_DETAILS)]
    Init(maintenance::InitArguments),
    /// Create a certificate authority, for secured clusters with --peers
    #[command(subcommand)]
    Ca(CaCommand),
    /// Check or print the settings without starting
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Create a new cluster of one from a backup, in a new data directory
    Restore(maintenance::RestoreArguments),
    /// Print a namespace of a backup or data directory, for `raftctl import`
    Extract(maintenance::ExtractArguments),
    /// Create a new cluster of one from the survivor of a lost majority
    Recover(maintenance::RecoverArguments),
    /// Write the manual pages, for packages
    #[command(hide = true)]
    Man {
        /// The directory, which must exist
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
}

#[derive(Subcommand)]
enum ConfigCommand {
    /// Check the settings
    Check,
    /// Print all settings with their current values, as TOML
    Show,
}

#[derive(Subcommand)]
enum CaCommand {
    /// Write a new certificate authority to a file
    #[command(after_help = maintenance::CA_DETAILS)]
    New {
        /// The file, which must not exist
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
}

/// Runs the program and returns its exit code: 0 after an orderly stop, else see `failure`.
pub fn main() -> ExitCode {
    main_with(None)
}

/// Like [`main`], but first arms the failpoints that an environment variable names.
#[cfg(feature = "failpoints")]
pub fn main_with_failpoints(variable: &str) -> ExitCode {
    main_with(Some(variable))
}

fn main_with(failpoints: Option<&str>) -> ExitCode {
    memory::fit_allocator();
    // Only the owner can read new files.
    rustix::process::umask(Mode::from_raw_mode(0o077));
    let arguments = match Arguments::read() {
        Ok(arguments) => arguments,
        Err(error) if error.use_stderr() => {
            print_error(&redact(&error.to_string()));
            return ExitCode::from(SETTINGS);
        }
        Err(help) => help.exit(),
    };

    match execute(arguments, failpoints) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            print_error(&redact(&format!("error: {failure}\n")));
            ExitCode::from(failure.exit_code)
        }
    }
}

/// Runs a command line. `failpoints` is the name of the variable that arms them, if the program has one.
fn execute(arguments: Arguments, failpoints: Option<&str>) -> Result<(), Failure> {
    #[cfg(feature = "failpoints")]
    if let Some(variable) = failpoints {
        let text = std::env::var_os(variable).unwrap_or_default();
        let armed = raftnoded_base::process::failpoint::arm(&text.to_string_lossy());
        armed.map_err(|error| Failure::new(SETTINGS, format!("{variable}: {error}")))?;
    }

    // A member logs the warnings instead, because its log may be JSON.
    if arguments.command.is_some() {
        for warning in &arguments.warnings {
            print_error(&format!("warning: {warning}\n"));
        }
    }

    // Collect the settings. Flags and environment variables take precedence over the file.
    check_environment(failpoints)?;
    let mut given = arguments.options;
    if let Some(path) = &arguments.config {
        given = given.or(Options::read(&expand_home("config", path)?)?);
    }
    let given = given.with_home()?;

    // These commands need no complete configuration, so run them before it is built and checked.
    if let Some(Command::Ca(CaCommand::New { file })) = &arguments.command {
        return maintenance::create_authority(file);
    }
    match &arguments.command {
        Some(Command::Man { directory }) => {
            return clap_mangen::generate_to(help::describe(Arguments::command(), true), directory)
                .map_err(|error| Failure::new(1, format!("{}: {error}", directory.display())));
        }
        Some(Command::Extract(extract)) => return maintenance::run_extract(extract, &given),
        Some(Command::Restore(restore)) if restore.list => return maintenance::list(restore),
        _ => {}
    }

    let declared = &given.names() - &arguments.flags;
    let config =
        Config::with_declared(&given, &declared).map_err(|failure| match arguments.command {
            // A subcommand fails with the exit code for wrong settings. Only a member keeps the original code, because
            // only a member is started again by a service manager.
            Some(_) => Failure::new(SETTINGS, failure),
            None => failure,
        })?;

    // `init` and `restore` create a cluster of one, so they reject settings that name other members. `recover` asks those.
    match arguments.command {
        None | Some(Command::Config(_)) => config.lasting.check_omitted(&given)?,
        Some(Command::Recover(_)) => {}
        Some(_) => maintenance::check(&config)?,
    }

    match arguments.command {
        Some(Command::Config(ConfigCommand::Check)) => print("the settings can be used\n"),
        Some(Command::Config(ConfigCommand::Show)) => {
            print(&config.to_toml().map_err(|error| Failure::new(1, error))?);
        }
        // These commands have returned above.
        Some(Command::Ca(_) | Command::Extract(_) | Command::Man { .. }) => {}
        Some(Command::Init(init)) => maintenance::run_init(&init, &given, &config)?,
        Some(Command::Restore(restore)) => maintenance::run_restore(&restore, &given, &config)?,
        Some(Command::Recover(recover)) => maintenance::run_recover(&recover, &given, &config)?,
        None => return run(config, &arguments.warnings),
    }

    Ok(())
}

fn check_environment(failpoints: Option<&str>) -> Result<(), Failure> {
    let arguments = Arguments::command();
    let known = arguments.get_arguments().filter_map(|it| it.get_env());
    let mut known: Vec<String> = known.map(|it| it.to_string_lossy().into_owned()).collect();
    known.extend(failpoints.map(str::to_owned));
    let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
    let variables = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
    environment::check(variables, &known).map_err(|error| Failure::new(SETTINGS, error))
}

/// Prints to stdout. A closed pipe is not an error.
fn print(text: &str) {
    let _ = std::io::stdout().write_all(text.as_bytes());
}

/// The same for stderr.
fn print_error(text: &str) {
    let _ = std::io::stderr().write_all(text.as_bytes());
}

fn start_log(config: &Config, stderr: NonBlocking) -> Result<LogFormat, Failure> {
    let format = logging::start(&config.log_level, config.log_format, stderr);
    let format = format.map_err(|error| Failure::new(SETTINGS, format!("--log-level: {error}")))?;
    // The default hook blocks if nobody reads stderr.
    panic::set_hook(Box::new(|panic| {
        tasks::note_panic();
        let backtrace = Backtrace::capture();
        let backtrace = (backtrace.status() == BacktraceStatus::Captured).then_some(backtrace);
        tracing::error!(
            backtrace = backtrace.map(tracing::field::display),
            "{panic}"
        );
    }));
    Ok(format)
}

/// Runs a member. With a JSON log, the reason for a failure is in the log only.
fn run(config: Config, warnings: &[String]) -> Result<(), Failure> {
    let mut output = Output::open();
    let format = start_log(&config, output.stderr.clone())?;
    for warning in warnings {
        tracing::warn!("{warning}");
    }

    raise_file_limit();

    // Disable huge pages. A huge page stays in memory until all of it is free, so a member would take up to twice as
    // much memory.
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::debug!(%error, "cannot disable huge pages");
    }

    let mut builder = match config.threads {
        1 => Builder::new_current_thread(),
        _ => Builder::new_multi_thread(),
    };
    builder
        .worker_threads(config.threads as usize)
        .thread_name("raftnoded")
        .thread_stack_size(THREAD_STACK)
        .enable_all();
    let runtime = builder.build().map_err(|error| Failure::new(1, error))?;

    // Serve until the member ends, or an essential task panics.
    let data_dir = config.data_dir.clone();
    let result = runtime.block_on(async {
        tokio::select! {
            biased;
            failure = tasks::failure() => Err(failure),
            result = serve(config, output.stdout.clone()) => result,
        }
    });

    // A repair and the recovery from a full disk both need a new start, so replace this process.
    if let Ok(Ending::Damaged | Ending::OutOfSpace) = result {
        output.close();
        return Err(start_again());
    }

    runtime.shutdown_timeout(EXIT_TIMEOUT);

    // Report a failure in the format of the log.
    let code = result.as_ref().err().map_or(0, |failure| failure.exit_code);
    if let Err(failure) = result {
        let failure = open::advise_sole_member(failure, &data_dir);
        match format {
            LogFormat::Text => {
                print_nonblocking(&mut output.stderr, &format!("error: {failure}\n"))
            }
            LogFormat::Json => tracing::error!(error = %failure, "failed"),
        }
    }

    output.close();
    process::exit(code.into())
}

/// Replaces this process by a new one with the same id and command line. That frees all files and memory, and needs no
/// service manager. It returns only if it fails.
fn start_again() -> Failure {
    // The path keeps the name of the process. It is gone if a package has replaced the program.
    let program = std::env::current_exe().ok().filter(|it| it.exists());
    let mut command = process::Command::new(program.unwrap_or_else(|| "/proc/self/exe".into()));
    let mut words = std::env::args_os();
    let name = words.next().unwrap_or_default();
    let error = command.arg0(name).args(words).exec();
    let message = format!("cannot restart itself: {error}; start the member again");
    Failure::new(1, message)
}

/// Prints without blocking.
fn print_nonblocking(stream: &mut NonBlocking, text: &str) {
    let _ = stream.write_all(text.as_bytes());
}

async fn serve(config: Config, mut stdout: NonBlocking) -> Result<Ending, Failure> {
    let (stop, mut shutdown) = watch::channel(false);
    handle_signals(stop);

    // A signal can also stop the start, which may wait for the data directory or a port.
    let (data_dir, closed) = (config.data_dir.clone(), config.closed);
    let node = tokio::select! {
        node = Node::bind(config) => node?,
        Ok(_) = shutdown.wait_for(|stop| *stop) => return Ok(Ending::Stopped),
    };

    // Say where the node serves. `target` has the flags with which `raftctl` reaches it.
    let info = node.info().clone();
    let (name, client, peer) = (info.name, info.client_address, info.peer_address);
    let target = match closed {
        true => shell::local(&data_dir),
        false => shell::flag("endpoints", &client),
    };
    let data_dir = data_dir.display();
    tracing::info!(name, client, peer, %data_dir, "serving");

    let access = match closed {
        true => "the cluster is secured: clients need a token\n",
        false => "",
    };
    let text = format!(
        "{name} serves clients on {client} and members on {peer}\ndata is in {data_dir}\n{access}"
    );
    print_nonblocking(&mut stdout, &text);

    if node.ignores_cluster_settings() {
        let text = "this node joins no other cluster, because its data directory holds a cluster of one; \
                    to join, start it with a new --data-dir";
        tracing::warn!("{text}");
        print_nonblocking(&mut stdout, &format!("{text}\n"));
    }

    if node.waits_to_be_added() {
        let address = shell::quoted(&client);
        let text = format!("to add this node to your cluster: raftctl members add {address}\n");
        print_nonblocking(&mut stdout, &text);
    }

    // Suggest the first commands as soon as the member is ready.
    let mut ready = node.ready();
    common::task::spawn(async move {
        if ready.wait_for(|ready| *ready).await.is_ok() {
            let text = format!(
                "try: raftctl {target} put default greeting hello\n\
                 dashboard: raftctl {target} tui\n\
                 the port for clients also speaks Redis, etcd and HTTP\n"
            );
            print_nonblocking(&mut stdout, &text);

            // Print this notice last, because a script may count the lines above.
            if !closed {
                let text =
                    "the cluster is open: clients need no token; for TLS and tokens, see --ca\n";
                print_nonblocking(&mut stdout, text);
            }
        }
    });

    node.run(shutdown).await
}

/// Signals that would end the process by default: a hangup of the terminal, log rotation, timers,
/// and a file that reaches its size limit. The write fails then.
const IGNORED: [(&str, Signal); 8] = [
    ("SIGHUP", Signal::HUP),
    ("SIGUSR1", Signal::USR1),
    ("SIGUSR2", Signal::USR2),
    ("SIGALRM", Signal::ALARM),
    ("SIGVTALRM", Signal::VTALARM),
    ("SIGPROF", Signal::PROF),
    ("SIGIO", Signal::IO),
    ("SIGXFSZ", Signal::XFSZ),
];

/// Stops the member at the first SIGTERM or SIGINT, and ends the process at the second.
fn handle_signals(stop: watch::Sender<bool>) {
    for (name, ignored) in IGNORED {
        if let Ok(mut received) = signal(SignalKind::from_raw(ignored.as_raw())) {
            common::task::spawn(async move {
                while received.recv().await.is_some() {
                    tracing::info!(signal = name, "signal ignored");
                }
            });
        }
    }
    let (Ok(mut terminate), Ok(mut interrupt)) = (
        signal(SignalKind::terminate()),
        signal(SignalKind::interrupt()),
    ) else {
        tracing::warn!("no signal handlers: stop this process with SIGKILL");
        return;
    };
    tasks::essential("signals", async move {
        let mut next = async || {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
        };
        next().await;
        stop.send_replace(true);
        next().await;
        process::exit(1);
    });
}

/// Allows as many open files as the system permits. Connections are files.
fn raise_file_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let maximum = getrlimit(Resource::Nofile).maximum;
    let raised = Rlimit {
        current: maximum,
        maximum,
    };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_flags_are_consistent() {
        for is_complete in [false, true] {
            help::describe(Arguments::command(), is_complete).debug_assert();
        }
    }
}
