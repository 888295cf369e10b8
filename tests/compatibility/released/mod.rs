//! Messages, directories, backups, routes, metrics, and the replies of Redis and etcd, of release 0.1 and later ones.
//!
//! [`fuzzing::released`] describes how to record the fixtures.

mod collections;
mod content;
mod data;
mod etcd;
mod history;
mod level2;
mod level3;
mod level4;
mod log;
mod messages;
mod metrics;
mod openapi;
mod record;
mod redis;
mod setup;

use hyper::Method;

use crate::harness::cluster::Http;

/// Returns the body of a successful HTTP request.
async fn get(address: &str, path: &str) -> String {
    let response = Http::new(address)
        .send(Method::GET, path, &[], "")
        .await
        .expect("response");
    assert_eq!(response.status(), 200, "{path}");
    String::from_utf8(response.into_body().into()).expect("text")
}
