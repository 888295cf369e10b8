//! Creates the parts of a member, and runs their tasks.
//!
//! Each part gets those that it uses as arguments, so [`RaftMember::assemble`] shows all dependencies, and none can
//! form a cycle.

mod callers;
mod channels;
pub mod formation;
pub(crate) mod server;

use std::sync::Arc;

use common::types::{Member, Problem};
use futures::future::BoxFuture;
use raftnoded_base::process::{
    failure::Failure,
    tasks::{essential, restarting},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    core::{
        consensus::Consensus, contact::Contact, failover::Failover, keyring::Keyring, links::Links,
        replication::Replication, settings::Settings,
    },
    housekeeping::{
        compaction::Compactor, monitor::Monitor, reclaim::Reclaimer, voters::VoterSpace,
    },
    integrity::{
        comparison::{forks, scan::Scanner, verdicts::Verdicts},
        erase::{Eraser, SetAside},
        receive::SnapshotReceiver,
        repair::{
            donor::Donor,
            files::{FileCheck, Mend},
        },
    },
    membership::{
        changes::Changes, handover::Handover, introductions::Introductions, lookout::Lookout,
        neighbours::Neighbours, notifier::Notifier, placement::Placement, proposals::Proposals,
        requests::Requests, upgrade::Upgrade,
    },
    peer::protocol::{Answer, Question, Standing},
    space::free::FreeSpace,
    storage::{
        log::LogStore,
        machine::{Machine, files::SnapshotFiles},
    },
};
use callers::Callers;
use channels::Channels;
use server::{PeerServer, Phase};

/// A running member: consensus, and all parts around it.
pub struct RaftMember {
    consensus: Arc<Consensus>,
    keyring: Arc<Keyring>,
    contact: Arc<Contact>,
    links: Arc<Links>,
    replication: Arc<Replication>,
    failover: Arc<Failover>,
    handover: Arc<Handover>,
    placement: Arc<Placement>,
    changes: Arc<Changes>,
    requests: Arc<Requests>,
    lookout: Arc<Lookout>,
    introductions: Arc<Introductions>,
    neighbours: Arc<Neighbours>,
    upgrade: Arc<Upgrade>,
    proposals: Arc<Proposals>,
    compactor: Arc<Compactor>,
    voter_space: Arc<VoterSpace>,
    monitor: Arc<Monitor>,
    reclaimer: Arc<Reclaimer>,
    eraser: Arc<Eraser>,
    file_check: Arc<FileCheck>,
    verdicts: Arc<Verdicts>,
    scanner: Arc<Scanner>,
    donor: Arc<Donor>,
    receiver: Arc<SnapshotReceiver>,
    callers: Arc<Callers>,
    channels: Arc<Channels>,
}

impl RaftMember {
    /// Starts consensus with an open log and state machine, and answers other members through `server`, unless it
    /// [must stop](Consensus::must_stop) at once.
    ///
    /// The future is boxed because the crate that polls an `async fn` compiles it, and this one leads to all of openraft.
    pub fn start(
        settings: Settings,
        log: LogStore,
        machine: Machine,
        files: SnapshotFiles,
        space: Arc<FreeSpace>,
        server: &PeerServer,
    ) -> BoxFuture<'_, Result<Arc<Self>, Failure>> {
        Box::pin(async move {
            let consensus = Consensus::start(settings, log, machine, files, space).await?;
            let member = Arc::new(Self::assemble(consensus, server));
            member.spawn_essential_tasks();
            member.neighbours.check_before_start().await;
            member.introductions.collect_before_start().await;
            if !member.consensus.is_stop_requested() {
                server.set_phase(Phase::Member(Arc::clone(&member)));
            }
            Ok(member)
        })
    }

    fn assemble(consensus: Arc<Consensus>, server: &PeerServer) -> Self {
        let required = &server.required;
        let keyring = Keyring::new(&consensus);
        let contact = Contact::new(&consensus);
        let links = Links::new(&consensus);
        let replication = Replication::new(&consensus, &links);
        let failover = Failover::new(&consensus, &keyring);

        let handover = Handover::new(&consensus, &replication);
        let notifier = Notifier::new(&consensus, required);
        let changes = Changes::new(&consensus, &replication, &handover, &notifier);
        let requests = Requests::new(&consensus, &keyring, &notifier, &changes);
        let placement = Placement::new(&consensus, &replication, &handover);
        let introductions = Introductions::new(&consensus, &keyring);
        let lookout = Lookout::new(&consensus, &keyring, &contact, &requests);
        let neighbours = Neighbours::new(&consensus, server.node().replaces);
        let upgrade = Upgrade::new(&consensus, &changes, required);
        let proposals = Proposals::new(&consensus, &upgrade);

        let compactor = Compactor::new(&consensus, &replication);
        let voter_space = VoterSpace::new(&consensus, &replication);
        let monitor = Monitor::new(&consensus, &replication, &handover, &voter_space);
        let reclaimer = Reclaimer::new(&consensus, &replication, &compactor, &voter_space);

        let eraser = Eraser::new(&consensus, &replication, &proposals, &compactor);
        let file_check = FileCheck::new(&consensus, &eraser, &handover);
        let verdicts = Verdicts::new(&consensus);
        let scanner = Scanner::new(&consensus, &contact, &file_check, &verdicts);
        let donor = Donor::new(&consensus, &verdicts, &scanner);
        let receiver = SnapshotReceiver::new(&consensus);

        let callers = Callers::new(&consensus, &keyring, &neighbours);
        let channels = Channels::new(&consensus, &contact, &failover);
        Self {
            consensus,
            keyring,
            contact,
            links,
            replication,
            failover,
            handover,
            placement,
            changes,
            requests,
            lookout,
            introductions,
            neighbours,
            upgrade,
            proposals,
            compactor,
            voter_space,
            monitor,
            reclaimer,
            eraser,
            file_check,
            verdicts,
            scanner,
            donor,
            receiver,
            callers,
            channels,
        }
    }

    /// Spawns the tasks that run until consensus stops.
    fn spawn_essential_tasks(&self) {
        essential("replication lag", self.replication.clone().sample_log());
        essential("log compaction", self.compactor.clone().compact_regularly());
        essential("failover", self.failover.clone().watch_leader_process());
        essential("links", self.links.clone().check_links());
        essential(
            "disk space and memory",
            self.monitor.clone().watch_free_space(),
        );
        essential("membership", self.lookout.clone().watch_membership());
        essential("other clusters", self.neighbours.clone().watch());
        essential(
            "membership changes",
            self.changes.clone().reconcile_membership(),
        );
        essential("introductions", self.introductions.clone().run());
        essential(
            "the place of the leader",
            self.placement.clone().watch_distance(),
        );
        essential("the feature level", self.upgrade.clone().watch_level());
    }

    /// Spawns the tasks that restart after a panic, and end with their handles.
    pub fn spawn_background_tasks(
        &self,
        set_aside: SetAside,
        mend: Mend,
    ) -> Vec<AbortOnDropHandle<()>> {
        let erase = move |eraser: Arc<Eraser>| eraser.erase_regularly(set_aside.clone());
        let check = move |files: Arc<FileCheck>| files.check_files_regularly(Arc::clone(&mend));
        let consensus = Arc::clone(&self.consensus);
        let settle = move |verdicts| forks::settle_forks(Arc::clone(&consensus), verdicts);
        vec![
            restarting("settling forks", &self.verdicts, settle),
            restarting("sweeping replies", &self.eraser, Eraser::sweep_regularly),
            restarting("erasing values", &self.eraser, erase),
            restarting("checking files", &self.file_check, check),
            restarting(
                "measuring the store",
                &self.reclaimer,
                Reclaimer::measure_regularly,
            ),
            restarting(
                "freeing disk space",
                &self.reclaimer,
                Reclaimer::reclaim_regularly,
            ),
            restarting("comparing data", &self.scanner, Scanner::scan_regularly),
            restarting(
                "reporting differences",
                &self.verdicts,
                Verdicts::spread_regularly,
            ),
        ]
    }

    /// Returns the problems of all parts. `name` is that of this member.
    pub fn problems(&self, name: &str) -> Vec<Problem> {
        let mut problems = self.consensus.free_space().problems();
        problems.extend(self.file_check.problems(name));
        problems.extend(self.replication.lost_logs());
        problems.extend(self.replication.catch_up_problems());
        problems.extend(self.receiver.problem());
        problems.extend(self.consensus.date().problem());
        problems.extend(self.upgrade.problem());
        problems.extend(self.neighbours.problem());
        problems.extend(forks::problem(&self.consensus));
        problems.extend(self.consensus.log().problem());
        problems.extend(self.verdicts.problem());
        problems.extend(self.scanner.problem());
        problems.extend(self.links.problem());
        problems
    }

    /// Returns the members. A new member that has received no membership yet returns those that others have named.
    pub fn members(&self) -> Vec<Member> {
        let members = self.consensus.members();
        if members.is_empty() {
            return self.lookout.named_members();
        }
        members
    }

    fn standing(&self) -> Standing {
        let membership = self.consensus.server_state().membership_config;
        Standing {
            last: self.consensus.log().last(),
            round_trips: self.consensus.timing().round_trips(membership.voter_ids()),
            ..self.neighbours.recovery()
        }
    }

    /// Answers another member that compares itself with this one.
    async fn answer_question(&self, question: Question) -> Answer {
        let answer = match question {
            Question::Side => Ok(Answer::Side(self.consensus.forks().own_side())),
            Question::Entry(_) => Ok(Answer::Purged),
            Question::Digest { index, start } => self.scanner.answer_digest(index, start).await,
            Question::Disputes => Ok(Answer::Disputes(!self.verdicts.disputing().is_empty())),
        };
        answer.unwrap_or_else(Answer::unreadable)
    }

    pub fn consensus(&self) -> &Arc<Consensus> {
        &self.consensus
    }

    pub fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    pub fn contact(&self) -> &Contact {
        &self.contact
    }

    pub fn links(&self) -> &Links {
        &self.links
    }

    pub fn replication(&self) -> &Replication {
        &self.replication
    }

    pub fn handover(&self) -> &Handover {
        &self.handover
    }

    pub fn placement(&self) -> &Placement {
        &self.placement
    }

    pub fn requests(&self) -> &Requests {
        &self.requests
    }

    pub fn upgrade(&self) -> &Upgrade {
        &self.upgrade
    }

    pub fn proposals(&self) -> &Proposals {
        &self.proposals
    }

    pub fn compactor(&self) -> &Compactor {
        &self.compactor
    }

    pub fn voter_space(&self) -> &VoterSpace {
        &self.voter_space
    }

    pub fn reclaimer(&self) -> &Reclaimer {
        &self.reclaimer
    }

    pub fn eraser(&self) -> &Eraser {
        &self.eraser
    }

    pub fn file_check(&self) -> &FileCheck {
        &self.file_check
    }

    pub fn verdicts(&self) -> &Verdicts {
        &self.verdicts
    }

    pub fn scanner(&self) -> &Scanner {
        &self.scanner
    }
}
