//! Audit lines of a closed cluster: requests of operators, requests without the rights for them, and logins.
//! [`rules`](crate::service::rules) says which requests get a line.
//!
//! The member that runs the request writes them to `--audit-log`, or else to its log, as events with the
//! target `audit`. They never have keys, values or secrets.
//!
//! A file also gets a line before each change. If it cannot be written, the change is rejected.

use std::{
    collections::HashMap,
    fs::OpenOptions,
    io::{self, Write},
    mem::{self, Discriminant},
    net::IpAddr,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use common::{Error, json, protocol::Outcome, token::TokenId, types::Grant};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftnoded_base::process::connections::LogLimit;
use raftnoded_raft::{LateAnswer, ProposeError};
use raftnoded_state::state_machine;
use serde::Serialize;
use tokio::{runtime::Handle, task::JoinError};

use super::accounts::Accounts;
use crate::{
    backup,
    service::{
        context::{
            internal,
            lifecycle::Lifecycle,
            node::LocalNode,
            sender::{Caller, Identity, Protocol},
        },
        rules::Audit,
    },
};

/// A client gets one line per interval for its successful logins. Over HTTP, each request is a login.
const LOGIN_INTERVAL: Duration = Duration::from_secs(3600);

/// The maximum number of clients whose last line is remembered.
const MAX_CLIENTS: usize = 100_000;

type Client = (TokenId, Option<IpAddr>, Protocol);

/// The audit lines of a member.
pub(crate) struct AuditLog {
    lifecycle: Arc<Lifecycle>,
    accounts: Arc<Accounts>,
    /// Whether the cluster is closed. An open one has no users to name.
    is_on: bool,
    member: String,
    file: Option<PathBuf>,
    /// Failed logins and requests without rights. A broken client repeats them, so most are only counted.
    refusals: Mutex<Refusals>,
    /// The time of each client's last login line.
    clients: Mutex<HashMap<Client, Instant>>,
    /// The revision of the last write whose new namespaces got a line.
    last_creation: AtomicU64,
}

/// Refusals that one line may stand for.
#[derive(PartialEq, Eq, Hash)]
enum Refused {
    /// The logins from an address.
    Login(Option<IpAddr>),
    /// The requests of a user that lack one kind of grant, such as `write`.
    Request(String, Discriminant<Grant>),
}

/// When each kind of refusal gets its next line, and how many have had none since the last.
#[derive(Default)]
struct Refusals(HashMap<Refused, (LogLimit, u64)>);

impl Refusals {
    /// Counts a refusal. Returns the number of earlier ones that were not logged, if this one is logged.
    fn count(&mut self, refused: Refused) -> Option<u64> {
        if self.0.len() >= MAX_CLIENTS {
            self.0.clear();
        }

        let (limit, omitted) = self.0.entry(refused).or_default();
        if limit.is_due() {
            return Some(mem::take(omitted));
        }
        *omitted += 1;
        None
    }
}

/// An audit line.
#[derive(Clone, Default, Serialize)]
pub(crate) struct Line {
    at: String,
    member: String,
    user: Option<String>,
    token: Option<String>,
    /// The address and protocol of a login.
    from: Option<String>,
    protocol: Option<&'static str>,
    action: &'static str,
    subject: String,
    result: String,
    /// The revision of the member after a change.
    revision: Option<u64>,
    /// The number of earlier events like this one without a line.
    omitted: Option<u64>,
}

impl Line {
    fn login(caller: Caller, result: &str) -> Self {
        Self {
            from: caller.address.map(|address| address.to_string()),
            protocol: Some(caller.protocol.into()),
            action: "login",
            result: result.to_owned(),
            ..Self::default()
        }
    }

    fn log(&self) {
        let user = &self.user;
        let token = &self.token;
        let subject = &self.subject;
        let result = &self.result;
        let revision = self.revision;
        let omitted = self.omitted;
        let from = &self.from;
        let protocol = self.protocol;
        let action = self.action;
        tracing::info!(target: "audit", user, token, from, protocol, subject, result, revision, omitted, "{action}");
    }

    fn append_to(&self, file: &Path) -> io::Result<()> {
        let line = serde_json::to_string(self)? + "\n";
        open(file)?.write_all(line.as_bytes())
    }
}

/// Opens the file for another line, so that it can be renamed at any time.
pub(crate) fn open(file: &Path) -> io::Result<std::fs::File> {
    let mut options = OpenOptions::new();
    options.append(true).create(true).mode(0o600).open(file)
}

impl AuditLog {
    pub(crate) fn new(
        node: &LocalNode,
        lifecycle: &Arc<Lifecycle>,
        accounts: &Arc<Accounts>,
    ) -> Self {
        Self {
            lifecycle: Arc::clone(lifecycle),
            accounts: Arc::clone(accounts),
            is_on: node.keys.is_some(),
            member: node.name.clone(),
            file: node.config.audit_log.clone(),
            refusals: Mutex::default(),
            clients: Mutex::default(),
            last_creation: AtomicU64::default(),
        }
    }

    pub(crate) fn failed_login(&self, caller: Caller, reason: &str) {
        let refused = Refused::Login(caller.address.map(|address| address.ip()));
        if let Some(omitted) = self.refusals.lock().count(refused) {
            self.write(Line {
                omitted: Some(omitted),
                ..Line::login(caller, reason)
            });
        }
    }

    pub(crate) fn request(&self, user: &str, token: TokenId, missing: &Grant) {
        let refused = Refused::Request(user.to_owned(), mem::discriminant(missing));
        if let Some(omitted) = self.refusals.lock().count(refused) {
            self.write(Line {
                user: Some(user.to_owned()),
                token: Some(token.to_string()),
                action: "request",
                subject: missing.to_string(),
                result: "forbidden".to_owned(),
                omitted: Some(omitted),
                ..Line::default()
            });
        }
    }

    /// Writes a line to the log, or starts to write it to the file. If that fails, it is in the log, too.
    fn write(
        &self,
        mut line: Line,
    ) -> Option<BoxFuture<'static, Result<io::Result<()>, JoinError>>> {
        let Some(file) = self.file.clone() else {
            line.log();
            return None;
        };
        line.at = json::time::date(backup::now());
        line.member.clone_from(&self.member);
        // The disk may hang.
        Some(common::task::blocking(move || {
            let written = line.append_to(&file);
            if let Err(error) = &written {
                tracing::error!(%error, file = %file.display(), "cannot write to the audit log");
                line.log();
            }
            written
        }))
    }

    /// Records a successful login. It links the token in other lines to an address, even if another member
    /// runs the requests.
    pub(crate) fn record_login(&self, caller: Caller, token: TokenId) {
        let client = (
            token,
            caller.address.map(|address| address.ip()),
            caller.protocol,
        );
        let mut clients = self.clients.lock();
        if clients
            .get(&client)
            .is_some_and(|at| at.elapsed() < LOGIN_INTERVAL)
        {
            return;
        }
        if clients.len() >= MAX_CLIENTS {
            clients.clear();
        }
        clients.insert(client, Instant::now());
        drop(clients);
        self.write(Line {
            user: self
                .accounts
                .of(Identity::Token(token))
                .map(|account| account.name.clone()),
            token: Some(token.to_string()),
            ..Line::login(caller, "ok")
        });
    }

    /// Starts to audit a request. Returns its line for [`Self::record_result`], if the cluster is closed.
    ///
    /// Boxed to keep the request's future small.
    ///
    /// # Errors
    /// [`Error::StorageFailed`] if the file of `--audit-log` cannot be written. See [`Audit::before`].
    pub(crate) fn begin(
        &self,
        sender: Identity,
        audit: Audit,
    ) -> BoxFuture<'_, Result<Option<Box<Line>>, Error>> {
        Box::pin(async move {
            if !self.is_on {
                return Ok(None);
            }
            let is_announced = audit.is_announced;
            let line = self.line_of(sender, audit);
            if is_announced
                && let Some(file) = &self.file
                && let Some(writing) = self.write(Line::clone(&line))
            {
                writing
                    .await
                    .map_err(internal)?
                    .map_err(|error| Error::StorageFailed {
                        reason: format!(
                            "{} cannot write to its audit log {}: {error}; so it refuses the request. Make room \
                             for the file, or check its permissions",
                            self.member,
                            file.display()
                        ),
                    })?;
            }
            Ok(Some(line))
        })
    }

    fn line_of(&self, sender: Identity, audit: Audit) -> Box<Line> {
        let account = self.accounts.of(sender);
        let account = account.as_ref();
        let user = account.map_or("(operator of a member)", |account| &*account.name);
        Box::new(Line {
            user: Some(user.to_owned()),
            token: account.map(|account| account.token.to_string()),
            action: audit.action,
            subject: audit.subject,
            result: "started".to_owned(),
            ..Line::default()
        })
    }

    /// Records a change that the cluster has made by itself. Its line has no user.
    pub(crate) fn record_own(&self, action: &'static str, subject: String) {
        let line = Line {
            action,
            subject,
            ..Line::default()
        };
        self.record_result(self.is_on.then(|| Box::new(line)), None);
    }

    /// Records the result of a write.
    pub(crate) fn record_write(
        &self,
        sender: Identity,
        line: Option<Box<Line>>,
        result: &Result<Outcome, Error>,
    ) {
        // After `NotLeader`, the next leader audits it.
        if !matches!(result, Err(Error::NotLeader { .. })) {
            self.record_result(line, result.as_ref().err());
        }
        if self.is_on
            && let Ok(outcome) = result
        {
            self.record_new_namespaces(sender, outcome);
        }
    }

    /// Records a write that may be applied after its client has left, or has timed out.
    pub(crate) fn record_late(
        self: &Arc<Self>,
        sender: Identity,
        line: Option<Box<Line>>,
        answer: LateAnswer,
    ) {
        if !self.is_on {
            return;
        }
        let Ok(runtime) = Handle::try_current() else {
            return;
        };
        let this = Arc::clone(self);
        runtime.spawn(async move {
            let result = match answer.await.unwrap_or(Err(ProposeError::abandoned())) {
                Ok(reply) => reply.map_err(Error::from),
                Err(ProposeError::Unknown { reason }) => Err(Error::OutcomeUnknown { reason }),
                Err(_) => return,
            };
            this.record_write(sender, line, &result);
        });
    }

    /// Records the namespaces that a write has created because they were missing.
    #[expect(clippy::wildcard_enum_match_arm, reason = "few commands store a key")]
    fn record_new_namespaces(&self, sender: Identity, outcome: &Outcome) {
        let revision = match outcome {
            Outcome::Put(reply) if reply.namespace_created => reply.revision,
            Outcome::Incremented(reply) => reply.revision,
            Outcome::Edited(reply) => reply.revision,
            Outcome::ItemsAdded(reply) => reply.revision,
            Outcome::Txn(reply) => reply.revision,
            Outcome::Reported(report) => report.reply.revision,
            Outcome::Ran(reply) => reply.revision,
            _ => return,
        };
        let Ok(replica) = self.lifecycle.replica() else {
            return;
        };
        let names = state_machine::created_by(&*replica.engine, revision).unwrap_or_default();
        // A retry gets the same reply.
        if names.is_empty() || self.last_creation.swap(revision, Relaxed) == revision {
            return;
        }
        for name in names {
            let line = self.line_of(sender, Audit::after("create namespace", name));
            self.record_result(Some(line), None);
        }
    }

    /// Records the result of a request: its error, if it failed.
    pub(crate) fn record_result(&self, line: Option<Box<Line>>, error: Option<&Error>) {
        if let Some(mut line) = line {
            let code = error.map(|error| error.code().as_str());
            code.unwrap_or("ok").clone_into(&mut line.result);
            line.revision = self
                .lifecycle
                .joined()
                .map(|replica| replica.consensus.applied());
            self.write(*line);
        }
    }
}
