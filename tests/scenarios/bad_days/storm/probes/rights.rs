//! A new right applies at each member at once, and no request outlives a revoked one.

use std::time::Duration;

use common::{
    Client, ClientConfig, Error, ErrorCode,
    token::{Token, TokenHash, TokenId, TokenKind},
    transport::Credentials,
    types::{
        ChangeAccess, Consistency, CreateToken, Cursor, Get, GrantMode, Grantee, List, ListAccess,
        OpenSession, Put, SetGrants, Tag, WatchRequest, WatchTarget,
    },
};
use futures::future::try_join_all;
use tokio::time::sleep;

use super::{
    NAMESPACE, PACE, WRITE_TIMEOUT,
    round::{Checked, Round, eval, pause, refused, require},
};
use crate::harness::cluster::{Direct, rpc_result, within};

/// A user sends at most this many requests of each kind while its rights end.
const ATTEMPTS: usize = 12;

const TOKEN_TTL: Duration = Duration::from_secs(2);

/// A user that may write and run scripts below its own prefix.
struct User {
    name: String,
    prefix: String,
    token: Token,
    client: Client,
}

pub(super) async fn grant_and_revoke(round: &Round) -> Checked {
    let ada = User::create(round, "ada").await?;
    let direct = round.connect(round.any_member(), &ada.client).await?;
    direct.put(NAMESPACE, ada.key(), "allowed").await?;

    match rand::random_range(0..6) {
        0 => overstep(round, &ada, &direct).await?,
        1 => borrow(round, &ada).await?,
        2 => use_bad_tokens(round, &ada).await?,
        3 => use_one_grant(round).await?,
        _ => {}
    }
    revoke(round, &ada, &direct).await
}

impl User {
    async fn create(round: &Round, name: &str) -> Checked<Self> {
        let (prefix, name) = (
            round.key(&format!("{name}/")),
            format!("{}-{name}", round.name),
        );
        let grants = [format!("write:{NAMESPACE}/{prefix}"), "script".to_owned()];

        // The grants come through a role, so that a change of either can end them.
        let role = (Grantee::Role(name.clone()), &grants[..]);
        let user = (Grantee::User(name.clone()), &[format!("role:{name}")][..]);
        for (grantee, grants) in [role, user] {
            let change = set_grants(grantee, grants, GrantMode::Create);
            round.client.write(change).await?;
        }

        let token = issue(round, TokenKind::Client, Some(&name), None).await?;
        Ok(Self {
            client: client_with(round, &token),
            name,
            prefix,
            token,
        })
    }

    fn key(&self) -> String {
        format!("{}key", self.prefix)
    }
}

fn set_grants(to: Grantee, grants: &[String], mode: GrantMode) -> ChangeAccess {
    let grants = grants.iter().map(|grant| grant.parse().expect("a grant"));
    let grants = grants.collect();
    SetGrants { to, grants, mode }.into()
}

fn generate(round: &Round, kind: TokenKind) -> Token {
    Token::generate(
        kind,
        round.client.credentials().expect("a closed cluster").ca(),
    )
}

async fn issue(
    round: &Round,
    kind: TokenKind,
    user: Option<&str>,
    ttl: Option<Duration>,
) -> Checked<Token> {
    let token = generate(round, kind);
    register(round, token.hash(), user, ttl).await?;
    Ok(token)
}

async fn register(
    round: &Round,
    hash: TokenHash,
    user: Option<&str>,
    ttl: Option<Duration>,
) -> Checked {
    let create = CreateToken {
        hash,
        user: user.map(str::to_owned),
        label: String::new(),
        ttl,
    };

    round.client.write(ChangeAccess::from(create)).await?;
    Ok(())
}

fn client_with(round: &Round, token: &Token) -> Client {
    let mut config = ClientConfig::new(round.members.clone());
    config.credentials = Some(Credentials::new(token.clone()));
    Client::new(config).with_timeout(WRITE_TIMEOUT)
}

/// Tries what the grants do not cover.
async fn overstep(round: &Round, user: &User, direct: &Direct) -> Checked {
    let (foreign, forbidden) = (round.key("foreign"), ErrorCode::Forbidden);

    let written = direct.put(NAMESPACE, foreign.clone(), "").await;
    refused(written, forbidden, "a write outside of the prefix")?;
    let read = direct.get(NAMESPACE, foreign.clone(), Consistency::Linearizable);
    refused(read.await, forbidden, "a read outside of the prefix")?;
    let counted = direct.count(NAMESPACE, Consistency::Linearizable).await;
    refused(counted, forbidden, "a count of all keys")?;

    let listed = user
        .client
        .read(ListAccess, Consistency::Linearizable)
        .await;
    refused(listed, forbidden, "a list of all users")?;
    let to = Grantee::User(user.name.clone());
    let promoted = direct.write(None, set_grants(to, &["admin".to_owned()], GrantMode::Add));
    refused(promoted.await, forbidden, "a user that promotes itself")?;

    let script = format!("redis.call('set', KEYS[1], 'half') redis.pcall('set', '{foreign}', '')");
    let (_, replies) = eval(&user.client, &user.key(), &[&script], false).await?;
    let value = round.client.namespace(NAMESPACE).get(user.key()).await?;
    let is_unchanged = value.is_some_and(|entry| entry.value == "allowed");
    require(
        is_unchanged,
        format_args!("a script that lacks a right has written: {replies:?}"),
    )
}

/// Gives a user one grant, and tries requests that several grants allow.
async fn use_one_grant(round: &Round) -> Checked {
    // Each grant, with whether it allows a status and a lease.
    let grants = [
        ("monitor", true, false),
        ("operate", true, false),
        ("backup", true, false),
        ("script", false, false),
        ("read:default", false, false),
        ("manage:default", false, false),
        ("write:default", false, true),
    ];
    let (grant, may_monitor, may_lease) = grants[rand::random_range(0..grants.len())];

    let name = format!("{}-eve", round.name);
    let user = Grantee::User(name.clone());
    let create = set_grants(user, &[grant.to_owned()], GrantMode::Create);
    round.client.write(create).await?;
    let token = issue(round, TokenKind::Client, Some(&name), None).await?;
    let client = client_with(round, &token);

    let check = |result: Result<(), Error>, is_allowed, what: &str| match is_allowed {
        true => Ok(result?),
        false => refused(
            result,
            ErrorCode::Forbidden,
            &format!("{what} with {grant}"),
        ),
    };
    let status = client.status_of(round.any_member(), WRITE_TIMEOUT).await;
    check(status.map(drop), may_monitor, "a status")?;
    let lease = client.grant_lease(TOKEN_TTL).await;
    check(lease.map(drop), may_lease, "a lease")?;
    let users = client.read(ListAccess, Consistency::Linearizable).await;
    check(users.map(drop), false, "a list of all users")
}

/// Tries the lease, the session and the idempotency key of another user.
async fn borrow(round: &Round, user: &User) -> Checked {
    let (owner, ttl) = (User::create(round, "bob").await?, Duration::from_secs(600));
    let forbidden = ErrorCode::Forbidden;

    let lease = owner.client.grant_lease(ttl).await?.id;
    let renewed = user.client.keep_alive_lease(lease).await;
    refused(renewed, forbidden, "the renewal of a foreign lease")?;
    let listed = user.client.leases(None).await?.leases;
    require(listed.is_empty(), "a user sees a foreign lease")?;

    // The end of a lease deletes its keys, so the owner needs the right to each.
    let space = round.client.namespace(NAMESPACE);
    space.put(round.key("foreign"), "").lease(lease).await?;
    let revoked = user.client.revoke_lease(lease).await;
    refused(revoked, forbidden, "the end of a foreign lease")?;
    let revoked = owner.client.revoke_lease(lease).await;
    refused(revoked, forbidden, "the end of a lease with a foreign key")?;
    round.client.revoke_lease(lease).await?;

    let put = |user: &User, tag| {
        let (client, put) = (
            user.client.with_tag(Some(tag)),
            Put::new(NAMESPACE, user.key(), ""),
        );
        async move { client.write(put).await }
    };
    let tag = Tag::Session {
        session: owner.client.write(OpenSession { ttl }).await?,
        seq: 1,
        first_unacked: 1,
    };
    refused(
        put(user, tag).await,
        ErrorCode::SessionExpired,
        "a write in a foreign session",
    )?;

    // Each user has its own idempotency keys.
    let tag = Tag::Once(rand::random());
    let (first, second) = (put(&owner, tag).await?, put(user, tag).await?);
    require(first != second, "a user gets the reply of another")
}

/// Tries tokens that were never issued, that are for nodes, and that have expired.
async fn use_bad_tokens(round: &Round, user: &User) -> Checked {
    let unknown = generate(round, TokenKind::Client);
    let for_nodes = issue(round, TokenKind::Join, None, Some(TOKEN_TTL)).await?;

    // The id of a token is only the start of its hash.
    let similar = generate(round, TokenKind::Client);
    let mut hash = similar.hash();
    hash[31] ^= 1;
    register(round, hash, Some(&user.name), Some(TOKEN_TTL)).await?;

    // The kind in a token is its holder's word. A token without a user is for nodes.
    let relabelled = issue(round, TokenKind::Client, None, Some(TOKEN_TTL)).await?;

    for token in [unknown, for_nodes, similar, relabelled] {
        let connected = round
            .connect(round.any_member(), &client_with(round, &token))
            .await;
        refused(
            connected.map(drop),
            ErrorCode::Unauthenticated,
            "a wrong token",
        )?;
    }

    // A key with the same TTL is stored later, so the token has expired once that is gone.
    let brief = issue(round, TokenKind::Client, Some(&user.name), Some(TOKEN_TTL)).await?;
    let early = round
        .connect(round.any_member(), &client_with(round, &brief))
        .await;
    let (space, timer) = (round.client.namespace(NAMESPACE), round.key("timer"));
    space.put(timer.clone(), "").ttl(TOKEN_TTL).await?;
    while space.get(timer.clone()).await?.is_some() {
        sleep(PACE).await;
    }

    let late = async {
        early?
            .get(NAMESPACE, user.key(), Consistency::Linearizable)
            .await
    };
    refused(
        late.await,
        ErrorCode::Unauthenticated,
        "a read with an expired token",
    )
}

/// Ends the rights of a user while it writes, reads and watches. It must neither write nor see a later revision.
async fn revoke(round: &Round, user: &User, direct: &Direct) -> Checked {
    let name = user.name.clone();
    let change = match rand::random_range(0..4) {
        0 => set_grants(Grantee::Role(name), &[], GrantMode::Replace),
        1 => set_grants(Grantee::User(name), &[], GrantMode::Replace),
        2 => ChangeAccess::RemoveToken(TokenId::from(&user.token.hash())),
        _ => ChangeAccess::Remove(Grantee::User(name)),
    };

    // The secret follows at once, so that a read can have its permit from before both.
    let revoking = async {
        pause(20).await;
        let secret = Put::new(NAMESPACE, user.key(), "secret");
        Ok(tokio::try_join!(round.client.write(change), round.client.write(secret))?.0)
    };
    let kinds = [
        Use::Write,
        Use::Script,
        Use::Read,
        Use::Read,
        Use::List,
        Use::Watch,
    ];
    let using = try_join_all(kinds.map(|kind| kind.until_refused(user, direct)));
    let (revoked, latest): (u64, _) = tokio::try_join!(revoking, using)?;

    for (kind, revision) in kinds.into_iter().zip(latest) {
        let what =
            format_args!("{kind:?} has revision {revision}, but the rights ended at {revoked}");
        require(revision < revoked, what)?;
    }

    let late = async {
        let direct = round.connect(round.any_member(), &user.client).await?;
        direct
            .get(NAMESPACE, user.key(), Consistency::Linearizable)
            .await
    };
    match late.await {
        Err(Error::Unauthenticated { .. }) => Ok(()),
        other => refused(other, ErrorCode::Forbidden, "a read without the right"),
    }
}

#[derive(Clone, Copy, Debug)]
enum Use {
    Write,
    Script,
    Read,
    List,
    Watch,
}

impl Use {
    /// Repeats a request. Returns the latest revision that it has written or seen.
    async fn until_refused(self, user: &User, direct: &Direct) -> Checked<u64> {
        let mut latest = 0;
        for _ in 0..ATTEMPTS {
            pause(3).await;
            match self.once(user, direct, latest).await {
                Ok(revision) => latest = latest.max(revision),
                Err(Error::Forbidden { .. } | Error::Unauthenticated { .. }) => break,
                Err(Error::Compacted { .. }) => break,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(latest)
    }

    async fn once(self, user: &User, direct: &Direct, latest: u64) -> Result<u64, Error> {
        Ok(match self {
            Self::Write => direct.put(NAMESPACE, user.key(), "").await?.revision,
            Self::Script => {
                let script = "return redis.call('set', KEYS[1], '')";
                let (revision, replies) = eval(&user.client, &user.key(), &[script], false).await?;
                if replies == ["+OK"] { revision } else { 0 }
            }
            Self::Read => {
                let get = Get::new(NAMESPACE, user.key());
                let entry = direct.read(get, Consistency::Linearizable).await?.entry;
                entry.map_or(0, |entry| entry.revision)
            }
            Self::List => {
                let list = List {
                    namespace: NAMESPACE.to_owned(),
                    prefix: user.prefix.clone().into(),
                    ..List::default()
                };
                let entries = direct.list(list).await?.entries;
                entries.last().map_or(0, |entry| entry.revision)
            }
            Self::Watch => {
                let request = WatchRequest {
                    namespace: NAMESPACE.to_owned(),
                    target: WatchTarget::Key(user.key().into()),
                    from: Cursor::at(latest + 1),
                    previous: false,
                    keys_only: true,
                    max_wait: PACE,
                };
                let reply = direct.data.watch(within(WRITE_TIMEOUT), None, request);
                let events = rpc_result(reply.await)?.events;
                events.last().map_or(0, |event| event.revision)
            }
        })
    }
}
