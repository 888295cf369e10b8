//! Users, roles and tokens of a closed cluster. The state has only the hashes of tokens.
//!
//! The service checks the rights of a user before it proposes a command. In between, they may change. So the
//! log entry has the access revision of the check: the log index of the last change of a user, role or
//! token. If it is not the current one, the command is not applied, and the service checks again.
//!
//! # Invariants
//!
//! - No command is applied after a change of the rights of its author that the check did not see.
//! - The user of each token exists. A removed user's id is not reused, so nobody inherits its leases.
//! - From [`Feature::UserDatabases`] on, a user with a grant for keys has its Redis databases in its record.

use common::{
    token::{TokenHash, TokenId},
    types::{
        AccessList, ChangeAccess, CreateToken, Grant, GrantMode, Grantee, GranteeInfo, Rejection,
        Revision, SetGrants, SetUser, TokenInfo, UserDatabases,
    },
};
use raftnoded_base::engine::{EngineError, Reader};

use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::globals::cluster_settings;
use crate::state_machine::layout::keys::{self, Due, Key};
use crate::state_machine::layout::record::{self, GranteeRecord, TokenRecord, scan};
use crate::state_machine::layout::time;
use crate::state_machine::layout::user::with_roles;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;

/// The user of a token, as it was at one access revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Account {
    /// The token.
    pub token: TokenId,
    /// The id of the user. It is never reused.
    pub user: u64,
    /// The name of the user.
    pub name: String,
    /// Its grants, with those of its roles.
    pub grants: Vec<Grant>,
    /// The namespaces of its first Redis databases.
    pub databases: Vec<String>,
    /// When the token expires, by the [TTL time](crate::state_machine::ttl_time).
    pub ends: Option<u64>,
    /// The namespace of its etcd requests, if the token names one.
    pub etcd: Option<String>,
    /// The access revision.
    pub access: u64,
}

/// Returns the access revision.
pub fn access_revision(reader: &dyn Reader) -> Result<u64, EngineError> {
    Ok(record::find(reader, Key::Access)?.unwrap_or(0))
}

/// Returns the user of a token, even if the token has expired. `reader` must not change.
pub fn account(reader: &dyn Reader, token: TokenId) -> Result<Option<Account>, EngineError> {
    let Some(TokenRecord {
        user: Some(name),
        ends,
        etcd,
        ..
    }) = record::find(reader, Key::Token(token.0))?
    else {
        return Ok(None);
    };
    let key = Key::User(&name);
    let user: GranteeRecord = record::find(reader, key)?
        .ok_or_else(|| record::corrupt(key, "it has tokens and is missing"))?;
    let grants = with_roles(reader, user.grants)?;
    let databases = user.databases.or_else(|| default_databases(&grants));
    Ok(Some(Account {
        token,
        user: user.id,
        name,
        grants,
        databases: databases.unwrap_or_default(),
        ends,
        etcd,
        access: access_revision(reader)?,
    }))
}

/// Returns whether a token exists and has not expired at the [TTL time](crate::state_machine::ttl_time) `now`. It is for
/// a node that joins, or else for a client.
pub fn has_token(
    reader: &dyn Reader,
    hash: &TokenHash,
    joins: bool,
    now: u64,
) -> Result<bool, EngineError> {
    let found: Option<TokenRecord> = record::find(reader, Key::Token(TokenId::from(hash).0))?;
    Ok(found.is_some_and(|token| {
        token.hash == *hash && token.user.is_none() == joins && !token.has_expired(now)
    }))
}

/// Returns all users and roles, and the tokens that have not expired at a time of the clock.
pub fn access_list(reader: &dyn Reader, clock: u64) -> Result<AccessList, EngineError> {
    let now = time::Times::of(reader)?.ttl_time(clock);
    let mut list = AccessList::default();

    for found in scan(reader, keys::access(), false) {
        let (place, bytes) = found?;
        let key = Key::decode(&place)?;

        #[expect(clippy::wildcard_enum_match_arm, reason = "any other key is damage")]
        let grantee = match key {
            Key::User(name) => Grantee::User(name.to_owned()),
            Key::Role(name) => Grantee::Role(name.to_owned()),
            Key::Token(id) => {
                let token: TokenRecord = record::decode(key, &bytes)?;
                if !token.has_expired(now) {
                    list.tokens.push(TokenInfo {
                        id: TokenId(id),
                        user: token.user,
                        label: token.label,
                        ttl: token.ttl,
                        remaining: token.ends.map(|ends| time::until(ends, now)),
                    });
                }
                continue;
            }
            other => return Err(record::corrupt(other, "it is among the users")),
        };

        // Users and roles have the same kind of record.
        let GranteeRecord { id, grants, .. } = record::decode(key, &bytes)?;
        list.grantees.push(GranteeInfo {
            grantee,
            id,
            grants,
        });
    }

    Ok(list)
}

/// Returns the Redis databases of all users.
pub fn user_databases(reader: &dyn Reader) -> Result<UserDatabases, EngineError> {
    let mut all = UserDatabases::new();
    for (name, user) in users(reader)? {
        let databases = match user.databases {
            Some(stored) => stored,
            None => default_databases(&with_roles(reader, user.grants)?).unwrap_or_default(),
        };
        all.insert(name, databases);
    }
    Ok(all)
}

/// Returns the Redis databases that follow from grants: database 0 is the first namespace that they name.
///
/// Returns `None` if the grants reach no key. Such a user has no data that a later grant could move.
fn default_databases(grants: &[Grant]) -> Option<Vec<String>> {
    let mut reaches_keys = grants.contains(&Grant::Admin);
    for grant in grants.iter().filter(|grant| **grant != Grant::script()) {
        if let Grant::Read(scope) | Grant::Write(scope) = grant {
            if let Some(name) = scope.namespace() {
                return Some(vec![name.to_owned()]);
            }
            reaches_keys = true;
        }
    }
    reaches_keys.then(Vec::new)
}

/// Like [`default_databases`], for a user that gets its first keys. One with grants for two databases `of_cluster`, such as
/// `write:1 write:default`, keeps their numbers. Otherwise both would be one namespace.
fn first_databases(grants: &[Grant], of_cluster: &[String]) -> Option<Vec<String>> {
    let names_database_0 = grants.iter().any(|grant| {
        matches!(grant, Grant::Read(scope) | Grant::Write(scope)
            if scope.namespace() == of_cluster.first().map(String::as_str))
    });
    let is_later_database = |name: &String| {
        let is_number = |number: usize| number >= of_cluster.len();
        of_cluster.iter().skip(1).any(|listed| listed == name) || name.parse().is_ok_and(is_number)
    };

    let mut databases = default_databases(grants)?;
    databases.retain(|name| !(names_database_0 && is_later_database(name)));
    Some(databases)
}

/// Returns all users with their names.
fn users(reader: &dyn Reader) -> Result<Vec<(String, GranteeRecord)>, EngineError> {
    let all = record::read_all(reader, keys::all(keys::USER), |key, stored| {
        let Key::User(name) = key else {
            return Err(record::corrupt(key, "it is among the users"));
        };
        Ok((
            name.to_owned(),
            record::decode::<GranteeRecord>(key, stored)?,
        ))
    });
    all.collect()
}

/// Returns the tokens that name an etcd namespace, each with that name.
pub fn etcd_tokens(reader: &dyn Reader) -> Result<Vec<(TokenId, String)>, EngineError> {
    let named = |(id, token): (_, TokenRecord)| Some((TokenId(id), token.etcd?));
    Ok(tokens(reader)?.into_iter().filter_map(named).collect())
}

/// Returns all tokens with their ids.
fn tokens(reader: &dyn Reader) -> Result<Vec<(u64, TokenRecord)>, EngineError> {
    let all = record::read_all(reader, keys::all(keys::TOKEN), |key, stored| {
        let Key::Token(id) = key else {
            return Err(record::corrupt(key, "it is among the tokens"));
        };
        Ok((id, record::decode::<TokenRecord>(key, stored)?))
    });
    all.collect()
}

fn key(grantee: &Grantee) -> Key<'_> {
    match grantee {
        Grantee::User(name) => Key::User(name),
        Grantee::Role(name) => Key::Role(name),
    }
}

/// Returns the record of a user or role.
fn require(reader: &dyn Reader, grantee: &Grantee) -> Result<GranteeRecord, StoreError> {
    record::find(reader, key(grantee))?.ok_or_else(|| not_found(grantee))
}

fn not_found(what: impl std::fmt::Display) -> StoreError {
    let what = what.to_string();
    Rejection::AccessNotFound { what }.into()
}

pub(crate) fn change(store: &mut Store<'_>, change: &ChangeAccess) -> Result<Revision, StoreError> {
    match change {
        ChangeAccess::SetGrants(set) => set_grants(store, set, None)?,
        ChangeAccess::Remove(grantee) => {
            require(&store.batch, grantee)?;
            store.batch.delete(key(grantee).encode());
            if let Grantee::User(name) = grantee {
                remove_tokens_of(store, name)?;
            }
        }
        ChangeAccess::CreateToken(create) => create_token(store, create, None)?,
        ChangeAccess::RemoveToken(id) => {
            if !remove_token(store, id.0)? {
                return Err(not_found(format_args!("token {id}")));
            }
        }
    }
    Ok(note_change(store))
}

pub(crate) fn set_user(store: &mut Store<'_>, set: &SetUser) -> Result<Revision, StoreError> {
    set_grants(store, &set.to_grants(), Some(set.databases.clone()))?;
    Ok(note_change(store))
}

/// Makes the current revision the access revision, and returns it.
pub(crate) fn note_change(store: &mut Store<'_>) -> Revision {
    let revision = store.index;
    record::put(&mut store.batch, Key::Access, &revision);
    store.access = Some(revision);
    revision
}

fn set_grants(
    store: &mut Store<'_>,
    set: &SetGrants,
    databases: Option<Vec<String>>,
) -> Result<(), StoreError> {
    let found: Option<GranteeRecord> = record::find(&store.batch, key(&set.to))?;
    let mut record = match (found, set.mode, &set.to) {
        (Some(_), GrantMode::Create, _) => {
            let what = set.to.to_string();
            return Err(Rejection::AccessExists { what }.into());
        }
        (Some(record), ..) => record,
        (None, GrantMode::Replace | GrantMode::Add, Grantee::User(_)) => {
            return Err(not_found(&set.to));
        }
        (None, ..) => GranteeRecord {
            id: store.index,
            grants: Vec::new(),
            databases: None,
        },
    };
    if set.mode == GrantMode::Replace {
        record.grants.clear();
    }
    for grant in &set.grants {
        if let Grant::Role(name) = grant {
            require(&store.batch, &Grantee::Role(name.clone()))?;
        }
        if !record.grants.contains(grant) {
            record.grants.push(grant.clone());
        }
    }
    record.databases = databases.or(record.databases);
    record::put(&mut store.batch, key(&set.to), &record);

    let of_cluster = cluster_settings(&store.batch)?.redis_databases();
    let choose = |grants: &[Grant]| first_databases(grants, &of_cluster);
    match &set.to {
        Grantee::User(name) => pin_databases(store, name, record, choose)?,
        Grantee::Role(_) => {
            for (name, user) in users(&store.batch)? {
                pin_databases(store, &name, user, choose)?;
            }
        }
    }
    Ok(())
}

/// Stores the Redis databases that follow from the grants of a user, unless it has some. Later grants cannot move them.
fn pin_databases(
    store: &mut Store<'_>,
    name: &str,
    mut user: GranteeRecord,
    choose: impl Fn(&[Grant]) -> Option<Vec<String>>,
) -> Result<(), EngineError> {
    if store.has(Feature::UserDatabases) && user.databases.is_none() {
        user.databases = choose(&with_roles(&store.batch, user.grants.clone())?);
        record::put(&mut store.batch, Key::User(name), &user);
    }
    Ok(())
}

/// Stores the Redis databases that each user has had before an upgrade.
pub(crate) fn pin_all_databases(store: &mut Store<'_>) -> Result<(), EngineError> {
    for (name, user) in users(&store.batch)? {
        pin_databases(store, &name, user, default_databases)?;
    }
    Ok(())
}

/// Creates a token, or replaces it.
pub(crate) fn create_token(
    store: &mut Store<'_>,
    create: &CreateToken,
    etcd: Option<String>,
) -> Result<(), StoreError> {
    if let Some(name) = &create.user {
        require(&store.batch, &Grantee::User(name.clone()))?;
    }
    let TokenId(id) = TokenId::from(&create.hash);
    remove_token(store, id)?;
    let token = TokenRecord {
        hash: create.hash,
        user: create.user.clone(),
        label: create.label.clone(),
        ttl: create.ttl,
        ends: create.ttl.map(|ttl| time::after(store.ttl_time(), ttl)),
        etcd,
    };
    if let Some(ends) = token.ends {
        let due = Key::Deadline(ends, Due::Token(id)).encode();
        store.batch.put(due, &[][..]);
    }
    record::put(&mut store.batch, Key::Token(id), &token);
    Ok(())
}

/// Removes a token. Returns whether it existed.
pub(crate) fn remove_token(store: &mut Store<'_>, id: u64) -> Result<bool, EngineError> {
    let found: Option<TokenRecord> = record::find(&store.batch, Key::Token(id))?;
    let Some(token) = found else {
        return Ok(false);
    };
    if let Some(ends) = token.ends {
        let due = Key::Deadline(ends, Due::Token(id)).encode();
        store.batch.delete(due);
    }
    store.batch.delete(Key::Token(id).encode());
    Ok(true)
}

fn remove_tokens_of(store: &mut Store<'_>, name: &str) -> Result<(), EngineError> {
    for (id, token) in tokens(&store.batch)? {
        if token.user.as_deref() == Some(name) {
            remove_token(store, id)?;
        }
    }
    Ok(())
}
