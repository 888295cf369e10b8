//! Forwards one connection through a proxy.

use std::time::Duration;

use bytes::Bytes;
use socket2::SockRef;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    sync::mpsc,
    time::Instant,
};

use super::link::Link;

/// Maximum size of a chunk.
const CHUNK: usize = 64 * 1024;

/// Maximum number of chunks in flight in one direction.
const MAX_IN_FLIGHT: usize = 1024;

/// An event of the sending side.
enum Event {
    Bytes(Bytes),
    /// The sender has closed its direction.
    End,
    /// The sender has reset the connection.
    Reset,
}

/// The connection must be reset at both ends.
#[derive(Debug)]
struct Broken;

/// Forwards bytes in both directions until both are closed, or an end or a fault resets the connection.
pub(super) async fn relay(
    mut caller: TcpStream,
    mut target: TcpStream,
    outgoing: &Link,
    incoming: &Link,
) {
    let broken_before = outgoing.condition().broken;
    let (from_caller, to_caller) = caller.split();
    let (from_target, to_target) = target.split();
    let whole = tokio::select! {
        carried = async {
            tokio::try_join!(
                carry(from_caller, to_target, outgoing),
                carry(from_target, to_caller, incoming),
            )
        } => carried.is_ok(),
        () = outgoing.until(|now| now.broken != broken_before) => false,
    };
    if !whole {
        reset(caller);
        reset(target);
    }
}

/// Closes a connection with a reset instead of an orderly shutdown.
pub(super) fn reset(socket: TcpStream) {
    // Fails if the socket is closed already.
    let _ = SockRef::from(&socket).set_linger(Some(Duration::ZERO));
}

/// Forwards bytes in one direction with the delay of the link, in order.
async fn carry(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, link: &Link) -> Result<(), Broken> {
    let (in_flight, mut arriving) = mpsc::channel(MAX_IN_FLIGHT);
    let sending = async move {
        let mut buffer = vec![0; CHUNK];
        let mut arrival = Instant::now();
        loop {
            let event = match from.read(&mut buffer).await {
                Ok(0) => Event::End,
                Ok(count) => Event::Bytes(Bytes::copy_from_slice(&buffer[..count])),
                Err(_) => Event::Reset,
            };
            arrival = arrival.max(link.arrival());
            let last = !matches!(event, Event::Bytes(_));
            if in_flight.send((arrival, event)).await.is_err() || last {
                return Ok(());
            }
        }
    };
    let receiving = async move {
        while let Some((arrival, event)) = arriving.recv().await {
            if arrival > Instant::now() {
                tokio::time::sleep_until(arrival).await;
            }
            link.pass().await;
            match event {
                Event::Bytes(bytes) => {
                    let broken = link.takes_reset();
                    let part = &bytes[..bytes.len() - usize::from(broken)];
                    to.write_all(part).await.map_err(|_| Broken)?;
                    link.arrived(part.len());
                    if broken {
                        return Err(Broken);
                    }
                }
                Event::End => return to.shutdown().await.map_err(|_| Broken),
                Event::Reset => return Err(Broken),
            }
        }
        Ok(())
    };
    tokio::try_join!(sending, receiving).map(|_| ())
}
