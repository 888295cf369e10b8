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
    /// Returns the revision of its first state. All of its own changes have higher ones.
    pub fn beyond(&self) -> u64 {
        self.header.applied.map_or(0, |position| position.index)
    }

    pub(super) fn adapter(&self) -> Adapter<'_> {
        Adapter {
            successor: self,
            today: None,
        }
    }
}

/// Changes the records of one state. It must see them in key order, where the times precede the tokens.
pub(super) struct Adapter<'a> {
    successor: &'a Successor,
    /// The TTL time that the old cluster would have now, if the new one will not count up to it.
    today: Option<u64>,
}

impl Adapter<'_> {
    /// Returns a record for the new cluster, unless that omits it. A damaged one stays, and is reported when it is used.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "other records have nothing to do with expiry"
    )]
    pub(super) fn adapt(&mut self, (place, mut stored): Record) -> Option<Record> {
        // Whoever asks for expired keys does not ask for expired rights.
        let has_passed = |end: u64| self.today.is_some_and(|today| end <= today);
        match Key::decode(&place) {
            Ok(key @ Key::Token(_)) => {
                let token = record::decode::<TokenRecord>(key, &stored);
                if token.is_ok_and(|token| token.ends.is_some_and(has_passed)) {
                    return None;
                }
            }
            Ok(Key::Deadline(end, Due::Token(_))) if has_passed(end) => return None,
            Ok(key @ Key::Epoch) => {
                if let Ok(times) = record::decode(key, &stored) {
                    stored = record::encode(&self.adapt_times(times));
                }
            }
            _ => {}
        }

        let Successor { date, survived, .. } = *self.successor;
        let record = schedule::paused((place, stored));
        Some(history::for_new_cluster(
            record,
            self.successor.beyond(),
            date,
            survived,
        ))
    }

    fn adapt_times(&mut self, times: Times) -> Times {
        // A state of an earlier level does not say whether its date is certain, and it nearly always is.
        let mut outages = times.outages.unwrap_or(Outages {
            millis: 0,
            counts_next: true,
        });

        if self.successor.keeps_expired {
            outages.counts_next = false;
            self.today = Some(times.ttl_time(times.epoch.clock(self.successor.date)));
        }

        let outages = Some(outages);
        Times { outages, ..times }
    }
}
