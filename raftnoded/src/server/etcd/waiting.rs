//! Ends the calls that [may not wait any longer](crate::service::Fitness::wait).
//!
//! The status is `Unavailable`, after which the libraries try another member.

use std::sync::Arc;

use axum::response::Response;
use bytes::Bytes;
use futures::{Stream, StreamExt, stream};

use super::{
    encoding::Encoding,
    status::{self, Code, Status},
};
use crate::service::{Dismissal, Service, Stay, Unfit};

/// The waits of one call.
#[derive(Clone)]
pub(super) struct Waiting {
    pub(super) service: Arc<Service>,
    pub(super) stay: Stay,
    /// Whether the call may end with exactly [`NO_LEADER`](status::NO_LEADER). The library for Go then ends a watch or
    /// a keep-alive for good, instead of moving it.
    pub(super) reports_no_leader: bool,
}

impl Waiting {
    /// Waits for work while the member is fit, and until the deadline.
    pub(super) async fn wait<T>(&self, work: impl Future<Output = T>) -> Result<T, Status> {
        let waited = self.service.fitness().wait(self.stay, work).await;
        waited.map_err(|dismissal| self.status(dismissal))
    }

    pub(super) fn status(&self, dismissal: Dismissal) -> Status {
        match dismissal {
            Dismissal::Deadline(_) => status::DEADLINE_EXCEEDED,
            Dismissal::Unfit(Unfit::Stopping) => status::STOPPED,
            Dismissal::Unfit(_) if !self.service.is_in_contact() => match self.reports_no_leader {
                true => status::NO_LEADER,
                false => Status {
                    message: format!(
                        "{} at this member; try another one",
                        status::NO_LEADER.message
                    )
                    .into(),
                    ..status::NO_LEADER
                },
            },
            Dismissal::Unfit(unfit) => Status::own(
                Code::Unavailable,
                format_args!("this member {unfit}; try another one"),
            ),
        }
    }

    /// Returns the response that sends encoded messages until the first error, or until it may not wait any longer.
    /// It sends one that is `ready` in any case.
    pub(super) fn stream(
        self,
        encoding: Encoding,
        ready: Option<Bytes>,
        messages: impl Stream<Item = Result<Bytes, Status>> + Send + 'static,
    ) -> Response {
        let start = (self, Box::pin(messages));
        let awaited = stream::try_unfold(start, |(waiting, mut messages)| async {
            let message = waiting.wait(messages.next()).await?.transpose()?;
            Ok(message.map(|it| (it, (waiting, messages))))
        });
        encoding.stream(stream::iter(ready.map(Ok)).chain(awaited))
    }
}
