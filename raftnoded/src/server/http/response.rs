//! Large responses. They keep their memory until the client has them.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use axum::{
    body::{Body, HttpBody},
    response::Response,
};
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};

use super::error::Problem;
use crate::service::budget::{
    ALLOWANCE, Account, Purpose, Reserved, Transfer,
    size::{JSON_GROWTH, grown},
};

/// The most that a connection buffers in each direction.
pub(super) const BUFFER: usize = 64 * 1024;

/// Encodes data of this size that cannot be read again, as JSON. Returns the result and its memory.
pub(super) async fn encode<T: Send + 'static>(
    account: &Account,
    size: usize,
    encode: impl FnOnce() -> T + Send + 'static,
) -> Result<(T, Reserved), Problem> {
    let reserved = account
        .reserve(Purpose::Replies, grown(size, JSON_GROWTH))
        .await;
    Ok((account.compute(size, encode).await?, reserved))
}

/// Keeps memory until a response is sent.
pub(in crate::server) fn attach(mut reserved: Reserved, response: Response) -> Response {
    if let Some(size) = response.body().size_hint().exact() {
        match usize::try_from(size).unwrap_or(usize::MAX) {
            ..=ALLOWANCE => return response,
            // The buffer of an encoder doubles when it grows.
            size => reserved.shrink(size.saturating_mul(2)),
        }
    }
    response.map(|body| {
        Body::new(Sliced {
            body,
            rest: Bytes::new(),
            _memory: (reserved.transfer(), reserved),
        })
    })
}

/// A body in slices. hyper copies each frame to a buffer that never shrinks.
struct Sliced {
    body: Body,
    rest: Bytes,
    _memory: (Option<Transfer>, Reserved),
}

impl HttpBody for Sliced {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.rest.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(context)) {
                Some(Ok(frame)) if frame.is_data() => {
                    self.rest = frame.into_data().unwrap_or_default();
                }
                other => return Poll::Ready(other),
            }
        }
        // An empty slice would keep the whole frame in memory.
        let slice = match self.rest.len() {
            ..=BUFFER => std::mem::take(&mut self.rest),
            _ => self.rest.split_to(BUFFER),
        };
        Poll::Ready(Some(Ok(Frame::data(slice))))
    }

    fn size_hint(&self) -> SizeHint {
        let size = self.body.size_hint().exact();
        size.map_or_else(SizeHint::new, |size| {
            SizeHint::with_exact(size + self.rest.len() as u64)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::response::IntoResponse;
    use futures::FutureExt;
    use http_body_util::BodyExt;
    use raftnoded_base::process::memory::Pools;

    use super::*;
    use crate::service::{Protocol, budget::Budget};

    #[tokio::test]
    async fn a_response_keeps_the_memory_for_its_body_until_its_end() {
        let account = Account::new(&Arc::new(Budget::new(Pools::SMALL)), Protocol::Http);
        let reserve = |bytes| account.reserve(Purpose::Replies, bytes).now_or_never();
        let value = Bytes::from(vec![7; 1 << 20]);
        let all = reserve(usize::MAX).unwrap();
        let body = attach(all, value.clone().into_response()).into_body();
        assert_eq!(body.size_hint().exact(), Some(value.len() as u64));
        assert!(reserve(Pools::SMALL.replies - 2 * value.len()).is_some());
        assert!(reserve(usize::MAX).is_none());
        assert!(body.collect().await.unwrap().to_bytes() == value);
        assert!(reserve(usize::MAX).is_some());
    }
}
