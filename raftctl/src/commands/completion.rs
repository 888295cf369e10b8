//! `raftctl completion`, and the completions.
//!
//! The script for the shell calls raftctl at each press of Tab, with [`VARIABLE`] set. So raftctl can
//! complete the names of namespaces, members and backup schedules that exist now. It finds the arguments that
//! take one by their value names in the help.
//!
//! Without an answer from the cluster within [`TIMEOUT`], no names are completed. There is never an error,
//! because it would appear in the middle of the command line.

use std::{
    env,
    ffi::{OsStr, OsString},
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use clap::{ArgMatches, ColorChoice, CommandFactory, FromArgMatches};
use clap_complete::{
    CompleteEnv, Shell,
    engine::{ArgValueCompleter, CompletionCandidate},
    env::Shells,
};
use common::{
    Error,
    types::{Consistency, ListNamespaces, ListSchedules},
};

use super::Invocation;
use crate::{
    connection::credentials::AccessArgs,
    output::{Failure, Format, Output},
    system::prompt::Prompt,
};

/// Set by the scripts to the name of the shell.
const VARIABLE: &str = "RAFTCTL_COMPLETE";

/// The value names of arguments that take the name of a namespace, a member or a schedule.
const KINDS: [&str; 3] = ["NS", "MEMBER", "SCHEDULE"];

/// People wait for completions, so they must be fast.
const TIMEOUT: Duration = Duration::from_millis(300);

const EXAMPLES: &str = "\
Examples:
  bash  source <(raftctl completion bash)
  zsh   source <(raftctl completion zsh)
  fish  raftctl completion fish | source";

/// Completes at the first Tab if zsh loads the script as the file `_raftctl`.
const ZSH_FILE: &str =
    "[[ $funcstack[1] != _raftctl ]] || _clap_dynamic_completer_raftctl \"$@\"\n";

/// The arguments of `raftctl completion`.
#[derive(clap::Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Args {
    /// Shell
    shell: Shell,
}

pub(crate) fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let shells = Shells::builtins();
    let shell = shells.completer(&args.shell.to_string());
    let shell = shell.expect("both lists have the same shells");
    let mut script = Vec::new();
    shell
        .write_registration(VARIABLE, "raftctl", "raftctl", "raftctl", &mut script)
        .map_err(|error| Failure::io("cannot write the script", &error))?;
    if args.shell == Shell::Zsh {
        script.extend_from_slice(ZSH_FILE.as_bytes());
    }
    invocation.output.raw(script)
}

/// Prints completions if a shell requests them. Otherwise, returns `None`.
pub(crate) fn answer<Cli: CommandFactory>(arguments: &[OsString]) -> Option<ExitCode> {
    let completions =
        CompleteEnv::with_factory(|| command(Cli::command(), arguments)).var(VARIABLE);
    let directory = env::current_dir().ok();
    match completions.try_complete(arguments, directory.as_deref()) {
        Ok(false) => None,
        Ok(true) => Some(ExitCode::SUCCESS),
        Err(_) => Some(ExitCode::FAILURE),
    }
}

/// Returns the command line for a request with these arguments: `raftctl -- raftctl get de`.
fn command(cli: clap::Command, arguments: &[OsString]) -> clap::Command {
    let typed = arguments.iter().skip_while(|word| *word != "--").skip(1);
    let typed: Vec<OsString> = typed.cloned().collect();
    let last = typed.last().map(OsString::as_os_str).unwrap_or_default();
    let parser = cli.clone().ignore_errors(true);
    let matches = parser
        .try_get_matches_from(joined(&typed))
        .unwrap_or_default();
    let mut command = with_names(cli, &Arc::new(matches));
    if !is_option(last) {
        // The names would drown among the options.
        command = without_options(command)
            .disable_help_flag(true)
            .disable_version_flag(true);
    }
    command
}

fn is_option(word: &OsStr) -> bool {
    word.as_encoded_bytes().starts_with(b"-")
}

/// Hides the options of a command. They are completed only where nothing else is possible.
fn without_options(command: clap::Command) -> clap::Command {
    command
        .mut_args(|argument| match argument.is_positional() {
            true => argument,
            false => argument.hide(true),
        })
        .mut_subcommands(without_options)
}

/// Adds the names in the cluster to all arguments that take one.
fn with_names(command: clap::Command, typed: &Arc<ArgMatches>) -> clap::Command {
    command
        .mut_args(|argument| {
            let kind = argument.get_value_names().and_then(|names| names.first());
            let kind = kind.and_then(|kind| KINDS.into_iter().find(|it| *it == kind.as_str()));
            let Some(kind) = kind else {
                return argument;
            };
            let typed = Arc::clone(typed);
            argument.add(ArgValueCompleter::new(move |current: &OsStr| {
                let mut names = match is_option(current) {
                    true => Vec::new(),
                    false => names(kind, &typed).unwrap_or_default(),
                };
                // Bash would take a name with a space for two words.
                names.retain(|name| {
                    let begins = name.as_bytes().starts_with(current.as_encoded_bytes());
                    begins && !name.contains(' ')
                });
                names.sort();
                names.into_iter().map(CompletionCandidate::new).collect()
            }))
        })
        .mut_subcommands(|subcommand| with_names(subcommand, typed))
}

/// Asks the cluster for all names of a kind.
fn names(kind: &str, typed: &ArgMatches) -> Option<Vec<String>> {
    let invocation = invocation(typed)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .ok()?;
    let request = async {
        let client = invocation.client();
        Ok::<_, Error>(match kind {
            "NS" => {
                let all = client.read(ListNamespaces, Consistency::STALE).await?;
                all.into_iter().map(|namespace| namespace.name).collect()
            }
            "SCHEDULE" => {
                let all = client.read(ListSchedules, Consistency::STALE).await?;
                all.into_iter().map(|info| info.schedule.name).collect()
            }
            _ => {
                let survey = invocation.look(&[]).await?;
                let members = survey.membership();
                members.map(|seen| seen.member.name.clone()).collect()
            }
        })
    };
    let names = runtime.block_on(async { tokio::time::timeout(TIMEOUT, request).await });
    // The search for a host name may still block a thread.
    runtime.shutdown_background();
    names.ok()?.ok()
}

/// Returns how to reach the cluster, with the options that were typed before the Tab.
fn invocation(typed: &ArgMatches) -> Option<Invocation> {
    let access = AccessArgs::from_arg_matches(typed).ok()?;
    let access = access.resolve().ok()?;
    // A member that is down must leave time for the others.
    let output = Output::new(Format::Table, ColorChoice::Never, true, false);
    let timeout = Some(TIMEOUT / 2);
    Some(Invocation::new(
        access,
        timeout,
        Prompt::new(false, true),
        output,
    ))
}

/// Joins words that bash has split at `:` and `=`, such as `127.0.0.1:7420`.
fn joined(typed: &[OsString]) -> Vec<OsString> {
    let mut words: Vec<OsString> = Vec::new();
    let mut continues = false;
    for word in typed {
        let separates = word == ":" || word == "=";
        match words.last_mut() {
            Some(last) if continues || separates => last.push(word),
            _ => words.push(word.clone()),
        }
        continues = separates;
    }
    words
}
