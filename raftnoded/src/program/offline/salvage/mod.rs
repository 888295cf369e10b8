//! Prints what is left of a namespace in a data directory, a backup or the storage of a schedule, which may be damaged.
//!
//! A state with gaps would break the invariants of a member. So its keys are only [printed](mod@super::extract), for
//! an import into another cluster.
//!
//! # Invariants
//!
//! - No file of the directory changes. The log is applied to a copy.
//! - If anything may be missing or wrong, the command says what, and fails. Its output is still a valid export.

mod log;
mod snapshot;
mod stored;

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fmt::Display,
    fs::File,
    io::{self, Read, Write},
    ops::Bound::{Excluded, Included},
    path::Path,
};

use raftnoded_base::{
    engine::{
        Batch, EngineError, RawKey, Reader,
        remains::{Gap, Loss, Remains},
    },
    process::failure::{DATA, Failure},
};
use raftnoded_state::state_machine::{
    self, KeyRange,
    layout::{
        keys::{self, BULK, Key},
        record::{self, NamespaceRecord},
    },
};

use super::{
    Broken, Source,
    extract::{Wanted, print, settings, warn_of_omitted},
    scratch::{Scratch, Workplace},
};
use crate::{
    config::Store,
    data_dir::{
        compat,
        identity::{DataDirectory, Identity},
        open,
    },
};
use log::replay;
use snapshot::{LenientFile, SoundRecords};
use stored::Rebuild;

/// Writes the readable keys of a namespace in a data directory. Blocks.
pub(crate) fn salvage(
    data_dir: &Path,
    wanted: Wanted<'_>,
    output: &mut impl Write,
) -> Result<(), Failure> {
    let report = Report::default();
    let (identity, _lock) = lock(data_dir, &report)?;

    if identity
        .as_ref()
        .and_then(|it| it.membership.as_ref())
        .is_some_and(|it| it.peers.len() > 1)
    {
        let warning = "this is one member of several, so it may lack the latest writes, or have some that were \
                       never acknowledged";
        let _ = writeln!(io::stderr(), "warning: {warning}");
    }

    // Open what is left of the stored state. Without an identity, the directory `db` shows that the store is RocksDB.
    let has_tables = identity.as_ref().map_or_else(
        || data_dir.join("db").exists(),
        |it| it.store == Store::Rocksdb,
    );
    let snapshot;
    let remains = if has_tables {
        open_tables(data_dir, &report)?
    } else {
        snapshot = open_snapshot(data_dir, wanted.workplace, &report)?;
        snapshot.remains()
    };

    // Apply the log to a batch in memory, so that no file changes.
    let mut state = Batch::new(&remains);
    if let Err(error) = replay(data_dir, identity.as_ref(), &remains, &mut state, &report) {
        report.add(format!(
            "the latest writes may be missing, because the log cannot be applied: {error}"
        ));
    }

    print_remains(
        &remains,
        state,
        &data_dir.display(),
        wanted,
        &report,
        output,
    )
}

/// Writes the readable keys of a namespace in a backup. Blocks.
pub(crate) fn salvage_backup(
    source: &Source,
    wanted: Wanted<'_>,
    output: &mut impl Write,
) -> Result<(), Failure> {
    let stream = match source {
        Source::File(path) if path.is_file() => Box::new(
            File::open(path)
                .and_then(LenientFile::new)
                .map_err(Failure::io("read", path))?,
        ),
        _ => source.open_file()?,
    };
    let report = Report::default();
    let loaded = load(stream, source, wanted.workplace, &report)?;
    let remains = loaded.remains();
    print_remains(
        &remains,
        Batch::new(&remains),
        source,
        wanted,
        &report,
        output,
    )
}

/// Writes the readable keys of a namespace in a state that cannot be replayed. Blocks.
pub(crate) fn salvage_schedule(
    broken: Broken,
    wanted: Wanted<'_>,
    output: &mut impl Write,
) -> Result<(), Failure> {
    let report = Report::default();
    for problem in &broken.problems {
        report.add(problem.clone());
    }
    let rebuild = Rebuild::start(&broken, wanted.workplace, &report)?;
    let (scratch, gaps) = rebuild.run(&broken)?;

    let remains = Remains::with_gaps(scratch.engine.snapshot(), gaps);
    let printed = print_remains(
        &remains,
        Batch::new(&remains),
        &broken.url,
        wanted,
        &report,
        output,
    );
    printed.map_err(|failure| match &broken.last_good {
        Some((_, last_good)) => Failure::new(failure.exit_code, format!("{failure}\n{last_good}")),
        None => failure,
    })
}

/// Prints a namespace of the `state` that lies over the `remains`, and fails if anything may be lost.
fn print_remains(
    remains: &Remains,
    mut state: Batch<'_>,
    place: &dyn Display,
    wanted: Wanted<'_>,
    report: &Report,
    output: &mut impl Write,
) -> Result<(), Failure> {
    let namespace = wanted.namespace;
    let namespaces = name_namespaces(remains, &mut state, report)?;
    let Some(had) = namespaces.get(namespace) else {
        let names = match namespaces.is_empty() {
            true => "none that can be read".to_owned(),
            false => Vec::from_iter(namespaces.into_keys()).join(", "),
        };
        let message = format!(
            "{place} has no namespace {namespace:?}; it has {names}{}",
            report.lines()
        );
        return Err(Failure::new(DATA, message));
    };

    if state_machine::require_unlocked(&state, namespace, KeyRange::ALL).is_err() {
        report.add("a large delete or undo is only half done".to_owned());
    }

    // Print the keys. `note` reports the losses since its last call, and blames them on the key that was being read, if
    // there is one.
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
    let printed = print(&state, place, wanted, Some(&note), output)?;

    // Warn of the settings that the output omits, if they are readable. Damage in them is not reported, because it
    // takes nothing from the output.
    if !wanted.has_settings
        && let Ok(settings) = settings(&state, namespace)
        && remains.take_losses().is_empty()
    {
        warn_of_omitted(&settings, namespace);
    }

    // Fail if anything may be lost, although the output is a valid export.
    let lines = report.lines();
    if lines.is_empty() {
        return Ok(());
    }
    let had = had.map(|it| format!(" of about {it}")).unwrap_or_default();
    let message = format!(
        "the output may be incomplete or outdated. It has {printed}{had} keys, and `raftctl import NS` accepts it. Keep \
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
fn lock(
    data_dir: &Path,
    report: &Report,
) -> Result<(Option<Identity>, Option<DataDirectory>), Failure> {
    let identity = compat::read_identity(data_dir).unwrap_or_else(|_| {
        report.add(
            "identity.toml is unusable, so the files may be incomplete, or of a newer release"
                .to_owned(),
        );
        None
    });
    let obstacle = if compat::is_old(data_dir) {
        "has an old format; use `raftnoded recover`"
    } else {
        match DataDirectory::try_open(data_dir) {
            Ok(None) => "is in use; stop its member, or use `raftctl export NS`",
            lock => return Ok((identity, lock.ok().flatten())),
        }
    };
    Err(Failure::new(
        DATA,
        format!("{} {obstacle}", data_dir.display()),
    ))
}

/// The sound records of a snapshot.
struct Loaded {
    scratch: Scratch,
    /// The ranges of records that are lost.
    gaps: Vec<Gap>,
    /// Whether anything after the header was readable.
    has_blocks: bool,
}

impl Loaded {
    fn remains(&self) -> Remains {
        Remains::with_gaps(self.scratch.engine.snapshot(), self.gaps.clone())
    }
}

/// Loads what is left of a snapshot. `name` stands for it in errors.
fn load(
    stream: impl Read,
    name: &dyn Display,
    workplace: &Workplace,
    report: &Report,
) -> Result<Loaded, Failure> {
    let mut records = SoundRecords::new(stream).map_err(|error| unsupported(error, name))?;
    let scratch = Scratch::of(records.by_ref().map(Ok), workplace)?;

    let has_blocks = records.has_blocks();
    let (gaps, error) = records.finish();
    if let Some(error) = error {
        report.add(format!("the end of the snapshot cannot be read: {error}"));
    }
    Ok(Loaded {
        scratch,
        gaps,
        has_blocks,
    })
}

fn open_snapshot(
    data_dir: &Path,
    workplace: &Workplace,
    report: &Report,
) -> Result<Loaded, Failure> {
    let path = data_dir.join("snapshot/current.snap");
    match File::open(&path).and_then(LenientFile::new) {
        Ok(file) => load(file, &path.display(), workplace, report),
        // The member has taken no snapshot yet.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Loaded {
            scratch: Scratch::empty(workplace),
            gaps: Vec::new(),
            has_blocks: false,
        }),
        Err(error) => Err(Failure::io("read", &path)(error)),
    }
}

fn open_tables(data_dir: &Path, report: &Report) -> Result<Remains, Failure> {
    let (remains, damage) = open::rocksdb_remains(data_dir)?;
    if let Some(damage) = damage {
        report.add(format!(
            "any key may be missing, outdated or deleted, because {damage}"
        ));
    }
    Ok(remains)
}

/// Returns all namespaces, each with its number of keys if that is known. Those whose records are lost get new names.
fn name_namespaces(
    remains: &Remains,
    state: &mut Batch<'_>,
    report: &Report,
) -> Result<BTreeMap<String, Option<u64>>, EngineError> {
    // Collect the namespaces whose records are readable.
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

    // Find the entries whose namespace has lost its record. Entries are sorted by the id of their namespace, so each
    // scan reads one entry, and the next scan starts at the next id.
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

        // Give an unknown namespace a new record, unless it was deleted.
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

    // Discard the losses of these scans: the extraction of each namespace reports its own gaps.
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

fn unsupported(error: impl Display, snapshot: &dyn Display) -> Failure {
    Failure::new(DATA, format!("{snapshot} cannot be salvaged: {error}"))
}
