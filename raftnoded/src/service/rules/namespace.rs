//! Namespaces and their settings.

use common::{
    Error,
    protocol::{ListCaches, SetEviction, SetNotifications},
    types::{
        Change, CreateNamespace, DeleteNamespace, DescribeNamespace, ListNamespaces, OperationKind,
        SetNamespace,
    },
};

use super::{
    Audit, Bounds, Checked, Claim, CommandRules, Cost, Label, Place, Plan, QueryRules, Rights, Uses,
};
use crate::{
    service::limits::{check_key_ttl, check_name, invalid},
    state_machine::KeyRange,
};

/// The most namespaces whose notifications one command sets.
const MAX_NOTIFIED: usize = 32;

impl CommandRules for CreateNamespace {
    fn limits(&self, _: &Bounds) -> Result<usize, Error> {
        check_name(&self.name)?;
        self.settings.default_ttl.map_or(Ok(()), check_key_ttl)?;
        Ok(0)
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.manage(&self.name)
    }

    fn cost(&self, _: Uses<'_, '_>) -> Cost {
        Cost::adds(0)
    }

    fn audit(&self) -> Option<Audit> {
        Some(Audit::before("create namespace", &self.name))
    }

    fn activity(&self) -> Label<'_> {
        Label::write("create namespace", Place::Namespace(&self.name))
    }
}

impl CommandRules for SetNamespace {
    fn limits(&self, _: &Bounds) -> Result<usize, Error> {
        check_name(&self.name)?;
        match self.default_ttl {
            Change::Set(ttl) => check_key_ttl(ttl)?,
            Change::Keep | Change::Clear => {}
        }
        Ok(0)
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.manage(&self.name)
    }

    fn cost(&self, _: Uses<'_, '_>) -> Cost {
        // A quota can stop the tenant that fills the cluster.
        Cost::NO_GROWTH
    }

    fn audit(&self) -> Option<Audit> {
        Some(Audit::before("change namespace", &self.name))
    }

    fn activity(&self) -> Label<'_> {
        Label::write("set namespace", Place::Namespace(&self.name))
    }
}

impl CommandRules for SetEviction {
    fn limits(&self, _: &Bounds) -> Result<usize, Error> {
        check_name(&self.namespace).map(|()| 0)
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.manage(&self.namespace)
    }

    fn cost(&self, _: Uses<'_, '_>) -> Cost {
        // It can be what makes room in a full cluster.
        Cost::NO_GROWTH
    }

    fn audit(&self) -> Option<Audit> {
        Some(Audit::before("change namespace", &self.namespace))
    }

    fn activity(&self) -> Label<'_> {
        Label::write("set eviction", Place::Namespace(&self.namespace))
    }
}

impl CommandRules for SetNotifications {
    fn limits(&self, _: &Bounds) -> Result<usize, Error> {
        if self.namespaces.len() > MAX_NOTIFIED {
            return Err(invalid(format!(
                "a command sets the notifications of at most {MAX_NOTIFIED} namespaces"
            )));
        }
        self.namespaces
            .iter()
            .try_for_each(|name| check_name(name))
            .map(|()| 0)
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        // Applications set it when they start, and have no right to manage.
        self.namespaces
            .iter()
            .try_for_each(|name| user.write(name, KeyRange::ALL))
    }

    fn cost(&self, _: Uses<'_, '_>) -> Cost {
        Cost::adds(0).claiming(Claim::Work)
    }

    fn audit(&self) -> Option<Audit> {
        None
    }

    fn activity(&self) -> Label<'_> {
        Label::write("set notifications", Place::Cluster)
    }
}

impl CommandRules for DeleteNamespace {
    fn limits(&self, _: &Bounds) -> Result<usize, Error> {
        check_name(&self.name)?;
        Ok(0)
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.manage(&self.name)
    }

    fn cost(&self, _: Uses<'_, '_>) -> Cost {
        Cost::NO_GROWTH
    }

    fn audit(&self) -> Option<Audit> {
        Some(Audit::before("delete namespace", &self.name))
    }

    fn activity(&self) -> Label<'_> {
        Label::write("delete namespace", Place::Namespace(&self.name))
    }
}

impl QueryRules for DescribeNamespace {
    fn limits(&self) -> Result<(), Error> {
        check_name(&self.name)
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.describe(&self.name)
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

impl QueryRules for ListNamespaces {
    fn limits(&self) -> Result<(), Error> {
        Ok(())
    }

    fn rights(&self, _: &Rights<'_>) -> Checked {
        // The reply has only the namespaces that the user may describe.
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

impl QueryRules for ListCaches {
    fn limits(&self) -> Result<(), Error> {
        Ok(())
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        ListNamespaces.rights(user)
    }

    fn parts(&self) -> usize {
        0
    }

    fn plan(&self) -> Plan<'_> {
        Plan::Scan
    }

    fn activity(&self) -> Label<'_> {
        ListNamespaces.activity()
    }
}
