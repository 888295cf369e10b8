//! The state that connections with the same rights share.
//!
//! A pipeline has tasks, so the backend of a token exists only while a connection uses it. The limit of
//! connections is therefore the limit of backends, and none is evicted.

use std::{
    collections::HashMap,
    sync::{Arc, OnceLock, Weak},
};

use common::{Client, token::TokenId};
use parking_lot::Mutex;

use super::{limits::TIMEOUT, pipeline::Pipeline};
use crate::service::{Identity, Service};

/// Runs the commands of connections with the same rights.
pub(super) struct Backend {
    /// Its writes have no timeout, so a connection must [`attend`](super::context::Context::attend) them.
    pub(super) client: Client,
    pub(super) pipeline: Pipeline,
    /// Takes the commands that may wait for an eviction, so that they delay no others.
    of_caches: OnceLock<Pipeline>,
    service: Weak<Service>,
}

impl Backend {
    fn new(client: &Client, service: &Weak<Service>) -> Arc<Self> {
        let client = client.with_timeout(TIMEOUT).patient(Arc::default());
        Arc::new(Self {
            pipeline: Pipeline::new(&client, service),
            of_caches: OnceLock::new(),
            service: service.clone(),
            client,
        })
    }

    /// Returns the pipeline for writes to a namespace. Submissions keep their order only within one pipeline.
    pub(super) fn pipeline_for(&self, namespace: &str) -> &Pipeline {
        let may_await_eviction = self
            .service
            .upgrade()
            .is_some_and(|service| service.may_await_eviction(namespace));

        if may_await_eviction {
            self.of_caches
                .get_or_init(|| Pipeline::new(&self.client, &self.service))
        } else {
            &self.pipeline
        }
    }
}

/// The backends that are in use.
pub(super) struct Backends {
    /// Has all rights.
    pub(super) cluster: Arc<Backend>,
    tokens: Mutex<HashMap<TokenId, Weak<Backend>>>,
    service: Weak<Service>,
}

impl Backends {
    pub(super) fn new(cluster: &Client, service: Weak<Service>) -> Self {
        Self {
            cluster: Backend::new(cluster, &service),
            service,
            tokens: Mutex::default(),
        }
    }

    /// Returns the backend of a sender. If there is none, starts one with the sender's `client`.
    pub(super) fn get(&self, sender: Identity, client: &Client) -> Arc<Backend> {
        let Identity::Token(token) = sender else {
            return Arc::clone(&self.cluster);
        };
        let mut tokens = self.tokens.lock();
        if let Some(backend) = tokens.get(&token).and_then(Weak::upgrade) {
            return backend;
        }
        tokens.retain(|_, backend| backend.strong_count() > 0);
        let backend = Backend::new(client, &self.service);
        tokens.insert(token, Arc::downgrade(&backend));
        backend
    }
}

#[cfg(test)]
mod tests {
    use common::ClientConfig;
    use tokio::{runtime::Handle, task::yield_now, time::timeout};

    use super::*;

    #[tokio::test]
    async fn the_backend_of_a_token_ends_with_its_last_connection() {
        let client = Client::new(ClientConfig::new([""; 0]));
        let backends = Backends::new(&client, Weak::new());
        let log_in = |token| backends.get(Identity::Token(TokenId(token)), &client);
        let tasks = || Handle::current().metrics().num_alive_tasks();

        let first = log_in(0);
        let before = tasks();
        let others: Vec<_> = (1..100).map(log_in).collect();
        assert!(tasks() > before);
        assert!(others.iter().all(|other| !Arc::ptr_eq(other, &first)));
        drop(others);
        let ended = async {
            while tasks() > before {
                yield_now().await;
            }
        };
        timeout(TIMEOUT, ended).await.expect("the tasks end");

        assert!(Arc::ptr_eq(&log_in(0), &first));
        let _second = log_in(100);
        assert_eq!(backends.tokens.lock().len(), 2);
    }
}
