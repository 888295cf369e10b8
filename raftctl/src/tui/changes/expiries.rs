//! Finds out which `expire` entries of the log have removed keys.
//!
//! While anything has a TTL, the leader writes such an entry every few seconds to advance the clock. The log does not
//! say what an entry did, but each key that it removed has a change with its index.

use std::{collections::BTreeMap, ops::Range};

use bytes::Bytes;
use common::{
    Error,
    types::{LogLine, NamespaceInfo, Revision},
};

use super::{
    read::{self, Expired},
    rounds::Rounds,
};
use crate::tui::Shared;

#[derive(Default)]
pub(crate) struct Expiries {
    rounds: Rounds,
    /// A namespace and a key that an entry has removed, by its index.
    removed: BTreeMap<Revision, (String, Bytes)>,
    /// The entries whose effect is not known.
    unknown: Vec<Range<Revision>>,
}

fn is_expire(line: &LogLine) -> bool {
    line.operation == "expire"
}

impl Expiries {
    /// Starts the next read, if one is due. `log` has the newest entry first.
    pub(crate) fn read(&mut self, shared: &mut Shared, listed: &[NamespaceInfo], log: &[LogLine]) {
        let (Some(newest), Some(oldest)) = (log.first(), log.last()) else {
            return;
        };
        self.removed = self.removed.split_off(&oldest.index);
        self.unknown.retain(|range| range.end > oldest.index);
        if !log.iter().any(is_expire) {
            return;
        }
        if let Some(source) = self.rounds.next(shared, listed, log) {
            self.unknown.extend(self.rounds.overflow.take());
            let expires = log.iter().rev().filter(|line| is_expire(line));
            let indexes = expires.map(|line| line.index).collect();
            let client = shared.requests.client.clone();
            let expired = read::expired(client, source.clone(), indexes, newest.index);
            let id = shared.requests.run_with_id(expired, |it, id, result| {
                it.raft.expiries.on_read(id, result, &mut it.shared);
            });
            self.rounds.begin(id, source);
        }
    }

    pub(crate) fn on_read(&mut self, id: u64, result: Result<Expired, Error>, shared: &mut Shared) {
        let Some((info, expired)) = self.rounds.finish(id, result, shared) else {
            return;
        };
        self.unknown.extend(expired.unknown);
        for (index, key) in expired.keys {
            let removed = self.removed.entry(index);
            removed.or_insert((info.name.clone(), key));
        }
    }

    /// Returns a namespace and a key that an entry has removed.
    pub(crate) fn removed_by(&self, line: &LogLine) -> Option<&(String, Bytes)> {
        self.removed.get(&line.index)
    }

    /// Returns whether an entry is an `expire` that has removed no key that the user may read.
    pub(crate) fn is_idle(&self, line: &LogLine) -> bool {
        is_expire(line)
            && self.removed_by(line).is_none()
            && !self.unknown.iter().any(|it| it.contains(&line.index))
    }
}
