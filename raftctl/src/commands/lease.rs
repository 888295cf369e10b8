//! `raftctl lease`: manages leases.

use std::time::{Duration, Instant};

use bytes::Bytes;
use common::{
    Client, Error, Rejection,
    types::{
        Consistency, DescribeLease, GrantLease, KeepAliveLease, LeaseId, LeaseInfo, ListLeases,
        ListNamespaces, OpenView, RevokeLease,
    },
};

use super::{Invocation, idempotent::IfExists};
use crate::{
    args::{ReadArgs, parse_lease, parse_lease_ttl},
    mistakes::grant,
    operations::state::first_keys,
    output::{
        Failure, Format, Output, Record, Table, Tone, Value,
        text::{counted, exact},
    },
};

/// The shortest time between two attempts to keep a lease alive.
const MIN_PAUSE: Duration = Duration::from_millis(200);

/// The most keys that a member lists for a lease.
const SHOWN_KEYS: usize = 1000;

const GRANT: &str = "\
Keys written with --lease ID expire together with the lease. A lease expires unless it is kept \
alive within its TTL.";

const KEEPALIVE: &str = "\
If the lease has expired, the exit code is 3 and its keys are gone.

--follow renews the lease every third of its TTL. After Ctrl-C, the lease expires on its own.";

/// The subcommands of `raftctl lease`.
#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Grant a lease
    #[command(after_help = GRANT)]
    Grant {
        /// Time until the lease expires unless it is kept alive: 1s to 3650d; a number counts seconds
        #[arg(value_parser = parse_lease_ttl)]
        ttl: Duration,
    },
    /// Restart the TTL of a lease
    #[command(after_help = KEEPALIVE)]
    Keepalive {
        /// Lease
        #[arg(value_parser = parse_lease)]
        id: LeaseId,
        /// Keep the lease alive until interrupted
        #[arg(long)]
        follow: bool,
    },
    /// Delete a lease and its keys
    ///
    /// Plain output: KEYS, REVISION.
    Revoke {
        /// Lease
        #[arg(value_parser = parse_lease)]
        id: LeaseId,
        #[command(flatten)]
        missing: IfExists,
    },
    /// List leases
    ///
    /// Plain output of all commands for leases: ID, TTL_MS, REMAINING_MS, KEYS.
    #[command(visible_alias = "list")]
    Ls {
        #[command(flatten)]
        read: ReadArgs,
    },
    /// Show a lease and its keys
    ///
    /// For more than 1000 keys, it searches all namespaces. Plain output: the lease, then a line for each key: NAMESPACE, KEY.
    Show {
        /// Lease
        #[arg(value_parser = parse_lease)]
        id: LeaseId,
        /// Print only the keys
        #[arg(long)]
        keys: bool,
        #[command(flatten)]
        read: ReadArgs,
    },
}

impl Command {
    /// Returns the lease that the command names.
    pub(crate) fn lease(&self) -> Option<LeaseId> {
        match self {
            Self::Keepalive { id, .. } | Self::Revoke { id, .. } | Self::Show { id, .. } => {
                Some(*id)
            }
            Self::Grant { .. } | Self::Ls { .. } => None,
        }
    }
}

pub(crate) async fn run(command: &Command, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let client = invocation.connect().await?;

    match command {
        Command::Grant { ttl } => {
            let granted = client.write(GrantLease { ttl: *ttl }).await;
            let info = granted.map_err(grant::explain_lease)?;

            // The id is data, so print it even with --quiet.
            output.print_as(&lease(&info), || format!("OK  {}\n", summary(&info)))
        }

        Command::Keepalive { id, follow } => {
            let began = Instant::now();
            let kept = client.write(KeepAliveLease { id: *id }).await;
            let info = kept.map_err(grant::explain_lease)?;
            output.done_as(&lease(&info), summary(&info))?;

            match follow {
                true => keep_alive(info, began, &client, output).await,
                false => Ok(()),
            }
        }

        Command::Revoke { id, missing } => {
            let revoke = async {
                let reply = client.write(RevokeLease { id: *id }).await?;
                let record = Record::new()
                    .json("id", Value::Id(*id))
                    .field("keys", Value::Count(reply.deleted))
                    .field("revision", Value::Id(reply.revision));
                let (keys, revision) = (counted(reply.deleted, "key"), reply.revision);
                let text = format!("revoked lease {id} with {keys}  revision {revision}");
                output.done_as(&record, text)
            };
            missing.apply(revoke.await, output)
        }

        Command::Ls { read } => {
            let mut table = Table::default();
            let mut list = ListLeases { after: None };
            loop {
                let page = client.read(list, read.consistency()?).await?;
                if page.leases.is_empty()
                    && list.after.is_none()
                    && output.format() == Format::Table
                {
                    output.note("no leases");
                }

                let leases: Vec<Record> = page.leases.iter().map(lease).collect();
                output.list(&mut table, &leases)?;

                if page.next.is_none() {
                    return Ok(());
                }
                list.after = page.next;
            }
        }

        Command::Show { id, keys, read } => {
            let consistency = read.consistency()?;
            let mut reply = client.read(DescribeLease { id: *id }, consistency).await?;

            // The count may include the keys of a deleted namespace, so only a full reply can lack any.
            if reply.keys.len() >= SHOWN_KEYS && reply.lease.keys > SHOWN_KEYS as u64 {
                reply.keys = all_keys(*id, consistency, &client).await?;
                reply.lease.keys = reply.keys.len() as u64;
            }

            let key = |(namespace, key): &(String, _)| {
                Record::new()
                    .field("namespace", namespace)
                    .field("key", key)
                    .tone(Tone::Accent)
            };
            let attached: Vec<Record> = reply.keys.iter().map(key).collect();
            match keys {
                true => output.table(attached),
                false => output.print(&lease(&reply.lease).field("attached", attached)),
            }
        }
    }
}

/// Searches one state of all namespaces for the keys of a lease, whose description has no further pages.
async fn all_keys(
    id: LeaseId,
    consistency: Consistency,
    client: &Client,
) -> Result<Vec<(String, Bytes)>, Error> {
    // The view closes when it is idle.
    let view = client.read(OpenView, consistency).await?.view;
    let mut keys = Vec::new();
    for namespace in client.read(ListNamespaces, consistency).await? {
        let mut list = first_keys(&namespace.name, Bytes::new(), 0);
        list.view = Some(view);
        loop {
            let mut page = client.read(list.clone(), consistency).await?;
            page.entries.retain(|entry| entry.lease == Some(id));
            keys.extend(
                page.entries
                    .into_iter()
                    .map(|entry| (namespace.name.clone(), entry.key)),
            );

            list.page = page.next;
            if list.page.is_none() {
                break;
            }
        }
    }
    Ok(keys)
}

fn lease(info: &LeaseInfo) -> Record {
    Record::new()
        .field("id", Value::Id(info.id))
        .title("lease")
        .field("ttl_ms", Value::Millis(info.ttl))
        .shown(exact(info.ttl))
        .field("remaining_ms", Value::Millis(info.remaining))
        .field("keys", Value::Count(info.keys))
}

fn summary(info: &LeaseInfo) -> String {
    format!("lease {}  ttl {}", info.id, exact(info.ttl))
}

/// Keeps a lease alive until it has expired, or may have.
async fn keep_alive(
    mut info: LeaseInfo,
    began: Instant,
    client: &Client,
    output: &Output,
) -> Result<(), Failure> {
    let every = (info.ttl / 3).max(MIN_PAUSE);
    // Two attempts may time out before the lease expires.
    let client = client.with_timeout(every);
    let (mut expires, mut has_failed) = (began + info.ttl, false);
    loop {
        output.flush()?;
        tokio::time::sleep(if has_failed { MIN_PAUSE } else { every }).await;
        let began = Instant::now();
        match client.write(KeepAliveLease { id: info.id }).await {
            Ok(kept) => {
                info = kept;
                (expires, has_failed) = (began + info.ttl, false);
                output.done_as(&lease(&info), summary(&info))?;
            }
            Err(error @ Error::Rejected(Rejection::LeaseNotFound { .. })) => {
                return Err(error.into());
            }
            Err(error) if Instant::now() >= expires => {
                output.note(format!("lease {} may have expired", info.id));
                return Err(error.into());
            }
            Err(_) if has_failed => {}
            Err(error) => {
                has_failed = true;
                let reason = grant::explain_foreign_lease(&error, &[info.id])
                    .map_or_else(|| error.to_string(), |failure| failure.to_string());
                output.note(format!("not kept alive this time: {reason}"));
            }
        }
    }
}
