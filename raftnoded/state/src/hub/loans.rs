//! The credit that popped jobs lend to all Redis clients of their namespace.
//!
//! A worker may store a job again on another connection than the one that took it, also at another member. Each member
//! applies each pop, so all of them know the loans.
//!
//! # Caveats
//!
//! The loans are in memory. After a restart, there are only those that the log replays.

use std::{collections::HashMap, sync::Arc};

use common::protocol::End;
use parking_lot::Mutex;

use crate::{
    limits::{JOB_GROWTH, MAX_LOAN},
    state_machine::Popped,
};

/// The most namespaces with a loan. Then one of them loses it.
const MAX_NAMESPACES: usize = 4096;

#[derive(Default)]
struct Loan {
    bytes: u64,
    /// The end of the last pop from a list.
    end: Option<End>,
}

/// The loans of all namespaces. Clones share them.
#[derive(Clone, Default)]
pub struct Loans(Arc<Mutex<HashMap<String, Loan>>>);

impl Loans {
    /// Adds the credit for jobs.
    pub fn add(&self, popped: Vec<Popped>) {
        for jobs in popped {
            let mut all = self.0.lock();
            if all.len() == MAX_NAMESPACES && !all.contains_key(&jobs.namespace) {
                all.extract_if(|_, _| true).next();
            }
            let loan = all.entry(jobs.namespace).or_default();
            loan.bytes = (loan.bytes + jobs.bytes + jobs.pops * JOB_GROWTH).min(MAX_LOAN);
            loan.end = jobs.end.or(loan.end);
        }
    }

    /// Takes the credit for jobs with this many bytes, and returns whether there was enough. A push to a list names
    /// its `end`, which must be that of the pops.
    pub fn borrow(&self, namespace: &str, end: Option<End>, bytes: u64) -> bool {
        let mut all = self.0.lock();
        let suits = |loan: &&mut Loan| loan.bytes >= bytes && (end.is_none() || end == loan.end);
        let loan = all.get_mut(namespace).filter(suits);
        loan.map(|loan| loan.bytes = loan.bytes.saturating_sub(bytes + JOB_GROWTH))
            .is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_pop_lends_once_and_only_to_its_end() {
        let loans = Loans::default();
        loans.add(vec![Popped {
            namespace: "jobs".to_owned(),
            end: Some(End::Front),
            pops: 2,
            bytes: 200,
        }]);
        assert!(!loans.borrow("other", None, 100));
        assert!(!loans.borrow("jobs", Some(End::Back), 100));
        assert!(loans.borrow("jobs", Some(End::Front), 100));
        assert!(loans.borrow("jobs", None, 100));
        assert!(!loans.borrow("jobs", None, 1));
    }
}
