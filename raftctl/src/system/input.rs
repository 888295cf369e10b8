//! Reads files and stdin.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read},
    os::{fd::AsFd, unix::fs::FileTypeExt},
    path::Path,
};

use bytes::Bytes;
use common::{Error, transport::MAX_REPLY_BYTES, types::DEFAULT_MAX_VALUE_BYTES};
use tokio::{
    sync::mpsc::{self, Receiver},
    task,
};

use crate::output::Failure;

/// The maximum number of items in a part.
const MAX_ITEMS: usize = 1000;

/// The maximum size of the items in a part.
const PART_BYTES: usize = 256 * 1024;

/// A file or stdin.
pub(crate) struct Source {
    pub(crate) name: String,
    /// The size of a file.
    pub(crate) size: Option<u64>,
    pub(crate) reader: Box<dyn Read + Send>,
}

/// Opens a file, or stdin without a path or with `-`.
///
/// # Errors
/// If the file cannot be read.
pub(crate) fn open(path: Option<&Path>) -> Result<Source, Failure> {
    let Some(path) = path.filter(|path| *path != Path::new("-")) else {
        return Ok(Source {
            name: "standard input".to_owned(),
            size: None,
            reader: Box::new(io::stdin()),
        });
    };
    let name = path.display().to_string();
    let opened = File::open(path).and_then(|file| Ok((file.metadata()?, file)));
    match opened {
        Ok((metadata, file)) => Ok(Source {
            name,
            size: metadata.is_file().then_some(metadata.len()),
            reader: Box::new(file),
        }),
        Err(error) => Err(Failure::io(format!("cannot read {name}"), &error)),
    }
}

impl Source {
    /// Reads everything in another thread, because a pipe may block. `what` names the content in the
    /// error if it is too large: no server accepts more than 64 MiB, and a device may be endless.
    ///
    /// # Errors
    /// If the file cannot be read or is too large.
    pub(crate) async fn read(self, what: &'static str) -> Result<Bytes, Failure> {
        let read = task::spawn_blocking(|| {
            let mut bytes = Vec::new();
            let mut limited = self.reader.take(MAX_REPLY_BYTES as u64 + 1);
            limited.read_to_end(&mut bytes).map(|_| bytes)
        });
        match read.await? {
            Err(error) => Err(Failure::io(format!("cannot read {}", self.name), &error)),
            Ok(bytes) if bytes.len() > MAX_REPLY_BYTES => {
                Err(Error::too_large(what, bytes.len(), MAX_REPLY_BYTES, "fixed").into())
            }
            Ok(bytes) => Ok(bytes.into()),
        }
    }
}

/// Returns arguments in parts, or the lines of a pipe if there are none. A part has at most
/// [`MAX_ITEMS`] and [`PART_BYTES`], or one item.
///
/// Unless `is_raw`, the pipe is text: it is decoded, a line may end with CRLF, and blank lines are skipped.
///
/// # Errors
/// If there are neither. A part is an error if the pipe cannot be read.
pub(crate) fn items(
    arguments: &[Bytes],
    is_raw: bool,
) -> Result<Receiver<Result<Vec<Bytes>, Failure>>, Failure> {
    let (sender, parts) = mpsc::channel(2);
    let arguments = arguments.to_vec();
    if arguments.is_empty() && !is_offered() {
        return Err(Failure::usage(
            "there is nothing to add or look up",
            "name it on the command line, or use a pipe with one item in each line",
        ));
    }
    task::spawn_blocking(move || {
        let mut given = arguments.into_iter().map(Ok).peekable();
        let mut lines = lines(io::stdin(), is_raw);
        let items: &mut dyn Iterator<Item = _> = match given.peek() {
            Some(_) => &mut given,
            None => &mut lines,
        };
        let (mut part, mut bytes) = (Vec::new(), 0);
        for item in items {
            let item: Bytes = match item {
                Ok(item) => item,
                Err(failure) => return drop(sender.blocking_send(Err(failure))),
            };
            if part.len() == MAX_ITEMS || bytes + item.len() > PART_BYTES && !part.is_empty() {
                if sender.blocking_send(Ok(std::mem::take(&mut part))).is_err() {
                    return;
                }
                bytes = 0;
            }
            bytes += item.len();
            part.push(item);
        }
        let _ = sender.blocking_send(Ok(part));
    });
    Ok(parts)
}

/// Returns the first line of stdin that is not blank.
///
/// # Errors
/// If stdin cannot be read.
pub(crate) async fn first_line() -> Result<Option<Bytes>, Failure> {
    task::spawn_blocking(|| lines(io::stdin(), false).next().transpose()).await?
}

fn lines(input: impl Read + 'static, is_raw: bool) -> impl Iterator<Item = Result<Bytes, Failure>> {
    let mut input: BufReader<Box<dyn Read>> = BufReader::new(match is_raw {
        true => Box::new(input),
        false => Box::new(common::text::decode(input)),
    });
    let lines = std::iter::from_fn(move || line(&mut input).transpose());
    lines.filter_map(move |line| match line {
        Ok(line) if !is_raw && line.trim_ascii().is_empty() => None,
        Ok(line) if !is_raw && line.ends_with(b"\r") => Some(Ok(line.slice(..line.len() - 1))),
        line => Some(line),
    })
}

/// Reads a line, without its line feed.
fn line(input: impl BufRead) -> Result<Option<Bytes>, Failure> {
    let mut line = Vec::new();
    let limit = DEFAULT_MAX_VALUE_BYTES;
    let mut limited = input.take(limit as u64 + 1);
    let read = limited.read_until(b'\n', &mut line);
    let length = read.map_err(|error| Failure::io("cannot read standard input", &error))?;
    if length > limit {
        return Err(Error::too_large("line", length, limit, "fixed").into());
    }
    if line.last() == Some(&b'\n') {
        line.pop();
    }
    Ok((length > 0).then(|| line.into()))
}

/// Whether stdin is a pipe, a file or a socket. A forgotten argument must not be read as nothing from
/// `/dev/null`.
pub(crate) fn is_offered() -> bool {
    let stdin = io::stdin().as_fd().try_clone_to_owned();
    let metadata = stdin.and_then(|stdin| File::from(stdin).metadata());
    metadata.is_ok_and(|metadata| {
        let kind = metadata.file_type();
        kind.is_fifo() || kind.is_file() || kind.is_socket()
    })
}
