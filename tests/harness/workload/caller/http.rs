//! HTTP requests with the types of the Rust client.

use std::time::Duration;

use bytes::Bytes;
use common::{
    Error, Rejection,
    types::{
        Command, Comparison, Condition, Current, Delete, DeleteReply, Entry, Get, GetReply,
        Increment, IncrementReply, Operation, Operator, Outcome, Put, PutReply, Query, QueryReply,
        Revision, Tag, Target, Txn, TxnReply, TxnResult,
    },
};
use hyper::{Method, Response, StatusCode, header::ETAG};
use serde_json::{Value, json};

use super::TIMEOUT;
use crate::harness::cluster::{Failure, Http, user_token};

/// Additional time for a response after the timeout of the request.
const GRACE: Duration = Duration::from_secs(1);

/// Header fields of a request.
type Headers<'a> = &'a [(&'a str, &'a str)];

fn key_path(namespace: &str, key: &[u8], query: &str) -> String {
    format!("/v1/kv/{namespace}/{}?{query}", text(key))
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("workloads use UTF-8")
}

fn parsed(response: &Response<Bytes>) -> Value {
    serde_json::from_slice(response.body()).expect("JSON response")
}

/// Reads a 64-bit number, which is a string in JSON.
fn number<T: std::str::FromStr>(value: &Value) -> Option<T> {
    value.as_str()?.parse().ok()
}

fn revision(object: &Value) -> Revision {
    number(&object["revision"]).expect("revision")
}

pub(super) fn entry(key: &Bytes, value: Bytes, revision: Revision) -> Entry {
    Entry {
        key: key.clone(),
        size: value.len() as u64,
        value,
        revision,
        create_revision: 0,
        version: 0,
        ttl: None,
        lease: None,
        bloom: None,
    }
}

/// Converts an error response.
fn error(namespace: &str, key: &Bytes, response: &Response<Bytes>) -> Error {
    let problem = parsed(response);
    let reason = problem["detail"].as_str().unwrap_or_default().to_owned();
    match (response.status(), problem["code"].as_str()) {
        (StatusCode::SERVICE_UNAVAILABLE, _) => Error::NoLeader { reason },
        (StatusCode::GATEWAY_TIMEOUT, _) => Error::OutcomeUnknown { reason },
        (StatusCode::INSUFFICIENT_STORAGE, _) => Error::ReadOnly { reason },
        (StatusCode::NOT_FOUND, Some("namespace_not_found")) => {
            Error::Rejected(Rejection::NamespaceNotFound {
                namespace: namespace.to_owned(),
            })
        }
        (StatusCode::PRECONDITION_FAILED, _) => {
            let current = &problem["current"];
            Error::Rejected(Rejection::ConditionFailed {
                namespace: namespace.to_owned(),
                key: key.clone(),
                current: (!current.is_null()).then(|| Current {
                    version: current["version"].as_u64().expect("version"),
                    revision: revision(current),
                }),
            })
        }
        (status, _) => Error::Invalid {
            message: format!("{status}: {reason}"),
        },
    }
}

impl Http {
    async fn call(
        &mut self,
        method: Method,
        path: &str,
        headers: Headers<'_>,
        body: impl Into<Bytes>,
    ) -> Result<Response<Bytes>, Error> {
        let path = format!("{path}&timeout={}s", TIMEOUT.as_secs());
        let sending = self.send(method, &path, headers, body);
        match tokio::time::timeout(TIMEOUT + GRACE, sending).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(Failure::Unsent(reason))) => Err(Error::Unreachable { reason }),
            Ok(Err(Failure::Cut(reason))) => Err(Error::OutcomeUnknown { reason }),
            Err(_) => {
                self.close();
                let reason = "no response in time".to_owned();
                Err(Error::OutcomeUnknown { reason })
            }
        }
    }

    pub(super) async fn write(
        &mut self,
        tag: Option<Tag>,
        command: Command,
    ) -> Result<Outcome, Error> {
        match command {
            Command::Put(put) => self.put(put).await.map(Outcome::Put),
            Command::Delete(delete) => self.delete(delete).await.map(Outcome::Deleted),
            Command::Txn(txn) => self.txn(txn).await.map(Outcome::Txn),
            Command::Increment(increment) => {
                let reply = self.increment(tag, increment).await;
                reply.map(Outcome::Incremented)
            }
            command => unreachable!("no HTTP client sends {command:?}"),
        }
    }

    pub(super) async fn read(&mut self, query: Query) -> Result<QueryReply, Error> {
        match query {
            Query::Get(get) => self.get(get).await.map(QueryReply::Entry),
            query => unreachable!("no HTTP client sends {query:?}"),
        }
    }

    async fn put(&mut self, request: Put) -> Result<PutReply, Error> {
        let Put { namespace, key, .. } = &request;
        let tag;
        let header = match request.condition {
            None => None,
            Some(Condition::Absent) => Some(("if-none-match", "*")),
            Some(Condition::Present) => Some(("if-match", "*")),
            Some(Condition::Revision(revision)) => {
                tag = format!("\"{revision}\"");
                Some(("if-match", &*tag))
            }
            Some(Condition::Version(_)) => unreachable!("HTTP has no such condition"),
        };
        let path = key_path(namespace, key, "");
        let headers = header.as_slice();
        let response = self
            .call(Method::PUT, &path, headers, request.value.clone())
            .await?;
        match response.status() {
            StatusCode::OK | StatusCode::CREATED => {
                let stored = parsed(&response);
                Ok(PutReply {
                    revision: revision(&stored),
                    version: stored["version"].as_u64().expect("version"),
                    namespace_created: false,
                    previous: None,
                })
            }
            _ => Err(error(namespace, key, &response)),
        }
    }

    async fn get(&mut self, request: Get) -> Result<GetReply, Error> {
        let Get { namespace, key, .. } = &request;
        let path = key_path(namespace, key, "");
        let response = self.call(Method::GET, &path, &[], "").await?;
        let entry = match response.status() {
            StatusCode::OK => {
                let tag = response.headers()[ETAG].to_str().expect("ETag");
                let revision = tag.trim_matches('"').parse().expect("revision");
                Some(entry(key, response.into_body(), revision))
            }
            _ if parsed(&response)["code"] == "key_not_found" => None,
            _ => return Err(error(namespace, key, &response)),
        };
        Ok(GetReply {
            revision: entry.as_ref().map_or(0, |entry| entry.revision),
            entry,
            staleness: None,
        })
    }

    async fn delete(&mut self, request: Delete) -> Result<DeleteReply, Error> {
        let [key] = &request.keys[..] else {
            unreachable!("HTTP deletes one key at a time");
        };
        let path = key_path(&request.namespace, key, "");
        let response = self.call(Method::DELETE, &path, &[], "").await?;
        match response.status() {
            StatusCode::OK => {
                let reply = parsed(&response);
                Ok(DeleteReply {
                    revision: revision(&reply),
                    deleted: reply["deleted"].as_u64().expect("number"),
                    previous: Vec::new(),
                })
            }
            _ => Err(error(&request.namespace, key, &response)),
        }
    }

    async fn increment(
        &mut self,
        tag: Option<Tag>,
        request: Increment,
    ) -> Result<IncrementReply, Error> {
        let Increment { namespace, key, .. } = &request;
        let Some(Tag::Once(id)) = tag else {
            unreachable!("HTTP clients use idempotency keys");
        };
        let id = id.to_string();
        let path = key_path(namespace, key, &format!("op=incr&by={}", request.by));

        // An idempotency key belongs to a user, so send all attempts as the same user. By default, a request to a
        // member that has lost its data carries that member's local token, until the member has joined again.
        let bearer = user_token(self.address()).map(|token| format!("Bearer {}", token.reveal()));
        let mut headers = vec![("idempotency-key", id.as_str())];
        headers.extend(bearer.as_deref().map(|bearer| ("authorization", bearer)));

        let response = self.call(Method::POST, &path, &headers, "").await?;
        match response.status() {
            StatusCode::OK => {
                let counter = parsed(&response);
                Ok(IncrementReply {
                    value: number(&counter["value"]).expect("sum"),
                    revision: revision(&counter),
                    version: counter["version"].as_u64().expect("version"),
                    namespace_created: false,
                })
            }
            _ => Err(error(namespace, key, &response)),
        }
    }

    async fn txn(&mut self, request: Txn) -> Result<TxnReply, Error> {
        let document = json!({
            "compare": request.compare.iter().map(compare).collect::<Vec<_>>(),
            "then": request.then.iter().map(operation).collect::<Vec<_>>(),
            "else": request.otherwise.iter().map(operation).collect::<Vec<_>>(),
        });
        let document = document.to_string();
        let response = self.call(Method::POST, "/v1/txn?", &[], document).await?;
        if response.status() != StatusCode::OK {
            return Err(error("", &Bytes::new(), &response));
        }
        let reply = parsed(&response);
        let results = reply["results"].as_array().expect("results").iter();
        Ok(TxnReply {
            succeeded: reply["succeeded"].as_bool().expect("outcome"),
            revision: revision(&reply),
            results: results.map(result).collect(),
        })
    }
}

fn compare(comparison: &Comparison) -> Value {
    let key = text(&comparison.key);
    let namespace = &comparison.namespace;
    match &comparison.target {
        Target::Value(Operator::Equal, value) => {
            json!({"namespace": namespace, "key": key, "value": text(value)})
        }
        Target::Exists(exists) => json!({"namespace": namespace, "key": key, "exists": exists}),
        target => unreachable!("no HTTP client compares {target:?}"),
    }
}

fn operation(operation: &Operation) -> Value {
    match operation {
        Operation::Put(put) => {
            let (key, value) = (text(&put.key), text(&put.value));
            json!({"put": {"namespace": put.namespace, "key": key, "value": value}})
        }
        Operation::Get(get) => {
            json!({"get": {"namespace": get.namespace, "key": text(&get.key)}})
        }
        operation => unreachable!("no HTTP client runs {operation:?}"),
    }
}

fn result(result: &Value) -> TxnResult {
    if result["op"] == "put" {
        return TxnResult::Put(PutReply {
            revision: 0,
            version: result["version"].as_u64().expect("version"),
            namespace_created: false,
            previous: None,
        });
    }
    let found = result["found"].as_bool().expect("outcome");
    TxnResult::Get(found.then(|| {
        let text = |field: &str| result[field].as_str().expect("text").to_owned();
        entry(&text("key").into(), text("value").into(), revision(result))
    }))
}
