//! Users, roles and tokens.

use std::time::Duration;

use common::{
    Error,
    types::{
        ChangeAccess, Grant, Grantee, ListAccess, ListUserDatabases, MAX_TTL, MAX_USER_NAME_BYTES,
        SetGrants, SetUser, WhoAmI, is_user_name,
    },
};
use raftnoded_base::limits::MAX_GRANTS;

use super::{
    Audit, Class, CommandPayload, CommandRules, Cost, Footprint, Label, Plan, QueryPayload,
    QueryRules, Shape,
};
use crate::service::limits::{check_count, check_databases, check_ttl, invalid};

/// The shortest TTL of a token.
const MIN_TOKEN_TTL: Duration = Duration::from_secs(1);

impl CommandPayload for ChangeAccess {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |change, _| {
            match change {
                Self::SetGrants(set) => check_grants(set)?,
                Self::CreateToken(create) => {
                    check_count("a label", create.label.len(), MAX_USER_NAME_BYTES, "bytes")?;
                    check_ttl(create.ttl.unwrap_or(MAX_TTL), MIN_TOKEN_TTL, MAX_TTL)?;
                }
                Self::Remove(_) | Self::RemoveToken(_) => {}
            }
            Ok(0)
        },
        rights: |_, user| user.has(&Grant::Admin),
        cost: |change, _| {
            match change {
                Self::CreateToken(create) if create.user.is_some() => {
                    Cost::adds(0).with_class(Class::Control)
                }
                // An operator must be able to revoke rights, and to invite a member with more space.
                Self::CreateToken(_)
                | Self::SetGrants(_)
                | Self::Remove(_)
                | Self::RemoveToken(_) => Cost::NO_GROWTH,
            }
        },
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |change| {
            Some(match change {
                Self::SetGrants(set) => {
                    let grants: Vec<String> = set.grants.iter().map(Grant::to_string).collect();
                    Audit::before("grant", format!("{}: {}", set.to, grants.join(" ")))
                }
                Self::Remove(grantee) => Audit::before("remove", grantee),
                Self::CreateToken(create) => match &create.user {
                    Some(user) => Audit::before("create token", format!("user {user}")),
                    None => Audit::before("create token", "a node that joins"),
                },
                Self::RemoveToken(token) => Audit::before("revoke token", token),
            })
        },
        activity: |change| {
            let name = match change {
                Self::SetGrants(_) => "grant",
                Self::Remove(_) => "remove user",
                Self::CreateToken(_) => "create token",
                Self::RemoveToken(_) => "revoke token",
            };
            Label::write(name, Footprint::Cluster)
        },
    };
}

impl CommandPayload for SetUser {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |set, _| {
            check_grants(&set.to_grants())?;
            check_databases(&set.databases).map(|()| 0)
        },
        rights: |_, user| user.has(&Grant::Admin),
        cost: |_, _| Cost::NO_GROWTH,
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |set| {
            let grants: Vec<String> = set.grants.iter().map(Grant::to_string).collect();
            let (grants, databases) = (grants.join(" "), set.databases.join(","));
            let text = format!("user {}: {grants}; databases {databases}", set.name);
            Some(Audit::before("grant", text))
        },
        activity: |_| Label::write("grant", Footprint::Cluster),
    };
}

impl QueryPayload for ListUserDatabases {
    const RULES: QueryRules<Self> =
        QueryRules::of_cluster(|_, user| user.has(&Grant::Admin), |_| Plan::Scan);
}

impl QueryPayload for ListAccess {
    const RULES: QueryRules<Self> =
        QueryRules::of_cluster(|_, user| user.has(&Grant::Admin), |_| Plan::Scan);
}

impl QueryPayload for WhoAmI {
    const RULES: QueryRules<Self> = QueryRules::of_cluster(|_, _| Ok(()), |_| Plan::Lookup);
}

fn check_grants(set: &SetGrants) -> Result<(), Error> {
    let name = set.to.name();
    if !is_user_name(name) {
        return Err(invalid(format!(
            "{name:.100?} is not a valid user or role name: use 1 to {MAX_USER_NAME_BYTES} of A-Z a-z \
             0-9 . _ - and @, starting with a letter or digit"
        )));
    }
    let is_role = |grant: &Grant| matches!(grant, Grant::Role(_));
    if matches!(set.to, Grantee::Role(_)) && set.grants.iter().any(is_role) {
        return Err(invalid("a role cannot have another role"));
    }
    check_count("a user or role", set.grants.len(), MAX_GRANTS, "grants")
}
