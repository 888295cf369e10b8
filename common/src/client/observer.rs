//! Requests to one member about itself.

use std::time::{Duration, Instant};

use tarpc::client::RpcError;

use super::{
    Client, Route,
    backup::reply,
    link::{self, Control},
};
use crate::{
    error::{Error, format_duration},
    transport::{Credentials, context_until},
    types::{Activity, ActivityRequest, MemberStatus, SetLogLevelRequest},
};

impl Client {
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
        reply(
            control.client.set_log_level(context, request).await,
            timeout,
        )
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
        let looked = tokio::time::timeout(timeout, async {
            let kept = self.control.is_some();
            match self.attempt(request, timeout).await {
                // The member may have restarted.
                Err(Error::Unreachable { .. }) if kept => {
                    self.control = None;
                    self.attempt(request, timeout).await
                }
                result => result,
            }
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

    async fn attempt(
        &mut self,
        request: ActivityRequest,
        timeout: Duration,
    ) -> Result<(MemberStatus, Activity), Error> {
        let deadline = Instant::now() + timeout;
        let control = match &self.control {
            Some(control) => control.clone(),
            None => link::control(&self.route, self.credentials.as_ref(), timeout).await?,
        };
        self.control = Some(control.clone());
        let failed = |error: RpcError| Error::Unreachable {
            reason: format!("the connection broke ({error})"),
        };
        let (status, activity) = futures::join!(
            control.client.status(context_until(deadline)),
            control.client.activity(context_until(deadline), request)
        );
        Ok((status.map_err(failed)??, activity.map_err(failed)??))
    }
}
