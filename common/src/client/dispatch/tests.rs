//! Tests a dispatch against the other end of its connection.

use std::pin::pin;

use futures::poll;
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::{
    Error,
    protocol::{Query, QueryReply},
    transport::framed,
    types::{Consistency, Get, GetRevision},
};

type Member = transport::Connection<ClientMessage<DataRequest>, Response<DataResponse>>;

async fn connect() -> (Dispatch, Member) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let near = TcpStream::connect(listener.local_addr().unwrap());
    let (dispatch, task) = Dispatch::new(framed(near.await.unwrap().into(), 1000));
    tokio::spawn(task);
    let (far, _) = listener.accept().await.unwrap();
    (dispatch, framed(far.into(), 1000))
}

fn call_within(dispatch: &Dispatch, timeout: Duration) -> Calling<'_> {
    let request = DataRequest::Read {
        on_behalf_of: None,
        consistency: Consistency::Linearizable,
        query: GetRevision.into(),
    };
    dispatch.call(Instant::now() + timeout, request)
}

/// Queues a request that has plenty of time.
async fn queued(dispatch: &Dispatch) -> Calling<'_> {
    let mut call = call_within(dispatch, Duration::from_secs(60));
    assert!(poll!(&mut call).is_pending());
    call
}

/// Returns the id of the next message, which must be a request.
async fn receive(member: &mut Member) -> u64 {
    match member.next().await.unwrap().unwrap() {
        ClientMessage::Request(request) => request.id,
        other => panic!("{other:?}"),
    }
}

async fn answer(member: &mut Member, request_id: u64, revision: u64) {
    let message = Ok(DataResponse::Read(Ok(QueryReply::Revision(revision))));
    let response = Response {
        request_id,
        message,
    };
    member.send(response).await.unwrap();
}

fn revision(reply: Reply) -> u64 {
    match reply {
        Ok(DataResponse::Read(Ok(QueryReply::Revision(revision)))) => revision,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn replies_reach_their_callers_in_any_order() {
    let (dispatch, mut member) = connect().await;
    let (first, second) = (queued(&dispatch).await, queued(&dispatch).await);
    let ids = [receive(&mut member).await, receive(&mut member).await];
    answer(&mut member, ids[1], 2).await;
    assert_eq!(revision(second.await), 2);
    answer(&mut member, ids[0], 1).await;
    assert_eq!(revision(first.await), 1);
}

#[tokio::test]
async fn an_early_deadline_ends_only_its_request_and_the_late_reply_reaches_nobody() {
    let (dispatch, mut member) = connect().await;
    let patient = queued(&dispatch).await;
    let patient_id = receive(&mut member).await;
    let hasty = call_within(&dispatch, Duration::from_millis(20)).await;
    assert!(matches!(hasty, Err(RpcError::DeadlineExceeded)));
    answer(&mut member, patient_id + 1, 2).await;
    answer(&mut member, patient_id, 1).await;
    assert_eq!(revision(patient.await), 1);
    assert!(dispatch.0.lock().calls.is_empty());
}

#[tokio::test]
async fn a_dropped_request_is_cancelled_or_never_sent() {
    let (dispatch, mut member) = connect().await;
    drop(queued(&dispatch).await);
    let sent = queued(&dispatch).await;
    let id = receive(&mut member).await;
    assert_eq!(Some(id), sent.id);
    drop(sent);
    let next = member.next().await.unwrap().unwrap();
    assert!(matches!(next, ClientMessage::Cancel { request_id, .. } if request_id == id));
}

#[tokio::test]
async fn a_closed_connection_keeps_its_last_reply_and_fails_the_rest() {
    let (dispatch, mut member) = connect().await;
    let (answered, unanswered) = (queued(&dispatch).await, queued(&dispatch).await);
    let ids = [receive(&mut member).await, receive(&mut member).await];
    answer(&mut member, ids[0], 1).await;
    drop(member);
    assert!(matches!(unanswered.await, Err(RpcError::Shutdown)));
    assert_eq!(revision(answered.await), 1);
    let later = pin!(call_within(&dispatch, Duration::from_secs(60)));
    assert!(matches!(poll!(later), Poll::Ready(Err(RpcError::Shutdown))));
}

#[tokio::test]
async fn similar_gets_share_a_message_that_outlives_its_first_caller() {
    let (dispatch, mut member) = connect().await;
    let (now, linearizable) = (Instant::now(), Consistency::Linearizable);
    let usual = ("a", linearizable, None, 60);
    let others = [
        ("b", linearizable, None, 60),
        ("a", Consistency::Stale { max_age: None }, None, 60),
        ("a", linearizable, Some(crate::token::TokenId(1)), 60),
        ("a", linearizable, None, 61),
    ];
    let mut unanswered = Vec::new();
    for other in others {
        let mut calls = Vec::new();
        for (namespace, consistency, on_behalf_of, seconds) in [usual, usual, usual, usual, other] {
            let query = Get::new(namespace, "k").into();
            let request = DataRequest::Read {
                on_behalf_of,
                consistency,
                query,
            };
            let mut call = dispatch.call(now + Duration::from_secs(seconds), request);
            assert!(poll!(&mut call).is_pending());
            calls.push(call);
        }
        // A cancellation from the previous round would arrive here.
        let Some(Ok(ClientMessage::Request(group))) = member.next().await else {
            panic!("no request");
        };
        let DataRequest::Read {
            query: Query::GetMany(many),
            ..
        } = group.message
        else {
            panic!("{group:?}");
        };
        assert_eq!(many.keys.len(), 4, "{other:?}");
        receive(&mut member).await;
        unanswered.push(calls.pop());
        calls.remove(0);
        let (request_id, message) = (group.id, Ok(DataResponse::Read(Err(Error::ShuttingDown))));
        member
            .send(Response {
                request_id,
                message,
            })
            .await
            .unwrap();
        for call in calls {
            assert_eq!(call.await.unwrap().error(), Some(&Error::ShuttingDown));
        }
    }
}
