//! Sends concurrent gets as one [`GetMany`], which saves the member work. No get waits for others to join it.
//!
//! A `GetMany` fails as a whole, ends at a size limit, describes collections, and hides a missing namespace. A get
//! whose own reply could differ is sent again alone.
//!
//! Suppose that the gets 8 to 11 are unsent when the task runs. They leave as one message with the id `8 + 4 *
//! SIZE_UNIT`. Its reply has the same id, from which [`group`] finds the four callers again.

use std::{
    mem,
    ops::Range,
    time::{Duration, Instant},
};

use tarpc::Request;

use super::{Call, Reply, Stage, Table};
use crate::{
    Error,
    protocol::{DataRequest, DataResponse, Query, QueryReply},
    token::TokenId,
    transport::context_until,
    types::{Consistency, Entry, Get, GetMany, GetReply},
};

/// The smallest and the largest group. A size must fit into the top byte of an id: see [`SIZE_UNIT`].
const MIN_GETS: usize = 4;
const MAX_GETS: usize = 64;

/// The deadlines in a group differ at most this much from the first one.
const SLACK: Duration = Duration::from_millis(10);

/// The time after which the gets of a group are retried one by one. A group may wait for one locked key, or for memory
/// that a single get does not need.
const PATIENCE: Duration = Duration::from_millis(100);

/// After a get was sent twice, this many requests go alone. So a load that does not suit groups wastes little.
const PAUSE: u64 = 10_000;

/// The id of a group is that of its first get, plus its size times this. A lost reply then leaves nothing to clean up.
const SIZE_UNIT: u64 = 1 << 56;

/// Returns the gets that a message stands for, if it is a group.
pub(super) fn group(id: u64) -> Option<Range<u64>> {
    let (first, size) = (id % SIZE_UNIT, id / SIZE_UNIT);
    (size > 0).then_some(first..first + size)
}

/// The token on whose behalf a get runs, and its consistency. All gets of a group have the same.
type Manner = (Option<TokenId>, Consistency);

impl Call {
    /// Returns the get of this call, if it can join a group.
    fn unsent_get(&self) -> Option<(&Get, Manner)> {
        match &self.stage {
            Stage::Unsent(DataRequest::Read {
                on_behalf_of,
                consistency,
                query: Query::Get(get),
            }) if get.items.is_empty() => Some((get, (*on_behalf_of, *consistency))),
            _ => None,
        }
    }
}

impl Table {
    /// Takes the next requests as one, if they are gets that differ only in their keys.
    pub(super) fn next_group(&mut self) -> Option<Request<DataRequest>> {
        let start = self.first_unsent;
        if start < self.alone_until || self.next_id - start < MIN_GETS as u64 {
            return None;
        }

        // Find the gets that are like the first one. They must follow it without a gap, because a group is a range of
        // ids.
        let first_call = self.calls.get(&start)?;
        let deadline = first_call.deadline;
        let (first, manner) = first_call.unsent_get()?;
        let alike = (start..self.next_id).take(MAX_GETS).map_while(|id| {
            let call = self.calls.get(&id)?;
            let (get, own_manner) = call.unsent_get()?;
            let apart = call.deadline.max(deadline) - call.deadline.min(deadline);

            let fits = own_manner == manner && get.namespace == first.namespace && apart <= SLACK;
            fits.then_some(get)
        });

        let size = alike.clone().count();
        if size < MIN_GETS {
            return None;
        }
        let mut keys = Vec::with_capacity(size);
        keys.extend(alike.cloned());

        // Each call keeps its own request, in case it must be sent again alone.
        self.first_unsent += size as u64;
        let due = Instant::now() + PATIENCE;
        self.wake_by(due);
        for id in start..self.first_unsent {
            if let Some(call) = self.calls.get_mut(&id)
                && let Stage::Unsent(request) = mem::replace(&mut call.stage, Stage::Sent)
            {
                call.stage = Stage::Grouped(request, due);
            }
        }

        let id = start + size as u64 * SIZE_UNIT;
        debug_assert_eq!(
            group(id),
            Some(start..self.first_unsent),
            "the id of a group names its gets"
        );

        let (on_behalf_of, consistency) = manner;
        Some(Request {
            context: context_until(deadline),
            id,
            message: DataRequest::Read {
                on_behalf_of,
                consistency,
                query: Query::GetMany(GetMany { keys }),
            },
        })
    }

    /// Hands out the reply to a group. Each get that it does not answer is sent again alone.
    pub(super) fn finish_group(&mut self, mut ids: Range<u64>, reply: Reply) {
        match reply {
            // Use the reply only if it has an entry. Without one, the namespace may be missing, which a get reports.
            Ok(DataResponse::Read(Ok(QueryReply::Found(found))))
                if found.entries.iter().any(Option::is_some) =>
            {
                for (entry, id) in found.entries.into_iter().zip(&mut ids) {
                    if !entry.as_ref().is_none_or(has_value) {
                        self.send_alone(id);
                        continue;
                    }

                    let reply = QueryReply::Entry(GetReply {
                        entry,
                        revision: found.revision,
                        staleness: found.staleness,
                    });
                    self.finish(id, Ok(DataResponse::Read(Ok(reply))));
                }
            }
            Ok(DataResponse::Read(Err(error))) if concerns_all(&error) => {
                for id in &mut ids {
                    self.finish(id, Ok(DataResponse::Read(Err(error.clone()))));
                }
            }
            _ => {}
        }

        // The arms above have consumed the ids that they handled. The rest go alone.
        ids.for_each(|id| self.send_alone(id));
    }

    /// Sends the gets of overdue groups alone. The first of the two replies counts.
    pub(super) fn split_overdue(&mut self, now: Instant) {
        let grouped = self.calls.iter().filter_map(|(id, call)| match call.stage {
            Stage::Grouped(_, due) => Some((*id, due)),
            _ => None,
        });

        for (id, due) in Vec::from_iter(grouped) {
            match due <= now {
                true => self.send_alone(id),
                false => self.wake_by(due),
            }
        }
    }

    /// Queues a get of a group again, and pauses the grouping. Does nothing if the get has left its group.
    fn send_alone(&mut self, id: u64) {
        if let Some(call) = self.calls.get_mut(&id)
            && matches!(call.stage, Stage::Grouped(..))
            && let Stage::Grouped(request, _) = mem::replace(&mut call.stage, Stage::Sent)
        {
            call.stage = Stage::Unsent(request);
            self.first_unsent = self.first_unsent.min(id);
            self.alone_until = self.next_id + PAUSE;
            self.wake_task();
        }
    }
}

/// Returns whether an entry has its whole value, and is not only a description.
fn has_value(entry: &Entry) -> bool {
    entry.bloom.is_none() && entry.value.len() as u64 == entry.size
}

/// Returns whether an error depends on neither the keys nor the size of the request.
fn concerns_all(error: &Error) -> bool {
    error.is_retryable() && !matches!(error, Error::Locked { .. } | Error::Overloaded { .. })
}
