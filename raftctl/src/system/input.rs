//! Reads files and stdin.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read},
    os::{fd::AsFd, unix::fs::FileTypeExt},
    path::Path,
};

use bytes::Bytes;
use common::{Error, task, transport::MAX_REPLY_BYTES, types::DEFAULT_MAX_VALUE_BYTES};
use tokio::sync::mpsc::{self, Receiver};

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
    /// The file behind `reader`, if it is a regular one. Both share their position.
    pub(crate) file: Option<File>,
    pub(crate) reader: Box<dyn Read + Send>,
}

/// Opens a file, or stdin without a path or with `-`.
///
/// # Errors
/// If the file cannot be read.
pub(crate) fn open(path: Option<&Path>) -> Result<Source, Failure> {
    let Some(path) = path.filter(|path| *path != Path::new("-")) else {
        let stdin = io::stdin().as_fd().try_clone_to_owned().map(File::from);
        return Ok(Source {
            file: stdin
                .ok()
                .filter(|it| it.metadata().is_ok_and(|it| it.is_file())),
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
            file: file.try_clone().ok().filter(|_| metadata.is_file()),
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
        let read = task::blocking(|| {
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
/// Unless `is_raw`, the pipe is text: it is decoded, a line may end with CRLF or CR, and blank lines are skipped.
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

    // Read in another thread, because a pipe may block. It reports through the channel, so nobody awaits it.
    let reading = task::blocking(move || {
        let mut given = arguments.into_iter().map(Ok).peekable();
        let mut lines = Lines::new(io::stdin(), is_raw);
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

            // Send the current part first if the item does not fit into it.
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
    drop(reading);
    Ok(parts)
}

/// Returns the first line of stdin that is not blank.
///
/// # Errors
/// If stdin cannot be read.
pub(crate) async fn first_line() -> Result<Option<Bytes>, Failure> {
    task::blocking(|| Lines::new(io::stdin(), false).next().transpose()).await?
}

/// The lines of a pipe. Unless `is_raw`, it is decoded, CR also ends a line, and blank lines are skipped.
struct Lines {
    input: BufReader<Box<dyn Read>>,
    is_raw: bool,
    follows_return: bool,
}

impl Lines {
    fn new(input: impl Read + 'static, is_raw: bool) -> Self {
        Self {
            input: BufReader::new(match is_raw {
                true => Box::new(input),
                false => Box::new(common::text::decode(input)),
            }),
            is_raw,
            follows_return: false,
        }
    }

    /// Reads a line, without its end.
    fn line(&mut self) -> Result<Option<Bytes>, Failure> {
        let mut line = Vec::new();
        loop {
            let available = match self.input.fill_buf() {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                read => read.map_err(|error| Failure::io("cannot read standard input", &error))?,
            };
            if std::mem::take(&mut self.follows_return) && available.starts_with(b"\n") {
                self.input.consume(1);
                continue;
            }
            let is_end = |byte: &u8| *byte == b'\n' || *byte == b'\r' && !self.is_raw;
            let length = available.iter().position(is_end).unwrap_or(available.len());
            let end = available.get(length).copied();
            line.extend_from_slice(&available[..length]);
            self.input.consume(length + usize::from(end.is_some()));
            if line.len() >= DEFAULT_MAX_VALUE_BYTES {
                let limit = DEFAULT_MAX_VALUE_BYTES;
                return Err(Error::too_large("line", line.len() + 1, limit, "fixed").into());
            }
            if end.is_some() || length == 0 {
                self.follows_return = end == Some(b'\r');
                return Ok((end.is_some() || !line.is_empty()).then(|| line.into()));
            }
        }
    }
}

impl Iterator for Lines {
    type Item = Result<Bytes, Failure>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            match self.line() {
                Ok(Some(line)) if !self.is_raw && line.trim_ascii().is_empty() => {}
                line => return line.transpose(),
            }
        }
    }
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
