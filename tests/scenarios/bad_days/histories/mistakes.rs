//! Requests that would do harm. The cluster must refuse each one, and keep its members.

use std::time::Duration;

use common::{
    Client, Error,
    token::{Token, TokenKind},
    types::{AddMemberRequest, Member, SetMemberRequest, TransferLeaderRequest},
};
use rand::{RngExt, seq::IteratorRandom};

use super::{Checked, History, operator::Request, quorum};
use crate::harness::{
    cluster::{client_config, credentials},
    simulation::tell,
};

const PROMISE: &str = "a harmful request is refused, and changes nothing";

/// A node that asks for a place has its answer within this time.
const ANSWERED_WITHIN: Duration = Duration::from_secs(3);

impl History {
    pub(super) async fn make_mistakes(&mut self) -> Checked<bool> {
        self.wake_all().await?;
        let Some((_, before)) = self.leader().await else {
            return Ok(false);
        };

        for _ in 0..2 {
            match self.rng.random_range(0..6) {
                0 => self.take_the_majority().await?,
                1 => self.give_a_foreign_address(&before.members).await?,
                2 => self.add_a_member_again().await?,
                3 => self.hand_over_to_nobody().await?,
                _ => self.start_an_impostor().await?,
            }
            self.wake_all().await?;
        }

        let after = self.leader().await.map(|(_, status)| status.members);
        if after.is_some_and(|after| after != before.members) {
            return Err(self.explain(PROMISE, "the members have changed").await);
        }
        Ok(true)
    }

    pub(super) fn operator(&self) -> Client {
        Client::new(client_config(self.addresses(self.running_voters())))
    }

    pub(super) fn any_running_voter(&mut self) -> usize {
        let running = self.running_voters().into_iter();
        running.choose(&mut self.rng).expect("a voter")
    }

    /// Fails unless a request was refused for good. Any other error would leave its effect open.
    async fn require_refusal<T>(&self, what: &str, result: Result<T, Error>) -> Checked {
        let what = match result {
            Ok(_) => format!("{what} succeeds"),
            Err(error @ Error::OutcomeUnknown { .. }) => format!("{what} fails with: {error}"),
            Err(error) => {
                tell(format_args!("STEP: {what} is refused: {error}"));
                return Ok(());
            }
        };
        Err(self.explain(PROMISE, &what).await)
    }

    /// Removes or demotes a running voter, without which the others that run are no majority.
    async fn take_the_majority(&mut self) -> Checked {
        let voters = self.voters.len();
        let staying = quorum(voters - 1);
        if staying < quorum(voters) {
            return Ok(());
        }

        let victims = self
            .voters
            .iter()
            .copied()
            .sample(&mut self.rng, voters - staying);
        for victim in victims {
            self.crash(victim);
        }
        self.await_sound("a majority of the newest voters elects")
            .await?;

        let needed = self.any_running_voter();
        let id = self.id_of(needed).await?;
        let request = match self.rng.random() {
            true => Request::Remove { id },
            false => Request::SetVote { id, votes: false },
        };
        let result = request.send(&self.operator(), &[]).await;
        self.require_refusal("the end of a needed vote", result)
            .await
    }

    /// Gives a member the address of another one.
    async fn give_a_foreign_address(&mut self, members: &[Member]) -> Checked {
        let [member, other] = members.iter().sample(&mut self.rng, 2)[..] else {
            return Ok(());
        };

        let is_for_clients = self.rng.random::<bool>();
        let request = SetMemberRequest {
            id: member.id,
            voter: None,
            client_address: is_for_clients.then(|| other.client_address.clone()),
            peer_address: (!is_for_clients).then(|| other.peer_address.clone()),
            force: false,
        };
        let result = self.operator().set_member(request).await;
        self.require_refusal("a foreign address", result).await
    }

    async fn add_a_member_again(&mut self) -> Checked {
        let member = self.any_running_voter();
        let request = AddMemberRequest {
            address: self.cluster.members()[member].peer().to_owned(),
            learner: false,
            replaces: None,
        };

        let result = self.operator().add_member(request).await;
        self.require_refusal("a second place for a member", result)
            .await
    }

    /// Hands the leadership to a voter that is down, or to anybody if there is no other voter.
    async fn hand_over_to_nobody(&mut self) -> Checked {
        let to = match self.voters.len() {
            1 => None,
            2 => return Ok(()),
            _ => {
                let victim = self.any_running_voter();
                let id = self.id_of(victim).await?;
                self.crash(victim);
                self.await_sound("a majority of the newest voters elects")
                    .await?;
                Some(id)
            }
        };
        self.refuse_a_handover(to).await
    }

    pub(super) async fn refuse_a_handover(&self, to: Option<u64>) -> Checked {
        let result = self
            .operator()
            .transfer_leader(TransferLeaderRequest { to })
            .await;
        self.require_refusal("a handover to a member that cannot lead", result)
            .await
    }

    /// Starts a node that must not join: it has the name of a member, or a token that the cluster has not issued.
    async fn start_an_impostor(&mut self) -> Checked {
        let (member, new) = (self.any_running_voter(), self.new_machine());
        let name = self.cluster.members()[member].name().to_owned();
        let peer = self.cluster.members()[member].peer().to_owned();
        let secured = credentials(self.cluster.address(member));
        let forged = secured.map(|it| Token::generate(TokenKind::Join, it.ca()));

        let (settings, impostor) = (self.plan.settings(), self.cluster.member(new));
        impostor.set(&settings);
        impostor.set(&["--join", &peer]);
        if let Some(token) = forged.filter(|_| self.rng.random()) {
            tell(format_args!("STEP: n{} joins with a forged token", new + 1));
            impostor.unset("--token");
            impostor.set(&["--token", &token.reveal()]);
        } else {
            tell(format_args!(
                "STEP: n{} joins under the name {name}",
                new + 1
            ));
            impostor.rename(&name);

            // A member that runs is never replaced. One that is down is replaced only on request.
            if self.voters.len() > 2 && self.rng.random() {
                self.crash(member);
            } else {
                impostor.set(&["--rejoin"]);
            }
        }

        self.boot(new);
        self.pass(ANSWERED_WITHIN).await?;
        self.crash(new);
        self.never_joined.insert(new);
        Ok(())
    }
}
