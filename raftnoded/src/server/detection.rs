//! Recognizes the protocol of a connection by its first bytes.
//!
//! | start | protocol |
//! | --- | --- |
//! | a zero byte, from the length of a small frame | RPC |
//! | `{` | classic |
//! | `PRI * HTTP/2.0` | etcd |
//! | `*`, or a line such as `GET key` | Redis |
//! | a line such as `GET /key HTTP/1.1` | HTTP |
//!
//! Redis accepts commands as lines of text, so it would run the lines of an HTTP body. Text is therefore
//! Redis only if its first line is complete and cannot be an HTTP request line. In doubt it is HTTP, which
//! rejects everything else without an effect.

use std::{io, time::Duration};

use common::transport::Socket;
use futures::FutureExt;
use tokio::io::Interest;

use crate::service::Protocol;

/// The longest first line. Neither HTTP nor Redis accepts a longer one.
const MAX_LINE: usize = 64 * 1024;

/// The start of a connection with HTTP/2 (RFC 9113, section 3.4).
const HTTP2: &[u8] = b"PRI * HTTP/2.0";

/// How many bytes to look at first.
const FIRST_PEEK: usize = 256;

/// The first pause before looking for more bytes. It doubles up to [`MAX_PAUSE`].
const MIN_PAUSE: Duration = Duration::from_millis(1);

const MAX_PAUSE: Duration = Duration::from_millis(200);

/// Returns the protocol, or `None` if the client sent nothing. The bytes stay in the socket.
pub(super) async fn recognize(socket: &mut Socket) -> io::Result<Option<Protocol>> {
    let mut start = vec![0; FIRST_PEEK];
    let mut pause = MIN_PAUSE;

    loop {
        // Ask before the peek. Otherwise the last bytes could arrive between the two, and be missed.
        let is_final = cannot_grow(socket);
        let length = socket.peek(&mut start).await?;
        if length == 0 {
            return Ok(None);
        }

        let found = protocol_of(&start[..length]).map_err(|first| {
            let reason =
                format!("this port has no protocol that starts with the byte {first:#04x}");
            io::Error::new(io::ErrorKind::InvalidData, reason)
        });
        if let Some(protocol) = found? {
            return Ok(Some(protocol));
        }

        // These bytes do not decide it. Look at more of them, give up, or wait for more.
        if length == start.len() && length < MAX_LINE {
            start.resize(4 * length, 0);
        } else if is_final || length >= MAX_LINE {
            return Ok(Some(Protocol::Http));
        } else {
            // Poll with pauses. The bytes stay in the socket, so it would always report that it is readable.
            tokio::time::sleep(pause).await;
            pause = MAX_PAUSE.min(2 * pause);
        }
    }
}

/// Returns whether it is useless to wait for more bytes than the next peek shows. That is so if the client has closed
/// its side, and always with TLS, where a peek shows only one record.
fn cannot_grow(socket: &Socket) -> bool {
    let Socket::Plain(socket) = socket else {
        return true;
    };
    let ready = socket.ready(Interest::READABLE).now_or_never();
    matches!(ready, Some(Ok(ready)) if ready.is_read_closed())
}

/// Returns the protocol that starts with these bytes, `Err` if none does, or `Ok(None)` if more bytes are
/// needed.
fn protocol_of(start: &[u8]) -> Result<Option<Protocol>, u8> {
    // Empty lines may precede a request (RFC 9112, section 2.2).
    let empty = start.iter().take_while(|byte| b"\r\n".contains(byte));
    let text = &start[empty.count()..];

    match (start.first(), text.first()) {
        (Some(0), _) => Ok(Some(Protocol::Rpc)),
        (Some(b'{'), _) => Ok(Some(Protocol::Classic)),
        (_, None) => Ok(None),
        _ if start.starts_with(HTTP2) => Ok(Some(Protocol::Etcd)),
        _ if HTTP2.starts_with(start) => Ok(None),
        // If a number does not follow, Redis closes the connection.
        (_, Some(b'*')) => Ok(Some(Protocol::Redis)),
        (_, Some(first)) if first.is_ascii_graphic() => Ok(protocol_of_text(text)),
        (_, Some(first)) => Err(*first),
    }
}

/// Tells HTTP from Redis by the first line. Returns `None` if the line is incomplete, and may still be either.
fn protocol_of_text(text: &[u8]) -> Option<Protocol> {
    let line_end = text.iter().position(|byte| *byte == b'\n');
    let line = &text[..line_end.unwrap_or(text.len())];
    let mut words = line
        .split(u8::is_ascii_whitespace)
        .filter(|word| !word.is_empty());

    // A request line starts with a method and a path, or has a version in any later word.
    let is_method = words.next()?.iter().all(u8::is_ascii_uppercase);
    let has_path = words
        .clone()
        .next()
        .is_some_and(|word| word.starts_with(b"/"));
    let is_version = |word: &[u8]| {
        word.get(..5)
            .is_some_and(|name| name.eq_ignore_ascii_case(b"HTTP/"))
    };

    if (is_method && has_path) || words.any(is_version) {
        return Some(Protocol::Http);
    }
    line_end.map(|_| Protocol::Redis)
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::AsyncWriteExt,
        net::{TcpListener, TcpStream},
    };

    use super::*;

    #[test]
    fn no_part_of_an_http_request_is_taken_for_redis() {
        for line in [
            "GET / HTTP/1.1",
            "PUT http://localhost:7420/v1/kv/default/k HTTP/1.1",
            "OPTIONS * HTTP/1.0",
            "CONNECT localhost:7420 HTTP/1.1",
            "PRI * HTTP/1.1",
            "BASELINE-CONTROL / HTTP/1.1",
            "put / HTTP/1.1",
            "_2 / HTTP/1.1",
            "PUT\tv1/kv/default/a b  http/1.1 ",
            "\r\n\nPOST / HTTP/1.1",
        ] {
            let request = format!("{line}\r\n\r\nFLUSHALL\r\n");
            let starts = (0..request.len()).map(|end| protocol_of(&request.as_bytes()[..end]));
            let mut found: Vec<_> = starts.collect();
            found.dedup();
            assert_eq!(found, [Ok(None), Ok(Some(Protocol::Http))], "{line}");
        }
    }

    #[test]
    fn other_protocols_are_recognized() {
        for (start, expected) in [
            ("*", Ok(Protocol::Redis)),
            ("PING\n", Ok(Protocol::Redis)),
            ("\r\nGET k\r\n", Ok(Protocol::Redis)),
            ("get /app/config\r\n", Ok(Protocol::Redis)),
            ("SET url http://a/\r\nSET v HTTP/2\r\n", Ok(Protocol::Redis)),
            ("\0", Ok(Protocol::Rpc)),
            ("PRI * HTTP/2.0\r\n\r\nFLUSHALL\r\n", Ok(Protocol::Etcd)),
            ("{", Ok(Protocol::Classic)),
            (" PUT / HTTP/1.1\r\n", Err(b' ')),
        ] {
            assert_eq!(protocol_of(start.as_bytes()), expected.map(Some), "{start}");
        }
    }

    #[tokio::test]
    async fn the_whole_first_line_counts() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let long = "k".repeat(20_000);
        for (rest, expected) in [
            (format!("{long} HTTP/1.1\r\n"), Protocol::Http),
            (format!("{long}\r\n"), Protocol::Redis),
            (long, Protocol::Http),
        ] {
            let address = listener.local_addr().unwrap();
            let mut client = TcpStream::connect(address).await.unwrap();
            let mut socket = Socket::from(listener.accept().await.unwrap().0);
            client.write_all(b"GET http").await.unwrap();
            socket.peek(&mut [0]).await.unwrap();
            let mut found = Box::pin(recognize(&mut socket));
            assert!((&mut found).now_or_never().is_none());
            client.write_all(rest.as_bytes()).await.unwrap();
            client.shutdown().await.unwrap();
            assert_eq!(found.await.unwrap(), Some(expected));
        }
    }
}
