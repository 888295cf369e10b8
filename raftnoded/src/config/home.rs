//! Expands `~` in paths. No shell does that in a settings file, in a unit, or after `--flag=`.

use std::path::{Path, PathBuf};

use raftnoded_base::process::failure::Failure;

use super::{Options, invalid};

/// Replaces a leading `~` by the home directory. A path that exists as it is written stays: releases have
/// created data directories below a folder called `~`.
pub(crate) fn expand_home(setting: &str, path: &Path) -> Result<PathBuf, Failure> {
    match path.strip_prefix("~") {
        Ok(rest) if !path.exists() => {
            let unknown = || invalid(setting, "the home directory is unknown; replace the ~");
            Ok(std::env::home_dir().ok_or_else(unknown)?.join(rest))
        }
        _ => Ok(path.to_owned()),
    }
}

impl Options {
    /// Expands `~` in all paths.
    pub fn with_home(mut self) -> Result<Self, Failure> {
        for (setting, path) in [
            ("data-dir", &mut self.data_dir),
            ("backup-dir", &mut self.backup_dir),
            ("audit-log", &mut self.audit_log),
            ("token-file", &mut self.token_file),
            ("ca", &mut self.ca),
            ("tls-cert", &mut self.tls_cert),
            ("tls-key", &mut self.tls_key),
        ] {
            if let Some(path) = path {
                *path = expand_home(setting, path)?;
            }
        }
        Ok(self)
    }
}
