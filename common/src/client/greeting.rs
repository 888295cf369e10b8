//! The handshake of a new connection: TCP, TLS if there are credentials, and the exchange of hellos.
//!
//! A host name may resolve to several socket addresses, its *targets*. [`names::race`] starts a handshake with one
//! after the other, and the first reply wins. A process that hangs still accepts connections, so a target wins only
//! with its reply to the hello.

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

/// Exchanges hellos with the first target that replies. `targets` is the lookup of `address`.
///
/// | result | meaning |
/// | --- | --- |
/// | `Ok(Ok(_))` | A target has replied. Its reply may be a rejection. |
/// | `Ok(Err(_))` | The lookup has failed, or all targets have. |
/// | `Err(_)` | The time is up. |
///
/// The lookup and the TCP connection share `timeout`. TLS and the hello then get a separate, longer limit.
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

    // An attempt nests its errors the other way round than this function does. The race continues only after an outer
    // error, so that is the failure of one target. A timeout is the inner error, and ends the whole race.
    let attempt = |target| async move {
        let time_left = timeout.saturating_sub(began.elapsed());
        let socket = match time::timeout(time_left, TcpStream::connect(target)).await {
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

    match names::race(targets, attempt).await {
        Ok(greeted_or_late) => greeted_or_late,
        Err(failure) => Ok(Err(failure)),
    }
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
