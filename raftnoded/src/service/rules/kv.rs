//! Reads of keys, and the views that they can use.

use common::{
    Error,
    protocol::{Browse, TypedList, Window},
    types::{CloseView, Count, Get, GetMany, GetRevision, List, OpenView, OperationKind},
};

use super::{
    Audit, Bounds, Checked, CommandRules, Cost, Label, Place, Plan, QueryRules, Rights, Uses,
    bloom::check_items,
};
use crate::{
    service::limits::{check_key, check_prefix, invalid},
    state_machine::{KeyRange, cost::estimate::DataUse},
};

impl QueryRules for Get {
    fn limits(&self) -> Result<(), Error> {
        check_get(self).map(drop)
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.read(&self.namespace, &self.key)
    }

    fn parts(&self) -> usize {
        1 + self.items.len()
    }

    fn plan(&self) -> Plan<'_> {
        Plan::Key(self)
    }

    fn activity(&self) -> Label<'_> {
        Label::query(OperationKind::Get, Place::key(&self.namespace, &self.key))
    }
}

/// A get in a transaction or run.
impl CommandRules for Get {
    fn limits(&self, _: &Bounds) -> Result<usize, Error> {
        check_get(self)
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        QueryRules::rights(self, user)
    }

    fn cost<'a>(&'a self, uses: Uses<'_, 'a>) -> Cost {
        uses(DataUse::Returns(&self.namespace, &self.key));
        Cost::NO_GROWTH.with_parts(self.items.len())
    }

    fn audit(&self) -> Option<Audit> {
        None
    }

    fn activity(&self) -> Label<'_> {
        QueryRules::activity(self)
    }
}

/// Returns the size of the key and the items.
fn check_get(get: &Get) -> Result<usize, Error> {
    check_key(&get.namespace, &get.key)?;
    Ok(get.key.len() + check_items(&get.items)?)
}

impl QueryRules for GetMany {
    fn limits(&self) -> Result<(), Error> {
        self.keys.iter().try_for_each(QueryRules::limits)
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        let mut keys = self.keys.iter();
        keys.try_for_each(|get| QueryRules::rights(get, user))
    }

    fn parts(&self) -> usize {
        self.keys.iter().map(QueryRules::parts).sum()
    }

    fn plan(&self) -> Plan<'_> {
        Plan::Keys
    }

    fn activity(&self) -> Label<'_> {
        Label::query(OperationKind::Read, Place::Gets(&self.keys))
    }
}

impl QueryRules for List {
    fn limits(&self) -> Result<(), Error> {
        let ends = [&self.start, &self.end].into_iter().flatten();
        let mut keys = ends.chain([&self.prefix]);
        keys.try_for_each(|key| check_prefix(&self.namespace, key))
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.read(&self.namespace, self)
    }

    fn parts(&self) -> usize {
        0
    }

    fn plan(&self) -> Plan<'_> {
        self.view.map_or(Plan::Lookup, Plan::InView)
    }

    fn activity(&self) -> Label<'_> {
        let place = Place::key(&self.namespace, &self.prefix);
        Label::query(OperationKind::List, place)
    }
}

impl QueryRules for TypedList {
    fn limits(&self) -> Result<(), Error> {
        self.0.limits()
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        self.0.rights(user)
    }

    fn parts(&self) -> usize {
        self.0.parts()
    }

    fn plan(&self) -> Plan<'_> {
        self.0.plan()
    }

    fn activity(&self) -> Label<'_> {
        self.0.activity()
    }
}

/// Returns the keys that a window names.
fn keys_of(window: &Window) -> &[bytes::Bytes] {
    match window {
        Window::First | Window::Last => &[],
        Window::Around(key) => std::slice::from_ref(key),
        Window::Keys(keys) => keys,
    }
}

impl QueryRules for Browse {
    fn limits(&self) -> Result<(), Error> {
        if self.parts() > Self::ITEMS {
            return Err(invalid(format!(
                "a page has at most {} keys; ask for fewer",
                Self::ITEMS
            )));
        }
        let mut keys = keys_of(&self.window).iter().chain([&self.prefix]);
        keys.try_for_each(|key| check_prefix(&self.namespace, key))
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.read(&self.namespace, KeyRange::with_prefix(&self.prefix))
    }

    fn parts(&self) -> usize {
        keys_of(&self.window).len()
    }

    fn plan(&self) -> Plan<'_> {
        Plan::Lookup
    }

    fn activity(&self) -> Label<'_> {
        let place = Place::key(&self.namespace, &self.prefix);
        Label::query(OperationKind::List, place)
    }
}

impl QueryRules for Count {
    fn limits(&self) -> Result<(), Error> {
        check_prefix(&self.namespace, &self.prefix)
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.read(&self.namespace, self)
    }

    fn parts(&self) -> usize {
        0
    }

    fn plan(&self) -> Plan<'_> {
        // The record of a namespace has the number of all its keys.
        match self.prefix.is_empty() {
            true => Plan::Lookup,
            false => Plan::Scan,
        }
    }

    fn activity(&self) -> Label<'_> {
        let place = Place::key(&self.namespace, &self.prefix);
        Label::query(OperationKind::Read, place)
    }
}

impl QueryRules for GetRevision {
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
        Plan::Revision
    }

    fn activity(&self) -> Label<'_> {
        Label::query(OperationKind::Read, Place::Cluster)
    }
}

impl QueryRules for OpenView {
    fn limits(&self) -> Result<(), Error> {
        Ok(())
    }

    fn rights(&self, _: &Rights<'_>) -> Checked {
        // Each read from the view is checked.
        Ok(())
    }

    fn parts(&self) -> usize {
        0
    }

    fn plan(&self) -> Plan<'_> {
        Plan::OpenView
    }

    fn activity(&self) -> Label<'_> {
        Label::query(OperationKind::Read, Place::Cluster)
    }
}

impl QueryRules for CloseView {
    fn limits(&self) -> Result<(), Error> {
        Ok(())
    }

    fn rights(&self, _: &Rights<'_>) -> Checked {
        // Only its owner knows the id of a view.
        Ok(())
    }

    fn parts(&self) -> usize {
        0
    }

    fn plan(&self) -> Plan<'_> {
        Plan::CloseView(self.view)
    }

    fn activity(&self) -> Label<'_> {
        Label::query(OperationKind::Read, Place::Cluster)
    }
}
