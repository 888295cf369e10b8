//! The parts of a request: namespace and key, options, headers, and the body.
//!
//! Keys are bytes, so paths and queries are decoded here: axum and serde_urlencoded only accept
//! UTF-8. Unknown options are errors, because a typo such as `tll` would otherwise go unnoticed.

mod body;
pub(super) mod headers;
mod idempotency;
mod position;
pub(super) mod query;

use std::{sync::Arc, time::Duration};

use axum::{
    extract::FromRequestParts,
    http::{HeaderMap, HeaderName, header, request::Parts},
    response::Response,
};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use common::{
    Client, Error,
    json::{
        self,
        time::{parse_duration, parse_ttl},
    },
    token::{InvalidToken, Token},
    types::{ChangeSelection, Consistency, LeaseId, Moment, ReadQuery, Staleness, WatchTarget},
};
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Deserializer, Serialize, de::DeserializeOwned};
use tokio::time::Instant;
use utoipa::{IntoParams, ToSchema};

use super::{
    Gateway, conditions::Conditions, error::Problem, openapi::NamespaceName, response::attach,
};
use crate::{
    server::MAX_TIMEOUT,
    service::{
        Identity,
        budget::{
            Account, Purpose, Reserved,
            size::{self, JSON_GROWTH},
        },
    },
};

pub(super) use body::{Document, NoBody, Value};
pub(super) use idempotency::{IDEMPOTENCY_KEY, Steps};
pub(super) use position::{PageToken, Past, Time};

/// The age of a stale read, in milliseconds.
pub(super) const AGE: HeaderName = HeaderName::from_static("raftnode-age-ms");

/// How long a request takes at most, unless it has a `timeout`.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

/// Adds the age of a stale read to its response.
pub(super) fn with_age(mut response: Response, staleness: Option<Staleness>) -> Response {
    if let Some(age) = staleness.and_then(|staleness| staleness.age) {
        let headers = response.headers_mut();
        headers.insert(AGE, json::millis(age).into());
    }
    response
}

/// Returns the token in the header `Authorization`: as a bearer, or as the password of any user.
pub(in crate::server) fn token(headers: &HeaderMap) -> Option<Result<Token, InvalidToken>> {
    let value = headers.get(header::AUTHORIZATION)?;
    let read = || {
        let (scheme, value) = value.to_str().ok()?.split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return value.parse().ok();
        }
        let decoded = BASE64_STANDARD.decode(value.trim()).ok()?;
        let (_, password) = str::from_utf8(&decoded).ok()?.split_once(':')?;
        password.parse().ok()
    };
    Some(read().ok_or(InvalidToken))
}

/// A client with the rights of the sender.
pub(super) struct Sender(pub(super) Client);

impl FromRequestParts<Arc<Gateway>> for Sender {
    type Rejection = Problem;

    async fn from_request_parts(
        parts: &mut Parts,
        gateway: &Arc<Gateway>,
    ) -> Result<Self, Problem> {
        identity(parts).map(|sender| Self(gateway.client(sender)))
    }
}

/// Returns who sent a request, as the connection found out.
fn identity(parts: &Parts) -> Result<Identity, Problem> {
    let sender = parts.extensions.get::<Identity>().copied();
    sender.ok_or_else(|| {
        let message = "the request has no token".to_owned();
        Error::Unauthenticated { message }.into()
    })
}

fn account(parts: &Parts) -> Result<Account, Problem> {
    let account = parts.extensions.get().cloned();
    account.ok_or_else(|| Problem::internal("the request has no connection"))
}

/// How long a request waits for memory, if it can still be refused.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// Reserves memory for a request that has not changed anything yet.
pub(super) async fn reserve(
    account: &Account,
    purpose: Purpose,
    bytes: usize,
) -> Result<Reserved, Problem> {
    let reserving = account.reserve_until(purpose, bytes, Instant::now() + MAX_WAIT);
    Ok(reserving.await?)
}

/// Runs a read, and reserves `growth` times the size of its reply. It may run several times.
pub(super) async fn fetch<R, F>(
    account: &Account,
    growth: usize,
    read: impl Fn() -> F,
) -> Result<(R, Reserved), Problem>
where
    R: Serialize,
    F: Future<Output = Result<R, Error>>,
{
    let needed = |reply: &R| size::grown(size::encoded(reply), growth);
    Ok(account
        .read(Instant::now() + MAX_WAIT, read, needed)
        .await?)
}

/// A namespace in the path.
#[derive(IntoParams)]
#[into_params(parameter_in = Path, names("namespace"))]
pub(super) struct Namespace(
    /// The namespace.
    #[param(value_type = NamespaceName)]
    pub(super) String,
);

/// A key in the path: everything behind the namespace, decoded once.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct KeyPath {
    /// The namespace.
    #[param(value_type = NamespaceName)]
    pub(super) namespace: String,
    /// The key, percent-encoded. Slashes need no encoding.
    #[param(value_type = String, min_length = 1, max_length = 4096, example = "greeting")]
    pub(super) key: Bytes,
}

/// The part of `/v1/kv/NAMESPACE/KEY` behind `/v1/kv/`.
fn below_resource(parts: &Parts) -> &str {
    parts.uri.path().splitn(4, '/').nth(3).unwrap_or_default()
}

fn namespace(encoded: &str) -> Result<String, Problem> {
    match percent_decode_str(encoded).decode_utf8() {
        Ok(name) => Ok(name.into_owned()),
        Err(_) => Err(Problem::invalid("the name of the namespace is not UTF-8")),
    }
}

impl<S: Sync> FromRequestParts<S> for Namespace {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        namespace(below_resource(parts)).map(Self)
    }
}

impl<S: Sync> FromRequestParts<S> for KeyPath {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let (name, key) = below_resource(parts).split_once('/').unwrap_or_default();
        Ok(Self {
            namespace: namespace(name)?,
            key: percent_decode_str(key).collect(),
        })
    }
}

/// Returns the keys that the options `prefix` and `key` name: by default, all.
pub(super) fn target(prefix: &Option<Bytes>, key: &Option<Bytes>) -> Result<WatchTarget, Problem> {
    match (prefix, key) {
        (Some(_), Some(_)) => Err(Problem::invalid("give prefix or key, not both")),
        (None, Some(key)) => Ok(WatchTarget::Key(key.clone())),
        (prefix, None) => Ok(WatchTarget::Prefix(prefix.clone().unwrap_or_default())),
    }
}

/// Returns the changes that the options `prefix`, `key`, `glob` and `user` select: by default, all.
pub(super) fn selection(
    keys: WatchTarget,
    glob: &Option<Bytes>,
    user: &Option<String>,
) -> Result<ChangeSelection, Problem> {
    let mut selection = match glob {
        None => keys.into(),
        Some(glob) if keys.prefix().is_empty() => ChangeSelection::matching([glob.clone()]),
        Some(_) => return Err(Problem::invalid("give only one of glob, prefix and key")),
    };
    selection.user.clone_from(user);
    Ok(selection)
}

/// A lease in the path.
#[derive(IntoParams)]
#[into_params(parameter_in = Path, names("id"))]
pub(super) struct LeasePath(
    /// The lease.
    #[param(value_type = json::Id)]
    pub(super) LeaseId,
);

impl<S: Sync> FromRequestParts<S> for LeasePath {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let id = below_resource(parts).parse();
        id.map(Self)
            .map_err(|_| Problem::invalid("a lease is a 64-bit integer"))
    }
}

/// A member in the path.
#[derive(IntoParams)]
#[into_params(parameter_in = Path, names("id"))]
pub(super) struct MemberPath(
    /// The id of the member.
    #[param(value_type = json::Id)]
    pub(super) u64,
);

impl<S: Sync> FromRequestParts<S> for MemberPath {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let id = below_resource(parts).parse();
        id.map(Self)
            .map_err(|_| Problem::invalid("give the id of a member, which /v1/members lists"))
    }
}

/// A duration such as `500ms` or `30s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ToSchema)]
#[schema(value_type = String, pattern = "^[0-9]{1,9}(ms|s|m|h|d)$", example = "30s")]
pub(super) struct Span(pub(super) Duration);

impl<'de> Deserialize<'de> for Span {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        parse_duration(&text)
            .map(Self)
            .map_err(serde::de::Error::custom)
    }
}

/// How long a request may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ToSchema)]
#[schema(
    value_type = String,
    pattern = "^([1-9][0-9]{2,3}ms|[1-9]s|[1-5][0-9]s|60s)$",
    example = "5s"
)]
pub(super) struct Timeout(pub(super) Duration);

impl<'de> Deserialize<'de> for Timeout {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match Span::deserialize(deserializer)?.0 {
            timeout if timeout.is_zero() || timeout > MAX_TIMEOUT => {
                Err(serde::de::Error::custom("must be between 1ms and 60s"))
            }
            timeout => Ok(Self(timeout)),
        }
    }
}

impl Default for Timeout {
    fn default() -> Self {
        Self(TIMEOUT)
    }
}

/// The TTL of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ToSchema)]
#[schema(value_type = String, pattern = "^[1-9][0-9]{0,3}(ms|s|m|h)$", example = "30s")]
pub(super) struct Ttl(pub(super) Duration);

impl<'de> Deserialize<'de> for Ttl {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        parse_ttl(&text).map(Self).map_err(serde::de::Error::custom)
    }
}

/// The schema of the TTL of a lease, which is at least a second.
#[derive(ToSchema)]
#[schema(value_type = String, pattern = "^[1-9][0-9]{0,3}(s|m|h)$", example = "10s")]
pub(super) struct LeaseTtl(());

/// For requests that take only the common options.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NoOptions {}

/// Options of every request.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct CommonOptions {
    /// How long the request may take: `5s` by default, at most `60s`.
    #[serde(default)]
    #[param(value_type = Option<Timeout>)]
    timeout: Timeout,
}

/// Options of every read.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ReadOptions {
    /// `linearizable` reads the latest state, `stale` the state of this member.
    #[param(inline)]
    consistency: Option<ConsistencyName>,
    /// Read the state of this member, unless it may be older than this.
    #[param(value_type = Option<Span>)]
    max_age: Option<Span>,
    /// How long the request may take: `5s` by default, at most `60s`.
    #[serde(default)]
    #[param(value_type = Option<Timeout>)]
    timeout: Timeout,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum ConsistencyName {
    Linearizable,
    Stale,
}

/// A read with its own options `T`, and a client that sends it.
pub(super) struct Read<T> {
    pub(super) options: T,
    pub(super) consistency: Consistency,
    pub(super) client: Client,
    account: Account,
}

impl<T> Read<T> {
    /// Runs a query, on a past state if there is a `moment`, and reserves `growth` times the size of its reply.
    pub(super) async fn run_at<Q>(
        &self,
        query: Q,
        moment: Option<Moment>,
        growth: usize,
    ) -> Result<(Q::Reply, Reserved), Problem>
    where
        Q: ReadQuery<Reply: Serialize> + Clone,
    {
        let (client, consistency) = (&self.client, self.consistency);
        let Some(moment) = moment else {
            let read = || client.read(query.clone(), consistency);
            return self.fetch(growth, read).await;
        };
        let read = || client.read_at(query.clone(), moment, consistency);
        self.fetch(growth, read).await
    }

    /// Like [`run_at`](Self::run_at), but for any read. It may run several times.
    pub(super) fn fetch<R, F>(
        &self,
        growth: usize,
        read: impl Fn() -> F,
    ) -> impl Future<Output = Result<(R, Reserved), Problem>>
    where
        R: Serialize,
        F: Future<Output = Result<R, Error>>,
    {
        fetch(&self.account, growth, read)
    }

    /// Runs a query, and responds with the JSON that `encode` makes of its reply.
    pub(super) async fn respond<Q>(
        &self,
        query: Q,
        encode: impl FnOnce(Q::Reply) -> Result<Response, Problem> + Send + 'static,
    ) -> Result<Response, Problem>
    where
        Q: ReadQuery<Reply: Serialize> + Clone,
    {
        let found = self.run_at(query, None, JSON_GROWTH).await?;
        self.encode(found, encode).await
    }

    /// Responds with the JSON that `encode` makes of a reply that was read with [`JSON_GROWTH`].
    pub(super) async fn encode<R: Serialize + Send + 'static>(
        &self,
        (reply, reserved): (R, Reserved),
        encode: impl FnOnce(R) -> Result<Response, Problem> + Send + 'static,
    ) -> Result<Response, Problem> {
        let encoded = self
            .account
            .compute(size::encoded(&reply), || encode(reply));
        Ok(attach(reserved, encoded.await??))
    }
}

impl<T: DeserializeOwned + Send> FromRequestParts<Arc<Gateway>> for Read<T> {
    type Rejection = Problem;

    async fn from_request_parts(
        parts: &mut Parts,
        gateway: &Arc<Gateway>,
    ) -> Result<Self, Problem> {
        let (how, options): (ReadOptions, T) =
            query::parse_shared(parts.uri.query(), &["consistency", "max_age", "timeout"])?;
        let max_age = how.max_age.map(|age| age.0);
        Ok(Self {
            options,
            consistency: match (how.consistency, max_age) {
                (Some(ConsistencyName::Linearizable), _) | (None, None) => {
                    Consistency::Linearizable
                }
                (Some(ConsistencyName::Stale), _) | (None, Some(_)) => {
                    Consistency::Stale { max_age }
                }
            },
            client: gateway.client(identity(parts)?).with_timeout(how.timeout.0),
            account: account(parts)?,
        })
    }
}

/// A write with its own options `T`. It takes no conditions.
pub(super) struct Write<T> {
    pub(super) options: T,
    pub(super) steps: Steps,
}

impl<T: DeserializeOwned> FromRequestParts<Arc<Gateway>> for Write<T> {
    type Rejection = Problem;

    async fn from_request_parts(
        parts: &mut Parts,
        gateway: &Arc<Gateway>,
    ) -> Result<Self, Problem> {
        let write = ConditionalWrite::from_request_parts(parts, gateway).await?;
        if !write.conditions.is_empty() {
            let detail = "this request takes no If-Match or If-None-Match";
            return Err(Problem::invalid(detail));
        }
        let (options, steps) = (write.options, write.steps);
        Ok(Self { options, steps })
    }
}

/// A write that can depend on the ETag of its key.
pub(super) struct ConditionalWrite<T> {
    pub(super) options: T,
    pub(super) steps: Steps,
    pub(super) conditions: Conditions,
}

impl<T: DeserializeOwned> FromRequestParts<Arc<Gateway>> for ConditionalWrite<T> {
    type Rejection = Problem;

    async fn from_request_parts(
        parts: &mut Parts,
        gateway: &Arc<Gateway>,
    ) -> Result<Self, Problem> {
        headers::check(&parts.headers)?;
        let (how, options): (CommonOptions, T) =
            query::parse_shared(parts.uri.query(), &["timeout"])?;
        let client = gateway.client(identity(parts)?).with_timeout(how.timeout.0);
        Ok(Self {
            options,
            steps: Steps::new(client, &parts.headers)?,
            conditions: Conditions::of_write(&parts.headers)?,
        })
    }
}
