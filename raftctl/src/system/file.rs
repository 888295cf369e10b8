//! The output of an export or a backup. A [`Destination`] is one of two kinds:
//!
//! - A *file* is a regular file. The bytes go to a temporary file, and [`Destination::finish`] makes them appear under
//!   the real name: see [`Replacement`]. Without that call, an old file stays as it was.
//! - A *stream* is a pipe, a device, or an open descriptor such as stdout. Its reader gets the bytes at once, so they
//!   cannot be taken back.

use std::{
    fs::{self, File, Metadata},
    io::{self, IsTerminal, Seek, Write},
    os::{fd::RawFd, unix::ffi::OsStrExt},
    path::Path,
};

use rustix::io::Errno;

use super::{
    place::{self, PathTarget},
    replacement::Replacement,
};
use crate::output::{Failure, text::escape_json};

const STDOUT: RawFd = 1;

/// The destination of an export or a backup: a file, a device, a pipe, or a descriptor such as stdout.
pub(crate) struct Destination {
    /// The stream, or the temporary file of the replacement.
    file: File,
    /// Puts the temporary file in its place at the end. A stream has none.
    replacement: Option<Replacement>,
    /// The path for messages. Stdout has none.
    name: Option<String>,
}

/// Returns the regular file that a [`Destination`] would replace. A path such as `/dev/stdout` is a stream, and
/// replaces nothing even if it leads to a regular file.
pub(crate) fn existing(path: &Path) -> Option<Metadata> {
    match locate(path) {
        Ok(PathTarget::Name(path)) => fs::metadata(path).ok().filter(Metadata::is_file),
        _ => None,
    }
}

/// Returns where a path leads, after all its symbolic links.
fn locate(path: &Path) -> io::Result<PathTarget> {
    match path.as_os_str().as_bytes() {
        // Recognize stdout by its name, so that it also works on a system without `/proc`.
        b"-" | b"/dev/stdout" => Ok(PathTarget::Descriptor(STDOUT)),
        // A name with a trailing slash is never a file. Call it a directory only if that directory exists.
        [.., b'/'] if path.is_dir() => Err(Errno::ISDIR.into()),
        [.., b'/'] => Err(io::Error::other(
            "the name of a file cannot end with a slash",
        )),
        _ => place::resolve(path),
    }
}

/// Opens a target for writing. For a regular file, it returns a replacement and its temporary file.
fn open_target(target: PathTarget) -> io::Result<(Option<Replacement>, File)> {
    let stream = match target {
        PathTarget::Descriptor(number) => place::duplicate(number)?,

        // The descriptor belongs to another process. Append, so that what that process has written stays.
        PathTarget::Foreign(path) => File::options().append(true).open(path)?,

        PathTarget::Name(path) => {
            // A device or a named pipe is written directly. A regular file, or a new one, needs a replacement.
            let is_special = fs::metadata(&path).is_ok_and(|metadata| !metadata.is_file());
            if !is_special {
                let (replacement, temporary) = Replacement::start(path)?;
                return Ok((Some(replacement), temporary));
            }
            File::options().write(true).open(path)?
        }
    };
    Ok((None, stream))
}

impl Destination {
    /// Opens a file, or stdout without a path or with `-`.
    ///
    /// # Errors
    /// If the file cannot be created.
    pub(crate) fn open(path: Option<&Path>) -> Result<Self, Failure> {
        let path = path.unwrap_or(Path::new("-"));
        let target = locate(path);

        let is_stdout = matches!(target, Ok(PathTarget::Descriptor(STDOUT)));
        let name = (!is_stdout).then(|| path.display().to_string());

        let opened = target.and_then(open_target);
        let (replacement, file) = opened.map_err(|error| failure(name.as_deref(), error))?;
        Ok(Self {
            file,
            replacement,
            name,
        })
    }

    /// Returns whether this is a file and not a stream. Nobody sees its bytes before [`Destination::finish`].
    pub(crate) fn is_file(&self) -> bool {
        self.replacement.is_some()
    }

    pub(crate) fn is_terminal(&self) -> bool {
        self.file.is_terminal()
    }

    pub(crate) fn is_stdout(&self) -> bool {
        self.name.is_none()
    }

    /// Chooses the permissions of a file. Those of a stream stay.
    pub(crate) fn set_mode(&mut self, mode: u32) {
        if let Some(replacement) = &mut self.replacement {
            replacement.mode = Some(mode);
        }
    }

    /// Leaves the content of an old file untouched if possible, and only takes its name.
    ///
    /// By default, a file with hard links is overwritten in place, so that the links stay. A backup must avoid that:
    /// the links may be older backups, and a crash must leave one version whole.
    pub(crate) fn spare_old(&mut self) {
        if let Some(replacement) = &mut self.replacement {
            replacement.spares_old = true;
        }
    }

    /// Writes bytes. A slow reader does not delay other tasks.
    ///
    /// # Errors
    /// If the bytes cannot be written.
    pub(crate) async fn write(
        &mut self,
        bytes: impl AsRef<[u8]> + Send + 'static,
    ) -> Result<(), Failure> {
        self.blocking(move |mut file| file.write_all(bytes.as_ref()))
            .await
    }

    /// Writes whole lines of JSON. A terminal gets escapes for the control characters that JSON allows.
    ///
    /// # Errors
    /// If the bytes cannot be written.
    pub(crate) async fn write_json(
        &mut self,
        json: impl AsRef<[u8]> + Send + 'static,
    ) -> Result<(), Failure> {
        match self.is_terminal() {
            true => {
                self.write(escape_json(&String::from_utf8_lossy(json.as_ref())))
                    .await
            }
            false => self.write(json).await,
        }
    }

    /// Removes everything that was written. Call it only if [`Destination::is_file`].
    ///
    /// # Errors
    /// If the file cannot be written.
    pub(crate) async fn restart(&mut self) -> Result<(), Failure> {
        self.blocking(|mut file| {
            file.rewind()?;
            file.set_len(0)
        })
        .await
    }

    /// Gives a file its content under its real name, and syncs it, so that it survives a power cut. It does nothing for
    /// a stream.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub(crate) async fn finish(self) -> Result<(), Failure> {
        self.persist(Replacement::finish).await
    }

    /// Makes a file appear like [`Destination::finish`], but replaces none.
    ///
    /// # Errors
    /// If the file exists, or cannot be written.
    pub(crate) async fn finish_new(self) -> Result<(), Failure> {
        self.persist(Replacement::finish_new).await
    }

    /// Ends the replacement with `finish`, if this is a file.
    async fn persist(
        mut self,
        finish: fn(Replacement, File) -> io::Result<()>,
    ) -> Result<(), Failure> {
        match self.replacement.take() {
            Some(replacement) => self.blocking(move |file| finish(replacement, file)).await,
            None => Ok(()),
        }
    }

    /// Runs `work` on a thread that may block. It gets a duplicate of the descriptor, which shares the position.
    async fn blocking(
        &self,
        work: impl FnOnce(File) -> io::Result<()> + Send + 'static,
    ) -> Result<(), Failure> {
        let file = self.file.try_clone();
        let written = common::task::blocking(move || work(file?)).await?;
        written.map_err(|error| failure(self.name.as_deref(), error))
    }
}

/// Returns the failure of a write. That of stdout has a separate kind, so that a command can ignore a closed pipe.
fn failure(name: Option<&str>, error: io::Error) -> Failure {
    match name {
        Some(name) => Failure::io(format!("cannot write {name}"), &error),
        None => Failure::Output(error),
    }
}

#[cfg(test)]
mod tests {
    use std::os::{
        fd::AsRawFd,
        unix::fs::{PermissionsExt, symlink},
    };

    use super::*;
    use crate::system::attributes::tests::{ACL, DEFAULT_ACL, attribute, grant, label};

    async fn write(path: &Path, content: &'static str) {
        let mut file = Destination::open(Some(path)).unwrap();
        file.write(content).await.unwrap();
        file.finish().await.unwrap();
    }

    #[tokio::test]
    async fn a_file_appears_when_it_is_complete() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("out");
        let link = directory.path().join("link");
        symlink("out", &link).unwrap();
        let mode = || fs::metadata(&path).unwrap().permissions().mode() & 0o777;

        fs::write(&path, "old").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        let mut file = Destination::open(Some(&link)).unwrap();
        file.write("begun").await.unwrap();
        file.restart().await.unwrap();
        file.write("new").await.unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"old");
        file.finish().await.unwrap();
        assert_eq!((fs::read(&path).unwrap(), mode()), (b"new".to_vec(), 0o640));
        assert!(fs::symlink_metadata(&link).unwrap().is_symlink());

        fs::remove_file(&path).unwrap();
        let mut file = Destination::open(Some(&path)).unwrap();
        file.write("dropped").await.unwrap();
        drop(file);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
        Destination::open(Some(&path))
            .unwrap()
            .finish()
            .await
            .unwrap();
        assert_eq!(mode(), 0o600);
    }

    #[tokio::test]
    async fn a_file_keeps_its_links() {
        let directory = tempfile::tempdir().unwrap();
        let [first, second, path, hard] =
            ["1", "2", "a/out", "h"].map(|it| directory.path().join(it));
        fs::create_dir(directory.path().join("a")).unwrap();
        symlink("2", &first).unwrap();
        symlink("a/out", &second).unwrap();
        write(&first, "a long text").await;
        assert!(first.is_symlink() && second.is_symlink());

        fs::hard_link(&path, &hard).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o440)).unwrap();
        let mut file = Destination::open(Some(&first)).unwrap();
        file.write("dropped").await.unwrap();
        drop(file);
        assert_eq!(fs::read(&hard).unwrap(), b"a long text");
        write(&first, "short").await;
        assert_eq!(fs::read(&hard).unwrap(), b"short");
        assert_eq!(hard.metadata().unwrap().permissions().mode() & 0o777, 0o440);
        assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 1);

        let mut backup = Destination::open(Some(&first)).unwrap();
        backup.spare_old();
        backup.write("backup").await.unwrap();
        backup.finish().await.unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"backup");
        assert_eq!(fs::read(&hard).unwrap(), b"short");

        fs::remove_file(&second).unwrap();
        symlink("1", &second).unwrap();
        assert!(Destination::open(Some(&first)).is_err());
    }

    #[tokio::test]
    async fn a_file_keeps_its_extended_attributes_and_gains_none() {
        let directory = tempfile::tempdir().unwrap();
        let [shared, plain] = ["shared", "plain"].map(|name| directory.path().join(name));
        write(&shared, "old").await;
        write(&plain, "old").await;
        let Some(acl) = grant(&shared, ACL, 1234) else {
            return;
        };
        label(&shared);
        grant(directory.path(), DEFAULT_ACL, 4321);
        let reader = File::open(&shared).unwrap();
        write(&shared, "new").await;
        write(&plain, "new").await;
        assert_eq!(attribute(&shared, ACL), Some(acl));
        assert!(attribute(&shared, "user.label").is_some());
        assert_eq!(attribute(&plain, ACL), None);
        // It was still replaced in one step.
        assert_eq!(io::read_to_string(reader).unwrap(), "old");
    }

    #[test]
    fn a_descriptor_that_was_not_inherited_is_not_written() {
        let own = tempfile::NamedTempFile::new().unwrap();
        let path = format!("/dev/fd/{}", own.as_raw_fd());
        assert!(existing(path.as_ref()).is_none());
        let error = Destination::open(Some(path.as_ref())).err().unwrap();
        let message = format!("cannot write {path}: Bad file descriptor");
        assert_eq!(error.to_string(), message);
    }

    #[tokio::test]
    async fn a_device_is_not_replaced() {
        let mut null = Destination::open(Some(Path::new("/dev/null"))).unwrap();
        assert!(!null.is_file());
        null.write("x").await.unwrap();
        null.finish().await.unwrap();
        let error = Destination::open(Some(Path::new("/nothing/there")))
            .err()
            .unwrap();
        assert_eq!(
            error.to_string(),
            "cannot write /nothing/there: No such file or directory"
        );
    }
}
