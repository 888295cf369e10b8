//! Writes and listings of values with their [`ValueType`]. The released [`Put`] and [`Entry`] cannot get a field for it.

use serde::{Deserialize, Serialize};

use super::{Command, Step};
use crate::types::{Entry, List, ListReply, Put, ValueType};

/// A [`Put`] that also sets the type of its value.
///
/// Members do not check that the type [admits](ValueType::admits) the value, so readers must not rely on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TypedPut {
    pub put: Put,
    pub value_type: Option<ValueType>,
}

/// Without a type, it is a plain put, which every release knows.
impl From<TypedPut> for Step {
    fn from(typed: TypedPut) -> Self {
        match typed.value_type {
            Some(_) => Self::PutTyped(typed),
            None => Self::Put(typed.put),
        }
    }
}

impl TypedPut {
    /// Returns the command. Without a type, it is a plain put.
    pub fn into_command(self) -> Command {
        match self.value_type {
            Some(_) => Command::PutTyped(self),
            None => Command::Put(self.put),
        }
    }
}

/// A [`List`] that also returns the types of the values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TypedList(pub List);

/// The reply to [`TypedList`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TypedPage {
    pub page: ListReply,
    /// The type of each entry.
    pub types: Vec<Option<ValueType>>,
}

impl TypedPage {
    /// Returns the entries with their types.
    pub fn entries(&self) -> impl Iterator<Item = (&Entry, Option<ValueType>)> {
        self.page.entries.iter().zip(self.types.iter().copied())
    }
}

/// The entries have no types.
impl From<ListReply> for TypedPage {
    fn from(page: ListReply) -> Self {
        let types = vec![None; page.entries.len()];
        Self { page, types }
    }
}
