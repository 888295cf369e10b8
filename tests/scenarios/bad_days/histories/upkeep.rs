//! Changes that keep a member: it loses or gets its vote, or moves to other addresses.

use std::time::Duration;

use common::types::Member;
use rand::{RngExt, seq::IteratorRandom};
use tokio::{task::spawn_local, time::Instant};
use tokio_util::task::AbortOnDropHandle;

use super::{
    Checked, History, PATIENCE, TICK, changes::MOST_VOTERS, ledger::write_at, operator::Request,
    quorum,
};
use crate::harness::{cluster::free_port, simulation::tell};

impl History {
    /// Adds a learner or demotes a voter. It must stay without a vote, until it is promoted or removed.
    pub(super) async fn keep_a_learner(&mut self) -> Checked<bool> {
        self.wake_all().await?;
        let learner = match self.voters.len() > 2 && self.rng.random() {
            true => self.demote().await?,
            false => self.add_learner().await?,
        };
        let id = self.id_of(learner).await?;

        match self.rng.random() {
            true => self.deny_a_majority(learner).await?,
            false => self.refuse_a_handover(Some(id)).await?,
        }
        self.take_image();
        self.pass(Duration::from_secs(2)).await?;
        if self.listed(learner).await.is_some_and(|it| it.voter) {
            let what = format!("n{} has a vote", learner + 1);
            return Err(self.explain("a learner stays a learner", &what).await);
        }

        if self.voters.len() < MOST_VOTERS && self.rng.random() {
            tell(format_args!("n{} is promoted", learner + 1));
            let promotion = Request::SetVote { id, votes: true };
            let votes = |member: Option<&Member>| member.is_some_and(|it| it.voter);
            self.newcomer = Some(learner);
            self.arrange(Some(promotion), learner, votes).await?;
            self.newcomer = None;
            self.voters.insert(learner);
        } else {
            tell(format_args!("n{} is removed", learner + 1));
            let removal = Request::Remove { id };
            self.arrange(Some(removal), learner, |it| it.is_none())
                .await?;
        }
        Ok(true)
    }

    pub(super) async fn add_learner(&mut self) -> Checked<usize> {
        let new = self.new_machine();
        tell(format_args!("STEP: n{} is added as a learner", new + 1));
        self.start_empty(new, true, false);

        let address = self.cluster.members()[new].peer().to_owned();
        let request = Request::AddLearner { address };
        self.arrange(Some(request), new, |it| it.is_some()).await?;
        Ok(new)
    }

    async fn demote(&mut self) -> Checked<usize> {
        let voter = *self.voters.iter().choose(&mut self.rng).expect("a voter");
        tell(format_args!("STEP: n{} is demoted", voter + 1));

        let id = self.id_of(voter).await?;
        let demotion = Request::SetVote { id, votes: false };
        let learns = |member: Option<&Member>| member.is_some_and(|it| !it.voter);
        self.arrange(Some(demotion), voter, learns).await?;
        self.voters.remove(&voter);
        Ok(voter)
    }

    /// Crashes voters until the learner would complete a majority, if it had a vote. No write may succeed then.
    async fn deny_a_majority(&mut self, learner: usize) -> Checked {
        let count = self.voters.len() + 1 - quorum(self.voters.len());
        for victim in self.voters.iter().copied().sample(&mut self.rng, count) {
            self.crash(victim);
        }

        self.pass_up_to(Duration::from_secs(2)).await?;
        for address in self.addresses(self.running_voters().into_iter().chain([learner])) {
            if write_at(&address, "learner/alone").await.is_ok() {
                let what = format!("{address} acknowledges a write");
                return Err(self
                    .explain("only a majority of the voters commits", &what)
                    .await);
            }
        }
        self.wake_all().await
    }

    /// Restarts a voter with new addresses. The others must learn them, also if they need its vote for that.
    pub(super) async fn move_a_voter(&mut self) -> Checked<bool> {
        self.wake_all().await?;
        let voter = *self.voters.iter().choose(&mut self.rng).expect("a voter");
        tell(format_args!("STEP: n{} moves", voter + 1));
        self.crash(voter);

        let others = self.running_voters().into_iter();
        let absent = others
            .choose(&mut self.rng)
            .filter(|_| self.voters.len() > 2 && self.rng.random_ratio(2, 3));
        if let Some(absent) = absent {
            self.crash(absent);
        }

        // Machines that restart together may get each other's addresses.
        let moves = match absent.filter(|_| self.rng.random()) {
            Some(other) => vec![(voter, self.place_of(other)), (other, self.place_of(voter))],
            None => vec![(
                voter,
                [(); 2].map(|()| format!("127.0.0.1:{}", free_port())),
            )],
        };
        for (index, [client, peer]) in &moves {
            self.cluster.move_to(*index, client, peer);
            // A founder would take its old address from this list.
            self.cluster.member(*index).unset("--peers");
            self.boot(*index);
        }

        for (index, [client, peer]) in &moves {
            let has_moved = |member: Option<&Member>| {
                member.is_some_and(|it| (&it.client_address, &it.peer_address) == (client, peer))
            };
            self.arrange(None, *index, has_moved).await?;
        }
        self.wake_all().await?;
        Ok(true)
    }

    /// Returns the addresses of a machine: that for clients, and that for members.
    pub(super) fn place_of(&self, index: usize) -> [String; 2] {
        let member = &self.cluster.members()[index];
        [member.client(), member.peer()].map(str::to_owned)
    }

    /// Returns the member of a machine, as the leader lists it.
    async fn listed(&self, index: usize) -> Option<Member> {
        let (_, leader) = self.leader().await?;
        let name = self.cluster.members()[index].name();
        leader.members.into_iter().find(|it| it.name == name)
    }

    /// Insists on a request, if there is one, until the leader lists the member of a machine as it should be.
    pub(super) async fn arrange(
        &mut self,
        request: Option<Request>,
        index: usize,
        is_done: impl Fn(Option<&Member>) -> bool,
    ) -> Checked {
        let endpoints = self.addresses(self.running_voters());
        let _operator = request.map(|it| AbortOnDropHandle::new(spawn_local(it.insist(endpoints))));
        if self.rng.random_ratio(1, 3) {
            self.interrupt_the_leader().await?;
        }

        let (began, name) = (
            Instant::now(),
            self.cluster.members()[index].name().to_owned(),
        );
        while began.elapsed() < PATIENCE {
            if let Some((_, leader)) = self.leader().await
                && is_done(leader.members.iter().find(|it| it.name == name))
            {
                return Ok(());
            }
            self.pass(TICK).await?;
        }

        let what = format!("{name} is listed as {:?}", self.listed(index).await);
        Err(self.explain("each change ends", &what).await)
    }
}
