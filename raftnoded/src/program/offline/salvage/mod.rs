//! Prints what is left of a namespace in a data directory, which may be damaged.
//!
//! A state with gaps would break the invariants of a member. So its keys are only [printed](mod@super::extract), for
//! an import into another cluster.
//!
//! # Invariants
//!
//! - No file of the directory changes. The log is applied in memory.
//! - If anything may be missing or wrong, the command says what, and fails. Its output is still a valid export.

mod snapshot;

use std::{
    cell::RefCell,
    collections::BTreeMap,
    error::Error,
    io::{self, Write},
    ops::Bound::{Excluded, Included},
    path::Path,
};

use tempfile::TempDir;

use super::{extract::print, recovery::copy_all, scratch::remove_on_signal, segment_bytes};
use crate::{
    config::Store,
    data_dir::{
        compat,
        identity::{DataDirectory, Identity},
        open,
    },
    engine::{
        Batch, EngineError, RawKey, Reader, Writes,
        remains::{Loss, Remains},
    },
    process::failure::{DATA, Failure},
    raft::{log::LogStore, salvage::for_each_command},
    state_machine::{
        self, Applier, KeyRange, Position, Proposal, SUPPORTED_LEVEL,
        layout::{
            keys::{self, BULK, Key},
            record::{self, NamespaceRecord},
        },
    },
    wal,
};

/// Writes the readable keys of a namespace. Blocks.
pub(crate) fn salvage(
    data_dir: &Path,
    namespace: &str,
    output: &mut impl Write,
) -> Result<(), Failure> {
    let place = data_dir.display();
    let (identity, _lock) = lock(data_dir)?;
    if identity
        .membership
        .as_ref()
        .is_some_and(|it| it.peers.len() > 1)
    {
        let warning = "this is one member of several, so it may lack the latest writes, or have some that were \
                       never acknowledged";
        let _ = writeln!(io::stderr(), "warning: {warning}");
    }
    let report = Report::default();
    let remains = open_remains(data_dir, identity.store, &report)?;
    let mut state = Batch::new(&remains);
    if let Err(error) = replay(data_dir, &identity, &remains, &mut state, &report) {
        report.add(format!(
            "the latest writes may be missing, because the log cannot be applied: {error}"
        ));
    }
    let namespaces = name_namespaces(&remains, &mut state, &report)?;
    let Some(had) = namespaces.get(namespace) else {
        let names = Vec::from_iter(namespaces.into_keys()).join(", ");
        let message = format!(
            "{place} has no namespace {namespace:?}; it has {names}{}",
            report.lines()
        );
        return Err(Failure::new(DATA, message));
    };
    if state_machine::require_unlocked(&state, namespace, KeyRange::ALL).is_err() {
        report.add("a large delete or undo is only half done".to_owned());
    }
    let note = |key: Option<&[u8]>| {
        let losses = remains.take_losses();
        for loss in &losses {
            report.add(match key {
                Some(key) => format!(
                    "\"{}\" may lack some or all of its elements",
                    key.escape_ascii()
                ),
                None => describe(loss),
            });
        }
        !losses.is_empty()
    };
    let printed = print(&state, &place, namespace, Some(&note), output)?;
    let lines = report.lines();
    if lines.is_empty() {
        return Ok(());
    }
    let had = had.map(|it| format!(" of about {it}")).unwrap_or_default();
    let message = format!(
        "the output may be incomplete or outdated. It has {printed}{had} keys, and `raftctl import` accepts it. Keep \
         {place}, because:{lines}"
    );
    Err(Failure::new(DATA, message))
}

/// The messages about lost data, without duplicates.
#[derive(Default)]
struct Report(RefCell<Vec<String>>);

impl Report {
    fn add(&self, problem: String) {
        let mut problems = self.0.borrow_mut();
        if !problems.contains(&problem) {
            problems.push(problem);
        }
    }

    fn lines(&self) -> String {
        self.0
            .borrow()
            .iter()
            .map(|it| format!("\n- {it}"))
            .collect()
    }
}

/// Reads the identity, and keeps members away. A failing disk may be read-only, so the lock is optional.
fn lock(data_dir: &Path) -> Result<(Identity, Option<DataDirectory>), Failure> {
    let obstacle = match compat::read_identity(data_dir)? {
        None => "is not a data directory",
        Some(_) if compat::is_old(data_dir) => "has an old format; use `raftnoded recover`",
        Some(identity) => match DataDirectory::try_open(data_dir) {
            Ok(None) => "is in use; stop its member, or use `raftctl export`",
            lock => return Ok((identity, lock.ok().flatten())),
        },
    };
    Err(Failure::new(
        DATA,
        format!("{} {obstacle}", data_dir.display()),
    ))
}

fn open_remains(data_dir: &Path, store: Store, report: &Report) -> Result<Remains, Failure> {
    if store == Store::Memory {
        let path = data_dir.join("snapshot/current.snap");
        return snapshot::remains(&path).map_err(Failure::io("read", &path));
    }
    let (remains, damage) = open::rocksdb_remains(data_dir)?;
    if let Some(damage) = damage {
        report.add(format!(
            "any key may be missing, outdated or deleted, because {damage}"
        ));
    }
    Ok(remains)
}

/// Applies the entries that the state lacks, committed or not.
fn replay(
    data_dir: &Path,
    identity: &Identity,
    remains: &Remains,
    state: &mut Batch<'_>,
    report: &Report,
) -> Result<(), Box<dyn Error>> {
    let applied = state_machine::applied(&*state)?.map(|it| it.index);
    if let Some(loss) = remains.take_losses().first() {
        // A write could happen twice.
        return Err(describe(loss).into());
    }
    // Without these records, a write could reuse an id, or be refused.
    for (key, substitute) in [
        (Key::NextNamespaceId, record::encode(&(u32::MAX / 2))),
        (Key::NextPartsId, record::encode(&(u64::MAX / 2))),
        (Key::Level, record::encode(&SUPPORTED_LEVEL)),
    ] {
        state.get(&key.encode())?;
        if let Some(loss) = remains.take_losses().first() {
            report.add(describe(loss));
            state.put(key.encode(), substitute);
        }
    }
    if applied.is_none() {
        state_machine::initialize(state)?;
    }
    // Opening a log changes it.
    let copy = TempDir::with_prefix("raftnoded-extract-")?;
    remove_on_signal(copy.path().to_owned())?;
    let (original, path) = (data_dir.join("wal"), copy.path().join("wal"));
    copy_all(&original, &path)?;
    let options = wal::Options {
        segment_bytes: segment_bytes(&path),
        fsync: false,
    };
    let log = LogStore::open(path.clone(), options, Box::new(|_| {})).map_err(|failure| {
        // Its advice is for a member that starts.
        let text = failure.to_string().replace(wal::REPLACE, "keep it");
        text.replace(&*path.to_string_lossy(), &original.to_string_lossy())
    })?;
    if let Some(member) = identity.membership.as_ref().filter(|it| it.log_begun) {
        if log.owner() != Some(member.member_id(identity.incarnation)) {
            return Err("it is gone, or belongs to another member".into());
        }
        if member.must_hold.is_some_and(|it| !log.holds(it)) {
            report
                .add("the latest writes are missing, because the log has lost its end".to_owned());
        }
    }
    let from = applied.map_or(0, |it| it + 1);
    if let Some(purged) = log.purged().filter(|it| it.index >= from) {
        report.add(format!(
            "the writes of the revisions {from} to {} are missing",
            purged.index
        ));
    }
    let (mut doubtful, mut first_cause) = (0, None);
    let visited = for_each_command(&log, from, |at, command| {
        let mut cause = None;
        match apply(&*state, at, command) {
            Ok(writes) => {
                for (key, value) in writes {
                    match value {
                        Some(value) => state.put(key, value),
                        None => state.delete(key),
                    }
                }
            }
            Err(error) => cause = Some(error.to_string()),
        }
        if let Some(cause) = remains.take_losses().first().map(describe).or(cause) {
            doubtful += 1;
            first_cause.get_or_insert(cause);
        }
    });
    if let Some(cause) = first_cause {
        report.add(format!(
            "{doubtful} of the latest writes depend on lost records, so their results may be missing or wrong \
             (first: {cause})"
        ));
    }
    Ok(visited.and(log.close())?)
}

fn apply(state: &dyn Reader, at: Position, command: &[u8]) -> io::Result<Writes> {
    let proposal = Proposal::decode(command).map_err(|it| io::Error::other(it.to_string()))?;
    let mut applier = Applier::new(state).map_err(io::Error::other)?;
    applier.limit_events(0);
    let _reply = applier
        .apply(at.index, proposal)
        .map_err(io::Error::other)?;
    Ok(applier.finish(Some(at)).writes)
}

/// Returns all namespaces, each with its number of keys if that is known. Those whose records are lost get new names.
fn name_namespaces(
    remains: &Remains,
    state: &mut Batch<'_>,
    report: &Report,
) -> Result<BTreeMap<String, Option<u64>>, EngineError> {
    let (mut all, mut ids) = (BTreeMap::new(), Vec::new());
    let (start, end) = keys::namespaces();
    let start = start.as_ref().map(|it| &it[..]);
    let end = end.as_ref().map(|it| &it[..]);
    for found in state.scan(start, end, false) {
        let (place, stored) = found?;
        if let key @ Key::Namespace(name) = Key::decode(&place)? {
            let space: NamespaceRecord = record::decode(key, &stored)?;
            all.insert(name.to_owned(), Some(space.keys));
            ids.push(space.id);
        }
    }
    if remains.take_losses().is_empty() {
        return Ok(all);
    }
    report.add("namespaces may be missing".to_owned());
    let mut next = Some(0);
    while let Some(from) = next {
        let (start, end) = (Key::Entry(from, &[]).encode(), [BULK.start + 1]);
        let first = state
            .scan(Included(&start[..]), Excluded(&end[..]), false)
            .next();
        let Some((place, _)) = first.transpose()? else {
            break;
        };
        let Key::Entry(id, _) = Key::decode(&place)? else {
            break;
        };
        if !ids.contains(&id) && state.get(&Key::Dropped(id).encode())?.is_none() {
            let name = format!("lost-{id}");
            let space = NamespaceRecord {
                id,
                create_revision: 0,
                keys: 0,
                bytes: 0,
                settings: Default::default(),
                cache: None,
            };
            state.put(Key::Namespace(&name).encode(), record::encode(&space));
            report.add(format!(
                "a namespace has lost its name; extract it as {name}"
            ));
            all.insert(name, None);
        }
        next = id.checked_add(1);
    }
    // The extraction of each namespace reports its own gaps.
    remains.take_losses();
    Ok(all)
}

fn describe(loss: &Loss) -> String {
    let name = |place: &RawKey| match Key::decode(place) {
        Ok(Key::Entry(_, key)) => format!("\"{}\"", key.escape_ascii()),
        Ok(key) => format!("the record of {key}"),
        Err(_) => "an unknown record".to_owned(),
    };
    match loss {
        Loss::Record(place) if matches!(Key::decode(place), Ok(Key::Lease(_))) => {
            format!(
                "{} is unreadable, so its keys are missing or expire at once",
                name(place)
            )
        }
        Loss::Record(place) => format!("{} is unreadable", name(place)),
        Loss::Range((after, before)) => format!(
            "keys between {} and {} may be missing",
            after.as_ref().map_or_else(|| "the start".to_owned(), name),
            before.as_ref().map_or_else(|| "the end".to_owned(), name),
        ),
    }
}
