//! The bodies of requests.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    body::{Body, HttpBody},
    extract::FromRequest,
    http::{Request, StatusCode},
};
use bytes::Bytes;
use common::Error;
use http_body_util::BodyExt;
use tokio::time::timeout;

use super::{account, reserve};
use crate::{
    server::http::{Gateway, error::Problem},
    service::{
        Bounds,
        budget::{ALLOWANCE, Purpose, Reserved},
    },
};

/// The longest pause between two parts of a body.
const PAUSE: Duration = Duration::from_secs(10);

/// How long a large body waits for a member that starts.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(2);

/// About how much larger a document of many short items is after parsing.
const PARSED_GROWTH: usize = 8;

/// A body that is stored as a value, and its memory.
pub(in crate::server::http) struct Value(pub Bytes, pub Reserved);

impl FromRequest<Arc<Gateway>> for Value {
    type Rejection = Problem;

    async fn from_request(request: Request<Body>, gateway: &Arc<Gateway>) -> Result<Self, Problem> {
        let size = request.body().size_hint().lower();
        let limit = limit_for(size, gateway, |bounds| bounds.max_value_bytes).await?;
        let too_large =
            |size| Error::too_large("value", size, limit, Error::MAX_VALUE_SETTING).into();
        let (value, reserved) = read(request, limit, 1, too_large).await?;
        Ok(Self(value, reserved))
    }
}

/// A body that is a JSON document, and its memory.
pub(in crate::server::http) struct Document(pub Bytes, pub Reserved);

impl FromRequest<Arc<Gateway>> for Document {
    type Rejection = Problem;

    async fn from_request(request: Request<Body>, gateway: &Arc<Gateway>) -> Result<Self, Problem> {
        let size = request.body().size_hint().lower();
        let limit = limit_for(size, gateway, Bounds::max_request_bytes).await?;
        let too_large =
            |size| Error::too_large("document", size, limit, Error::MAX_VALUE_SETTING).into();
        let (document, reserved) = read(request, limit, PARSED_GROWTH, too_large).await?;
        Ok(Self(document, reserved))
    }
}

/// Returns the limit for a body that announces `size`. A member that has just started may not know yet that the cluster
/// allows larger values, so it waits for that before it refuses one.
async fn limit_for(size: u64, gateway: &Gateway, of: fn(&Bounds) -> usize) -> Result<usize, Error> {
    let settings = gateway.service.settings();
    if size > of(&settings.bounds()) as u64 {
        settings.known_by(Instant::now() + SETTINGS_TIMEOUT).await?;
    }
    Ok(of(&settings.bounds()))
}

/// Rejects a body, because it would be ignored.
pub(in crate::server::http) struct NoBody;

impl<S: Sync> FromRequest<S> for NoBody {
    type Rejection = Problem;

    async fn from_request(request: Request<Body>, _: &S) -> Result<Self, Problem> {
        let unexpected =
            || Problem::invalid("this request takes no body; give its options in the URL");
        let (body, _) = read(request, ALLOWANCE, 1, |_| unexpected()).await?;
        match body.trim_ascii() {
            // Some libraries always send JSON.
            b"" | b"{}" | b"null" => Ok(Self),
            _ => Err(unexpected()),
        }
    }
}

/// Reads a body of at most `limit` bytes, and reserves `growth` times its size. A longer one is not read if
/// it says its length.
async fn read(
    request: Request<Body>,
    limit: usize,
    growth: usize,
    too_large: impl Fn(usize) -> Problem,
) -> Result<(Bytes, Reserved), Problem> {
    let (parts, mut body) = request.into_parts();
    let announced = body.size_hint().exact();
    let announced = announced.map(|size| usize::try_from(size).unwrap_or(usize::MAX));

    let (mut bytes, mut upload) = (Vec::new(), None);
    loop {
        // Without an announced length, the size is what has arrived so far.
        let size = announced.unwrap_or(bytes.len());
        if size > limit {
            return Err(too_large(size));
        }

        // Reserve the memory of a large body before reading more of it. If its length is unknown, assume the limit.
        if size > ALLOWANCE && upload.is_none() {
            let most = announced.unwrap_or(limit);
            let memory = reserve(&account(&parts)?, Purpose::Uploads, most * growth).await?;
            upload = Some((memory.transfer(), memory));
        }

        bytes.reserve_exact(size - bytes.len());
        match timeout(PAUSE, body.frame()).await {
            Ok(None) => break,
            Ok(Some(Ok(frame))) => bytes.extend_from_slice(&frame.into_data().unwrap_or_default()),
            Ok(Some(Err(error))) => {
                return Err(Problem::invalid(format!("the body is incomplete: {error}")));
            }
            Err(_) => {
                let detail = "the body did not arrive in time; nothing was changed";
                let status = StatusCode::REQUEST_TIMEOUT;
                return Err(Problem::new(status, "body_timeout", detail));
            }
        }
    }

    // Free the memory that was reserved in excess.
    let (_, mut reserved) = upload.unwrap_or_default();
    reserved.shrink(bytes.capacity() * growth);
    Ok((bytes.into(), reserved))
}
