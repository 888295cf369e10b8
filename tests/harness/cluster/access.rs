//! Credentials of the tests for closed clusters, by the address of the member.
//!
//! Until a cluster has a leader, each member accepts only the token in its own data directory.

use std::{
    collections::HashMap,
    fs,
    path::{Path, PathBuf},
    sync::{Arc, LazyLock},
};

use common::{
    Client, ClientConfig, Error, Rejection,
    token::{Token, TokenKind},
    transport::Credentials,
    types::{ChangeAccess, CreateToken, Grant, GrantMode, Grantee, SetGrants},
};
use parking_lot::Mutex;

use super::{finish, member::daemon, wait_for};

/// The tokens of a closed cluster.
#[derive(Clone, Default)]
pub(super) struct Tokens(Arc<Mutex<Option<[Token; 2]>>>);

struct Endpoint {
    data: PathBuf,
    tokens: Tokens,
}

static ENDPOINTS: LazyLock<Mutex<HashMap<String, Endpoint>>> = LazyLock::new(Mutex::default);

/// Creates a certificate authority in a directory, and returns its file.
pub(super) fn create_authority(directory: &Path) -> String {
    let file = directory.join("cluster.pem").display().to_string();
    #[cfg(feature = "simulation")]
    if simulator::is_running() {
        ::daemon::program::simulated::create_authority(file.as_ref()).expect("authority");
        return file;
    }
    let created = finish(daemon().args(["ca", "new", &file]), None);
    assert_eq!(created.code, 0, "{}", created.stderr);
    file
}

/// Returns the credentials for a member, if its cluster is closed.
pub(crate) fn credentials(address: &str) -> Option<Credentials> {
    let endpoints = ENDPOINTS.lock();
    let endpoint = endpoints.get(address)?;
    let tls = endpoint.data.join("tls");
    let local = fs::read_to_string(tls.join("local.token")).ok();
    let local = local.and_then(|file| Credentials::local(&file).ok());
    match &*endpoint.tokens.0.lock() {
        // A node that waits to join has no certificate, and knows only its own token.
        Some([token, _]) if local.is_none() || tls.join("ca.key").exists() => {
            Some(Credentials::new(token.clone()))
        }
        _ => local,
    }
}

/// Returns the token of the user `tests`, if the cluster of this member is closed and has had a leader.
pub(crate) fn user_token(address: &str) -> Option<Token> {
    let endpoints = ENDPOINTS.lock();
    let tokens = endpoints.get(address)?.tokens.0.lock();
    tokens.as_ref().map(|[token, _]| token.clone())
}

/// Returns the settings of a client, with credentials if the cluster is closed.
pub(crate) fn client_config<I>(endpoints: I) -> ClientConfig
where
    I: IntoIterator,
    I::Item: Into<String>,
{
    let mut config = ClientConfig::new(endpoints);
    config.credentials = config
        .endpoints
        .first()
        .and_then(|first| credentials(first));
    config
}

/// Returns a client that connects with its first request.
pub(crate) fn client_of(address: &str) -> Client {
    Client::new(client_config([address]))
}

impl Tokens {
    pub(super) fn register(&self, address: &str, data: &Path) {
        let endpoint = Endpoint {
            data: data.to_owned(),
            tokens: self.clone(),
        };
        ENDPOINTS.lock().insert(address.to_owned(), endpoint);
    }

    /// Creates a token for clients and one for nodes, unless they exist.
    pub(super) async fn create(&self, leader: &str) {
        if self.0.lock().is_some() {
            return;
        }
        let client = client_of(leader);
        let ca = client.credentials().expect("local token").ca();
        let tokens = [TokenKind::Client, TokenKind::Join].map(|kind| Token::generate(kind, ca));
        let admin = "tests".to_owned();
        let user = SetGrants {
            to: Grantee::User(admin.clone()),
            grants: vec![Grant::Admin],
            mode: GrantMode::Create,
        };
        let token = |token: &Token, user| CreateToken {
            hash: token.hash(),
            user,
            label: String::new(),
            ttl: None,
        };
        let changes: [ChangeAccess; 3] = [
            user.into(),
            token(&tokens[0], Some(admin)).into(),
            token(&tokens[1], None).into(),
        ];
        for change in changes {
            wait_for("a token is created", async || {
                match client.write(change.clone()).await {
                    Err(Error::Rejected(Rejection::AccessExists { .. })) | Ok(_) => Some(()),
                    Err(_) => None,
                }
            })
            .await;
        }
        *self.0.lock() = Some(tokens);
    }

    /// Returns the token for nodes that join.
    pub(super) fn join(&self) -> Option<String> {
        let tokens = self.0.lock();
        tokens.as_ref().map(|[_, join]| join.reveal())
    }
}
