//! The HTTP API. Each handler translates a request to one of [`common::Client`], which reaches the
//! leader from any member and retries safely, and the reply to JSON or bytes.
//!
//! - [`connection`]: HTTP/1.1 on a socket, and protection against slow clients.
//! - [`guard`]: protection against other websites in a browser.
//! - [`request`]: keys, options, headers and bodies.
//! - [`conditions`]: `If-Match` and `If-None-Match`.
//! - [`response`]: the memory of large responses.
//! - [`error`]: errors as `application/problem+json`.
//! - [`openapi`]: the description of the API.
//! - The other files have the handlers of one path each.

mod conditions;
mod connection;
mod diff;
mod elements;
mod error;
mod guard;
mod health;
mod history;
mod keys;
mod leases;
mod locks;
mod members;
mod namespaces;
mod openapi;
mod operations;
mod progress;
mod request;
mod response;
mod targets;
mod transactions;
mod undo;
mod watch;

use std::sync::Arc;

use axum::{
    Router,
    http::{HeaderValue, Method, header},
    routing::{get, patch, post},
};
use tower_http::cors::CorsLayer;

use super::Gateway;
use error::Problem;

pub(super) use connection::Server;
pub(super) use request::token;
pub(super) use response::attach;

/// How long a preflight request stays valid.
const PREFLIGHT: std::time::Duration = std::time::Duration::from_secs(600);

fn router(gateway: Arc<Gateway>, origins: &[HeaderValue]) -> Router {
    let router = health_routes()
        .route(
            "/v1/kv/{namespace}",
            get(keys::list).delete(keys::delete_prefix),
        )
        .route("/v1/kv/{namespace}/{*key}", keys::methods())
        // An empty key reaches the handlers, so that it gets a better error than "not found".
        .route("/v1/kv/{namespace}/", keys::methods())
        .route("/v1/elements/{namespace}/{*key}", get(elements::list))
        .route("/v1/txn", post(transactions::run))
        .route("/v1/watch/{namespace}", get(watch::watch))
        .route(
            "/v1/history/{namespace}",
            get(history::list).delete(history::purge),
        )
        .route("/v1/undo/{namespace}", post(undo::undo))
        .route("/v1/diff/{namespace}", get(diff::diff))
        .route("/v1/progress/{namespace}", get(progress::progress))
        .route("/v1/ns", get(namespaces::list))
        .route(
            "/v1/ns/{namespace}",
            get(namespaces::describe)
                .put(namespaces::create)
                .patch(namespaces::change)
                .delete(namespaces::delete),
        )
        .route("/v1/leases", get(leases::list).post(leases::grant))
        .route(
            "/v1/leases/{id}",
            get(leases::describe)
                .post(leases::keep_alive)
                .delete(leases::revoke),
        )
        .route(
            "/v1/locks/{namespace}/{*name}",
            get(locks::holder).post(locks::acquire),
        )
        .route("/v1/members", get(members::list))
        .route("/v1/members/{id}", patch(members::change))
        // This shows the names of namespaces, so it is not on the health port, which needs no token.
        .route("/metrics/namespaces", get(health::namespace_metrics))
        .route("/v1/status", get(health::status))
        .route("/v1/openapi.json", get(openapi::document));

    let router = with_fallbacks(router);
    let router = match origins.is_empty() {
        true => router,
        false => router.layer(cors(origins)),
    };
    router.with_state(gateway)
}

/// Returns a router for health checks and metrics only.
fn health_router(gateway: Arc<Gateway>) -> Router {
    with_fallbacks(health_routes()).with_state(gateway)
}

fn health_routes() -> Router<Arc<Gateway>> {
    Router::new()
        .route("/livez", get(health::live))
        .route("/readyz", get(health::ready))
        .route("/metrics", get(health::metrics))
        .route("/metrics/targets", get(targets::targets))
}

/// Explains requests that match no route.
fn with_fallbacks(router: Router<Arc<Gateway>>) -> Router<Arc<Gateway>> {
    router
        .fallback(async || Problem::not_found())
        .method_not_allowed_fallback(async || Problem::method_not_allowed())
}

/// Lets websites with these origins use the API from a browser.
fn cors(origins: &[HeaderValue]) -> CorsLayer {
    CorsLayer::new()
        .allow_origin(origins.to_vec())
        .allow_methods([
            Method::GET,
            Method::HEAD,
            Method::PUT,
            Method::POST,
            Method::PATCH,
            Method::DELETE,
        ])
        .allow_headers([
            header::AUTHORIZATION,
            header::CONTENT_TYPE,
            header::IF_MATCH,
            header::IF_NONE_MATCH,
            request::IDEMPOTENCY_KEY,
            watch::LAST_EVENT_ID,
        ])
        .expose_headers([header::ETAG, header::RETRY_AFTER, request::AGE])
        .max_age(PREFLIGHT)
}
