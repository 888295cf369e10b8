//! Reads of keys, and the views that they can use.

use common::{
    Error,
    protocol::{Browse, TypedList, WholeList, Window},
    types::{
        CloseView, Count, Get, GetInView, GetMany, GetRevision, List, OpenView, OperationKind,
    },
};
use raftnoded_state::state_machine::{KeyRange, cost::estimate::DataUse};

use super::{
    AnyQuery, CommandPayload, CommandRules, Cost, Footprint, Label, Plan, QueryPayload, QueryRules,
    Shape, bloom::check_items,
};
use crate::service::limits::{check_count, check_key, check_prefix};

impl QueryPayload for Get {
    const RULES: QueryRules<Self> = QueryRules {
        limits: |get| check_get(get).map(drop),
        rights: |get, user| user.read(&get.namespace, &get.key),
        parts: |get| 1 + get.items.len(),
        plan: |get| Plan::Key(get),
        activity: |get| Label::query(OperationKind::Get, Footprint::key(&get.namespace, &get.key)),
    };
}

/// A get in a transaction or run.
impl CommandPayload for Get {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |get, _| check_get(get),
        rights: <Self as AnyQuery>::rights,
        cost: |get, uses| {
            uses(DataUse::Returns(&get.namespace, &get.key));
            Cost::NO_GROWTH.with_parts(get.items.len())
        },
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |_| None,
        activity: <Self as AnyQuery>::activity,
    };
}

/// Returns the size of the key and the items.
fn check_get(get: &Get) -> Result<usize, Error> {
    check_key(&get.namespace, &get.key)?;
    Ok(get.key.len() + check_items(&get.items)?)
}

impl QueryPayload for GetMany {
    const RULES: QueryRules<Self> = QueryRules {
        limits: |many| many.keys.iter().try_for_each(AnyQuery::limits),
        rights: |many, user| {
            let mut keys = many.keys.iter();
            keys.try_for_each(|get| AnyQuery::rights(get, user))
        },
        parts: |many| many.keys.iter().map(AnyQuery::parts).sum(),
        plan: |_| Plan::Keys,
        activity: |many| Label::query(OperationKind::Read, Footprint::Gets(&many.keys)),
    };
}

impl QueryPayload for GetInView {
    const RULES: QueryRules<Self> = QueryRules {
        limits: |get| get.many.limits(),
        rights: |get, user| get.many.rights(user),
        parts: |get| get.many.parts(),
        plan: |get| Plan::InView(get.view),
        activity: |get| get.many.activity(),
    };
}

impl QueryPayload for List {
    const RULES: QueryRules<Self> = QueryRules {
        limits: |list| {
            let ends = [&list.start, &list.end].into_iter().flatten();
            let mut keys = ends.chain([&list.prefix]);
            keys.try_for_each(|key| check_prefix(&list.namespace, key))
        },
        rights: |list, user| user.read(&list.namespace, list),
        parts: |_| 0,
        plan: |list| list.view.map_or(Plan::Lookup, Plan::InView),
        activity: |list| {
            let footprint = Footprint::key(&list.namespace, &list.prefix);
            Label::query(OperationKind::List, footprint)
        },
    };
}

impl QueryPayload for TypedList {
    const RULES: QueryRules<Self> = QueryRules {
        limits: |list| list.0.limits(),
        rights: |list, user| list.0.rights(user),
        parts: |list| list.0.parts(),
        plan: |list| list.0.plan(),
        activity: |list| list.0.activity(),
    };
}

impl QueryPayload for WholeList {
    const RULES: QueryRules<Self> = QueryRules {
        limits: |list| list.0.limits(),
        rights: |list, user| list.0.rights(user),
        parts: |list| list.0.parts(),
        plan: |list| list.0.plan(),
        activity: |list| list.0.activity(),
    };
}

/// Returns the keys that a window names.
fn keys_of(window: &Window) -> &[bytes::Bytes] {
    match window {
        Window::First | Window::Last => &[],
        Window::Around(key) => std::slice::from_ref(key),
        Window::Keys(keys) => keys,
    }
}

impl QueryPayload for Browse {
    const RULES: QueryRules<Self> = QueryRules {
        limits: |browse| {
            check_count("a page", browse.parts(), Self::ITEMS, "keys; ask for fewer")?;
            let mut keys = keys_of(&browse.window).iter().chain([&browse.prefix]);
            keys.try_for_each(|key| check_prefix(&browse.namespace, key))
        },
        rights: |browse, user| user.read(&browse.namespace, KeyRange::with_prefix(&browse.prefix)),
        parts: |browse| keys_of(&browse.window).len(),
        plan: |_| Plan::Lookup,
        activity: |browse| {
            let footprint = Footprint::key(&browse.namespace, &browse.prefix);
            Label::query(OperationKind::List, footprint)
        },
    };
}

impl QueryPayload for Count {
    const RULES: QueryRules<Self> = QueryRules {
        limits: |count| check_prefix(&count.namespace, &count.prefix),
        rights: |count, user| user.read(&count.namespace, count),
        parts: |_| 0,
        // The record of a namespace has the number of all its keys.
        plan: |count| {
            if count.prefix.is_empty() {
                Plan::Lookup
            } else {
                Plan::Scan
            }
        },
        activity: |count| {
            let footprint = Footprint::key(&count.namespace, &count.prefix);
            Label::query(OperationKind::Read, footprint)
        },
    };
}

impl QueryPayload for GetRevision {
    const RULES: QueryRules<Self> = QueryRules::of_cluster(|_, _| Ok(()), |_| Plan::Revision);
}

impl QueryPayload for OpenView {
    // Each read from the view is checked.
    const RULES: QueryRules<Self> = QueryRules::of_cluster(|_, _| Ok(()), |_| Plan::OpenView);
}

impl QueryPayload for CloseView {
    // Only its owner knows the id of a view.
    const RULES: QueryRules<Self> =
        QueryRules::of_cluster(|_, _| Ok(()), |close: &Self| Plan::CloseView(close.view));
}
