//! Rejects settings that are out of range or in conflict.

use std::time::Duration;

use raftnoded_base::{
    limits::LARGEST_VALUE,
    process::{failure::Failure, memory},
};

use super::{Config, Settings, Size, Span, invalid};

const MAX_ELECTION_TIMEOUT: Duration = Duration::from_secs(3600);

impl Config {
    pub(super) fn check_certificate(&self) -> Result<(), Failure> {
        let is_name = |name: &&String| {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:*".contains(&byte);
            !name.is_empty() && name.bytes().all(is_allowed)
        };
        let names = self.tls_name.iter().flat_map(|names| &names.0);
        if let Some(wrong) = names.into_iter().find(|name| !is_name(name)) {
            let reason = format!("{wrong:?} is not a host name or an IP address");
            return Err(invalid("tls-name", reason));
        }
        match (&self.tls_cert, &self.tls_key) {
            (None, None) => Ok(()),
            (Some(_), None) => Err(invalid(
                "tls-cert",
                "it requires the private key: add --tls-key",
            )),
            (None, Some(_)) => Err(invalid(
                "tls-key",
                "it requires the certificate: add --tls-cert",
            )),
            (Some(_), Some(_)) => Ok(()),
        }
    }

    pub(super) fn check_numbers(&self) -> Result<(), Failure> {
        let (heartbeat, election_timeout) = (self.heartbeat, self.election_timeout);
        if heartbeat.0 < Duration::from_millis(5) {
            return Err(invalid("heartbeat", "must be at least 5ms"));
        }
        if election_timeout.0 > MAX_ELECTION_TIMEOUT {
            let reason = format!("must be at most {}", Span(MAX_ELECTION_TIMEOUT));
            return Err(invalid("election-timeout", reason));
        }

        // Halve the timeout for the comparison, because twice the heartbeat may overflow.
        if election_timeout.0 / 2 < heartbeat.0 {
            let reason =
                format!("{election_timeout} is not at least twice the heartbeat of {heartbeat}");
            return Err(invalid("election-timeout", reason));
        }

        for (setting, number) in [
            ("append-in-flight", self.append_in_flight),
            ("threads", self.threads),
            ("max-connections", self.max_connections),
            ("max-in-flight", self.max_in_flight),
        ] {
            if number == 0 {
                return Err(invalid(setting, "must be at least 1"));
            }
        }

        let max_value = Size(self.shared.max_value_bytes());
        for (setting, size, range) in [
            ("max-value-bytes", max_value, 1..=LARGEST_VALUE as u64),
            ("max-memory", self.max_memory, memory::MIN_LIMIT..=1 << 50),
            ("watch-history", self.watch_history, 0..=1 << 40),
            ("snapshot-every", self.snapshot_every, 1 << 20..=1 << 40),
            ("log-retain", self.log_retain, 0..=1 << 40),
            ("log-segment", self.log_segment, 1 << 20..=1 << 30),
        ] {
            if !range.contains(&size.0) {
                let (min, max) = (range.start(), range.end());
                let reason = format!("{} bytes is not between {min} and {max} bytes", size.0);
                return Err(invalid(setting, reason));
            }
        }

        Ok(())
    }
}

/// Checks the settings that name a cluster.
pub(super) fn check_cluster(given: &Settings) -> Result<(), Failure> {
    let (peers, join) = (given.peers.is_some(), given.join.is_some());
    for (setting, other, both) in [
        ("join", "peers", join && peers),
        ("wait", "peers", given.wait && peers),
        ("wait", "join", given.wait && join),
        ("spare", "learner", given.spare && given.learner),
    ] {
        if both {
            let reason = format!("it conflicts with --{other}; use only one of them");
            return Err(invalid(setting, reason));
        }
    }
    for (role, is_given) in [("learner", given.learner), ("spare", given.spare)] {
        if is_given && !given.wait && !join {
            let reason =
                format!("only a node that joins a cluster can be a {role}; add --join or --wait");
            return Err(invalid(role, reason));
        }
    }
    if given.rejoin && !peers && !join {
        return Err(invalid(
            "rejoin",
            "it needs the address of a member; add --peers or --join",
        ));
    }
    Ok(())
}
