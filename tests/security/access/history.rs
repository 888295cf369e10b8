//! The rights of restricted users to a history, and the user names in it.

use common::{token::Token, types::Consistency};
use hyper::Method;
use serde_json::{Value, json};

use super::{admin, client, done, start, user};
use crate::harness::cluster::Http;

#[tokio::test]
async fn a_user_with_a_prefix_sees_and_reverts_only_its_part_of_a_revision() {
    let cluster = start().await;
    let ada = user(&cluster, "ada", &["write:shop/a-"]);
    let bob = user(&cluster, "bob", &["write:shop"]);
    let follower = cluster.address(cluster.follower().await);
    let send = async |token: &Token, method, path: &str| {
        let bearer = format!("Bearer {}", token.reveal());
        let headers = [("authorization", bearer.as_str())];
        let response = Http::new(follower).send(method, path, &headers, "").await;
        let response = response.expect("response");
        let body: Value = serde_json::from_slice(response.body()).expect("JSON");
        assert_eq!(response.status(), 200, "{path}: {body}");
        body
    };
    for key in ["a-1", "b-1"] {
        done(admin(&cluster, &["put", "shop", key, "v"]));
    }
    let deleted = send(&bob, Method::DELETE, "/v1/kv/shop?prefix=").await;
    let deleted = deleted["revision"].as_str().expect("revision");

    let part = format!("shop?prefix=a-&revision={deleted}");
    let page = send(&ada, Method::GET, &format!("/v1/history/{part}")).await;
    assert_eq!(page["changes"].as_array().map(Vec::len), Some(1), "{page}");
    let undone = send(&ada, Method::POST, &format!("/v1/undo/{part}")).await;
    assert_eq!(
        undone["keys"],
        json!([{"key": "a-1", "effect": "recreate"}])
    );
    assert_eq!(undone["user"], "bob");
    let left = send(&bob, Method::GET, "/v1/kv/shop?count").await;
    assert_eq!(left["count"], 1);

    let users = async || {
        let page = send(&ada, Method::GET, "/v1/history/shop?key=a-1").await;
        let changes = page["changes"].as_array().expect("changes");
        changes
            .iter()
            .map(|it| it["user"].clone())
            .collect::<Value>()
    };
    assert_eq!(users().await, json!(["ada", "bob", null]));

    // A list of histories has only the namespaces that the user may describe.
    for (token, expected) in [(&ada, &[][..]), (&bob, &["shop"])] {
        let client = client(&cluster, token);
        let all = client.describe_histories(None, Consistency::Linearizable);
        let all = all.await.expect("histories");
        let names: Vec<_> = all.iter().map(|it| it.namespace.as_str()).collect();
        assert_eq!(names, expected);
    }

    // A new user does not inherit the changes of an earlier one with its name.
    done(admin(&cluster, &["user", "rm", "bob", "--yes"]));
    user(&cluster, "bob", &["monitor"]);
    let users = users().await;
    assert!(
        users[1].as_str().is_some_and(|it| it.starts_with('#')),
        "{users}"
    );
}
