//! Lua scripts. They run on the leader, in a [`Rehearsal`](raftnoded_state::state_machine::Rehearsal) of its next batch.
//!
//! | file | job |
//! | --- | --- |
//! | [`sandbox`], `prelude.lua` | The interpreter of one user, without access to the machine. |
//! | [`limits`] | Stops a script that takes too much time or memory. |
//! | [`calls`] | Runs `redis.call` with the planners of the ordinary commands. |
//! | [`procedures`] | The commands that run like scripts, but need no Lua. |
//! | [`values`] | Converts between replies and Lua values. |
//! | [`library`] | `cjson`, `cmsgpack`, `struct`, `bit`, and patterns that can be stopped. |
//!
//! A script that fails keeps its earlier writes, as in Redis. One that meets a limit of ours, or lacks a right, has no
//! effect.

#[cfg(test)]
mod advisories;
mod calls;
mod library;
mod limits;
pub(super) mod procedures;
mod sandbox;
#[cfg(test)]
mod tests;
mod values;

use std::{collections::BTreeSet, num::NonZeroUsize, ops::RangeInclusive, sync::Arc};

use bytes::Bytes;
use common::{
    Error,
    protocol::{Script, Step, TextChange},
};
use lru::LruCache;
use parking_lot::Mutex;
use raftnoded_base::limits::Scale;
use raftnoded_state::{
    hub::Hub,
    state_machine::{Interpreter, NetEffect, Scope, ScriptId, Stage, script_id},
};

use super::{
    commands::{Limits, integer, option, syntax_error, unsupported, wrong_number},
    databases::Databases,
    expiry::Calendar,
    reply::{Reply, Version},
};
use calls::Host;
use sandbox::{Failure, Invocation, Sandbox};

/// The number of users whose interpreter is kept.
const SANDBOXES: NonZeroUsize = NonZeroUsize::new(8).unwrap();

/// The rules for the calls of the scripts in one request. The leader learns the calls only while a script runs.
pub(crate) trait Supervisor: Send {
    /// Returns the id of the user. Users share no interpreter.
    fn user(&self) -> u64;

    /// Returns the databases of the user.
    fn databases(&self) -> Databases;

    /// Returns the memory that the process has left.
    fn free_memory(&self) -> u64;

    fn limits(&self) -> &dyn Limits;

    /// Returns the subscriptions on this member.
    fn hub(&self) -> Option<&Hub>;

    /// Returns the date of the cluster.
    fn calendar(&self) -> Calendar;

    /// Checks the rights for a step, and that the cluster has its feature.
    fn check(&mut self, step: &Step) -> Result<(), Error>;

    /// See [`Interpreter::admit`].
    fn admit(&mut self, effect: NetEffect) -> Result<(), Error>;

    /// Forgets the steps that were not admitted.
    fn forget(&mut self);

    /// Checks the right to list the keys with a prefix.
    fn check_listing(&self, namespace: &str, prefix: &[u8]) -> Result<(), Error>;

    /// Checks the name of a namespace.
    fn check_name(&self, namespace: &str) -> Result<(), Error>;
}

/// The state that all scripts on a member share.
pub(crate) struct Scripts {
    /// The idle interpreters, by user. Whatever a script manages to leave in one reaches no other user.
    sandboxes: Mutex<LruCache<u64, Sandbox>>,
}

impl Scripts {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            sandboxes: Mutex::new(LruCache::new(SANDBOXES)),
        })
    }

    /// Returns the interpreter for one request.
    pub(crate) fn interpreter(
        self: &Arc<Self>,
        supervisor: Box<dyn Supervisor>,
    ) -> Box<dyn Interpreter> {
        Box::new(Request {
            scripts: Arc::clone(self),
            supervisor,
        })
    }
}

/// Runs the scripts of one request.
struct Request {
    scripts: Arc<Scripts>,
    supervisor: Box<dyn Supervisor>,
}

impl Interpreter for Request {
    fn run(&mut self, script: &Script, stage: &mut Stage<'_, '_>) -> Result<Bytes, Error> {
        let version = if script.version == 3 {
            Version::Three
        } else {
            Version::Two
        };
        if let Some(name) = script.procedure() {
            return self.run_procedure(name, script, stage, version);
        }
        let user = self.supervisor.user();
        let kept = self.scripts.sandboxes.lock().pop(&user);
        let result = kept.map_or_else(Sandbox::new, Ok).and_then(|mut sandbox| {
            sandbox.set_limits(stage.limits(), self.supervisor.free_memory())?;
            let result = self.dispatch(&mut sandbox, script, stage, version);
            if sandbox.is_reusable() {
                self.scripts.sandboxes.lock().put(user, sandbox);
            }
            result
        });
        match result {
            Ok(reply) | Err(Failure::Error(reply)) => Ok(reply.encode(version)),
            Err(Failure::Exceeded(limit)) => Err(Error::over_limit(limit.to_string())),
        }
    }

    fn admit(&mut self, effect: NetEffect) -> Result<(), Error> {
        self.supervisor.admit(effect)
    }

    fn has_changes(&self, revisions: RangeInclusive<u64>, scopes: &BTreeSet<Scope>) -> bool {
        let hub = self.supervisor.hub();
        hub.is_none_or(|hub| hub.recent().may_include(revisions, scopes))
    }

    fn scale(&self) -> Scale {
        self.supervisor.limits().scale()
    }

    fn refuse(&mut self, error: &Error) -> Bytes {
        self.supervisor.forget();
        let reply = match error {
            Error::Invalid { message } => Reply::error(message),
            error => Reply::from(error),
        };
        // An error is the same in both versions.
        reply.encode(Version::Two)
    }
}

fn parse_id(text: &[u8]) -> Option<ScriptId> {
    let text = str::from_utf8(text)
        .ok()
        .filter(|it| it.len() == 40 && it.bytes().all(|it| it.is_ascii_hexdigit()))?;
    Some(text.parse::<sha1_smol::Digest>().ok()?.bytes())
}

fn hex(id: ScriptId) -> String {
    data_encoding::HEXLOWER.encode(&id)
}

/// Compiles a script, and stores it unless the cluster has it.
fn load(
    sandbox: &mut Sandbox,
    text: &Bytes,
    stage: &mut Stage<'_, '_>,
) -> Result<ScriptId, Failure> {
    let id = script_id(text);
    sandbox.compile(id, text)?;
    if stage.text(id)?.is_none() {
        stage.change_texts(TextChange::Store(text.clone()));
    }
    Ok(id)
}

/// Runs a subcommand of SCRIPT.
fn manage(
    sandbox: &mut Sandbox,
    subcommand: &str,
    arguments: &[Bytes],
    stage: &mut Stage<'_, '_>,
) -> Result<Reply, Failure> {
    Ok(match (subcommand, arguments) {
        ("load", [text]) => Reply::text(hex(load(sandbox, text, stage)?)),
        ("exists", ids @ [_, ..]) => {
            let mut found = Vec::new();
            for id in ids {
                let text = parse_id(id).map(|id| stage.text(id)).transpose()?;
                found.push(Reply::Integer(text.flatten().is_some().into()));
            }
            Reply::Array(found)
        }
        ("flush", [mode]) if !matches!(&*option(mode), "sync" | "async") => syntax_error(),
        ("flush", [] | [_]) => {
            stage.change_texts(TextChange::Clear);
            Reply::OK
        }
        // Each script has ended before the next command runs.
        ("kill", []) => Reply::Error("NOTBUSY No scripts in execution right now.".to_owned()),
        (other, _) => unsupported("SCRIPT", other),
    })
}

impl Request {
    fn host<'a, 'b, 'c>(
        &'a mut self,
        script: &Script,
        stage: &'a mut Stage<'b, 'c>,
        only_reads: bool,
    ) -> Host<'a, 'b, 'c> {
        Host {
            stage,
            supervisor: &mut *self.supervisor,
            namespace: script.namespace.clone(),
            only_reads,
        }
    }

    fn run_procedure(
        &mut self,
        name: &str,
        script: &Script,
        stage: &mut Stage<'_, '_>,
        version: Version,
    ) -> Result<Bytes, Error> {
        let limit = stage.limits().reply;
        let reply = self
            .host(script, stage, false)
            .call(script.request.clone())
            .ok();
        // The first check keeps a reply that shares its values from being copied.
        let encoded = reply
            .filter(|it| it.size() < 8 * limit)
            .map(|it| it.encode(version));
        encoded.filter(|it| it.len() <= limit).ok_or_else(|| {
            let name = name.to_uppercase();
            Error::over_limit(format!(
                "{name} needs too much data or time, and changed nothing; use smaller keys, or fewer"
            ))
        })
    }

    /// Runs SCRIPT, or a form of EVAL or EVALSHA.
    fn dispatch(
        &mut self,
        sandbox: &mut Sandbox,
        script: &Script,
        stage: &mut Stage<'_, '_>,
        version: Version,
    ) -> Result<Reply, Failure> {
        let [command, first, rest @ ..] = &script.request[..] else {
            return Err(wrong_number("eval").into());
        };
        let command = option(command);
        if command == "script" {
            return manage(sandbox, &option(first), rest, stage);
        }

        // The other commands have the arguments `script numkeys key... argument...`.
        let (count, rest) = rest.split_first().ok_or_else(|| wrong_number(&command))?;
        let count = usize::try_from(integer(count)?)
            .map_err(|_| Reply::error("Number of keys can't be negative"))?;
        let (keys, arguments) = rest
            .split_at_checked(count)
            .ok_or_else(|| Reply::error("Number of keys can't be greater than number of args"))?;

        // Compile the script. For EVALSHA, `first` is the id of a stored script. For EVAL, it is the text, which is
        // also stored.
        let id = if command.starts_with("evalsha") {
            let missing =
                || Reply::Error("NOSCRIPT No matching script. Please use EVAL.".to_owned());
            let id = parse_id(first).ok_or_else(missing)?;
            sandbox.compile(id, &stage.text(id)?.ok_or_else(missing)?)?;
            id
        } else {
            load(sandbox, first, stage)?
        };

        // Run the script. It is read-only if the command ends in `_RO`, or if the script declares that.
        let mut host = self.host(
            script,
            stage,
            command.ends_with("_ro") || sandbox.only_reads(id),
        );
        let invocation = Invocation {
            id,
            keys,
            arguments,
            version,
        };
        sandbox
            .run(&invocation, &mut |request| host.call(request))
            .map(Reply::Encoded)
    }
}
