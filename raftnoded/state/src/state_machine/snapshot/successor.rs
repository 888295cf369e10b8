//! The changes that make a state the first one of another cluster.

use common::snapshot::Header;
use raftnoded_base::engine::Record;

use crate::state_machine::commands::schedule;
use crate::state_machine::derived::history;
use crate::state_machine::layout::keys::{Due, Key};
use crate::state_machine::layout::record::{self, TokenRecord};
use crate::state_machine::layout::time::{Outages, Times};

/// A new cluster that starts with the state of another one. Its schedules are paused.
pub struct Successor {
    /// The header of its first state.
    pub header: Header,
    /// The date at which it starts.
    pub date: u64,
    /// After a recovery, the last revision of the surviving member, whose histories it continues. With `None`, its
    /// histories start at `date`.
    pub survived: Option<u64>,
    /// Whether TTLs continue where the state has left them. Otherwise its age counts as an outage at the first start.
    pub keeps_expired: bool,
}

impl Successor {
    /// Returns the revision of its first state. Each later change has a higher revision.
    pub fn beyond(&self) -> u64 {
        self.header.applied.map_or(0, |position| position.index)
    }

    /// Returns a record for the new cluster, unless that omits it. A damaged one stays, and is reported when it is used.
    pub(super) fn adapt(&self, (place, mut stored): Record) -> Option<Record> {
        match Key::decode(&place) {
            // Tokens share their time with the keys, and whoever asks for expired keys does not ask for longer rights.
            Ok(key @ Key::Token(_)) if self.keeps_expired => {
                let token = record::decode::<TokenRecord>(key, &stored);
                if token.is_ok_and(|token| token.ends.is_some()) {
                    return None;
                }
            }
            Ok(Key::Deadline(_, Due::Token(_))) if self.keeps_expired => return None,

            Ok(key @ Key::Epoch) => {
                if let Ok(times) = record::decode(key, &stored) {
                    stored = record::encode(&self.adapt_times(times));
                }
            }
            _ => {}
        }

        let record = schedule::paused((place, stored));
        Some(history::for_new_cluster(
            record,
            self.beyond(),
            self.date,
            self.survived,
        ))
    }

    fn adapt_times(&self, times: Times) -> Times {
        // A state of an earlier level does not say whether its date is certain, and it nearly always is.
        let mut outages = times.outages.unwrap_or(Outages {
            millis: 0,
            counts_next: true,
        });
        outages.counts_next &= !self.keeps_expired;

        let outages = Some(outages);
        Times { outages, ..times }
    }
}
