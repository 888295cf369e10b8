//! Opens a log: reads all of it, removes a torn write, and rejects damage (see [`super`]). Nothing
//! is changed before that is decided.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::Visit;
use super::error::OpenError;
use super::record::{HEADER, RecordPosition, Role};
use super::segment::{IoHook, Name, NoHook, PAGE, Segment, segment_path, spare_path};
use super::space::SPARES;
use super::window::Window;
use crate::process::files;

pub(super) struct Recovered {
    pub segments: BTreeMap<u32, Arc<Segment>>,
    pub active: Arc<Segment>,
    pub spares: Vec<PathBuf>,
    /// The position of the next record.
    pub end: RecordPosition,
}

pub(super) fn recover(
    dir: &Path,
    segment_bytes: u32,
    fsync: bool,
    hook: &Arc<dyn IoHook>,
    visit: &mut Visit<'_>,
    is_whole: &dyn Fn() -> bool,
) -> Result<Recovered, OpenError> {
    let (sequences, mut spares) = list(dir)?;
    let mut segments = Vec::with_capacity(sequences.len());
    for sequence in sequences {
        segments.push(Segment::open(dir, sequence, Arc::clone(hook))?);
    }
    if segments.is_empty() {
        let made = Segment::create(dir, 1, spares.pop(), segment_bytes, Arc::clone(hook))
            .map_err(OpenError::io("create", segment_path(dir, 1)))?;
        segments.push(made);
    }
    let (active, proven) = scan(&segments, visit)?;
    if !is_whole() {
        return Err(OpenError::CutShort {
            path: segments[active].path.clone(),
            offset: segments[active].end(),
        });
    }

    // Newest first, so that a crash in between changes nothing.
    let dead = segments.split_off(active + 1);
    for segment in dead.iter().rev() {
        let spare = spare_path(dir, segment.sequence);
        std::fs::rename(&segment.path, &spare)
            .and_then(|()| files::sync(dir))
            .map_err(OpenError::io("retire", &segment.path))?;
        spares.push(spare);
    }
    spares.sort();
    spares.dedup();
    for path in spares.drain(SPARES.min(spares.len())..) {
        std::fs::remove_file(&path).map_err(OpenError::io("remove", &path))?;
    }
    if fsync {
        write_again(&segments[active], proven)?;
        // A killed process leaves records that are only in the page cache.
        for segment in &segments {
            segment
                .sync()
                .map_err(OpenError::io("sync", &segment.path))?;
        }
    }

    // Other bytes may be from before the file was recycled.
    let last = &segments[active];
    if Window::new(last).header(last.end())?.is_some() {
        tracing::warn!(
            path = %last.path.display(),
            offset = last.end(),
            "wal: truncating an incomplete record"
        );
    }
    last.truncate(last.end(), segment_bytes)
        .map_err(OpenError::io("truncate", &last.path))?;
    files::sync(dir).map_err(OpenError::io("sync", dir))?;

    let end = RecordPosition::new(last.sequence, last.end());
    let segments: Vec<_> = segments.into_iter().map(Arc::new).collect();
    Ok(Recovered {
        active: Arc::clone(&segments[active]),
        segments: segments.into_iter().map(|s| (s.sequence, s)).collect(),
        spares,
        end,
    })
}

/// Writes the records from an offset on again. After a failed sync, they may be in the page cache only, and count as
/// clean. Another sync would then succeed without storing them.
fn write_again(segment: &Segment, mut offset: u32) -> Result<(), OpenError> {
    let mut window = Window::new(segment);
    while offset < segment.end() {
        // The kernel may have dropped the pages since the scan.
        let header = window.header(offset)?;
        let record = match &header {
            Some(header) => window.get(offset, header.size())?,
            None => None,
        };
        let Some((header, record)) = header
            .zip(record)
            .filter(|(it, bytes)| it.payload_matches(bytes))
        else {
            // The start waits and tries again after an error of this kind.
            let kind = std::io::ErrorKind::StorageFull;
            let source = std::io::Error::new(kind, "its end has changed while it was read");
            return Err(OpenError::io("read", &segment.path)(source));
        };
        segment
            .overwrite(&record[..header.size()], offset)
            .map_err(OpenError::io("write", &segment.path))?;
        offset += header.size() as u32;
    }
    Ok(())
}

/// Calls `visit` with each record that opening the log would keep, and changes nothing. Blocks.
pub fn inspect(dir: &Path, visit: &mut Visit<'_>) -> Result<(), OpenError> {
    let (sequences, _) = list(dir)?;
    let open = |sequence| Segment::open(dir, sequence, Arc::new(NoHook));
    let segments: Result<Vec<_>, _> = sequences.into_iter().map(open).collect();
    scan(&segments?, visit).map(drop)
}

/// Returns the numbers of the segments, in order, and the spare files.
fn list(dir: &Path) -> Result<(Vec<u32>, Vec<PathBuf>), OpenError> {
    let mut sequences = Vec::new();
    let mut spares = Vec::new();
    let entries = std::fs::read_dir(dir).map_err(OpenError::io("list", dir))?;
    for entry in entries {
        let path = entry.map_err(OpenError::io("list", dir))?.path();
        let name = path.file_name().and_then(|n| n.to_str());
        match name.and_then(Name::parse).filter(|_| path.is_file()) {
            Some(Name::Segment(sequence)) => sequences.push(sequence),
            Some(Name::Spare) => spares.push(path),
            None => return Err(OpenError::ForeignFile { path }),
        }
    }
    sequences.sort_unstable();
    if let Some(pair) = sequences.windows(2).find(|pair| pair[0] + 1 != pair[1]) {
        return Err(OpenError::MissingSegment {
            path: segment_path(dir, pair[0] + 1),
        });
    }
    Ok((sequences, spares))
}

/// Visits every record, sets each segment's end, and returns the index of the active segment. With it comes the
/// offset up to which that segment is proven to be durable.
fn scan(segments: &[Segment], visit: &mut Visit<'_>) -> Result<(usize, u32), OpenError> {
    for (at, segment) in segments.iter().enumerate() {
        let (end, proven) = scan_segment(segment, visit)?;
        segment.set_end(end);

        // Older segments were released only after the link of this one was durable. So a missing link is damage, and
        // not a torn write.
        if at == 0 && segment.sequence > 1 && end == PAGE {
            return Err(OpenError::Damaged {
                path: segment.path.clone(),
                offset: PAGE,
                evidence: "the release of the segments before it".to_owned(),
            });
        }

        // The log ends in the last segment, unless a later header shows that the rest is damaged.
        let Some(next) = segments.get(at + 1) else {
            classify_damage(segment, end, &[], segment, end)?;
            return Ok((at, proven));
        };

        // The link of the next segment says where this one ends. If that matches, no record is missing.
        let link = next
            .link()
            .map_err(OpenError::io("read", &next.path))?
            .map(|link| link.index);
        if link == Some(u64::from(end)) {
            continue;
        }

        // The log stops here, at a torn write or at damage. If the next segment has no link, its first record is the
        // bad one. Otherwise the bad record is at the end of this segment.
        let (bad, offset) = match link {
            Some(_) => (segment, end),
            None => (next, PAGE),
        };
        classify_damage(segment, end, &segments[at + 1..], bad, offset)?;
        return Ok((at, proven));
    }

    Ok((0, PAGE))
}

/// Visits the records of one segment and returns where they end, and up to where they prove to be durable.
fn scan_segment(segment: &Segment, visit: &mut Visit<'_>) -> Result<(u32, u32), OpenError> {
    let mut window = Window::new(segment);
    let (mut offset, mut proven) = (PAGE, PAGE);
    while let Some(header) = window.header(offset)? {
        let Some(rest) = window.get(offset, header.size())? else {
            break;
        };
        // Exactly the first record is a link.
        if (header.role == Role::Link) != (offset == PAGE) || !header.payload_matches(rest) {
            break;
        }
        if header.role == Role::Data {
            let record = header.view(&rest[..header.size()]);
            if visit(RecordPosition::new(segment.sequence, offset), record).is_break() {
                return Err(OpenError::Unwanted {
                    path: segment.path.clone(),
                    offset,
                });
            }
        }
        proven = proven.max(header.synced_upto);
        offset += header.size() as u32;
    }
    Ok((offset, proven))
}

/// Decides whether a log that stops at `end` of `segment` has a torn write there (`Ok`) or damage.
/// `later` are the segments after it. The bad record is at `offset` of `bad`.
fn classify_damage(
    segment: &Segment,
    end: u32,
    later: &[Segment],
    bad: &Segment,
    offset: u32,
) -> Result<(), OpenError> {
    let damaged = |bad: &Segment, offset: u32, proof: &Segment, at: u32| {
        Err(OpenError::Damaged {
            path: bad.path.clone(),
            offset,
            evidence: format!("the record at offset {at} of {}", proof.path.display()),
        })
    };
    if let Some(at) = find_synced_above(segment, end, end)? {
        return damaged(segment, end, segment, at);
    }
    for proof in later {
        // A `synced_upto` in a later segment includes all earlier segments, unless it is 0.
        let floor = if proof.sequence == bad.sequence {
            offset
        } else {
            PAGE - 1
        };
        if let Some(at) = find_synced_above(proof, PAGE, floor)? {
            return damaged(bad, offset, proof, at);
        }
    }
    Ok(())
}

/// Returns the offset of the first valid header from `from` on with `synced_upto > floor`.
fn find_synced_above(segment: &Segment, from: u32, floor: u32) -> Result<Option<u32>, OpenError> {
    let mut window = Window::new(segment);
    let mut offset = from;
    while let Some((found, header)) = window.next_header(offset)? {
        if header.synced_upto > floor {
            return Ok(Some(found));
        }
        offset = found + HEADER as u32;
    }
    Ok(None)
}
