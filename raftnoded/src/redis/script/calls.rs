//! The commands that a script sends. They have the same planners, limits and rights as those of a client.

use bytes::Bytes;
use common::{
    protocol::{Step, TypedPage},
    types::List,
};
use raftnoded_state::state_machine::Stage;

use super::{Supervisor, limits::Exceeded, sandbox::Failure};
use crate::redis::{
    commands::{
        self, Draft, Pattern, Results, Scan, Scripted, Steps, option, type_of, wrong_number,
    },
    reply::Reply,
    request::Request,
};

/// The maximum size of the keys that KEYS scans in a script. The scan blocks all other writes.
const MAX_LISTED_BYTES: usize = 16 << 20;

/// The size that a shorter key counts.
const KEY_BYTES: usize = 64;

/// The connection of a script.
pub(super) struct Host<'a, 'b, 'c> {
    pub stage: &'a mut Stage<'b, 'c>,
    pub supervisor: &'a mut dyn Supervisor,
    /// The selected database.
    pub namespace: String,
    pub only_reads: bool,
}

impl Host<'_, '_, '_> {
    pub(super) fn call(&mut self, request: Request) -> Result<Reply, Exceeded> {
        let (hub, calendar) = (self.supervisor.hub(), || self.supervisor.calendar());
        let result = match commands::plan_scripted(hub, calendar, &self.namespace, request) {
            Ok(Scripted::Steps(draft)) => self.run(draft),
            Ok(Scripted::Other(request)) => self.run_other(request),
            Err(error) => Err(error.into()),
        };
        match result {
            Ok(reply) | Err(Failure::Error(reply)) if reply.is_limit() => Err(Exceeded::Command),
            Ok(reply) | Err(Failure::Error(reply)) => Ok(reply),
            Err(Failure::Exceeded(limit)) => Err(limit),
        }
    }

    fn run(&mut self, draft: Draft) -> Result<Reply, Failure> {
        let mut steps = Steps::default();
        let call = draft.add_to(&mut steps, &self.namespace, self.supervisor.limits());
        self.stage.require(steps.check())?;
        Ok(call?.answer(&mut self.take_measured(steps)?))
    }

    /// Takes steps that no command has planned.
    pub(super) fn take(
        &mut self,
        given: impl IntoIterator<Item = Step>,
    ) -> Result<Results, Failure> {
        let mut steps = Steps::default();
        let added = steps.add(&self.namespace, self.supervisor.limits(), |steps| {
            steps.extend(given);
            Ok(())
        });
        self.stage.require(steps.check())?;
        added?;
        self.take_measured(steps)
    }

    fn take_measured(&mut self, steps: Steps) -> Result<Results, Failure> {
        let steps = steps.into_vec();
        for step in &steps {
            if self.only_reads && !step.only_reads() {
                return Err(
                    Reply::error("Write commands are not allowed from read-only scripts.").into(),
                );
            }
            self.stage.require(self.supervisor.check(step))?;
        }
        Ok(Results(self.stage.take(&steps)?.into()))
    }

    /// Returns the namespace with a number or a name.
    pub(super) fn database(&self, argument: &[u8]) -> Result<String, Reply> {
        let name = self.supervisor.databases().parse(argument)?;
        let checked = self.supervisor.check_name(&name);
        checked.map(|()| name).map_err(|error| Reply::from(&error))
    }

    /// Returns a page of the selected database, unless that is missing.
    pub(super) fn list(&mut self, list: List) -> Result<Option<TypedPage>, Failure> {
        let list = List {
            namespace: self.namespace.clone(),
            ..list
        };
        let allowed = self.supervisor.check_listing(&list.namespace, &list.prefix);
        self.stage.require(allowed)?;
        Ok(self.stage.list(&list)?)
    }

    /// Runs a command that has no steps.
    fn run_other(&mut self, mut request: Request) -> Result<Reply, Failure> {
        Ok(match (&*option(&request[0]), request.len()) {
            ("ping", 1) => Reply::Text("PONG"),
            ("ping" | "echo", 2) => Reply::maybe(request.pop()),
            ("time", _) => commands::time(&self.supervisor.calendar()),
            ("select", _) => {
                self.namespace = self.database(&request[1])?;
                Reply::OK
            }

            ("keys", _) => Reply::Array(self.all_keys(Pattern::new(request[1].clone()))?),
            ("dbsize", _) => {
                let allowed = self.supervisor.check_listing(&self.namespace, &[]);
                self.stage.require(allowed)?;
                Reply::count(self.stage.count(&self.namespace)? as usize)
            }

            ("scan", _) => {
                let mut scan = Scan::parse(&request)?;

                // Use only a cursor that this member remembers. A search for a forgotten one would block all other
                // writes.
                let page =
                    commands::find_bookmark(self.supervisor.hub(), &self.namespace, scan.cursor)?;

                // If another page follows, remember its position. The step puts that bookmark in the log, so that the
                // other members learn the cursor, too.
                let (mut keys, mut cursor) = (Vec::new(), 0);
                if let Some(next) = self.add_keys(&mut scan, page, &mut keys)?.1 {
                    let bookmark =
                        commands::add_bookmark(self.supervisor.hub(), &self.namespace, next);
                    cursor = bookmark.cursor;
                    self.stage.take(&[Step::Bookmark(bookmark)])?;
                }

                Reply::Array(vec![Reply::text(cursor.to_string()), Reply::Array(keys)])
            }

            // Run MSETNX as EXISTS and then MSET. No other write can come between the calls of a script.
            ("msetnx", count) if count % 2 == 0 => wrong_number("msetnx"),
            ("msetnx", _) => {
                let keys = request[1..].iter().step_by(2).cloned();
                let exists = ["exists".into()].into_iter().chain(keys).collect();
                request[0] = "mset".into();
                match self.call(exists).map_err(Failure::Exceeded)? {
                    Reply::Integer(0) => match self.call(request).map_err(Failure::Exceeded)? {
                        Reply::OK => Reply::Integer(1),
                        error => error,
                    },
                    Reply::Integer(_) => Reply::Integer(0),
                    error => error,
                }
            }

            // Report no replicas, because the writes of the script are not replicated yet.
            ("wait", _) => Reply::Integer(0),

            ("copy", _) => self.copy(&request)?,
            ("randomkey", _) => Reply::maybe(self.random_key()?),
            (name @ ("sort" | "sort_ro"), _) => self.sort(&request, name == "sort")?,
            _ => Reply::error("This Redis command is not allowed from script"),
        })
    }

    fn all_keys(&mut self, pattern: Pattern) -> Result<Vec<Reply>, Failure> {
        let mut scan = Scan {
            cursor: 0,
            pattern,
            count: 0,
            kind: None,
        };
        let (mut keys, mut page, mut visited) = (Vec::new(), None, 0);
        loop {
            let (bytes, next) = self.add_keys(&mut scan, page, &mut keys)?;
            visited += bytes;
            if visited > MAX_LISTED_BYTES {
                return Err(Failure::Exceeded(Exceeded::Keys));
            }
            page = next;
            if page.is_none() {
                return Ok(keys);
            }
        }
    }

    /// Adds the keys of a page that match. Returns the size of the page, and the position of the next one.
    fn add_keys(
        &mut self,
        scan: &mut Scan,
        page: Option<Bytes>,
        keys: &mut Vec<Reply>,
    ) -> Result<(usize, Option<Bytes>), Failure> {
        let list = List {
            prefix: scan.pattern.prefix(),
            limit: scan.count,
            keys_only: scan.kind.is_none(),
            page,
            ..List::default()
        };
        let Some(typed) = self.list(list)? else {
            return Ok((0, None));
        };
        let mut bytes = 0;
        for (entry, value_type) in typed.entries() {
            bytes += entry.key.len().max(KEY_BYTES);
            if scan.pattern.matches(&entry.key)?
                && scan
                    .kind
                    .as_ref()
                    .is_none_or(|it| type_of(entry, value_type).eq_ignore_ascii_case(it))
            {
                keys.push(Reply::Bytes(entry.key.clone()));
            }
        }
        Ok((bytes, typed.page.next))
    }
}
