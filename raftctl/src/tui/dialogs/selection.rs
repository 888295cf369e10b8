//! The keys and folders that a dialog acts on: the marked rows of the browser, or the selected one.
//!
//! A dialog asks the cluster about them, because the browser holds only one page.

use std::{
    cell::{Cell, OnceCell},
    collections::BTreeMap,
    rc::Rc,
};

use bytes::Bytes;
use common::{
    Client, Error,
    client::Namespace,
    types::{Comparison, DeletePreview, Entry, MAX_DELETE_BYTES, Revision, WatchTarget},
};
use futures::{StreamExt, TryStreamExt, stream};

use super::{Preview, Question, Sent, not_newer, open_with};
use crate::{
    tui::{
        Dashboard,
        requests::reason,
        text::{self, counted, escape, grouped, size},
        widgets::dialog::Dialog,
    },
    waiting::patience::while_available,
};

/// The number of reads at a time.
const PARALLEL: usize = 16;

/// The number of rows that a dialog names.
const NAMED: usize = 4;

/// The refusal if a value may no longer match the search.
pub(super) const OUTDATED: &str =
    "a value has changed since the search found it; cancel, and search again";

/// The revision that each key outside folders may have at most. Without an entry, a key may have any.
pub(super) type Guards = BTreeMap<Bytes, Revision>;

pub(super) struct Selection {
    pub(super) client: Client,
    pub(super) namespace: String,
    /// In order. None contains another.
    pub(super) targets: Vec<WatchTarget>,
    /// After a search in values, the revision at which each key matched.
    pub(super) matched: BTreeMap<Bytes, Revision>,
    /// The revision at which the user knew each key when the dialog opened. It lacks the keys of other pages.
    shown: BTreeMap<Bytes, Revision>,
    purpose: Purpose,
    /// Empty until the cluster has replied.
    pub(super) census: OnceCell<Result<Census, Error>>,
    /// The number of keys that the action has handled.
    pub(super) done: Cell<u64>,
}

/// The contents of a selection.
pub(super) struct Census {
    /// The keys outside folders, without values.
    pub(super) entries: Vec<Entry>,
    /// The number of all keys.
    pub(super) keys: u64,
    /// The effect of a delete. `None` for other actions.
    pub(super) loss: Option<DeletePreview>,
}

/// The action of a dialog.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Purpose {
    Read,
    Write,
    Delete,
}

impl Selection {
    /// Returns the selection of the browser, or shows why it cannot be used.
    pub(super) fn of(it: &mut Dashboard, purpose: Purpose) -> Option<Self> {
        let targets = disjoint(it.browser.targets());
        let Some(namespace) = it.browser.namespace.clone().filter(|_| !targets.is_empty()) else {
            it.shared.show_error("no key is selected");
            return None;
        };
        let is_allowed = purpose == Purpose::Read
            || targets
                .iter()
                .all(|target| it.check_write(&namespace, target.prefix()));

        let keys = targets.iter().filter(|target| !is_folder(target));
        let entries = keys.filter_map(|key| it.browser.find(key.prefix()).0);
        let shown = entries
            .map(|entry| {
                let known = it
                    .undoable
                    .known_revision(&namespace, &entry.key, entry.revision);
                (entry.key.clone(), known)
            })
            .collect();

        is_allowed.then(|| Self {
            client: it.shared.requests.client.clone(),
            namespace,
            targets,
            matched: it.browser.matched(),
            shown,
            purpose,
            census: OnceCell::new(),
            done: Cell::new(0),
        })
    }

    /// Opens a dialog, which counts the keys.
    pub(super) fn ask(
        self,
        it: &mut Dashboard,
        dialog: Dialog,
        effect: fn(&Dashboard, &Dialog, &Self) -> Preview,
        send: fn(&mut Dashboard, &mut Question, &Rc<Self>) -> Sent,
    ) {
        let selection = Rc::new(self);
        open_with(it, dialog, selection.clone(), effect, send);
        if let Some(question) = it.question() {
            question.work = Some(Box::pin(async move {
                let count = async |client: Client| {
                    selection
                        .count(&client.namespace(&selection.namespace))
                        .await
                };
                let census = while_available(&selection.client, count).await;
                selection.census.get_or_init(|| census);
                None
            }));
        }
    }

    pub(super) fn keys(&self) -> Vec<Bytes> {
        let keys = self.targets.iter().filter(|it| !is_folder(it));
        keys.map(|it| it.prefix().clone()).collect()
    }

    pub(super) fn folders(&self) -> impl Iterator<Item = &Bytes> {
        let folders = self.targets.iter().filter(|it| is_folder(it));
        folders.map(WatchTarget::prefix)
    }

    /// Returns the narrowest target that has all keys.
    pub(super) fn cover(&self) -> WatchTarget {
        match &self.targets[..] {
            [] => WatchTarget::Prefix(Bytes::new()),
            [only] => only.clone(),
            [first, .., last] => {
                let pairs = first.prefix().iter().zip(last.prefix());
                let shared = pairs.take_while(|(one, other)| one == other).count();
                WatchTarget::Prefix(first.prefix().slice(..shared))
            }
        }
    }

    /// Returns the keys outside folders, in groups that fit one request.
    fn batches(&self) -> Vec<Vec<Bytes>> {
        let keys = self.keys();
        let batches = keys.chunks(per_request(keys.iter()));
        batches.map(<[Bytes]>::to_vec).collect()
    }

    /// Reads the keys outside folders, without their values.
    pub(super) async fn entries(&self) -> Result<Vec<Entry>, Error> {
        let space = &self.client.namespace(&self.namespace);
        let reads = stream::iter(self.keys()).map(|key| async move {
            let mut page = space
                .list(key.clone())
                .keys_only()
                .limit(1)
                .unpinned()
                .await?;
            page.entries.retain(|entry| entry.key == key);
            Ok(page.entries)
        });
        reads.buffered(PARALLEL).try_concat().await
    }

    async fn count(&self, space: &Namespace) -> Result<Census, Error> {
        let entries = self.entries().await?;
        let loss = match self.purpose {
            Purpose::Delete => Some(self.preview_delete(space).await?),
            Purpose::Read | Purpose::Write => None,
        };
        let mut keys = loss.as_ref().map_or(entries.len() as u64, |loss| loss.keys);
        if loss.is_none() {
            for prefix in self.folders() {
                keys += space.count(prefix.clone()).await?;
            }
        }
        Ok(Census {
            entries,
            keys,
            loss,
        })
    }

    async fn preview_delete(&self, space: &Namespace) -> Result<DeletePreview, Error> {
        let mut sum = DeletePreview::default();
        let mut add = |part: DeletePreview| {
            sum.keys += part.keys;
            sum.not_kept += part.not_kept;
            sum.irreversible = part.irreversible.or(sum.irreversible);
        };
        for keys in self.batches() {
            add(space.preview_delete(keys).await?);
        }
        for prefix in self.folders() {
            add(space.preview_delete_prefix(prefix.clone()).await?);
        }
        Ok(sum)
    }

    /// Returns the contents, if they are known.
    pub(super) fn counted(&self) -> Option<&Census> {
        self.census.get()?.as_ref().ok()
    }

    /// Returns the revisions that a change must compare, so that it spares values that the user has not seen.
    pub(super) fn guards(&self, accepts_newer: bool) -> Guards {
        // A newer value may not match a search, so the user cannot accept it.
        let mut seen = self.matched.clone();
        if seen.is_empty() {
            if accepts_newer {
                return Guards::new();
            }

            // The dialog has read the keys that the browser no longer holds.
            let counted = self.counted().map_or(&[][..], |census| &census.entries);
            seen.extend(
                counted
                    .iter()
                    .map(|entry| (entry.key.clone(), entry.revision)),
            );
            seen.extend(self.shown.clone());
        }

        // A key that was not found must still be missing, which is the revision 0.
        let guard = |key: Bytes| {
            let revision = seen.get(&key).copied().unwrap_or(0);
            (key, revision)
        };
        self.keys().into_iter().map(guard).collect()
    }

    /// Returns the comparisons for those of the keys that have a guard.
    pub(super) fn comparisons(&self, keys: &[Bytes], guards: &Guards) -> Vec<Comparison> {
        let compare = |key: &Bytes| Some(not_newer(&self.namespace, key, *guards.get(key)?));
        keys.iter().filter_map(compare).collect()
    }

    /// Refuses a change of folders whose size the user has not seen, of keys whose revision is unknown, and of values
    /// that may no longer match.
    pub(super) fn check_counted(&self) -> Result<(), String> {
        let has_changed = |it: &Entry| {
            self.matched
                .get(&it.key)
                .is_some_and(|at| *at != it.revision)
        };
        // A folder has no entry in `shown`.
        let is_all_shown = self.shown.len() == self.targets.len();

        let refusal = match self.census.get() {
            _ if is_all_shown && self.matched.is_empty() => return Ok(()),
            None => "wait for the number of keys, and confirm again",
            Some(Err(_)) => "the number of keys is unknown; cancel, and try again",
            Some(Ok(census)) if census.entries.iter().any(has_changed) => OUTDATED,
            Some(Ok(_)) => return Ok(()),
        };
        Err(refusal.to_owned())
    }

    /// Returns the name of the only row, or "3 keys and 1 folder".
    pub(super) fn title(&self) -> String {
        let folders = self.folders().count() as u64;
        match (&self.targets[..], self.targets.len() as u64 - folders) {
            ([WatchTarget::Key(key)], _) => text::key(key, 40),
            ([WatchTarget::Prefix(prefix)], _) => format!("folder {}", text::key(prefix, 40)),
            (_, 0) => counted(folders, "folder"),
            (_, keys) if folders == 0 => counted(keys, "key"),
            (_, keys) => format!(
                "{} and {}",
                counted(keys, "key"),
                counted(folders, "folder")
            ),
        }
    }

    /// Returns lines with the namespace, the first names and the number of keys.
    pub(super) fn summary(&self) -> String {
        let mut lines = vec![format!("In namespace {}:", self.namespace)];

        // Name the first rows. Folders come first, because they matter most.
        let mut named: Vec<&WatchTarget> = self.targets.iter().collect();
        named.sort_by_key(|target| !is_folder(target));
        let names: Vec<String> = named
            .iter()
            .take(NAMED)
            .map(|it| escape(it.prefix()))
            .collect();
        let others: Vec<&str> = names.iter().map(String::as_str).collect();
        for (target, name) in named.iter().zip(&names) {
            let all = if is_folder(target) {
                "all keys in "
            } else {
                ""
            };
            lines.push(format!("  {all}{}", text::distinct(name, &others, 58)));
        }
        if named.len() > NAMED {
            lines.push(format!(
                "  and {} more",
                grouped((named.len() - NAMED) as u64)
            ));
        }

        // Describe a single key in detail, and anything else by its number of keys.
        lines.push(match self.census.get() {
            None => "Counting the keys…".to_owned(),
            Some(Err(error)) => format!("The keys could not be counted: {}", reason(error)),
            Some(Ok(census)) => match (&self.targets[..], &census.entries[..]) {
                ([WatchTarget::Key(_)], []) => "The key no longer exists.".to_owned(),
                ([_], [it]) => format!(
                    "{}, version {}, revision {}",
                    size(it.size),
                    it.version,
                    it.revision
                ),
                _ => format!("{} in total.", counted(census.keys, "key")),
            },
        });

        if self.done.get() > 0 {
            lines.push(format!("{} done.", counted(self.done.get(), "key")));
        }

        lines.join("\n")
    }
}

/// Returns how many of these keys fit one request. Half of it is left for other data.
pub(super) fn per_request<'a>(keys: impl Iterator<Item = &'a Bytes>) -> usize {
    let longest = keys.map(Bytes::len).fold(1, usize::max);
    (MAX_DELETE_BYTES / 2 / longest).max(1)
}

fn is_folder(target: &WatchTarget) -> bool {
    matches!(target, WatchTarget::Prefix(_))
}

/// Sorts targets, and removes those inside a folder, so that no key counts twice.
fn disjoint(mut targets: Vec<WatchTarget>) -> Vec<WatchTarget> {
    targets.sort_by_key(|target| (target.prefix().clone(), !is_folder(target)));
    targets.dedup_by(|later, earlier| earlier.includes(later.prefix()));
    targets
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_absorbs_its_rows() {
        let key = |name: &'static str| WatchTarget::Key(name.into());
        let folder = |name: &'static str| WatchTarget::Prefix(name.into());
        let marked = vec![
            key("ab"),
            key("a/"),
            folder("a/b/"),
            key("a/c"),
            folder("a/"),
            key("a"),
        ];
        assert_eq!(disjoint(marked), [key("a"), folder("a/"), key("ab")]);
    }
}
