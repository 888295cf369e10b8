//! The cluster of a week, its clients and its data.

use std::collections::BTreeSet;

use ::redis::{Cmd, Value, parse_redis_value};
use common::{
    Client, Error, Rejection,
    token::{Token, TokenKind},
    transport::{Credentials, Socket, connect},
    types::*,
};
use futures::future::try_join_all;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};

use crate::harness::{
    cluster::{Access, Cluster, DEFAULT_TIMEOUT, FAST_ELECTIONS, client_config},
    grpc::{self, Grpc},
    resp::{command, show},
};

/// The namespace of the operations. Each key starts with `a:` or `b:`.
pub(super) const SHOP: &str = "shop";

/// A namespace whose settings the operations change.
pub(super) const OTHER: &str = "other";

/// `--max-value-bytes`.
pub(super) const MAX_VALUE: usize = 64 << 10;

/// The number of jobs in the list `a:ready`.
pub(super) const JOBS: usize = 12;

/// A connection that speaks the Redis protocol.
pub(super) struct Redis(pub(super) Socket);

impl Redis {
    /// Sends a command without waiting for its reply.
    pub(super) async fn send(&mut self, command: &Cmd) {
        self.send_all(std::slice::from_ref(command)).await;
    }

    pub(super) async fn send_all(&mut self, commands: &[Cmd]) {
        let bytes = Vec::from_iter(commands.iter().map(Cmd::get_packed_command)).concat();
        let sent = self.0.write_all(&bytes).await;
        sent.and(self.0.flush().await).expect("command");
    }

    /// Waits for the next reply. It may drop later ones.
    pub(super) async fn receive(&mut self) -> Value {
        let mut bytes = Vec::new();
        loop {
            let read = timeout(DEFAULT_TIMEOUT, self.0.read_buf(&mut bytes)).await;
            assert_ne!(read.expect("a reply in time").expect("reply"), 0);
            if let Ok(reply) = parse_redis_value(&bytes) {
                return reply;
            }
        }
    }

    pub(super) async fn call(&mut self, command: &Cmd) -> Value {
        self.send(command).await;
        self.receive().await
    }

    pub(super) async fn run(&mut self, words: &str) -> String {
        show(&self.call(&command(words)).await)
    }
}

pub(super) struct World {
    pub(super) cluster: Cluster,
    pub(super) rng: StdRng,
    pub(super) admin: Client,
    /// The token of the operations.
    pub(super) token: Token,
    /// The member that gets the Redis commands of the day.
    pub(super) member: usize,
    has_etcd: bool,
}

fn settings() -> Vec<&'static str> {
    let limits = ["--max-memory", "16MiB", "--max-value-bytes", "64KiB"];
    [&limits[..], &FAST_ELECTIONS].concat()
}

impl World {
    pub(super) async fn start(seed: u64) -> Self {
        Self::start_with(seed, &[]).await
    }

    pub(super) async fn start_with(seed: u64, more: &[&'static str]) -> Self {
        let all = [&settings()[..], more].concat();
        let cluster = Access::Closed.start(3, &all).await;
        let admin = cluster.client().await;
        let user = SetGrants {
            to: Grantee::User("app".to_owned()),
            grants: vec![Grant::Admin],
            mode: GrantMode::Create,
        };
        admin.write(ChangeAccess::from(user)).await.expect("user");
        Self {
            token: new_token(&admin).await.expect("token"),
            cluster,
            rng: StdRng::seed_from_u64(seed),
            admin,
            member: 0,
            has_etcd: false,
        }
    }

    /// Replaces the grants of the token.
    pub(super) async fn grant(&self, grants: &[&str]) {
        let grants = grants.iter().map(|it| it.parse().expect("grant"));
        let set = SetGrants {
            to: Grantee::User("app".to_owned()),
            grants: grants.collect(),
            mode: GrantMode::Replace,
        };
        let set = self.admin.write(ChangeAccess::from(set));
        set.await.expect("grants");
        self.cluster.settled().await;
    }

    /// Returns a client with the token.
    pub(super) fn client(&self) -> Client {
        let mut config = client_config([self.cluster.address(self.member)]);
        config.credentials = Some(Credentials::new(self.token.clone()));
        Client::new(config)
    }

    /// Returns a connection with the token.
    pub(super) async fn redis(&self) -> Redis {
        let credentials = Credentials::new(self.token.clone());
        let socket = connect(self.cluster.address(self.member), Some(&credentials));
        let mut redis = Redis(socket.await.expect("connection"));
        let login = format!("AUTH {}", self.token.reveal());
        assert_eq!(redis.run(&login).await, "OK");
        assert_eq!(redis.run(&format!("SELECT {SHOP}")).await, "OK");
        redis
    }

    /// Returns an etcd client with the token.
    pub(super) fn grpc(&self) -> Grpc {
        self.cluster.grpc(self.member).with_token(Some(&self.token))
    }

    /// Returns the namespaces with the data of the day.
    pub(super) fn namespaces(&self) -> &'static [&'static str] {
        if self.has_etcd {
            &[SHOP, grpc::NAMESPACE]
        } else {
            &[SHOP]
        }
    }

    pub(super) async fn delete_namespace(&self, name: &str) {
        let delete = DeleteNamespace {
            name: name.to_owned(),
            only_if_empty: false,
        };
        match self.admin.write(delete).await {
            Ok(_) | Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => {}
            Err(error) => panic!("cannot delete {name}: {error}"),
        }
    }

    /// Chooses a member, and empties the namespaces.
    pub(super) async fn clear(&mut self) {
        self.member = self.rng.random_range(0..3);
        for name in [SHOP, OTHER] {
            self.delete_namespace(name).await;
            self.admin.create_namespace(name).await.expect("namespace");
        }
    }

    /// Chooses a member, and stores the data of a new day.
    pub(super) async fn reset(&mut self) {
        self.clear().await;
        let (mut redis, nearly) = (self.redis().await, "v".repeat(MAX_VALUE - 10));
        let mut commands = Vec::new();
        for owner in ["a", "b"] {
            for number in 0..2 {
                commands.extend([
                    format!("SET {owner}:s{number} text"),
                    format!("SET {owner}:n{number} 9"),
                    format!("RPUSH {owner}:l{number} m0 m1 m2"),
                    format!("SADD {owner}:e{number} m0 m1 m2"),
                    format!("ZADD {owner}:z{number} 0 m0 1 m1 2 m2"),
                    format!("HSET {owner}:h{number} m0 0 m1 1"),
                    format!("XADD {owner}:x{number} 1-1 m0 0"),
                    format!("PFADD {owner}:p{number} m0"),
                    format!("BF.ADD {owner}:b{number} m0"),
                ]);
            }
        }
        commands.extend(["a:s1", "a:large"].map(|key| format!("SET {key} {nearly}")));
        commands.extend((0..JOBS).map(|number| format!("RPUSH a:ready job{number}")));
        for words in commands {
            let reply = redis.run(&words).await;
            assert!(!reply.starts_with('-'), "{words:.40}: {reply}");
        }
        self.has_etcd = true;
        self.delete_namespace(grpc::NAMESPACE).await;
        self.cluster.create_etcd_namespace(grpc::NAMESPACE).await;
        super::etcd::fill(self).await;
    }

    /// Returns a line for each key, namespace, history, user and token. A change of any of them changes a line.
    pub(super) async fn digest(&self) -> BTreeSet<String> {
        let (admin, latest) = (&self.admin, Consistency::Linearizable);
        let list = |name: &&str| {
            let list = List {
                namespace: (*name).to_owned(),
                keys_only: true,
                ..List::default()
            };
            admin.read(list, latest)
        };
        let (pages, spaces, histories, access) = tokio::try_join!(
            try_join_all(self.namespaces().iter().map(list)),
            admin.read(ListNamespaces, latest),
            admin.describe_histories(None, latest),
            admin.read(ListAccess, latest),
        )
        .expect("digest");
        assert!(pages.iter().all(|page| page.next.is_none()));
        let keys = pages.iter().flat_map(|page| &page.entries).map(|it| {
            // Each TTL starts half a day above a whole number of days.
            let days = it.ttl.map(|ttl| ttl.as_secs() / 86_400);
            format!("{:?}: revision {}, {days:?} days", it.key, it.revision)
        });
        let spaces = spaces.iter().map(|it| format!("{it:?}"));
        // Upkeep may trim a history at any time.
        let histories = histories.iter();
        let histories =
            histories.map(|it| format!("{:?}", (&it.namespace, it.max_age, it.max_bytes)));
        let access = format!("{:?}, {} tokens", access.grantees, access.tokens.len());
        keys.chain(spaces)
            .chain(histories)
            .chain([access])
            .collect()
    }
}

/// Creates another token for the user of the operations.
pub(super) async fn new_token(admin: &Client) -> Result<Token, Error> {
    let authority = admin.credentials().expect("closed cluster").ca();
    let token = Token::generate(TokenKind::Client, authority);
    let create = CreateToken {
        hash: token.hash(),
        user: Some("app".to_owned()),
        label: String::new(),
        ttl: None,
    };
    admin.write(ChangeAccess::from(create)).await.map(|_| token)
}
