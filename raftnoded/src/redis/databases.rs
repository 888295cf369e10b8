//! The numbers of namespaces.

use std::sync::Arc;

use super::{
    commands::{Plan, integer},
    reply::Reply,
};

/// The number of databases that clients know, as in Redis.
const COUNT: usize = 16;

/// The databases of one user.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Databases {
    /// The namespaces of the first databases of the cluster.
    of_cluster: Arc<[String]>,
    /// They replace the first of those.
    of_user: Arc<[String]>,
}

impl Databases {
    /// Returns those of a cluster.
    pub(crate) fn new(names: Vec<String>) -> Self {
        Self {
            of_cluster: names.into(),
            of_user: Arc::default(),
        }
    }

    /// Returns the databases of a user who has a stored list.
    pub(crate) fn of_user(self, names: &[String]) -> Self {
        Self {
            of_user: names.into(),
            ..self
        }
    }

    /// Returns the namespace with a number.
    pub(crate) fn name(&self, number: usize) -> String {
        let listed = self.of_user.get(number).or(self.of_cluster.get(number));
        listed.cloned().unwrap_or_else(|| number.to_string())
    }

    /// Returns the namespaces with the numbers that clients know.
    pub(crate) fn all(&self) -> Vec<String> {
        (0..COUNT).map(|number| self.name(number)).collect()
    }

    /// Returns the number of a namespace, if it has one.
    pub(crate) fn number_of(&self, namespace: &str) -> Option<usize> {
        let listed = self.of_cluster.len().max(self.of_user.len());
        let mut numbers = (0..listed).chain(namespace.parse().ok());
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
