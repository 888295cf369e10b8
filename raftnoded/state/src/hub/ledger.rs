//! The ledger of jobs that clients have taken, and may store again.
//!
//! A worker may store a job on another connection than the one that took it, also at another member. Each member
//! applies each pop, so all of them know the credit of each namespace.
//!
//! # Caveats
//!
//! The ledger is in memory, and has sums instead of jobs. A worker does not report a job that succeeds, so a record of
//! each job would have to stay for as long as any job may run. After a restart, the ledger has only the pops that the
//! log replays.

use std::{collections::HashMap, sync::Arc};

use common::protocol::End;
use parking_lot::Mutex;
use raftnoded_base::limits::{JOB_GROWTH, MAX_CREDIT};

use crate::state_machine::Popped;

/// The most namespaces with credit. Then one of them loses it.
const MAX_NAMESPACES: usize = 4096;

/// The bytes that may be stored in the overdraft, because jobs were taken.
#[derive(Default, PartialEq, Eq)]
pub struct Credit(u64);

impl Credit {
    /// Adds the credit for a number of jobs that have this many bytes in all. One large job always counts in full.
    pub fn earn(&mut self, jobs: u64, bytes: u64) {
        let most = MAX_CREDIT.max(bytes + JOB_GROWTH).max(self.0);
        self.0 = (self.0 + bytes + jobs * JOB_GROWTH).min(most);
    }

    /// Spends this many bytes, and what else a number of jobs have earned. Returns whether the bytes were covered.
    pub fn spend(&mut self, jobs: u64, bytes: u64) -> bool {
        let is_covered = bytes <= self.0;
        if is_covered {
            self.0 = self.0.saturating_sub(bytes + jobs * JOB_GROWTH);
        }
        is_covered
    }
}

/// The credit of each namespace, with the end of its last pop from a list. Clones share it.
#[derive(Clone, Default)]
pub struct Ledger(Arc<Mutex<HashMap<String, Account>>>);

type Account = (Credit, Option<End>);

impl Ledger {
    /// Adds the credit for jobs.
    pub fn add(&self, popped: Vec<Popped>) {
        for jobs in popped {
            let mut all = self.0.lock();
            if all.len() == MAX_NAMESPACES && !all.contains_key(&jobs.namespace) {
                all.extract_if(|_, _| true).next();
            }
            let (credit, end) = all.entry(jobs.namespace).or_default();
            credit.earn(jobs.pops, jobs.bytes);
            *end = jobs.end.or(*end);
        }
    }

    /// Spends the credit of a job with this many bytes, and returns whether there was enough. A push to a list names
    /// its `end`, which must be that of the pops.
    pub fn spend(&self, namespace: &str, end: Option<End>, bytes: u64) -> bool {
        let mut all = self.0.lock();
        all.get_mut(namespace).is_some_and(|(credit, popped_end)| {
            (end.is_none() || end == *popped_end) && credit.spend(1, bytes)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_pop_pays_once_and_only_for_its_end() {
        let ledger = Ledger::default();
        ledger.add(vec![Popped {
            namespace: "jobs".to_owned(),
            end: Some(End::Front),
            pops: 2,
            bytes: 200,
        }]);
        assert!(!ledger.spend("other", None, 100));
        assert!(!ledger.spend("jobs", Some(End::Back), 100));
        assert!(ledger.spend("jobs", Some(End::Front), 100));
        assert!(ledger.spend("jobs", None, 100));
        assert!(!ledger.spend("jobs", None, 1));
    }

    #[test]
    fn credit_is_limited_but_covers_a_large_job() {
        let mut credit = Credit::default();
        credit.earn(1000, 1000);
        assert!(!credit.spend(1, MAX_CREDIT + 1));
        credit.earn(1, 2 * MAX_CREDIT);
        credit.earn(1, 1);
        assert!(credit.spend(1, 2 * MAX_CREDIT));
    }
}
