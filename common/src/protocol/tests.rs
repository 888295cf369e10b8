use super::*;
use crate::types::{Grant, MemberDetails, Scope};

#[test]
fn a_member_of_the_previous_release_can_be_asked_for_a_level_that_it_lacks() {
    let Since { protocol, level } = Command::RaiseLevel(7).since();
    assert_eq!((protocol, level), (Since::BASE.protocol, 7));
    assert_eq!(Command::RaiseLevel(1).since(), Since::BASE);
}

#[test]
fn the_reply_to_another_request_is_an_error() {
    assert_eq!(PurgeHistory::reply(Outcome::Purged(7)), Ok(7));
    assert_eq!(PurgeHistory::reply(Outcome::Access(7)), Err(mismatch()));
    assert_eq!(SetLargeHashes::reply(Outcome::Done), Ok(()));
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
