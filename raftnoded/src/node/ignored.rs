//! Finds the security settings that have no effect. An operator must not believe that they protect the cluster.

use common::types::{Problem, ProblemCode};
use raftnoded_base::tls::{self, Keys};

use crate::config::Config;

/// Logs and returns a notice for each such setting of the member `name`.
pub(super) fn ignored_settings(config: &Config, name: &str, keys: Option<&Keys>) -> Vec<Problem> {
    let mut found = Vec::new();
    let mut add = |setting: &str, reason: &str, remedy: &str| {
        let message = format!("--{setting} is ignored, because {reason}");
        tracing::warn!("{message}; {remedy}");
        found.push(
            Problem::new(ProblemCode::SettingIgnored, format!("{name}: {message}"))
                .with_remedy(remedy),
        );
    };

    // A member with keys is in a closed cluster, where only `--ca` can be without effect.
    if let Some(keys) = keys {
        // A missing file needs no notice, because the operator may delete it after the first start.
        if let Some(path) = config.ca.as_ref().filter(|it| it.is_file())
            && !tls::read_authority(path, &[]).is_ok_and(|(ca, _)| ca == keys.ca())
        {
            add(
                "ca",
                "this member already has a CA in tls/ca.key",
                "to change the CA, replace that file",
            );
        }
        return found;
    }

    // An open cluster ignores these settings. The TLS version still applies to a given certificate.
    for (setting, is_given) in [
        ("ca", config.ca.is_some()),
        ("token", config.token.is_some()),
        ("token-file", config.token_file.is_some()),
        (
            "tls-min-version",
            config.lasting.options.tls_min_version.is_some() && config.tls_cert.is_none(),
        ),
    ] {
        if is_given {
            add(
                setting,
                "the cluster is open, and everybody has all rights",
                "to secure it, save a backup, and restore that with --ca",
            );
        }
    }

    found
}
