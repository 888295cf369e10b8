//! The help pages, and tips for words that other programs use.
//!
//! Every command accepts every setting. `--help` lists only those that matter for the command, and fits 48 lines of
//! 80 columns. `--help-all` and the manual pages list all.

use std::ffi::OsString;

use clap::{
    Arg, ArgAction, Command,
    error::{ContextKind, ContextValue},
};

const TEMPLATE: &str = "{about}\n\n{before-help}{usage-heading} {usage}\n\n{all-args}{after-help}";

/// All settings by task.
const GROUPS: &[(&str, &str)] = &[
    ("Member options", "name data_dir store config forget"),
    (
        "Network options",
        "listen advertise peer_listen peer_advertise http_listen health_listen redis_listen redis_databases cors",
    ),
    (
        "Cluster options",
        "join token token_file peers wait learner spare rejoin",
    ),
    (
        "Security options",
        "ca insecure tls_name tls_cert tls_key tls_min_version audit_log",
    ),
    (
        "Operating options",
        "max_memory disk_reserve backup_dir log_level log_format slow_request auto_create_namespaces",
    ),
    (
        "Tuning options",
        "heartbeat election_timeout append_in_flight threads fsync max_value_bytes max_connections max_in_flight \
         watch_history snapshot_every log_retain log_segment",
    ),
    ("Python package options", "ip database timeout"),
];

/// The settings on the first page, in a line or two.
const SUMMARIES: &[(&str, &str)] = &[
    ("name", "Name of this member [default: the host name]"),
    (
        "data_dir",
        "Data directory [default: ~/.local/state/raftnoded]",
    ),
    (
        "store",
        "memory (default) or rocksdb; both survive restarts",
    ),
    ("config", "TOML file with settings"),
    ("listen", "Address for clients [default: 127.0.0.1:7420]"),
    ("advertise", "Address that clients use, if it differs"),
    ("peer_listen", "Address for members [default: port 7421]"),
    (
        "join",
        "Join a cluster through these members: HOST:PORT,...",
    ),
    ("token_file", "File with the token of an invitation"),
    (
        "peers",
        "Create a cluster of these members: NAME=HOST:PORT,...",
    ),
    (
        "ca",
        "CA that secures a new cluster, or an open cluster of one. A larger open cluster ignores it",
    ),
    ("insecure", "Serve everybody: no TLS, no tokens"),
    ("max_memory", "Memory for data [default: 50 to 75 % of all]"),
    ("backup_dir", "Shared folder for backups with file:// URLs"),
];

const EXAMPLES: &str = "\
raftnoded --data-dir demo         # try it on this machine
raftnoded init --name n1          # create a cluster for several machines
raftnoded --listen 10.0.0.1:7420  # start it, with TLS and tokens
raftctl members invite            # print the command for the next machine";

/// The name of each subcommand, its settings, and its examples.
const PAGES: &[(&str, &str, &str)] = &[
    (
        "init",
        "name data_dir store config listen",
        "raftnoded init --name n1 --listen 10.0.0.1:7420",
    ),
    ("ca", "", "raftnoded ca new cluster.pem"),
    ("new", "", "raftnoded ca new cluster.pem"),
    (
        "config",
        "",
        "raftnoded config check --config n1.toml\nraftnoded config show",
    ),
    (
        "check",
        "data_dir config",
        "raftnoded config check --config n1.toml",
    ),
    (
        "show",
        "data_dir config",
        "raftnoded config show --data-dir data",
    ),
    (
        "restore",
        "name data_dir store config listen ca max_memory",
        "raftnoded restore monday.snap --data-dir restored --name n1\n\
         raftnoded restore s3://backups/raftnode --list\n\
         raftnoded restore s3://backups/raftnode --latest --name n1",
    ),
    (
        "extract",
        "",
        "raftnoded extract monday.snap --namespace carts --settings > carts.jsonl",
    ),
    (
        "recover",
        "data_dir config",
        "raftnoded recover --data-dir data\nraftnoded recover --data-dir data --confirm n1",
    ),
];

/// Unknown words, and what to use instead.
const TIPS: &[(&str, &str)] = &[
    (
        "start run serve server agent up",
        "`raftnoded` without a command starts a member",
    ),
    (
        "--dev",
        "for a trial, `raftnoded --data-dir demo` starts a member",
    ),
    (
        "stop restart",
        "SIGTERM or Ctrl-C stops a member, and the same command starts it again",
    ),
    (
        "join add invite",
        "`raftctl members invite` prints the command that joins a cluster",
    ),
    (
        "bootstrap create setup --bootstrap --init",
        "`raftnoded init` creates a cluster",
    ),
    (
        "backup snapshot",
        "`raftctl snapshot save FILE` saves a backup",
    ),
    (
        "status health members leader put set get del ls watch ns user token login tui",
        "this is a command of the client: replace `raftnoded` with `raftctl`",
    ),
    (
        "check validate",
        "`raftnoded config check` checks the settings",
    ),
    ("version", "use `raftnoded --version`"),
    (
        "-p --port --host --bind --addr --address",
        "use `--listen HOST:PORT`",
    ),
    ("--dir --path", "use `--data-dir DIR`"),
    ("-c", "use `--config FILE`"),
    ("--id --node --node-id", "use `--name NAME`"),
    (
        "--cluster --initial-cluster",
        "use `--peers NAME=HOST:PORT,...`",
    ),
    ("--verbose --debug", "use `--log-level debug`"),
    (
        "--daemon --daemonize --detach",
        "a member stays in the foreground; use a service manager such as systemd",
    ),
];

fn has(words: &str, word: &str) -> bool {
    words.split(' ').any(|it| it == word)
}

/// Adds the help to the command line. Unless it `is_complete`, each page has only its main settings.
pub(super) fn describe(command: Command, is_complete: bool) -> Command {
    let all = Arg::new("help_all")
        .long("help-all")
        .global(true)
        .action(ArgAction::HelpShort)
        .help("Print all settings, with their RAFTNODED_* variables");
    let mut command = command;
    let settings = GROUPS
        .iter()
        .flat_map(|(heading, ids)| ids.split(' ').map(move |id| (*heading, id)));
    // The settings follow the options of a subcommand.
    for (order, (heading, id)) in (100..).zip(settings) {
        command = command.mut_arg(id, |arg| {
            let arg = arg.help_heading(heading).display_order(order);
            if is_complete { arg } else { summarize(arg) }
        });
    }
    let settings: Vec<Arg> = command.get_arguments().cloned().collect();
    let command = command.mut_subcommands(|it| page(it, &settings, is_complete));
    with_examples(command.arg(all.display_order(998)), EXAMPLES, is_complete)
}

fn summarize(arg: Arg) -> Arg {
    let Some((_, summary)) = SUMMARIES.iter().find(|(id, _)| arg.get_id() == id) else {
        return arg.hide(true);
    };
    let arg = arg.help(summary).hide_env(true).hide_possible_values(true);
    match arg.get_id() == "data_dir" {
        // The name from the Python package would need a second line.
        true => arg.visible_alias(None).alias("volume"),
        false => arg,
    }
}

fn page(mut command: Command, settings: &[Arg], is_complete: bool) -> Command {
    let Some((_, own, examples)) = PAGES.iter().find(|(name, ..)| *name == command.get_name())
    else {
        return command;
    };
    if !is_complete {
        // A subcommand's own copy of a global option replaces the inherited one.
        let copy = |arg: &Arg| {
            arg.clone()
                .help_heading(None)
                .hide(!has(own, arg.get_id().as_str()))
        };
        command = command.args(settings.iter().map(copy));
    }
    let command = command.mut_subcommands(|it| page(it, settings, is_complete));
    with_examples(command, examples, is_complete)
}

fn with_examples(command: Command, examples: &str, is_complete: bool) -> Command {
    let examples = format!("Examples:\n  {}", examples.replace('\n', "\n  "));
    if !is_complete {
        return command.help_template(TEMPLATE).before_help(examples);
    }
    // A manual page has only the text after the options.
    let details = command.get_after_help().map(|it| format!("{it}\n\n"));
    command.after_help(details.unwrap_or_default() + &examples)
}

/// Replaces clap's guess by spelling, if the meaning of the word is known.
pub(super) fn add_tip(mut error: clap::Error, first: &str) -> clap::Error {
    let word = error
        .get(ContextKind::InvalidSubcommand)
        .or(error.get(ContextKind::InvalidArg));
    // After a subcommand, as in `ca create`, a word means something else.
    if let Some(ContextValue::String(word)) = word
        && (word.starts_with('-') || !PAGES.iter().any(|(name, ..)| *name == first))
        && let Some((_, tip)) = TIPS.iter().find(|(words, _)| has(words, word))
    {
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedArg);
        error.remove(ContextKind::Usage);
        error.insert(
            ContextKind::Suggested,
            ContextValue::StyledStrs(vec![(*tip).into()]),
        );
    }
    error
}

/// Returns a warning for each word of a valid command line that looks like a long option with one dash.
///
/// clap reads Consul's `-dev` as `-d ev`, and `-version` as `-v ersion`. Both name a data directory, and a script may
/// rely on such a form, so it is no error.
pub(super) fn single_dash_warnings(command: &Command, words: &[OsString]) -> Vec<String> {
    let warning = |word: &str| {
        let (short, value) = word.split_at_checked(2)?;
        let starts_with_letter = value.starts_with(|first: char| first.is_ascii_lowercase());
        if !matches!(short, "-d" | "-v") || !starts_with_letter {
            return None;
        }

        let name = word[1..].split('=').next()?;
        let long = format!("--{name}");
        let mut names = command.get_arguments().filter_map(Arg::get_long);
        let tip = match TIPS.iter().find(|(words, _)| has(words, &long)) {
            Some((_, tip)) => (*tip).to_owned(),
            None if names.any(|known| known == name) => {
                format!("a long option has two dashes: {long}")
            }
            None => "`raftnoded --help` lists the options".to_owned(),
        };
        Some(format!(
            "`{word}` is read as `{short} {value}`, which puts the data in a folder `{value}`; \
             if you mean that, write it with the space; otherwise, {tip}"
        ))
    };

    let options = words.iter().skip(1).take_while(|word| *word != "--");
    options.filter_map(|word| warning(word.to_str()?)).collect()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::program::Arguments;

    #[test]
    fn a_long_option_with_one_dash_gets_a_warning() {
        let warnings = |line: &str| {
            let words = Vec::from_iter(line.split(' ').map(OsString::from));
            let mut command = describe(Arguments::command(), false);
            command.try_get_matches_from_mut(&words).unwrap();
            single_dash_warnings(&command, &words).join("\n")
        };

        for (word, reading, tip) in [
            ("-dev", "`-d ev`", "`raftnoded --data-dir demo`"),
            ("-data-dir=x", "`-d ata-dir=x`", "two dashes: --data-dir"),
            ("-datacenter=a", "`-d atacenter=a`", "`raftnoded --help`"),
            ("-verbose", "`-v erbose`", "--log-level debug"),
            ("-version", "`-v ersion`", "two dashes: --version"),
        ] {
            let warning = warnings(&format!("raftnoded {word}"));
            assert!(warning.contains(reading), "{warning}");
            assert!(warning.contains(tip), "{warning}");
        }

        for options in ["-d", "-d ev", "-d=ev", "-v/data", "-t5", "--data-dir dev"] {
            assert_eq!(warnings(&format!("raftnoded {options}")), "", "{options}");
        }
    }

    #[test]
    fn each_setting_has_a_group() {
        for arg in Arguments::command().get_arguments() {
            let id = arg.get_id().as_str();
            assert!(GROUPS.iter().any(|(_, ids)| has(ids, id)), "{id}");
        }
    }
}
