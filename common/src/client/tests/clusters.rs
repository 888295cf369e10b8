//! Tests that a client uses only one cluster.

use super::*;

#[tokio::test]
async fn endpoints_of_two_clusters_are_rejected_before_the_first_request() {
    let one = Played::start(1, Greeting::Leads, Behaviour::Done).await;
    let other = Played::start(1, Greeting::Leads, Behaviour::Done).await;
    one.belongs_to("a");
    other.belongs_to("b");
    let mixed = Client::connect(config([&one, &other])).await.err();
    let Some(Error::OtherCluster { address, first, .. }) = mixed else {
        panic!("{mixed:?}");
    };
    assert_eq!(
        (first, address),
        (one.leader.address.clone(), other.leader.address.clone())
    );
    let late = Client::new(config([&other, &one])).write(put("k")).await;
    assert!(matches!(late, Err(Error::OtherCluster { .. })), "{late:?}");
    assert_eq!((one.requests(), other.requests()), (0, 0));
}

#[tokio::test]
async fn a_url_that_asks_for_tls_gets_no_plain_text() {
    let member = Played::start(1, Greeting::Leads, Behaviour::Done).await;
    let client = |scheme: &str| {
        let url = format!("{scheme}://{}", member.leader.address);
        Client::new(ClientConfig::new([url]))
    };

    let refused = client("https").write(put("k")).await;
    assert!(
        matches!(refused, Err(Error::Unauthenticated { .. })),
        "{refused:?}"
    );
    assert_eq!(member.requests(), 0);
    client("http").write(put("k")).await.unwrap();
}

#[tokio::test]
async fn an_endpoint_that_is_silent_leaves_time_for_the_first_request() {
    let leader = Played::start(1, Greeting::Leads, Behaviour::Done).await;
    let silent = Played::start(2, Greeting::Silence, Behaviour::Silence).await;
    leader.belongs_to("a");
    let mut config = config([&leader, &silent]);
    (config.connect_timeout, config.timeout) = (NEVER, Duration::from_secs(2));
    Client::new(config).write(put("k")).await.unwrap();
}

#[tokio::test]
async fn a_member_that_comes_back_in_another_cluster_gets_no_requests() {
    let wiped = Played::start(1, Greeting::Leads, Behaviour::Done).await;
    let named = Greeting::Follows(Some(wiped.leader.clone()));
    let other = Played::start(2, named, Behaviour::Done).await;
    wiped.belongs_to("a");
    other.belongs_to("a");
    let client = Client::connect(config([&wiped, &other])).await.unwrap();
    client.write(put("k")).await.unwrap();

    wiped.belongs_to("b");
    wiped.becomes(Greeting::Leads, Behaviour::HangUp);
    let lost = client.write(put("k")).await;
    assert!(
        matches!(lost, Err(Error::OutcomeUnknown { .. })),
        "{lost:?}"
    );
    other.becomes(Greeting::Leads, Behaviour::Done);
    wiped.becomes(Greeting::Leads, Behaviour::Done);
    let requests = wiped.requests();
    assert_eq!(client.write(put("k")).await.unwrap().revision, 2);
    assert_eq!(wiped.requests(), requests);
}

#[tokio::test]
async fn a_write_without_a_reply_is_not_repeated_after_a_restore() {
    let member = Played::start(1, Greeting::Leads, Behaviour::HangUp).await;
    member.belongs_to("a");
    let client = Client::connect(config([&member])).await.unwrap();
    let restored = crate::protocol::Descent::descendant(0xa, 100);
    member.belongs_to(format!("{restored:032x}").leak());
    let lost = client.write(put("k")).await;
    assert!(
        matches!(lost, Err(Error::OutcomeUnknown { .. })),
        "{lost:?}"
    );
    assert_eq!(member.requests(), 1);
    member.becomes(Greeting::Leads, Behaviour::Done);
    client.write(put("k")).await.unwrap();
}
