use std::time::Duration;

use super::*;

fn parse(json: &str) -> Txn {
    Transaction::parse(json.as_bytes()).unwrap().txn
}

/// Returns place and message of the first error.
fn error(json: &str) -> (Option<(usize, usize)>, String) {
    let error = Transaction::parse(json.as_bytes()).unwrap_err();
    (error.place, error.to_string())
}

#[test]
fn a_document_becomes_a_transaction() {
    let txn = parse(
        r#"{
            "namespace": "bank",
            "compare": [
                {"key": "alice", "exists": true, "version": {"ge": 3, "lt": "10"}},
                {"namespace": "audit", "key_b64": "/w==", "value_b64": {"ne": "/g=="}}
            ],
            "then": [
                {"put": {"key": "alice", "value": "90", "ttl": "30s", "prev": true}},
                {"put": {"key": "bob", "value_b64": "", "lease": "1150"}},
                {"get": {"key": "bob"}},
                {"delete": {"key": "carol", "prev": true}},
                {"delete_prefix": {"namespace": "audit", "prefix": ""}}
            ],
            "else": [{"put": {"key": "alice", "value": "", "keep_ttl": true}}]
        }"#,
    );
    let comparison = |namespace: &str, key: &'static [u8], target| Comparison {
        namespace: namespace.to_owned(),
        key: Bytes::from_static(key),
        target,
    };
    assert_eq!(
        txn.compare,
        [
            comparison("bank", b"alice", Target::Exists(true)),
            comparison(
                "bank",
                b"alice",
                Target::Version(Operator::GreaterOrEqual, 3)
            ),
            comparison("bank", b"alice", Target::Version(Operator::Less, 10)),
            comparison(
                "audit",
                b"\xff",
                Target::Value(Operator::NotEqual, Bytes::from_static(b"\xfe"))
            ),
        ]
    );
    let put = |key: &'static str, value: &'static str, lifetime, previous| {
        Operation::Put(Put {
            lifetime,
            previous,
            ..Put::new("bank", key, value)
        })
    };
    assert_eq!(
        txn.then,
        [
            put("alice", "90", Lifetime::Ttl(Duration::from_secs(30)), true),
            put("bob", "", Lifetime::Lease(1150), false),
            Operation::Get(Get::new("bank", "bob")),
            Operation::Delete(Delete {
                previous: true,
                ..Delete::new("bank", vec!["carol".into()])
            }),
            Operation::DeletePrefix(DeletePrefix {
                namespace: "audit".to_owned(),
                prefix: Bytes::new(),
            }),
        ]
    );
    assert_eq!(txn.otherwise, [put("alice", "", Lifetime::Keep, false)]);
}

#[test]
fn an_empty_else_counts_as_given() {
    let has_else = |json: &str| Transaction::parse(json.as_bytes()).unwrap().has_else;
    let compare = r#""compare": [{"namespace": "n", "key": "k", "exists": true}]"#;
    assert!(!has_else(&format!("{{{compare}}}")));
    assert!(has_else(&format!("{{{compare}, \"else\": []}}")));
}

#[test]
fn an_error_has_a_place_and_a_path() {
    let table = [
        (
            "{\n \"then\": [\n  {\"get\": {\"namespace\": \"n\", \"key\": \"k\"}},\n  {\"put\": {\"namespace\": \"n\", \"key\": \"k\", \"value\": 90}}]}",
            Some((4, 52)),
            "then[1].put.value: expected a string",
        ),
        (
            r#"{"compare": [{"key": "k", "version": {"above": 3}}]}"#,
            Some((1, 45)),
            "compare[0].version: expected one of `eq`, `ne`, `lt`, \
             `le`, `gt`, `ge`",
        ),
        (
            r#"{"compare": [{"key": "k", "version": {"eq": -1}}]}"#,
            Some((1, 46)),
            "compare[0].version.eq: expected a 64-bit integer",
        ),
        (
            r#"{"then": [{"put": {"key": "k", "value": "v", "ttl": "no"}}]}"#,
            Some((1, 57)),
            "then[0].put.ttl: not a duration, such as 500ms, 5s or 1h 30m",
        ),
        (
            r#"{"then": [{"putt": {"key": "k", "value": "v"}}]}"#,
            Some((1, 17)),
            "then[0].putt: expected one of `put`, `get`, `delete`, \
             `delete_prefix`",
        ),
        (
            r#"{"then": [{"put": {"key": "k", "value": null}}]}"#,
            Some((1, 44)),
            "then[0].put.value: expected a string",
        ),
        (
            r#"{"then": ["put"]}"#,
            Some((1, 15)),
            "then[0]: expected an object",
        ),
        ("{\"then\": [}", Some((1, 11)), "then[0]: expected value"),
        (
            "{\"then\": [] \"else\": []}",
            Some((1, 13)),
            "expected `,` or `}`",
        ),
        ("{} {}", Some((1, 4)), "trailing characters"),
        ("[]", Some((1, 0)), "expected an object"),
        (" \n", None, "the document is empty"),
        ("{}", None, "`compare` and `then` are both empty"),
        (
            r#"{"then": [{"get": {"key": "k"}}]}"#,
            None,
            "then[0].get: namespace is missing, here and in the document",
        ),
        (
            r#"{"namespace": "n", "else": [{"put": {"key": "k"}}]}"#,
            None,
            "else[0].put: value is missing",
        ),
        (
            r#"{"namespace": "n", "then": [{"get": {"key": "k", "key_b64": "aw=="}}]}"#,
            None,
            "then[0].get: give key or key_b64, not both",
        ),
        (
            r#"{"namespace": "n", "compare": [{"key": "k"}]}"#,
            None,
            "compare[0]: nothing to compare: give exists, value, version, revision or \
             create_revision",
        ),
        (
            r#"{"namespace": "n", "then": [{"put": {"key": "k", "value": "v", "ttl": "1s", "lease": 7}}]}"#,
            None,
            "then[0].put: use one of ttl, lease, keep_ttl and no_ttl",
        ),
        (
            r#"{"namespace": "n", "then": [{}]}"#,
            None,
            "then[0]: an operation is one of put, get, delete and delete_prefix, each in its own \
             object",
        ),
    ];
    for (json, place, words) in table {
        assert_eq!(error(json), (place, words.to_owned()), "{json}");
    }
}
