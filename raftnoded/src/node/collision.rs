//! What a start does if another process has its data directory or one of its ports.
//!
//! That process may be the predecessor of this one, which is still stopping. So the start waits for it. But this node
//! may also be a second one on the machine. So the start names at once all settings that such a node needs, and
//! does not wait if the other process cannot be its predecessor.

use std::{
    net::{SocketAddr, ToSocketAddrs},
    path::Path,
    time::{Duration, Instant},
};

use common::transport::HostPort;
use raftnoded_base::process::{
    failure::{DATA, Failure, PORT},
    shell,
};
use tokio::net::TcpListener;

use super::ports::{self, Taken};
use crate::{
    config::{Addresses, Config},
    data_dir::{
        compat,
        identity::{Identity, RELEASE_TIMEOUT, RETRY_EVERY, in_use},
    },
};

/// Most predecessors end within this time, so a normal restart prints no warning.
const GRACE: Duration = Duration::from_millis(250);

/// What a start waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    Directory,
    Ports,
}

/// The wait for another process to release something.
pub(super) struct Wait<'a> {
    config: &'a Config,
    wanted: Wanted,
    began: Instant,
    has_warned: bool,
}

impl<'a> Wait<'a> {
    pub(super) fn new(config: &'a Config, wanted: Wanted) -> Self {
        Self {
            config,
            wanted,
            began: Instant::now(),
            has_warned: false,
        }
    }

    /// Pauses before the next attempt, or fails if there should be none.
    pub(super) async fn pause(&mut self) -> Result<(), Failure> {
        let waited = self.began.elapsed();
        let is_over = waited >= RELEASE_TIMEOUT;
        if (is_over || (waited >= GRACE && !self.has_warned))
            && let Some(collision) = Collision::find(self.config, self.wanted).await
        {
            let failure = collision.failure().await;
            if is_over || collision.is_second_node() {
                return Err(failure);
            }
            let seconds = RELEASE_TIMEOUT.as_secs();
            tracing::warn!("waiting up to {seconds} s, in case the other process stops: {failure}");
            self.has_warned = true;
        }
        tokio::time::sleep(RETRY_EVERY).await;
        Ok(())
    }
}

/// All that a start needs and other processes have.
struct Collision<'a> {
    config: &'a Config,
    is_directory_taken: bool,
    /// The identity in the data directory.
    owner: Option<Identity>,
    ports: Vec<Taken>,
}

impl<'a> Collision<'a> {
    /// Returns `None` if the ports have just been released.
    async fn find(config: &'a Config, wanted: Wanted) -> Option<Self> {
        let is_directory_taken = wanted == Wanted::Directory;
        let ports = ports::taken(config).await;
        (is_directory_taken || !ports.is_empty()).then(|| Self {
            config,
            is_directory_taken,
            owner: compat::read_identity(&config.data_dir).ok().flatten(),
            ports,
        })
    }

    fn is_taken(&self, setting: &str) -> bool {
        self.ports.iter().any(|port| port.setting == setting)
    }

    /// Returns whether the other process cannot be the predecessor of this one.
    fn is_second_node(&self) -> bool {
        let config = self.config;
        let membership = self.owner.as_ref().and_then(|it| it.membership.as_ref());
        match (&self.owner, membership) {
            // A member keeps its name.
            (Some(owner), Some(_)) if self.is_directory_taken => {
                config.name.as_ref().is_some_and(|name| *name != owner.name)
            }
            (_, None) if !self.is_directory_taken => {
                // A predecessor would have both ports.
                (self.is_taken("peer-listen") && !self.is_taken("listen"))
                    || self.joins_the_other_process()
            }
            _ => false,
        }
    }

    /// Returns whether this node could only join through the process that has its ports.
    fn joins_the_other_process(&self) -> bool {
        let is_taken = |member: &String| {
            let mut addresses = member.to_socket_addrs().into_iter().flatten();
            addresses.any(|address| self.ports.iter().any(|port| port.address == address))
        };
        let join = self.config.join.as_ref();
        join.is_some_and(|Addresses(members)| members.iter().all(is_taken))
    }

    /// Returns a line for each thing that is taken, and the advice for a second node.
    async fn failure(&self) -> Failure {
        let mut lines = Vec::new();
        if self.is_directory_taken {
            lines.push(in_use(&self.config.data_dir));
        }
        lines.extend(self.ports.iter().map(|Taken { setting, address }| {
            format!("cannot listen on {address}: it is in use. Give another --{setting}")
        }));
        let is_member = |owner: &Identity| owner.membership.is_some();
        if self.is_directory_taken || !self.owner.as_ref().is_some_and(is_member) {
            let options = self.options().await.join(" ");
            lines.push(format!("For a second node on this machine, add: {options}"));
            lines.push(self.how_to_join());
        }
        let code = if self.is_directory_taken { DATA } else { PORT };
        Failure::new(code, lines.join("\n"))
    }

    /// Returns the options that keep this node apart from the other process.
    async fn options(&self) -> Vec<String> {
        let (config, mut options) = (self.config, Vec::new());
        let directory = |name: &str| format!("raftnode-{name}");

        // Keep the given name, unless the owner of the locked directory has it. Otherwise suggest the first of n2, n3,
        // ... that differs from the owner's name and has no directory yet.
        let owner = self.owner.as_ref().filter(|_| self.is_directory_taken);
        let is_other = |name: &String| owner.is_none_or(|owner| owner.name != *name);
        let name = config.name.clone().filter(is_other).unwrap_or_else(|| {
            let mut names = (2..u32::MAX).map(|number| format!("n{number}"));
            let is_free = |name: &String| is_other(name) && !Path::new(&directory(name)).exists();
            let name = names.find(is_free).unwrap_or_default();
            options.push(shell::flag("name", &name));
            name
        });

        if self.is_directory_taken {
            options.push(shell::flag("data-dir", &directory(&name)));
        }

        // Suggest a free port for each one that is taken. `chosen` has the ports that this node wants or was just
        // given, so that no two settings get the same port.
        let mut chosen = Vec::from_iter(ports::wanted(config).iter().map(|(_, it)| it.port()));
        for Taken { setting, address } in &self.ports {
            let Some(free) = next_free(*address, &chosen).await else {
                continue;
            };
            chosen.push(free.port());
            options.push(shell::flag(setting, &free.to_string()));

            // An advertised address must name the new port, too.
            let (setting, advertised) = match *setting {
                "listen" => ("advertise", &config.advertise),
                "peer-listen" => ("peer-advertise", &config.peer_advertise),
                _ => continue,
            };
            if let Some(address) = advertised.as_deref().and_then(HostPort::parse) {
                options.push(shell::flag(setting, &address.with_port(free.port())));
            }
        }

        options
    }

    fn how_to_join(&self) -> String {
        let config = self.config;
        let invite =
            "`raftctl members invite --same-machine` prints the whole command for a new member";
        if config.join.is_some() || config.wait || config.peers.is_some() {
            return invite.to_owned();
        }
        // A member accepts a new node on both of its ports.
        let is_for_nodes = |port: &&Taken| ["listen", "peer-listen"].contains(&port.setting);
        let member = self.ports.iter().find(is_for_nodes);
        let member = member.map_or("HOST:PORT".to_owned(), |it| it.address.to_string());
        let join = shell::flag("join", &member);
        format!("Without {join}, that node creates a cluster of its own. {invite}")
    }
}

/// Returns the first free port after an address, except those that are `chosen`.
async fn next_free(address: SocketAddr, chosen: &[u16]) -> Option<SocketAddr> {
    for port in address.port().checked_add(1)?..=u16::MAX {
        let next = SocketAddr::new(address.ip(), port);
        if !chosen.contains(&port) && TcpListener::bind(next).await.is_ok() {
            return Some(next);
        }
    }
    None
}
