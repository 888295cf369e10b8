//! The clusters that the user has logged in to: `raftnode/contexts.toml` in the user's configuration.
//!
//! The file has tokens, so only its owner may read it.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Write},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use common::{shell::config_directory, text::read_file};
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};

use crate::output::{Exit, Failure};

/// How to connect to a cluster.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Context {
    /// The addresses of its members.
    pub(crate) endpoints: Vec<String>,
    /// Absent for an open cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) token: Option<String>,
}

/// The content of the file.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Contexts {
    /// The context that commands use unless they name another one.
    #[serde(skip_serializing_if = "Option::is_none")]
    current: Option<String>,
    #[serde(default)]
    contexts: BTreeMap<String, Context>,
}

/// Returns the path of the file, unless the user has no home directory.
fn path() -> Option<PathBuf> {
    Some(config_directory()?.join("raftnode/contexts.toml"))
}

impl Contexts {
    /// Reads the file. Without it, there are no contexts.
    ///
    /// # Errors
    /// If the file is not valid, or if others can read it.
    pub(crate) fn load() -> Result<Self, Failure> {
        let Some(path) = path() else {
            return Ok(Self::default());
        };
        let name = path.display();
        let text = match read_file(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            Err(error) => return Err(Failure::io(format!("cannot read {name}"), &error)),
        };
        let mode = fs::metadata(&path).map_or(0, |file| file.permissions().mode());
        if mode & 0o077 != 0 {
            let message = format!("{name} has tokens, and other users can read it");
            return Err(Failure::usage(message, format!("chmod 600 {name}")));
        }
        toml::from_str(&text).map_err(|error| {
            let before = error.span().and_then(|span| text.get(..span.start));
            let line = before.unwrap_or_default().split('\n').count();
            let message = format!("{name}, line {line}: {}", error.message());
            Failure::usage(
                message,
                "correct the file, or move it away and log in again",
            )
        })
    }

    /// Reads the file, changes it and replaces it. A lock keeps other processes from undoing the change.
    fn change(change: impl FnOnce(&mut Self) -> Result<(), Failure>) -> Result<(), Failure> {
        let Some(path) = path() else {
            let message = "there is no place for the file: HOME is not set";
            return Err(Failure::usage(
                message,
                "set XDG_CONFIG_HOME to a directory",
            ));
        };
        // A symbolic link must stay one.
        let path = fs::canonicalize(&path).unwrap_or(path);
        let failed = |error| Failure::io(format!("cannot write {}", path.display()), &error);
        let directory = path.parent().unwrap_or(Path::new("."));
        fs::create_dir_all(directory).map_err(failed)?;
        let lock = fs::File::open(directory).map_err(failed)?;
        // Some network file systems cannot lock a directory.
        let _ = flock(&lock, FlockOperation::LockExclusive);
        let mut contexts = Self::load()?;
        change(&mut contexts)?;
        let write = || -> io::Result<()> {
            let text = toml::to_string(&contexts).map_err(io::Error::other)?;
            // Only its owner can read a temporary file.
            let mut file = tempfile::NamedTempFile::new_in(directory)?;
            file.write_all(text.as_bytes())?;
            file.as_file().sync_all()?;
            file.persist(&path)?;
            Ok(())
        };
        write().map_err(failed)
    }

    /// Returns the name of the current context, which may not exist.
    pub(crate) fn current(&self) -> Option<&str> {
        self.current.as_deref()
    }

    /// Returns the current context with its name, if there is one.
    ///
    /// # Errors
    /// If the file names a current context that does not exist.
    pub(crate) fn find_current(&self) -> Result<Option<(&str, &Context)>, Failure> {
        let Some(name) = self.current() else {
            return Ok(None);
        };
        let context = self.contexts.get(name).ok_or_else(|| {
            let message = format!("the current context {name:?} does not exist");
            let hint =
                "`raftctl context ls` lists them, and `raftctl context use NAME` selects one";
            Failure::new(Exit::NOT_FOUND, "context_not_found", message).with_hint(hint)
        })?;
        Ok(Some((name, context)))
    }

    /// Returns a context by name.
    pub(crate) fn get(&self, name: &str) -> Result<&Context, Failure> {
        self.contexts.get(name).ok_or_else(|| {
            let message = format!("there is no context {name:?}");
            Failure::new(Exit::NOT_FOUND, "context_not_found", message).with_hint(
                "`raftctl context ls` lists them, and `raftctl login HOST:PORT` adds one",
            )
        })
    }

    /// Returns all contexts by name, and whether each is the current one.
    pub(crate) fn list(&self) -> impl Iterator<Item = (&str, &Context, bool)> {
        let current = self.current.as_ref();
        let contexts = self.contexts.iter();
        contexts.map(move |(name, context)| (name.as_str(), context, Some(name) == current))
    }

    /// Adds a context, and makes it the current one.
    pub(crate) fn add(name: &str, context: Context) -> Result<(), Failure> {
        Self::change(|all| {
            all.contexts.insert(name.to_owned(), context);
            all.current = Some(name.to_owned());
            Ok(())
        })
    }

    /// Makes a context the current one.
    pub(crate) fn select(name: &str) -> Result<(), Failure> {
        Self::change(|all| {
            all.get(name)?;
            all.current = Some(name.to_owned());
            Ok(())
        })
    }

    /// Removes a context.
    pub(crate) fn remove(name: &str) -> Result<(), Failure> {
        Self::change(|all| {
            all.get(name)?;
            all.contexts.remove(name);
            all.current.take_if(|current| current == name);
            Ok(())
        })
    }

    /// Replaces the addresses of a context, unless they are no longer `old`: after another login, the
    /// name may mean another cluster.
    pub(super) fn readdress(name: &str, old: &[String], new: &[String]) -> Result<(), Failure> {
        Self::change(|all| {
            if let Some(context) = all.contexts.get_mut(name)
                && context.endpoints == old
            {
                context.endpoints = new.to_vec();
            }
            Ok(())
        })
    }
}
