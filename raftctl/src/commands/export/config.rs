//! `raftctl export --format`: writes keys as configuration.

use std::{
    fs,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use common::types::ValueType;

use super::{
    Args, Invocation, announce_emptying, confirm,
    reload::ReloadArgs,
    select::{SelectArgs, Selection},
};
use crate::{
    commands::program::StartupArgs,
    formats::write::{Pair, Written, csv, dialect::Dialect, dir, env, json, yaml},
    output::{self, Failure, Output},
    system::{file, folder, prompt::Prompt, signals::Signals},
    waiting::prefix::{Prefix, State},
};

/// The format of a configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Format {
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
    /// Write the values as configuration for other programs
    #[arg(long, value_enum, group = "configuration")]
    format: Option<Format>,
    /// Write JSON or YAML with tables, lists, numbers, booleans and nulls; the name of FILE tells which
    #[arg(long, group = "configuration")]
    nested: bool,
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

    /// Returns the format, or `None` for JSON lines. Only `--nested` asks the name of the file, because scripts rely
    /// on JSON lines under any name.
    ///
    /// # Errors
    /// If `--nested` has no format.
    pub(super) fn format(&self, path: Option<&Path>) -> Result<Option<Format>, Failure> {
        if self.format.is_some() || !self.nested {
            return Ok(self.format);
        }
        let name = path.map(|path| path.to_string_lossy().to_lowercase());
        match name.as_deref().and_then(|name| name.rsplit_once('.')) {
            Some((_, "json")) => Ok(Some(Format::Json)),
            Some((_, "yaml" | "yml")) => Ok(Some(Format::Yaml)),
            _ => Err(Failure::usage(
                "--nested needs a format",
                "add --format yaml or --format json, or name a file that ends in .yaml, .yml or .json",
            )),
        }
    }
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

impl Content {
    /// Whether a target has anything other than this content without keys.
    fn empties(&self, path: &Path) -> bool {
        match self {
            Self::Text(empty) => file::existing(path).is_some_and(|old| {
                let is_same = || fs::read(path).is_ok_and(|old| old == empty.as_bytes());
                old.len() > 0 && (old.len() != empty.len() as u64 || !is_same())
            }),
            Self::Files(_) => folder::has_files(path),
        }
    }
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
            Self::Env => variables(Dialect::Shell)?,
            Self::Docker => variables(Dialect::Docker)?,
            Self::Systemd => variables(Dialect::Systemd)?,
            Self::Dotenv => variables(Dialect::Dotenv)?,
            Self::Json if config.nested => json::nested(pairs, types),
            Self::Yaml if config.nested => yaml::nested(pairs, types),
            Self::Json => json::write(pairs),
            Self::Yaml => yaml::write(pairs),
            Self::Csv => csv::write(pairs)?,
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

    if path.is_none() && (format == Format::Dir || config.watch || config.reload.has_command()) {
        return Err(Failure::usage(
            "--format dir, --watch and --exec cannot write to stdout",
            "name the file or folder after the namespace",
        ));
    }
    if config.nested && !matches!(format, Format::Json | Format::Yaml) {
        return Err(Failure::usage(
            "this format cannot be nested",
            "use --format json or yaml, or omit --nested",
        ));
    }

    let source = Prefix {
        client: config.startup.connect(invocation).await?,
        namespace: args.namespace.clone(),
        prefix: args.prefix.clone().unwrap_or_default(),
    };
    let mut target = Target {
        args,
        format,
        path,
        output,
        prompt: invocation.prompt,
        selection: Selection::new(&config.select, &source.prefix, output),
        written: None,
    };

    let state = source.read(args.past.moment(), output).await?;
    if state.entries.is_empty() && !config.select.require_keys {
        output::warning("there are no keys to export");
    }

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

    let shown = output::text::escape_for_terminal(&text);
    if shown != text {
        output::warning(
            "control characters are shown as escapes; a file or a pipe gets them as they are",
        );
    }
    shown
}

/// The file or folder of an export.
pub(super) struct Target<'a> {
    args: &'a Args,
    format: Format,
    path: Option<&'a Path>,
    pub(super) output: &'a Output,
    prompt: Prompt,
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
        if self.written.as_ref() == Some(&content) && !is_forced {
            return Ok(false);
        }

        if let Some(path) = self.path.filter(|path| keys == 0 && content.empties(path)) {
            // Ask only before the first write, when the prefix may be misspelled. Later, somebody has removed the keys,
            // so a warning is enough.
            let asks = self.written.is_none();
            announce_emptying(path, asks.then_some(self.prompt)).await?;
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
}
