//! `raftctl export --format`: writes keys as configuration, and keeps it current.

use std::{
    fs,
    path::{Path, PathBuf},
    pin::pin,
    time::Duration,
};

use bytes::Bytes;
use futures::StreamExt;

use super::{
    Args, Invocation, announce_emptying, confirm,
    reload::ReloadArgs,
    select::{SelectArgs, Selection},
};
use crate::{
    connection::prefix::{Prefix, State},
    formats::write::{Pair, Written, csv, dialect::Dialect, dir, env, json, yaml},
    output::{self, Exit, Failure, Output},
    system::{
        file::{self, Destination},
        folder,
        prompt::Prompt,
        signals::Signals,
    },
};

/// The pause before a failed update is tried again.
const RETRY: Duration = Duration::from_secs(2);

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
pub(super) struct ConfigArgs {
    /// Write the values as configuration for other programs
    #[arg(long, value_enum)]
    pub(super) format: Option<Format>,
    /// Keep FILE current until Ctrl-C
    #[arg(long, requires = "format", conflicts_with_all = ["revision", "at"])]
    watch: bool,
    #[command(flatten)]
    reload: ReloadArgs,
    /// Permissions of the files, such as 640 [default: 600, or those of an existing file]
    #[arg(long, value_name = "OCTAL", requires = "format", value_parser = parse_mode)]
    mode: Option<u32>,
    #[command(flatten)]
    pub(super) select: SelectArgs,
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
    fn write(self, pairs: &[Pair], select: &SelectArgs) -> Result<Written<Content>, Failure> {
        let variables = |dialect| env::write(pairs, select.naming(), dialect);
        let text = match self {
            Self::Env => variables(Dialect::Shell)?,
            Self::Docker => variables(Dialect::Docker)?,
            Self::Systemd => variables(Dialect::Systemd)?,
            Self::Dotenv => variables(Dialect::Dotenv)?,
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
    let source = Prefix {
        client: invocation.connect().await?,
        namespace: args.namespace.clone(),
        prefix: args.prefix.clone().unwrap_or_default(),
    };
    let mut target = Target {
        args,
        format,
        path,
        output,
        prompt: invocation.prompt,
        selection: Selection::new(&config.select, &source.prefix),
        written: None,
    };
    let state = source.read(args.past.moment(), output).await?;
    if state.entries.is_empty() && !config.select.require_keys {
        output::warning("there are no keys to export");
    }
    if config.watch {
        return watch(&source, state, target).await;
    }
    target.update(&state).await?;
    if config.reload.has_command() {
        config.reload.run(false, &mut Signals::listen()?).await?;
    }
    Ok(())
}

/// The file or folder of an export.
struct Target<'a> {
    args: &'a Args,
    format: Format,
    path: Option<&'a Path>,
    output: &'a Output,
    prompt: Prompt,
    selection: Selection<'a>,
    written: Option<Content>,
}

impl Target<'_> {
    /// Writes a state, unless that would change nothing. Returns whether it was written.
    async fn update(&mut self, state: &State) -> Result<bool, Failure> {
        let (config, format) = (&self.args.config, self.format);
        let write = |pairs: &[Pair]| format.write(pairs, &config.select);
        let (content, keys) = self.selection.convert(&state.entries, write)?;
        if self.written.as_ref() == Some(&content) {
            return Ok(false);
        }
        if let Some(path) = self.path.filter(|path| keys == 0 && content.empties(path)) {
            // At the start, the prefix may be misspelled. Later, somebody has removed the keys.
            let asks = self.written.is_none();
            announce_emptying(path, asks.then_some(self.prompt)).await?;
        }
        let is_file = match content.clone() {
            Content::Text(text) => {
                let mut file = Destination::open(self.path)?;
                let is_file = file.is_file();
                if let Some(mode) = config.mode {
                    file.set_mode(mode);
                }
                file.write(text).await?;
                file.finish().await?;
                is_file
            }
            Content::Files(files) => {
                let path = self.path.map(Path::to_owned).unwrap_or_default();
                let mode = config.mode;
                tokio::task::spawn_blocking(move || folder::replace(&path, &files, mode)).await??;
                true
            }
        };
        self.written = Some(content);
        // A closed stdout must not keep the reload command from running.
        let _ = confirm(self.args, keys, state.revision, is_file, self.output)
            .and_then(|()| self.output.flush());
        Ok(true)
    }
}

/// Writes a state and all later ones, until a signal arrives or the token is refused.
async fn watch(source: &Prefix, first: State, mut target: Target<'_>) -> Result<(), Failure> {
    let mut signals = Signals::listen()?;
    let mut states = pin!(source.states(first.revision, target.output));
    let mut is_changed = target.update(&first).await?;
    drop(first);
    let mut unwritten = None;
    loop {
        if is_changed {
            match target.args.config.reload.run(true, &mut signals).await {
                Err(ended @ Failure::Silent(_)) => return Err(ended),
                Err(failure) => output::warning(&failure.in_full()),
                Ok(()) => {}
            }
        }
        let next = tokio::select! {
            Some(next) = states.next() => next.map(|state| unwritten = Some(state)),
            () = tokio::time::sleep(RETRY), if unwritten.is_some() => Ok(()),
            caught = signals.next() => return Err(caught.into()),
        };
        let updated = match (next, &unwritten) {
            (Err(failure), _) if failure.exit() == Exit::NOT_PERMITTED => return Err(failure),
            (Err(failure), _) => Err(failure),
            (Ok(()), Some(state)) => target.update(state).await,
            (Ok(()), None) => Ok(false),
        };
        if updated.is_ok() {
            unwritten = None;
        }
        is_changed = target.selection.tolerate(updated).unwrap_or(false);
    }
}
