//! Opens the source of an import, and reads it in another thread.

use std::{
    io::{self, IsTerminal},
    path::{Path, PathBuf},
};

use indicatif::ProgressBar;
use tokio::{
    sync::mpsc::{self, Receiver},
    task::{self, JoinHandle},
};

use super::Args;
use crate::{
    formats::{
        Item,
        read::{self, Event, Format, Sink, folder, redis::Server},
    },
    output::{Failure, Output, warning},
    system::input,
};

/// A source that was found, but not read yet.
pub(super) enum Source {
    Stream(input::Source),
    Folder(PathBuf),
    Redis(Box<Server>),
}

impl Source {
    pub(super) fn open(args: &Args) -> Result<Self, Failure> {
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
            Self::Stream(input::open(Some(path))?)
        };
        match (&source, args.format) {
            (Self::Stream(_), _) | (Self::Folder(_), Some(Format::Dir)) | (_, None) => Ok(source),
            _ => Err(Failure::usage(
                format!("{} is not a file", source.name()),
                "omit --format",
            )),
        }
    }

    pub(super) fn name(&self) -> String {
        match self {
            Self::Stream(stream) => stream.name.clone(),
            Self::Folder(path) => path.display().to_string(),
            Self::Redis(server) => server.name.clone(),
        }
    }

    /// Returns the unit of [`Item::line`].
    pub(super) fn unit(&self) -> &'static str {
        match self {
            Self::Stream(_) => "line",
            Self::Folder(_) => "file",
            Self::Redis(_) => "key",
        }
    }

    pub(super) fn start(self, args: &Args, output: &Output) -> Reader {
        let (size, template) = match &self {
            Self::Stream(stream) if stream.size.is_some() => {
                (stream.size, "importing {wide_bar} {bytes}/{total_bytes}")
            }
            Self::Stream(_) => (None, "{spinner} importing {bytes}  {elapsed}"),
            _ => (None, "{spinner} importing {human_pos} keys  {elapsed}"),
        };
        let bar = output.progress(size, template);
        let (name, progress) = (self.name(), bar.clone());
        let (path, format, limit) = (args.source.clone(), args.format, args.batch as usize);
        let (sender, events) = mpsc::channel(2);
        let thread = task::spawn_blocking(move || {
            let counts_keys = !matches!(self, Self::Stream(_));
            let mut send = |event| {
                if let (Event::Batch(batch), true) = (&event, counts_keys) {
                    progress.inc(batch.iter().filter(|item| item.ends_key()).count() as u64);
                }
                sender.blocking_send(event).is_ok()
            };
            Sink::run(limit, &mut send, |sink| match self {
                Self::Stream(stream) => {
                    let input = progress.wrap_read(stream.reader);
                    read::stream(input, path.as_deref(), format, sink)
                }
                Self::Folder(path) => folder::read(&path, sink),
                Self::Redis(server) => server.read(sink),
            })
        });
        Reader {
            bar,
            name,
            events,
            thread,
            is_empty: true,
        }
    }
}

/// A source that is being read.
pub(super) struct Reader {
    pub(super) bar: ProgressBar,
    name: String,
    events: Receiver<Event>,
    thread: JoinHandle<Result<(), Failure>>,
    is_empty: bool,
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
                Event::Note(text) => self.bar.suspend(|| output.note(&text)),
                Event::Warning(text) => self.bar.suspend(|| warning(&text)),
            }
        }
        (&mut self.thread).await??;
        if self.is_empty {
            let text = format!("{} has no keys to import", self.name);
            self.bar.suspend(|| warning(&text));
        }
        Ok(None)
    }
}
