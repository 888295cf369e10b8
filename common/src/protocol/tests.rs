use super::*;
use crate::{
    Error,
    transport::{LATEST_PROTOCOL, PROTOCOL_VERSION},
    types::{Grant, MemberDetails, Scope},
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
