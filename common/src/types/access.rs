//! Users of a closed cluster, and their rights.
//!
//! A user has grants, and tokens that prove who it is. A role is a list of grants that users share. There
//! are no prohibitions: a request needs one grant that covers it.
//!
//! Released clients reject unknown kinds of grants. So a new right is a known grant for a reserved scope,
//! such as `write:.name`: no namespace starts with a dot, and `*` does not cover such a name.

use std::{
    collections::BTreeMap,
    fmt::{self, Display},
    str::FromStr,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::Revision;
use crate::token::{TokenHash, TokenId};

/// The maximum length of the name of a user or role, and of the label of a token.
pub const MAX_USER_NAME_BYTES: usize = 64;

/// The reserved scope of [`Grant::script`].
const SCRIPTS: &str = ".scripts";

/// Keys of one or several namespaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scope {
    /// The name of a namespace, or the start of names and `*`.
    namespace: String,
    /// The prefix of the keys.
    prefix: String,
}

impl Scope {
    /// Returns whether the scope has all keys with this prefix.
    pub fn covers(&self, namespace: &str, prefix: &[u8]) -> bool {
        let is_inside = match self.namespace.strip_suffix('*') {
            Some("") => !namespace.starts_with('.'),
            Some(start) => namespace.starts_with(start),
            None => namespace == self.namespace,
        };
        is_inside && prefix.starts_with(self.prefix.as_bytes())
    }

    /// Returns the prefix of the keys.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns whether the scope has any key of a namespace.
    pub fn reaches(&self, namespace: &str) -> bool {
        self.covers(namespace, self.prefix.as_bytes())
    }

    /// Returns the name of the namespace, if there is only one.
    pub fn namespace(&self) -> Option<&str> {
        let is_one = !self.namespace.ends_with('*') && !self.namespace.starts_with('.');
        is_one.then_some(&self.namespace)
    }
}

/// All keys of a namespace.
impl From<&str> for Scope {
    fn from(namespace: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            prefix: String::new(),
        }
    }
}

impl Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.namespace)?;
        match &*self.prefix {
            "" => Ok(()),
            prefix => write!(f, "/{prefix}"),
        }
    }
}

/// A right of a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Grant {
    /// Read keys.
    Read(Scope),
    /// Read and write keys.
    Write(Scope),
    /// Create, change and delete namespaces.
    Manage(Scope),
    /// See the state of the members.
    Monitor,
    /// Manage the members.
    Operate,
    /// Save the whole state.
    Backup,
    /// Everything.
    Admin,
    /// The grants of this role.
    Role(String),
}

impl Grant {
    /// Returns the right to run Lua scripts. Its text is `script`, and released programs see `write:.scripts`.
    pub fn script() -> Self {
        Self::Write(SCRIPTS.into())
    }

    /// Returns whether the grant lets its user read all keys with a prefix.
    pub fn lets_read(&self, namespace: &str, prefix: &[u8]) -> bool {
        matches!(self, Self::Read(scope) if scope.covers(namespace, prefix))
            || self.lets_write(namespace, prefix)
    }

    /// Returns whether the grant lets its user write all keys with a prefix.
    pub fn lets_write(&self, namespace: &str, prefix: &[u8]) -> bool {
        matches!(self, Self::Write(scope) if scope.covers(namespace, prefix))
            || *self == Self::Admin
    }
}

/// The text is not a grant.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a grant: use read:NS, read:NS/PREFIX, write:NS, write:NS/PREFIX, manage:NS, script, monitor, \
     operate, backup, admin or role:NAME"
)]
pub struct InvalidGrant(String);

impl FromStr for Grant {
    type Err = InvalidGrant;

    fn from_str(text: &str) -> Result<Self, InvalidGrant> {
        let scope = |scope: &str| {
            let (namespace, prefix) = scope.split_once('/').unwrap_or((scope, ""));
            let start = namespace.strip_suffix('*').unwrap_or(namespace);
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || " ._-".contains(c);
            (!namespace.is_empty() && start.chars().all(is_allowed)).then(|| Scope {
                namespace: namespace.to_owned(),
                prefix: prefix.to_owned(),
            })
        };
        let found = match text.split_once(':') {
            Some(("read", keys)) => scope(keys).map(Self::Read),
            Some(("write", keys)) => scope(keys).map(Self::Write),
            Some(("manage", names)) if !names.contains('/') => scope(names).map(Self::Manage),
            Some(("role", name)) if is_user_name(name) => Some(Self::Role(name.to_owned())),
            Some(_) => None,
            None => match text {
                "script" => Some(Self::script()),
                "monitor" => Some(Self::Monitor),
                "operate" => Some(Self::Operate),
                "backup" => Some(Self::Backup),
                "admin" => Some(Self::Admin),
                _ => None,
            },
        };
        found.ok_or_else(|| InvalidGrant(text.to_owned()))
    }
}

impl Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            _ if *self == Self::script() => f.write_str("script"),
            Self::Read(scope) => write!(f, "read:{scope}"),
            Self::Write(scope) => write!(f, "write:{scope}"),
            Self::Manage(scope) => write!(f, "manage:{scope}"),
            Self::Monitor => f.write_str("monitor"),
            Self::Operate => f.write_str("operate"),
            Self::Backup => f.write_str("backup"),
            Self::Admin => f.write_str("admin"),
            Self::Role(name) => write!(f, "role:{name}"),
        }
    }
}

impl TryFrom<String> for Grant {
    type Error = InvalidGrant;

    fn try_from(text: String) -> Result<Self, InvalidGrant> {
        text.parse()
    }
}

impl From<Grant> for String {
    fn from(grant: Grant) -> Self {
        match grant {
            Grant::Write(scope) => format!("write:{scope}"),
            grant => grant.to_string(),
        }
    }
}

/// Returns whether a user or role can have this name: 1 to 64 of `A-Z a-z 0-9 . _ - @`, starting with a
/// letter or digit.
pub fn is_user_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-@".contains(c);
    name.len() <= MAX_USER_NAME_BYTES
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(is_allowed)
}

/// A user or role that has grants.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Grantee {
    /// The user with this name.
    User(String),
    /// The role with this name.
    Role(String),
}

impl Grantee {
    /// Returns the name.
    pub fn name(&self) -> &str {
        match self {
            Self::User(name) | Self::Role(name) => name,
        }
    }
}

impl Display for Grantee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(name) => write!(f, "user {name}"),
            Self::Role(name) => write!(f, "role {name}"),
        }
    }
}

/// How a [`SetGrants`] treats what exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GrantMode {
    /// Create a user or role. It must not exist.
    Create,
    /// Replace all grants. A user must exist, and a missing role is created.
    Replace,
    /// Keep the other grants. A user must exist, and a missing role is created.
    Add,
}

/// Gives grants to a user or role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetGrants {
    /// The user or role.
    pub to: Grantee,
    /// The grants. A role cannot have [`Grant::Role`].
    pub grants: Vec<Grant>,
    /// The effect on existing grants.
    pub mode: GrantMode,
}

/// Gives grants and Redis databases to a user, in one change.
///
/// Without it, database 0 is the first namespace in the first grants for keys that the user gets. No later change of
/// grants or roles moves a database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetUser {
    /// The name of the user.
    pub name: String,
    /// The grants. To change only the databases, add none.
    pub grants: Vec<Grant>,
    /// The effect on existing grants.
    pub mode: GrantMode,
    /// The namespaces of its databases 0, 1, 2 and so on. The further databases are those of the cluster.
    pub databases: Vec<String>,
}

impl SetUser {
    /// Returns the part that changes the grants.
    pub fn to_grants(&self) -> SetGrants {
        SetGrants {
            to: Grantee::User(self.name.clone()),
            grants: self.grants.clone(),
            mode: self.mode,
        }
    }
}

/// See [`Query::UserDatabases`](super::Query::UserDatabases).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListUserDatabases;

/// The [databases](SetUser::databases) of each user, by its name.
pub type UserDatabases = BTreeMap<String, Vec<String>>;

/// Makes a token valid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateToken {
    /// The hash of the token. The cluster never gets the token itself.
    pub hash: TokenHash,
    /// Whose token it is. A token without a user lets a node join the cluster.
    pub user: Option<String>,
    /// A note for people.
    pub label: String,
    /// How long the token is valid: 1 s to [`MAX_TTL`](super::MAX_TTL), or forever.
    pub ttl: Option<Duration>,
}

/// A change of users, roles and tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeAccess {
    /// Gives grants to a user or role.
    SetGrants(SetGrants),
    /// Removes a user with its tokens, or a role. Users keep the grant for a removed role, which then gives
    /// no rights.
    Remove(Grantee),
    /// Makes a token valid.
    CreateToken(CreateToken),
    /// Revokes a token.
    RemoveToken(TokenId),
}

impl From<SetGrants> for ChangeAccess {
    fn from(set: SetGrants) -> Self {
        Self::SetGrants(set)
    }
}

impl From<CreateToken> for ChangeAccess {
    fn from(create: CreateToken) -> Self {
        Self::CreateToken(create)
    }
}

/// See [`Query::ListAccess`](super::Query::ListAccess).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListAccess;

/// All users, roles and tokens, ordered by name or id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessList {
    /// Users and roles.
    pub grantees: Vec<GranteeInfo>,
    /// Tokens that have not expired.
    pub tokens: Vec<TokenInfo>,
}

/// A user or role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GranteeInfo {
    /// Its name.
    pub grantee: Grantee,
    /// The revision that created it.
    pub id: Revision,
    /// Its grants.
    pub grants: Vec<Grant>,
}

/// A token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenInfo {
    /// Its id.
    pub id: TokenId,
    /// Whose token it is. A token without a user lets a node join the cluster.
    pub user: Option<String>,
    /// A note for people.
    pub label: String,
    /// How long it is valid in all, if it expires.
    pub ttl: Option<Duration>,
    /// The time until it expires, if it does.
    pub remaining: Option<Duration>,
}

/// See [`Query::WhoAmI`](super::Query::WhoAmI).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WhoAmI;

/// The sender of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sender {
    /// The user and its token. `None` for the cluster itself, for `raftctl --local`, and for each client of
    /// an open cluster.
    pub user: Option<(String, TokenId)>,
    /// The grants, with those of its roles.
    pub grants: Vec<Grant>,
}

/// A refused request leaves a line in the audit log. So a program asks these before a request that it can do without.
impl Sender {
    /// Returns whether the sender may read all keys with a prefix.
    pub fn may_read(&self, namespace: &str, prefix: &[u8]) -> bool {
        self.grants
            .iter()
            .any(|grant| grant.lets_read(namespace, prefix))
    }

    /// Returns whether the sender may write all keys with a prefix.
    pub fn may_write(&self, namespace: &str, prefix: &[u8]) -> bool {
        self.grants
            .iter()
            .any(|grant| grant.lets_write(namespace, prefix))
    }

    /// Returns whether the sender may see the size and the settings of a namespace.
    pub fn may_describe(&self, namespace: &str) -> bool {
        let manages =
            |grant: &Grant| matches!(grant, Grant::Manage(scope) if scope.covers(namespace, b""));
        self.may_read(namespace, b"") || self.grants.iter().any(manages)
    }

    /// Returns whether the sender may see the schedules of backups.
    pub fn may_back_up(&self) -> bool {
        self.grants.contains(&Grant::Backup) || self.grants.contains(&Grant::Admin)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_is_read_as_it_is_written() {
        for text in [
            "read:a",
            "write:My app/cart-/1",
            "write:*/x",
            "manage:team-*",
            "monitor",
            "operate",
            "backup",
            "admin",
            "role:dev@example.org",
        ] {
            let grant: Grant = text.parse().expect(text);
            assert_eq!(grant.to_string(), text);
        }
        for wrong in [
            "",
            "read",
            "read:",
            "read:a*b",
            "read:é",
            "manage:a/b",
            "role:",
            "role:a b",
            "Admin",
            "admin:a",
        ] {
            assert!(wrong.parse::<Grant>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_scope_ends_at_its_edges() {
        let covers = |text: &str, namespace: &str, prefix: &str| match text.parse() {
            Ok(Grant::Read(scope)) => scope.covers(namespace, prefix.as_bytes()),
            _ => panic!("{text}"),
        };
        assert!(covers("read:a", "a", "") && !covers("read:a", "ab", "k"));
        assert!(
            covers("read:a*", "ab", "k")
                && covers("read:a*", "a", "")
                && !covers("read:a*", "b", "")
        );
        assert!(covers("read:a/k", "a", "k") && covers("read:a/k", "a", "key"));
        assert!(!covers("read:a/k", "a", "") && !covers("read:a/key", "a", "k"));
    }
}
