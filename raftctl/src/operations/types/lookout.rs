//! Tells the user if a write has changed the type of a value or the shape of settings, or has removed or shortened a TTL.
//!
//! The write stays as it is, and does not wait: the reads run beside it, need no further rights, and fetch no large
//! values. Only a write that may have changed something is followed by further reads. The write is complete by then, so
//! nothing here fails.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use common::{
    Client,
    protocol::{Browse, BrowseItem, TypedPut, Window},
    types::{Consistency, Entry, Get, Lifetime, Put, Revision, ValueType, WhoAmI},
};
use futures::future::join_all;
use tokio::{task::JoinHandle, time::timeout};

use super::{
    kind::{Kind, Type},
    listed,
    shape::{self, Reshaped, Sample, Touched},
};
use crate::{
    formats::shape::is_empty_container,
    output::{
        shell::{option, subcommand, word},
        text::{exact, quote, rounded},
    },
};

/// The number of keys of a write that are checked.
const MAX_KEYS: usize = 32;

/// The notices must not hold back a command for longer.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A longer value is not repeated in a command.
const MAX_SHOWN: usize = 40;

/// Returns the folder above a path. Only there does a document show the path as a list.
fn parent(path: &str) -> &str {
    &path[..path.rfind('/').map_or(0, |slash| slash + 1)]
}

/// What a write has done to a key.
#[derive(Clone, Debug)]
pub(crate) enum Change {
    /// A put, and the version that it has given the key.
    Put(Box<TypedPut>, u64),
    Created(Bytes),
    /// A key that ends with a slash stands for its folder.
    Deleted(Bytes),
    /// The reply does not tell whether the key existed.
    MaybeDeleted(Bytes),
}

impl Change {
    pub(crate) fn put(put: TypedPut, version: u64) -> Self {
        Self::Put(Box::new(put), version)
    }

    /// Returns the change by a write that has kept the type, unless it has only replaced a value.
    pub(crate) fn if_created(key: &Bytes, version: u64) -> Option<Self> {
        (version == 1).then(|| Self::Created(key.clone()))
    }

    /// Returns the changes by a delete that has found this many of its keys.
    pub(crate) fn deletes(keys: &[Bytes], deleted: u64) -> Vec<Self> {
        let change = match deleted {
            0 => return Vec::new(),
            _ if deleted < keys.len() as u64 => Self::MaybeDeleted,
            _ => Self::Deleted,
        };
        keys.iter()
            .take(MAX_KEYS + 1)
            .cloned()
            .map(change)
            .collect()
    }

    /// Returns the key that stands for a deleted prefix. No shape is left after the empty one.
    pub(crate) fn folder(prefix: &Bytes) -> Option<Bytes> {
        let name = prefix.strip_suffix(b"/").unwrap_or(prefix);
        (!prefix.is_empty()).then(|| [name, b"/"].concat().into())
    }

    fn is_structural(&self) -> bool {
        !matches!(self, Self::Put(_, 2..))
    }
}

/// What a command achieves, and the command.
type Remedy = (String, String);

/// A change that the user may not have meant.
pub(crate) struct Notice {
    pub(crate) text: String,
    /// The option that avoids the change on the command line.
    prevention: Option<&'static str>,
    remedy: Option<Remedy>,
}

impl Notice {
    /// Returns the text with its remedy.
    pub(crate) fn in_full(&self) -> String {
        let mut text = self.text.clone();
        if let Some(prevention) = self.prevention {
            text += &format!(" ({prevention})");
        }
        if let Some((purpose, command)) = &self.remedy {
            text += &format!("; to {purpose}: {command}");
        }
        text
    }
}

/// A key before a write.
#[derive(Clone)]
struct Before {
    /// The entry without its value.
    entry: Entry,
    /// The type of the value, if it is known.
    value_type: Option<Type>,
}

/// Each key as the read beside the write found it, if it existed.
type Versions = BTreeMap<Bytes, Option<Before>>;

/// The reads beside a write in one namespace.
pub(crate) struct Lookout {
    versions: JoinHandle<Versions>,
    default_ttl: JoinHandle<Option<Duration>>,
    sample: JoinHandle<Sample>,
    target: WriteTarget,
}

/// Where a write goes.
#[derive(Clone)]
pub(crate) struct WriteTarget {
    pub(crate) client: Client,
    pub(crate) namespace: String,
    /// Whether grants may limit the client.
    pub(crate) has_token: bool,
    /// The start of a command that reaches the same cluster.
    pub(crate) program: String,
}

impl Lookout {
    /// Starts the reads for a write of these keys, which should follow at once.
    pub(crate) async fn start(target: WriteTarget, keys: &[Bytes]) -> Self {
        let keys = keys[..keys.len().min(MAX_KEYS)].to_vec();
        let versions = common::task::spawn(target.clone().read_versions(keys.clone()));
        let default_ttl = common::task::spawn(target.clone().read_default_ttl());
        let own = target.clone();
        let sample = common::task::spawn(async move {
            Sample::read(&own.client, &own.namespace, &keys, own.has_token).await
        });

        // Let the reads go out first, so that they find the state before the write.
        tokio::task::yield_now().await;

        Self {
            versions,
            default_ttl,
            sample,
            target,
        }
    }

    /// Returns the notices for the changes of a revision.
    pub(crate) async fn notices(self, revision: Revision, changes: &[Change]) -> Vec<Notice> {
        let mut notices = Vec::new();
        let target = &self.target;

        let check = async {
            // Compare each put that has replaced a value with that value.
            if changes.iter().any(|change| !change.is_structural()) {
                let versions = self.versions.await.unwrap_or_default();
                let default_ttl = self.default_ttl.await.unwrap_or_default();

                for change in changes {
                    let Change::Put(typed, version @ 2..) = change else {
                        continue;
                    };
                    let put = &typed.put;
                    let Some(old) = target
                        .replaced(&versions, &put.key, *version, revision)
                        .await
                    else {
                        continue;
                    };

                    if let Some(old_type) = old.value_type {
                        notices.extend(target.retyped(old_type, typed, revision).await);
                    }
                    let lost = target.lost_lifetime(&old.entry, put, default_ttl, revision);
                    notices.extend(lost.await);
                }
            }

            // Keys that appear or vanish may change the shape. Judging that takes all changes, so a large write is skipped.
            if changes.len() <= MAX_KEYS && changes.iter().any(Change::is_structural) {
                let sample = self.sample.await.unwrap_or_default();
                notices.extend(target.reshaped(&sample, changes, revision).await);
            }
        };

        // After a timeout, return the notices that were found until then.
        let _ = timeout(TIMEOUT, check).await;
        notices
    }
}

impl WriteTarget {
    async fn read_versions(self, keys: Vec<Bytes>) -> Versions {
        let read = async |key: Bytes| {
            // Only this query has the start of a value without the rest.
            let query = Browse {
                namespace: self.namespace.clone(),
                prefix: key.clone(),
                window: Window::Keys(vec![key.clone()]),
                folds: false,
            };
            let mut page = self.client.read(query, Consistency::STALE).await.ok()?;
            let found = match page.items.pop() {
                Some(BrowseItem::Key {
                    entry,
                    head,
                    value_type,
                }) => {
                    let of_value = Type::of_head(&head, entry.size, value_type);
                    let value_type = Some(Type::of_parts(&entry).unwrap_or(of_value));
                    Some(Before { entry, value_type })
                }
                _ => None,
            };
            Some((key, found))
        };
        let found = join_all(keys.into_iter().map(read)).await;
        found.into_iter().flatten().collect()
    }

    /// Returns the default TTL of the namespace, if it has one and the user may see it.
    async fn read_default_ttl(self) -> Option<Duration> {
        // Check the grants first, because a forbidden request would alarm the readers of the audit log.
        if self.has_token {
            let sender = self.client.read(WhoAmI, Consistency::STALE).await.ok()?;
            if !sender.may_describe(&self.namespace) {
                return None;
            }
        }

        let describe = self.client.describe_namespace(&self.namespace).stale();
        describe.await.ok()?.settings.default_ttl
    }

    /// Returns what a put has replaced. `version` and `revision` are those of the put.
    async fn replaced(
        &self,
        versions: &Versions,
        key: &Bytes,
        version: u64,
        revision: Revision,
    ) -> Option<Before> {
        if let Some(seen) = versions.get(key)?
            && seen.entry.version + 1 == version
        {
            return Some(seen.clone());
        }

        // The read came too early or too late, so ask the history for the state before the put.
        let (before, consistency) = (revision.saturating_sub(1), Consistency::Linearizable);
        let state = (Some(before.into()), consistency);
        let (entry, stored) = listed(&self.client, &self.namespace, key, state).await?;

        // A value without a stored type has none to lose, so only a typed value is read.
        let mut value_type = None;
        if stored.is_some() {
            let get = Get::new(&self.namespace, key.clone());
            let reply = self.client.read_at(get, before, consistency).await.ok()?;
            value_type = Some(Type::of(&reply.entry?.value, stored));
        }
        Some(Before { entry, value_type })
    }

    /// Returns the notice for a put over a value of the type `old`.
    async fn retyped(&self, old: Type, typed: &TypedPut, revision: Revision) -> Option<Notice> {
        let TypedPut { put, value_type } = typed;
        // Whoever names another type knows of the change.
        if value_type.is_some() && *value_type != old.stored {
            return None;
        }
        let change = old.change_to(Type::of(&put.value, *value_type))?;
        let wanted = old.stored.unwrap_or(ValueType::Text);
        let fits = value_type.is_none() && wanted.admits(&put.value);
        let remedy = match fits.then(|| self.store_as(wanted, put, revision)).flatten() {
            None => self.undo(&put.key, revision).await,
            remedy => remedy,
        };
        let text = format!("the type of key {} has changed {change}", quote(&put.key));
        Some(Notice {
            text,
            prevention: None,
            remedy,
        })
    }

    /// Returns the notice for a put that has removed the TTL or the lease of `old`, or makes it expire earlier, without
    /// an option that says so.
    async fn lost_lifetime(
        &self,
        old: &Entry,
        put: &Put,
        default_ttl: Option<Duration>,
        revision: Revision,
    ) -> Option<Notice> {
        if put.lifetime != Lifetime::Default {
            return None;
        }
        let (lost, options) = match (old.lease, old.ttl) {
            (Some(lease), _) => (format!("its lease {lease}"), format!("--lease {lease}")),
            // The default TTL only renews a key that had no more time left.
            (None, Some(ttl)) if default_ttl.is_some_and(|default| ttl <= default) => return None,
            (None, Some(ttl)) => {
                // Round up to whole seconds, so that the key expires no earlier. `touch` also refuses a TTL of zero.
                let restored = exact(Duration::from_secs(ttl.as_secs() + 1));
                let options = format!("--ttl {}", restored.replace(' ', ""));
                (format!("its TTL of {}", rounded(ttl)), options)
            }
            (None, None) if default_ttl.is_some() => {
                ("its unlimited lifetime".to_owned(), "--no-ttl".to_owned())
            }
            (None, None) => return None,
        };

        // Read the key again for its new lifetime. If the key has changed again, the remedy would be outdated.
        let now = (None, Consistency::Linearizable);
        let (new, _) = listed(&self.client, &self.namespace, &put.key, now).await?;
        if new.revision != revision || new.lease.is_some() {
            return None;
        }

        let effect = match (new.ttl, default_ttl) {
            (None, _) if old.lease.is_none() && old.ttl.is_none() => return None,
            (None, _) => ", and no longer expires".to_owned(),
            (Some(_), Some(default)) => {
                format!(", and now has the default TTL of {}", exact(default))
            }
            // The default TTL is unknown, so the put may have only renewed the key.
            (Some(_), None) if old.lease.is_none() => return None,
            (Some(_), None) => String::new(),
        };
        let text = format!("key {} has lost {lost}{effect}", quote(&put.key));
        let touch = self.command("touch", &[&put.key], &options);
        Some(Notice {
            text,
            prevention: Some("a put keeps it with --keep-ttl"),
            remedy: Some(("restore it".to_owned(), touch)),
        })
    }

    /// Returns the remedy that gives the value of a put a type.
    fn store_as(&self, wanted: ValueType, put: &Put, revision: Revision) -> Option<Remedy> {
        let kind = Type::of(&put.value, Some(wanted)).kind;
        let ttl = match put.lifetime {
            Lifetime::Default => "",
            _ => " --keep-ttl",
        };
        let options = format!("--type {} --if-revision {revision}{ttl}", wanted.as_str());
        // Any other value may be a secret.
        let is_shown = matches!(kind, Kind::Number | Kind::Boolean | Kind::Null)
            || is_empty_container(&put.value);
        let command = match is_shown && put.value.len() <= MAX_SHOWN {
            true => self.command("put", &[&put.key, &put.value], &options),
            // If the first command failed, the second would store an empty value.
            false if wanted.admits(b"") => return None,
            false => format!(
                "{} | {}",
                self.command("get", &[&put.key], "-o plain"),
                self.command("put", &[&put.key], &options)
            ),
        };
        Some((format!("store it as {}", kind.name()), command))
    }

    /// Returns the remedy that reverts the change of a key, if the history has it.
    async fn undo(&self, key: &Bytes, revision: Revision) -> Option<Remedy> {
        let history = self
            .client
            .namespace(&self.namespace)
            .key_history(key.clone());
        let change = history
            .revision(revision)
            .limit(1)
            .await
            .ok()?
            .changes
            .pop()?;
        let command = self.command("undo", &[key], &format!("--revision {revision} --yes"));
        (!change.lacks_previous).then(|| ("revert this".to_owned(), command))
    }

    async fn reshaped(
        &self,
        sample: &Sample,
        changes: &[Change],
        revision: Revision,
    ) -> Vec<Notice> {
        let mut touched = Vec::new();
        for change in changes.iter().filter(|it| it.is_structural()) {
            let (key, is_created) = match change {
                Change::Put(typed, _) => (&typed.put.key, true),
                Change::Created(key) => (key, true),
                Change::Deleted(key) | Change::MaybeDeleted(key) => (key, false),
            };
            if let Ok(key) = str::from_utf8(key)
                && (sample.has(key) || !matches!(change, Change::MaybeDeleted(_)))
            {
                let key = key.strip_suffix('/').filter(|_| !is_created).unwrap_or(key);
                touched.push(Touched { key, is_created });
            }
        }
        let mut paths = Vec::from_iter(
            touched
                .iter()
                .filter_map(|it| sample.suspect(*it, &touched)),
        );
        paths.sort_unstable();
        paths.dedup_by(|inner, outer| shape::is_within(inner, outer));
        let mut notices = Vec::new();
        for path in paths {
            let read = shape::read(&self.client, &self.namespace, path, &touched, sample);
            if let Some(reshaped) = read.await {
                let only = changes.first().filter(|_| changes.len() == 1);
                notices.push(self.notice(reshaped, only, revision).await);
            }
        }
        notices
    }

    /// Returns the notice for a change of the shape. `only` is the change, if the write has no others.
    async fn notice(
        &self,
        reshaped: Reshaped,
        only: Option<&Change>,
        revision: Revision,
    ) -> Notice {
        let effect = match &reshaped {
            Reshaped::ListToMap(path) => format!(
                "the list {} is now a map, because its keys no longer count from 0 without a gap \
                 (`{} edit {}{}` adds and removes elements without gaps)",
                quote(path),
                self.program,
                word(&self.namespace),
                option("prefix", parent(path))
            ),
            Reshaped::MapToList(path) => format!("the map {} is now a list", quote(path)),
            Reshaped::Vanished(path, container) => {
                format!(
                    "the {} {} is gone with its last key",
                    container.name(),
                    quote(path)
                )
            }
            Reshaped::Covered(path, container) => format!(
                "the {} {} is now a single value, and its keys stand beside it",
                container.name(),
                quote(path)
            ),
            Reshaped::Beside(path) => format!(
                "{} is a single value, so the new key stands beside it and not inside",
                quote(path)
            ),
        };

        // `delete` reverts the creation of a key, unless the key has changed again.
        let delete = |key: &[u8]| {
            let command = self.command("del", &[key], &format!("--if-revision {revision}"));
            Some(("revert this".to_owned(), command))
        };
        let remedy = match (&reshaped, only) {
            // This is nearly always the repair of a list, so it needs no remedy.
            (Reshaped::MapToList(_), _) => None,
            (Reshaped::Vanished(path, container), _) => {
                let arguments = [path.as_bytes(), container.empty().as_bytes()];
                let command = self.command("put", &arguments, "--type json --if-absent");
                Some((format!("keep an empty {}", container.name()), command))
            }
            (_, Some(Change::Put(typed, _))) => delete(&typed.put.key),
            (_, Some(Change::Created(key))) => delete(key),
            (_, Some(Change::Deleted(key))) => self.undo(key, revision).await,
            (_, Some(Change::MaybeDeleted(_)) | None) => None,
        };

        let text = format!("in `export --nested`, {effect}");
        Notice {
            text,
            prevention: None,
            remedy,
        }
    }

    /// Returns a subcommand for this namespace, to be pasted into a shell.
    fn command(&self, name: &str, arguments: &[&[u8]], options: &str) -> String {
        let arguments = [&[self.namespace.as_bytes()], arguments].concat();
        format!("{} {}", self.program, subcommand(name, &arguments, options))
    }
}
