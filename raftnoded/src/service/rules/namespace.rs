//! Namespaces and their settings.

use common::{
    Error,
    protocol::SetNotifications,
    types::{
        Change, CreateNamespace, DeleteNamespace, DescribeNamespace, ListNamespaces, OperationKind,
        SetNamespace,
    },
};
use raftnoded_state::state_machine::KeyRange;

use super::{
    Audit, Class, CommandPayload, CommandRules, Cost, Footprint, Label, Plan, QueryPayload,
    QueryRules, Shape,
};
use crate::service::limits::{check_key_ttl, check_name};

/// The most namespaces whose notifications one command sets.
const MAX_NOTIFIED: usize = 32;

impl CommandPayload for CreateNamespace {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |create, _| {
            check_name(&create.name)?;
            create.settings.default_ttl.map_or(Ok(()), check_key_ttl)?;
            Ok(0)
        },
        rights: |create, user| user.manage(&create.name),
        cost: |_, _| Cost::adds(0),
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |create| Some(Audit::before("create namespace", &create.name)),
        activity: |create| Label::write("create namespace", Footprint::Namespace(&create.name)),
    };
}

impl CommandPayload for SetNamespace {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |set, _| {
            check_name(&set.name)?;
            match set.default_ttl {
                Change::Set(ttl) => check_key_ttl(ttl)?,
                Change::Keep | Change::Clear => {}
            }
            Ok(0)
        },
        rights: |set, user| user.manage(&set.name),
        // A quota can stop the tenant that fills the cluster.
        cost: |_, _| Cost::NO_GROWTH,
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |set| Some(Audit::before("change namespace", &set.name)),
        activity: |set| Label::write("set namespace", Footprint::Namespace(&set.name)),
    };
}

impl CommandPayload for SetNotifications {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |set, _| {
            if set.namespaces.len() > MAX_NOTIFIED {
                return Err(Error::over_limit(format!(
                    "a command sets the notifications of at most {MAX_NOTIFIED} namespaces"
                )));
            }
            set.namespaces
                .iter()
                .try_for_each(|name| check_name(name))
                .map(|()| 0)
        },
        // Applications set it when they start, and have no right to manage.
        rights: |set, user| {
            set.namespaces
                .iter()
                .try_for_each(|name| user.write(name, KeyRange::ALL))
        },
        cost: |_, _| Cost::adds(0).with_class(Class::Work),
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |_| Label::write("set notifications", Footprint::Cluster),
    };
}

impl CommandPayload for DeleteNamespace {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |delete, _| {
            check_name(&delete.name)?;
            Ok(0)
        },
        rights: |delete, user| user.manage(&delete.name),
        cost: |_, _| Cost::NO_GROWTH,
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |delete| Some(Audit::before("delete namespace", &delete.name)),
        activity: |delete| Label::write("delete namespace", Footprint::Namespace(&delete.name)),
    };
}

impl QueryPayload for DescribeNamespace {
    const RULES: QueryRules<Self> = QueryRules {
        limits: |describe| check_name(&describe.name),
        rights: |describe, user| user.describe(&describe.name),
        parts: |_| 0,
        plan: |_| Plan::Lookup,
        activity: |_| Label::query(OperationKind::Read, Footprint::Cluster),
    };
}

impl QueryPayload for ListNamespaces {
    // The reply has only the namespaces that the user may describe.
    const RULES: QueryRules<Self> = QueryRules::of_cluster(|_, _| Ok(()), |_| Plan::Scan);
}
