//! The settings of the last start, in `settings.toml` in the data directory.
//!
//! A start without settings uses them. A start with settings uses only its own, so that removing a flag
//! from a script has its usual effect. It warns about those that it drops.

use std::path::{self, Path, PathBuf};

use raftnoded_base::process::{failure::Failure, private_file};

use super::Options;

pub(crate) const FILE: &str = "settings.toml";

const HEADER: &str = "# The settings of the last start. A start without settings uses them.\n";

/// Returns the stored settings, or none.
pub(crate) fn read(data_dir: &Path) -> Result<Options, Failure> {
    let path = data_dir.join(FILE);
    match path.exists() {
        true => Ok(lasting(&Options::read(&path)?.with_home()?)),
        false => Ok(Options::default()),
    }
}

/// Returns whether the settings only say which member to start, and how it logs.
pub(super) fn is_bare(given: &Options) -> bool {
    let rest = Options {
        name: None,
        data_dir: None,
        database: None,
        log_format: None,
        log_level: None,
        ..given.clone()
    };
    rest == Options::default()
}

/// Returns the settings to store.
pub(crate) fn lasting(given: &Options) -> Options {
    let absolute = |path: &Option<PathBuf>| path::absolute(path.as_ref()?).ok();

    Options {
        // The identity file or the path of the data directory already gives these.
        name: None,
        data_dir: None,
        database: None,
        store: None,
        ip: None,
        listen: None,
        advertise: None,
        peer_listen: None,
        peer_advertise: None,

        // These are for the first start, and some are secret.
        peers: None,
        join: None,
        wait: None,
        learner: None,
        rejoin: None,
        token: None,
        token_file: None,
        ca: None,

        // These apply to one start only. A remembered `fsync` could cost durability by accident.
        log_format: None,
        log_level: None,
        fsync: None,

        // A later start may have another working directory, so paths are stored as absolute ones.
        backup_dir: absolute(&given.backup_dir),
        audit_log: absolute(&given.audit_log),
        tls_cert: absolute(&given.tls_cert),
        tls_key: absolute(&given.tls_key),

        ..given.clone()
    }
}

/// Stores the settings of this start. Returns the flags that only the last start had.
pub(crate) fn replace(data_dir: &Path, now: &Options) -> Result<Vec<String>, Failure> {
    // A damaged file is replaced.
    let last = read(data_dir).ok();
    if last.as_ref() == Some(now) {
        return Ok(Vec::new());
    }
    let table =
        |options: &Options| toml::Table::try_from(options).map_err(|error| Failure::new(1, error));
    let (last, now) = (table(&last.unwrap_or_default())?, table(now)?);
    private_file::replace(&data_dir.join(FILE), &format!("{HEADER}{now}"))?;
    let dropped = last.keys().filter(|name| !now.contains_key(*name));
    Ok(dropped.map(|name| format!("--{name}")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(toml: &str) -> Options {
        toml::from_str(toml).unwrap()
    }

    #[test]
    fn lasting_settings_are_stored_and_dropped_ones_are_named() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let given = "backup-dir = 'b'\ncors = 'https://a.example'\nfsync = 'never'\njoin = 'h:1'";
        let first = lasting(&options(given));
        assert_eq!(replace(path, &first).unwrap(), [""; 0]);
        let stored = read(path).unwrap();
        assert_eq!(stored, first);
        assert!(stored.backup_dir.unwrap().is_absolute());
        assert_eq!((stored.fsync, stored.join), (None, None));
        let second = options("cors = 'https://b.example'");
        assert_eq!(replace(path, &second).unwrap(), ["--backup-dir"]);
        assert_eq!(read(path).unwrap(), second);
    }
}
