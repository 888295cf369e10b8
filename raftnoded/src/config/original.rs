//! Translates the command line of the original raftnode, the Python package.
//!
//! There, a member has one address (`--ip`) and no name, and `--peers` lists only the others. Here, that
//! address is for clients. The name and the address for members follow from it, so that all members
//! compute the same list.

use raftnoded_base::process::failure::Failure;

use super::{Options, Peers, check_address, check_name, invalid, values::parse_address};

/// The distance between the two ports of a member. It is large, because members on one machine usually
/// have consecutive ports.
const PEER_PORT_OFFSET: u16 = 10_000;

/// Returns the name of the member with this client address, such as `10.0.0.1-5000`.
pub(super) fn name_of(address: &str) -> Result<String, String> {
    let address = parse_address(address)?;
    let name = format!("{}-{}", address.host().replace(':', "_"), address.port);
    check_name(&name)?;
    Ok(name)
}

/// Returns the peer address of the member with this client address.
fn peer_address(address: &str) -> Result<String, String> {
    let client = parse_address(address)?;
    let port = client.port.checked_add(PEER_PORT_OFFSET);
    match port.filter(|_| client.port != 0) {
        Some(port) => Ok(client.with_port(port)),
        None => Err(format!(
            "the port of {address} must be between 1 and {}, because members use the port that is \
             {PEER_PORT_OFFSET} higher",
            u16::MAX - PEER_PORT_OFFSET
        )),
    }
}

/// Replaces `--ip` and a list without names by the settings that they stand for. `is_member` says whether
/// the data directory belongs to a cluster.
pub(super) fn translate(given: &mut Options, is_member: bool) -> Result<(), Failure> {
    // A list without names has only the other members, so it needs `--ip`.
    let others = given.peers.take_if(|peers| !peers.has_names());
    let Some(ip) = given.ip.take() else {
        return others.map_or(Ok(()), |_| {
            Err(invalid(
                "peers",
                "the list has no names. List all members as NAME=HOST:PORT, or list the others and \
                 give this member's address with --ip",
            ))
        });
    };

    // `--ip` stands for `--listen`.
    let wrong = |reason| invalid("ip", reason);
    check_address(&ip).map_err(wrong)?;
    if given.listen.replace(ip.clone()).is_some() {
        let reason = "it conflicts with --listen; use only one of them";
        return Err(invalid("ip", reason));
    }

    if given.peers.is_some() {
        // The list has names, so it already gives the name and the peer address of this member.
        return Ok(());
    }

    // Derive the peer addresses. `own` is the client address by which the others know this member.
    let own = given.advertise.clone().unwrap_or_else(|| ip.clone());
    if given.peer_listen.is_none() {
        given.peer_listen = Some(peer_address(&ip).map_err(wrong)?);
        if given.peer_advertise.is_none() && own != ip {
            given.peer_advertise = Some(peer_address(&own).map_err(wrong)?);
        }
    }

    // Without a list, only the name of a new member is left to derive.
    let Some(Peers(others)) = others else {
        if given.name.is_none() && !is_member {
            given.name = Some(name_of(&own).map_err(wrong)?);
        }
        return Ok(());
    };

    // The others derive the name of this member from its address, so `--name` must agree. The exception is a member
    // that has moved, which keeps its name.
    let derived = name_of(&own).map_err(wrong)?;
    let name = given.name.get_or_insert_with(|| derived.clone());
    if *name != derived && !is_member {
        let reason = format!(
            "--peers has no names, so the others call this member {derived}. Omit --name, or list all \
             members as NAME=HOST:PORT"
        );
        return Err(invalid("name", reason));
    }

    // Build the list of all members. Skip this member among the others, so that it is not listed twice.
    let mut list = vec![(name.clone(), peer_address(&own).map_err(wrong)?)];
    let wrong = |reason| invalid("peers", reason);
    for (_, address) in others.iter().filter(|(_, address)| *address != own) {
        let name = name_of(address).map_err(wrong)?;
        list.push((name, peer_address(address).map_err(wrong)?));
    }
    given.peers = Some(Peers::new(list).map_err(wrong)?);

    Ok(())
}
