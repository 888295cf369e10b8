//! A connection to a storage server that can fail.

use std::sync::Arc;

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinHandle,
};

/// A fault of the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    None,
    /// Nothing arrives. Connections stay open.
    Hold,
    /// All connections are reset.
    Reset,
    /// A byte of the next large chunk for the server changes.
    Flip,
    /// The connection with the next large chunk for the client stays silent from then on.
    Stall,
    /// Requests with this text are forbidden.
    Deny(&'static [u8]),
    /// The next request with this text never arrives, and its connection stays open.
    Lose(&'static [u8]),
}

/// A proxy in front of a server.
pub(super) struct Wire {
    port: u16,
    fault: Arc<watch::Sender<Fault>>,
    accepting: JoinHandle<()>,
}

impl Wire {
    pub(super) async fn to(server: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("port");
        let port = listener.local_addr().expect("address").port();
        let fault = Arc::new(watch::Sender::new(Fault::None));
        let faults = Arc::clone(&fault);
        let accepting = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let Ok(server) = TcpStream::connect(("127.0.0.1", server)).await else {
                    continue;
                };
                tokio::spawn(connect(client, server, Arc::clone(&faults)));
            }
        });
        Self {
            port,
            fault,
            accepting,
        }
    }

    pub(super) fn port(&self) -> u16 {
        self.port
    }

    /// Resets all open connections, and lets new ones work.
    pub(super) async fn reset_connections(&self) {
        self.set(Fault::Reset);
        // Each connection has a receiver.
        self.fault.closed().await;
        self.set(Fault::None);
    }

    pub(super) fn fault(&self) -> Fault {
        *self.fault.borrow()
    }

    pub(super) fn set(&self, fault: Fault) {
        self.fault.send_replace(fault);
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn connect(mut client: TcpStream, mut server: TcpStream, faults: Arc<watch::Sender<Fault>>) {
    let mut changes = faults.subscribe();
    let (mut up, mut down) = (vec![0; 1 << 16], vec![0; 1 << 16]);
    loop {
        let (bytes, to, is_upload) = tokio::select! {
            Ok(_) = changes.wait_for(|fault| *fault == Fault::Reset) => return,
            Ok(read @ 1..) = client.read(&mut up) => (&mut up[..read], &mut server, true),
            Ok(read @ 1..) = server.read(&mut down) => (&mut down[..read], &mut client, false),
            else => return,
        };
        let _ = changes.wait_for(|fault| *fault != Fault::Hold).await;
        let take = |wanted| {
            faults.send_if_modified(|fault| {
                let is_due = *fault == wanted;
                if is_due {
                    *fault = Fault::None;
                }
                is_due
            })
        };
        if is_upload && bytes.len() > 10_000 && take(Fault::Flip) {
            bytes[5000] ^= 1;
        }
        if !is_upload && bytes.len() > 10_000 && take(Fault::Stall) {
            let _ = client.read(&mut up).await;
            return;
        }
        let fault = *faults.borrow();
        let has = |text: &[u8]| bytes.windows(text.len()).any(|part| part == text);
        if matches!(fault, Fault::Lose(text) if has(text)) && take(fault) {
            while client.read(&mut [0; 1024]).await.is_ok_and(|read| read > 0) {}
            return;
        }
        if matches!(fault, Fault::Deny(text) if has(text)) {
            let reply = b"HTTP/1.1 403 Forbidden\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
            let _ = client.write_all(reply).await;
            return;
        }
        if to.write_all(bytes).await.is_err() {
            return;
        }
    }
}
