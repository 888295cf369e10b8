//! The handshake of a new connection, with each address of a name.

use std::{
    io,
    net::SocketAddr,
    time::{Duration, Instant},
};

use tokio::{
    net::TcpStream,
    time::{self, error::Elapsed},
};

use crate::transport::{
    self, Connection, Credentials, Hello, HelloReply, MAX_HANDSHAKE_BYTES, exchange, framed, names,
};

/// Exchanges hellos with the first of the `targets` of an address that replies. The outer error is a timeout.
///
/// A process that hangs still accepts connections, so the race includes the hello.
pub(super) async fn greet(
    address: &str,
    targets: impl Future<Output = io::Result<Vec<SocketAddr>>>,
    credentials: Option<&Credentials>,
    hello: &Hello,
    timeout: Duration,
) -> Result<io::Result<(Connection<HelloReply, Hello>, HelloReply)>, Elapsed> {
    let began = Instant::now();
    let targets = match time::timeout(timeout, targets).await? {
        Ok(targets) => targets,
        Err(error) => return Ok(Err(error)),
    };

    let attempt = |target| async move {
        let left = timeout.saturating_sub(began.elapsed());
        let socket = match time::timeout(left, TcpStream::connect(target)).await {
            Ok(connected) => connected?,
            Err(elapsed) => return Ok(Err(elapsed)),
        };

        let greeting = async {
            let socket = transport::secure(socket, address, credentials).await?;
            let mut connection = framed(socket, MAX_HANDSHAKE_BYTES);
            let reply = exchange(&mut connection, hello.clone()).await?;
            Ok((connection, reply))
        };

        // The handshake of TCP has measured a round trip. TLS and the hello take two more, so allow for them.
        let limit = timeout.saturating_add(2 * began.elapsed());
        Ok(time::timeout(limit, greeting).await)
    };

    let first = names::race(targets, attempt).await;
    first.unwrap_or_else(|refusal| Ok(Err(refusal)))
}

#[cfg(test)]
mod tests {
    use futures::SinkExt;
    use tokio::net::TcpListener;

    use super::*;
    use crate::transport::Service;

    #[tokio::test]
    async fn a_member_that_hangs_hides_no_other() {
        let hangs = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let replies = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let targets = [&hangs, &replies].map(|listener| listener.local_addr());

        let serving = async {
            let (socket, _) = replies.accept().await.unwrap();
            let mut connection: Connection<Hello, HelloReply> =
                framed(socket.into(), MAX_HANDSHAKE_BYTES);
            let reason = String::new();
            let reply = HelloReply::Unreachable { reason };
            connection.send(reply).await.unwrap();
            connection
        };
        let (targets, hello) = (
            async { targets.into_iter().collect() },
            Hello::new(Service::Data, false),
        );
        let greeting = greet("name:1", targets, None, &hello, Duration::from_secs(60));

        let (greeted, _open) = tokio::join!(greeting, serving);
        assert!(matches!(
            greeted,
            Ok(Ok((_, HelloReply::Unreachable { .. })))
        ));
    }
}
