//! etcd's v3 API, as gRPC over HTTP/2 and as JSON over HTTP/1. Writes go through the [gateway](super::gateway), and this
//! member [answers](crate::service::etcd) the rest itself.
//!
//! | file | job |
//! | --- | --- |
//! | [`connection`] | HTTP/2, the login, and the memory of streams. |
//! | [`authority`] | Removes the header `:authority`, which is invalid from some clients. |
//! | [`routes`] | Finds the call for a path. |
//! | [`call`] | The deadline of a call, and its ways to the service. |
//! | [`waiting`] | Ends a call at its deadline, or if the member is unfit. |
//! | [`requests`], [`encoding`] | Read and write bodies in both forms. |
//! | [`messages`], [`json`] | Define the messages. |
//! | [`status`] | Has all errors. |
//! | [`keys`], [`watches`], [`leases`], [`elections`], [`cluster`] | Translate the calls. |
//!
//! gRPC adds only a prefix and a status to HTTP/2, so this uses no framework for it. A request must get its memory
//! between its prefix and its message, and JSON can then share all other code.

mod authority;
mod call;
mod cluster;
mod connection;
mod elections;
mod encoding;
#[cfg(test)]
mod fuzz;
mod json;
mod keys;
mod leases;
mod messages;
mod requests;
mod routes;
mod status;
#[cfg(test)]
mod tests;
mod waiting;
mod watches;

use std::sync::Arc;

use axum::{
    http::{Method, Request, StatusCode, Version, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use futures::{FutureExt, future::BoxFuture};
use hyper::body::Incoming;
use raftnoded_base::process::connections::Capacity;

use call::Call;
use cluster::Anonymous;
pub(super) use connection::{Connection, serve};
use encoding::Encoding;
use routes::Route;
use status::{Code, Status};

/// Returns whether a request with HTTP/1 belongs to this API.
pub(super) fn takes(request: &Request<Incoming>) -> bool {
    routes::of_json(request.uri().path()).is_some()
        || (is_grpc(request) && !request.uri().path().starts_with("/v1/"))
}

fn is_grpc(request: &Request<Incoming>) -> bool {
    let content_type = request.headers().get(CONTENT_TYPE);
    content_type.is_some_and(|it| it.as_bytes().starts_with(b"application/grpc"))
}

/// Answers a request with HTTP/2, or one with HTTP/1 that [belongs here](takes).
pub(super) async fn respond(connection: Arc<Connection>, request: Request<Incoming>) -> Response {
    // Find the route. If there is none, tell the client which version of HTTP the request needs.
    let (path, is_grpc) = (request.uri().path(), is_grpc(&request));
    let found = match request.version() == Version::HTTP_2 && is_grpc {
        true => Some(routes::of_grpc(path)),
        false => routes::of_json(path),
    };
    let Some((route, encoding)) = found else {
        if is_grpc {
            let advice = "gRPC needs HTTP/2, but this call came with HTTP/1.1; \
                          let the proxy offer only h2 to the members (ALPN)";
            return Encoding::Grpc.fail(&Status::own(Code::FailedPrecondition, advice));
        }
        let advice = "only etcd's API has HTTP/2; send this request with HTTP/1.1\n";
        return (StatusCode::HTTP_VERSION_NOT_SUPPORTED, advice).into_response();
    };

    let is_probe = matches!(route, Route::Health | Route::Version);
    if !is_probe && request.method() != Method::POST {
        let mut response = encoding.fail(&Status::own(
            Code::Unimplemented,
            "send this call with POST",
        ));
        *response.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
        return response;
    }

    // Count only a request of HTTP/2, because the server for HTTP/1 has already counted its requests.
    connection
        .peer
        .visit
        .count((request.version() == Version::HTTP_2).into());

    // A connection beyond the limit gets only the probes.
    if !is_probe && connection.peer.capacity == Capacity::Exceeded {
        let limit = connection.service().bounds().max_connections;
        let message =
            format!("this member has its limit of {limit} connections (--max-connections)");
        return encoding.fail(&Status::own(Code::Unavailable, message));
    }

    let answered = answer(connection, request, route, encoding).await;
    answered.unwrap_or_else(|status| encoding.fail(&status))
}

async fn answer(
    connection: Arc<Connection>,
    request: Request<Incoming>,
    route: Route,
    encoding: Encoding,
) -> Result<Response, Status> {
    /// A call of a client that has logged in. Boxed, because the future of each request would be as large as the largest.
    type Handler = fn(Call, Incoming) -> BoxFuture<'static, Result<Response, Status>>;

    let (parts, body) = request.into_parts();
    let anonymous = Anonymous {
        connection: &connection,
        encoding,
    };
    let handler: Handler = match route {
        Route::Range => |call, body| keys::range(call, body).boxed(),
        Route::Put => |call, body| keys::put(call, body).boxed(),
        Route::Delete => |call, body| keys::delete(call, body).boxed(),
        Route::Txn => |call, body| keys::txn(call, body).boxed(),
        Route::Compact => |call, body| keys::compact(call, body).boxed(),
        Route::Watch => |call, body| watches::watch(call, body).boxed(),
        Route::Grant => |call, body| leases::grant(call, body).boxed(),
        Route::Revoke => |call, body| leases::revoke(call, body).boxed(),
        Route::KeepAlive => |call, body| leases::keep_alive(call, body).boxed(),
        Route::TimeToLive => |call, body| leases::time_to_live(call, body).boxed(),
        Route::Leases => |call, body| leases::list(call, body).boxed(),
        Route::Lock => |call, body| elections::lock(call, body).boxed(),
        Route::Unlock => |call, body| elections::unlock(call, body).boxed(),
        Route::Campaign => |call, body| elections::campaign(call, body).boxed(),
        Route::Proclaim => |call, body| elections::proclaim(call, body).boxed(),
        Route::Leader => |call, body| elections::leader(call, body).boxed(),
        Route::Observe => |call, body| elections::observe(call, body).boxed(),
        Route::Resign => |call, body| elections::resign(call, body).boxed(),
        Route::Members => |call, body| cluster::members(call, body).boxed(),
        Route::Status => |call, body| cluster::member_status(call, body).boxed(),
        Route::Alarm => |call, body| cluster::alarm(call, body).boxed(),
        Route::Defragment => |call, body| cluster::defragment(call, body).boxed(),
        Route::Authenticate => return anonymous.authenticate(body).boxed().await,
        Route::AuthStatus => return anonymous.auth_status(body).boxed().await,
        Route::CheckHealth => return anonymous.check_health(body).boxed().await,
        Route::Health => return anonymous.health(parts.uri.query()).boxed().await,
        Route::Version => return anonymous.version(),
        Route::Unimplemented(advice) => {
            let message = format!("this call is not supported: {advice}");
            return Err(Status::own(Code::Unimplemented, message));
        }
    };
    let call = Call::start(connection, (route, encoding), &parts.headers).await?;
    drop(parts);
    if !route.is_patient() {
        return call.waiting.clone().wait(handler(call, body)).await?;
    }
    let (deadline, answering) = (call.waiting.stay.deadline, handler(call, body));
    let Some(deadline) = deadline else {
        return answering.await;
    };
    let answered = tokio::time::timeout_at(deadline.into(), answering).await;
    answered.unwrap_or(Err(status::DEADLINE_EXCEEDED))
}
