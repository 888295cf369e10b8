//! The requests of etcd clients, and the namespaces and tokens for them.

use common::{
    Error,
    protocol::etcd::{
        Action, Content, CreateNamespace, CreateToken, ListTenants, Operation, Txn, Write,
    },
    types::{ChangeAccess, Grant, MIN_LEASE_TTL, OperationKind},
};
use raftnoded_base::limits::{MAX_ETCD_LEASE_TTL, MAX_ETCD_PARTS, max_etcd_value};
use raftnoded_state::state_machine::{KeyRange, cost::estimate::DataUse};

use super::{
    AnyCommand, Audit, Checked, Class, CommandPayload, CommandRules, Cost, Footprint, Label, Plan,
    Prerequisite, QueryPayload, QueryRules, RevokedLease, Rights, Shape, Uses,
};
use crate::service::limits::{
    check_count, check_key_bytes, check_name, check_size, check_ttl, invalid,
};

impl CommandPayload for CreateNamespace {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |create, bounds| match create.0.settings.default_ttl {
            Some(_) => Err(invalid("an etcd namespace has no default TTL")),
            None => create.0.limits(bounds),
        },
        rights: |create, user| create.0.rights(user),
        cost: |create, uses| create.0.cost(uses),
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |create| create.0.audit(),
        activity: |create| create.0.activity(),
    };
}

impl CommandPayload for CreateToken {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |create, bounds| {
            check_name(&create.namespace)?;
            match create.token.user {
                Some(_) => ChangeAccess::CreateToken(create.token.clone()).limits(bounds),
                None => Err(invalid("a token for etcd clients needs a user")),
            }
        },
        rights: |_, user| user.has(&Grant::Admin),
        cost: |_, _| Cost::adds(0).with_class(Class::Control),
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |create| {
            let (user, namespace) = (create.token.user.as_ref()?, &create.namespace);
            let subject = format!("user {user}, etcd namespace {namespace}");
            Some(Audit::before("create token", subject))
        },
        activity: |_| Label::write("create token", Footprint::Cluster),
    };
}

impl QueryPayload for ListTenants {
    // The reply has only what the user may see.
    const RULES: QueryRules<Self> = QueryRules::of_cluster(|_, _| Ok(()), |_| Plan::Scan);
}

impl CommandPayload for Write {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |write, bounds| {
            check_name(&write.namespace)?;
            match &write.action {
                Action::Txn(txn) => {
                    check_parts(txn)?;
                    for operation in &txn.0 {
                        if let Operation::Put(put) = operation {
                            check_key_bytes(&put.key)?;
                            let size = put.value.as_ref().map_or(0, |it| it.len());
                            check_size("value", size, max_etcd_value(bounds.max_value_bytes))?;
                        }
                    }
                }
                Action::Grant { ttl, .. } => check_ttl(*ttl, MIN_LEASE_TTL, MAX_ETCD_LEASE_TTL)?,
                Action::Compact(_) | Action::KeepAlive(_) | Action::Revoke(_) => {}
            }
            Ok(0)
        },
        rights: |write, user| {
            match &write.action {
                Action::Txn(txn) => rights_of(&write.namespace, txn, user),
                Action::Compact(_) => user.write(&write.namespace, KeyRange::ALL),
                Action::Grant { .. } | Action::KeepAlive(_) => user.write_in(&write.namespace),
                // That depends on the owner and the keys of the lease.
                Action::Revoke(_) => Ok(()),
            }
        },
        cost: |write, uses| {
            match &write.action {
                Action::Txn(txn) => {
                    let costs = txn.0.iter().map(|it| cost_of(&write.namespace, it, uses));
                    Cost {
                        parts: txn.parts(),
                        ..Cost::of_all(costs)
                    }
                }
                // Each lock has a lease.
                Action::Grant { .. } => Cost::adds(0).with_class(Class::Work),
                Action::Compact(_) | Action::KeepAlive(_) | Action::Revoke(_) => Cost::NO_GROWTH,
            }
        },
        shape: |write| match &write.action {
            // A rehearsal does not have the latest changes in a history.
            Action::Txn(txn) if !txn.reads_past() => Shape::Whole,
            Action::Txn(_)
            | Action::Grant { .. }
            | Action::Compact(_)
            | Action::KeepAlive(_)
            | Action::Revoke(_) => Shape::Plain,
        },
        prerequisite: |write| {
            let Action::Revoke(id) = write.action else {
                return None;
            };
            let lease = RevokedLease::Etcd(&write.namespace, id);
            Some(Prerequisite::Revocation(lease))
        },
        audit: |write| {
            let Action::Compact(revision) = write.action else {
                return None;
            };
            let subject = format!("{} up to revision {revision}", write.namespace);
            Some(Audit::after("compact etcd namespace", subject))
        },
        activity: |write| {
            let whole = Footprint::Namespace(&write.namespace);
            match &write.action {
                Action::Txn(txn) => label_of(&write.namespace, txn),
                Action::Compact(_) => Label::write("compact", whole),
                Action::Grant { .. } => Label::write("lease grant", whole),
                Action::KeepAlive(_) => Label::write("lease keep-alive", whole),
                Action::Revoke(_) => Label::write("lease revoke", whole),
            }
        },
    };
}

pub(in crate::service) fn check_parts(txn: &Txn) -> Result<(), Error> {
    let parts = "operations and comparisons; send several";
    check_count("a transaction", txn.parts(), MAX_ETCD_PARTS, parts)
}

/// Checks the operations of all branches. A range needs the longest prefix that contains it.
pub(in crate::service) fn rights_of(namespace: &str, txn: &Txn, user: &Rights<'_>) -> Checked {
    txn.0.iter().try_for_each(|operation| match operation {
        Operation::Range(range) => user.read(namespace, &range.keys),
        Operation::Put(put) => user.write(namespace, &put.key),
        Operation::Delete(delete) => user.write(namespace, &delete.keys),
        Operation::Branch(branch) => {
            let mut compared = branch.compare.iter();
            compared.try_for_each(|(keys, _)| user.read(namespace, keys))
        }
    })
}

fn cost_of<'a>(namespace: &'a str, operation: &'a Operation, uses: Uses<'_, 'a>) -> Cost {
    match operation {
        Operation::Put(put) if put.previous => uses(DataUse::Returns(namespace, &put.key)),
        Operation::Delete(delete) if delete.previous => uses(match delete.keys.is_one() {
            true => DataUse::Returns(namespace, &delete.keys.key),
            false => DataUse::ReturnsRange,
        }),
        Operation::Range(range) if range.content != Content::Count => {
            uses(match (range.keys.is_one(), range.limit, range.revision) {
                (true, _, 0) => DataUse::Returns(namespace, &range.keys.key),
                (true, ..) | (_, 1, _) => DataUse::ReturnsAny,
                _ => DataUse::ReturnsRange,
            });
        }
        Operation::Range(_) | Operation::Put(_) | Operation::Delete(_) | Operation::Branch(_) => {}
    }
    match operation {
        Operation::Put(put) => {
            Cost::adds(put.key.len() + put.value.as_ref().map_or(0, |it| it.len()))
        }
        Operation::Delete(_) => Cost::REMOVES,
        Operation::Range(_) | Operation::Branch(_) => Cost::NO_GROWTH,
    }
}

/// Returns the label of a transaction. Its first key stands for it.
pub(in crate::service) fn label_of<'a>(namespace: &'a str, txn: &'a Txn) -> Label<'a> {
    let key = txn.0.iter().find_map(|operation| match operation {
        Operation::Range(range) => Some(&range.keys.key),
        Operation::Put(put) => Some(&put.key),
        Operation::Delete(delete) => Some(&delete.keys.key),
        Operation::Branch(branch) => branch.compare.first().map(|(keys, _)| &keys.key),
    });
    let footprint = key.map_or(Footprint::Namespace(namespace), |it| {
        Footprint::key(namespace, it)
    });
    match &txn.0[..] {
        [Operation::Put(_)] => Label::new("put", OperationKind::Put, footprint),
        [Operation::Delete(_)] => Label::new("del", OperationKind::Delete, footprint),
        [Operation::Range(it)] if it.keys.is_one() => Label::query(OperationKind::Get, footprint),
        [Operation::Range(_)] => Label::query(OperationKind::List, footprint),
        _ if txn.only_reads() => Label::query(OperationKind::Read, footprint),
        _ => Label::new("txn", OperationKind::Txn, footprint),
    }
}
