//! Command lines that users try from habit, such as those of etcdctl, redis-cli, consul and kubectl.
//!
//! Only a line that clap has rejected gets here, so no valid line changes its meaning. A guess runs only if it
//! changes nothing. All others get a tip, which never contains the user's text.

mod table;

use std::{ffi::OsString, path::Path};

use clap::{
    CommandFactory,
    error::{ContextKind, ContextValue, ErrorKind},
};

use super::{Cli, words::Words};
use table::{COMMAND_TIPS, COMPARE, EXEC, OPTION_TIPS, PREFIX_VALUE, SYNONYMS};

const DASHED_VALUE: &str = "write a value that begins with a dash as --value=TEXT";

/// The commands that have values among their arguments.
const TAKE_VALUES: [&str; 2] = ["put|set|elect|register ...", "hll|bloom add|check ..."];

/// Returns the command line that the user means, if it is safe to run.
pub(super) fn synonym(words: &Words<'_>) -> Option<Vec<OsString>> {
    // `--local cluster status` is valid if that directory exists.
    let mut pairs = words.arguments.windows(2);
    if pairs.any(|pair| pair[0] == "--local" && Path::new(&pair[1]).is_dir()) {
        return None;
    }
    SYNONYMS
        .iter()
        .find_map(|(pattern, command)| words.replace(pattern, command))
}

/// Replaces clap's suggestions, which go by spelling, if the intent is known.
pub(super) fn with_tip(mut error: clap::Error, words: &Words<'_>) -> clap::Error {
    let known = tip(&error, words);
    if known.is_some() {
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedArg);
    }

    // A word that does not fit may be a secret, which must not reach a log. Only an option is repeated, unless it could
    // be a value, too. clap's own tip would repeat it.
    let is_stray = error.kind() == ErrorKind::UnknownArgument;
    let is_option = context(&error, ContextKind::InvalidArg).starts_with('-');
    let may_be_value =
        is_stray && is_option && TAKE_VALUES.iter().any(|pattern| words.fit(pattern));

    if let Some(tip) = known.or_else(|| may_be_value.then(|| DASHED_VALUE.to_owned())) {
        let tips = ContextValue::StyledStrs(vec![tip.into()]);
        error.insert(ContextKind::Suggested, tips);
    }
    let is_variable = context(&error, ContextKind::InvalidSubcommand).contains('=');
    let word = match error.kind() {
        _ if may_be_value || is_stray && !is_option => ContextKind::InvalidArg,
        ErrorKind::ValueValidation => ContextKind::InvalidValue,
        _ if is_variable => ContextKind::InvalidSubcommand,
        _ => return error,
    };
    error.insert(word, ContextValue::String("...".into()));
    error
}

fn context(error: &clap::Error, kind: ContextKind) -> String {
    error.get(kind).map(ToString::to_string).unwrap_or_default()
}

fn tip(error: &clap::Error, words: &Words<'_>) -> Option<String> {
    let context = |kind| context(error, kind);
    let argument = context(ContextKind::InvalidArg);
    let watch_has_dashes =
        words.fit("watch ...") && words.arguments.iter().any(|word| word == "--");

    match error.kind() {
        // etcdctl's `watch` takes a command after `--`. Here, those words are further arguments.
        ErrorKind::UnknownArgument if watch_has_dashes && !argument.starts_with("--") => {
            Some(EXEC.to_owned())
        }
        ErrorKind::ArgumentConflict
            if watch_has_dashes && context(ContextKind::PriorArg) == "[PREFIX]" =>
        {
            Some(EXEC.to_owned())
        }
        ErrorKind::UnknownArgument if argument.starts_with('-') => {
            single_dash_tip(&argument, words).or_else(|| option_tip(&argument, words))
        }
        // In etcdctl, this option has no value.
        ErrorKind::InvalidValue if argument.starts_with("--prefix ") => {
            option_tip("--prefix", words).or_else(|| Some(PREFIX_VALUE.to_owned()))
        }
        // `diff staging prod --prefix app/` has both a key and a prefix.
        ErrorKind::ArgumentConflict if words.fit("diff _ _") => Some(COMPARE.to_owned()),
        ErrorKind::UnknownArgument
        | ErrorKind::InvalidSubcommand
        | ErrorKind::MissingRequiredArgument => {
            let row = COMMAND_TIPS.iter().find(|(pattern, _)| words.fit(pattern));
            let tip = row.map(|(_, tip)| (*tip).to_owned());
            tip.or_else(|| lower_case(&context(ContextKind::InvalidSubcommand)))
                .or_else(|| {
                    let tip =
                        "the namespace comes first, such as default; `raftctl ns ls` lists them";
                    (argument.contains("<NS>") || argument.contains("<KEY>"))
                        .then(|| tip.to_owned())
                })
        }
        _ => None,
    }
}

/// Returns the tip for a long option with one dash, such as consul's `-cas`.
///
/// clap reads such a word as several short options, and reports only the first one that it does not know: `-c`.
fn single_dash_tip(reported: &str, words: &Words<'_>) -> Option<String> {
    let letter = reported.strip_prefix('-')?;
    if letter.starts_with('-') {
        return None;
    }

    let mut options = words.arguments.iter().take_while(|word| *word != "--");
    options.find_map(|word| {
        let name = word.to_str()?.strip_prefix('-')?.split('=').next()?;
        if name.len() < 2 || !name.contains(letter) {
            return None;
        }

        let long = format!("--{name}");
        if words.has_option(name) {
            return Some(format!("a long option has two dashes: {long}"));
        }
        option_tip(&long, words)
    })
}

fn option_tip(option: &str, words: &Words<'_>) -> Option<String> {
    let mut rows = OPTION_TIPS
        .iter()
        .filter(|(pattern, ..)| words.fit(pattern));
    let row = rows.find(|(_, options, _)| options.split(' ').any(|it| it == option));
    row.map(|(.., tip)| (*tip).to_owned())
}

/// Returns the tip for a command in capitals.
fn lower_case(typed: &str) -> Option<String> {
    let name = typed.to_lowercase();
    let exists = name != typed && Cli::command().find_subcommand(&name).is_some();
    exists.then(|| format!("commands are in lower case; see `raftctl help {name}`"))
}

#[cfg(test)]
mod tests;
