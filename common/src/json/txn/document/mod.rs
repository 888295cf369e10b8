//! A transaction as a JSON document.
//!
//! Parsing has two steps. Serde reads the fields, and its errors have a line, a column and a path.
//! Then the fields become a request, and errors about missing or conflicting fields have a path.

use std::fmt;

use bytes::Bytes;
use serde::Deserialize;

use super::fields::{Base64, Given, Number, Object, Operands, Text, Ttl};
use crate::{
    json::cause,
    types::{
        Comparison, Delete, DeletePrefix, Get, LeaseId, Lifetime, Operation, Operator, Put, Target,
        Txn,
    },
};

/// An error in the document of a transaction. Its message starts with the path, such as
/// `then[1].put.value: `.
#[derive(Debug, PartialEq, Eq)]
pub struct DocumentError {
    /// Line and column, counted from 1, if they are known.
    pub place: Option<(usize, usize)>,
    /// Empty for the document as a whole.
    path: String,
    message: String,
}

impl std::error::Error for DocumentError {}

impl DocumentError {
    fn at(path: impl fmt::Display, message: impl Into<String>) -> Self {
        Self {
            place: None,
            path: path.to_string(),
            message: message.into(),
        }
    }
}

impl fmt::Display for DocumentError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            write!(f, "{}: ", self.path)?;
        }
        f.write_str(&self.message)
    }
}

/// A transaction that was read from a document.
#[derive(Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The command to send.
    pub txn: Txn,
    /// Whether the document has an `else`, even an empty one.
    pub has_else: bool,
}

impl Transaction {
    /// Parses the document that `raftctl txn --help` describes.
    ///
    /// # Errors
    /// The first [`DocumentError`].
    pub fn parse(json: &[u8]) -> Result<Self, DocumentError> {
        if json.trim_ascii().is_empty() {
            return Err(DocumentError::at("", "the document is empty"));
        }
        let mut deserializer = serde_json::Deserializer::from_slice(json);
        let Object(document) =
            serde_path_to_error::deserialize::<_, Object<Document>>(&mut deserializer)
                .map_err(|error| unreadable(&error.path().to_string(), error.inner()))?;
        deserializer.end().map_err(|error| unreadable("", &error))?;
        resolve(document)
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Document {
    namespace: Given<String>,
    compare: Vec<Object<CompareFields>>,
    then: Vec<Object<OperationFields>>,
    #[serde(rename = "else")]
    otherwise: Given<Vec<Object<OperationFields>>>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct CompareFields {
    namespace: Given<String>,
    key: Given<Text>,
    key_b64: Given<Base64>,
    exists: Given<bool>,
    value: Given<Operands<Text>>,
    value_b64: Given<Operands<Base64>>,
    version: Given<Operands<Number>>,
    revision: Given<Operands<Number>>,
    create_revision: Given<Operands<Number>>,
}

/// Exactly one of these.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct OperationFields {
    put: Given<Object<PutFields>>,
    get: Given<Object<GetFields>>,
    delete: Given<Object<DeleteFields>>,
    delete_prefix: Given<Object<DeletePrefixFields>>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct PutFields {
    namespace: Given<String>,
    key: Given<Text>,
    key_b64: Given<Base64>,
    value: Given<Text>,
    value_b64: Given<Base64>,
    ttl: Given<Ttl>,
    lease: Given<Number>,
    keep_ttl: bool,
    no_ttl: bool,
    prev: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct GetFields {
    namespace: Given<String>,
    key: Given<Text>,
    key_b64: Given<Base64>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct DeleteFields {
    namespace: Given<String>,
    key: Given<Text>,
    key_b64: Given<Base64>,
    prev: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct DeletePrefixFields {
    namespace: Given<String>,
    prefix: Given<Text>,
    prefix_b64: Given<Base64>,
}

fn unreadable(path: &str, error: &serde_json::Error) -> DocumentError {
    let (line, column) = (error.line(), error.column());
    DocumentError {
        place: (line > 0).then_some((line, column)),
        // serde_path_to_error writes `?` for an unknown part and `.` for the whole document.
        path: path.trim_end_matches(['.', '?']).to_owned(),
        message: cause(error),
    }
}

fn resolve(document: Document) -> Result<Transaction, DocumentError> {
    let namespace = document.namespace.0.as_deref();
    let mut txn = Txn::default();
    for (index, Object(fields)) in document.compare.into_iter().enumerate() {
        let path = format!("compare[{index}]");
        comparisons(fields, namespace, &path, &mut txn.compare)?;
    }
    let Given(otherwise) = document.otherwise;
    let has_else = otherwise.is_some();
    txn.then = operations(document.then, namespace, "then")?;
    txn.otherwise = operations(otherwise.unwrap_or_default(), namespace, "else")?;
    if txn.compare.is_empty() && txn.then.is_empty() {
        return Err(DocumentError::at("", "`compare` and `then` are both empty"));
    }
    Ok(Transaction { txn, has_else })
}

/// Each statement about a key becomes a comparison.
fn comparisons(
    fields: CompareFields,
    namespace: Option<&str>,
    path: &str,
    into: &mut Vec<Comparison>,
) -> Result<(), DocumentError> {
    let namespace = one_namespace(fields.namespace, namespace, path)?;
    let key = bytes((fields.key, fields.key_b64), "key", path)?;
    let texts = fields.value.0.into_iter().flat_map(|versus| versus.0);
    let binaries = fields.value_b64.0.into_iter().flat_map(|versus| versus.0);
    let values = texts
        .map(|(operator, text)| (operator, text.0))
        .chain(binaries.map(|(operator, binary)| (operator, binary.0)))
        .map(|(operator, value)| Target::Value(operator, value));
    let targets = fields
        .exists
        .0
        .map(Target::Exists)
        .into_iter()
        .chain(values)
        .chain(numbers(fields.version, Target::Version))
        .chain(numbers(fields.revision, Target::Revision))
        .chain(numbers(fields.create_revision, Target::CreateRevision));
    let before = into.len();
    into.extend(targets.map(|target| Comparison {
        namespace: namespace.clone(),
        key: key.clone(),
        target,
    }));
    if into.len() == before {
        return Err(DocumentError::at(
            path,
            "nothing to compare: give exists, value, version, revision or create_revision",
        ));
    }
    Ok(())
}

fn numbers(
    Given(versus): Given<Operands<Number>>,
    target: fn(Operator, u64) -> Target,
) -> impl Iterator<Item = Target> {
    let pairs = versus.into_iter().flat_map(|versus| versus.0);
    pairs.map(move |(operator, number)| target(operator, number.0))
}

fn operations(
    objects: Vec<Object<OperationFields>>,
    namespace: Option<&str>,
    list: &str,
) -> Result<Vec<Operation>, DocumentError> {
    objects
        .into_iter()
        .enumerate()
        .map(|(index, Object(fields))| operation(fields, namespace, &format!("{list}[{index}]")))
        .collect()
}

fn operation(
    fields: OperationFields,
    namespace: Option<&str>,
    path: &str,
) -> Result<Operation, DocumentError> {
    let below = |name: &str| format!("{path}.{name}");
    let Given(delete_prefix) = fields.delete_prefix;

    // Exactly one of the four fields must be given.
    match (fields.put.0, fields.get.0, fields.delete.0, delete_prefix) {
        (Some(Object(put)), None, None, None) => {
            let path = &below("put");
            Ok(Operation::Put(Put {
                lifetime: lifetime(&put, path)?,
                namespace: one_namespace(put.namespace, namespace, path)?,
                key: bytes((put.key, put.key_b64), "key", path)?,
                value: bytes((put.value, put.value_b64), "value", path)?,
                condition: None,
                previous: put.prev,
            }))
        }
        (None, Some(Object(get)), None, None) => {
            let path = &below("get");
            let namespace = one_namespace(get.namespace, namespace, path)?;
            let key = bytes((get.key, get.key_b64), "key", path)?;
            Ok(Operation::Get(Get::new(namespace, key)))
        }
        (None, None, Some(Object(delete)), None) => {
            let path = &below("delete");
            Ok(Operation::Delete(Delete {
                namespace: one_namespace(delete.namespace, namespace, path)?,
                keys: vec![bytes((delete.key, delete.key_b64), "key", path)?],
                condition: None,
                previous: delete.prev,
            }))
        }
        (None, None, None, Some(Object(delete))) => {
            let path = &below("delete_prefix");
            Ok(Operation::DeletePrefix(DeletePrefix {
                namespace: one_namespace(delete.namespace, namespace, path)?,
                prefix: bytes((delete.prefix, delete.prefix_b64), "prefix", path)?,
            }))
        }
        _ => Err(DocumentError::at(
            path,
            "an operation is one of put, get, delete and delete_prefix, each in its own object",
        )),
    }
}

fn lifetime(put: &PutFields, path: &str) -> Result<Lifetime, DocumentError> {
    let chosen = [
        put.ttl.0.map(|ttl| Lifetime::Ttl(ttl.0)),
        put.lease.0.map(|id| Lifetime::Lease(LeaseId::from(id.0))),
        put.keep_ttl.then_some(Lifetime::Keep),
        put.no_ttl.then_some(Lifetime::Forever),
    ];
    let mut chosen = chosen.into_iter().flatten();
    match (chosen.next(), chosen.next()) {
        (_, Some(_)) => Err(DocumentError::at(
            path,
            "use one of ttl, lease, keep_ttl and no_ttl",
        )),
        (lifetime, None) => Ok(lifetime.unwrap_or_default()),
    }
}

fn one_namespace(
    Given(own): Given<String>,
    document: Option<&str>,
    path: &str,
) -> Result<String, DocumentError> {
    own.or_else(|| document.map(str::to_owned))
        .ok_or_else(|| DocumentError::at(path, "namespace is missing, here and in the document"))
}

/// Returns the bytes of a field that is text or base64.
fn bytes(
    given: (Given<Text>, Given<Base64>),
    name: &str,
    path: &str,
) -> Result<Bytes, DocumentError> {
    let (Given(text), Given(binary)) = given;
    match (text, binary) {
        (Some(text), None) => Ok(text.0),
        (None, Some(binary)) => Ok(binary.0),
        (Some(_), Some(_)) => Err(DocumentError::at(
            path,
            format!("give {name} or {name}_b64, not both"),
        )),
        (None, None) => Err(DocumentError::at(path, format!("{name} is missing"))),
    }
}

#[cfg(test)]
mod tests;
