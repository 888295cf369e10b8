//! Refuses the command lines of which clap would ignore or misread a part.
//!
//! The rules apply to all commands, including their future options.

use std::ffi::{OsStr, OsString};

use clap::{
    Arg, ArgAction, ArgMatches, Command, CommandFactory, Error, error::ErrorKind,
    parser::ValueSource,
};

use super::{Cli, words::Words};

/// A command or subcommand of the line, and the options that stand directly after its name.
type Level<'a> = (&'a Command, &'a ArgMatches);

/// Checks a line that clap accepts as `adjust` defines it.
pub(super) fn line(arguments: &[OsString], adjust: fn(Command) -> Command) -> Result<(), Error> {
    // clap merges the global options of all levels, and the last one wins. Local copies keep them apart.
    let cli = adjust(Cli::command()).mut_args(|option| option.global(false));
    let globals = Vec::from_iter(cli.get_arguments().cloned());
    let mut cli = with_copies(cli, &globals);
    let matches = cli.try_get_matches_from_mut(arguments)?;

    let levels = std::iter::successors(Some((&cli, &matches)), |&(command, matches)| {
        let (name, matches) = matches.subcommand()?;
        Some((command.find_subcommand(name)?, matches))
    });
    let levels = Vec::from_iter(levels);

    check_globals(&cli, &levels)?;
    levels
        .iter()
        .try_for_each(|(command, _)| check_values(command, arguments))
}

/// Replaces the help with a usage error if it comes from a word such as `-host`, or from a `-h` among arguments.
///
/// Help has the exit code 0, so a script would believe that the command has done its work.
pub(super) fn help(arguments: &[OsString], error: Error) -> Error {
    if error.kind() != ErrorKind::DisplayHelp || Words::of(arguments).is_short_help() {
        return error;
    }

    let long_only = Arg::new("help").long("help").action(ArgAction::Help);
    let cli = Cli::command().disable_help_flag(true);
    let parsed = cli
        .arg(long_only.global(true))
        .try_get_matches_from(arguments);
    parsed.err().filter(Error::use_stderr).unwrap_or(error)
}

fn with_copies(command: Command, options: &[Arg]) -> Command {
    command.mut_subcommands(|subcommand| with_copies(subcommand, options).args(options))
}

/// Refuses global options that contradict each other, such as `-e A get -e B`. A mere repetition is harmless.
fn check_globals(cli: &Command, levels: &[Level<'_>]) -> Result<(), Error> {
    let mut given: Vec<(&Arg, Vec<&OsStr>)> = Vec::new();
    for (_, matches) in levels {
        for id in matches.ids().map(clap::Id::as_str) {
            let option = cli.get_arguments().find(|option| option.get_id() == id);
            if let Some(option) = option
                && matches.value_source(id) == Some(ValueSource::CommandLine)
            {
                given.push((option, matches.get_raw(id).into_iter().flatten().collect()));
            }
        }
    }

    for (option, values) in &given {
        let excluded = cli.get_arg_conflicts_with(option);
        for (other, other_values) in &given {
            let message = if option == other && values != other_values {
                format!("the argument '{option}' is given twice, with different values\n")
            } else if excluded.contains(other) {
                format!("the argument '{option}' cannot be used with '{other}'\n")
            } else {
                continue;
            };
            return Err(Error::raw(ErrorKind::ArgumentConflict, message));
        }
    }
    Ok(())
}

/// Refuses an option as the value of another one. An empty variable leads to that: `--prefix $empty --dry-run`.
fn check_values(command: &Command, arguments: &[OsString]) -> Result<(), Error> {
    let takes_dashes = |name: &str| {
        let mut options = command.get_arguments();
        options.any(|option| option.get_long() == Some(name) && option.is_allow_hyphen_values_set())
    };

    for pair in arguments.windows(2).take_while(|pair| pair[0] != "--") {
        let [word, value] = [&pair[0], &pair[1]].map(|word| word.to_string_lossy());
        if word.strip_prefix("--").is_some_and(takes_dashes) && is_option(&value, command) {
            let message = format!(
                "{word} needs a value, but an option follows it\n\n  tip: if that is the value, write {word}=VALUE\n"
            );
            return Err(Error::raw(ErrorKind::InvalidValue, message));
        }
    }
    Ok(())
}

/// Returns whether a word is `--`, a short option of the command, or any long option, which may be misspelled.
fn is_option(word: &str, command: &Command) -> bool {
    let is_short = |letter: u8| {
        let mut options = command.get_arguments();
        options.any(|option| option.get_short() == Some(letter.into()))
    };
    match word.as_bytes() {
        b"--" => true,
        [b'-', b'-', first, ..] => first.is_ascii_alphabetic(),
        // `-0.5` is a number, even where `-0` is an option.
        [b'-', first, rest @ ..] => is_short(*first) && !rest.starts_with(b"."),
        _ => false,
    }
}
