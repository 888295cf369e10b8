//! One message of each kind.

mod responses;

use std::time::{Duration, Instant};

use bytes::Bytes;
use tarpc::{ClientMessage, Request};

use super::bytes_of;
use crate::{
    BloomFilter,
    protocol::{ControlRequest, DataRequest, Lineage},
    token::TokenId,
    transport::{AwaitLeader, Hello, HelloReply, LATEST_PROTOCOL, Service, Welcome, context_until},
    types::*,
};
pub(super) use responses::{control_responses, data_responses};

const SOME_TIME: Duration = Duration::from_millis(1_500);

fn member(id: NodeId) -> Member {
    Member {
        id,
        name: format!("n{id}"),
        voter: id != 3,
        stays_learner: false,
        replaces: (id == 2).then_some(9),
        client_address: format!("127.0.0.1:742{id}"),
        peer_address: format!("127.0.0.1:743{id}"),
    }
}

fn leader() -> Leader {
    Leader {
        id: 1,
        name: "n1".to_owned(),
        address: "127.0.0.1:7421".to_owned(),
    }
}

fn tag() -> Option<Tag> {
    Some(Tag::Session {
        session: 17,
        seq: 3,
        first_unacked: 2,
    })
}

pub(super) fn hellos() -> Vec<Vec<u8>> {
    let hellos = [
        Hello::new(Service::Data, true),
        Hello::new(Service::Control, false),
        Hello {
            member: Some(2),
            token: Some(format!("rnt_{}", "a".repeat(84)).parse().expect("token")),
            ..Hello::new(Service::Control, true)
        },
    ];
    hellos.iter().map(bytes_of).collect()
}

pub(super) fn hello_replies() -> Vec<Vec<u8>> {
    let replies = [
        HelloReply::Welcome(Welcome {
            protocol: LATEST_PROTOCOL,
            cluster_id: "0123456789abcdef0123456789abcdef".to_owned(),
            node_id: 1,
            leader: Some(leader()),
            members: (1..4).map(member).collect(),
            max_request_bytes: 2 << 20,
            lineage: Some(Lineage::of_entry(7, 1 << 32, 5)),
        }),
        HelloReply::Refused {
            message: "another version".to_owned(),
        },
        HelloReply::Busy {
            message: "full".to_owned(),
            retry_after: SOME_TIME,
        },
        HelloReply::Unreachable {
            reason: "Connection refused".to_owned(),
        },
    ];
    replies.iter().map(bytes_of).collect()
}

fn requests<T>(messages: impl IntoIterator<Item = T>) -> Vec<Vec<u8>>
where
    ClientMessage<T>: super::Wire,
{
    let context = context_until(Instant::now() + Duration::from_secs(5));
    let messages = messages.into_iter().enumerate();
    let requests = messages.map(|(id, message)| {
        ClientMessage::Request(Request {
            context,
            id: id as u64,
            message,
        })
    });
    let cancel = ClientMessage::Cancel {
        trace_context: tarpc::trace::Context::default(),
        request_id: 3,
    };
    requests
        .chain([cancel])
        .map(|request| bytes_of(&request))
        .collect()
}

pub(super) fn data_requests() -> Vec<Vec<u8>> {
    let space = || "default".to_owned();
    let key = || Bytes::from_static(b"user:1");
    let write = |tag, command| DataRequest::Write {
        on_behalf_of: None,
        tag,
        command,
    };
    let read = |query| DataRequest::Read {
        on_behalf_of: Some(TokenId(7)),
        consistency: Consistency::Stale {
            max_age: Some(SOME_TIME),
        },
        query,
    };
    requests([
        write(
            tag(),
            Command::from(Put {
                condition: Some(Condition::Revision(9)),
                lifetime: Lifetime::Ttl(SOME_TIME),
                previous: true,
                ..Put::new("default", "k", "value")
            }),
        ),
        write(
            None,
            Delete::new("default", vec![key(), Bytes::new(), key()]).into(),
        ),
        write(
            tag(),
            Command::from(Increment {
                namespace: space(),
                key: key(),
                by: -3,
                lifetime: Lifetime::Keep,
            }),
        ),
        write(Some(Tag::Once(7)), txn().into()),
        write(
            None,
            Command::from(Run {
                all_or_none: true,
                compare: Vec::new(),
                steps: vec![
                    Step::Put(Put::new("default", "k", "value")),
                    Step::Edit(Edit {
                        namespace: space(),
                        key: key(),
                        change: ValueChange::RemoveFields(vec![key()]),
                    }),
                    Step::Edit(Edit {
                        namespace: space(),
                        key: key(),
                        change: ValueChange::MergeKeys(vec![key()]),
                    }),
                ],
            }),
        ),
        write(
            None,
            Command::from(SetNamespace {
                name: space(),
                max_keys: Change::Set(100),
                max_bytes: Change::Clear,
                max_value_bytes: Change::Keep,
                default_ttl: Change::Set(SOME_TIME),
            }),
        ),
        write(
            None,
            Command::from(AddItems {
                namespace: space(),
                key: key(),
                items: vec![key()],
                filter: Box::new(filter()),
                condition: Some(Condition::Absent),
            }),
        ),
        write(None, OpenSession { ttl: SOME_TIME }.into()),
        write(None, {
            let set = SetGrants {
                to: Grantee::User("ada".to_owned()),
                grants: vec![Grant::Write("default".into()), Grant::Monitor],
                mode: GrantMode::Add,
            };
            ChangeAccess::from(set).into()
        }),
        read(WhoAmI.into()),
        read(Get::new("default", "k").into()),
        read(Query::from(GetMany {
            keys: vec![Get::new("default", "k")],
        })),
        read(Query::from(List {
            namespace: space(),
            prefix: key(),
            start: Some(key()),
            limit: 100,
            page: Some(key()),
            view: Some(3),
            ..List::default()
        })),
        read(DescribeLease { id: 7 }.into()),
        DataRequest::Greet {
            await_leader: Some(AwaitLeader {
                timeout: SOME_TIME,
                other_than: Some("127.0.0.1:7421".to_owned()),
            }),
        },
        DataRequest::Watch {
            on_behalf_of: None,
            request: WatchRequest {
                namespace: space(),
                target: WatchTarget::Prefix(key()),
                from: Cursor {
                    revision: 12,
                    seen: 2,
                },
                previous: true,
                keys_only: false,
                max_wait: SOME_TIME,
            },
        },
    ])
}

pub(super) fn filter() -> BloomFilter {
    BloomFilter {
        hash_key: (1, 2),
        ..BloomFilter::small()
    }
}

fn txn() -> Txn {
    let comparison = |key: &'static str, target| Comparison {
        namespace: "default".to_owned(),
        key: key.into(),
        target,
    };
    Txn {
        compare: vec![
            comparison("a", Target::Value(Operator::NotEqual, "1".into())),
            comparison("b", Target::Version(Operator::Less, 7)),
        ],
        then: vec![
            Operation::Put(Put::new("default", "a", "2")),
            Operation::DeletePrefix(DeletePrefix {
                namespace: "default".to_owned(),
                prefix: "b".into(),
            }),
        ],
        otherwise: vec![Operation::Get(Get::new("default", "a"))],
    }
}

pub(super) fn control_requests() -> Vec<Vec<u8>> {
    requests([
        ControlRequest::Status {},
        ControlRequest::AddMember {
            request: AddMemberRequest {
                address: "127.0.0.1:7439".to_owned(),
                learner: true,
                replaces: Some(2),
            },
        },
        ControlRequest::SetMember {
            request: SetMemberRequest {
                id: 2,
                voter: Some(true),
                client_address: Some("127.0.0.1:7429".to_owned()),
                peer_address: None,
                force: false,
            },
        },
        ControlRequest::ReadBackup {
            request: ReadBackupRequest {
                backup: 77,
                offset: 1 << 20,
            },
        },
        ControlRequest::Activity {
            request: ActivityRequest {
                log_tail: 30,
                namespaces: true,
                slow: true,
                diagnostics: true,
            },
        },
        ControlRequest::SetLogLevel {
            request: SetLogLevelRequest {
                level: Some("debug".to_owned()),
                duration: Some(Duration::from_secs(60)),
            },
        },
    ])
}
