//! Stores a session that expires, reads it, watches it for changes, and takes a lock.
//!
//! ```sh
//! cargo run --example session -- 127.0.0.1:7420
//! ```
//!
//! A secured cluster needs a token in `RAFTNODE_TOKEN`. The token also identifies the CA.

use std::{error::Error, time::Duration};

use futures::StreamExt;
use raftnode::{Client, ClientConfig, client::WatchItem, transport::Credentials, types::Cursor};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let member = std::env::args().nth(1);
    let member = member.unwrap_or_else(|| "127.0.0.1:7420".to_owned());
    // One address is enough: the client finds the other members.
    let mut config = ClientConfig::new([member]);
    if let Ok(token) = std::env::var("RAFTNODE_TOKEN") {
        config.credentials = Some(Credentials::new(token.parse()?));
    }
    let client = Client::connect(config).await?;
    let sessions = client.namespace("sessions");

    let put = sessions.put("user-42", r#"{"name": "Ada"}"#);
    let stored = put.ttl(Duration::from_secs(30 * 60)).await?;

    if let Some(entry) = sessions.get("user-42").await? {
        println!("session: {}", String::from_utf8_lossy(&entry.value));
    }

    // The watch starts with the change above and never misses one, even if members fail.
    let mut changes = sessions.watch("user-").from(Cursor::at(stored.revision));
    if let Some(WatchItem::Event(event)) = changes.next().await.transpose()? {
        println!("change: {:?} {}", event.kind, event.key.escape_ascii());
    }

    // The client keeps the lock until `release`, or for 10 seconds after this program has died.
    let lock = client.namespace("jobs").lock("cleanup").await?;
    println!("locked: token {}", lock.token());
    Ok(lock.release().await?)
}
