//! `--local`: access to a member through its data directory.

use std::{
    ffi::OsString,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use clap::error::ErrorKind;
use common::{text::read_file, transport::Credentials};

use super::credentials::Access;
use crate::output::{Failure, error::reason, shell::word};

/// The data directory of the service from the operating system's packages.
const SERVICE_DIRECTORY: &str = "/var/lib/raftnoded";

/// The file in a data directory that gives all rights.
const TOKEN_FILE: &str = "tls/local.token";

/// Returns the access that the data directory of a member gives. Without `directory`, looks in the places
/// that `raftnoded` uses by default.
pub(super) fn access(directory: Option<&Path>) -> Result<Access, Failure> {
    let files: Vec<PathBuf> = match directory {
        Some(directory) => vec![directory.to_owned()],
        None => default_directories().collect(),
    };

    // Use the first directory with a readable token. If there is none, report the first failure.
    let mut failure = None;
    for directory in files {
        let path = directory.join(TOKEN_FILE);
        let text = match read_file(&path) {
            Ok(text) => text,
            Err(error) => {
                let message = format!("cannot read {}: {}", path.display(), reason(&error));
                failure.get_or_insert_with(|| {
                    Failure::usage(
                        message,
                        "give the --data-dir of a secured cluster's member that has been started, as \
                         --local=DIR, and run raftctl as the same user; for an open cluster, omit --local",
                    )
                });
                continue;
            }
        };

        let Ok(credentials) = Credentials::local(&text) else {
            let message = format!("{} is not complete", path.display());
            return Err(Failure::usage(message, "restart the member"));
        };

        // Let the client reload the file, because a restored member has another token and another key.
        let load = move || Credentials::local(&read_file(&path).ok()?).ok();
        return Ok(Access {
            endpoints: credentials.only().into_iter().map(str::to_owned).collect(),
            credentials: Some(credentials.with_reload(load)),
            context: None,
        });
    }

    Err(failure
        .unwrap_or_else(|| Failure::usage("no data directory is known", "name it: --local=DIR")))
}

fn default_directories() -> impl Iterator<Item = PathBuf> {
    let own = common::shell::data_directory();
    own.into_iter().chain([SERVICE_DIRECTORY.into()])
}

/// Parses a command line, and accepts `--local DIR` for `--local=DIR`.
///
/// The directory is optional, so the next word may be a command or an argument. It is the directory only if it
/// looks like one, and the line is invalid otherwise. A data directory that fits both ways is refused.
pub(crate) fn parse_with_directory<T>(
    arguments: &[OsString],
    parse: impl Fn(&[OsString]) -> Result<T, clap::Error>,
) -> Result<T, clap::Error> {
    let parsed = parse(arguments);
    let mut options = arguments.iter().take_while(|it| *it != "--");
    let Some(at) = options.position(|it| it == "--local") else {
        return parsed;
    };
    let Some(next) = arguments.get(at + 1) else {
        return parsed;
    };
    let path = Path::new(next);
    let is_path = next.as_bytes().contains(&b'/');

    let mut joined = arguments.to_vec();
    joined.remove(at + 1);
    joined[at].push("=");
    joined[at].push(next);

    match &parsed {
        Err(error) if error.use_stderr() && (is_path || path.is_dir()) => parse(&joined),
        Ok(_) if path.join(TOKEN_FILE).exists() && parse(&joined).is_ok() => {
            let next = word(next.as_bytes());
            let message = format!(
                "{next} could be the directory or an argument\n\n  tip: write --local={next}, or put --local last\n"
            );
            Err(clap::Error::raw(ErrorKind::ArgumentConflict, message))
        }
        _ => parsed,
    }
}
