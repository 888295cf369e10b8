//! The settings of earlier starts, in `settings.toml` in the data directory.
//!
//! A flag stays until a start gives another value, or names it in `--forget`. So one new flag changes one setting.
//!
//! Variables and the file of `--config` are *declared* settings. They are written down elsewhere, and an operator expects
//! that deleting a line has an effect. So those of a start replace all earlier ones. A start without any keeps them.

use std::{
    collections::BTreeSet,
    path::{self, Path, PathBuf},
};

use common::{protocol::Since, types::FeatureLevel};
use raftnoded_base::process::{failure::Failure, private_file};

use super::{Options, invalid, options::read_text};

pub(crate) const FILE: &str = "settings.toml";

const HEADER: &str = "# The settings of earlier starts. `raftnoded --forget NAME` removes one.";

/// Precedes the names of the declared settings. It is a comment, because raftnode 0.6 rejects unknown keys.
const DECLARED: &str = "# From variables or --config:";

/// These only say which member to start, and how.
const NEUTRAL: [&str; 6] = [
    "name",
    "data-dir",
    "database",
    "log-format",
    "log-level",
    "forget",
];

/// The identity file has these.
const OF_IDENTITY: [&str; 7] = [
    "name",
    "store",
    "ip",
    "listen",
    "advertise",
    "peer-listen",
    "peer-advertise",
];

/// The level from which a cluster stores the [`SHARED`] settings.
pub(crate) const SHARING_LEVEL: FeatureLevel = Since::RELEASE_7.level;

/// These belong to the cluster. A member keeps them, because a cluster below level 6 cannot store them.
const SHARED: [&str; 3] = [
    "redis-databases",
    "max-value-bytes",
    "auto-create-namespaces",
];

/// The settings that outlast a start.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Remembered {
    pub(crate) options: Options,
    /// The names of those that came from variables or from `--config`.
    declared: BTreeSet<String>,
}

impl Remembered {
    /// Returns the lasting settings of `given` instead. Those that were declared stay so.
    pub(crate) fn replaced_by(&self, given: &Options) -> Self {
        let options = lasting(given);
        let declared = &self.declared & &options.names();
        Self { options, declared }
    }

    /// Removes the settings that belong to the cluster.
    pub(crate) fn forget_shared(&mut self) {
        *self = self.replaced_by(&self.of_member());
    }

    /// Returns the stored settings, or none.
    pub(crate) fn read(data_dir: &Path) -> Result<Self, Failure> {
        let path = data_dir.join(FILE);
        if !path.exists() {
            return Ok(Self::default());
        }

        let text = read_text(&path)?;
        let declared = text.lines().filter_map(|line| line.strip_prefix(DECLARED));
        Ok(Self {
            options: lasting(&Options::read(&path)?.with_home()?),
            declared: declared
                .flat_map(str::split_whitespace)
                .map(str::to_owned)
                .collect(),
        })
    }

    /// Like [`read`](Self::read), but `--forget all` also drops a damaged file. No other start may, because the file may
    /// name an audit log or a certificate.
    pub(super) fn read_for(data_dir: &Path, given: &Options) -> Result<Self, Failure> {
        match Self::read(data_dir) {
            Err(_) if forgotten(given).any(|name| name == "all") => Ok(Self::default()),
            read => read.map_err(|failure| {
                failure
                    .followed_by("Correct the file, or give all settings again, with --forget all")
            }),
        }
    }

    /// Stores the settings. A damaged file is replaced.
    pub(crate) fn write(&self, data_dir: &Path) -> Result<(), Failure> {
        if Self::read(data_dir).is_ok_and(|stored| stored == *self) {
            return Ok(());
        }

        let table = toml::Table::try_from(&self.options).map_err(|error| Failure::new(1, error))?;
        let declared = Vec::from_iter(self.declared.iter().map(String::as_str)).join(" ");
        let text = format!("{HEADER}\n{DECLARED} {declared}\n{table}");
        private_file::replace(&data_dir.join(FILE), &text)
    }

    /// Adds the settings of a start. `declared` names those that are no flags.
    pub(super) fn update(self, given: &Options, declared: &BTreeSet<String>) -> Self {
        let mut forgotten = BTreeSet::from_iter(forgotten(given).map(str::to_owned));
        if given.ca.is_some() {
            // That is how an operator secures a cluster.
            forgotten.insert("insecure".to_owned());
        }

        let mut declared = match are_neutral(declared) {
            true => &self.declared - &given.names(),
            false => {
                forgotten.extend(self.declared);
                declared.clone()
            }
        };

        let is_forgotten = |name: &str| forgotten.contains(name) || forgotten.contains("all");
        let kept = self
            .options
            .filter(|name| SHARED.contains(&name) || !is_forgotten(name));
        let options = lasting(given).or(kept);

        declared = &declared & &options.names();
        Self { options, declared }
    }

    /// Returns the settings that belong to this member alone.
    pub(super) fn of_member(&self) -> Options {
        without_shared(&self.options)
    }

    /// Refuses a start that omits a setting which lets strangers in. The operator may have removed it to lock them out, or
    /// may rely on it, and both guesses could do harm. Only a start without any settings keeps such a flag.
    pub(crate) fn check_omitted(&self, given: &Options) -> Result<(), Failure> {
        let names = given.names();
        for (name, is_on) in [
            ("insecure", self.options.insecure == Some(true)),
            ("cors", self.options.cors.is_some()),
        ] {
            let may_be_removed = self.declared.contains(name) || !are_neutral(&names);
            if is_on && !names.contains(name) && may_be_removed {
                let reason = format!(
                    "the last start had this setting, which gives others access. Give it again to keep it, or add \
                     --forget {name}"
                );
                return Err(invalid(name, reason));
            }
        }
        Ok(())
    }
}

/// Returns the settings that do not belong to the cluster.
pub(super) fn without_shared(options: &Options) -> Options {
    options.clone().filter(|name| !SHARED.contains(&name))
}

/// Returns whether the settings with these names only say which member to start, and how.
fn are_neutral(names: &BTreeSet<String>) -> bool {
    names.iter().all(|name| NEUTRAL.contains(&name.as_str()))
}

/// Returns the names in `--forget`.
fn forgotten(given: &Options) -> impl Iterator<Item = &str> {
    let names = given.forget.iter().flat_map(|names| &names.0);
    names.map(String::as_str)
}

/// Checks the names in `--forget`.
pub(super) fn check_forgotten(given: &Options) -> Result<(), Failure> {
    for name in forgotten(given) {
        let reason = if SHARED.contains(&name) {
            format!("{name} belongs to the cluster; run `raftctl settings set --{name} default`")
        } else if OF_IDENTITY.contains(&name) {
            format!("a member always keeps its {name}; give the new value instead")
        } else if name != "all" && !Options::exists(name) {
            format!(
                "there is no setting {name:?}; give names without dashes in front, such as max-memory, or all"
            )
        } else {
            continue;
        };
        return Err(invalid("forget", reason));
    }
    Ok(())
}

/// Returns the settings to store.
fn lasting(given: &Options) -> Options {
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
        spare: None,
        rejoin: None,
        token: None,
        token_file: None,
        ca: None,

        // These apply to one start only. A remembered `fsync` could cost durability by accident.
        log_format: None,
        log_level: None,
        fsync: None,
        forget: None,

        // A later start may have another working directory, so paths are stored as absolute ones.
        backup_dir: absolute(&given.backup_dir),
        audit_log: absolute(&given.audit_log),
        tls_cert: absolute(&given.tls_cert),
        tls_key: absolute(&given.tls_key),

        ..given.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(toml: &str) -> Options {
        toml::from_str(&toml.replace("; ", "\n")).unwrap()
    }

    /// Returns what is stored after some starts. Each has flags and declared settings.
    fn after(starts: &[(&str, &str)]) -> Remembered {
        let directory = tempfile::tempdir().unwrap();
        let read = || Remembered::read(directory.path()).unwrap();
        for (flags, declared) in starts {
            let declared = options(declared);
            let given = options(flags).or(declared.clone());
            let updated = read().update(&given, &declared.names());
            updated.write(directory.path()).unwrap();
        }
        read()
    }

    #[test]
    fn only_lasting_settings_are_stored() {
        let stored = after(&[("backup-dir = 'b'; fsync = 'never'; join = 'h:1'", "")]).options;
        assert_eq!(Vec::from_iter(stored.names()), ["backup-dir"]);
        assert!(stored.backup_dir.unwrap().is_absolute());
    }

    #[test]
    fn a_start_changes_only_what_it_names() {
        let first = ("threads = 2; max-value-bytes = '9'", "max-in-flight = 3");
        for (start, expected) in [
            (("", ""), "threads = 2; max-in-flight = 3"),
            (
                ("threads = 4", "log-level = 'warn'"),
                "threads = 4; max-in-flight = 3",
            ),
            (("forget = 'threads'", ""), "max-in-flight = 3"),
            (("forget = 'all'; threads = 5", ""), "threads = 5"),
            (("", "listen = 'h:1'"), "threads = 2"),
        ] {
            let stored = after(&[first, ("", ""), start]);
            assert_eq!(stored.of_member(), options(expected), "{start:?}");
            assert_eq!(stored.options.shared().max_value_bytes, Some(9));
        }
    }

    #[test]
    fn access_for_strangers_is_neither_kept_nor_dropped_by_a_guess() {
        for (flags, is_refused, is_kept) in [
            ("", false, true),
            ("threads = 2", true, true),
            ("threads = 2; insecure = true", false, true),
            ("threads = 2; forget = 'insecure'", false, false),
            ("ca = 'cluster.pem'", false, false),
        ] {
            let stored = after(&[("insecure = true", ""), (flags, "")]);
            let checked = stored.check_omitted(&options(flags));
            assert_eq!(checked.is_err(), is_refused, "{flags}");
            assert_eq!(stored.options.insecure.is_some(), is_kept, "{flags}");
        }

        // The last line of a file may have been deleted.
        let stored = after(&[("", "insecure = true"), ("", "")]);
        assert!(stored.check_omitted(&options("")).is_err());
    }
}
