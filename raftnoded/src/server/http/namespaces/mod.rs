//! `/v1/ns`: namespaces.

mod settings;

use std::{collections::HashMap, sync::Arc};

use axum::{
    Json,
    extract::State,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use common::{
    Client, Error, ErrorCode, json,
    protocol::{Cache, Command, SetEviction, SetHistory, SetLargeHashes},
    types::{
        Consistency, CreateNamespace, DeleteNamespace, DescribeNamespace, HistoryInfo,
        ListNamespaces, NamespaceInfo, WriteCommand,
    },
};
use serde::{Deserialize, Serialize};
use tokio::try_join;
use utoipa::{IntoParams, ToSchema};

use super::{
    Gateway,
    error::Problem,
    keys::Deleted,
    openapi::IdempotencyKey,
    request::{CommonOptions, Namespace, NoBody, NoOptions, Read, ReadOptions, Steps, Write},
};
use crate::service::budget::size::JSON_GROWTH;
use settings::Settings;

pub(super) use settings::{DefaultTtl, HistoryAge, HistoryBytes, Limit};

/// A namespace with its history.
#[derive(Serialize)]
struct Described<'a> {
    #[serde(flatten)]
    namespace: json::Namespace<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    history: Option<json::History>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    large_hashes: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    evict: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    evicted_keys: Option<u64>,
}

impl<'a> Described<'a> {
    fn new(info: &'a NamespaceInfo, history: Option<&HistoryInfo>, caches: &[Cache]) -> Self {
        let cache = caches.binary_search_by_key(&&info.name, |it| &it.namespace);
        Self {
            evict: cache.is_ok(),
            evicted_keys: cache.ok().map(|at| caches[at].evicted),
            namespace: info.into(),
            history: history.map(Into::into),
            large_hashes: false,
        }
    }
}

/// Describes the history of one namespace, or of all.
async fn histories(
    client: &Client,
    name: Option<&str>,
    consistency: Consistency,
) -> Result<Vec<HistoryInfo>, Error> {
    match client
        .describe_histories(name.map(str::to_owned), consistency)
        .await
    {
        // The leader runs a release without histories.
        Err(Error::UpgradeRequired { .. }) => Ok(Vec::new()),
        result => result,
    }
}

/// All namespaces.
#[derive(Serialize, ToSchema)]
pub(super) struct Namespaces<'a> {
    /// The namespaces, ordered by name.
    #[schema(value_type = Vec<json::Namespace>)]
    namespaces: Vec<Described<'a>>,
}

/// List namespaces
#[utoipa::path(
    get,
    path = "/v1/ns",
    tag = "namespaces",
    params(ReadOptions),
    responses((status = 200, description = "All namespaces", body = Namespaces))
)]
pub(super) async fn list(read: Read<NoOptions>) -> Result<Response, Problem> {
    let (client, consistency) = (&read.client, read.consistency);
    let found = read.fetch(JSON_GROWTH, || async move {
        try_join!(
            client.read(ListNamespaces, consistency),
            histories(client, None, consistency),
            client.caches(consistency)
        )
    });
    read.encode(found.await?, |(spaces, histories, caches)| {
        let histories: HashMap<_, _> = histories.iter().map(|it| (&it.namespace, it)).collect();
        let namespaces = spaces
            .iter()
            .map(|it| Described::new(it, histories.get(&it.name).copied(), &caches));
        let namespaces = namespaces.collect();
        Ok(Json(Namespaces { namespaces }).into_response())
    })
    .await
}

/// Describe a namespace
#[utoipa::path(
    get,
    path = "/v1/ns/{namespace}",
    tag = "namespaces",
    params(Namespace, ReadOptions),
    responses((status = 200, description = "Its size and settings", body = json::Namespace))
)]
pub(super) async fn describe(
    Namespace(name): Namespace,
    read: Read<NoOptions>,
) -> Result<Response, Problem> {
    let (client, consistency) = (&read.client, read.consistency);
    let describe = DescribeNamespace { name: name.clone() };
    let (info, history, caches) = try_join!(
        client.read(describe, consistency),
        histories(client, Some(&name), consistency),
        client.caches(consistency)
    )?;
    let mut described = Described::new(&info, history.first(), &caches);
    // This read needs a leader, and a stale read must work without one.
    if consistency == Consistency::Linearizable {
        described.large_hashes = client.has_large_hashes(&name).await?;
    }
    Ok(Json(described).into_response())
}

/// Create a namespace
#[utoipa::path(
    put,
    path = "/v1/ns/{namespace}",
    tag = "namespaces",
    params(Namespace, Settings, CommonOptions, IdempotencyKey),
    responses((status = 201, description = "The namespace was created", body = json::Namespace))
)]
pub(super) async fn create(
    State(gateway): State<Arc<Gateway>>,
    Namespace(name): Namespace,
    Write { options, steps }: Write<Settings>,
    _: NoBody,
) -> Result<Response, Problem> {
    let (history, settings) = (options.initial_history(&name), options.initial());
    let switches = switches(&options, &name);
    let created = configure(
        &gateway,
        &steps,
        CreateNamespace { name, settings },
        history,
        switches,
    )
    .await?;
    Ok((StatusCode::CREATED, created).into_response())
}

/// Change the settings of a namespace
///
/// Settings that are not named stay as they are.
#[utoipa::path(
    patch,
    path = "/v1/ns/{namespace}",
    tag = "namespaces",
    params(Namespace, Settings, CommonOptions, IdempotencyKey),
    responses((status = 200, description = "Its size and settings", body = json::Namespace))
)]
pub(super) async fn change(
    State(gateway): State<Arc<Gateway>>,
    Namespace(name): Namespace,
    Write { options, steps }: Write<Settings>,
    _: NoBody,
) -> Result<Response, Problem> {
    let history = options.history(&name);
    let switches = switches(&options, &name);
    configure(&gateway, &steps, options.changes(name), history, switches).await
}

/// Returns the commands for the settings that are on or off, each with its name.
fn switches(options: &Settings, name: &str) -> Vec<(&'static str, Command)> {
    let namespace = || name.to_owned();
    let large = |is_on| {
        (
            "hashes",
            Command::SetLargeHashes(SetLargeHashes {
                namespace: namespace(),
                is_on,
            }),
        )
    };
    let evict = |is_on| {
        (
            "eviction",
            Command::SetEviction(SetEviction {
                namespace: namespace(),
                is_on,
            }),
        )
    };
    options
        .large_hashes
        .map(large)
        .into_iter()
        .chain(options.evict.map(evict))
        .collect()
}

/// Applies a command to a namespace, then changes its history and its switches, and describes all.
async fn configure(
    gateway: &Gateway,
    steps: &Steps,
    command: impl WriteCommand<Reply = NamespaceInfo>,
    set: Option<SetHistory>,
    switches: Vec<(&'static str, Command)>,
) -> Result<Response, Problem> {
    // The commands are not atomic, so an invalid later one must prevent the first.
    if let Some(set) = &set {
        gateway
            .service
            .check_command(&Command::SetHistory(set.clone()))
            .await?;
    }
    for (_, command) in &switches {
        gateway.service.check_command(command).await?;
    }
    let info = steps.main().write(command).await?;
    let history = match set {
        Some(set) => {
            let space = steps.other("history", 0).namespace(set.namespace);
            space
                .set_history(set.max_age, set.max_bytes)
                .await
                .map_err(|error| partly_applied(error, "history"))?
        }
        // The write has succeeded, so a failed read must not report an error.
        None => steps
            .client
            .namespace(&info.name)
            .describe_history()
            .await
            .unwrap_or_default(),
    };
    let mut large = None;
    for (part, command) in switches {
        let set = steps.other(part, 0).submit(&command).await;
        set.map_err(|error| partly_applied(error, part))?;
        if let Command::SetLargeHashes(set) = command {
            large = Some(set.is_on);
        }
    }
    let caches = steps.client.caches(Consistency::Linearizable).await;
    let mut described = Described::new(&info, history.as_ref(), &caches.unwrap_or_default());
    described.large_hashes = match large {
        Some(is_on) => is_on,
        None => (steps.client.has_large_hashes(&info.name).await).unwrap_or_default(),
    };
    Ok(Json(described).into_response())
}

/// Reports a failure after the first command. The cause alone would promise that nothing was changed.
fn partly_applied(error: Error, part: &str) -> Problem {
    if error.code() == ErrorCode::InvalidTag {
        return error.into();
    }
    let cause = error.to_string().replace("; nothing was changed", "");
    let detail = format!(
        "the namespace has its other settings, but perhaps not those of its {part}; set them again with PATCH \
         (cause: {cause})"
    );
    Problem::new(
        StatusCode::GATEWAY_TIMEOUT,
        ErrorCode::OutcomeUnknown.as_str(),
        detail,
    )
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct DeleteOptions {
    /// Delete the namespace only if it has no keys.
    #[serde(default)]
    if_empty: bool,
}

/// Delete a namespace and all its keys
#[utoipa::path(
    delete,
    path = "/v1/ns/{namespace}",
    tag = "namespaces",
    params(Namespace, DeleteOptions, CommonOptions, IdempotencyKey),
    responses((status = 200, description = "The namespace was deleted", body = Deleted))
)]
pub(super) async fn delete(
    Namespace(name): Namespace,
    Write { options, steps }: Write<DeleteOptions>,
    _: NoBody,
) -> Result<Json<Deleted<'static>>, Problem> {
    let only_if_empty = options.if_empty;
    let delete = DeleteNamespace {
        name,
        only_if_empty,
    };
    Ok(Json(steps.main().write(delete).await?.into()))
}
