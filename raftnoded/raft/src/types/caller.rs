//! The callers of writes. The state machine answers each one directly, so no other task has to relay the answer.

use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use openraft::{
    errors::ClientWriteError,
    raft::{ClientWriteResult, responder},
};
use raftnoded_state::state_machine::Reply;
use tokio::sync::oneshot;

use super::{TypeConfig, errors::ProposeError};

pub(crate) type Answer = Result<Reply, ProposeError>;

/// The memory of a write. It is part of a total until it is dropped.
pub(crate) struct Room {
    bytes: usize,
    total: Arc<AtomicUsize>,
}

impl Room {
    /// Adds `bytes` to the total, unless that would exceed `max`.
    pub(crate) fn take(total: &Arc<AtomicUsize>, bytes: usize, max: usize) -> Option<Self> {
        let add = |sum: usize| Some(sum + bytes).filter(|sum| *sum <= max);
        total.fetch_update(Relaxed, Relaxed, add).ok()?;
        let total = Arc::clone(total);
        Some(Self { bytes, total })
    }
}

impl Drop for Room {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Relaxed);
    }
}

/// Stands for the task that waits for the answer to a write.
///
/// If it is dropped without an answer, the outcome of the write is unknown.
pub(crate) struct Caller {
    pub answer: oneshot::Sender<Answer>,
    pub room: Option<Room>,
}

impl Caller {
    pub(crate) fn answer(self, answer: Answer) {
        // Free the memory first, because the caller may send its next write as soon as it has the answer.
        drop(self.room);
        let _ = self.answer.send(answer);
    }
}

/// Signals the end of a batch. Nothing is ever sent: each write of the batch holds a clone, so the channel closes when
/// the last write has ended.
pub(crate) type Unfinished = Arc<oneshot::Sender<Infallible>>;

/// The form in which openraft keeps a [`Caller`] until the write has a result.
pub struct Responder<T> {
    caller: Caller,
    /// openraft wants a responder for every `T`, but uses only one.
    to_answer: fn(T) -> Answer,
    _batch: Unfinished,
}

impl Responder<ClientWriteResult<TypeConfig>> {
    pub(crate) fn new(caller: Caller, batch: &Unfinished) -> Self {
        Self {
            caller,
            to_answer,
            _batch: Arc::clone(batch),
        }
    }
}

impl<T: 'static> responder::Responder<TypeConfig, T> for Responder<T> {
    fn on_complete(self, result: T) {
        self.caller.answer((self.to_answer)(result));
    }
}

fn to_answer(result: ClientWriteResult<TypeConfig>) -> Answer {
    match result {
        Ok(written) => written.data.ok_or_else(|| ProposeError::Unknown {
            reason: "the entry was applied without a reply".to_owned(),
        }),
        // openraft returns this before it appends: nothing was written.
        Err(ClientWriteError::ForwardToLeader(_)) => Err(ProposeError::NotLeader),
        Err(error) => Err(ProposeError::Unknown {
            reason: error.to_string(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use openraft::{errors::ForwardToLeader, raft::responder::Responder as _};
    use tokio::sync::oneshot::error::TryRecvError::{Closed, Empty};

    use super::*;

    #[test]
    fn a_batch_ends_and_frees_its_memory_even_if_a_write_gets_no_result() {
        let total = Arc::default();
        let (unfinished, mut end) = oneshot::channel();
        let unfinished = Arc::new(unfinished);
        let [(refused, mut refusal), (dropped, mut silence)] = [1, 2].map(|bytes| {
            let ((answer, reply), room) = (oneshot::channel(), Room::take(&total, bytes, 3));
            (Responder::new(Caller { answer, room }, &unfinished), reply)
        });
        drop(unfinished);
        assert!(Room::take(&total, 1, 3).is_none());

        refused.on_complete(Err(ForwardToLeader::empty().into()));
        assert_eq!(refusal.try_recv(), Ok(Err(ProposeError::NotLeader)));
        assert_eq!((total.load(Relaxed), end.try_recv()), (2, Err(Empty)));

        drop(dropped);
        assert_eq!(silence.try_recv(), Err(Closed));
        assert_eq!((total.load(Relaxed), end.try_recv()), (0, Err(Closed)));
    }
}
