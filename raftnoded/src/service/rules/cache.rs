//! Caches.

use common::{
    protocol::{DescribeCaches, ListCaches, NoteReads, SetEviction, SetEvictionPolicy},
    types::Grant,
};
use raftnoded_base::limits::MAX_NOTED_KEYS;

use super::{
    Audit, CommandPayload, CommandRules, Cost, Footprint, Label, Plan, QueryPayload, QueryRules,
    Shape,
};
use crate::service::limits::{check_count, check_key_bytes, check_name};

impl CommandPayload for SetEviction {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |set, _| check_name(&set.namespace).map(|()| 0),
        rights: |set, user| user.manage(&set.namespace),
        // It can be what makes room in a full cluster.
        cost: |_, _| Cost::NO_GROWTH,
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |set| Some(Audit::before("change namespace", &set.namespace)),
        activity: |set| Label::write("set eviction", Footprint::Namespace(&set.namespace)),
    };
}

impl CommandPayload for SetEvictionPolicy {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |set, _| check_name(&set.namespace).map(|()| 0),
        rights: |set, user| user.manage(&set.namespace),
        cost: |_, _| Cost::NO_GROWTH,
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |set| Some(Audit::before("change namespace", &set.namespace)),
        activity: |set| Label::write("set eviction", Footprint::Namespace(&set.namespace)),
    };
}

impl CommandPayload for Box<NoteReads> {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |reads, _| {
            let count = reads.keys.len();
            check_count("a report", count, MAX_NOTED_KEYS, "keys; send several")?;
            reads.keys.iter().try_for_each(|key| check_key_bytes(key))?;
            check_name(&reads.namespace).map(|()| 0)
        },
        // Only members send it.
        rights: |_, user| user.has(&Grant::Admin),
        // Reads must not use up the reserve of a full cluster.
        cost: |reads, _| Cost::adds(0).with_parts(reads.keys.len()),
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |reads| Label::write("note reads", Footprint::Namespace(&reads.namespace)),
    };
}

impl QueryPayload for ListCaches {
    // The reply has only the caches that the user may describe.
    const RULES: QueryRules<Self> = QueryRules::of_cluster(|_, _| Ok(()), |_| Plan::Scan);
}

impl QueryPayload for DescribeCaches {
    // The reply has only the caches that the user may describe.
    const RULES: QueryRules<Self> = QueryRules::of_cluster(|_, _| Ok(()), |_| Plan::Scan);
}
