//! All settings of a namespace at once.

use common::{
    Error,
    protocol::{Configure, DescribeSettings, PreviewSettings, Recipient},
    types::{Change, OperationKind},
};

use super::{
    Audit, CommandPayload, CommandRules, Cost, Footprint, Label, Plan, Prerequisite, QueryPayload,
    QueryRules, Shape, history::check_history,
};
use crate::service::limits::{check_key_ttl, check_name, invalid};

fn check(change: &Configure) -> Result<(), Error> {
    check_name(change.name())?;
    if change.evict == Some(false) && change.evicts() {
        return Err(invalid(
            "a policy turns eviction on; omit it to turn eviction off",
        ));
    }
    if let Change::Set(ttl) = change.limits.default_ttl {
        if change.recipient == Recipient::NewForEtcd {
            return Err(invalid("an etcd namespace has no default TTL"));
        }
        check_key_ttl(ttl)?;
    }
    check_history(change.history_age, change.history_bytes)
}

impl CommandPayload for Box<Configure> {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |change, _| check(change).map(|()| 0),
        rights: |change, user| user.manage(change.name()),
        // A change can be what makes room in a full cluster.
        cost: |change, _| {
            if change.creates() {
                Cost::adds(0)
            } else {
                Cost::NO_GROWTH
            }
        },
        shape: |_| Shape::Plain,
        prerequisite: |change| {
            (change.names_history() && !change.creates()).then_some(Prerequisite::Expiry)
        },
        audit: |change| {
            let action = if change.creates() {
                "create namespace"
            } else if change.names_history() {
                "change history"
            } else {
                "change namespace"
            };
            Some(Audit::before(action, change.name()))
        },
        activity: |change| {
            let name = if change.creates() {
                "create namespace"
            } else {
                "set namespace"
            };
            Label::write(name, Footprint::Namespace(change.name()))
        },
    };
}

impl QueryPayload for PreviewSettings {
    const RULES: QueryRules<Self> = QueryRules {
        limits: |preview| check(&preview.0),
        rights: |preview, user| user.manage(preview.0.name()),
        parts: |_| 0,
        plan: |_| Plan::Scan,
        activity: |_| Label::query(OperationKind::Read, Footprint::Cluster),
    };
}

impl QueryPayload for DescribeSettings {
    const RULES: QueryRules<Self> = QueryRules {
        limits: |describe| check_name(&describe.namespace),
        rights: |describe, user| user.describe(&describe.namespace),
        parts: |_| 0,
        plan: |_| Plan::Lookup,
        activity: |_| Label::query(OperationKind::Read, Footprint::Cluster),
    };
}
