//! The settings of a member.
//!
//! - [`options`] defines each setting once, with a type from [`values`].
//! - [`home`] expands `~`, and [`original`] translates the flags of the Python package.
//! - [`addresses`] derives and resolves the addresses.
//! - [`closed`] decides whether the cluster uses TLS and requires tokens.
//! - [`checks`] rejects settings that are out of range or in conflict.
//!
//! [`Config`] is the result. The precedence is flag, environment, file, the [`remembered`] settings of
//! earlier starts, default.

mod addresses;
mod checks;
mod closed;
mod home;
mod options;
mod original;
pub(crate) mod remembered;
mod values;

use std::{
    collections::BTreeSet,
    fmt::Display,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use common::{token::Token, types::ClusterSettings};
use raftnoded_base::process::failure::{Failure, SETTINGS};

use crate::data_dir::{compat, identity::OwnAddresses};
use addresses::{derive_addresses, is_loopback, resolve};
use checks::check_cluster;
use closed::{is_closed, join_token};
use remembered::Remembered;
use values::check_name;

pub use crate::data_dir::identity::Store;
pub(crate) use home::expand_home;
pub use options::{Options, Settings};
pub use raftnoded_base::process::logging::LogFormat;
pub(crate) use values::check_address;
pub use values::{Addresses, Fsync, Names, Origins, Peers, Size, Span, TlsVersion};

/// Returns why a setting cannot be used.
pub(crate) fn invalid(setting: &str, reason: impl Display) -> Failure {
    Failure::new(SETTINGS, format!("--{setting}: {reason}"))
}

/// The checked settings of a member.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    settings: Settings,
    /// The name of the data directory or the host, if there is no `--name`.
    pub default_name: String,
    /// The store of the data directory, if there is no `--store`.
    default_store: Store,
    pub data_dir: PathBuf,
    /// The resolved addresses.
    pub listen: SocketAddr,
    pub peer_listen: SocketAddr,
    pub http_listen: Option<SocketAddr>,
    pub health_listen: Option<SocketAddr>,
    pub redis_listen: Option<SocketAddr>,
    /// Whether the cluster is closed: it uses TLS and requires tokens.
    pub closed: bool,
    /// The token with which this node joins a closed cluster.
    pub join_token: Option<Token>,
    /// The settings of the cluster that this start was given.
    pub(crate) shared: ClusterSettings,
    /// The settings of this start and of earlier ones, for the next start.
    pub(crate) lasting: Remembered,
}

impl std::ops::Deref for Config {
    type Target = Settings;

    fn deref(&self) -> &Settings {
        &self.settings
    }
}

impl Config {
    /// Checks flags, and adds the settings of earlier starts and the defaults.
    pub fn new(given: &Options) -> Result<Self, Failure> {
        Self::with_declared(given, &BTreeSet::new())
    }

    /// Like [`new`](Self::new), but the settings with the names in `declared` are from variables or from a file.
    pub(crate) fn with_declared(
        given: &Options,
        declared: &BTreeSet<String>,
    ) -> Result<Self, Failure> {
        remembered::check_forgotten(given)?;
        let mut given = given.clone();
        let mut data_dir = data_dir(&given)?;
        data_dir.extend(given.database.take());

        // Take the defaults from the identity in the data directory, so that a member keeps its name when the host name
        // changes. `last` has the addresses of its last start.
        let known = compat::read_identity(&data_dir).ok().flatten();
        let default_store = known.as_ref().map(|it| it.store).unwrap_or_default();
        let level = known.as_ref().map_or(0, |identity| identity.level());
        let (default_name, membership, last) = match known {
            Some(known) => (known.name, known.membership, known.addresses),
            None => (host_name(), None, None),
        };

        // Add the settings of earlier starts. A cluster that has run at the sharing level takes no more shared ones.
        let earlier = match membership {
            Some(_) => Remembered::read_for(&data_dir, &given)?,
            None => Remembered::default(),
        };
        let has_run = membership.as_ref().is_some_and(|known| known.log_begun);
        let lasting = match has_run && level >= remembered::SHARING_LEVEL {
            true => earlier.update(&remembered::without_shared(&given), declared),
            false => earlier.update(&given, declared),
        };
        let shared = given.shared();
        given = given.or(lasting.of_member());

        original::translate(&mut given, membership.is_some())?;

        if let Some(name) = &given.name {
            check_name(name).map_err(|reason| invalid("name", reason))?;
        }

        // The entry of this node in `--peers` is the default for its peer addresses. Only a node that may join, or is a
        // member already, can be missing from the list.
        if let Some(Peers(list)) = &given.peers {
            let name = given.name.as_ref().unwrap_or(&default_name);
            let may_join =
                given.token.is_some() || given.token_file.is_some() || given.rejoin == Some(true);
            if let Some((_, own)) = list.iter().find(|(peer, _)| peer == name) {
                let own = own.clone();
                given.peer_listen.get_or_insert(own.clone());
                given.peer_advertise.get_or_insert(own);
            } else if !may_join && membership.is_none() {
                let list = Peers(list.clone());
                let reason =
                    format!("{name} is not in the list {list}; set --name to one of these names");
                return Err(invalid("peers", reason));
            }
        }

        // A member that is given no address keeps those of its last start.
        let addresses = [
            &given.listen,
            &given.advertise,
            &given.peer_listen,
            &given.peer_advertise,
        ];
        if membership.is_some()
            && addresses.iter().all(|address| address.is_none())
            && let Some(last) = last
        {
            given.listen = Some(last.listen);
            given.advertise = last.advertise;
            given.peer_listen = Some(last.peer_listen);
            given.peer_advertise = last.peer_advertise;
        }

        // Complete the settings. Only a node without a cluster needs a token to join.
        given.data_dir = Some(data_dir.clone());
        let join_token = match membership {
            Some(_) => None,
            None => join_token(&given)?,
        };
        let joins_open = membership.is_none() && given.insecure == Some(true);
        derive_addresses(&mut given, join_token.is_some() || joins_open)?;
        let settings = Settings::from(given);

        check_cluster(&settings)?;
        for (setting, address) in [
            ("advertise", &settings.advertise),
            ("peer-advertise", &settings.peer_advertise),
        ] {
            if let Some(address) = address {
                check_address(address).map_err(|reason| invalid(setting, reason))?;
            }
        }

        let listen = resolve("listen", &settings.listen)?;
        let peer_listen = resolve("peer-listen", &settings.peer_listen)?;
        let optional = |setting, address: &Option<String>| {
            let address = address.as_ref();
            address.map(|address| resolve(setting, address)).transpose()
        };
        let http_listen = optional("http-listen", &settings.http_listen)?;
        let health_listen = optional("health-listen", &settings.health_listen)?;
        let redis_listen = optional("redis-listen", &settings.redis_listen)?;

        // Others cannot connect to a wildcard address, so such a port needs an advertised one.
        for (listened, advertised, setting) in [
            (listen, &settings.advertise, "advertise"),
            (peer_listen, &settings.peer_advertise, "peer-advertise"),
        ] {
            if listened.ip().is_unspecified() && advertised.is_none() {
                let reason =
                    format!("{listened} is a wildcard address; specify one that others can reach");
                return Err(invalid(setting, reason));
            }
        }

        // Find a port that other machines can reach. The health port does not count.
        let ports = [listen, peer_listen].into_iter();
        let mut ports = ports.chain(http_listen).chain(redis_listen);
        let exposed = ports.find(|address| !address.ip().is_loopback());

        let config = Self {
            closed: is_closed(&settings, membership.as_ref(), exposed)?,
            join_token,
            shared,
            lasting,
            default_name,
            default_store,
            data_dir,
            listen,
            peer_listen,
            http_listen,
            health_listen,
            redis_listen,
            settings,
        };

        config.check_numbers()?;
        config.check_certificate()?;
        if config.audit_log.is_some() && !config.closed {
            return Err(invalid("audit-log", "an open cluster has no users"));
        }

        Ok(config)
    }

    /// Returns whether a node with an empty data directory may create or join a cluster: the
    /// settings say so, or no other machine can reach it.
    pub fn may_create_cluster(&self) -> bool {
        let advertised = [&self.advertise, &self.peer_advertise];
        self.peers.is_some()
            || self.join.is_some()
            || self.wait
            || self.ca.is_some()
            || (self.listen.ip().is_loopback()
                && self.peer_listen.ip().is_loopback()
                && advertised.into_iter().flatten().all(is_loopback))
    }

    /// Returns the addresses in `--peers` and `--join`, except that of the member `name`.
    pub(crate) fn other_members(&self, name: &str) -> Vec<String> {
        let peers = self.peers.iter().flat_map(|Peers(list)| list);
        let others = peers.filter(|(peer, _)| peer != name);
        let join = self.join.iter().flat_map(|Addresses(list)| list);
        let addresses = others.map(|(_, address)| address).chain(join);
        addresses.cloned().collect()
    }

    /// Returns the addresses for the identity file.
    pub(crate) fn addresses(&self) -> OwnAddresses {
        let given = &self.settings;
        OwnAddresses {
            listen: given.listen.clone(),
            advertise: given.advertise.clone(),
            peer_listen: given.peer_listen.clone(),
            peer_advertise: given.peer_advertise.clone(),
        }
    }

    /// Returns all settings as TOML.
    pub fn to_toml(&self) -> Result<String, toml::ser::Error> {
        let mut settings = self.settings.clone();
        settings.name.get_or_insert(self.default_name.clone());
        settings.store.get_or_insert(self.default_store);
        settings.token = None;
        toml::to_string(&settings)
    }
}

/// Returns the name of this machine.
pub(crate) fn host_name() -> String {
    rustix::system::uname()
        .nodename()
        .to_str()
        .ok()
        .filter(|name| check_name(name).is_ok())
        .unwrap_or("raftnode")
        .to_owned()
}

fn data_dir(given: &Options) -> Result<PathBuf, Failure> {
    if let Some(directory) = &given.data_dir {
        return Ok(directory.clone());
    }
    if let Some(directory) = common::shell::directory("STATE_DIRECTORY") {
        return Ok(directory);
    }
    let directory = common::shell::data_directory().ok_or_else(|| {
        invalid(
            "data-dir",
            "neither $STATE_DIRECTORY, $XDG_STATE_HOME nor $HOME is set; give the directory",
        )
    })?;
    // The original needs no directory, so several of its members can run on one machine.
    if let Some(ip) = &given.ip {
        let name = original::name_of(ip).map_err(|reason| invalid("ip", reason))?;
        return Ok(directory.with_file_name(format!("raftnoded-{name}")));
    }
    // The prerelease had a directory for each name.
    let named = directory.join(given.name.clone().unwrap_or_else(host_name));
    let has_member = |directory: &Path| directory.join("identity.toml").exists();
    Ok(match has_member(&named) && !has_member(&directory) {
        true => named,
        false => directory,
    })
}

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;
