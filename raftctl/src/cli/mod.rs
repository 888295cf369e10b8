//! The command line: global options, and a variant for each command.

mod advice;
mod check;
mod format;
mod guess;
pub(crate) mod help;
mod words;

use std::{
    ffi::OsString,
    time::{Duration, Instant},
};

use bytes::Bytes;
use clap::{ColorChoice, CommandFactory, FromArgMatches, Parser, Subcommand, error::ErrorKind};
use common::{transport::MAX_TIMEOUT, types::LeaseId};

use crate::{
    args::duration,
    commands::{
        backup, bench, bloom, ca, clients, completion, context, copy, count, debug, del, diff,
        edit, elect, exec, export, get, groups, health, history, hll, import, incr, leader, lease,
        lock, log_level, login, logout, ls, man, members, ns, put, register, role, settings, slow,
        snapshot, status, token, touch, tui, txn, undo, upgrade, user, version, watch, whoami,
    },
    connection::credentials::{Access, AccessArgs},
    invocation::Invocation,
    mistakes::grant::Need,
    output::{Failure, Format, Output, text::milliseconds},
    system::prompt::Prompt,
};
use format::FormatArgs;
pub(crate) use format::wants_json;
use words::Words;

const SHORTEST_TIMEOUT: Duration = Duration::from_millis(1);

const HEALTH: &str = "\
Exit codes:
  0  healthy
  1  degraded: writes work, but something needs attention
  5  no member responds
  6  no quorum: writes fail

A cluster is degraded if a member is down, starting, read-only, more than 2 s behind or reports \
an alarm, or if a disk has less than 5 % and less than 10 GiB free.";

/// Reads, writes and manages a raftnode cluster
#[derive(Debug, Parser)]
#[command(
    name = "raftctl",
    version,
    arg_required_else_help = true,
    subcommand_required = true,
    max_term_width = 100
)]
pub(crate) struct Cli {
    #[command(flatten)]
    globals: Globals,
    #[command(subcommand)]
    command: Command,
}

/// Options that every command takes, before it or after it.
#[derive(clap::Args, Debug)]
#[command(next_help_heading = "Global options")]
struct Globals {
    #[command(flatten)]
    access: AccessArgs,

    #[command(flatten)]
    format: FormatArgs,

    /// Time limit for a request, retries included [default: 5s]
    #[arg(long, global = true, value_name = "DURATION", value_parser = duration(SHORTEST_TIMEOUT..=MAX_TIMEOUT))]
    timeout: Option<Duration>,

    /// Confirm destructive changes without asking
    #[arg(short, long, global = true)]
    yes: bool,

    /// Never prompt; fail instead
    #[arg(long, global = true)]
    no_input: bool,

    /// When to use color; auto respects NO_COLOR, CLICOLOR_FORCE and TERM
    #[arg(
        long,
        global = true,
        value_enum,
        value_name = "WHEN",
        default_value = "auto"
    )]
    color: ColorChoice,

    /// Hide confirmations, notes and progress
    #[arg(short, long, global = true)]
    quiet: bool,

    /// Print each step to stderr
    #[arg(short, long, global = true, conflicts_with = "quiet")]
    verbose: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Store a value
    #[command(visible_alias = "set")]
    Put(put::Args),
    /// Print a value
    Get(get::Args),
    /// Delete keys
    #[command(visible_aliases = ["delete", "rm"])]
    Del(del::Args),
    /// Copy a key, a prefix or all keys of a namespace
    #[command(visible_alias = "copy", override_usage = copy::COPY_USAGE, after_help = copy::COPY_DETAILS)]
    Cp(copy::Args),
    /// Move or rename a key, a prefix or all keys of a namespace
    #[command(visible_aliases = ["move", "rename"], override_usage = copy::MOVE_USAGE, after_help = copy::MOVE_DETAILS)]
    Mv(copy::Args),
    /// List keys and values
    #[command(visible_alias = "list")]
    Ls(ls::Args),
    /// Count keys
    Count(count::Args),
    /// Show the consumer groups of a stream
    ///
    /// LAG counts the items that a group has yet to deliver, and PENDING those that were delivered but not
    /// acknowledged. IDLE is the time since a consumer asked for items, or since an item was delivered.
    ///
    /// Plain output: GROUP, CONSUMERS, PENDING, LAG, LAST_DELIVERED_ID. With a group: CONSUMER, PENDING, IDLE_MS.
    /// With --pending: ID, CONSUMER, IDLE_MS, DELIVERIES.
    Groups(groups::Args),
    /// Change when a key expires
    Touch(touch::Args),
    /// Add to a counter
    Incr(incr::Args),
    /// Count distinct elements, approximately
    #[command(subcommand)]
    Hll(hll::Command),
    /// Check whether items were added before, approximately
    #[command(subcommand)]
    Bloom(bloom::Command),
    /// Edit a value, or all settings with a prefix, in your editor
    Edit(edit::Args),
    /// List past changes, or erase them
    History(history::Args),
    /// Show what has changed since a moment
    Diff(diff::Args),
    /// Revert a change, or roll back to a moment
    Undo(undo::Args),
    /// Print changes as they happen
    Watch(watch::Args),
    /// Run a transaction
    Txn(txn::Args),
    /// Write the keys of a namespace to a file
    Export(export::Args),
    /// Read keys from a file into a namespace
    Import(import::Args),
    /// Run a program with keys as environment variables
    Exec(exec::Args),
    /// Manage leases
    #[command(subcommand)]
    Lease(lease::Command),
    /// Run a command while holding a lock
    Lock(lock::Args),
    /// Run for leader, or observe who leads
    Elect(elect::Args),
    /// Keep a key stored while a command runs
    Register(register::Args),
    /// Manage namespaces
    #[command(subcommand)]
    Ns(ns::Command),
    /// Show the state of every member
    ///
    /// Problems and their remedies follow the table. A narrow terminal hides some columns; --details
    /// and -o json show everything. LAG is the number of log entries a member is behind, and the
    /// time if it is a second or more. FSYNC P99 is the 99th percentile of log sync times.
    ///
    /// Plain output: NAME, ID, KIND (voter, learner, spare or joining), HEALTH, REASON, ROLE, TERM,
    /// LAST_LOG, COMMIT, APPLIED, LAG, STORE, VERSION, ADDRESS, PEER_ADDRESS, SNAPSHOT, PURGED,
    /// LOG_BYTES, STATE_BYTES, DISK_BYTES, DISK_FREE_BYTES, FSYNC_P99_US, UPTIME_MS, BEHIND_MS,
    /// LAST_CONTACT_MS, CAUGHT_UP_PERCENT.
    Status(status::Args),
    /// Check whether the cluster is healthy
    ///
    /// Plain output: HEALTH (healthy, degraded or no_quorum), REASONS.
    #[command(after_help = HEALTH)]
    Health(health::Args),
    /// Open the dashboard
    Tui(tui::Args),
    /// Manage members
    #[command(subcommand)]
    Members(members::Command),
    /// Manage users of a secured cluster
    #[command(subcommand)]
    User(user::Command),
    /// Manage roles, which are grants that users share
    #[command(subcommand)]
    Role(role::Command),
    /// Manage tokens, which identify users
    #[command(subcommand)]
    Token(token::Command),
    /// Show the certificate authority of a secured cluster
    #[command(subcommand)]
    Ca(ca::Command),
    /// Log in to a cluster, and use it by default
    ///
    /// Asks for your token, unless stdin, --token-file or RAFTCTL_TOKEN has it, and stores it in a file that only you
    /// can read: `raftnode/contexts.toml` in ~/.config. Plain output: USER, TOKEN (its id), GRANTS.
    Login(login::Args),
    /// Forget the cluster in use and its token
    ///
    /// The token remains valid. `raftctl token rm` revokes it.
    ///
    /// Plain output: NAME.
    Logout,
    /// Switch between saved clusters
    #[command(subcommand)]
    Context(context::Command),
    /// Show the current user, its grants and the cluster
    ///
    /// Plain output: USER, TOKEN (its id), GRANTS, CLUSTER.
    Whoami,
    /// Show or transfer leadership
    #[command(subcommand)]
    Leader(leader::Command),
    /// Show or change the settings that all members share
    #[command(subcommand)]
    Settings(settings::Command),
    /// Show or finish an upgrade to a new release
    #[command(subcommand)]
    Upgrade(upgrade::Command),
    /// Save and verify backups
    #[command(subcommand)]
    Snapshot(snapshot::Command),
    /// Schedule backups to external storage
    #[command(subcommand)]
    Backup(backup::Command),
    /// Show the latest slow requests of all members
    ///
    /// A request is slow if it takes as long as --slow-request of the member that runs it, by default 1s.
    /// Each member keeps the latest 256.
    ///
    /// Plain output: TIME, MEMBER, OPERATION, NAMESPACE, BYTES, TOOK_US.
    Slow,
    /// Show the connected clients of all members
    ///
    /// Members that forward requests to the leader appear as its clients, too.
    ///
    /// Plain output: MEMBER, ID, PROTOCOL, ADDRESS, USER, NAME, NAMESPACE, AGE_MS, IDLE_MS, REQUESTS.
    Clients,
    /// Change the log level of running members
    ///
    /// Plain output: NAME, LEVEL, ERROR.
    LogLevel(log_level::Args),
    /// Collect information for a bug report
    #[command(subcommand)]
    Debug(debug::Command),
    /// Measure throughput and latency
    #[command(subcommand)]
    Bench(bench::Command),
    /// Generate shell completions
    Completion(completion::Args),
    /// Write the manual pages, for packages
    #[command(hide = true)]
    Man(man::Args),
    /// Print the version
    Version,
}

impl Cli {
    /// Parses the command line.
    ///
    /// # Errors
    /// A message from clap, help and version included.
    pub(crate) fn from_arguments(arguments: &[OsString]) -> Result<Self, clap::Error> {
        let error = match Self::as_typed(arguments) {
            Ok(cli) => return Ok(cli),
            Err(error) => error,
        };

        // The line may be the spelling of another tool. If so, parse its translation.
        let words = Words::of(arguments);
        let is_unknown = error.kind() == ErrorKind::InvalidSubcommand;
        match guess::synonym(&words) {
            Some(line) if is_unknown => {
                Self::as_typed(&line).map_err(|error| explain(error, &line))
            }
            // The command exists, so its own help and errors apply.
            Some(line) if error.use_stderr() => {
                Self::as_typed(&line).map_err(|_| explain(error, arguments))
            }
            _ => Err(help::topic(&words).unwrap_or_else(|| explain(error, arguments))),
        }
    }

    /// Parses the command line without guessing.
    fn as_typed(arguments: &[OsString]) -> Result<Self, clap::Error> {
        let cli = match Self::try_parse_from(arguments) {
            Ok(cli) => check::line(arguments, |command| command).map(|()| cli),
            Err(error) => Self::with_dashed_value(arguments, check::help(arguments, error)),
        }?;

        match cli.misreading(arguments) {
            Some(message) => Err(clap::Error::raw(
                ErrorKind::ArgumentConflict,
                format!("{message}\n"),
            )),
            None => Ok(cli),
        }
    }

    /// Parses a command line whose value begins with a dash and is no option, such as `-x` or `--- a`. Returns `error`
    /// for any other line.
    fn with_dashed_value(arguments: &[OsString], error: clap::Error) -> Result<Self, clap::Error> {
        let lenient = |command: clap::Command| {
            let allow = |command: clap::Command| {
                // `mut_arg` would move the value behind the command of `elect`.
                command.mut_args(|argument| match argument.get_id() == "value" {
                    true => argument.allow_hyphen_values(true),
                    false => argument,
                })
            };
            command
                .mut_subcommand("put", allow)
                .mut_subcommand("elect", allow)
        };
        let matches = lenient(Self::command()).try_get_matches_from(arguments);
        let Ok(cli) = matches.and_then(|matches| Self::from_arg_matches(&matches)) else {
            return Err(error);
        };

        match cli.command.value().map(|value| &value[..]) {
            // This is a misspelled option.
            Some([b'-', b'-', next, ..]) if next.is_ascii_alphabetic() => Err(error),
            Some(_) => check::line(arguments, lenient).map(|()| cli),
            None => Err(error),
        }
    }

    /// Returns why the command would not do what a part of its line says.
    fn misreading(&self, arguments: &[OsString]) -> Option<&'static str> {
        let (access, format) = (&self.globals.access, self.globals.format.option());
        let ends_with_script = matches!(arguments, [.., dashes, last] if dashes == "--" && last.as_encoded_bytes().starts_with(b"./"));

        match &self.command {
            Command::Ls(args)
                if args.null && format.is_some_and(|format| format != Format::Plain) =>
            {
                Some("-0 prints only the keys, so it cannot print a table or JSON")
            }
            Command::Login(args) if access.names_other_than(&args.endpoint) => Some(
                "a login takes no other cluster than its argument\n\n  tip: --name names the new context",
            ),
            // etcdctl runs that word.
            Command::Watch(_) if ends_with_script => Some(
                "watch runs no command after --\n\n  tip: --exec CMD runs one for each change; for a prefix, omit --",
            ),
            _ => None,
        }
    }

    /// Returns the output of the command.
    pub(crate) fn output(&self) -> Output {
        let globals = &self.globals;
        Output::new(
            // `invocation` reports an invalid format.
            globals.format.resolve().unwrap_or(Format::Table),
            globals.color,
            globals.quiet,
            globals.verbose,
        )
        .with_access(&globals.access.typed())
    }

    /// Checks the global options, and chooses the cluster.
    pub(crate) fn invocation(&self) -> Result<Invocation, Failure> {
        let globals = &self.globals;
        globals.format.resolve()?;

        let access = match &self.command {
            // These commands ignore the saved contexts: a login names its cluster, and the others need none.
            Command::Login(login) => Access::new(
                vec![login.endpoint.address.clone()],
                globals.access.token()?,
            ),
            Command::Context(_) | Command::Completion(_) | Command::Man(_) | Command::Version => {
                Access::new(Vec::new(), None)
            }
            _ => globals.access.resolve()?,
        };

        let prompt = Prompt::new(globals.yes, globals.no_input);
        Ok(Invocation::new(
            access,
            globals.timeout,
            prompt,
            self.output(),
        ))
    }

    /// Runs the command.
    pub(crate) async fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let began = Instant::now();
        let result = self.command.run(invocation).await;
        let took = format!("took {}", milliseconds(began.elapsed()));
        invocation.output.verbose(&took);

        // The cluster knows nothing of the command line, so add advice to its error.
        let namespace = self.command.namespace();
        let is_path = namespace.is_some_and(|name| name.contains('/'));
        match result {
            Err(Failure::Api(error @ common::Error::Invalid { .. })) if is_path => {
                Err(Failure::Api(error).with_other_hint(advice::NAMESPACE_FIRST))
            }
            Err(Failure::Api(error)) => {
                let (needs, lease) = (self.command.needs(), self.command.lease());
                Err(advice::improve(error, &needs, lease, invocation).await)
            }
            result => result,
        }
    }
}

impl Command {
    async fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        match self {
            Self::Put(args) => put::run(args, invocation).await,
            Self::Get(args) => get::run(args, invocation).await,
            Self::Del(args) => del::run(args, invocation).await,
            Self::Cp(args) => copy::run(copy::Verb::Copy, args, invocation).await,
            Self::Mv(args) => copy::run(copy::Verb::Move, args, invocation).await,
            Self::Ls(args) => ls::run(args, invocation).await,
            Self::Count(args) => count::run(args, invocation).await,
            Self::Groups(args) => groups::run(args, invocation).await,
            Self::Touch(args) => touch::run(args, invocation).await,
            Self::Incr(args) => incr::run(args, invocation).await,
            Self::Hll(command) => hll::run(command, invocation).await,
            Self::Bloom(command) => bloom::run(command, invocation).await,
            Self::Edit(args) => edit::run(args, invocation).await,
            Self::History(args) => history::run(args, invocation).await,
            Self::Diff(args) => diff::run(args, invocation).await,
            Self::Undo(args) => undo::run(args, invocation).await,
            Self::Watch(args) => watch::run(args, invocation).await,
            Self::Txn(args) => txn::run(args, invocation).await,
            Self::Export(args) => export::run(args, invocation).await,
            Self::Import(args) => import::run(args, invocation).await,
            Self::Exec(args) => exec::run(args, invocation).await,
            Self::Lease(command) => lease::run(command, invocation).await,
            Self::Lock(args) => lock::run(args, invocation).await,
            Self::Register(args) => register::run(args, invocation).await,
            Self::Elect(args) => elect::run(args, invocation).await,
            Self::Ns(command) => ns::run(command, invocation).await,
            Self::Status(args) => status::run(args, invocation).await,
            Self::Health(args) => health::run(args, invocation).await,
            Self::Tui(args) => tui::run(args, invocation).await,
            Self::Members(command) => members::run(command, invocation).await,
            Self::User(command) => user::run(command, invocation).await,
            Self::Role(command) => role::run(command, invocation).await,
            Self::Token(command) => token::run(command, invocation).await,
            Self::Ca(ca::Command::Show) => ca::show(invocation).await,
            Self::Login(args) => login::run(args, invocation).await,
            Self::Logout => logout::run(invocation),
            Self::Context(command) => context::run(command, invocation),
            Self::Whoami => whoami::run(invocation).await,
            Self::Leader(command) => leader::run(command, invocation).await,
            Self::Settings(command) => settings::run(command, invocation).await,
            Self::Upgrade(command) => upgrade::run(command, invocation).await,
            Self::Snapshot(command) => snapshot::run(command, invocation).await,
            Self::Backup(command) => backup::run(command, invocation).await,
            Self::Clients => clients::run(invocation).await,
            Self::Slow => slow::run(invocation).await,
            Self::LogLevel(args) => log_level::run(args, invocation).await,
            Self::Debug(command) => debug::run(command, invocation).await,
            Self::Bench(command) => bench::run(command, invocation).await,
            Self::Completion(args) => completion::run(args, invocation),
            Self::Man(args) => man::run(args, help::manual()),
            Self::Version => version::run(invocation),
        }
    }

    /// Returns the keys that the command reads and writes, as far as its arguments name them.
    fn needs(&self) -> Vec<Need<'_>> {
        let only = self.keys();
        match self {
            Self::Del(args) => args.needs(),
            Self::Hll(command) => command.needs(),
            Self::Bloom(command) => vec![command.need()],
            Self::Groups(args) => vec![args.need()],
            Self::Lock(args) => vec![args.need()],
            Self::Elect(args) => Vec::from_iter(args.need()),
            Self::Register(args) => vec![args.need()],
            Self::Put(_) | Self::Touch(_) | Self::Incr(_) | Self::Edit(_) | Self::Undo(_) => {
                Vec::from_iter(only.map(|(namespace, key)| Need::write(namespace, key)))
            }
            _ => Vec::from_iter(only.map(|(namespace, key)| Need::read(namespace, key))),
        }
    }

    /// Returns the lease that the arguments name. None of these commands needs the grant `admin` for anything else.
    fn lease(&self) -> Option<LeaseId> {
        match self {
            Self::Put(args) => args.lifetime.lease,
            Self::Touch(args) => args.lifetime.lease,
            Self::Incr(args) => args.lifetime.lease,
            Self::Lease(command) => command.lease(),
            _ => None,
        }
    }

    /// Returns the namespace and the key or prefix, for the commands that name at most one.
    fn keys(&self) -> Option<(&str, &[u8])> {
        let at = match self {
            Self::Put(args) => &args.at,
            Self::Get(args) => &args.at,
            Self::Touch(args) => &args.at,
            Self::Incr(args) => &args.at,
            Self::Edit(args) => return args.keys(),
            Self::Ls(args) => return args.keys(),
            Self::Count(args) => return args.keys(),
            Self::History(args) => return args.keys(),
            Self::Diff(args) => return args.keys(),
            Self::Undo(args) => return args.keys(),
            Self::Watch(args) => return args.keys(),
            Self::Export(args) => return args.keys(),
            Self::Exec(args) => return args.keys(),
            _ => return None,
        };
        Some((&at.namespace, &at.key))
    }

    /// Returns the namespace of a command for which other tools take a single path.
    fn namespace(&self) -> Option<&str> {
        match self {
            Self::Del(args) => Some(&args.namespace),
            Self::Ls(args) => Some(&args.namespace),
            Self::Count(args) => Some(&args.namespace),
            Self::Edit(args) => Some(&args.namespace),
            Self::Diff(args) => Some(&args.namespace),
            Self::Undo(args) => Some(&args.namespace),
            Self::Watch(args) => Some(&args.namespace),
            Self::Export(args) => Some(&args.namespace),
            Self::Import(args) => Some(&args.namespace),
            Self::Exec(args) => Some(&args.namespace),
            Self::Lock(args) => Some(&args.namespace),
            _ => self.keys().map(|(namespace, _)| namespace),
        }
    }

    /// Returns the value that the command stores, if it is on the command line.
    fn value(&self) -> Option<&Bytes> {
        match self {
            Self::Put(args) => args.value.as_ref(),
            Self::Elect(args) => args.value(),
            _ => None,
        }
    }
}

/// Replaces clap's help with the full page, or adds a tip to a usage error.
fn explain(error: clap::Error, arguments: &[OsString]) -> clap::Error {
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            help::page(arguments).unwrap_or(error)
        }
        _ => guess::with_tip(error, &Words::of(arguments)),
    }
}

/// Converts a usage error for `-o json`: its message in one line, and its tip as the hint.
pub(crate) fn usage_failure(error: &clap::Error) -> Failure {
    let text = error.render().to_string();
    let lines = text.lines().map(str::trim);
    let lines = lines.take_while(|line| !line.starts_with("Usage:"));
    let (tips, message): (Vec<&str>, Vec<&str>) = lines
        .filter(|line| !line.is_empty())
        .partition(|line| line.starts_with("tip: "));
    let message = message.join(" ");
    let hint = tips.first().and_then(|tip| tip.strip_prefix("tip: "));
    Failure::usage(
        message.strip_prefix("error: ").unwrap_or(&message),
        hint.unwrap_or("see `raftctl --help`"),
    )
}

#[cfg(test)]
mod tests;
