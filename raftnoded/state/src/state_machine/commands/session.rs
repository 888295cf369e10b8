//! Opens a [session](crate::state_machine::apply::retry::session).

use std::time::Duration;

use crate::state_machine::layout::keys::{Due, Key};
use crate::state_machine::layout::record::{self, SessionRecord};
use crate::state_machine::layout::time;
use crate::state_machine::store::Store;

pub(crate) fn open(store: &mut Store<'_>, ttl: Duration) -> u64 {
    let id = store.index;
    let session = SessionRecord {
        owner: store.author.user,
        ttl,
        used: store.clock,
        due: time::after(store.ttl_time(), ttl),
        low: 1,
        saved: 0,
    };
    let due = Key::Deadline(session.due, Due::Session(id)).encode();
    store.batch.put(due, &[][..]);
    record::put(&mut store.batch, Key::Session(id), &session);
    id
}
