//! `/v1/openapi.json`: the description of the API, generated from the types of the handlers.

use std::sync::LazyLock;

use axum::{
    http::header,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use common::json::{History, Id};
use serde_json::{Value, json};
use utoipa::{IntoParams, OpenApi, ToSchema};

use super::{
    diff, elements, error::ProblemBody, health, history, keys, leases, locks, members, namespaces,
    operations, progress, request, targets, transactions, undo, watch,
};

#[derive(OpenApi)]
#[openapi(
    info(
        title = "raftnode",
        description = "A replicated, namespaced key-value store. Every member accepts every request.",
    ),
    paths(
        keys::get,
        keys::put,
        keys::delete,
        keys::touch,
        operations::run,
        keys::list,
        keys::delete_prefix,
        elements::list,
        transactions::run,
        watch::watch,
        history::list,
        history::purge,
        undo::undo,
        diff::diff,
        progress::progress,
        namespaces::list,
        namespaces::describe,
        namespaces::create,
        namespaces::change,
        namespaces::delete,
        leases::grant,
        leases::list,
        leases::describe,
        leases::keep_alive,
        leases::revoke,
        locks::acquire,
        locks::holder,
        members::list,
        members::change,
        health::status,
        health::live,
        health::ready,
        health::metrics,
        health::namespace_metrics,
        targets::targets,
    ),
    components(schemas(
        History,
        Id,
        NamespaceName,
        namespaces::DefaultTtl,
        namespaces::HistoryAge,
        namespaces::HistoryBytes,
        namespaces::Limit,
        request::LeaseTtl,
        request::Span,
        request::Timeout,
        request::Ttl,
        watch::Position,
        ProblemBody,
    ))
)]
struct Api;

/// The document of a transaction has rules such as "one of these fields", which types cannot express.
const TRANSACTION: &str = include_str!("transaction.schema.json");

/// The document never changes while the program runs.
static DOCUMENT: LazyLock<Bytes> = LazyLock::new(|| match describe() {
    Ok(document) => document.to_string().into(),
    Err(error) => error.to_string().into(),
});

fn describe() -> serde_json::Result<Value> {
    let mut document = serde_json::to_value(Api::openapi())?;
    correct(&mut document);

    let operations = document["paths"].as_object_mut().into_iter().flatten();
    let operations = operations
        .filter_map(|(_, path)| path.as_object_mut())
        .flatten();
    for (_, operation) in operations {
        // The id is the name of the handler, which is unique only within its module. So prefix it with the tag.
        let names = [&operation["tags"][0], &operation["operationId"]].map(Value::as_str);
        if let [Some(tag), Some(name)] = names {
            operation["operationId"] = format!("{tag}_{name}").into();
        }

        let parameters = operation
            .get_mut("parameters")
            .and_then(Value::as_array_mut);
        parameters.into_iter().flatten().for_each(correct_parameter);

        // Every operation can fail in these two ways.
        let problem = json!({"schema": {"$ref": "#/components/schemas/Problem"}});
        operation["responses"]["default"] = json!({
            "description": "The request failed",
            "content": {"application/problem+json": problem},
        });
        let oversized = json!({"description": "The URL and headers exceed 32 KiB"});
        operation["responses"]["431"] = oversized;
    }

    // Add the schema that is not generated from a type.
    document["components"]["schemas"]["Transaction"] = serde_json::from_str(TRANSACTION)?;

    // The empty alternative in `security` makes the token optional.
    document["components"]["securitySchemes"]["token"] = json!({
        "type": "http",
        "scheme": "bearer",
        "description": "A token from `raftctl user add`. Only a secured cluster requires it.",
    });
    document["security"] = json!([{}, {"token": []}]);

    Ok(document)
}

/// Corrects what utoipa gets wrong. An untagged enum may match several variants, not exactly one. An
/// optional flattened object adds no fields if it is missing; it does not make the whole object null.
fn correct(schema: &mut Value) {
    match schema {
        Value::Array(items) => items.iter_mut().for_each(correct),
        Value::Object(fields) => {
            if let Some(Value::Array(parts)) = fields.get_mut("allOf") {
                let variants = parts.iter_mut().filter_map(|part| part.get_mut("oneOf"));
                for variant in variants.filter_map(Value::as_array_mut).flatten() {
                    if variant["type"] == "null" {
                        variant["type"] = "object".into();
                    }
                }
            }
            // A counter has 64 bits without a sign.
            if fields.get("minimum") == Some(&0.into()) {
                fields.remove("format");
            }
            // A body without a schema is any bytes.
            if let Some(bytes) = fields.get_mut("application/octet-stream") {
                *bytes = Value::Object(serde_json::Map::new());
            }
            fields.values_mut().for_each(correct);
            if let Some(variants) = fields.remove("oneOf") {
                fields.insert("anyOf".to_owned(), variants);
            }
        }
        _ => {}
    }
}

/// An optional parameter is missing, not null, and a flag needs no value.
fn correct_parameter(parameter: &mut Value) {
    let Some(schema) = parameter.get_mut("schema") else {
        return;
    };
    let is_null = |item: &Value| item == "null" || item.get("type") == Some(&"null".into());
    for list in ["type", "anyOf"] {
        if let Some(Value::Array(items)) = schema.get_mut(list) {
            items.retain(|item| !is_null(item));
            if let [only] = &items[..] {
                let only = only.clone();
                match list {
                    "type" => schema["type"] = only,
                    _ => *schema = only,
                }
            }
        }
    }
    if schema.get("type") == Some(&"boolean".into()) {
        parameter["allowEmptyValue"] = true.into();
    }
}

/// Stands for [`TRANSACTION`].
#[derive(ToSchema)]
#[schema(as = Transaction, value_type = Object)]
pub(super) struct TransactionDocument(());

pub(super) async fn document() -> Response {
    let json = [(header::CONTENT_TYPE, "application/json")];
    (json, DOCUMENT.clone()).into_response()
}

/// The name of a namespace.
#[derive(ToSchema)]
#[schema(
    value_type = String,
    pattern = "^[A-Za-z0-9]([A-Za-z0-9 ._-]{0,62}[A-Za-z0-9._-])?$",
    examples("default")
)]
pub(super) struct NamespaceName(());

/// The headers of a [`ConditionalWrite`](super::request::ConditionalWrite).
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "read from the headers by hand")]
pub(super) struct ConditionParameters {
    /// Write only if the key has one of these ETags, or with `*` if it exists.
    #[param(rename = "If-Match")]
    if_match: Option<String>,
    /// Write only if the key has none of these ETags, or with `*` if it does not exist.
    #[param(rename = "If-None-Match")]
    if_none_match: Option<String>,
}

/// See [`Conditions::apply`](super::conditions::Conditions::apply).
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "read from the headers by hand")]
pub(super) struct ReadConditions {
    /// Answer with 412 unless the value has one of these ETags.
    #[param(rename = "If-Match")]
    if_match: Option<String>,
    /// Answer with 304 if the value has one of these ETags.
    #[param(rename = "If-None-Match")]
    if_none_match: Option<String>,
}

/// The header [`IDEMPOTENCY_KEY`](super::request::IDEMPOTENCY_KEY).
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "read from the headers by hand")]
pub(super) struct IdempotencyKey {
    /// A unique name for this write. A retry with the same name within 5 minutes is not applied
    /// again, but gets the first response.
    #[param(rename = "Idempotency-Key", min_length = 1)]
    idempotency_key: Option<String>,
}
