//! Test harness: clusters of `raftnoded` processes, each with its own data directory.
//!
//! - Ports are outside the kernel's ephemeral range, so a restarted member finds its port free.
//! - The election timeout is longer than the product's, so that a busy machine causes no election.
//! - When a test fails, the end of each member's output is printed. A member that panicked fails the
//!   test.

mod access;
mod direct;
mod http;
mod member;
mod panics;
mod ports;
mod process;
mod pty;
mod raftctl;
mod restore;
mod screen;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use bytes::Bytes;
use common::{
    Client, Error, Rejection,
    transport::Credentials,
    types::{
        Change, Consistency, List, MemberDetails, MemberStatus, ProblemCode, Role,
        TransferLeaderRequest,
    },
};
use tempfile::TempDir;

pub(crate) use access::{client_config, client_of, credentials, user_token};
pub(crate) use direct::{Direct, greet, greet_as, rpc_result, within};
pub(crate) use http::{Failure, Http};
pub(crate) use member::{Member, copy_directory, daemon};
pub(crate) use ports::free_port;
pub(crate) use process::Process;
pub(crate) use pty::Terminal;
pub(crate) use raftctl::{Raftctl, Run, finish};
pub(crate) use screen::{Kind, Screen};

/// Default timeout of a condition. Generous, for busy machines.
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// The default election timeout of the product, for a test that waits until a member is missed. A stall
/// of one second then causes an election, so the test must tolerate one at any time.
pub(crate) const FAST_ELECTIONS: [&str; 2] = ["--election-timeout", "300ms"];

/// Waits until `condition` returns a value.
pub(crate) fn wait_for<T>(
    what: &str,
    condition: impl AsyncFnMut() -> Option<T>,
) -> impl Future<Output = T> {
    wait_at_most(DEFAULT_TIMEOUT, what, condition)
}

/// Waits until `condition` returns a value, for at most `timeout`.
pub(crate) async fn wait_at_most<T>(
    timeout: Duration,
    what: &str,
    mut condition: impl AsyncFnMut() -> Option<T>,
) -> T {
    let deadline = Instant::now() + timeout;
    loop {
        if let Some(found) = condition().await {
            return found;
        }
        pause(deadline, timeout, what).await;
    }
}

/// Waits for the next try, or fails the test. It is separate because each of 500 conditions has its own copy of the loop.
async fn pause(deadline: Instant, timeout: Duration, what: &str) {
    assert!(Instant::now() < deadline, "not within {timeout:?}: {what}");
    tokio::time::sleep(Duration::from_millis(20)).await;
}

/// Returns the path of a program of this workspace. It is next to the test binary.
pub(crate) fn program(name: impl AsRef<Path>) -> PathBuf {
    let own = std::env::current_exe().expect("path of the test binary");
    let profile = own.parent().and_then(Path::parent);
    let path = profile
        .expect("test binary lies in PROFILE/deps")
        .join(name);
    assert!(
        path.exists(),
        "{} is missing: run `cargo test` for the whole workspace, which builds it",
        path.display()
    );
    path
}

/// Whether a cluster uses TLS and requires tokens.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Open,
    Closed,
}

impl Access {
    /// Prepares members without starting them.
    pub(crate) fn prepare(self, count: usize, settings: &[&str]) -> Cluster {
        let mut cluster = Cluster::prepare(count, settings);
        if self == Self::Closed {
            cluster.close();
        }
        cluster
    }

    /// Starts members and waits for a leader.
    pub(crate) async fn start(self, count: usize, settings: &[&str]) -> Cluster {
        self.prepare(count, settings).started().await
    }
}

/// The members of one cluster, running or not.
pub(crate) struct Cluster {
    members: Vec<Member>,
    /// For a closed cluster.
    tokens: Option<access::Tokens>,
    directory: TempDir,
}

impl Cluster {
    /// Prepares members n1, n2, ... without starting them.
    pub(crate) fn prepare(count: usize, settings: &[&str]) -> Self {
        panics::remember();
        let directory = tempfile::tempdir().expect("temporary directory");
        let addresses: Vec<(String, String)> = (0..count)
            .map(|_| {
                let address = || format!("127.0.0.1:{}", free_port());
                (address(), address())
            })
            .collect();
        let peers: Vec<String> = addresses
            .iter()
            .enumerate()
            .map(|(index, (_, peer))| format!("n{}={peer}", index + 1))
            .collect();
        let members = addresses
            .iter()
            .enumerate()
            .map(|(index, (client, peer))| {
                let mut member =
                    Member::new(format!("n{}", index + 1), client, peer, directory.path());
                if count > 1 {
                    member.set(&["--peers", &peers.join(",")]);
                }
                member.set(settings);
                member
            })
            .collect();
        Self {
            members,
            tokens: None,
            directory,
        }
    }

    /// Makes a prepared cluster closed: members use TLS, and clients need tokens.
    pub(crate) fn close(&mut self) {
        let file = access::create_authority(self.directory.path());
        let tokens = access::Tokens::default();
        for member in &mut self.members {
            member.set(&["--ca", &file]);
            tokens.register(member.client(), member.data());
        }
        self.tokens = Some(tokens);
    }

    /// Prepares another node with its own settings, and returns its index.
    ///
    /// In a closed cluster, it gets a token if the settings have none.
    pub(crate) fn add(&mut self, settings: &[&str]) -> usize {
        let index = self.add_open(settings);
        if let Some(tokens) = &self.tokens {
            let member = &mut self.members[index];
            if !settings.contains(&"--token") {
                let token = tokens.join().expect("the cluster has had a leader");
                member.set(&["--token", &token]);
            }
            tokens.register(member.client(), member.data());
        }
        index
    }

    /// Lets a wiped member replace itself from its next start on.
    pub(crate) fn allow_rejoin(&mut self, index: usize) {
        self.members[index].set(&["--rejoin"]);
        self.give_token(index);
    }

    /// Gives a member the token for joining, if the cluster is closed.
    pub(crate) fn give_token(&mut self, index: usize) {
        if let Some(token) = self.tokens.as_ref().and_then(access::Tokens::join) {
            self.members[index].set(&["--token", &token]);
        }
    }

    /// Changes the data directory of a member that was not started yet.
    pub(crate) fn set_data(&mut self, index: usize, data: &Path) {
        let member = &mut self.members[index];
        member.set_data(data);
        if let Some(tokens) = &self.tokens {
            tokens.register(member.client(), data);
        }
    }

    /// Changes the addresses of a member from its next start on.
    pub(crate) fn move_to(&mut self, index: usize, client: &str, peer: &str) {
        let member = &mut self.members[index];
        member.move_to(client, peer);
        if let Some(tokens) = &self.tokens {
            tokens.register(client, member.data());
        }
    }

    /// Returns a free address for a proxy. Its clients get the credentials of the cluster.
    #[cfg(feature = "simulation")]
    pub(crate) fn proxy_address(&self) -> String {
        let address = format!("127.0.0.1:{}", free_port());
        if let Some(tokens) = &self.tokens {
            tokens.register(&address, self.directory());
        }
        address
    }

    /// Prepares another node with exactly these settings, and returns its index.
    pub(crate) fn add_open(&mut self, settings: &[&str]) -> usize {
        let index = self.members.len();
        let address = || format!("127.0.0.1:{}", free_port());
        let name = format!("n{}", index + 1);
        let mut member = Member::new(name, &address(), &address(), self.directory.path());
        member.set(settings);
        self.members.push(member);
        index
    }

    /// Starts three members and waits for a leader.
    pub(crate) async fn start(settings: &[&str]) -> Self {
        Self::start_many(3, settings).await
    }

    /// Starts a cluster with a single member.
    pub(crate) async fn single(settings: &[&str]) -> Self {
        Self::start_many(1, settings).await
    }

    /// Starts `count` members and waits for a leader.
    pub(crate) async fn start_many(count: usize, settings: &[&str]) -> Self {
        Self::prepare(count, settings).started().await
    }

    /// Starts the members of a prepared cluster, and waits for a leader.
    pub(crate) async fn started(mut self) -> Self {
        self.start_all();
        // The entry that raises the level must not race with the test.
        wait_for("the new cluster has its feature level", async || {
            let details = self.details(self.leader().await).await?;
            (details.level == details.supported_level).then_some(())
        })
        .await;
        // A majority is enough for a leader. A founder that is late rejects requests.
        for index in self.running() {
            wait_for("every member knows the leader", async || {
                self.status(index).await?.leader
            })
            .await;
        }
        self
    }

    /// Starts every member that is not running.
    pub(crate) fn start_all(&mut self) {
        for member in &mut self.members {
            if !member.is_running() {
                member.start();
            }
        }
    }

    /// Sends SIGKILL to all members before waiting for any of them.
    pub(crate) fn kill_all(&mut self) {
        for member in &self.members {
            member.send_kill();
        }
        for member in &mut self.members {
            member.kill();
        }
    }

    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    pub(crate) fn members(&self) -> &[Member] {
        &self.members
    }

    pub(crate) fn members_mut(&mut self) -> &mut [Member] {
        &mut self.members
    }

    pub(crate) fn member(&mut self, index: usize) -> &mut Member {
        &mut self.members[index]
    }

    /// Returns the indexes of the running members.
    pub(crate) fn running(&self) -> Vec<usize> {
        (0..self.members.len())
            .filter(|index| self.members[*index].is_running())
            .collect()
    }

    /// The client address of a member.
    pub(crate) fn address(&self, index: usize) -> &str {
        self.members[index].client()
    }

    /// Returns the status of a member, if it responds.
    pub(crate) async fn status(&self, index: usize) -> Option<MemberStatus> {
        let address = self.address(index);
        client_of(address)
            .status_of(address, Duration::from_secs(2))
            .await
            .ok()
    }

    /// Returns the feature levels of a member, if it responds.
    pub(crate) async fn details(&self, index: usize) -> Option<MemberDetails> {
        let address = self.address(index);
        let report = client_of(address)
            .report_of(address, Duration::from_secs(2))
            .await;
        Some(report.ok()?.details)
    }

    /// Waits until a member reports a problem, or until it no longer does.
    pub(crate) async fn await_problem(&self, index: usize, code: ProblemCode, is_reported: bool) {
        wait_for(
            &format!("{code:?} is reported: {is_reported}"),
            async || {
                let problems = self.details(index).await?.problems;
                (problems.iter().any(|it| it.code == code) == is_reported).then_some(())
            },
        )
        .await;
    }

    /// Waits until the running members are the only ones, and all of them vote.
    pub(crate) async fn await_voters(&self) {
        wait_for("all running members vote", async || {
            let members = self.status(self.leader_now().await?).await?.members;
            for index in self.running() {
                let id = self.status(index).await?.id;
                members.iter().find(|it| it.id == id && it.voter)?;
            }
            (members.len() == self.running().len()).then_some(())
        })
        .await;
    }

    /// Returns the leader if a majority follows it at the moment.
    pub(crate) async fn leader_now(&self) -> Option<usize> {
        let mut responses = Vec::new();
        for index in self.running() {
            if !self.members[index].is_paused()
                && let Some(status) = self.status(index).await
            {
                responses.push((index, status));
            }
        }
        let (index, leader) = responses
            .iter()
            .filter(|(_, status)| status.role == Role::Leader)
            .max_by_key(|(_, status)| status.term)?;
        let votes = |id: u64| {
            let mut members = leader.members.iter();
            members.any(|member| member.id == id && member.voter)
        };
        let voters = leader.members.iter().filter(|member| member.voter).count();
        let followers = responses.iter().filter(|(_, status)| {
            votes(status.id) && (status.term, status.leader) == (leader.term, Some(leader.id))
        });
        (followers.count() > voters / 2).then_some(*index)
    }

    /// Waits for a leader with a majority.
    pub(crate) async fn leader(&self) -> usize {
        let leader = wait_for("a leader with a majority", async || self.leader_now().await).await;
        if let Some(tokens) = &self.tokens {
            tokens.create(self.address(leader)).await;
        }
        leader
    }

    /// Returns a running follower that knows the leader.
    pub(crate) async fn follower(&self) -> usize {
        wait_for("a member that follows the leader", async || {
            let leader = self.leader_now().await?;
            let other = self.running().into_iter().find(|index| *index != leader)?;
            let known = self.status(other).await?.leader;
            (known == Some(self.status(leader).await?.id)).then_some(other)
        })
        .await
    }

    /// Waits until every running follower can detect the exit of the leader's process.
    pub(crate) async fn followers_connected(&self) {
        wait_for("all followers are connected to the leader", async || {
            let leader = self.leader_now().await?;
            let id = self.status(leader).await?.id;
            let is_connected = |index: usize| {
                let events = self.members[index].events("connected to the leader");
                index == leader || events.last().is_some_and(|event| event["leader"] == id)
            };
            self.running().into_iter().all(is_connected).then_some(())
        })
        .await;
    }

    /// Waits until every running member has applied all entries that are committed now.
    pub(crate) async fn settled(&self) {
        self.leader().await;
        let client = self.client().await;
        let goal = wait_for("the leader's commit index", async || {
            let leader = self.leader_now().await?;
            let term = self.status(leader).await?.term;
            // A new leader may not know yet what is committed. A read waits until it does.
            client.revision().await.ok()?;
            // If another leader served the read, this member may be behind.
            let status = self.status(leader).await?;
            (status.role == Role::Leader && status.term == term).then_some(status.commit)
        })
        .await;
        for index in self.running() {
            wait_for("every member applies what is committed", async || {
                (self.status(index).await?.applied >= goal).then_some(())
            })
            .await;
        }
    }

    /// Waits until a member has synced all entries that are committed now. A member may apply entries
    /// before it has synced them.
    pub(crate) async fn synced(&self, index: usize) {
        self.leader().await;
        let mut goal = None;
        wait_for(
            "the member acknowledges all committed entries",
            async || {
                let leader = self.leader_now().await?;
                let status = self.status(leader).await?;
                let goal = *goal.get_or_insert(status.commit);

                // A leader reports only the progress of its followers, so the member must become one.
                if leader == index {
                    let to_another = TransferLeaderRequest { to: None };
                    self.client().await.transfer_leader(to_another).await.ok()?;
                    return None;
                }

                let id = self.status(index).await?.id;
                let lag = status.lags.iter().find(|lag| lag.id == id)?;
                (lag.matched >= Some(goal)).then_some(())
            },
        )
        .await;
    }

    /// Returns a client that knows all members.
    pub(crate) async fn client(&self) -> Client {
        self.connect(self.members.iter().map(Member::client)).await
    }

    /// Returns a client that knows only one member at first.
    pub(crate) async fn client_of(&self, index: usize) -> Client {
        self.connect([self.address(index)]).await
    }

    async fn connect<'a>(&self, endpoints: impl IntoIterator<Item = &'a str>) -> Client {
        let mut config = client_config(endpoints);
        config.timeout = Duration::from_secs(30);
        config.connect_timeout = Duration::from_secs(5);
        wait_for("a client connects", async || {
            Client::connect(config.clone()).await.ok()
        })
        .await
    }

    /// Returns a connection to one member, which forwards requests to the leader.
    pub(crate) async fn direct(&self, index: usize) -> Direct {
        wait_for("a connection to a member", async || {
            Direct::open(self.address(index), false).await.ok()
        })
        .await
    }

    /// Turns the history of a namespace off. Creates the namespace if it does not exist.
    pub(crate) async fn turn_off_history(&self, namespace: &str) {
        let client = self.client().await;
        match client.create_namespace(namespace).await {
            Ok(_) | Err(Error::Rejected(Rejection::NamespaceExists { .. })) => {}
            Err(error) => panic!("cannot create {namespace}: {error}"),
        }
        let space = client.namespace(namespace);
        let history = space.set_history(Change::Clear, Change::Keep).await;
        assert_eq!(history, Ok(None));
    }

    /// Returns the client addresses of all members, as `--endpoints` takes them.
    pub(crate) fn endpoints(&self) -> String {
        let addresses: Vec<&str> = self.members.iter().map(Member::client).collect();
        addresses.join(",")
    }

    /// Returns raftctl with this member as its only endpoint.
    pub(crate) fn raftctl(&self, index: usize) -> Raftctl {
        let address = self.address(index);
        let credentials = credentials(address);
        Raftctl::new(address).with_token(credentials.as_ref().and_then(Credentials::token))
    }

    /// Returns all entries that one member has applied in a namespace. It waits for a member that restarts to repair
    /// itself.
    pub(crate) async fn replica(&self, index: usize, namespace: &str) -> BTreeMap<Bytes, Bytes> {
        wait_for("a member lists its keys", async || {
            let direct = self.direct(index).await;
            try_contents(&direct, namespace, Consistency::STALE)
                .await
                .ok()
        })
        .await
    }

    /// Waits until all entries are applied, and asserts that all running members have the same data.
    pub(crate) async fn assert_replicas_equal(&self, namespace: &str) {
        self.settled().await;
        let running = self.running();
        let first = self.replica(running[0], namespace).await;
        for index in &running[1..] {
            let other = self.replica(*index, namespace).await;
            assert!(
                first == other,
                "n{} and n{} differ in {namespace}: {} and {} keys",
                running[0] + 1,
                index + 1,
                first.len(),
                other.len()
            );
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let exits = Vec::from_iter(self.members.iter_mut().map(Member::kill));
        if std::thread::panicking() {
            for member in &self.members {
                member.print_output();
            }
            for (member, exit) in self.members.iter().zip(exits) {
                member.print_end(exit);
            }
            panics::repeat();
            return;
        }
        for member in &self.members {
            let panicked = member.stderr().contains("panicked at");
            if panicked {
                member.print_output();
            }
            assert!(!panicked, "{} panicked", member.name());
        }
    }
}

/// Returns all entries of a namespace. Empty if the namespace does not exist.
pub(crate) async fn contents(
    direct: &Direct,
    namespace: &str,
    consistency: Consistency,
) -> BTreeMap<Bytes, Bytes> {
    let found = try_contents(direct, namespace, consistency).await;
    found.expect("listing")
}

/// The same for a member that may fail to respond.
pub(crate) async fn try_contents(
    direct: &Direct,
    namespace: &str,
    consistency: Consistency,
) -> Result<BTreeMap<Bytes, Bytes>, Error> {
    let mut found = BTreeMap::new();
    let mut request = List {
        namespace: namespace.to_owned(),
        ..List::default()
    };
    loop {
        let page = match direct.read(request.clone(), consistency).await {
            Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => return Ok(found),
            page => page?,
        };
        found.extend(
            page.entries
                .into_iter()
                .map(|entry| (entry.key, entry.value)),
        );
        match page.next {
            Some(next) => request.page = Some(next),
            None => return Ok(found),
        }
    }
}
