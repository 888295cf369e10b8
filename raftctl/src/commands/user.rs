//! `raftctl user`: the users of a secured cluster, and their grants.

use std::{collections::BTreeSet, time::Duration};

use common::{
    Client, Error,
    json::time::parse_ttl,
    types::{
        ChangeAccess, Grant, GrantMode, Grantee, ListAccess, ListUserDatabases, SetGrants, SetUser,
        UserDatabases,
    },
};
use serde_json::json;

use super::{
    Invocation,
    idempotent::{Differences, IfExists, IfNotExists},
    token,
};
use crate::{
    args::{GRANTS, GrantsArgs},
    output::{Failure, Record, Tone, command, describe::words, hint, shell::word},
};

/// The subcommands of `raftctl user`.
#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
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
        #[command(flatten)]
        databases: DatabasesArgs,
        #[command(flatten)]
        existing: IfNotExists,
    },
    /// Change the grants or the Redis databases of a user
    ///
    /// The change applies at once, also to open connections. New grants move no database.
    #[command(after_help = GRANTS)]
    #[command(mut_arg("grants", |grants| grants.required(false).required_unless_present("databases")))]
    Set {
        /// User
        name: String,
        #[command(flatten)]
        grants: GrantsArgs,
        #[command(flatten)]
        databases: DatabasesArgs,
    },
    /// List users
    ///
    /// Plain output: NAME, TOKENS, GRANTS, DATABASES.
    #[command(visible_alias = "list")]
    Ls,
    /// Remove a user and revoke its tokens
    #[command(visible_aliases = ["del", "delete"])]
    Rm {
        /// User
        name: String,
        #[command(flatten)]
        missing: IfExists,
    },
}

/// The Redis databases of a user.
#[derive(clap::Args, Debug)]
pub(crate) struct DatabasesArgs {
    /// Namespaces of the user's Redis databases 0, 1, 2, ... A new user gets the first namespace in its grants as
    /// database 0
    #[arg(long, value_name = "NS,...", value_delimiter = ',')]
    databases: Option<Vec<String>>,
}

pub(crate) async fn run(command: &Command, invocation: &Invocation) -> Result<(), Failure> {
    match command {
        Command::Add {
            name,
            grants,
            expires,
            databases,
            existing,
        } => {
            let databases = databases.databases.as_deref();
            let added = add(name, grants, databases, *expires, invocation).await;
            let compare = async || compare(name, grants, databases, invocation).await;
            existing.apply(added, &invocation.output, compare).await
        }
        Command::Set {
            name,
            grants,
            databases,
        } => {
            let user = Grantee::User(name.clone());
            set(user, grants, databases.databases.as_deref(), invocation).await
        }
        Command::Ls => list(true, invocation).await,
        Command::Rm { name, missing } => {
            let user = Grantee::User(name.clone());
            let removed = remove(user, " and revokes its tokens", invocation).await;
            missing.apply(removed, &invocation.output)
        }
    }
}

/// Gives grants, and the Redis databases of a user if there are any.
async fn write(client: &Client, set: SetGrants, databases: Option<&[String]>) -> Result<(), Error> {
    let Some(databases) = databases else {
        return client.write(ChangeAccess::SetGrants(set)).await.map(drop);
    };

    let set = SetUser {
        name: set.to.name().to_owned(),
        grants: set.grants,
        mode: set.mode,
        databases: databases.to_vec(),
    };
    client.write(set).await.map(drop)
}

async fn add(
    name: &str,
    grants: &[Grant],
    databases: Option<&[String]>,
    expires: Option<Duration>,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let ca = token::authority(invocation).await?;
    let set = SetGrants {
        to: Grantee::User(name.to_owned()),
        grants: grants.to_vec(),
        mode: GrantMode::Create,
    };
    let client = invocation.connect().await?;
    write(&client, set, databases).await?;
    let token = token::create(ca, Some(name), expires, invocation).await;
    let token = token.map_err(|failure| {
        let done = format!("user {name} was created without a token");
        let hint = hint!["create one with ", command(format!("token new {name}"))];
        failure.after(&done, hint)
    })?;
    let text = format!("user {name} was created; this token cannot be shown again");
    invocation.output.note(&text);
    token::print(&token, &invocation.output)
}

/// Fails if a user has other grants or databases than these.
async fn compare(
    name: &str,
    wanted: &[Grant],
    databases: Option<&[String]>,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let list = client.read(ListAccess, Default::default()).await?;
    let user = Grantee::User(name.to_owned());
    let found = list.grantees.iter().find(|one| one.grantee == user);
    let typed = |grants: &[Grant]| {
        let sorted: BTreeSet<String> = grants.iter().map(|it| word(it.to_string())).collect();
        Vec::from_iter(sorted).join(" ")
    };
    let (found, wanted) = (typed(found.map_or(&[], |it| &it.grants)), typed(wanted));
    let mut differences = Differences::default();
    differences.compare("grants", found, &wanted);

    let mut advice = format!(
        "to replace them: {} user set {} {wanted}",
        invocation.program(),
        word(name)
    );
    if let Some(databases) = databases.map(|names| names.join(",")) {
        let mut all = client.read(ListUserDatabases, Default::default()).await?;
        let found = all.remove(name).unwrap_or_default();
        differences.compare("databases", found.join(","), &databases);
        advice += &format!(" --databases {}", word(databases));
    }
    differences.refuse(&user.to_string(), &advice)
}

/// Changes the grants of a user or a role, and the databases of a user.
pub(super) async fn set(
    to: Grantee,
    args: &GrantsArgs,
    databases: Option<&[String]>,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let set = SetGrants {
        to: to.clone(),
        grants: args.grants.clone(),
        // Without any grants, only the databases change.
        mode: match args.add || args.grants.is_empty() {
            true => GrantMode::Add,
            false => GrantMode::Replace,
        },
    };
    write(&client, set, databases).await?;
    let list = client.read(ListAccess, Default::default()).await;
    let list = list.map_err(|error| {
        let hint = hint![
            "list them with ",
            command("user ls"),
            " or ",
            command("role ls")
        ];
        Failure::from(error).after(&format!("{to} has the new grants"), hint)
    })?;
    let found = list.grantees.iter().find(|one| one.grantee == to);
    let grants = words(found.map_or(&[], |found| &found.grants));
    let mut record = Record::new()
        .field("name", to.name())
        .field("grants", &grants);
    let mut text = format!("{to}  {grants}");
    if let Some(databases) = databases.map(|names| names.join(",")) {
        text += &format!("  databases {databases}");
        record = record.field("databases", databases);
    }
    invocation.output.done_as(&record, text)
}

/// Prints all users, or all roles.
pub(super) async fn list(users: bool, invocation: &Invocation) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let list = client.read(ListAccess, Default::default()).await?;
    let databases = match users {
        true => databases_of_users(&client).await?,
        false => UserDatabases::new(),
    };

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
        let mut record = Record::new()
            .field("name", name)
            .tone(Tone::Accent)
            .field(related, count)
            .field("grants", words(&one.grants))
            .last();
        let mut object = json!({ "name": name, related: count, "grants": one.grants });
        if users {
            let databases = databases.get(name);
            let listed = databases.filter(|names| !names.is_empty());
            record = record.field("databases", listed.map(|names| names.join(",")));
            object["databases"] = json!(databases);
        }
        Some(record.with_json(&object))
    });
    invocation.output.table(grantees)
}

/// Returns the Redis databases of all users. A cluster stores none until its upgrade is finished.
async fn databases_of_users(client: &Client) -> Result<UserDatabases, Error> {
    match client.read(ListUserDatabases, Default::default()).await {
        Err(Error::UpgradeRequired { .. }) => Ok(UserDatabases::new()),
        listed => listed,
    }
}

/// Removes a user or a role. `effect` continues "this removes user NAME".
pub(super) async fn remove(
    grantee: Grantee,
    effect: &str,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let question = format!("this removes {grantee}{effect}");
    invocation.prompt.confirm(question).await?;
    let text = format!("removed {grantee}");
    let record = Record::new().field("name", grantee.name());
    let client = invocation.connect().await?;
    client.write(ChangeAccess::Remove(grantee)).await?;
    invocation.output.done_as(&record, text)
}
