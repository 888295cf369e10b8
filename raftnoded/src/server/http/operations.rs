//! `POST /v1/kv/NAMESPACE/KEY?op=...`: counters and sketches.

use axum::{Extension, Json};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use common::{
    BloomFilter, Error,
    client::Namespace,
    json::{self, as_string},
    types::{AddItems, AddItemsReply, Condition, EditReply, Lifetime},
};
use raftnoded_base::limits::MAX_COUNTED;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{
    error::Problem,
    openapi::IdempotencyKey,
    request::{CommonOptions, Document, KeyPath, Steps, Ttl, Write},
};
use crate::service::budget::Account;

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

impl Options {
    /// Rejects what the operation would ignore. Generated clients always send the defaults.
    fn check(&self, items: &[Bytes]) -> Result<(), Problem> {
        use OperationName::{BloomCreate, BloomInfo, Incr};
        let shapes_filter = (self.capacity, self.error_rate, self.expansion)
            != (
                default_capacity(),
                default_error_rate(),
                default_expansion(),
            );
        let ignored = match self.op {
            op if op != Incr && (self.by != one() || self.ttl.is_some()) => {
                "only op=incr takes by and ttl; PATCH changes when a key expires"
            }
            op if op != BloomCreate && shapes_filter => {
                "only op=bloom-create takes capacity, error_rate and expansion"
            }
            Incr | BloomCreate | BloomInfo if !items.is_empty() => "this operation takes no items",
            _ => return Ok(()),
        };
        Err(Problem::invalid(ignored))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, ToSchema)]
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
    Write { options, steps }: Write<Options>,
    Extension(account): Extension<Account>,
    Document(document, _reservation): Document,
) -> Result<Json<Done>, Problem> {
    // A large body is parsed on another thread.
    let size = document.len();
    let items = account.compute(size, move || Items::parse(&document));
    let items = items.await??;
    options.check(&items)?;

    let namespace = steps.main().namespace(&name);
    Ok(Json(match options.op {
        OperationName::Incr => Done::Counter(increment(&namespace, key, &options).await?),
        OperationName::HllAdd => {
            // The first `await` builds the request, on another thread if it is large. The second one sends it.
            let add = account.compute(size, move || namespace.hll_add(key, items));
            Done::Merged(add.await?.await?.into())
        }
        OperationName::HllMerge => Done::Merged(namespace.hll_merge(key, items).await?.into()),
        OperationName::HllCount => {
            let keys = account.compute(size, move || distinct(key, items)).await?;
            if keys.len() > MAX_COUNTED {
                let message = format!(
                    "hll-count takes at most {MAX_COUNTED} keys; merge some with hll-merge first"
                );
                return Err(Error::over_limit(message).into());
            }
            let count = namespace.hll_count(keys).await?;
            Done::Estimate(Estimate { count })
        }
        OperationName::BloomCreate => {
            let filter = BloomFilter::new(options.capacity, options.error_rate, options.expansion)?;
            let added = add_items(&steps, name, key, items, filter, Some(Condition::Absent));
            Done::ItemsAdded(added.await?.into())
        }
        OperationName::BloomAdd => {
            let added = add_items(&steps, name, key, items, BloomFilter::small(), None);
            Done::ItemsAdded(added.await?.into())
        }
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

/// Adds items to a Bloom filter, and creates `filter` if there is none.
async fn add_items(
    steps: &Steps,
    namespace: String,
    key: Bytes,
    items: Vec<Bytes>,
    mut filter: BloomFilter,
    condition: Option<Condition>,
) -> Result<AddItemsReply, Error> {
    if let Some(bits) = steps.derive("filter", 0) {
        filter.hash_key = ((bits >> 64) as u64, bits as u64);
    }
    let add = AddItems {
        namespace,
        key,
        items,
        filter: Box::new(filter),
        condition,
    };
    steps.main().write(add).await
}

fn distinct(key: Bytes, mut others: Vec<Bytes>) -> Vec<Bytes> {
    others.push(key);
    others.sort_unstable();
    others.dedup();
    others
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
