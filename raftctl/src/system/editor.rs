//! Text in the user's editor.

use std::{
    env,
    ffi::OsString,
    fs,
    io::{self, IsTerminal, Write},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use bytes::Bytes;
use common::types::ValueType;

use super::signals;
use crate::output::{self, Exit, Failure, command, error::arguments, hint, text::quote};

/// The editor if the environment names none.
const DEFAULT: &str = "vi";

/// Text that the user has edited, in a file that only the user can read.
///
/// If the draft is dropped before it is stored, the file stays, and a warning shows its path.
pub(crate) struct Draft {
    path: PathBuf,
    pub(crate) text: Bytes,
    /// Whether the original has no newline at its end. Editors add one, which is then no part of the text.
    lacks_newline: bool,
}

impl Draft {
    /// Opens a text in the editor. Returns `None` if the user did not change it. The end of `key`
    /// tells the editor the type of the file.
    ///
    /// # Errors
    /// If the editor cannot be started or fails.
    pub(crate) async fn edit(key: &[u8], original: &[u8]) -> Result<Option<Self>, Failure> {
        let editor = editor()?;
        let failed = |error: io::Error| Failure::io("cannot create a temporary file", &error);
        let mut file = tempfile::Builder::new()
            .prefix("raftctl-")
            .suffix(&suffix(key))
            .tempfile()
            .map_err(failed)?;
        file.write_all(original).map_err(failed)?;
        let (_, path) = file.keep().map_err(|error| failed(error.error))?;
        let mut draft = Self {
            path,
            text: Bytes::new(),
            lacks_newline: !original.ends_with(b"\n"),
        };

        let ended = run(&editor, &draft.path).await;
        draft.read()?;
        if draft.text == original {
            draft.discard();
            return ended.map(|()| None);
        }
        // If the editor failed, the warning tells where the text is.
        ended.map(|()| Some(draft))
    }

    /// Opens the file in the editor again.
    ///
    /// # Errors
    /// If the editor cannot be started or fails.
    pub(crate) async fn reopen(&mut self) -> Result<(), Failure> {
        run(&editor()?, &self.path).await?;
        self.read()
    }

    fn read(&mut self) -> Result<(), Failure> {
        let failed = |error| Failure::io(format!("cannot read {}", self.path.display()), &error);
        let mut text = fs::read(&self.path).map_err(failed)?;
        if self.lacks_newline && text.ends_with(b"\n") {
            text.pop();
        }
        self.text = text.into();
        Ok(())
    }

    /// Replaces the text in one step, so that a full disk leaves the old one.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub(crate) fn replace(&mut self, text: &[u8]) -> Result<(), Failure> {
        let write = || {
            let mut file = tempfile::NamedTempFile::with_prefix("raftctl-")?;
            file.write_all(text)?;
            file.persist(&self.path).map_err(io::Error::from)
        };
        let name = self.path.display();
        write().map_err(|error| Failure::io(format!("cannot write {name}"), &error))?;
        self.text = Bytes::copy_from_slice(text);
        Ok(())
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Removes the file: the text is stored.
    pub(crate) fn discard(self) {
        // If it cannot be removed, the warning shows its path.
        let _ = fs::remove_file(&self.path);
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if self.path.exists() {
            output::warning(&format!("your text is kept in {}", self.path.display()));
        }
    }
}

/// Returns the warning for an edited text that the type of its key does not admit.
pub(crate) fn type_lost(old: ValueType) -> String {
    let (wanted, name) = (old.description(), old.as_str());
    format!("the text is not {wanted}, so the key loses the type {name}")
}

/// Creates the failure of editing a value that is not UTF-8.
pub(crate) fn not_text(namespace: &str, key: &[u8], revision: u64) -> Failure {
    let message = format!("the value of key {} is not UTF-8 text", quote(key));
    let name = arguments(namespace, key);
    Failure::new(Exit::ERROR, "not_text", message).with_hint(hint![
        "save it with ",
        command(format!("get {name} > FILE")),
        ", edit the file, then ",
        command(format!(
            "put {name} --file FILE --if-revision {revision} --keep-ttl"
        ))
    ])
}

/// Returns the command that the user wants to edit with.
fn editor() -> Result<OsString, Failure> {
    let mut variables = ["VISUAL", "EDITOR"].into_iter().filter_map(env::var_os);
    match variables.find(|editor| !editor.is_empty()) {
        Some(editor) => Ok(editor),
        None if io::stdin().is_terminal() && io::stderr().is_terminal() => Ok(DEFAULT.into()),
        None => Err(Failure::usage(
            format!("{DEFAULT} needs a terminal, and no other editor is set"),
            "set VISUAL or EDITOR to a command that edits a file",
        )),
    }
}

/// Runs the editor in the foreground of the terminal.
async fn run(editor: &OsString, path: &Path) -> Result<(), Failure> {
    // The editor may have arguments.
    let mut line = editor.clone();
    line.push(" \"$@\"");
    let mut command = Command::new("sh");
    command.arg("-c").arg(line).arg(editor).arg(path);
    if !io::stdout().is_terminal() {
        // stdout is for data.
        command.stdout(Stdio::from(io::stderr()));
    }
    let held = signals::hold();
    let status = common::task::blocking(move || command.status()).await?;
    drop(held);
    let problem = match status {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) if matches!(status.code(), Some(126 | 127)) => "cannot be started".to_owned(),
        Ok(status) => format!("failed ({status})"),
        Err(error) => format!("cannot be started: {error}"),
    };
    let editor = editor.to_string_lossy();
    let message = format!("the editor `{editor}` {problem}; nothing was changed");
    Err(Failure::new(Exit::ERROR, "editor", message)
        .with_hint("set VISUAL or EDITOR to another editor"))
}

/// Returns the end of a key as the end of a file name, such as `-config.json`.
fn suffix(key: &[u8]) -> String {
    let key = String::from_utf8_lossy(key);
    let is_harmless =
        |character: &char| character.is_ascii_alphanumeric() || "._-".contains(*character);
    let end = key.chars().rev().take_while(is_harmless).take(64);
    let end: Vec<char> = end.collect();
    format!("-{}", end.into_iter().rev().collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_key_is_the_end_of_the_file_name() {
        assert_eq!(suffix(b"app/config.json"), "-config.json");
        assert_eq!(suffix(b"../.."), "-..");
        assert_eq!(suffix(b"a b"), "-b");
        assert_eq!(suffix("ü".as_bytes()), "-");
    }
}
