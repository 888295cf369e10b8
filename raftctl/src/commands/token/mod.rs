//! `raftctl token`: tokens of a secured cluster.

mod certificate;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use common::{
    Client, Error,
    json::time::parse_ttl,
    protocol::etcd::{self, certificate_hash},
    token::{KeyHash, Token, TokenId, TokenKind},
    types::{ChangeAccess, CreateToken, ListAccess, TokenInfo},
};

use super::{Invocation, ca, idempotent::IfExists};
use crate::output::{Exit, Failure, Output, Record, Tone, Value};
use certificate::Certificate;

/// The subcommands of `raftctl token`.
#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Create another token for a user, and print it
    ///
    /// To replace a token, create a new one, give it to the program, and remove the old one. Plain output:
    /// TOKEN. With --certificate: ID, CA, CERTIFICATE, KEY.
    New {
        /// User
        user: String,
        /// When the token expires [default: never]
        #[arg(long, value_name = "DURATION", value_parser = parse_ttl)]
        expires: Option<Duration>,
        /// Note for people, such as the machine that uses the token
        #[arg(long, value_name = "TEXT", default_value = "")]
        label: String,
        /// Namespace for the etcd clients that use the token [default: etcd]
        #[arg(long, value_name = "NS")]
        etcd: Option<String>,
        /// Instead of a secret, write a client certificate for etcd clients into this folder
        #[arg(long, value_name = "DIR")]
        certificate: Option<PathBuf>,
    },
    /// List tokens, without their secrets
    ///
    /// Plain output: ID, USER, LABEL, EXPIRES_MS. A token without a user lets a node join.
    #[command(visible_alias = "list")]
    Ls,
    /// Revoke a token
    ///
    /// Requests with it fail from now on, also on open connections.
    #[command(visible_aliases = ["del", "delete"])]
    Rm {
        /// Id, as `raftctl token ls` prints it
        id: TokenId,
        #[command(flatten)]
        missing: IfExists,
    },
}

pub(crate) async fn run(command: &Command, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let client = invocation.connect().await?;

    match command {
        Command::New {
            user,
            expires,
            label,
            etcd,
            certificate,
        } => {
            let ca = authority(invocation).await?;
            let described = |hash| CreateToken {
                hash,
                user: Some(user.clone()),
                label: label.clone(),
                ttl: *expires,
            };

            let Some(folder) = certificate else {
                let token = Token::generate(TokenKind::Client, ca);
                register(described(token.hash()), etcd.as_ref(), &client).await?;
                return print(&token, output);
            };

            // The files appear only after the cluster has accepted the key.
            let files =
                Certificate::prepare(folder, user, ca::certificate(invocation).await?).await?;
            let hash = certificate_hash(ca, files.key);
            register(described(hash), etcd.as_ref(), &client).await?;
            files.finish().await?;
            print_files(TokenId::from(&hash), folder, output)
        }

        Command::Ls => {
            let list = client.read(ListAccess, Default::default()).await?;

            // Find the tokens that no longer work since a restore. If that fails, mark none.
            let dead = invocation
                .look()
                .await
                .map(|it| it.dead_tokens())
                .unwrap_or_default();

            // `tenants` pairs token ids with their etcd namespaces. Without any, the table omits that column.
            let tenants = client.etcd_tenants(Default::default()).await?.tokens;
            output.table(list.tokens.iter().map(|info| {
                let etcd = tenants.iter().find(|it| it.0 == info.id).map(|it| &it.1);
                let record = token(info, dead.contains(&info.id.to_string())).json("etcd", etcd);
                match tenants.is_empty() {
                    true => record,
                    false => record.table("etcd", etcd),
                }
            }))
        }

        Command::Rm { id, missing } => {
            let revoke = async {
                client.write(ChangeAccess::RemoveToken(*id)).await?;
                let record = Record::new().field("id", id.to_string());
                output.done_as(&record, format!("revoked token {id}"))
            };
            missing.apply(revoke.await, output)
        }
    }
}

fn token(info: &TokenInfo, is_dead: bool) -> Record {
    Record::new()
        .field("id", info.id.to_string())
        .tone(Tone::Accent)
        .field("user", info.user.as_ref())
        .shown(
            info.user
                .is_none()
                .then(|| "(a node that joins)".to_owned()),
        )
        .field("label", Some(&info.label).filter(|label| !label.is_empty()))
        .field("expires_ms", info.remaining.map(Value::Millis))
        .shown(is_dead.then(|| "dead since a restore".to_owned()))
        .json("dead", serde_json::Value::Bool(is_dead))
}

/// Tells the cluster a token, and the namespace of its etcd clients if it names one.
async fn register(token: CreateToken, etcd: Option<&String>, client: &Client) -> Result<(), Error> {
    match etcd.cloned() {
        Some(namespace) => client.write(etcd::CreateToken { token, namespace }).await,
        None => client.write(ChangeAccess::CreateToken(token)).await,
    }
    .map(drop)
}

fn print_files(id: TokenId, folder: &Path, output: &Output) -> Result<(), Failure> {
    let [ca, certificate, key] = certificate::paths(folder).map(|it| it.display().to_string());
    let record = Record::new()
        .field("id", id.to_string())
        .field("ca", ca)
        .field("certificate", certificate)
        .field("key", key);
    output.print(&record)
}

/// Prints the secret.
pub(super) fn print(token: &Token, output: &Output) -> Result<(), Failure> {
    let text = token.reveal();
    let record = Record::new().field("token", &text);
    output.print_as(&record, || format!("{text}\n"))
}

/// Returns the CA key of a secured cluster, which is part of each token.
pub(super) async fn authority(invocation: &Invocation) -> Result<KeyHash, Failure> {
    let client = invocation.connect().await?;
    if let Some(credentials) = client.credentials() {
        return Ok(credentials.ca());
    }
    let message = "this cluster is open, and needs no tokens";
    let hint = "clients need only the address of a member";
    Err(Failure::new(Exit::PRECONDITION, "open_cluster", message).with_hint(hint))
}

/// Creates a token, and tells the cluster its hash. Without a user, a node joins with the token.
pub(super) async fn create(
    ca: KeyHash,
    user: Option<&str>,
    ttl: Option<Duration>,
    invocation: &Invocation,
) -> Result<Token, Failure> {
    let kind = match user {
        Some(_) => TokenKind::Client,
        None => TokenKind::Join,
    };
    let token = Token::generate(kind, ca);
    let create = ChangeAccess::CreateToken(CreateToken {
        hash: token.hash(),
        user: user.map(str::to_owned),
        label: String::new(),
        ttl,
    });
    invocation.connect().await?.write(create).await?;
    Ok(token)
}
