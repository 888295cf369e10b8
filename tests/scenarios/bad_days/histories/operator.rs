//! The requests of an operator, who repeats each one until the cluster accepts it.

use std::time::Duration;

use common::{
    Client, Error,
    types::{AddMemberRequest, Member, RemoveMemberRequest, SetMemberRequest},
};
use tokio::time::sleep;

use super::TICK;
use crate::harness::{cluster::client_config, simulation::tell};

const TIMEOUT: Duration = Duration::from_secs(3);

pub(super) enum Request {
    /// Adds the node that waits at a peer address, perhaps in place of a member.
    Add {
        address: String,
        replaces: Option<u64>,
    },
    /// Adds the node that waits at a peer address, to stay without a vote.
    AddLearner {
        address: String,
    },
    Remove {
        id: u64,
    },
    /// Promotes or demotes a member.
    SetVote {
        id: u64,
        votes: bool,
    },
}

impl Request {
    /// Sends the request until it has succeeded. The story gets each new kind of refusal.
    pub(super) async fn insist(self, endpoints: Vec<String>) {
        let client = Client::new(client_config(endpoints.clone())).with_timeout(TIMEOUT);
        let mut last_refusal = String::new();
        loop {
            sleep(TICK / 4).await;
            let refusal = match self.send(&client, &endpoints).await {
                Ok(_) => return,
                Err(error) => error.to_string(),
            };

            if refusal != last_refusal {
                tell(format_args!("the request is refused: {refusal}"));
                last_refusal = refusal;
            }
            sleep(TICK).await;
        }
    }

    pub(super) async fn send(
        &self,
        client: &Client,
        endpoints: &[String],
    ) -> Result<Member, Error> {
        match self {
            Self::Remove { id } => {
                let (id, force) = (*id, false);
                let request = RemoveMemberRequest { id, force };
                client.remove_member(request).await
            }
            Self::SetVote { id, votes } => {
                let request = SetMemberRequest {
                    id: *id,
                    voter: Some(*votes),
                    client_address: None,
                    peer_address: None,
                    force: false,
                };
                client.set_member(request).await
            }
            Self::AddLearner { address } => {
                let request = AddMemberRequest {
                    address: address.clone(),
                    learner: true,
                    replaces: None,
                };
                client.add_member(request).await
            }
            Self::Add { address, replaces } => {
                // An earlier node at this address may have become a member before it lost its disk. If the member to
                // replace is gone by now, or there was none, the new node replaces that one.
                let members = members(client, endpoints).await;
                let old = members.iter().find(|member| Some(member.id) == *replaces);
                let earlier = members
                    .iter()
                    .find(|member| member.peer_address == *address);

                let request = AddMemberRequest {
                    address: address.clone(),
                    learner: false,
                    replaces: old.or(earlier).map(|member| member.id).or(*replaces),
                };
                client.add_member(request).await
            }
        }
    }
}

/// Returns the members, as the endpoint knows them that has applied the most.
async fn members(client: &Client, endpoints: &[String]) -> Vec<Member> {
    let mut statuses = Vec::new();
    for address in endpoints {
        statuses.extend(client.status_of(address, TICK).await);
    }

    let latest = statuses.into_iter().max_by_key(|status| status.applied);
    latest.map(|status| status.members).unwrap_or_default()
}
