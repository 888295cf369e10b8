//! `raftctl members invite`: prints the command that starts a new member.

use std::{
    io::{self, IsTerminal},
    net::{IpAddr, SocketAddr, TcpListener, ToSocketAddrs},
    path::Path,
    time::Duration,
};

use common::{transport::HostPort, types::Member};

use super::{Invocation, token};
use crate::{
    cluster::{Kind, MemberReport, Survey, label},
    output::{Exit, Failure, Record, command, hint, shell::option},
};

/// How long the token of a new node is valid.
const INVITATION: Duration = Duration::from_secs(3600);

/// The arguments of `raftctl members invite`.
#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    /// Let the node take the name and the place of a member that is lost
    #[arg(long, value_name = "MEMBER")]
    replace: Option<String>,
    /// Choose a free name, ports and data directory, for a node beside a member on this machine. A cluster
    /// on loopback implies it; a secured one only on a terminal
    #[arg(long)]
    same_machine: bool,
}

pub(super) async fn run(
    args: &Args,
    cluster: &Survey,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let output = &invocation.output;
    let old = args
        .replace
        .as_ref()
        .map(|name| cluster.find_replaced(name));
    let old = old.transpose()?;
    // Scripts combine their own options with the command of a closed cluster, so they get only what is needed.
    let is_short = cluster.is_closed && !io::stdout().is_terminal();
    let mut contacts = contacts(cluster, old)?;
    if is_short {
        contacts.truncate(1);
    }
    let mut command = format!("raftnoded{}", option("join", contacts.join(",")));
    if let Some(old) = old {
        let name = label(&old.member);
        command += &format!("{} --rejoin", option("name", name));
        command += match old.kind() {
            Kind::Learner => " --learner",
            Kind::Spare => " --spare",
            Kind::Voter | Kind::Joining => "",
        };

        // The cluster refuses the node while any member with that name runs.
        let mut namesakes = cluster.membership().filter(|it| label(&it.member) == name);
        if namesakes.any(MemberReport::is_up) {
            output.note(format!(
                "{name} is up; stop it before you start the new node"
            ));
        }
    }
    let is_loopback = is_on_loopback(cluster, contacts[0]);
    let is_here = args.same_machine || (is_loopback && !is_short);
    let mut is_exposed = !is_loopback;
    if is_here {
        let settings = LocalSettings::find(cluster, old.map(|old| &old.member))?;
        is_exposed |= !settings.client.ip().is_loopback();
        command += &settings.options();
    }
    if cluster.is_closed {
        let ca = token::authority(invocation).await?;
        let token = token::create(ca, None, Some(INVITATION), invocation).await?;
        // Every user of a machine can read the arguments of the daemon. Unlike a plain assignment, `env` also works in
        // a substituted command.
        command = format!("env RAFTNODED_TOKEN={} {command}", token.reveal());
    } else if is_exposed {
        command += " --insecure";
    }
    let place = match (is_here, is_loopback) {
        (true, _) => "in another terminal on this machine",
        (false, true) => {
            "with an empty data directory, and add the node's --listen and --peer-listen"
        }
        (false, false) => "on the machine of the new member",
    };
    let time = if cluster.is_closed { " within 1 h" } else { "" };
    output.note(format!("run this{time} {place}"));
    let record = Record::new().field("command", &command);
    output.print_as(&record, || format!("{command}\n"))
}

/// Returns the addresses through which the node joins: at least one, and the leader first. The others help if the
/// leader fails before the node starts. The member that it replaces is none of them.
fn contacts<'a>(cluster: &'a Survey, old: Option<&MemberReport>) -> Result<Vec<&'a str>, Failure> {
    let leader = cluster.leader()?;
    let others = cluster
        .membership()
        .filter(|it| it.member.id != leader.id && it.member.voter && it.is_up());
    let members = [leader].into_iter().chain(others.map(|it| &it.member));
    let members = members.filter(|it| old.is_none_or(|old| old.member.id != it.id));
    let addresses = Vec::from_iter(members.map(|it| it.peer_address.as_str()));
    if addresses.is_empty() {
        let message = format!("{} is the only voter", label(leader));
        return Err(
            Failure::new(Exit::PRECONDITION, "only_voter", message).with_hint(hint![
                "add another member first: ",
                command("members invite")
            ]),
        );
    }
    Ok(addresses)
}

/// Returns whether only nodes on this machine can reach a member.
fn is_on_loopback(cluster: &Survey, address: &str) -> bool {
    // `raftnoded init` advertises the host name, which is often a loopback address only on its own machine.
    let is_host_name = address.parse::<SocketAddr>().is_err() && !address.starts_with("localhost:");
    resolve(address).is_some_and(|it| it.ip().is_loopback()) && !(cluster.is_closed && is_host_name)
}

/// What keeps a node apart from the members on this machine.
struct LocalSettings {
    /// `None` if it takes the name of the member that it replaces.
    name: Option<String>,
    client: SocketAddr,
    peer: SocketAddr,
    directory: String,
}

impl LocalSettings {
    fn find(cluster: &Survey, old: Option<&Member>) -> Result<Self, Failure> {
        let members: Vec<&Member> = cluster.membership().map(|seen| &seen.member).collect();

        // Prefer the addresses of the old member, so that clients need no change.
        let inherited = old.and_then(addresses).filter(|(client, peer)| {
            can_bind(client.ip(), client.port()) && can_bind(peer.ip(), peer.port())
        });
        let (client, peer) = inherited.or_else(|| free_addresses(&members)).ok_or_else(|| {
            let message = "no member has an address of this machine";
            Failure::new(Exit::PRECONDITION, "no_local_member", message)
                .with_hint("run this on the machine of a member, or add --listen and --peer-listen to the command of another invitation")
        })?;

        // Choose a label whose data directory does not exist yet. A new member also takes the label as its name, so no
        // other member may have that name.
        let directory = |name: &str| format!("raftnode-{name}");
        let is_unused = |name: &String| !Path::new(&directory(name)).exists();
        let label = match old {
            Some(old) => {
                let numbered = (2..usize::MAX).map(|number| format!("{}-{number}", old.name));
                [old.name.clone()]
                    .into_iter()
                    .chain(numbered)
                    .find(is_unused)
            }
            None => (members.len() + 1..usize::MAX)
                .map(|number| format!("n{number}"))
                .find(|name| is_unused(name) && members.iter().all(|it| it.name != *name)),
        };
        let label = label.unwrap_or_default();

        Ok(Self {
            directory: directory(&label),
            name: old.is_none().then_some(label),
            client,
            peer,
        })
    }

    fn options(&self) -> String {
        let options = [
            self.name.as_ref().map(|name| option("name", name)),
            Some(option("listen", self.client.to_string())),
            Some(option("peer-listen", self.peer.to_string())),
            Some(option("data-dir", &self.directory)),
        ];
        options.into_iter().flatten().collect()
    }
}

/// Returns free addresses for clients and for members, after those of a member on this machine.
fn free_addresses(members: &[&Member]) -> Option<(SocketAddr, SocketAddr)> {
    let mut all = members.iter().copied().filter_map(addresses);
    let (client, peer) =
        all.find(|(client, peer)| can_bind(client.ip(), 0) && can_bind(peer.ip(), 0))?;
    // A member that is down needs its ports again.
    let taken = Vec::from_iter(members.iter().copied().flat_map(ports));
    let next = |ip: IpAddr, after: u16| {
        let mut ports = after.checked_add(1)?..=u16::MAX;
        let port = ports.find(|port| !taken.contains(port) && can_bind(ip, *port))?;
        Some(SocketAddr::new(ip, port))
    };
    let client = next(client.ip(), client.port())?;
    Some((client, next(peer.ip(), client.port())?))
}

/// Returns the addresses of a member for clients and for members.
fn addresses(member: &Member) -> Option<(SocketAddr, SocketAddr)> {
    resolve(&member.client_address).zip(resolve(&member.peer_address))
}

fn ports(member: &Member) -> impl Iterator<Item = u16> {
    let both = [&member.client_address, &member.peer_address];
    both.into_iter()
        .filter_map(|address| Some(HostPort::parse(address)?.port))
}

fn can_bind(ip: IpAddr, port: u16) -> bool {
    TcpListener::bind((ip, port)).is_ok()
}

fn resolve(address: &str) -> Option<SocketAddr> {
    address.to_socket_addrs().ok()?.next()
}
