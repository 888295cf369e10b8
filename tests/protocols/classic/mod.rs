//! The protocol of the original raftnode: its own client, and malformed messages.

use std::{
    io::{Read, Write},
    net::{Shutdown, TcpStream},
    process::Command,
};

use serde_json::Value;

use crate::harness::{background::BackgroundClient, cluster::Cluster, packages, wire::connect};

#[tokio::test]
#[ignore = "test-all: needs Python"]
async fn the_original_client_works_unchanged() {
    let cluster = Cluster::start(&[]).await;
    // The client code needs none of the dependencies.
    let package = packages::python("protocols/classic");
    let mut client = Command::new("python3");
    client
        .args(["-B", "client.py"])
        .args((0..3).map(|index| cluster.address(index)))
        .env("PYTHONPATH", package)
        .current_dir(packages::directory("protocols/classic"));
    tokio::task::spawn_blocking(move || packages::run(&mut client))
        .await
        .expect("client");
}

/// Reads the reply until the member closes the connection.
fn reply(mut socket: TcpStream) -> Value {
    let mut reply = Vec::new();
    socket.read_to_end(&mut reply).expect("reply");
    serde_json::from_slice(&reply).expect("JSON object")
}

#[tokio::test]
async fn malformed_messages_get_an_error() {
    let cluster = Cluster::single(&[]).await;
    let background = BackgroundClient::start(cluster.client().await);
    let address = cluster.address(0).to_owned();
    let attack = tokio::task::spawn_blocking(move || {
        let silent: Vec<_> = (0..50)
            .map(|_| {
                let mut socket = connect(&address);
                socket.write_all(b"{\"type\"").expect("it is sent");
                socket
            })
            .collect();
        let long = format!(
            r#"{{"type": "put", "key": "k", "value": "{}"}}"#,
            "v".repeat(1 << 20)
        );
        let deep = "{\"a\":".repeat(10_000) + "1" + &"}".repeat(10_000);
        let table: [(&[u8], &str); 9] = [
            (b"{\"type\": \"put\"", "EOF"),
            (b"{]}", "key must be a string"),
            (b"{\"type\": \"\xff\"}", "invalid unicode"),
            (b"{}", "missing field `type`"),
            (
                br#"{"type": "vote_request", "term": 1}"#,
                "unknown type \"vote_request\"",
            ),
            (br#"{"type": "put", "key": "k"}"#, "no \"value\""),
            (
                br#"{"type": "put", "key": "k", "value": 1, "namespace": "a/b"}"#,
                "\"a/b\" is not a valid namespace name",
            ),
            (long.as_bytes(), "at most 65536 bytes"),
            (deep.as_bytes(), "missing field `type`"),
        ];
        for (message, error) in table {
            let mut socket = connect(&address);
            // The member may close the connection before it has read the whole message.
            let _ = socket.write_all(message);
            let _ = socket.shutdown(Shutdown::Write);
            let reply = reply(socket);
            assert_eq!(
                (&reply["data"], &reply["success"]),
                (&false.into(), &false.into())
            );
            let text = reply["error"].as_str().expect("error");
            assert!(text.contains(error), "{text:?} does not mention {error:?}");
        }
        // A slow client is served, too.
        let mut socket = connect(&address);
        for byte in br#"{"type": "put", "key": "k", "value": "}\"{"}"# {
            socket.write_all(&[*byte]).expect("it is sent");
        }
        assert_eq!(reply(socket)["data"], true);
        for mut socket in silent {
            let mut rest = Vec::new();
            let _ = socket.read_to_end(&mut rest);
            assert!(rest.is_empty(), "a silent client got {rest:?}");
        }
    });
    background.makes_progress().await;
    attack.await.expect("attack");
    background.finish().await;
}
