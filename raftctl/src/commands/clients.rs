//! `raftctl clients`: shows the connections of all members.

use std::time::Duration;

use common::{Client, types::MAX_LISTED_CLIENTS};

use super::Invocation;
use crate::output::{Exit, Failure, Record, Tone, Value, warning};

pub(crate) async fn run(invocation: &Invocation) -> Result<(), Failure> {
    let list = async |client: &Client, route| client.clients_of(route, invocation.timeout).await;
    let (mut records, mut exit) = (Vec::new(), Exit::OK);
    for (member, reply) in invocation.ask(&[], list).await? {
        let clients = reply.unwrap_or_else(|error| {
            warning(&format!("the clients of {member} are missing: {error}"));
            exit = Exit::ERROR;
            Vec::new()
        });
        if clients.len() >= MAX_LISTED_CLIENTS {
            warning(&format!("{member} lists only its oldest connections"));
            exit = Exit::ERROR;
        }
        let millis = |millis| Value::Millis(Duration::from_millis(millis));
        records.extend(clients.into_iter().map(|client| {
            Record::new()
                .field("member", &member)
                .tone(Tone::Accent)
                .field("id", Value::Id(client.id))
                .field("protocol", client.protocol)
                .field("address", client.address)
                .field("user", client.user)
                .field("name", client.name)
                .last()
                .field("namespace", client.namespace)
                .field("age_ms", millis(client.age_ms))
                .field("idle_ms", millis(client.idle_ms))
                .field("requests", Value::Count(client.requests))
        }));
    }
    invocation.output.table(records)?;
    exit.result()
}
