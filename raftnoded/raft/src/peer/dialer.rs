//! Opens a connection to a member in the background.

use std::{io, sync::Arc};

use common::transport::{Connection, Wire};
use tokio_util::task::AbortOnDropHandle;

use super::{network::Link, protocol::Channel};

/// Connects in a separate task. A read may give up on a voter after a few milliseconds, and connecting
/// may take longer.
pub(super) struct Dialer<In, Out> {
    link: Arc<Link>,
    channel: Channel,
    connecting: Option<AbortOnDropHandle<io::Result<Connection<In, Out>>>>,
}

impl<In: Wire + 'static, Out: Wire + 'static> Dialer<In, Out> {
    pub(super) fn new(link: Arc<Link>, channel: Channel) -> Self {
        Self {
            link,
            channel,
            connecting: None,
        }
    }

    /// Returns a new connection. If the call is cancelled, the next one continues the same attempt.
    pub(super) async fn connect(&mut self) -> io::Result<Connection<In, Out>> {
        let connecting = self.connecting.get_or_insert_with(|| {
            let (link, channel) = (Arc::clone(&self.link), self.channel);
            AbortOnDropHandle::new(common::task::spawn(async move { link.open(channel).await }))
        });
        let connected = connecting.await;
        self.connecting = None;
        connected.map_err(io::Error::other)?
    }
}
