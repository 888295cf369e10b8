//! Leases. The state machine refuses a lease to other users. The rights to its keys are checked with the state.

use common::{
    protocol::FirstPlace,
    types::{
        DescribeLease, GrantLease, KeepAliveLease, ListLeases, MAX_TTL, MIN_LEASE_TTL,
        OperationKind, RevokeLease,
    },
};
use raftnoded_state::state_machine::KeyRange;

use super::{
    Class, CommandPayload, CommandRules, Cost, Footprint, Label, Plan, Prerequisite, QueryPayload,
    QueryRules, RevokedLease, Shape,
};
use crate::service::limits::{check_prefix, check_ttl};

impl CommandPayload for GrantLease {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |grant, _| {
            check_ttl(grant.ttl, MIN_LEASE_TTL, MAX_TTL)?;
            Ok(0)
        },
        rights: |_, user| user.write_anywhere(),
        // Each lock has a lease.
        cost: |_, _| Cost::adds(0).with_class(Class::Work),
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |_| Label::write("lease grant", Footprint::Cluster),
    };
}

impl CommandPayload for KeepAliveLease {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |_, _| Ok(0),
        rights: |_, user| user.write_anywhere(),
        cost: |_, _| Cost::NO_GROWTH,
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |_| Label::write("lease keep-alive", Footprint::Cluster),
    };
}

impl CommandPayload for RevokeLease {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |_, _| Ok(0),
        rights: |_, _| Ok(()),
        cost: |_, _| Cost::NO_GROWTH,
        shape: |_| Shape::Plain,
        prerequisite: |revoke| Some(Prerequisite::Revocation(RevokedLease::Native(revoke.id))),
        audit: |_| None,
        activity: |_| Label::write("lease revoke", Footprint::Cluster),
    };
}

impl QueryPayload for ListLeases {
    const RULES: QueryRules<Self> = QueryRules::of_cluster(|_, _| Ok(()), |_| Plan::Scan);
}

impl QueryPayload for DescribeLease {
    const RULES: QueryRules<Self> = QueryRules::of_cluster(|_, _| Ok(()), |_| Plan::Lookup);
}

impl QueryPayload for FirstPlace {
    const RULES: QueryRules<Self> = QueryRules {
        limits: |query| check_prefix(&query.namespace, &query.prefix),
        rights: |query, user| user.read(&query.namespace, KeyRange::with_prefix(&query.prefix)),
        parts: |_| 0,
        plan: |_| Plan::Lookup,
        activity: |query| {
            let footprint = Footprint::key(&query.namespace, &query.prefix);
            Label::query(OperationKind::Read, footprint)
        },
    };
}
