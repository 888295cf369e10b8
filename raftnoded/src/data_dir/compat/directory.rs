//! Converts a data directory, so that a crash at any step loses nothing.
//!
//! 1. The new files are written to `migration/new/`, and the old identity is copied to `migration/`.
//!    After a crash, this starts again, because the prerelease may have run in between.
//! 2. `identity.toml` is replaced. This commits the migration: the prerelease rejects the directory now.
//! 3. The old files move to `migration/`, and the new ones take their place. After a crash, this
//!    continues.
//! 4. `migration/` becomes `before-migration-N/`, a complete data directory of the prerelease.
//!
//! Everything happens inside the data directory, because it may be a mount point.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use raftnoded_base::process::{
    failure::{DATA, Failure},
    private_file,
};

use super::{
    Result, identity,
    log::OldLog,
    state::{OldState, Sessions},
};
use crate::data_dir::identity::{DataDirectory, Identity};

const WORK: &str = "migration";
const NEW: &str = "migration/new";
const PARTS: [&str; 3] = ["wal", "snapshot", "db"];

/// Converts a data directory of the prerelease, or completes an interrupted conversion. Does nothing to other
/// directories. Blocks.
pub(crate) fn convert_in_place(
    directory: &DataDirectory,
    segment_bytes: u32,
) -> Result<(), Failure> {
    Migration::new(directory.path(), &|| {}).run(directory, segment_bytes)
}

/// Completes a conversion that was interrupted after its commit, if there is one.
pub(crate) fn resume(directory: &DataDirectory) -> Result<(), Failure> {
    Migration::new(directory.path(), &|| {}).resume()
}

/// Writes the converted state and log of a data directory of the prerelease to another one. Blocks.
pub(crate) fn convert_into(
    from: &Path,
    identity: &Identity,
    to: &Path,
    segment_bytes: u32,
) -> Result<(), Failure> {
    let migration = Migration::new(from, &|| {});
    let built = migration.build(identity, to, segment_bytes);
    built.map_err(|error| migration.failed(&*error))
}

/// Returns whether a data directory has the old files of a conversion.
pub(super) fn was_converted(data_dir: &Path) -> bool {
    kept(data_dir, 1).exists()
}

fn kept(data_dir: &Path, number: u32) -> PathBuf {
    data_dir.join(format!("before-migration-{number}"))
}

pub(super) struct Migration<'a> {
    data_dir: &'a Path,
    /// Lets tests see what a crash after each step leaves.
    after_step: &'a dyn Fn(),
}

impl<'a> Migration<'a> {
    pub(super) fn new(data_dir: &'a Path, after_step: &'a dyn Fn()) -> Self {
        Self {
            data_dir,
            after_step,
        }
    }

    pub(super) fn run(&self, directory: &DataDirectory, segment_bytes: u32) -> Result<(), Failure> {
        if let Some(identity) = identity::read_old(self.data_dir) {
            let data_dir = self.data_dir.display();
            tracing::info!(%data_dir, "migrating a data directory of the prerelease (before raftnode 0.1)");
            if let Err(error) = self.prepare(&identity, segment_bytes) {
                // The disk may be full.
                let _ = fs::remove_dir_all(self.data_dir.join(NEW));
                let _ = fs::remove_dir(self.data_dir.join(WORK));
                return Err(self.failed(&*error));
            }
            directory.write(&identity)?;
            (self.after_step)();
        }
        self.resume()
    }

    fn prepare(&self, identity: &Identity, segment_bytes: u32) -> Result<()> {
        let device = self.data_dir.metadata()?.dev();
        for part in PARTS.map(|part| self.data_dir.join(part)) {
            if part.metadata().is_ok_and(|found| found.dev() != device) {
                return Err(format!(
                    "{} is on another file system; move it to that of the data directory until \
                     the migration is complete",
                    part.display()
                )
                .into());
            }
        }
        let new = self.data_dir.join(NEW);
        remove(&new)?;
        fs::create_dir_all(&new)?;
        (self.after_step)();
        self.build(identity, &new, segment_bytes)?;
        let text = fs::read_to_string(self.data_dir.join(identity::FILE))?;
        private_file::replace(&self.data_dir.join(WORK).join(identity::FILE), &text)?;
        Ok(self.sync([new.as_path(), self.data_dir])?)
    }

    fn build(&self, identity: &Identity, to: &Path, segment_bytes: u32) -> Result<()> {
        let Some(membership) = &identity.membership else {
            return Ok(());
        };
        let state = OldState {
            data_dir: self.data_dir,
            store: identity.store,
            cluster_id: membership.cluster_id,
        };
        let (scratch_dir, wal) = (to.join("scratch"), self.data_dir.join("wal"));
        let scratch = state.copy(&scratch_dir, Sessions::Keep)?;
        let log = OldLog::read(&wal, &*scratch)?;
        log.check(membership, identity.incarnation)?;
        log.convert(&to.join("wal"), segment_bytes)?;
        drop(scratch);
        (self.after_step)();
        remove(&scratch_dir)?;
        state.save(to)?;
        (self.after_step)();
        Ok(())
    }

    fn resume(&self) -> Result<(), Failure> {
        // A missing or damaged identity proves no commit.
        let is_committed = identity::is_old(&self.data_dir.join(WORK))
            && matches!(Identity::read(self.data_dir), Ok(Some(_)));
        if !is_committed {
            return Ok(());
        }
        let kept = self.swap().map_err(|error| self.failed(&error))?;
        tracing::info!(
            old_files = %kept.display(),
            "data directory migrated; delete the old files when the cluster works"
        );
        Ok(())
    }

    /// Puts the new files in place, and returns where the old ones are.
    fn swap(&self) -> io::Result<PathBuf> {
        let (work, new) = (self.data_dir.join(WORK), self.data_dir.join(NEW));
        for part in PARTS {
            let place = self.data_dir.join(part);
            if new.join(part).try_exists()? {
                if place.try_exists()? {
                    self.rename(&place, &work.join(part))?;
                }
                self.rename(&new.join(part), &place)?;
            }
        }
        remove(&new)?;
        (self.after_step)();
        let mut names = (1..u32::MAX).map(|number| kept(self.data_dir, number));
        let free = names.find(|path| !path.exists()).unwrap_or_default();
        self.rename(&work, &free)?;
        Ok(free)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)?;
        self.sync([to, from].into_iter().filter_map(Path::parent))
    }

    /// Makes a step in these directories durable.
    fn sync<'p>(&self, directories: impl IntoIterator<Item = &'p Path>) -> io::Result<()> {
        for directory in directories {
            File::open(directory)?.sync_all()?;
        }
        (self.after_step)();
        Ok(())
    }

    fn failed(&self, error: &(dyn std::error::Error + 'static)) -> Failure {
        let failure = match error.downcast_ref::<Failure>() {
            Some(failure) if failure.advises_replacement() => failure.clone(),
            _ if error.is::<io::Error>() => {
                let advice = "check the free disk space and the permissions, then try again";
                Failure::new(DATA, format!("{error}; {advice}"))
            }
            // Other errors have their own advice.
            _ => Failure::new(DATA, error),
        };

        let path = self.data_dir.display();
        failure
            .preceded_by(&format!(
                "cannot migrate {path} from the prerelease (before raftnode 0.1): "
            ))
            .followed_by("The old files are unchanged")
    }
}

fn remove(directory: &Path) -> io::Result<()> {
    match directory.try_exists()? {
        true => fs::remove_dir_all(directory),
        false => Ok(()),
    }
}
