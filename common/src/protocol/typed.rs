//! Writes and listings of values with their [`ValueType`]. The released [`Put`] and [`Entry`] cannot get a field for it.

use serde::{Deserialize, Serialize};

use super::{Command, Step};
use crate::types::{Element, Entry, List, ListReply, Put, ValueType};

/// A [`Put`] that also sets the type of its value.
///
/// Members do not check that the type [admits](ValueType::admits) the value, so readers must not rely on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TypedPut {
    pub put: Put,
    pub value_type: Option<ValueType>,
}

/// Without a type, it is a plain put.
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

/// A [`TypedList`] that also returns the elements of short collections. It saves an export one request for each.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WholeList(pub List);

/// The reply to [`WholeList`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WholePage {
    pub typed: TypedPage,
    /// All elements of each entry that is a short collection, in the order of the collection.
    pub elements: Vec<Option<Vec<Element>>>,
}

/// No collection has its elements.
impl From<TypedPage> for WholePage {
    fn from(typed: TypedPage) -> Self {
        let elements = vec![None; typed.page.entries.len()];
        Self { typed, elements }
    }
}
