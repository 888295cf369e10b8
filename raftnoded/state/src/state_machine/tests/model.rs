//! A simple and slow model of the store: plain maps without indexes, counts or cursors.

use std::collections::{BTreeMap, BTreeSet};

use common::json::Fields;
use raftnoded_base::engine::Reader;

use super::time::after;
use super::*;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Life {
    Forever,
    Until(u64),
    Lease(u64),
}

#[derive(Debug, Clone, PartialEq)]
struct Item {
    /// Without TTL and lease.
    entry: Entry,
    life: Life,
}

type Items = BTreeMap<Bytes, Item>;

/// A namespace with all stored entries. Some may have expired.
#[derive(Debug, Clone, PartialEq)]
struct Space {
    id: u32,
    created: u64,
    settings: NamespaceSettings,
    items: Items,
}

#[derive(Debug, Clone, Copy, PartialEq)]
struct Lease {
    owner: u64,
    ttl: Duration,
    ends: u64,
}

#[derive(Debug, Clone, PartialEq)]
struct Session {
    owner: u64,
    ttl: Duration,
    used: u64,
    due: u64,
    low: u64,
    replies: BTreeMap<u64, (Command, Reply)>,
}

/// An event, with the name of its namespace.
pub(super) type Told = (String, common::types::Event);

/// What can expire, in the order of removal.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Due {
    Entry(u32, Bytes),
    Lease(u64),
    Session(u64),
    Token(TokenId),
}

#[derive(Debug, Clone)]
pub(super) struct Model {
    pub index: u64,
    date: u64,
    clock: u64,
    create_namespaces: bool,
    next_id: u32,
    spaces: BTreeMap<String, Space>,
    /// The entries of deleted namespaces.
    dropped: BTreeMap<u32, Items>,
    leases: BTreeMap<u64, Lease>,
    sessions: BTreeMap<u64, Session>,
    /// Users and roles, with their ids.
    grantees: BTreeMap<Grantee, (u64, Vec<Grant>)>,
    /// Tokens, with their ends.
    tokens: BTreeMap<TokenId, (CreateToken, Option<u64>)>,
    /// The log index of the last change of the three.
    pub access: u64,
    author: Author,
    /// Single commands by the end of their replies, and by their ids.
    single: BTreeMap<(u64, u128), (Command, Reply)>,
    /// All events.
    pub told: Vec<Told>,
}

impl Model {
    pub(super) fn new() -> Self {
        let mut model = Self {
            index: 0,
            date: 0,
            clock: 0,
            create_namespaces: false,
            next_id: 1,
            spaces: BTreeMap::new(),
            dropped: BTreeMap::new(),
            leases: BTreeMap::new(),
            sessions: BTreeMap::new(),
            grantees: BTreeMap::new(),
            tokens: BTreeMap::new(),
            access: 0,
            author: Author::default(),
            single: BTreeMap::new(),
            told: Vec::new(),
        };
        model.create("default", NamespaceSettings::default());
        model
    }

    pub(super) fn leases(&self) -> Vec<u64> {
        self.leases.keys().copied().collect()
    }

    /// Returns the sessions, each with the lowest number of its window.
    pub(super) fn sessions(&self) -> Vec<(u64, u64)> {
        let sessions = self.sessions.iter();
        sessions.map(|(id, session)| (*id, session.low)).collect()
    }

    pub(super) fn apply(&mut self, request: &Request) -> Reply {
        self.index += 1;
        self.date = request.now;
        self.clock = self.clock.max(request.now);
        self.create_namespaces = request.create_namespaces;
        let command = match &request.work {
            Work::Command(command) => command,
            Work::Upkeep(upkeep) => {
                match upkeep {
                    Upkeep::Reclaim { limit } => self.reclaim(*limit),
                    Upkeep::Expire { limit } => self.expire(*limit),
                    _ => {}
                }
                return Ok(Outcome::Done);
            }
        };
        self.author = request.author;
        if self.author.user != 0 && self.author.access != self.access {
            return Err(Rejection::AccessChanged.into());
        }
        match request.tag {
            None => self.execute(command),
            Some(Tag::Once(id)) => self.once(id, command),
            Some(Tag::Session {
                session,
                seq,
                first_unacked,
            }) => self.in_session(session, seq, first_unacked, command),
        }
    }

    fn once(&mut self, id: u128, command: &Command) -> Reply {
        if let Some((_, (first, reply))) = self.single.iter().find(|((_, one), _)| *one == id) {
            return match first == command {
                true => reply.clone(),
                false => Err(Rejection::TagReused.into()),
            };
        }
        for _ in 0..4 {
            if let Some(first) = self.single.first_entry()
                && first.key().0 <= self.clock
            {
                let _ = first.remove();
            }
        }
        let reply = self.execute(command);
        let place = (after(self.clock, ONCE_RETENTION), id);
        self.single.insert(place, (command.clone(), reply.clone()));
        reply
    }

    fn in_session(&mut self, id: u64, seq: u64, first_unacked: u64, command: &Command) -> Reply {
        let now = self.clock;
        let user = self.author.user;
        let live =
            |session: &&Session| session.owner == user && now < after(session.used, session.ttl);
        let Some(session) = self.sessions.get(&id).filter(live) else {
            return Err(Rejection::SessionExpired { session: id }.into());
        };
        let low = session.low.max(first_unacked);
        if seq < low || seq - low >= SESSION_WINDOW {
            return Err(Rejection::TagOutOfWindow { seq, low }.into());
        }
        if let Some((first, reply)) = session.replies.get(&seq) {
            return match first == command {
                true => reply.clone(),
                false => Err(Rejection::TagReused.into()),
            };
        }
        let reply = self.execute(command);
        let session = self.sessions.get_mut(&id).unwrap();
        (session.used, session.low) = (now, low);
        session.replies.retain(|seq, _| *seq >= low);
        let saved = (command.clone(), reply.clone());
        session.replies.insert(seq, saved);
        reply
    }

    fn execute(&mut self, command: &Command) -> Reply {
        let before = self.clone();
        let reply = self.run(command).map_err(Refusal::from);
        if reply.is_err() {
            *self = before;
        }
        reply
    }

    fn run(&mut self, command: &Command) -> Result<Outcome, Rejection> {
        let revision = self.index;
        let deleted = |deleted| DeleteReply {
            deleted,
            revision,
            previous: Vec::new(),
        };
        Ok(match command {
            Command::Put(put) => Outcome::Put(self.put(put)?),
            Command::Delete(delete) => Outcome::Deleted(self.delete(delete)?),
            Command::DeletePrefix(delete) => Outcome::Deleted(self.delete_prefix(delete)?),
            Command::Touch(touch) => Outcome::Touched(self.touch(touch)?),
            Command::Increment(increment) => Outcome::Incremented(self.increment(increment)?),
            Command::Edit(edit) => Outcome::Edited(self.edit(edit)?),
            Command::Rename(rename) => Outcome::Renamed(self.rename(rename)?),
            Command::Run(run) => {
                let holds = run.compare.iter().all(|comparison| self.holds(comparison));
                let results = holds.then(|| run.steps.iter().map(|step| self.step(step)).collect());
                Outcome::Ran(RunReply { revision, results })
            }
            Command::Txn(txn) => {
                let succeeded = txn.compare.iter().all(|comparison| self.holds(comparison));
                let operations = if succeeded { &txn.then } else { &txn.otherwise };
                let results = operations.iter().map(|operation| self.operate(operation));
                Outcome::Txn(TxnReply {
                    revision,
                    succeeded,
                    results: results.collect::<Result<_, _>>()?,
                })
            }
            Command::CreateNamespace(create) => {
                let namespace = create.name.clone();
                if self.spaces.contains_key(&namespace) {
                    return Err(Rejection::NamespaceExists { namespace });
                }
                self.create(&namespace, create.settings);
                Outcome::Namespace(self.info(&namespace))
            }
            Command::SetNamespace(set) => {
                let settings = &mut self.space(&set.name)?.settings;
                set.max_keys.apply(&mut settings.max_keys);
                set.max_bytes.apply(&mut settings.max_bytes);
                set.max_value_bytes.apply(&mut settings.max_value_bytes);
                set.default_ttl.apply(&mut settings.default_ttl);
                Outcome::Namespace(self.info(&set.name))
            }
            Command::DeleteNamespace(delete) => {
                let namespace = delete.name.clone();
                self.space(&namespace)?;
                let keys = self.shown(&namespace).len() as u64;
                if delete.only_if_empty && keys > 0 {
                    return Err(Rejection::NamespaceNotEmpty { namespace, keys });
                }
                let space = self.spaces.remove(&namespace).unwrap();
                if !space.items.is_empty() {
                    self.dropped.insert(space.id, space.items);
                }
                let kind = EventKind::NamespaceDeleted;
                self.emit(kind, &namespace, &Bytes::new(), None, None);
                Outcome::Deleted(deleted(keys))
            }
            Command::GrantLease(GrantLease { ttl }) => {
                let ends = after(self.clock, *ttl);
                let lease = Lease {
                    owner: self.author.user,
                    ttl: *ttl,
                    ends,
                };
                self.leases.insert(revision, lease);
                Outcome::Lease(self.lease_info(revision))
            }
            Command::KeepAliveLease(KeepAliveLease { id }) => {
                let now = self.clock;
                let lease = self.lease(*id)?;
                lease.ends = after(now, lease.ttl);
                Outcome::Lease(self.lease_info(*id))
            }
            Command::RevokeLease(RevokeLease { id }) => {
                let now = self.clock;
                self.lease(*id)?.ends = now;
                Outcome::Deleted(deleted(self.lease_info(*id).keys))
            }
            Command::OpenSession(OpenSession { ttl }) => {
                let session = Session {
                    owner: self.author.user,
                    ttl: *ttl,
                    used: self.clock,
                    due: after(self.clock, *ttl),
                    low: 1,
                    replies: BTreeMap::new(),
                };
                self.sessions.insert(revision, session);
                Outcome::Session(revision)
            }
            Command::ChangeAccess(change) => {
                self.change_access(change)?;
                self.access = revision;
                Outcome::Access(revision)
            }
            _ => unreachable!("{command:?} has tests of its own"),
        })
    }

    fn change_access(&mut self, change: &ChangeAccess) -> Result<(), Rejection> {
        let missing = |what: String| Err(Rejection::AccessNotFound { what });
        match change {
            ChangeAccess::SetGrants(SetGrants { to, grants, mode }) => {
                let what = to.to_string();
                let found = self.grantees.get(to).cloned();
                match (&found, mode, to) {
                    (Some(_), GrantMode::Create, _) => {
                        return Err(Rejection::AccessExists { what });
                    }
                    (None, GrantMode::Add | GrantMode::Replace, Grantee::User(_)) => {
                        return missing(what);
                    }
                    _ => {}
                }
                let (id, mut all) = found.unwrap_or((self.index, Vec::new()));
                all.retain(|_| *mode == GrantMode::Add);
                for grant in grants {
                    if let Grant::Role(name) = grant {
                        let role = Grantee::Role(name.clone());
                        if !self.grantees.contains_key(&role) {
                            return missing(role.to_string());
                        }
                    }
                    if !all.contains(grant) {
                        all.push(grant.clone());
                    }
                }
                self.grantees.insert(to.clone(), (id, all));
            }
            ChangeAccess::Remove(grantee) => {
                if self.grantees.remove(grantee).is_none() {
                    return missing(grantee.to_string());
                }
                if let Grantee::User(name) = grantee {
                    self.tokens
                        .retain(|_, (token, _)| token.user.as_ref() != Some(name));
                }
            }
            ChangeAccess::CreateToken(create) => {
                let user = create.user.clone().map(Grantee::User);
                if let Some(user) = user.filter(|user| !self.grantees.contains_key(user)) {
                    return missing(user.to_string());
                }
                let ends = create.ttl.map(|ttl| after(self.clock, ttl));
                let id = TokenId::from(&create.hash);
                self.tokens.insert(id, (create.clone(), ends));
            }
            ChangeAccess::RemoveToken(id) => {
                if self.tokens.remove(id).is_none() {
                    return missing(format!("token {id}"));
                }
            }
        }
        Ok(())
    }

    /// Returns what `access_list` should find.
    fn access_list(&self) -> AccessList {
        let grantees = self
            .grantees
            .iter()
            .map(|(grantee, (id, grants))| GranteeInfo {
                grantee: grantee.clone(),
                id: *id,
                grants: grants.clone(),
            });
        let is_live = |ends: &Option<u64>| ends.is_none_or(|ends| self.clock < ends);
        let tokens = self.tokens.iter().filter(|(_, (_, ends))| is_live(ends));
        let tokens = tokens.map(|(id, (token, ends))| TokenInfo {
            id: *id,
            user: token.user.clone(),
            label: token.label.clone(),
            ttl: token.ttl,
            remaining: ends.map(|ends| ms(ends - self.clock)),
        });
        AccessList {
            grantees: grantees.collect(),
            tokens: tokens.collect(),
        }
    }

    /// Returns the grants of a user, with those of its roles.
    fn rights(&self, user: &str) -> Vec<Grant> {
        let (_, grants) = &self.grantees[&Grantee::User(user.to_owned())];
        let expand = |grant: &Grant| match grant {
            Grant::Role(name) => {
                let role = self.grantees.get(&Grantee::Role(name.clone()));
                role.map_or_else(Vec::new, |(_, grants)| grants.clone())
            }
            grant => vec![grant.clone()],
        };
        grants.iter().flat_map(expand).collect()
    }

    fn put(&mut self, put: &Put) -> Result<PutReply, Rejection> {
        let (name, key) = (&put.namespace, &put.key);
        let found = self.find(name, key);
        let previous = found.as_ref().map(|item| self.entry(item));
        let namespace_created = !self.spaces.contains_key(name);
        if namespace_created && self.create_namespaces {
            self.create(name, NamespaceSettings::default());
        }
        self.space(name)?;
        check(put.condition, name, key, found.as_ref())?;
        let life = self.life(name, put.lifetime, found.as_ref().map(|item| item.life))?;
        self.fits(name, key, &put.value)?;
        let before = found.as_ref().map(|item| &item.entry);
        let version = before.map_or(0, |entry| entry.version) + 1;
        let entry = Entry {
            key: key.clone(),
            value: put.value.clone(),
            size: put.value.len() as u64,
            create_revision: before.map_or(self.index, |entry| entry.create_revision),
            revision: self.index,
            version,
            ttl: None,
            lease: None,
            bloom: None,
        };
        let item = Item {
            entry: entry.clone(),
            life,
        };
        let replaced = self.space(name)?.items.insert(key.clone(), item);
        if let (Some(expired), None) = (&replaced, &found) {
            self.emit(EventKind::Expire, name, key, None, Some(&expired.entry));
        }
        self.emit(EventKind::Put, name, key, Some(&entry), before);
        Ok(PutReply {
            revision: self.index,
            version,
            namespace_created,
            previous: previous.filter(|_| put.previous),
        })
    }

    fn touch(&mut self, touch: &Touch) -> Result<TouchReply, Rejection> {
        let (name, key) = (&touch.namespace, &touch.key);
        self.space(name)?;
        let found = self.find(name, key);
        let mut changed = false;
        if let Some(item) = &found {
            let life = self.life(name, touch.lifetime, Some(item.life))?;
            let ends = |life| self.end(life).unwrap_or(u64::MAX);
            let (old, new) = (ends(item.life), ends(life));
            changed = match touch.when {
                TouchWhen::Always => true,
                TouchWhen::Forever => old == u64::MAX,
                TouchWhen::Expires => old != u64::MAX,
                TouchWhen::Later => old < new,
                TouchWhen::Earlier => new < old,
            };
            if changed {
                self.space(name)?.items.get_mut(key).unwrap().life = life;
            }
        }
        Ok(TouchReply {
            revision: self.index,
            found: found.is_some(),
            changed,
        })
    }

    fn edit(&mut self, edit: &Edit) -> Result<EditReply, Rejection> {
        let (namespace, key) = (edit.namespace.clone(), edit.key.clone());
        let old = self.find(&namespace, &key).map(|item| item.entry.value);
        let fields = |namespace, key| match &old {
            None => Ok(BTreeMap::new()),
            Some(value) => match Fields::parse(value) {
                Some(fields) => Ok(fields.0),
                None => Err(Rejection::NoFields { namespace, key }),
            },
        };
        let bytes = old.as_deref().unwrap_or_default();
        let (mut new, mut result) = (bytes.to_vec(), 0);
        let mut is_written = true;
        match &edit.change {
            ValueChange::Append(more) => new.extend_from_slice(more),
            ValueChange::Overwrite { offset, bytes } => {
                is_written = !bytes.is_empty();
                let size = offset.saturating_add(bytes.len() as u64);
                let limit = MAX_VALUE_BYTES;
                if is_written && size > limit && size > new.len() as u64 {
                    return Err(Rejection::ValueTooLarge { size, limit });
                }
                if is_written {
                    let (start, end) = (*offset as usize, size as usize);
                    new.resize(new.len().max(end), 0);
                    new[start..end].copy_from_slice(bytes);
                }
            }
            ValueChange::SetFields {
                fields: set,
                only_new,
            } => {
                let mut map = fields(namespace, key)?;
                for (name, value) in set {
                    let is_new = !map.contains_key(&name[..]);
                    result += i64::from(is_new);
                    if is_new || !only_new {
                        map.insert(name.to_vec(), value.to_vec());
                    }
                }
                is_written = result > 0 || !only_new;
                new = Fields(map).to_json();
            }
            ValueChange::RemoveFields(names) => {
                let mut map = fields(namespace, key)?;
                for name in names {
                    result += i64::from(map.remove(&name[..]).is_some());
                }
                is_written = result > 0;
                if is_written && map.is_empty() {
                    self.delete(&Delete::new(&edit.namespace, vec![edit.key.clone()]))?;
                    is_written = false;
                }
                new = Fields(map).to_json();
            }
            ValueChange::IncrementField { field, by } => {
                let mut map = fields(namespace.clone(), key.clone())?;
                let text = map.get(&field[..]).map_or("0".into(), |value| {
                    String::from_utf8_lossy(value).into_owned()
                });
                let current: Result<i64, _> = text.parse();
                let current = current.map_err(|_| Rejection::NotAnInteger { namespace, key })?;
                let by = *by;
                let sum = current.checked_add(by);
                result = sum.ok_or(Rejection::IntegerOverflow { current, by })?;
                map.insert(field.to_vec(), result.to_string().into_bytes());
                new = Fields(map).to_json();
            }
            ValueChange::Merge(other) => {
                let others = vec![(&edit.key, other.clone())];
                return self.merge(edit, others);
            }
            ValueChange::MergeKeys(keys) => {
                let found = keys.iter().map(|key| (key, self.find(&namespace, key)));
                let found = found.filter_map(|(key, item)| Some((key, item?.entry.value)));
                return self.merge(edit, found.collect());
            }
        }
        if let ValueChange::Append(_) | ValueChange::Overwrite { .. } = edit.change {
            result = new.len() as i64;
        }
        let (size, limit) = (new.len() as u64, MAX_VALUE_BYTES);
        if is_written {
            if size > limit && size > bytes.len() as u64 {
                return Err(Rejection::ValueTooLarge { size, limit });
            }
            self.put(&Put {
                lifetime: Lifetime::Keep,
                ..Put::new(&edit.namespace, edit.key.clone(), new)
            })?;
        }
        Ok(EditReply {
            revision: self.index,
            result,
        })
    }

    fn merge(&mut self, edit: &Edit, others: Vec<(&Bytes, Bytes)>) -> Result<EditReply, Rejection> {
        let parse = |key: &Bytes, value: &Bytes| {
            HyperLogLog::parse(value).ok_or(Rejection::NotAHyperLogLog {
                namespace: edit.namespace.clone(),
                key: key.clone(),
            })
        };
        let old = self
            .find(&edit.namespace, &edit.key)
            .map(|item| item.entry.value);
        let mut all = HyperLogLog::new();
        if let Some(old) = &old {
            all = parse(&edit.key, old)?;
        }
        let mut is_written = old.is_none();
        for (key, value) in others {
            is_written |= all.merge(&parse(key, &value)?);
        }
        let (new, limit) = (all.to_bytes(), MAX_VALUE_BYTES);
        let size = new.len() as u64;
        if is_written {
            if size > limit && size > old.map_or(0, |old| old.len() as u64) {
                return Err(Rejection::ValueTooLarge { size, limit });
            }
            self.put(&Put {
                lifetime: Lifetime::Keep,
                ..Put::new(&edit.namespace, edit.key.clone(), new)
            })?;
            // The event has no values.
            let (_, event) = self.told.last_mut().unwrap();
            event.kind = EventKind::Change;
            (event.value, event.previous) = (Bytes::new(), None);
        }
        Ok(EditReply {
            revision: self.index,
            result: is_written.into(),
        })
    }

    fn rename(&mut self, rename: &Rename) -> Result<RenameReply, Rejection> {
        let (name, from, to) = (&rename.namespace, &rename.from, &rename.to);
        self.space(name)?;
        let (source, target) = (self.find(name, from), self.find(name, to));
        let found = source.is_some();
        if let Some(source) = source {
            check(rename.condition, name, to, target.as_ref())?;
            if from != to {
                self.remove(name, from);
                self.put(&Put::new(name, to.clone(), source.entry.value))?;
                self.space(name)?.items.get_mut(to).unwrap().life = source.life;
            }
        }
        Ok(RenameReply {
            revision: self.index,
            found,
        })
    }

    fn step(&mut self, step: &Step) -> StepResult {
        let before = self.clone();
        let result = match step {
            Step::Get(get) => {
                let found = self.find(&get.namespace, &get.key);
                Ok(StepResult::Entry(found.map(|item| self.entry(&item))))
            }
            Step::Put(put) => self.put(put).map(StepResult::Put),
            Step::Delete(delete) => self.delete(delete).map(StepResult::Deleted),
            Step::Touch(touch) => self.touch(touch).map(StepResult::Touched),
            Step::Increment(increment) => self.increment(increment).map(StepResult::Incremented),
            Step::Edit(edit) => self.edit(edit).map(StepResult::Edited),
            Step::Rename(rename) => self.rename(rename).map(StepResult::Renamed),
            _ => unreachable!("Bloom filters, collections and scripts have tests of their own"),
        };
        result.unwrap_or_else(|rejection| {
            *self = before;
            StepResult::Rejected(rejection)
        })
    }

    fn increment(&mut self, increment: &Increment) -> Result<IncrementReply, Rejection> {
        let (namespace, key) = (&increment.namespace, &increment.key);
        let current: i64 = match self.find(namespace, key) {
            None => 0,
            Some(item) => {
                let text = String::from_utf8_lossy(&item.entry.value);
                text.parse().map_err(|_| Rejection::NotAnInteger {
                    namespace: namespace.clone(),
                    key: key.clone(),
                })?
            }
        };
        let by = increment.by;
        let sum = i64::try_from(i128::from(current) + i128::from(by));
        let value = sum.map_err(|_| Rejection::IntegerOverflow { current, by })?;
        let stored = self.put(&Put {
            lifetime: increment.lifetime,
            ..Put::new(namespace, key.clone(), value.to_string())
        })?;
        Ok(IncrementReply {
            revision: stored.revision,
            version: stored.version,
            namespace_created: stored.namespace_created,
            value,
        })
    }

    fn delete(&mut self, delete: &Delete) -> Result<DeleteReply, Rejection> {
        let name = &delete.namespace;
        self.space(name)?;
        let keys: BTreeSet<&Bytes> = delete.keys.iter().collect();
        for key in &keys {
            check(delete.condition, name, key, self.find(name, key).as_ref())?;
        }
        let mut previous = Vec::new();
        for key in keys {
            if let Some(item) = self.find(name, key) {
                previous.push(self.entry(&item));
                self.remove(name, key);
            }
        }
        Ok(DeleteReply {
            deleted: previous.len() as u64,
            revision: self.index,
            previous: if delete.previous {
                previous
            } else {
                Vec::new()
            },
        })
    }

    fn delete_prefix(&mut self, delete: &DeletePrefix) -> Result<DeleteReply, Rejection> {
        let name = &delete.namespace;
        let keys: Vec<_> = self.space(name)?.items.keys().cloned().collect();
        let mut deleted = 0;
        for key in keys.iter().filter(|key| key.starts_with(&delete.prefix)) {
            deleted += u64::from(self.find(name, key).is_some());
            self.remove(name, key);
        }
        Ok(DeleteReply {
            deleted,
            revision: self.index,
            previous: Vec::new(),
        })
    }

    /// Removes a stored entry, which may have expired.
    fn remove(&mut self, namespace: &str, key: &Bytes) {
        let items = &mut self.spaces.get_mut(namespace).unwrap().items;
        let item = items.remove(key).unwrap();
        let kind = match self.is_live(&item) {
            true => EventKind::Delete,
            false => EventKind::Expire,
        };
        self.emit(kind, namespace, key, None, Some(&item.entry));
    }

    fn operate(&mut self, operation: &Operation) -> Result<TxnResult, Rejection> {
        Ok(match operation {
            Operation::Put(put) => TxnResult::Put(self.put(put)?),
            Operation::Get(get) => {
                let found = self.find(&get.namespace, &get.key);
                TxnResult::Get(found.map(|item| self.entry(&item)))
            }
            Operation::Delete(delete) => TxnResult::Deleted(self.delete(delete)?),
            Operation::DeletePrefix(delete) => TxnResult::Deleted(self.delete_prefix(delete)?),
        })
    }

    fn holds(&self, comparison: &Comparison) -> bool {
        let item = self.find(&comparison.namespace, &comparison.key);
        let number = |of: fn(&Entry) -> u64| item.as_ref().map_or(0, |item| of(&item.entry));
        match &comparison.target {
            Target::Exists(wanted) => item.is_some() == *wanted,
            Target::Value(operator, wanted) => match &item {
                None => *operator == Operator::NotEqual,
                Some(item) => compare(*operator, &item.entry.value, wanted),
            },
            Target::Version(operator, wanted) => compare(*operator, &number(|e| e.version), wanted),
            Target::CreateRevision(operator, wanted) => {
                compare(*operator, &number(|e| e.create_revision), wanted)
            }
            Target::Revision(operator, wanted) => {
                compare(*operator, &number(|e| e.revision), wanted)
            }
        }
    }

    fn life(
        &self,
        namespace: &str,
        lifetime: Lifetime,
        before: Option<Life>,
    ) -> Result<Life, Rejection> {
        let until = |ttl| Life::Until(after(self.clock, ttl));
        let ttl = self.spaces[namespace].settings.default_ttl;
        let default = ttl.map_or(Life::Forever, until);
        Ok(match lifetime {
            Lifetime::Default => default,
            Lifetime::Keep => before.unwrap_or(default),
            Lifetime::Forever => Life::Forever,
            Lifetime::Ttl(ttl) => until(ttl),
            Lifetime::Initial(ttl) => before.unwrap_or(until(ttl)),
            Lifetime::Lease(id) => match self.leases.get(&id) {
                Some(lease) if self.clock < lease.ends && is_usable(self.author, lease) => {
                    Life::Lease(id)
                }
                _ => return Err(Rejection::LeaseNotFound { id }),
            },
        })
    }

    /// Checks the quotas for a value.
    fn fits(&self, namespace: &str, key: &Bytes, value: &[u8]) -> Result<(), Rejection> {
        let settings = self.spaces[namespace].settings;
        let mut after: BTreeMap<&Bytes, usize> = (self.shown(namespace).into_iter())
            .map(|(key, item)| (key, key.len() + item.entry.value.len()))
            .collect();
        let length = value.len() as u64;
        let new = key.len() + value.len();
        let old = after.insert(key, new);
        let (keys, bytes) = (after.len() as u64, after.values().sum::<usize>() as u64);
        let larger = new > old.unwrap_or(0);
        for (quota, wanted, limit, counts) in [
            (Quota::Value, length, settings.max_value_bytes, true),
            (Quota::Keys, keys, settings.max_keys, old.is_none()),
            (Quota::Bytes, bytes, settings.max_bytes, larger),
        ] {
            if let Some(limit) = limit
                && counts
                && wanted > limit
            {
                return Err(Rejection::QuotaExceeded {
                    namespace: namespace.to_owned(),
                    quota,
                    wanted,
                    limit,
                });
            }
        }
        Ok(())
    }

    fn create(&mut self, name: &str, settings: NamespaceSettings) {
        let space = Space {
            id: self.next_id,
            created: self.index,
            settings,
            items: Items::new(),
        };
        self.next_id += 1;
        self.spaces.insert(name.to_owned(), space);
    }

    fn space(&mut self, name: &str) -> Result<&mut Space, Rejection> {
        let namespace = name.to_owned();
        let space = self.spaces.get_mut(name);
        space.ok_or(Rejection::NamespaceNotFound { namespace })
    }

    fn lease(&mut self, id: u64) -> Result<&mut Lease, Rejection> {
        let (now, user) = (self.clock, self.author);
        let lease = self.leases.get_mut(&id);
        let live = lease.filter(|lease| now < lease.ends && is_usable(user, lease));
        live.ok_or(Rejection::LeaseNotFound { id })
    }

    fn end(&self, life: Life) -> Option<u64> {
        match life {
            Life::Forever => None,
            Life::Until(end) => Some(end),
            Life::Lease(id) => Some(self.leases[&id].ends),
        }
    }

    fn is_live(&self, item: &Item) -> bool {
        self.end(item.life).is_none_or(|end| self.clock < end)
    }

    /// Returns the live entries of a namespace.
    fn shown(&self, name: &str) -> BTreeMap<&Bytes, &Item> {
        let items = self.spaces.get(name).map(|space| &space.items);
        let items = items.into_iter().flatten();
        items.filter(|(_, item)| self.is_live(item)).collect()
    }

    fn find(&self, namespace: &str, key: &Bytes) -> Option<Item> {
        self.shown(namespace).get(key).copied().cloned()
    }

    pub(super) fn entries(&self, name: &str) -> Option<Vec<Entry>> {
        self.spaces.get(name)?;
        let shown = self.shown(name).into_values();
        Some(shown.map(|item| self.entry(item)).collect())
    }

    fn entry(&self, item: &Item) -> Entry {
        let end = self.end(item.life);
        Entry {
            ttl: end.map(|end| ms(end.saturating_sub(self.clock))),
            lease: match item.life {
                Life::Lease(id) => Some(id),
                _ => None,
            },
            ..item.entry.clone()
        }
    }

    fn emit(
        &mut self,
        kind: EventKind,
        namespace: &str,
        key: &Bytes,
        new: Option<&Entry>,
        old: Option<&Entry>,
    ) {
        let event = common::types::Event {
            kind,
            key: key.clone(),
            size: new.map_or(0, |new| new.size),
            revision: self.index,
            at_ms: self.date,
            value: new.map_or(Bytes::new(), |new| new.value.clone()),
            version: new.map_or(0, |new| new.version),
            create_revision: new.map_or(0, |new| new.create_revision),
            previous: old.map(|old| PreviousValue {
                value: old.value.clone(),
                revision: old.revision,
                version: old.version,
            }),
        };
        self.told.push((namespace.to_owned(), event));
    }

    fn info(&self, name: &str) -> NamespaceInfo {
        let (space, shown) = (&self.spaces[name], self.shown(name));
        let size = |(key, item): (&&Bytes, &&Item)| key.len() as u64 + item.entry.size;
        NamespaceInfo {
            name: name.to_owned(),
            id: space.id,
            create_revision: space.created,
            keys: shown.len() as u64,
            bytes: shown.iter().map(size).sum(),
            settings: space.settings,
        }
    }

    /// Returns all stored entries by namespace and key.
    fn everything(&self) -> BTreeMap<(u32, &Bytes), &Item> {
        let spaces = self.spaces.values().map(|space| (space.id, &space.items));
        let dropped = self.dropped.iter().map(|(id, items)| (*id, items));
        let all = spaces.chain(dropped).flat_map(|(id, items)| {
            let items = items.iter();
            items.map(move |(key, item)| ((id, key), item))
        });
        all.collect()
    }

    fn leased(&self, lease: u64) -> Vec<(u32, Bytes)> {
        let all = self.everything().into_iter();
        let leased = all.filter(|(_, item)| item.life == Life::Lease(lease));
        leased.map(|((id, key), _)| (id, key.clone())).collect()
    }

    fn lease_info(&self, id: u64) -> LeaseInfo {
        let Lease { ttl, ends, .. } = self.leases[&id];
        LeaseInfo {
            id,
            ttl,
            remaining: ms(ends.saturating_sub(self.clock)),
            keys: self.leased(id).len() as u64,
        }
    }

    /// Returns everything with a deadline, earliest first.
    fn due(&self) -> Vec<(u64, Due)> {
        let entries = self.everything().into_iter();
        let entries = entries.filter_map(|((id, key), item)| match item.life {
            Life::Until(end) => Some((end, Due::Entry(id, key.clone()))),
            _ => None,
        });
        let leases = self.leases.iter();
        let leases = leases.map(|(id, lease)| (lease.ends, Due::Lease(*id)));
        let sessions = self.sessions.iter();
        let sessions = sessions.map(|(id, session)| (session.due, Due::Session(*id)));
        let tokens = self.tokens.iter();
        let tokens = tokens.filter_map(|(id, (_, ends))| Some(((*ends)?, Due::Token(*id))));
        let mut all: Vec<_> = entries
            .chain(leases)
            .chain(sessions)
            .chain(tokens)
            .collect();
        all.sort();
        all
    }

    fn expire(&mut self, limit: u32) {
        let mut left = limit as usize;
        let clock = self.clock;
        for (_, due) in self.due().into_iter().filter(|(at, _)| *at <= clock) {
            if left == 0 {
                return;
            }
            match due {
                Due::Entry(id, key) => self.expire_entry(id, &key),
                Due::Lease(lease) => {
                    let mut leased = self.leased(lease);
                    leased.truncate(left);
                    for (id, key) in &leased {
                        self.expire_entry(*id, key);
                    }
                    left -= leased.len();
                    if left == 0 {
                        return;
                    }
                    self.leases.remove(&lease);
                }
                Due::Session(id) => {
                    let session = self.sessions.get_mut(&id).unwrap();
                    session.due = after(session.used, session.ttl);
                    if session.due <= clock {
                        self.sessions.remove(&id);
                    }
                }
                Due::Token(id) => {
                    self.tokens.remove(&id);
                }
            }
            left -= 1;
        }
    }

    fn expire_entry(&mut self, id: u32, key: &Bytes) {
        if let Some(items) = self.dropped.get_mut(&id) {
            items.remove(key).unwrap();
            return;
        }
        let mut spaces = self.spaces.iter();
        let (name, _) = spaces.find(|(_, space)| space.id == id).unwrap();
        let name = name.clone();
        self.remove(&name, key);
    }

    fn reclaim(&mut self, limit: u32) {
        let mut left = limit as usize;
        let ids: Vec<u32> = self.dropped.keys().copied().take(left).collect();
        for id in ids {
            if left == 0 {
                return;
            }
            let items = self.dropped.get_mut(&id).unwrap();
            while left > 0 && items.pop_first().is_some() {
                left -= 1;
            }
            if items.is_empty() {
                self.dropped.remove(&id);
            }
        }
    }

    /// Compares everything that can be read.
    pub(super) fn check(&self, store: &Store, names: &[&str]) {
        let engine = &**store.engine();
        assert_eq!(access_list(engine, self.clock).unwrap(), self.access_list());
        assert_eq!(access_revision(engine).unwrap(), self.access);
        for (id, (token, ends)) in &self.tokens {
            let is_valid = ends.is_none_or(|ends| self.clock < ends);
            for joins in [false, true] {
                let found = has_token(engine, &token.hash, joins, self.clock).unwrap();
                assert_eq!(found, is_valid && token.user.is_none() == joins, "{id}");
            }
            let account = account(engine, *id).unwrap();
            let expected = token.user.as_ref().map(|user| self.rights(user));
            assert_eq!(account.map(|account| account.grants), expected);
        }
        assert_eq!(clock(engine).unwrap(), self.clock);
        let index = applied(engine).unwrap().map_or(0, |at| at.index);
        assert_eq!(index, self.index);
        assert_eq!(has_dropped(engine).unwrap(), !self.dropped.is_empty());
        let due: Vec<u64> = self.due().into_iter().map(|(at, _)| at).collect();
        assert_eq!(next_deadline(engine).unwrap(), due.first().copied());
        let next = due.into_iter().find(|at| *at > self.clock);
        assert_eq!(next_end(engine).unwrap(), next);
        let infos: Vec<_> = self.spaces.keys().map(|name| self.info(name)).collect();
        assert_eq!(namespaces(engine).unwrap(), infos);
        for name in names {
            let read = |key: &Bytes| get(engine, &Get::new(*name, key.clone()), self.clock);
            let Some(entries) = self.entries(name) else {
                let missing = read(&Bytes::new());
                assert!(matches!(missing, Err(StoreError::Refused(_))));
                continue;
            };
            for key in self.spaces[*name].items.keys() {
                let expected = entries.iter().find(|entry| entry.key == key);
                assert_eq!(read(key).unwrap().as_ref(), expected);
                let same = entries.iter().filter(|entry| entry.key.starts_with(key));
                let request = Count {
                    namespace: (*name).to_owned(),
                    prefix: key.clone(),
                };
                assert_eq!(count(engine, &request).unwrap(), same.count() as u64);
            }
            assert_eq!(read(&"never put".into()).unwrap(), None);
        }
        self.check_leases(engine);
    }

    fn check_leases(&self, engine: &dyn Reader) {
        let live = |id: &u64| self.clock < self.leases[id].ends;
        let infos: Vec<_> = (self.leases.keys())
            .filter(|id| live(id))
            .map(|id| self.lease_info(*id))
            .collect();
        let page = leases(engine, Author::default(), None, usize::MAX, self.clock).unwrap();
        assert_eq!(page.leases, infos);
        for id in self.leases.keys() {
            let keys = self.leased(*id).into_iter().filter_map(|(space, key)| {
                let name = self.spaces.iter().find(|(_, one)| one.id == space)?.0;
                Some((name.clone(), key))
            });
            let expected = live(id).then(|| DescribeLeaseReply {
                lease: self.lease_info(*id),
                keys: keys.collect(),
            });
            let described = describe_lease(engine, Author::default(), *id, 1000, self.clock);
            assert_eq!(described.ok(), expected);
        }
    }
}

fn is_usable(user: Author, lease: &Lease) -> bool {
    user.user == 0 || user.is_admin || user.user == lease.owner
}

fn check(
    condition: Option<Condition>,
    namespace: &str,
    key: &Bytes,
    found: Option<&Item>,
) -> Result<(), Rejection> {
    let entry = found.map(|item| &item.entry);
    let holds = match condition {
        None => true,
        Some(Condition::Absent) => entry.is_none(),
        Some(Condition::Present) => entry.is_some(),
        Some(Condition::Version(wanted)) => entry.is_some_and(|entry| entry.version == wanted),
        Some(Condition::Revision(wanted)) => entry.is_some_and(|entry| entry.revision == wanted),
    };
    if holds {
        return Ok(());
    }
    Err(Rejection::ConditionFailed {
        namespace: namespace.to_owned(),
        key: key.clone(),
        current: entry.map(|entry| Current {
            version: entry.version,
            revision: entry.revision,
        }),
    })
}

fn compare<T: PartialOrd>(operator: Operator, found: &T, wanted: &T) -> bool {
    match operator {
        Operator::Equal => found == wanted,
        Operator::NotEqual => found != wanted,
        Operator::Less => found < wanted,
        Operator::LessOrEqual => found <= wanted,
        Operator::Greater => found > wanted,
        Operator::GreaterOrEqual => found >= wanted,
    }
}
