//! Closes idle connections when the member becomes unfit.
//!
//! A client asks its Sentinels or its load balancer only when it connects. Otherwise it would send its next write to a
//! member that they have given up, and wait there.
//!
//! A busy connection stays, because it works, and closing it could lose the outcome of a write. So does a connection that
//! was opened to an unfit member: its client has no better one.

use std::time::Duration;

use futures::future::BoxFuture;

use crate::service::Service;

/// A connection is idle after this time without a command.
const IDLE: Duration = Duration::from_millis(500);

pub(super) struct Shedding<'a> {
    service: &'a Service,
    /// Ends when the member begins to shed connections. It is kept between commands, because starting it costs more.
    beginning: Option<BoxFuture<'a, ()>>,
}

impl<'a> Shedding<'a> {
    pub(super) fn new(service: &'a Service) -> Self {
        let beginning = async {
            service.fitness().await_shedding(false).await;
            service.fitness().await_shedding(true).await;
        };
        Self {
            service,
            beginning: Some(Box::pin(beginning)),
        }
    }

    /// Waits until the connection should close. The caller cancels that at each command.
    pub(super) async fn due(&mut self) {
        loop {
            if let Some(beginning) = &mut self.beginning {
                beginning.await;
                self.beginning = None;
            }
            if self.service.fitness().sheds_connections() {
                tokio::time::sleep(IDLE).await;
                if self.service.fitness().sheds_connections() {
                    return;
                }
            }
            *self = Self::new(self.service);
        }
    }
}
