//! Requests to one member about itself.

use std::time::{Duration, Instant};

use bytes::Bytes;
use tarpc::client::RpcError;

use super::{
    Client, Route,
    backup::reply,
    link::{self, Control},
};
use crate::{
    error::{Error, format_duration},
    protocol::ListTopics,
    transport::{Credentials, context_until},
    types::{
        Activity, ActivityRequest, ConnectedClient, MemberDetails, MemberStatus, SetLogLevelRequest,
    },
};

/// The whole status of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// The fields with a fixed encoding.
    pub status: MemberStatus,
    /// The fields that a release may add to.
    pub details: MemberDetails,
    /// Whether another member relayed the connection.
    pub relayed: bool,
}

impl Control {
    async fn report(&self, deadline: Instant) -> Result<Report, Error> {
        let context = context_until(deadline);
        let (status, details) =
            futures::join!(self.client.status(context), self.client.details(context));
        let status = status.map_err(broken)??;
        let details = serde_json::from_str(&details.map_err(broken)??).map_err(|error| {
            let message = format!("its status cannot be read: {error}");
            Error::Internal { message }
        })?;
        Ok(Report {
            status,
            details,
            relayed: self.relayed,
        })
    }
}

fn broken(error: RpcError) -> Error {
    Error::Unreachable {
        reason: format!("the connection broke ({error})"),
    }
}

impl Client {
    /// Returns the whole status of a member, over a separate connection. `timeout` includes connecting.
    ///
    /// # Errors
    /// [`Error::Unreachable`] if it does not respond in time.
    pub async fn report_of(
        &self,
        route: impl Into<Route>,
        timeout: Duration,
    ) -> Result<Report, Error> {
        let (route, deadline) = (route.into(), Instant::now() + timeout);
        let connect = |timeout| link::control(&route, self.credentials(), timeout);
        match connect(timeout).await?.report(deadline).await {
            // The token was revoked after the handshake. A second handshake looks for its replacement.
            Err(Error::Unauthenticated { .. }) => {
                let left = deadline.saturating_duration_since(Instant::now());
                connect(left).await?.report(deadline).await
            }
            report => report,
        }
    }

    /// Returns the open connections of a member, oldest first. It needs the grant `monitor`.
    ///
    /// # Errors
    /// [`Error::Unreachable`] if the member does not respond.
    pub async fn clients_of(
        &self,
        route: impl Into<Route>,
        timeout: Duration,
    ) -> Result<Vec<ConnectedClient>, Error> {
        let context = context_until(Instant::now() + timeout);
        let control = link::control(&route.into(), self.credentials(), timeout).await?;
        let json = reply(control.client.clients(context).await, timeout)?;
        serde_json::from_str(&json).map_err(|error| Error::Internal {
            message: format!("its clients cannot be read: {error}"),
        })
    }

    /// Changes the log level of a member.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the level is not valid, [`Error::Unreachable`] if the member does not respond.
    pub async fn set_log_level_of(
        &self,
        route: impl Into<Route>,
        request: SetLogLevelRequest,
        timeout: Duration,
    ) -> Result<(), Error> {
        let context = context_until(Instant::now() + timeout);
        let control = link::control(&route.into(), self.credentials(), timeout).await?;
        let replied = control.client.set_log_level(context, request).await;
        reply(replied, timeout)
    }
}

/// Requests the status of one member regularly, over one connection. For a single request, use
/// [`Client::status_of`](super::Client::status_of).
pub struct Observer {
    route: Route,
    credentials: Option<Credentials>,
    control: Option<Control>,
}

impl Observer {
    /// Creates an observer with the credentials of a client. It connects with its first request.
    pub fn new(client: &Client, route: impl Into<Route>) -> Self {
        Self {
            route: route.into(),
            credentials: client.credentials().cloned(),
            control: None,
        }
    }

    /// Returns the status and the statistics of the member. `timeout` includes connecting.
    ///
    /// # Errors
    /// [`Error::Unreachable`] if it does not respond in time.
    pub async fn look(
        &mut self,
        request: ActivityRequest,
        timeout: Duration,
    ) -> Result<(MemberStatus, Activity), Error> {
        let (report, activity) = self.report(request, timeout).await?;
        Ok((report.status, activity))
    }

    /// Returns the same with the whole status.
    ///
    /// # Errors
    /// See [`Observer::look`].
    pub async fn report(
        &mut self,
        request: ActivityRequest,
        timeout: Duration,
    ) -> Result<(Report, Activity), Error> {
        self.ask(timeout, |control, deadline| async move {
            let (report, activity) = futures::join!(
                control.report(deadline),
                control.client.activity(context_until(deadline), request)
            );
            Ok((report?, activity.map_err(broken)??))
        })
        .await
    }

    /// Returns the whole status, without statistics. Only `raftnoded` may use it.
    #[doc(hidden)]
    pub async fn status(&mut self, timeout: Duration) -> Result<Report, Error> {
        self.ask(timeout, |control, deadline| async move {
            control.report(deadline).await
        })
        .await
    }

    /// Returns the subscriptions on the member. Only `raftnoded` may use it.
    #[doc(hidden)]
    pub async fn topics(
        &mut self,
        request: &ListTopics,
        timeout: Duration,
    ) -> Result<Vec<(Bytes, u64)>, Error> {
        self.ask(timeout, |control, deadline| async move {
            let topics = control
                .client
                .topics(context_until(deadline), request.clone());
            topics.await.map_err(broken)?
        })
        .await
    }

    async fn ask<T, F: Future<Output = Result<T, Error>>>(
        &mut self,
        timeout: Duration,
        attempt: impl Fn(Control, Instant) -> F,
    ) -> Result<T, Error> {
        let deadline = Instant::now() + timeout;
        let looked = tokio::time::timeout(timeout, async {
            let kept = self.control.is_some();
            match attempt(self.connected(timeout).await?, deadline).await {
                // The member may have restarted, or the token was replaced.
                Err(Error::Unreachable { .. }) if kept => {}
                Err(Error::Unauthenticated { .. }) => {}
                result => return result,
            }
            self.control = None;
            attempt(self.connected(timeout).await?, deadline).await
        })
        .await;
        let result = looked.unwrap_or_else(|_| {
            Err(Error::Unreachable {
                reason: format!("no reply within {}", format_duration(timeout)),
            })
        });
        if result.is_err() {
            self.control = None;
        }
        result
    }

    async fn connected(&mut self, timeout: Duration) -> Result<Control, Error> {
        let control = match self.control.take() {
            Some(control) => control,
            None => link::control(&self.route, self.credentials.as_ref(), timeout).await?,
        };
        Ok(self.control.insert(control).clone())
    }
}
