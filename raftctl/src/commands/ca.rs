//! `raftctl ca`: the certificate authority of a secured cluster.

use common::transport;
use tokio::time::timeout;

use super::{Invocation, token::authority};
use crate::output::{Exit, Failure, Format, Record, command, hint};

/// The subcommands of `raftctl ca`.
#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Print the CA certificate, which HTTP, Redis and etcd clients need
    ///
    /// Your token identifies the CA, so no other server can supply the certificate. The output is PEM and
    /// contains no secret. redis-cli takes it with --tls --cacert FILE.
    Show,
}

pub(crate) async fn show(invocation: &Invocation) -> Result<(), Failure> {
    let pem = certificate(invocation).await?;
    match invocation.output.format() {
        Format::Json => invocation
            .output
            .print(&Record::new().field("certificate", &pem)),
        _ => invocation.output.raw(pem),
    }
}

/// Returns the CA certificate as PEM.
pub(super) async fn certificate(invocation: &Invocation) -> Result<String, Failure> {
    let ca = authority(invocation).await?;
    let config = invocation.config();
    for address in &config.endpoints {
        let connecting = transport::connect(address, config.credentials.as_ref());
        if let Ok(Ok(socket)) = timeout(config.connect_timeout, connecting).await
            && let Some(pem) = socket.peer().and_then(|peer| peer.ca_certificate(ca))
        {
            return Ok(pem);
        }
    }
    let message = "no member sent the CA certificate";
    let failure = Failure::new(Exit::UNREACHABLE, "unreachable", message);
    Err(failure.with_hint(hint!["check the members with ", command("status")]))
}
