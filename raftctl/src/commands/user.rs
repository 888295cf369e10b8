//! `raftctl user`: the users of a secured cluster, and their grants.

use std::{collections::BTreeSet, time::Duration};

use common::{
    json::time::parse_ttl,
    types::{ChangeAccess, Grant, GrantMode, Grantee, ListAccess, SetGrants},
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
        existing: IfNotExists,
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
        #[command(flatten)]
        missing: IfExists,
    },
}

pub(crate) async fn run(command: &Command, invocation: &Invocation) -> Result<(), Failure> {
    match command {
        Command::Add {
            name,
            grants,
            expires,
            existing,
        } => {
            let added = add(name, grants, *expires, invocation).await;
            let compare = async || compare(name, grants, invocation).await;
            existing.apply(added, &invocation.output, compare).await
        }
        Command::Set { name, grants } => set(Grantee::User(name.clone()), grants, invocation).await,
        Command::Ls => list(true, invocation).await,
        Command::Rm { name, missing } => {
            let user = Grantee::User(name.clone());
            let removed = remove(user, " and revokes its tokens", invocation).await;
            missing.apply(removed, &invocation.output)
        }
    }
}

async fn add(
    name: &str,
    grants: &[Grant],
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
    client.write(ChangeAccess::SetGrants(set)).await?;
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

/// Warns if a user has other grants than these.
async fn compare(name: &str, wanted: &[Grant], invocation: &Invocation) -> Result<(), Failure> {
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
    let (program, name) = (invocation.program(), word(name));
    let advice = format!("to replace them: {program} user set {name} {wanted}");
    differences.warn(&user.to_string(), &advice, &invocation.output);
    Ok(())
}

/// Changes the grants of a user or a role.
pub(super) async fn set(
    to: Grantee,
    args: &GrantsArgs,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let set = SetGrants {
        to: to.clone(),
        grants: args.grants.clone(),
        mode: match args.add {
            true => GrantMode::Add,
            false => GrantMode::Replace,
        },
    };
    client.write(ChangeAccess::SetGrants(set)).await?;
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
    let record = Record::new()
        .field("name", to.name())
        .field("grants", &grants);
    invocation
        .output
        .done_as(&record, format!("{to}  {grants}"))
}

/// Prints all users, or all roles.
pub(super) async fn list(users: bool, invocation: &Invocation) -> Result<(), Failure> {
    let client = invocation.connect().await?;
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
    invocation.output.table(grantees)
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
