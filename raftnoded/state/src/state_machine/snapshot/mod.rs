//! The whole state as a stream in the format of [`common::snapshot`], for members that lag and for
//! backups.
//!
//! The header contains the applied position, the membership and the layout version. The records are
//! everything else. Equal states give equal streams on every engine.
//!
//! ```text
//! view -> SnapshotWriter -> header, block, ..., block, trailer -> restore -> Engine::replace
//! ```
//!
//! Both directions are streams. A [`SnapshotWriter`] encodes one block at a time, and [`restore`] passes each record to
//! the engine as it arrives. The engine builds its new content beside the old one, and switches only after the last
//! record. [`load_draft`] does the same, but leaves the switch to its caller.
//!
//! # Invariants
//!
//! - [`restore`] and [`restore_as`] change the engine only if the whole snapshot is valid.
//! - A record with an unknown key is an error, even if its checksum matches.

mod backup;
pub(super) mod digest;
mod excerpt;
mod successor;
mod writer;

use std::{
    cmp::Ordering,
    io::{self, Read, Write},
};

use bytes::Bytes;
use common::{
    snapshot::{LAYOUT_VERSION, SnapshotEncoder, SnapshotReader},
    types::FeatureLevel,
};
use raftnoded_base::engine::{Aborted, Draft, Engine, EngineError, Reader, Record, ReplaceError};

use crate::state_machine::layout::globals::{SUPPORTED_LEVEL, applied, membership};
use crate::state_machine::layout::keys::{self, Key};
use crate::state_machine::layout::{record, time::Times};
pub use common::snapshot::{FormatError, Header, Summary};
pub use excerpt::Excerpt;
pub use successor::Successor;
pub use writer::SnapshotWriter;

/// Returns the header for the state in `view`.
fn header_of(view: &dyn Reader, cluster_id: u128) -> Result<Header, SnapshotError> {
    Ok(Header {
        cluster_id,
        layout: LAYOUT_VERSION,
        applied: applied(view)?,
        membership: membership(view)?.map(Bytes::from_owner),
    })
}

/// Returns the records for the contents of the header, in key order.
pub fn records_of(header: &Header) -> Vec<Record> {
    let applied = header
        .applied
        .map(|position| (Key::Applied.encode(), record::encode(&position)));
    let membership = header
        .membership
        .as_ref()
        .map(|bytes| (Key::Membership.encode(), bytes.as_ref().into()));
    let layout = (Key::Layout.encode(), record::encode(&header.layout));

    let records: Vec<Record> = applied
        .into_iter()
        .chain(membership)
        .chain([layout])
        .collect();
    debug_assert!(
        records.is_sorted_by(|(earlier, _), (later, _)| earlier < later),
        "the records of the header are in key order"
    );
    records
}

/// Why a snapshot cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The stream is not a valid snapshot.
    #[error(transparent)]
    Format(#[from] FormatError),
    /// The snapshot belongs to another cluster.
    #[error(
        "the snapshot belongs to cluster {found:032x}, this node to cluster {expected:032x}; \
         restore it into a new cluster instead"
    )]
    ForeignCluster {
        /// The cluster of this node.
        expected: u128,
        /// The cluster in the header.
        found: u128,
    },
    /// The engine failed. The node must stop.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// Reads a snapshot, and rejects records with an unknown key and those that belong in the header.
fn read<R: Read>(stream: R) -> Result<SnapshotReader<R>, FormatError> {
    let reader = SnapshotReader::new(stream)?;
    Ok(reader.check_keys(|key| match Key::decode(key) {
        Ok(Key::Applied | Key::Membership | Key::Layout) => {
            Err("it has a record that belongs in the header".to_owned())
        }
        Ok(_) => Ok(()),
        Err(error) => Err(error.to_string()),
    }))
}

/// Checks a snapshot.
///
/// # Errors
/// [`SnapshotError::Format`]
pub fn verify(stream: impl Read) -> Result<(Header, Summary), SnapshotError> {
    let mut reader = read(stream)?;
    for record in &mut reader {
        let (key, value) = record?;
        check_record(&key, &value)?;
    }
    Ok(reader.finish()?)
}

/// Returns the feature level of a snapshot. It reads only the first records.
///
/// # Errors
/// [`SnapshotError`]
pub fn level_of_snapshot(stream: impl Read) -> Result<FeatureLevel, SnapshotError> {
    let wanted = Key::Level.encode();
    for found in read(stream)? {
        let (key, value) = found?;
        match key[..].cmp(&wanted[..]) {
            Ordering::Less => {}
            Ordering::Equal => return Ok(record::decode(Key::Level, &value)?),
            Ordering::Greater => break,
        }
    }
    Ok(0)
}

/// Returns the date of the state in a snapshot, unless its level has none. It reads only the first records.
///
/// # Errors
/// [`SnapshotError`]
pub fn date_of_snapshot(stream: impl Read) -> Result<Option<u64>, SnapshotError> {
    let mut clock = 0;
    for found in read(stream)? {
        let (place, value) = found?;
        let key = Key::decode(&place)?;
        if key == Key::Clock {
            clock = record::decode(key, &value)?;
        }
        match key.cmp(&Key::Epoch) {
            Ordering::Less => {}
            Ordering::Equal => {
                return Ok(Some(
                    record::decode::<Times>(key, &value)?.epoch.date(clock),
                ));
            }
            Ordering::Greater => break,
        }
    }
    Ok(None)
}

/// Returns the header of a snapshot, and the name and the number of keys of each namespace. It reads only the first
/// records.
///
/// # Errors
/// [`SnapshotError`]
pub fn namespaces_of_snapshot(
    stream: impl Read,
) -> Result<(Header, Vec<(String, u64)>), SnapshotError> {
    let reader = read(stream)?;
    let header = reader.header().clone();

    let mut namespaces = Vec::new();
    for found in reader {
        let (place, value) = found?;
        if place[..] >= [keys::BULK.start][..] {
            break;
        }
        if let key @ Key::Namespace(name) = Key::decode(&place)? {
            let namespace: record::NamespaceRecord = record::decode(key, &value)?;
            namespaces.push((name.to_owned(), namespace.keys));
        }
    }
    Ok((header, namespaces))
}

/// Replaces the content of `engine` with a snapshot, durably. If `expected_cluster` is given, the
/// snapshot must belong to that cluster.
///
/// This does not reject a later feature level: a caller checks the level of a snapshot from outside, usually with
/// [`verify`], and a data directory with a later level does not open.
///
/// # Errors
/// The engine keeps its old content on all errors.
pub fn restore(
    stream: impl Read,
    engine: &dyn Engine,
    expected_cluster: Option<u128>,
) -> Result<(Header, Summary), SnapshotError> {
    let reader = read(stream)?;

    // Check the cluster before the engine gets any record.
    let found = reader.header().cluster_id;
    if let Some(expected) = expected_cluster
        && expected != found
    {
        return Err(SnapshotError::ForeignCluster { expected, found });
    }

    let header = reader.header().clone();
    let keep = |record| Ok(Some(record));
    fill(reader, &header, keep, |records| engine.replace(records))
}

/// Checks a snapshot as [`verify`] does, and loads it into a draft.
///
/// # Errors
/// [`SnapshotError`]. The draft is then useless.
pub fn load_draft(
    stream: impl Read,
    draft: &mut dyn Draft,
) -> Result<(Header, Summary), SnapshotError> {
    let reader = read(stream)?;
    let header = reader.header().clone();

    let check = |(key, value): Record| {
        check_record(&key, &value)?;
        Ok(Some((key, value)))
    };
    fill(reader, &header, check, |records| draft.load(records))
}

/// Replaces the content of `engine` with a snapshot, as the first state of another cluster. See [`restore`].
///
/// # Errors
/// The engine keeps its old content on all errors.
pub fn restore_as(
    stream: impl Read,
    engine: &dyn Engine,
    successor: &Successor,
) -> Result<Summary, SnapshotError> {
    let reader = read(stream)?;

    let adapt = |record| Ok(successor.adapt(record));
    let (_, summary) = fill(reader, &successor.header, adapt, |records| {
        engine.replace(records)
    })?;
    Ok(summary)
}

/// Passes the records of `header` and then those of the stream to `load`. `change` may alter, omit or reject each of the latter.
fn fill(
    mut reader: SnapshotReader<impl Read>,
    header: &Header,
    change: impl Fn(Record) -> Result<Option<Record>, FormatError>,
    load: impl FnOnce(&mut dyn Iterator<Item = Result<Record, Aborted>>) -> Result<(), ReplaceError>,
) -> Result<(Header, Summary), SnapshotError> {
    // The engine knows nothing of the format. So it only learns that the source has aborted, and the reason stays here.
    let mut format_error = None;
    let from_stream = (&mut reader).filter_map(|record| {
        let record = record.and_then(|(key, value)| change((key[..].into(), value)));
        let record = record.map_err(|error| {
            format_error = Some(error);
            Aborted
        });
        record.transpose()
    });

    // The keys of the header precede all others, so the engine gets all records in key order.
    let from_header = records_of(header).into_iter().map(Ok);
    let mut records = from_header.chain(from_stream);
    let loaded = load(&mut records);
    drop(records);

    // Prefer the error of the stream, because it is the cause of the abort.
    match (loaded, format_error) {
        (_, Some(error)) => Err(error.into()),
        (Ok(()), None) => Ok(reader.finish()?),
        (Err(ReplaceError::Engine(error)), None) => Err(error.into()),
        // The source aborts only with an error, so this is a bug of the engine.
        (Err(ReplaceError::Aborted), None) => {
            Err(EngineError::Stopped { engine: "storage" }.into())
        }
    }
}

/// Why a snapshot was not copied.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The source cannot be read.
    #[error(transparent)]
    Source(#[from] SnapshotError),
    /// The copy cannot be written.
    #[error("cannot write the snapshot: {0}")]
    Write(#[from] io::Error),
}

/// Copies a snapshot, with the changes of [`restore_as`].
///
/// # Errors
/// [`CopyError`]. The output is then useless.
pub fn copy_as(
    stream: impl Read,
    successor: &Successor,
    output: &mut impl Write,
) -> Result<Summary, CopyError> {
    let format = |error: FormatError| CopyError::Source(error.into());
    let mut reader = read(stream).map_err(format)?;

    let (mut encoder, first) = SnapshotEncoder::new(&successor.header).map_err(format)?;
    output.write_all(&first)?;

    for record in &mut reader {
        let (key, value) = record.map_err(format)?;
        if let Some((key, value)) = successor.adapt((key[..].into(), value))
            && let Some(block) = encoder.push(&key, &value).map_err(format)?
        {
            output.write_all(&block)?;
        }
    }

    // Write the trailer last, so that the copy of an invalid snapshot never looks complete.
    let (_, summary) = reader.finish().map_err(format)?;
    let ending = encoder.finish().map_err(format)?;
    output.write_all(&ending.block.unwrap_or_default())?;
    output.write_all(&ending.trailer)?;
    Ok(summary)
}

/// Rejects the record of a snapshot that names a later level. The header cannot have the level, because
/// released clients verify the header.
pub(crate) fn check_record(key: &[u8], value: &[u8]) -> Result<(), FormatError> {
    if matches!(Key::decode(key), Ok(Key::Level))
        && let Ok(found) = record::decode::<FeatureLevel>(Key::Level, value)
        && found > SUPPORTED_LEVEL
    {
        return Err(FormatError::Newer {
            what: "feature",
            found: found.into(),
            supported: SUPPORTED_LEVEL.into(),
        });
    }
    Ok(())
}
