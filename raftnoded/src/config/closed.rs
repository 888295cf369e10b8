//! Decides whether a cluster is closed, and finds the token with which a node joins one.

use std::net::SocketAddr;

use common::token::{Token, TokenKind};
use raftnoded_base::process::failure::Failure;

use super::{Options, Settings, invalid, options::read_text};
use crate::data_dir::identity::Membership;

/// Decides whether the cluster is closed, and checks the settings for that. `exposed` is an address that
/// other machines can reach.
pub(super) fn is_closed(
    given: &Settings,
    known: Option<&Membership>,
    exposed: Option<SocketAddr>,
) -> Result<bool, Failure> {
    // With `--insecure`, an exposed address is no reason to close the cluster.
    let exposed = exposed.filter(|_| !given.insecure);
    let has_token = given.token.is_some() || given.token_file.is_some();

    match known {
        // A closed cluster stays closed.
        Some(known) if known.closed && given.insecure => Err(invalid(
            "insecure",
            "the cluster in this data directory is secured, and stays secured; omit this setting",
        )),
        Some(known) if known.closed => Ok(true),

        // An open cluster has issued no token, so the token is for another cluster, which this node cannot join.
        Some(known) if known.is_solitary() && known.log_begun && has_token => Err(invalid(
            "token",
            "this node cannot join, because an earlier start has created a cluster of one in its data \
             directory. To join, give a new --data-dir. To start that cluster instead, omit --join and \
             the token. To run beside it, use the command of `raftctl members invite --same-machine`",
        )),

        // A cluster of one may become closed, because it has no other member that would have to change, too.
        Some(known) if known.is_solitary() => Ok(exposed.is_some() || given.ca.is_some()),

        // Any other open cluster stays open, so it must not be exposed by accident.
        Some(_) => match exposed {
            Some(address) => Err(invalid(
                "listen",
                format!(
                    "others can reach {address}, and the cluster in this data directory is open: it has \
                     no TLS, and everybody has all rights. Listen on a loopback address, or give \
                     --insecure if the network is trusted. For a secured cluster, restore a backup"
                ),
            )),
            None => Ok(false),
        },

        // The node has no cluster yet. If it is exposed and will have other members, the operator must choose.
        None => {
            let is_closed = given.ca.is_some() || has_token;
            match exposed {
                _ if is_closed && given.insecure => Err(invalid(
                    "insecure",
                    "it creates or joins an open cluster, and --ca and --token are for secured ones",
                )),
                Some(address) if !is_closed && given.peers.is_some() => Err(invalid(
                    "ca",
                    format!(
                        "others can reach {address}, so choose who may use the cluster.\n\
                         For a secured cluster, with TLS and tokens, run `raftnoded ca new cluster.pem` \
                         once, copy the file to each member, and give --ca cluster.pem.\n\
                         For an open cluster, give --insecure to each member. Everybody on the network \
                         then has all rights. Programs for the Python package need an open cluster"
                    ),
                )),
                Some(address) if !is_closed && (given.join.is_some() || given.wait) => {
                    Err(invalid(
                        "token",
                        format!(
                            "others can reach {address}, so this node joins only a secured cluster. Run \
                         `raftctl members invite` on a member, and give the RAFTNODED_TOKEN that it prints. If \
                         the cluster is open and the network is trusted, give --insecure"
                        ),
                    ))
                }
                exposed => Ok(is_closed || exposed.is_some()),
            }
        }
    }
}

/// Returns the token of a node that joins a closed cluster.
pub(super) fn join_token(given: &Options) -> Result<Option<Token>, Failure> {
    let token = match (&given.token, &given.token_file) {
        (Some(token), _) => token.clone(),
        (None, Some(path)) => {
            let text = read_text(path)?;
            text.parse()
                .map_err(|error| invalid("token-file", format!("{}: {error}", path.display())))?
        }
        (None, None) => return Ok(None),
    };
    if token.kind() != TokenKind::Join {
        return Err(invalid(
            "token",
            "this token is for clients; `raftctl members invite` prints one for nodes",
        ));
    }
    if given.join.is_none()
        && given.peers.is_none()
        && ![given.wait, given.rejoin].contains(&Some(true))
    {
        return Err(invalid(
            "token",
            "it lets a node join a cluster; add --join or --wait, or --peers",
        ));
    }
    Ok(Some(token))
}
