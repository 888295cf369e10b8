use super::*;
use crate::{
    Error,
    transport::{LATEST_PROTOCOL, PROTOCOL_VERSION},
    types::{Get, Grant, MemberDetails, Put, Scope},
};

#[test]
fn an_old_client_gets_an_old_error_with_the_same_text_and_retry_meaning() {
    let reason = || "n2 is old".to_owned();
    for error in [
        Error::UpgradeRequired { reason: reason() },
        Error::UpgradeBlocked { reason: reason() },
    ] {
        let sent = |protocol| match DataResponse::Write(Err(error.clone())).downgrade(protocol) {
            DataResponse::Write(Err(sent)) => sent,
            other => panic!("{other:?}"),
        };
        assert_eq!(sent(LATEST_PROTOCOL), error);
        let message = error.to_string();
        assert_eq!(sent(PROTOCOL_VERSION), Error::Invalid { message });
        assert_eq!(sent(PROTOCOL_VERSION).is_retryable(), error.is_retryable());
    }
}

fn run(steps: Vec<Step>) -> Command {
    Command::Run(Run {
        steps,
        ..Run::default()
    })
}

#[test]
fn a_request_needs_the_features_of_its_parts() {
    let since = |protocol, level| Since { protocol, level };
    let put = Step::Put(Put::new("n", "k", "v"));
    assert_eq!(run(vec![put.clone()]).since(), since(8, 0));
    let newer = Step::Effects(Effects::default());
    assert_eq!(run(vec![newer, put]).since(), since(9, 1));

    let get = Query::from(Get::new("n", "k"));
    assert_eq!(get.since(), since(8, 0));
    assert_eq!(HistoryQuery::At(1.into(), get).since(), since(9, 1));

    // A later level needs no later protocol, and the reverse.
    assert_eq!(Command::RaiseLevel(7).since(), since(9, 7));
    assert_eq!(since(9, 7).and(since(10, 2)), since(10, 7));
}

#[test]
fn the_reply_to_another_request_is_an_error() {
    assert_eq!(PurgeHistory::reply(Outcome::Purged(7)), Ok(7));
    assert_eq!(PurgeHistory::reply(Outcome::Access(7)), Err(mismatch()));
    assert_eq!(SetLargeHashes::reply(Outcome::Done), Ok(()));
}

#[test]
fn a_run_with_a_newer_result_has_no_public_form() {
    let ran = |result| {
        let results = Some(vec![StepResult::Entry(None), result]);
        let revision = 1;
        Outcome::Ran(RunReply { revision, results }).into_public()
    };
    assert!(ran(StepResult::Forgotten).is_some());
    assert_eq!(ran(StepResult::Published), None);
}

#[test]
fn details_may_lack_fields_and_have_unknown_ones() {
    let details: MemberDetails = serde_json::from_str(r#"{"level": 3, "later": [1]}"#).unwrap();
    assert_eq!((details.level, details.supported_level), (3, 0));
}

#[test]
fn a_grant_can_name_a_reserved_scope() {
    let text = "write:.channels/news";
    let grant: Grant = postcard::from_bytes(&postcard::to_stdvec(text).unwrap()).unwrap();
    assert_eq!(grant.to_string(), text);
    assert!(matches!(grant, Grant::Write(scope) if scope.covers(".channels", b"news")));
    assert!(!Scope::from("*").covers(".channels", b"news"));
}
