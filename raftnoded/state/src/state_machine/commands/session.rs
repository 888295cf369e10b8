use std::time::Duration;

use crate::state_machine::apply::{applier::Applier, retry::session};
use crate::state_machine::layout::keys::{Due, Key};
use crate::state_machine::layout::record::SessionRecord;
use crate::state_machine::layout::time;

pub(crate) fn open(applier: &mut Applier<'_>, ttl: Duration) -> u64 {
    let id = applier.index;
    let session = SessionRecord {
        owner: applier.author.user,
        ttl,
        used: applier.clock,
        due: time::after(applier.clock, ttl),
        low: 1,
        saved: 0,
    };
    let due = Key::Deadline(session.due, Due::Session(id)).encode();
    applier.batch.put(due, &[][..]);
    session::store(&mut applier.batch, id, &session, &[]);
    id
}
