//! Leases. The state machine refuses a lease to other users. The rights to its keys are checked with the state.

use common::{
    Error,
    types::{
        DescribeLease, GrantLease, KeepAliveLease, ListLeases, MAX_TTL, MIN_LEASE_TTL,
        OperationKind, RevokeLease,
    },
};

use super::{
    Audit, Bounds, Checked, Claim, CommandRules, Cost, Label, Place, Plan, QueryRules, Rights, Uses,
};
use crate::service::limits::check_ttl;

impl CommandRules for GrantLease {
    fn limits(&self, _: &Bounds) -> Result<usize, Error> {
        check_ttl(self.ttl, MIN_LEASE_TTL, MAX_TTL)?;
        Ok(0)
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.write_anywhere()
    }

    fn cost(&self, _: Uses<'_, '_>) -> Cost {
        // Each lock has a lease.
        Cost::adds(0).claiming(Claim::Work)
    }

    fn audit(&self) -> Option<Audit> {
        None
    }

    fn activity(&self) -> Label<'_> {
        Label::write("lease grant", Place::Cluster)
    }
}

impl CommandRules for KeepAliveLease {
    fn limits(&self, _: &Bounds) -> Result<usize, Error> {
        Ok(0)
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.write_anywhere()
    }

    fn cost(&self, _: Uses<'_, '_>) -> Cost {
        Cost::NO_GROWTH
    }

    fn audit(&self) -> Option<Audit> {
        None
    }

    fn activity(&self) -> Label<'_> {
        Label::write("lease keep-alive", Place::Cluster)
    }
}

impl CommandRules for RevokeLease {
    fn limits(&self, _: &Bounds) -> Result<usize, Error> {
        Ok(0)
    }

    fn rights(&self, _: &Rights<'_>) -> Checked {
        Ok(())
    }

    fn cost(&self, _: Uses<'_, '_>) -> Cost {
        Cost::NO_GROWTH
    }

    fn audit(&self) -> Option<Audit> {
        None
    }

    fn activity(&self) -> Label<'_> {
        Label::write("lease revoke", Place::Cluster)
    }
}

impl QueryRules for ListLeases {
    fn limits(&self) -> Result<(), Error> {
        Ok(())
    }

    fn rights(&self, _: &Rights<'_>) -> Checked {
        Ok(())
    }

    fn parts(&self) -> usize {
        0
    }

    fn plan(&self) -> Plan<'_> {
        Plan::Scan
    }

    fn activity(&self) -> Label<'_> {
        Label::query(OperationKind::Read, Place::Cluster)
    }
}

impl QueryRules for DescribeLease {
    fn limits(&self) -> Result<(), Error> {
        Ok(())
    }

    fn rights(&self, _: &Rights<'_>) -> Checked {
        Ok(())
    }

    fn parts(&self) -> usize {
        0
    }

    fn plan(&self) -> Plan<'_> {
        Plan::Lookup
    }

    fn activity(&self) -> Label<'_> {
        Label::query(OperationKind::Read, Place::Cluster)
    }
}
