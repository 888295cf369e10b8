//! `POST /v1/kv/NAMESPACE/KEY?op=...`: counters and sketches.

use axum::Json;
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use common::{
    BloomFilter,
    client::Namespace,
    json::{self, as_string},
    types::{AddItemsReply, EditReply, Lifetime},
};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{
    error::Problem,
    openapi::IdempotencyKey,
    request::{CommonOptions, Document, KeyPath, Ttl, Write},
};

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct Options {
    /// The operation.
    #[param(inline)]
    op: OperationName,
    /// For `incr`: the number to add; it may be negative.
    #[serde(default = "one")]
    #[param(default = 1)]
    by: i64,
    /// For `incr`: expire a new counter after this duration. An existing counter keeps its expiry.
    #[param(value_type = Option<Ttl>)]
    ttl: Option<Ttl>,
    /// For `bloom-create`: the number of items.
    #[serde(default = "default_capacity")]
    #[param(default = 100, minimum = 1, maximum = 100_000_000)]
    capacity: u64,
    /// For `bloom-create`: the maximum share of other items that the filter confirms.
    #[serde(default = "default_error_rate")]
    #[param(default = 0.01, exclusive_minimum = 0.0, exclusive_maximum = 1.0)]
    error_rate: f64,
    /// For `bloom-create`: how much larger the filter gets when it is full; 0 if it must not grow.
    #[serde(default = "default_expansion")]
    #[param(default = 2)]
    expansion: u32,
}

#[derive(Clone, Copy, Debug, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
enum OperationName {
    /// Adds to a counter.
    Incr,
    /// Adds items to a HyperLogLog.
    HllAdd,
    /// Counts the distinct items of the HyperLogLog and of those whose keys are the items.
    HllCount,
    /// Merges the HyperLogLogs whose keys are the items into this one.
    HllMerge,
    /// Creates a Bloom filter.
    BloomCreate,
    /// Adds items to a Bloom filter.
    BloomAdd,
    /// Tells which items a Bloom filter may have.
    BloomCheck,
    /// Describes a Bloom filter.
    BloomInfo,
}

fn one() -> i64 {
    1
}

fn default_expansion() -> u32 {
    2
}

fn default_capacity() -> u64 {
    100
}

fn default_error_rate() -> f64 {
    0.01
}

/// Items, which are text or other bytes.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Items {
    /// Text.
    items: Vec<String>,
    /// Any bytes, in base64.
    items_b64: Vec<String>,
}

impl Items {
    fn parse(document: &[u8]) -> Result<Vec<Bytes>, Problem> {
        if document.is_empty() {
            return Ok(Vec::new());
        }
        let parsed: Option<Self> = serde_json::from_slice(document).map_err(|error| {
            Problem::invalid(format!("the body is not {{\"items\": [...]}}: {error}"))
        })?;
        let Self { items, items_b64 } = parsed.unwrap_or_default();
        let mut all: Vec<Bytes> = items.into_iter().map(Bytes::from).collect();
        for item in items_b64 {
            let item = BASE64_STANDARD.decode(item);
            let item = item.map_err(|_| Problem::invalid("an item in items_b64 is not base64"))?;
            all.push(item.into());
        }
        Ok(all)
    }
}

/// A counter after an increment.
#[derive(Serialize, ToSchema)]
pub(super) struct Counter {
    /// The new value.
    #[serde(serialize_with = "as_string")]
    #[schema(value_type = String, pattern = "^-?[0-9]+$")]
    value: i64,
    /// The revision of the write.
    revision: json::Id,
    /// The number of writes since the key was created.
    version: u64,
}

/// A HyperLogLog after `hll-add` or `hll-merge`.
#[derive(Serialize, ToSchema)]
pub(super) struct Merged {
    /// Whether the HyperLogLog was changed or created. If not, it probably had all items.
    changed: bool,
    /// The revision of the request.
    revision: json::Id,
}

impl From<EditReply> for Merged {
    fn from(reply: EditReply) -> Self {
        Self {
            changed: reply.result == 1,
            revision: reply.revision.into(),
        }
    }
}

/// The reply to `hll-count`.
#[derive(Serialize, ToSchema)]
pub(super) struct Estimate {
    /// The approximate number of distinct items. The standard error is 0.81 %.
    count: u64,
}

/// The reply to `bloom-create` and `bloom-add`.
#[derive(Serialize, ToSchema)]
pub(super) struct ItemsAdded {
    /// Whether each item was added, in order. If not, the filter had it, or seemed to.
    added: Vec<bool>,
    /// The revision of the request.
    revision: json::Id,
}

impl From<AddItemsReply> for ItemsAdded {
    fn from(reply: AddItemsReply) -> Self {
        Self {
            added: reply.added,
            revision: reply.revision.into(),
        }
    }
}

/// The reply to `bloom-check`.
#[derive(Serialize, ToSchema)]
pub(super) struct Checked {
    /// Whether the filter may have each item, in order. `false` is certain.
    found: Vec<bool>,
}

/// The result of an operation.
#[derive(Serialize, ToSchema)]
#[serde(untagged)]
pub(super) enum Done {
    /// `incr`
    Counter(Counter),
    /// `hll-add` and `hll-merge`
    Merged(Merged),
    /// `hll-count`
    Estimate(Estimate),
    /// `bloom-create` and `bloom-add`
    ItemsAdded(ItemsAdded),
    /// `bloom-check`
    Checked(Checked),
    /// `bloom-info`
    Bloom(json::Bloom),
}

/// Increment a counter, or use a sketch
///
/// A counter is a decimal number. A missing key counts as 0, or as an empty HyperLogLog.
#[utoipa::path(
    post,
    path = "/v1/kv/{namespace}/{key}",
    tag = "keys",
    operation_id = "operate",
    params(KeyPath, Options, CommonOptions, IdempotencyKey),
    request_body = Option<Items>,
    responses((status = 200, description = "The result of the operation", body = Done))
)]
pub(super) async fn run(
    KeyPath {
        namespace: name,
        key,
    }: KeyPath,
    Write { options, client }: Write<Options>,
    Document(document): Document,
) -> Result<Json<Done>, Problem> {
    let items = Items::parse(&document)?;
    let namespace = client.namespace(&name);
    Ok(Json(match options.op {
        OperationName::Incr => Done::Counter(increment(&namespace, key, &options).await?),
        OperationName::HllAdd => Done::Merged(namespace.hll_add(key, items).await?.into()),
        OperationName::HllMerge => Done::Merged(namespace.hll_merge(key, items).await?.into()),
        OperationName::HllCount => {
            let keys = [key].into_iter().chain(items);
            let count = namespace.hll_count(keys).await?;
            Done::Estimate(Estimate { count })
        }
        OperationName::BloomCreate => {
            let filter = BloomFilter::new(options.capacity, options.error_rate, options.expansion)?;
            Done::ItemsAdded(namespace.bloom_create(key, filter).await?.into())
        }
        OperationName::BloomAdd => Done::ItemsAdded(namespace.bloom_add(key, items).await?.into()),
        OperationName::BloomCheck => {
            let found = namespace.bloom_check(key, items).await?;
            Done::Checked(Checked { found })
        }
        OperationName::BloomInfo => match namespace.bloom_info(key.clone()).await? {
            Some(filter) => Done::Bloom((&filter).into()),
            None => return Err(Problem::key_not_found(&name, &key)),
        },
    }))
}

async fn increment(
    namespace: &Namespace,
    key: Bytes,
    options: &Options,
) -> Result<Counter, Problem> {
    let ttl = options.ttl;
    let lifetime = ttl.map_or(Lifetime::Keep, |ttl| Lifetime::Initial(ttl.0));
    let increment = namespace.increment(key, options.by).lifetime(lifetime);
    let reply = increment.await?;
    Ok(Counter {
        value: reply.value,
        revision: reply.revision.into(),
        version: reply.version,
    })
}
