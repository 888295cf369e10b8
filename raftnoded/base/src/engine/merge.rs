//! A scan that also shows writes which are not stored yet.

use std::{cmp::Ordering, iter};

use super::{RawKey, Scan, Slice};

/// Merges the records of `base` with writes in the same order. A write hides the record of its key.
pub(super) fn merge<'a>(
    base: Scan<'a>,
    written: impl Iterator<Item = (RawKey, Option<Slice>)> + 'a,
    reverse: bool,
) -> Scan<'a> {
    let (mut base, mut written) = (base.fuse().peekable(), written.peekable());
    let mut has_failed = false;
    Box::new(iter::from_fn(move || {
        while !has_failed {
            // Decide which side has the next key: `Less` for the base, `Greater` for the writes. An error of the base comes
            // at once, and ends the scan.
            let order = match (base.peek(), written.peek()) {
                (Some(Ok((stored, _))), Some((key, _))) if reverse => key.cmp(stored),
                (Some(Ok((stored, _))), Some((key, _))) => stored.cmp(key),
                (Some(_), _) => Ordering::Less,
                (None, _) => Ordering::Greater,
            };

            match order {
                Ordering::Less => {
                    return base.next().inspect(|record| has_failed = record.is_err());
                }
                Ordering::Equal => drop(base.next()),
                Ordering::Greater => {}
            }

            // A delete yields nothing, so the loop continues with the next key.
            if let (key, Some(value)) = written.next()? {
                return Some(Ok((key, value)));
            }
        }
        None
    }))
}
