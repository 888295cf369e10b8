//! The format that `raftctl export` and `raftnoded extract` write, and `raftctl import` reads.
//!
//! An export has one JSON object per line:
//!
//! ```text
//! {"raftnode_export":1,"namespace":"default","prefix":"user/","revision":"1204"}
//! {"key":"user/1042","value":"{\"uid\":1042}"}
//! {"key":"user/admin","value":"false","value_type":"json"}
//! {"key_b64":"dXNlci//","value_b64":"gA==","ttl_ms":59000}
//! {"key":"user/seen","bloom_b64":"..."}
//! {"layer":0,"block":7,"bits_b64":"..."}
//! {"key":"user/todo","collection":{"type":"list","length":1}}
//! {"element":{"value":"call"}}
//! {"end":true,"keys":"5"}
//! ```
//!
//! The first line describes the export, and the last one shows that it is complete. The line of a Bloom
//! filter has its shape, and its blocks follow. The line of a collection has its length, and its elements follow.
//! The consumer groups of a stream follow its items:
//!
//! ```text
//! {"consumer_group":{"group":"mailers","last_id":"7-0","lag":2}}
//! {"consumer_group":{"group":"mailers","consumer":"w1","idle_ms":40,"inactive_ms":900}}
//! {"consumer_group":{"group":"mailers","consumer":"w1","id":"7-0","idle_ms":900,"deliveries":1}}
//! ```
//!
//! An export with the settings of its namespace has version 2, because older programs would ignore them:
//!
//! ```text
//! {"raftnode_export":2,"namespace":"web","revision":"1204","settings":{"default_ttl_ms":1800000,"max_keys":1000}}
//! ```

use std::borrow::Cow;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::{Deserialize, Deserializer, Serialize};

#[doc(hidden)]
pub use super::settings::Settings;
use super::{Element, Id, group::GroupLine, millis, text_or_base64};
use crate::types::{self, BloomBlock, Collection, Entry, Revision, StreamId, ValueType};

/// The version of the format. It changes if an older program would misread a newer file.
pub const VERSION: u64 = 1;

/// The version of an export whose first line has the settings of its namespace.
pub const VERSION_WITH_SETTINGS: u64 = 2;

/// A line of an export. Each kind of line sets only its own fields.
///
/// Reading checks only the types of the fields. It ignores unknown fields, so the output of
/// `raftctl ls -o json` is valid, too.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Line<'a> {
    /// The version of the format. It marks the first line.
    #[serde(rename = "raftnode_export", skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    // The rest of the first line is not read here, so lines from other sources may use their names freely.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    namespace: Option<&'a str>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    prefix: Option<&'a str>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    prefix_b64: Option<String>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    revision: Option<Id>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    settings: Option<&'a Settings>,

    /// The key, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<Cow<'a, str>>,
    /// Any other key, in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_b64: Option<String>,
    /// The value, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<Cow<'a, str>>,
    /// Any other value, in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_b64: Option<String>,
    /// The type of the value, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_type: Option<ValueType>,
    /// The shape of a Bloom filter, which has no value: [`BloomFilter::to_bytes`] in base64.
    ///
    /// [`BloomFilter::to_bytes`]: crate::BloomFilter::to_bytes
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bloom_b64: Option<String>,
    /// The type and length of a collection, which has no value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub collection: Option<Collection>,
    /// The highest id that a stream ever had.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_id: Option<String>,
    /// The time until the key expires, at least 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,

    /// The layer of a block. Readers assume 0 if it is missing.
    #[serde(deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub layer: Option<u8>,
    /// The number of a block in its layer. Readers assume 0 if it is missing.
    #[serde(deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub block: Option<u32>,
    /// The bits of a block, in base64. They mark the line of a block.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bits_b64: Option<String>,

    /// An element of the last collection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub element: Option<Element<'a>>,
    /// A part of a consumer group of the last stream.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consumer_group: Option<Box<GroupLine<'a>>>,

    /// Whether this is the last line.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub end: bool,
    /// The number of keys in the export, in the last line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<String>,
}

impl<'a> Line<'a> {
    /// Creates the first line.
    pub fn header(namespace: &'a str, prefix: Option<&'a [u8]>, revision: Revision) -> Self {
        let (prefix, prefix_b64) = prefix.map(text_or_base64).unwrap_or_default();
        Self {
            version: Some(VERSION),
            namespace: Some(namespace),
            prefix,
            prefix_b64,
            revision: Some(Id(revision)),
            ..Self::default()
        }
    }

    /// Adds the settings of the namespace to the first line, if there are any.
    #[doc(hidden)]
    #[must_use]
    pub fn with_settings(mut self, settings: Option<&'a Settings>) -> Self {
        if settings.is_some() {
            (self.version, self.settings) = (Some(VERSION_WITH_SETTINGS), settings);
        }
        self
    }

    /// Creates the line of a key.
    pub fn entry(entry: &'a Entry) -> Self {
        let (key, key_b64) = text_or_base64(&entry.key);
        let filter = entry.bloom.as_ref();
        let collection = entry.collection();
        let (value, value_b64) = match filter.is_some() || collection.is_some() {
            true => (None, None),
            false => text_or_base64(&entry.value),
        };
        Self {
            key: key.map(Cow::Borrowed),
            key_b64,
            value: value.map(Cow::Borrowed),
            value_b64,
            bloom_b64: filter.map(|filter| BASE64_STANDARD.encode(filter.to_bytes())),
            collection,
            // A TTL of zero would be invalid.
            ttl_ms: entry.ttl.map(|ttl| millis(ttl).max(1)),
            ..Self::default()
        }
    }

    /// Creates the line of a key whose value may have a type.
    pub fn typed(entry: &'a Entry, value_type: Option<ValueType>) -> Self {
        Self {
            value_type,
            ..Self::entry(entry)
        }
    }

    /// Creates the line of a block. It belongs to the last Bloom filter before it.
    pub fn block(block: &BloomBlock) -> Self {
        Self {
            layer: Some(block.layer),
            block: Some(block.block),
            bits_b64: Some(BASE64_STANDARD.encode(&block.bits)),
            ..Self::default()
        }
    }

    /// Creates the line of a collection. Its elements must follow.
    pub fn collection(entry: &'a Entry, last_id: Option<StreamId>) -> Self {
        Self {
            last_id: last_id.map(|id| id.to_string()),
            ..Self::entry(entry)
        }
    }

    /// Creates the line of an element. It belongs to the last collection before it.
    pub fn element(element: &'a types::Element) -> Self {
        let row = element.of_group();
        Self {
            element: row.is_none().then(|| element.into()),
            consumer_group: row.map(|row| Box::new(row.into())),
            ..Self::default()
        }
    }

    /// Creates the last line.
    pub fn end(keys: u64) -> Self {
        Self {
            end: true,
            keys: Some(keys.to_string()),
            ..Self::default()
        }
    }
}

/// Reads a field that may be missing, but not null.
fn not_null<'de, T, D>(deserializer: D) -> Result<Option<T>, D::Error>
where
    T: Deserialize<'de>,
    D: Deserializer<'de>,
{
    T::deserialize(deserializer).map(Some)
}
