//! A real Redis server, as a reference and as a source of data.

use std::{
    io,
    path::Path,
    process::{Child, Command, Stdio},
};

use ::redis::{Client, Connection};

use super::cluster::{free_port, wait_for};

/// A Redis server without snapshots. It ends when this is dropped.
pub(crate) struct Redis {
    process: Child,
    pub(crate) port: u16,
}

impl Drop for Redis {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Redis {
    pub(crate) fn process_id(&self) -> u32 {
        self.process.id()
    }

    /// Returns `None` if this machine has no Redis.
    pub(crate) async fn start(directory: &Path, settings: &[&str]) -> Option<(Self, Connection)> {
        let port = free_port();
        let mut server = Command::new("redis-server");
        server
            .args([
                "--port",
                &port.to_string(),
                "--save",
                "",
                "--bind",
                "127.0.0.1",
            ])
            .args(settings)
            .current_dir(directory)
            .stdout(Stdio::null());
        let server = match server.spawn() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
            server => Self {
                process: server.expect("redis-server starts"),
                port,
            },
        };
        let client = Client::open(format!("redis://127.0.0.1:{port}")).expect("URL");
        let connect = async || client.get_connection().ok();
        Some((server, wait_for("Redis accepts clients", connect).await))
    }
}
