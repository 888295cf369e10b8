//! Files that appear when they are complete.

use std::{
    fs::{self, File, Permissions},
    io::{self, Seek, Write},
    os::{
        fd::AsFd,
        unix::fs::{MetadataExt, PermissionsExt, fchown},
    },
    path::{Path, PathBuf},
};

use tempfile::TempPath;

use crate::output::Failure;

/// The destination of an export or a backup: a file, a device, or stdout.
pub(crate) struct Destination {
    file: File,
    /// The path of a regular file, and the temporary one that replaces it at the end.
    replaces: Option<(PathBuf, TempPath)>,
    is_stdout: bool,
}

impl Destination {
    /// Opens a file, or stdout without a path or with `-`.
    ///
    /// # Errors
    /// If the file cannot be created.
    pub(crate) fn open(path: Option<&Path>) -> Result<Self, Failure> {
        let path = path.filter(|path| *path != Path::new("-"));
        let opened = match path {
            None => io::stdout()
                .as_fd()
                .try_clone_to_owned()
                .map(|stdout| Self {
                    file: stdout.into(),
                    replaces: None,
                    is_stdout: true,
                }),
            Some(path) => Self::create(path),
        };
        let name = path.unwrap_or(Path::new("standard output")).display();
        opened.map_err(|error| Failure::io(format!("cannot write {name}"), &error))
    }

    fn create(path: &Path) -> io::Result<Self> {
        // A symbolic link stays one.
        let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        let existing = fs::metadata(&path).ok();
        if existing
            .as_ref()
            .is_some_and(|existing| !existing.is_file())
        {
            return Ok(Self {
                file: File::options().write(true).open(&path)?,
                replaces: None,
                is_stdout: false,
            });
        }
        let directory = path
            .parent()
            .filter(|parent| !parent.as_os_str().is_empty());
        // Only the user can read it: exports and backups contain all secrets.
        let (file, temporary) =
            tempfile::NamedTempFile::new_in(directory.unwrap_or(Path::new(".")))?.into_parts();
        if let Some(existing) = existing {
            // Only root may give a file away.
            let _ = fchown(&file, None, Some(existing.gid()));
            let _ = fchown(&file, Some(existing.uid()), None);
            file.set_permissions(existing.permissions())?;
        }
        Ok(Self {
            file,
            replaces: Some((path, temporary)),
            is_stdout: false,
        })
    }

    /// Whether nobody sees the file before [`Destination::finish`].
    pub(crate) fn is_file(&self) -> bool {
        self.replaces.is_some()
    }

    /// Sets the permissions of a file. Those of a device or of stdout stay.
    ///
    /// # Errors
    /// If the file system refuses.
    pub(crate) async fn set_mode(&mut self, mode: u32) -> Result<(), Failure> {
        if !self.is_file() {
            return Ok(());
        }
        self.blocking(move |file| file.set_permissions(Permissions::from_mode(mode)))
            .await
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

    /// Removes everything that was written to a file.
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

    /// Makes a file appear, so that it survives a power cut.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub(crate) async fn finish(self) -> Result<(), Failure> {
        self.persist(true).await
    }

    /// Makes a file appear like [`Destination::finish`], but replaces none.
    ///
    /// # Errors
    /// If the file exists, or cannot be written.
    pub(crate) async fn finish_new(self) -> Result<(), Failure> {
        self.persist(false).await
    }

    async fn persist(mut self, may_replace: bool) -> Result<(), Failure> {
        let Some((path, temporary)) = self.replaces.take() else {
            return Ok(());
        };
        self.blocking(move |file| {
            file.sync_all()?;
            match may_replace {
                true => temporary.persist(&path)?,
                false => temporary.persist_noclobber(&path)?,
            }
            let directory = path
                .parent()
                .filter(|parent| !parent.as_os_str().is_empty());
            File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
        })
        .await
    }

    async fn blocking(
        &self,
        work: impl FnOnce(File) -> io::Result<()> + Send + 'static,
    ) -> Result<(), Failure> {
        let file = self.file.try_clone();
        let written = tokio::task::spawn_blocking(move || work(file?)).await?;
        written.map_err(|error| match self.is_stdout {
            true => Failure::Output(error),
            false => Failure::io("cannot write the file", &error),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_appears_when_it_is_complete() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("out");
        let link = directory.path().join("link");
        std::os::unix::fs::symlink("out", &link).unwrap();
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
