//! `raftctl whoami`: the current user, its grants and the cluster.

use common::{Client, types::WhoAmI};

use super::Invocation;
use crate::output::{Failure, Record, Tone, describe::words};

pub(crate) async fn run(invocation: &Invocation) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let record = sender(&client).await?.field("cluster", &invocation.cluster);
    invocation.output.print(&record)
}

/// Asks the cluster for the sender of the requests, and its grants.
pub(super) async fn sender(client: &Client) -> Result<Record, Failure> {
    let sender = client.read(WhoAmI, Default::default()).await?;
    let (name, token) = sender.user.unzip();
    let no_user = match client.credentials() {
        Some(_) => "the operator of this machine",
        None => "everybody: this cluster is open",
    };
    Ok(Record::new()
        .field("user", name)
        .tone(Tone::Accent)
        .shown(token.is_none().then(|| no_user.to_owned()))
        .field("token", token.map(|token| token.to_string()))
        .field("grants", words(&sender.grants)))
}
