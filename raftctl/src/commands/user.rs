//! `raftctl user`, `raftctl role` and `raftctl whoami`: who may do what in a closed cluster.

use std::time::Duration;

use common::{
    Client,
    json::time::parse_ttl,
    token::TokenKind,
    types::{ChangeAccess, Grant, GrantMode, Grantee, ListAccess, SetGrants, WhoAmI},
};
use serde_json::json;

use super::{Session, token};
use crate::output::{Failure, Record, Tone};

const GRANTS: &str = "\
Grants:
  read:NS[/PREFIX]   read keys
  write:NS[/PREFIX]  read and write keys
  manage:NS          create, change and delete namespaces
  monitor            see the state of the members
  operate            manage the members, and monitor
  backup             save and schedule backups of everything, and monitor
  admin              everything
  role:NAME          the grants of a role

NS may end in *, which stands for any text.";

/// The subcommands of `raftctl user`.
#[derive(clap::Subcommand, Debug)]
pub(crate) enum UserCommand {
    /// Create a user, and print a token for it
    ///
    /// The cluster does not store the token itself, so it cannot be shown again. Programs need the token and
    /// the address of a member, and nothing else. Plain output: TOKEN.
    #[command(after_help = GRANTS)]
    Add {
        /// Name: 1 to 64 of A-Z a-z 0-9 . _ - and @, starting with a letter or digit
        name: String,
        /// Rights of the user
        #[arg(required = true, value_name = "GRANT")]
        grants: Vec<Grant>,
        /// When the token expires [default: never]
        #[arg(long, value_name = "DURATION", value_parser = parse_ttl)]
        expires: Option<Duration>,
    },
    /// Change the grants of a user
    ///
    /// The change applies at once, also to open connections.
    #[command(after_help = GRANTS)]
    Set {
        /// User
        name: String,
        #[command(flatten)]
        grants: GrantsArgs,
    },
    /// List users
    ///
    /// Plain output: NAME, TOKENS, GRANTS.
    #[command(visible_alias = "list")]
    Ls,
    /// Remove a user and revoke its tokens
    #[command(visible_aliases = ["del", "delete"])]
    Rm {
        /// User
        name: String,
    },
}

/// The subcommands of `raftctl role`.
#[derive(clap::Subcommand, Debug)]
pub(crate) enum RoleCommand {
    /// Create or change a role
    ///
    /// `raftctl user set NAME --add role:ROLE` gives its grants to a user. A later change of the role applies
    /// to all its users.
    #[command(after_help = GRANTS)]
    Set {
        /// Name: 1 to 64 of A-Z a-z 0-9 . _ - and @, starting with a letter or digit
        name: String,
        #[command(flatten)]
        grants: GrantsArgs,
    },
    /// List roles
    ///
    /// Plain output: NAME, USERS, GRANTS.
    #[command(visible_alias = "list")]
    Ls,
    /// Remove a role
    #[command(visible_aliases = ["del", "delete"])]
    Rm {
        /// Role
        name: String,
    },
}

/// New grants.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct GrantsArgs {
    /// Grants, which replace all others
    #[arg(required = true, value_name = "GRANT")]
    grants: Vec<Grant>,
    /// Keep the other grants
    #[arg(long)]
    add: bool,
}

pub(crate) async fn run_user(command: &UserCommand, session: &Session) -> Result<(), Failure> {
    match command {
        UserCommand::Add {
            name,
            grants,
            expires,
        } => {
            let ca = token::authority(TokenKind::Client, session).await?;
            let set = SetGrants {
                to: Grantee::User(name.clone()),
                grants: grants.clone(),
                mode: GrantMode::Create,
            };
            session
                .connect()
                .await?
                .write(ChangeAccess::SetGrants(set))
                .await?;
            let token = token::create(ca, Some(name), "", *expires, session).await?;
            let text = format!("user {name} was created; this token cannot be shown again");
            session.output.note(&text);
            token::print(&token, &session.output)
        }
        UserCommand::Set { name, grants } => {
            set(Grantee::User(name.clone()), grants, session).await
        }
        UserCommand::Ls => list(true, session).await,
        UserCommand::Rm { name } => {
            let user = Grantee::User(name.clone());
            remove(user, " and revokes its tokens", session).await
        }
    }
}

pub(crate) async fn run_role(command: &RoleCommand, session: &Session) -> Result<(), Failure> {
    match command {
        RoleCommand::Set { name, grants } => {
            set(Grantee::Role(name.clone()), grants, session).await
        }
        RoleCommand::Ls => list(false, session).await,
        RoleCommand::Rm { name } => {
            let role = Grantee::Role(name.clone());
            remove(role, ", and its users lose its grants", session).await
        }
    }
}

/// Prints the sender of the requests, and its grants.
pub(crate) async fn whoami(session: &Session) -> Result<(), Failure> {
    let client = session.connect().await?;
    session.output.print(&sender(&client).await?)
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

async fn set(to: Grantee, args: &GrantsArgs, session: &Session) -> Result<(), Failure> {
    let client = session.connect().await?;
    let set = SetGrants {
        to: to.clone(),
        grants: args.grants.clone(),
        mode: match args.add {
            true => GrantMode::Add,
            false => GrantMode::Replace,
        },
    };
    client.write(ChangeAccess::SetGrants(set)).await?;
    let list = client.read(ListAccess, Default::default()).await?;
    let found = list.grantees.iter().find(|one| one.grantee == to);
    let grants = words(found.map_or(&[], |found| &found.grants));
    let record = Record::new()
        .field("name", to.name())
        .field("grants", &grants);
    session.output.done_as(&record, format!("{to}  {grants}"))
}

/// Prints all users, or all roles.
async fn list(users: bool, session: &Session) -> Result<(), Failure> {
    let client = session.connect().await?;
    let list = client.read(ListAccess, Default::default()).await?;
    let grantees = list.grantees.iter().filter_map(|one| {
        let (related, count) = match &one.grantee {
            Grantee::User(name) if users => {
                let tokens = list.tokens.iter();
                let tokens = tokens.filter(|token| token.user.as_ref() == Some(name));
                ("tokens", tokens.count() as u64)
            }
            Grantee::Role(name) if !users => {
                let role = Grant::Role(name.clone());
                let users = list.grantees.iter();
                let users = users.filter(|one| one.grants.contains(&role));
                ("users", users.count() as u64)
            }
            _ => return None,
        };
        let name = one.grantee.name();
        let record = Record::new()
            .field("name", name)
            .tone(Tone::Accent)
            .field(related, count)
            .field("grants", words(&one.grants))
            .last();
        Some(record.with_json(&json!({ "name": name, related: count, "grants": one.grants })))
    });
    session.output.table(grantees)
}

/// Removes a user or a role. `effect` continues "this removes user NAME".
async fn remove(grantee: Grantee, effect: &str, session: &Session) -> Result<(), Failure> {
    let question = format!("this removes {grantee}{effect}");
    session.prompt.confirm(question).await?;
    let text = format!("removed {grantee}");
    let record = Record::new().field("name", grantee.name());
    let client = session.connect().await?;
    client.write(ChangeAccess::Remove(grantee)).await?;
    session.output.done_as(&record, text)
}

/// Returns grants as they are typed.
fn words(grants: &[Grant]) -> String {
    let grants: Vec<String> = grants.iter().map(Grant::to_string).collect();
    grants.join(" ")
}
