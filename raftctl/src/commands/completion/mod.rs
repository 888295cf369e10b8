//! `raftctl completion`, and the completions.
//!
//! The script for the shell calls raftctl at each press of Tab, with [`VARIABLE`] set. So raftctl can complete the
//! [`names`] that exist now.
//!
//! Other users choose these names. A name is offered only if it arrives in the command as exactly that argument.

mod keys;
mod line;
mod names;

use std::{
    env,
    ffi::{OsStr, OsString},
    io::{self, Write},
    process::ExitCode,
    sync::Arc,
};

use clap::{ArgMatches, Command, CommandFactory};
use clap_complete::{
    CompleteEnv, Shell,
    engine::{self, ArgValueCompleter, CompletionCandidate},
    env::Shells,
};

use super::Invocation;
use crate::{
    mistakes::folder::is_separator,
    output::{Failure, shell, text::escape},
};
use line::Line;
use names::Kind;

/// Set by the scripts to the name of the shell.
const VARIABLE: &str = "RAFTCTL_COMPLETE";

/// The script of clap splits words at `:`, quotes nothing, and expands a `*` in a completion.
const BASH: &str = include_str!("raftctl.bash");

/// The value of [`VARIABLE`] in [`BASH`].
const BASH_LINE: &str = "bash-line";

/// Completes at the first Tab if zsh loads the script as the file `_raftctl`.
const ZSH_FILE: &str =
    "[[ $funcstack[1] != _raftctl ]] || _clap_dynamic_completer_raftctl \"$@\"\n";

/// The arguments of `raftctl completion`.
#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    /// Shell
    shell: Shell,
}

pub(crate) fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    if args.shell == Shell::Bash {
        return invocation.output.raw(BASH);
    }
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

/// Prints completions if a shell requests them, as in `raftctl -- raftctl get de`. Otherwise, returns `None`.
///
/// `topics` are the names of the pages of `raftctl help` that describe no command.
pub(crate) fn answer<Cli: CommandFactory>(
    arguments: &[OsString],
    topics: &[&'static str],
) -> Option<ExitCode> {
    let shell = env::var(VARIABLE).ok()?;
    let mut arguments = arguments.to_vec();
    // These shells pass words as they were typed.
    let quoted = match shell.as_str() {
        "zsh" => arguments.len(),
        "fish" => 1,
        _ => 0,
    };
    for word in arguments.iter_mut().skip(1).rev().take(quoted) {
        *word = Line::parse(&word.to_string_lossy()).current.into();
    }
    let typed = arguments.get(2..).unwrap_or_default();
    let answered = match (shell.as_str(), typed) {
        (BASH_LINE, [line, tail]) => answer_bash(Cli::command(), topics, line, tail).map(|()| true),
        _ => CompleteEnv::with_factory(|| command(Cli::command(), topics, &shell, typed))
            .var(VARIABLE)
            .try_complete(&arguments, env::current_dir().ok().as_deref())
            .ok(),
    };
    match answered {
        Some(false) => None,
        Some(true) => Some(ExitCode::SUCCESS),
        None => Some(ExitCode::FAILURE),
    }
}

/// Prints the replacements for `tail`, the part of the line that bash takes for the current word.
fn answer_bash(cli: Command, topics: &[&'static str], line: &OsStr, tail: &OsStr) -> Option<()> {
    let (line, tail) = (Line::parse(line.to_str()?), tail.to_str()?);
    let words = line.before.iter().chain([&line.current]);
    let words: Vec<OsString> = words.map(OsString::from).collect();
    let mut command = command(cli, topics, BASH_LINE, &words);
    let directory = env::current_dir().ok();
    let found =
        engine::complete(&mut command, words, line.before.len(), directory.as_deref()).ok()?;
    let mut replies = found
        .iter()
        .filter_map(|it| line.complete(tail, it.get_value().to_str()?));
    replies
        .try_for_each(|reply| writeln!(io::stdout(), "{reply}"))
        .ok()
}

/// Returns the command line with completions for the words that were typed.
fn command(cli: Command, topics: &[&'static str], shell: &str, typed: &[OsString]) -> Command {
    let parser = cli.clone().ignore_errors(true);
    let request = Request {
        shell: shell.to_owned(),
        typed: parser.try_get_matches_from(typed).unwrap_or_default(),
    };
    let mut command = with_names(cli, "", &Arc::new(request));
    if !typed
        .last()
        .is_some_and(|word| word.as_encoded_bytes().starts_with(b"-"))
    {
        // The names would drown among the options.
        command = without_options(command)
            .disable_help_flag(true)
            .disable_version_flag(true);
    }
    // This adds the subcommand `help`.
    command.build();
    command.mut_subcommand("help", |help| {
        help.subcommands(topics.iter().copied().map(Command::new))
    })
}

/// Hides the options of a command. They are completed only where nothing else is possible.
fn without_options(command: Command) -> Command {
    command
        .mut_args(|argument| match argument.is_positional() {
            true => argument,
            false => argument.hide(true),
        })
        .mut_subcommands(without_options)
}

/// Adds the existing names to all arguments that take one.
fn with_names(command: Command, path: &str, request: &Arc<Request>) -> Command {
    command
        .mut_args(|argument| {
            let Some(kind) = Kind::of(path, &argument) else {
                return argument;
            };
            let request = Arc::clone(request);
            argument.add(ArgValueCompleter::new(move |current: &OsStr| {
                let current = current.to_str().filter(|it| !it.starts_with('-'));
                let names = current
                    .map(|it| request.names(kind, it))
                    .unwrap_or_default();
                names.into_iter().map(CompletionCandidate::new).collect()
            }))
        })
        .mut_subcommands(|below| {
            let path = format!("{path} {}", below.get_name());
            with_names(below, path.trim_start(), request)
        })
}

/// One press of Tab.
struct Request {
    shell: String,
    typed: ArgMatches,
}

impl Request {
    fn names(&self, kind: Kind, current: &str) -> Vec<String> {
        let mut names = kind.names(&self.typed, current).unwrap_or_default();
        names.retain(|name| name.starts_with(current) && self.can_insert(name));
        names.sort();
        // Zsh would put a space after a folder with a colon, unless there is something to choose from.
        if let ("zsh", [only]) = (self.shell.as_str(), &names[..])
            && only.contains(':')
            && only.as_bytes()[current.len()..]
                .last()
                .is_some_and(is_separator)
        {
            return self.names(kind, only);
        }
        names
    }

    fn can_insert(&self, name: &str) -> bool {
        let is_printable = name.split('\\').all(|part| escape(part) == part);
        let is_quoted = match self.shell.as_str() {
            BASH_LINE | "zsh" => true,
            "fish" => !name.starts_with('~'),
            _ => false,
        };
        is_printable && !name.starts_with('-') && (is_quoted || shell::word(name) == name)
    }
}
