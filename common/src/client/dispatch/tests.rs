//! Tests a dispatch against the other end of its connection.

use std::pin::pin;

use futures::poll;
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::{
    Error,
    protocol::QueryReply,
    token::TokenId,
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

/// The namespace, the consistency, the token and the timeout in seconds.
type Manner = (&'static str, Consistency, Option<TokenId>, u64);

const USUAL: Manner = ("a", Consistency::Linearizable, None, 60);

async fn queued_gets<'a>(dispatch: &'a Dispatch, all: &[Manner]) -> Vec<Calling<'a>> {
    let (now, mut calls) = (Instant::now(), Vec::new());
    for &(namespace, consistency, on_behalf_of, seconds) in all {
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
    calls
}

#[tokio::test]
async fn only_similar_gets_share_a_message_and_its_error() {
    for other in [
        ("b", USUAL.1, None, 60),
        ("a", Consistency::Stale { max_age: None }, None, 60),
        ("a", USUAL.1, Some(TokenId(1)), 60),
        ("a", USUAL.1, None, 61),
    ] {
        let (dispatch, mut member) = connect().await;
        let calls = queued_gets(&dispatch, &[USUAL, USUAL, USUAL, USUAL, other]).await;
        let request_id = receive(&mut member).await;
        assert_eq!(gets::group(request_id), Some(0..4), "{other:?}");
        let message = Ok(DataResponse::Read(Err(Error::ShuttingDown)));
        member
            .send(Response {
                request_id,
                message,
            })
            .await
            .unwrap();
        for call in calls.into_iter().take(4) {
            assert_eq!(call.await.unwrap().error(), Some(&Error::ShuttingDown));
        }
    }
}

#[tokio::test]
async fn the_gets_of_an_overdue_group_go_alone_and_so_do_the_next_ones() {
    let (dispatch, mut member) = connect().await;
    let _first = queued_gets(&dispatch, &[USUAL; 4]).await;
    assert_eq!(gets::group(receive(&mut member).await), Some(0..4));
    assert_eq!(receive(&mut member).await, 0);
    let _next = queued_gets(&dispatch, &[USUAL; 4]).await;
    for id in 1..8 {
        assert_eq!(receive(&mut member).await, id);
    }
}
