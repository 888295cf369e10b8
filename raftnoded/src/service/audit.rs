//! Audit lines of a closed cluster: changes of access, members, namespaces, backup schedules and the feature
//! level, requests without the rights for them, and logins.
//!
//! The member that runs the request writes them to `--audit-log`, or else to its log, as events with the
//! target `audit`. They never have keys, values or secrets.
//!
//! A file also gets a line before each change. If it cannot be written, the change is rejected.

use std::{
    collections::HashMap,
    fs::OpenOptions,
    io::{self, Write},
    net::IpAddr,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use common::{
    Error, json,
    protocol::Command,
    token::TokenId,
    types::{ChangeAccess, Grant, ScheduleChange},
};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::task::{JoinHandle, spawn_blocking};

use super::{Caller, Identity, Protocol, Service, internal};
use crate::{backup, connections::LogLimit};

/// A client gets one line per interval for its successful logins. Over HTTP, each request is a login.
const LOGIN_INTERVAL: Duration = Duration::from_secs(3600);

/// The maximum number of clients whose last login is remembered.
const MAX_CLIENTS: usize = 100_000;

type Client = (TokenId, Option<IpAddr>, Protocol);

/// The audit lines of a member.
pub(super) struct Audit {
    member: String,
    file: Option<PathBuf>,
    /// Failed logins and requests without rights. A broken client repeats them, so most are only counted.
    logins: Mutex<Repeated>,
    requests: Mutex<Repeated>,
    /// The time of each client's last login line.
    clients: Mutex<HashMap<Client, Instant>>,
}

#[derive(Default)]
struct Repeated {
    limit: LogLimit,
    omitted: u64,
}

impl Repeated {
    /// Counts an event. Returns the number of earlier ones that were not logged, if this one is logged.
    fn count(&mut self) -> Option<u64> {
        if self.limit.is_due() {
            return Some(std::mem::take(&mut self.omitted));
        }
        self.omitted += 1;
        None
    }
}

/// An audit line.
#[derive(Clone, Default, Serialize)]
pub(super) struct Line {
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
        let (user, token, subject) = (&self.user, &self.token, &self.subject);
        let (result, revision, omitted) = (&self.result, self.revision, self.omitted);
        let (from, protocol, action) = (&self.from, self.protocol, self.action);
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

impl Audit {
    pub(super) fn new(member: String, file: Option<PathBuf>) -> Self {
        Self {
            member,
            file,
            logins: Mutex::default(),
            requests: Mutex::default(),
            clients: Mutex::default(),
        }
    }

    pub(super) fn failed_login(&self, caller: Caller, reason: &str) {
        if let Some(omitted) = self.logins.lock().count() {
            self.write(Line {
                omitted: Some(omitted),
                ..Line::login(caller, reason)
            });
        }
    }

    pub(super) fn request(&self, user: &str, token: TokenId, missing: &Grant) {
        if let Some(omitted) = self.requests.lock().count() {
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
    fn write(&self, mut line: Line) -> Option<JoinHandle<io::Result<()>>> {
        let Some(file) = self.file.clone() else {
            line.log();
            return None;
        };
        line.at = json::time::date(backup::now());
        line.member.clone_from(&self.member);
        // The disk may hang.
        Some(spawn_blocking(move || {
            let written = line.append_to(&file);
            if let Err(error) = &written {
                tracing::error!(%error, file = %file.display(), "cannot write to the audit log");
                line.log();
            }
            written
        }))
    }
}

impl Service {
    /// Records a successful login. It links the token in other lines to an address, even if another member
    /// runs the requests.
    pub(super) fn audit_login(&self, caller: Caller, token: TokenId) {
        let client = (
            token,
            caller.address.map(|address| address.ip()),
            caller.protocol,
        );
        let mut clients = self.audit.clients.lock();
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
        self.audit.write(Line {
            user: self
                .account(Identity::Token(token))
                .map(|account| account.name.clone()),
            token: Some(token.to_string()),
            ..Line::login(caller, "ok")
        });
    }

    /// Returns a line for [`Service::audit_result`], if the cluster is closed. Unlike [`Service::audit`], it
    /// works on a full disk.
    pub(super) fn audit_line(
        &self,
        sender: Identity,
        action: &'static str,
        subject: &str,
    ) -> Option<Box<Line>> {
        self.keys()?;
        let account = self.account(sender);
        let account = account.as_ref();
        let user = account.map_or("(operator of a member)", |it| &*it.name);
        Some(Box::new(Line {
            user: Some(user.to_owned()),
            token: account.map(|it| it.token.to_string()),
            action,
            subject: subject.to_owned(),
            result: "started".to_owned(),
            ..Line::default()
        }))
    }

    /// Begins a change that operators make. Returns its line for [`Service::audit_result`], if the cluster
    /// is closed.
    ///
    /// Boxed, because the future of each write has room for it.
    ///
    /// # Errors
    /// [`Error::StorageFailed`] if the file of `--audit-log` cannot be written.
    pub(super) fn audit<'a>(
        &'a self,
        sender: Identity,
        action: &'static str,
        subject: &'a str,
    ) -> BoxFuture<'a, Result<Option<Box<Line>>, Error>> {
        Box::pin(async move {
            let Some(line) = self.audit_line(sender, action, subject) else {
                return Ok(None);
            };
            if let Some(file) = &self.audit.file
                && let Some(writing) = self.audit.write(Line::clone(&line))
            {
                writing
                    .await
                    .map_err(internal)?
                    .map_err(|error| Error::StorageFailed {
                        reason: format!(
                            "{} cannot write to its audit log {}: {error}; nothing was changed. Make room \
                             for the file, or check its permissions",
                            self.node.name,
                            file.display()
                        ),
                    })?;
            }
            Ok(Some(line))
        })
    }

    /// Records the result of a change.
    pub(super) fn audit_result<T>(&self, line: Option<Box<Line>>, result: &Result<T, Error>) {
        if let Some(mut line) = line {
            let code = result.as_ref().err().map(|error| error.code().as_str());
            code.unwrap_or("ok").clone_into(&mut line.result);
            line.revision = self
                .replica
                .get()
                .map(|replica| replica.consensus.applied());
            self.audit.write(*line);
        }
    }
}

/// Returns what a command changes, if it is for operators: the action and its subject.
pub(super) fn change(command: &Command) -> Option<(&'static str, String)> {
    Some(match command {
        Command::CreateNamespace(create) => ("create namespace", create.name.clone()),
        Command::SetNamespace(set) => ("change namespace", set.name.clone()),
        Command::DeleteNamespace(delete) => ("delete namespace", delete.name.clone()),
        Command::ChangeAccess(ChangeAccess::SetGrants(set)) => {
            let grants: Vec<String> = set.grants.iter().map(Grant::to_string).collect();
            ("grant", format!("{}: {}", set.to, grants.join(" ")))
        }
        Command::ChangeAccess(ChangeAccess::Remove(grantee)) => ("remove", grantee.to_string()),
        Command::ChangeAccess(ChangeAccess::CreateToken(create)) => match &create.user {
            Some(user) => ("create token", format!("user {user}")),
            None => ("create token", "a node that joins".to_owned()),
        },
        Command::ChangeAccess(ChangeAccess::RemoveToken(token)) => {
            ("revoke token", token.to_string())
        }
        Command::RaiseLevel(level) => ("finish upgrade", format!("level {level}")),
        Command::ChangeSchedule(change) => {
            let action = match change.change {
                ScheduleChange::Set(_) => "set backup schedule",
                ScheduleChange::Pause => "pause backup schedule",
                ScheduleChange::Resume => "resume backup schedule",
                ScheduleChange::Delete => "delete backup schedule",
                _ => return None,
            };
            (action, change.name.clone())
        }
        _ => return None,
    })
}
