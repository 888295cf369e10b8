//! The numbers of namespaces.

use std::sync::Arc;

use common::types::Grant;

use super::{
    commands::{Plan, integer},
    reply::Reply,
};

/// The number of databases that clients know, as in Redis.
const COUNT: usize = 16;

/// The databases of one user.
#[derive(Clone)]
pub(crate) struct Databases {
    /// The namespaces of `--redis-databases`.
    numbered: Arc<[String]>,
    /// It replaces the first of them.
    home: Option<String>,
}

impl Databases {
    pub(crate) fn new(numbered: &[String]) -> Self {
        Self {
            numbered: numbered.into(),
            home: None,
        }
    }

    /// Returns those of a user. Its database 0 is the first namespace in its grants.
    pub(crate) fn of_user(&self, grants: &[Grant]) -> Self {
        let home = grants.iter().find_map(|grant| match grant {
            Grant::Read(scope) | Grant::Write(scope) => scope.namespace().map(str::to_owned),
            _ => None,
        });
        Self {
            numbered: Arc::clone(&self.numbered),
            home,
        }
    }

    /// Returns the namespace with a number.
    pub(crate) fn name(&self, number: usize) -> String {
        let home = self.home.as_ref().filter(|_| number == 0);
        home.or(self.numbered.get(number))
            .cloned()
            .unwrap_or_else(|| number.to_string())
    }

    /// Returns the namespaces with the numbers that clients know.
    pub(crate) fn all(&self) -> Vec<String> {
        (0..COUNT).map(|number| self.name(number)).collect()
    }

    /// Returns the number of a namespace, if it has one.
    pub(crate) fn number_of(&self, namespace: &str) -> Option<usize> {
        let mut numbers = (0..self.numbered.len().max(1)).chain(namespace.parse().ok());
        numbers.find(|number| self.name(*number) == namespace)
    }

    /// Returns the namespace with a number or a name. The name may be invalid.
    pub(crate) fn parse(&self, argument: &[u8]) -> Plan<String> {
        match integer(argument).map(usize::try_from) {
            Ok(Ok(number)) => Ok(self.name(number)),
            Ok(Err(_)) => Err(Reply::error("DB index is out of range")),
            Err(_) => Ok(String::from_utf8_lossy(argument).into_owned()),
        }
    }
}
