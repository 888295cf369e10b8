//! `raftctl export --format`: writes keys as configuration.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use common::types::ValueType;

use super::{
    Args, Invocation, confirm,
    reload::ReloadArgs,
    select::{SelectArgs, Selection},
};
use crate::{
    commands::program::StartupArgs,
    formats::write::{
        Pair, Written, csv,
        dialect::Dialect,
        dir, env, json,
        tree::{self, Node},
        yaml,
    },
    output::{self, Exit, Failure, Output, text::quote},
    system::{folder, signals::Signals},
    waiting::prefix::{Prefix, State},
};

/// The format of a file or folder. All but JSON lines are configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Format {
    Jsonl,
    Env,
    Docker,
    Systemd,
    Dotenv,
    Json,
    Yaml,
    Csv,
    Dir,
}

/// The options of an export as configuration.
#[derive(clap::Args, Debug)]
#[command(group(clap::ArgGroup::new("configuration").multiple(true)))]
pub(super) struct ConfigArgs {
    /// Format of FILE [default: jsonl]
    #[arg(long, value_enum, group = "configuration")]
    format: Option<Format>,
    /// Write JSON or YAML with tables, lists, numbers, booleans and nulls; the name of FILE tells which
    #[arg(long, group = "configuration")]
    nested: bool,
    /// With --nested, write a list with a gap as a map, and YAML's `no` as a string in JSON; for Redis, turn a lease into a TTL
    #[arg(long)]
    pub(super) inexact: bool,
    /// Keep FILE current until Ctrl-C
    #[arg(long, requires = "configuration", conflicts_with_all = ["revision", "at"])]
    watch: bool,
    #[command(flatten)]
    reload: ReloadArgs,
    #[command(flatten)]
    pub(super) startup: StartupArgs,
    /// Permissions of the files, such as 640 [default: 600, or those of an existing file]
    #[arg(long, value_name = "OCTAL", requires = "configuration", value_parser = parse_mode)]
    mode: Option<u32>,
    #[command(flatten)]
    pub(super) select: SelectArgs,
}

impl ConfigArgs {
    /// Whether the user asks for configuration.
    pub(super) fn is_chosen(&self) -> bool {
        self.format.is_some() || self.nested
    }

    /// Returns the format. Only `--nested` takes it from the name of the file, because JSON lines alone keep TTLs, types
    /// and collections.
    ///
    /// # Errors
    /// If the options do not fit the format, or if the name of the file promises another one than the default.
    pub(super) fn format(&self, path: Option<&Path>) -> Result<Format, Failure> {
        let named = path.and_then(named_format);
        let format = match (self.format, named) {
            (Some(format), _) => format,
            (None, Some("json")) if self.nested => Format::Json,
            (None, Some("yaml")) if self.nested => Format::Yaml,
            (None, Some(named)) if !self.nested => {
                return Err(Failure::usage(
                    "the name of the file does not suggest JSON lines, which are the default",
                    format!(
                        "add --format {named} for other programs, or --format jsonl for `raftctl import`"
                    ),
                ));
            }
            (None, _) => Format::Jsonl,
        };

        if self.nested && !matches!(format, Format::Json | Format::Yaml) {
            return Err(Failure::usage(
                "--nested needs JSON or YAML",
                "use --format yaml or --format json, or name a file that ends in .yaml, .yml or .json",
            ));
        }
        if self.inexact && !self.nested {
            let message = "--inexact needs --nested or a redis:// URL";
            return Err(Failure::usage(message, "omit it"));
        }
        if format == Format::Jsonl && (self.needs_file() || self.select.needs_format()) {
            return Err(Failure::usage(
                "JSON lines take no options for configuration, such as --keep-case, --mode and --watch",
                "use --format env, or another format that `raftctl export --help` lists",
            ));
        }
        Ok(format)
    }

    /// Whether an option makes no sense for stdout.
    fn needs_file(&self) -> bool {
        self.watch || self.reload.has_command() || self.mode.is_some()
    }
}

/// Returns the `--format` that the name of a file suggests, unless that is JSON lines.
fn named_format(path: &Path) -> Option<&'static str> {
    let name = path.file_name()?.to_string_lossy().to_lowercase();
    let variables = "env (a shell), docker, systemd or dotenv";
    Some(match name.rsplit_once('.')?.1 {
        "jsonl" | "ndjson" => return None,
        "json" => "json",
        "yaml" | "yml" => "yaml",
        "csv" | "tsv" => "csv",
        "env" | "envrc" | "sh" => variables,
        _ if name.starts_with(".env.") => variables,
        "toml" | "ini" | "properties" | "conf" | "cfg" | "xml" => "env, json or yaml",
        _ => return None,
    })
}

fn parse_mode(text: &str) -> Result<u32, &'static str> {
    let mode = u32::from_str_radix(text, 8).ok();
    mode.filter(|mode| *mode <= 0o777)
        .ok_or("use three octal digits, such as 640")
}

#[derive(Clone, PartialEq, Eq)]
enum Content {
    Text(String),
    Files(Vec<(PathBuf, Bytes)>),
}

impl Format {
    fn write(
        self,
        pairs: &[Pair],
        types: &[Option<ValueType>],
        config: &ConfigArgs,
    ) -> Result<Written<Content>, Failure> {
        let variables = |dialect| env::write(pairs, config.select.naming(), dialect);
        let text = match self {
            Self::Jsonl => unreachable!("JSON lines are written while they are read"),
            Self::Env => variables(Dialect::Shell)?,
            Self::Docker => variables(Dialect::Docker)?,
            Self::Systemd => variables(Dialect::Systemd)?,
            Self::Dotenv => variables(Dialect::Dotenv)?,
            Self::Json if config.nested => json::nested(pairs, types),
            Self::Yaml if config.nested => yaml::nested(pairs, types),
            Self::Json => json::write(pairs),
            Self::Yaml => yaml::write(pairs),
            Self::Csv => csv::write(pairs),
            Self::Dir => return Ok(dir::write(pairs).map(Content::Files)),
        };
        Ok(text.map(Content::Text))
    }
}

pub(super) async fn run(
    args: &Args,
    format: Format,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let (output, config) = (&invocation.output, &args.config);
    let path = args.path().filter(|path| *path != Path::new("-"));

    if path.is_none() && (format == Format::Dir || config.needs_file()) {
        return Err(Failure::usage(
            "--format dir, --mode, --watch and --exec cannot write to stdout",
            "name the file or folder after the namespace",
        ));
    }

    let source = Prefix {
        client: args.connect(invocation).await?,
        namespace: args.namespace.clone(),
        prefix: args.prefix.clone().unwrap_or_default(),
    };
    let mut target = Target {
        args,
        format,
        path,
        output,
        // `--yes` is about the keys of this moment, so it does not hold for the later states of a watch.
        is_confirmed: invocation.prompt.assumes_yes() && !config.watch,
        selection: Selection::new(&config.select, &source.prefix),
        written: None,
    };

    let state = source.read(args.past.moment(), output).await?;
    if config.watch {
        return super::watch::run(&source, state, target, &config.reload).await;
    }

    target.update(&state, false).await?;
    if config.reload.has_command() {
        config.reload.run(false, &mut Signals::listen()?).await?;
    }
    Ok(())
}

/// Escapes the characters of a value that would control a terminal, as `get` does.
fn for_terminal(mut text: String, format: Format) -> String {
    if format == Format::Csv {
        text = text.replace("\r\n", "\n");
    }
    output::text::escape_for_terminal(&text)
}

/// The file or folder of an export.
pub(super) struct Target<'a> {
    args: &'a Args,
    format: Format,
    path: Option<&'a Path>,
    pub(super) output: &'a Output,
    /// Whether the user has agreed to an empty result with `--yes`.
    is_confirmed: bool,
    pub(super) selection: Selection<'a>,
    written: Option<Content>,
}

impl Target<'_> {
    /// Whether a file that was written is gone.
    pub(super) fn is_missing(&self) -> bool {
        let is_gone = |path: &Path| path.try_exists().is_ok_and(|exists| !exists);
        match (self.path, &self.written) {
            (Some(path), Some(Content::Files(files))) => {
                is_gone(path) || files.iter().any(|(name, _)| is_gone(&path.join(name)))
            }
            (path, _) => path.is_some_and(is_gone),
        }
    }

    /// Writes a state if it differs from the last one, or `is_forced`. Returns whether it was written.
    pub(super) async fn update(&mut self, state: &State, is_forced: bool) -> Result<bool, Failure> {
        let (config, format) = (&self.args.config, self.format);
        let (content, keys) = self
            .selection
            .convert(state, config.nested, |pairs, types| {
                format.write(pairs, types, config)
            })?;
        if keys == 0 {
            config.select.accept_empty(self.is_confirmed)?;
        }
        if self.written.as_ref() == Some(&content) && !is_forced {
            return Ok(false);
        }

        if config.nested && !config.inexact {
            self.check_document(state)?;
        }

        let is_file = match content.clone() {
            Content::Text(text) => {
                let mut file = self.args.open()?;
                let is_file = file.is_file();
                if let Some(mode) = config.mode {
                    file.set_mode(mode);
                }
                match format {
                    Format::Json => file.write_json(text).await?,
                    _ if file.is_terminal() => file.write(for_terminal(text, format)).await?,
                    _ => file.write(text).await?,
                }
                file.finish().await?;
                is_file
            }
            Content::Files(files) => {
                let path = self.path.map(Path::to_owned).unwrap_or_default();
                let mode = config.mode;
                common::task::blocking(move || folder::replace(&path, &files, mode)).await??;
                true
            }
        };
        self.written = Some(content);

        // Ignore an error here, because a closed stdout must not keep the reload command from running.
        let _ = confirm(self.args, keys, state.revision, is_file, self.output)
            .and_then(|()| self.output.flush());
        Ok(true)
    }

    /// Refuses keys that a nested document would give another type than the one that they most likely have.
    fn check_document(&self, state: &State) -> Result<(), Failure> {
        let removed = self.selection.removed;
        let inexact = |message: String, remedy: &str| {
            Failure::new(Exit::ERROR, "inexact", message)
                .with_hint(format!("{remedy}, or accept that with --inexact"))
        };

        let mut values = state.entries.iter().zip(&state.types);
        if self.format == Format::Json
            && let Some((entry, _)) = values
                .find(|(entry, value_type)| json::is_inexact(&Node::of(&entry.value, **value_type)))
        {
            let key = quote(&entry.key);
            return Err(inexact(
                format!("JSON lacks the YAML notation of key {key}, so it would become a string"),
                "store it as true, false or a plain number",
            ));
        }

        let keys = state.entries.iter().map(|entry| &entry.key);
        if let Some(stem) = tree::list_with_gap(keys.map(|key| key.slice(removed.len()..))) {
            let list = quote([removed, &stem].concat());
            return Err(inexact(
                format!("the list {list} has a gap, so it would become a map"),
                "make it a list again with `raftctl edit NS --prefix PREFIX`",
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_file_suggests_its_format() {
        let table = [
            ("app.env", "env"),
            ("a/.env", "env"),
            (".env.local", "env"),
            ("APP.YML", "yaml"),
            (".env.json", "json"),
            ("a.csv", "csv"),
        ];
        for (name, format) in table {
            assert!(
                named_format(name.as_ref()).unwrap().starts_with(format),
                "{name}"
            );
        }
        for name in ["a.jsonl", ".env.jsonl", "env", "a.env/b", "a.bak"] {
            assert_eq!(named_format(name.as_ref()), None);
        }
    }
}
