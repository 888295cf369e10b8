//! Opens the source of an import, and reads it in another thread.
//!
//! A file, a folder and a document from a pipe can be read again. So they are checked first, and no key has to
//! wait in memory.

use std::{
    ffi::OsStr,
    fs::File,
    io::{self, Cursor, IsTerminal, Seek, SeekFrom},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    time::SystemTime,
};

use bytes::Bytes;
use common::{json::export::Settings, task};
use futures::future::BoxFuture;
use indicatif::ProgressBar;
use tokio::{
    sync::mpsc::{self, Receiver},
    task::JoinError,
};

use super::Args;
use crate::{
    formats::{
        Item,
        read::{self, Event, Format, Options, Sink, Target, folder, redis},
    },
    operations::transfer::place::Unit,
    output::{
        Exit, Failure, Output,
        shell::{subcommand, word},
        text::quote,
        warning,
    },
    redis_server::Server,
    system::input,
};

/// A source that was found, but not read yet.
pub(super) enum Source {
    Stream(input::Source),
    Folder(PathBuf),
    Redis(Box<Server>),
}

/// The way to read a source again.
enum Again {
    File {
        file: File,
        start: u64,
        version: (u64, SystemTime),
    },
    Document(Bytes),
    Folder(PathBuf),
}

impl Again {
    fn file(file: &File) -> io::Result<Self> {
        let mut file = file.try_clone()?;
        Ok(Self::File {
            start: file.stream_position()?,
            version: version(&file)?,
            file,
        })
    }

    fn open(self, name: String) -> Result<Source, Failure> {
        let (size, reader): (_, Box<dyn io::Read + Send>) = match self {
            Self::Folder(path) => return Ok(Source::Folder(path)),
            Self::Document(text) => (text.len() as u64, Box::new(Cursor::new(text))),
            Self::File {
                mut file,
                start,
                version: checked,
            } => {
                let found = file
                    .seek(SeekFrom::Start(start))
                    .and_then(|_| version(&file));
                if found.map_err(|error| Failure::io("cannot read it again", &error))? != checked {
                    let message = "the file changed during the check";
                    let failure = Failure::new(Exit::ERROR, "invalid_input", message);
                    return Err(failure.with_hint("import it when its writer has finished"));
                }
                (checked.0.saturating_sub(start), Box::new(file))
            }
        };
        Ok(Source::Stream(input::Source {
            name,
            size: Some(size),
            file: None,
            reader,
        }))
    }
}

fn version(file: &File) -> io::Result<(u64, SystemTime)> {
    let metadata = file.metadata()?;
    Ok((metadata.len(), metadata.modified()?))
}

/// Opens a file, or stdin. Users of curl and Consul may write `@FILE`, so that mistake gets a hint if `FILE` exists.
fn open_file(path: &Path) -> Result<input::Source, Failure> {
    input::open(Some(path)).map_err(|failure| {
        let name = path.as_os_str().as_bytes().strip_prefix(b"@");
        match name.filter(|name| Path::new(OsStr::from_bytes(name)).exists()) {
            Some(name) => failure.with_hint(format!("to import {}, omit the @", word(name))),
            None => failure,
        }
    })
}

/// Returns the hint for a file in the place of the namespace, as in `import app.json` or `import @app.json`.
fn file_as_namespace(namespace: &str, program: &str) -> Option<String> {
    let name = namespace.strip_prefix('@').unwrap_or(namespace);
    let import = subcommand("import", &[b"NS", name.as_bytes()], "");
    let command = [program, import.trim_end()].join(" ");
    let taken = quote(namespace);

    Path::new(name)
        .is_file()
        .then(|| format!("{taken} is taken as the namespace; to import that file, use `{command}`"))
}

impl Source {
    pub(super) fn open(args: &Args) -> Result<Self, Failure> {
        if !args.document.is_sorted() {
            return Err(Failure::usage(
                "--document cannot change the order: a later document of the file always overrides an earlier one",
                "list the numbers in ascending order",
            ));
        }
        let path = args.source.as_deref().unwrap_or(Path::new("-"));
        let text = path.to_string_lossy();
        let source = if text == "-" && io::stdin().is_terminal() {
            return Err(Failure::usage(
                "there is nothing to import: stdin is a terminal",
                "name a file, or use a pipe: raftctl import NS FILE",
            ));
        } else if text.contains("://") && !path.exists() {
            Self::Redis(Box::new(Server::parse(&text)?))
        } else if text != "-" && path.is_dir() {
            Self::Folder(path.to_owned())
        } else {
            Self::Stream(open_file(path)?)
        };
        let option = match (&source, args.format) {
            (Self::Stream(_), _) => return Ok(source),
            _ if !args.document.is_empty() => "--document",
            (Self::Folder(_), Some(Format::Dir)) | (_, None) => return Ok(source),
            _ => "--format",
        };
        let message = format!("{} is not a file", source.name());
        Err(Failure::usage(message, format!("omit {option}")))
    }

    pub(super) fn name(&self) -> String {
        match self {
            Self::Stream(stream) => stream.name.clone(),
            Self::Folder(path) => path.display().to_string(),
            Self::Redis(server) => server.name.clone(),
        }
    }

    /// Starts to read. Only the first reading makes remarks, and looks for keys that come twice.
    pub(super) fn read(
        self,
        args: &Args,
        target: Target,
        is_first: bool,
        output: &Output,
    ) -> Reader {
        // `again` is the way to read the source a second time. A pipe gets one later, if it holds a document.
        let (unit, again) = match &self {
            Self::Stream(stream) => (
                Unit::Line,
                stream.file.as_ref().and_then(|it| Again::file(it).ok()),
            ),
            Self::Folder(path) => (Unit::File, Some(Again::Folder(path.clone()))),
            Self::Redis(_) => (Unit::Key, None),
        };

        // Show the progress. The first of two readings only checks the source.
        let (size, template) = match &self {
            Self::Stream(stream) if stream.size.is_some() => {
                (stream.size, "{msg} {wide_bar} {bytes}/{total_bytes}")
            }
            Self::Stream(_) => (None, "{spinner} {msg} {bytes}  {elapsed}"),
            _ => (None, "{spinner} {msg} {human_pos} keys  {elapsed}"),
        };
        let is_check = args.dry_run || is_first && again.is_some();
        let bar = output.progress(size, template);
        bar.set_message(if is_check { "checking" } else { "importing" });

        let options = Options {
            path: args.source.clone(),
            format: args.format,
            documents: args.document.clone(),
            repeats: is_first.then_some(args.on_conflict),
        };

        // Read in another thread, and pass on the events. `send` returns false if the receiver is gone.
        let (name, progress, limit) = (self.name(), bar.clone(), args.batch as usize);
        let (sender, events) = mpsc::channel(2);
        let (copy, is_verbose, is_dry_run) = (target.clone(), output.is_verbose(), args.dry_run);
        let thread = task::blocking(move || {
            let mut send = |event| {
                match &event {
                    Event::Batch(batch) if unit != Unit::Line => {
                        progress.inc(batch.iter().filter(|item| item.ends_key()).count() as u64);
                    }
                    Event::Batch(_) | Event::Skipped | Event::Document(_) | Event::Settings(_) => {}
                    Event::Detail(_) if !is_verbose => return true,
                    _ if is_first => {}

                    // Drop the remarks, because the first reading has made them.
                    _ => return true,
                }
                sender.blocking_send(event).is_ok()
            };

            Sink::run(limit, &mut send, |sink| {
                sink.target = copy;
                match self {
                    Self::Stream(stream) => {
                        read::stream(progress.wrap_read(stream.reader), &options, sink)
                    }
                    Self::Folder(path) => folder::read(&path, sink),
                    Self::Redis(server) => redis::read(&server, is_dry_run, sink),
                }
            })
        });

        Reader {
            bar,
            unit,
            name,
            target,
            skipped: 0,
            is_flat: false,
            settings: None,
            again,
            events,
            thread,
            is_empty: true,
            fails_if_empty: args.fail_if_empty,
            allows_empty: args.allow_empty,
            hint_if_empty: match args.source {
                None => file_as_namespace(&args.namespace, output.program()),
                Some(_) => None,
            },
        }
    }
}

/// A source that is being read.
pub(super) struct Reader {
    pub(super) bar: ProgressBar,
    pub(super) unit: Unit,
    name: String,
    /// The number of keys that the reader has left out.
    pub(super) skipped: u64,
    /// See [`Event::Flat`].
    pub(super) is_flat: bool,
    /// The settings of an export. They are known with the first batch.
    pub(super) settings: Option<Settings>,
    pub(super) target: Target,
    again: Option<Again>,
    events: Receiver<Event>,
    thread: BoxFuture<'static, Result<Result<(), Failure>, JoinError>>,
    is_empty: bool,
    fails_if_empty: bool,
    allows_empty: bool,
    /// What the user probably meant, if the source turns out to have nothing.
    hint_if_empty: Option<String>,
}

impl Reader {
    /// Returns the next batch, and prints the remarks before it. Callers stop at the end or at an error.
    pub(super) async fn next(&mut self, output: &Output) -> Result<Option<Vec<Item>>, Failure> {
        while let Some(event) = self.events.recv().await {
            match event {
                Event::Batch(batch) => {
                    self.is_empty = false;
                    return Ok(Some(batch));
                }
                Event::Document(text) => self.again = Some(Again::Document(text)),
                Event::Settings(settings) => self.settings = Some(*settings),
                Event::Flat => self.is_flat = true,
                Event::Skipped => self.skipped += 1,
                Event::Detail(text) => self.bar.suspend(|| output.verbose(&text)),
                Event::Warning(text) => self.bar.suspend(|| warning(&text)),
            }
        }
        (&mut self.thread).await??;

        let has_nothing = self.settings.is_none() && self.skipped == 0;
        let hint = self.hint_if_empty.as_deref().filter(|_| has_nothing);

        // A command that fails before a pipe leaves no bytes. The bar counts those, or the keys of a folder or of Redis.
        let is_suspect = has_nothing && self.bar.position() == 0 && !self.allows_empty;
        if self.is_empty && (is_suspect || self.fails_if_empty && self.settings.is_none()) {
            let failure = Failure::new(Exit::ERROR, "invalid_input", "there is nothing to import");
            let hint = hint.unwrap_or(match self.fails_if_empty {
                true => "the command that has produced it may have failed",
                false => "check the source; --allow-empty accepts an empty one",
            });
            return Err(failure.with_hint(hint));
        }
        if self.is_empty && !self.allows_empty {
            let text = format!("{} has no keys to import", self.name);
            self.bar.suspend(|| warning(&text));
        }
        Ok(None)
    }

    /// Whether the source can be read again. That is known with the first batch.
    pub(super) fn can_restart(&self) -> bool {
        self.again.is_some()
    }

    /// Starts again after the last batch, if that is possible.
    pub(super) fn restart(&mut self, args: &Args, output: &Output) -> Result<(), Failure> {
        if let Some(again) = self.again.take() {
            self.bar.finish_and_clear();
            *self = again
                .open(self.name.clone())?
                .read(args, self.target.clone(), false, output);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_in_the_place_of_the_namespace_gets_a_hint() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let name = file.path().to_str().unwrap();
        let command = format!("`raftctl import NS {}`", word(name));

        for namespace in [name.to_owned(), format!("@{name}")] {
            let hint = file_as_namespace(&namespace, "raftctl").unwrap();
            assert!(hint.ends_with(&command), "{hint}");
        }
        assert_eq!(
            file_as_namespace(&format!("{name}.missing"), "raftctl"),
            None
        );
    }

    #[test]
    fn an_at_sign_gets_a_hint_only_before_a_file_that_exists() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let name = file.path().display();
        let hint = |argument: String| open_file(Path::new(&argument)).err().unwrap().hint();

        let found = hint(format!("@{name}")).unwrap().to_string();
        assert!(found.ends_with("omit the @"), "{found}");
        assert_eq!(hint(format!("@{name}.missing")), None);
    }
}
