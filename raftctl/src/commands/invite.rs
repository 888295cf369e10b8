//! `raftctl members invite`: prints the command that starts a new member.

use std::{
    net::{IpAddr, SocketAddr, TcpListener, ToSocketAddrs},
    path::Path,
    time::Duration,
};

use common::types::Member;

use super::{Invocation, token};
use crate::{
    cluster::{MemberReport, Survey, label},
    output::{Exit, Failure, Record, shell::option},
};

/// How long the token of a new node is valid.
const INVITATION: Duration = Duration::from_secs(3600);

/// The arguments of `raftctl members invite`.
#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    /// Let the node take the name and the place of a member that is lost
    #[arg(long, value_name = "MEMBER")]
    replace: Option<String>,
    /// Choose a free name, ports and data directory, for a node beside a member on this machine. An open
    /// cluster on loopback implies it
    #[arg(long)]
    same_machine: bool,
}

pub(super) async fn run(
    args: &Args,
    cluster: &Survey,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let output = &invocation.output;
    let old = args.replace.as_ref().map(|name| cluster.find(name));
    let old = old.transpose()?;
    let contact = contact(cluster, old)?;
    let mut command = format!("raftnoded{}", option("join", &contact.peer_address));
    if let Some(old) = old {
        let name = label(&old.member);
        command += &format!("{} --rejoin", option("name", name));
        if old.member.stays_learner {
            command += " --learner";
        }
        if old.is_up() {
            output.note(&format!(
                "{name} is up; stop it before you start the new node"
            ));
        }
    }
    let is_loopback = resolve(&contact.peer_address).is_some_and(|it| it.ip().is_loopback());
    // Scripts add their own options to the commands that earlier releases have printed, so those stay.
    let is_here = args.same_machine || (is_loopback && !cluster.is_closed && old.is_none());
    if is_here {
        command += &place_here(cluster, old)?;
    }
    if cluster.is_closed {
        let ca = token::authority(invocation).await?;
        let token = token::create(ca, None, "", Some(INVITATION), invocation).await?;
        command += &option("token", token.reveal());
    } else if !is_loopback {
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
    output.note(&format!("run this{time} {place}"));
    if !is_here {
        output.note(
            "for a node on this machine, --same-machine chooses free ports and a data directory",
        );
    }
    let record = Record::new().field("command", &command);
    output.print_as(&record, || format!("{command}\n"))
}

/// Returns the member through which the node joins. That cannot be the one that it replaces.
fn contact<'a>(cluster: &'a Survey, old: Option<&MemberReport>) -> Result<&'a Member, Failure> {
    let leader = cluster.leader()?;
    if old.is_none_or(|old| old.member.id != leader.id) {
        return Ok(leader);
    }
    let mut others = cluster.membership();
    let other = others.find(|it| it.member.id != leader.id && it.member.voter && it.is_up());
    other.map(|it| &it.member).ok_or_else(|| {
        let message = format!("{} is the only voter", label(leader));
        Failure::new(Exit::PRECONDITION, "only_voter", message)
            .with_hint("add another member first: `raftctl members invite`")
    })
}

/// Returns the options that keep a node apart from the members on this machine.
fn place_here(cluster: &Survey, old: Option<&MemberReport>) -> Result<String, Failure> {
    let members: Vec<&Member> = cluster.membership().map(|seen| &seen.member).collect();
    let (client, peer) = free_addresses(&members).ok_or_else(|| {
        let message = "no member has an address of this machine";
        Failure::new(Exit::PRECONDITION, "no_local_member", message)
            .with_hint("run this on the machine of a member, or add --listen and --peer-listen to the command of another invitation")
    })?;
    let directory = |name: &str| format!("raftnode-{name}");
    let is_free = |name: &String| {
        members.iter().all(|it| it.name != *name) && !Path::new(&directory(name)).exists()
    };
    let mut names = (members.len() + 1..usize::MAX).map(|number| format!("n{number}"));
    let name = names.find(is_free).unwrap_or_default();
    let options = [
        old.is_none().then(|| option("name", &name)),
        Some(option("listen", client.to_string())),
        Some(option("peer-listen", peer.to_string())),
        Some(option("data-dir", directory(&name))),
    ];
    Ok(options.into_iter().flatten().collect())
}

/// Returns free addresses for clients and for members, after those of a member on this machine.
fn free_addresses(members: &[&Member]) -> Option<(SocketAddr, SocketAddr)> {
    let can_bind = |ip: IpAddr, port: u16| TcpListener::bind((ip, port)).is_ok();
    let addresses = |it: &&Member| Some((resolve(&it.client_address)?, resolve(&it.peer_address)?));
    let all: Vec<_> = members.iter().filter_map(addresses).collect();
    let (client, peer) = all
        .iter()
        .find(|(client, peer)| can_bind(client.ip(), 0) && can_bind(peer.ip(), 0))?;
    // A member that is down needs its ports again.
    let is_taken = |port| {
        all.iter()
            .any(|it| it.0.port() == port || it.1.port() == port)
    };
    let next = |ip: IpAddr, after: u16| {
        let mut ports = after.checked_add(1)?..=u16::MAX;
        let port = ports.find(|port| !is_taken(*port) && can_bind(ip, *port))?;
        Some(SocketAddr::new(ip, port))
    };
    let client = next(client.ip(), client.port())?;
    Some((client, next(peer.ip(), client.port())?))
}

fn resolve(address: &str) -> Option<SocketAddr> {
    address.to_socket_addrs().ok()?.next()
}
