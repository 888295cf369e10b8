//! Writes with a report: the types that they keep, and the losses that they name.

use ValueType::{Hash, Json, Text};
use common::{
    Error,
    protocol::{Loss, ReportedWrite, Retention, Since, TypedPut, WriteReport},
};

use super::{
    large_change::{SPACE, at_level},
    *,
};

fn reported_put(value: &str, value_type: Option<ValueType>, lifetime: Lifetime) -> ReportedWrite {
    let put = Put {
        lifetime,
        ..Put::new(SPACE, "k", value.to_owned())
    };
    ReportedWrite::Put {
        typed: TypedPut { put, value_type },
        is_yaml_scalar: value == "no",
    }
}

fn untyped_put(value: &str) -> ReportedWrite {
    reported_put(value, None, Lifetime::Default)
}

fn report(store: &mut Store, write: ReportedWrite) -> Result<WriteReport, Error> {
    WriteReport::try_from(store.apply(&[work(Box::new(write))]).remove(0)?)
}

fn losses(store: &mut Store, write: ReportedWrite) -> Vec<Loss> {
    let report = report(store, write).unwrap();
    Vec::from_iter(report.losses.into_iter().map(|(_, loss)| loss))
}

fn stored(store: &Store) -> (Bytes, Option<ValueType>) {
    let all = List {
        namespace: SPACE.to_owned(),
        ..List::default()
    };
    let typed = list_typed(&**store.engine(), &all, usize::MAX, 0).unwrap();
    (typed.page.entries[0].value.clone(), typed.types[0])
}

#[test]
fn a_put_keeps_the_type_of_its_key_or_changes_nothing() {
    for (old, value_type, new, fits) in [
        ("true", Some(Json), "false", true),
        ("80", Some(Json), "http", false),
        ("yes", Some(Json), "no", true),
        ("true", Some(Json), "no", false),
        ("{}", Some(Hash), r#"{"a":"b"}"#, true),
        ("{}", Some(Hash), r#"{"a":1}"#, false),
        (r#"{"a":"b"}"#, Some(Hash), "{}", false),
        ("a", Some(Text), "[]", true),
        ("a", None, "5", true),
    ] {
        let mut store = at_level(Since::RELEASE_7.level);
        report(&mut store, reported_put(old, value_type, Lifetime::Default)).unwrap();

        let reply = report(&mut store, untyped_put(new));
        let is_refused = matches!(reply, Err(Error::TypeMismatch { .. }));
        assert_eq!(is_refused, !fits, "{old} {new}");
        let value = Bytes::from(if fits { new } else { old });
        assert_eq!(stored(&store), (value, value_type), "{old} {new}");
    }
}

#[test]
fn a_transaction_changes_a_type_only_after_a_delete() {
    let mut store = at_level(Since::RELEASE_7.level);
    report(
        &mut store,
        reported_put("80", Some(Json), Lifetime::Default),
    )
    .unwrap();
    let txn = |first| {
        ReportedWrite::Txn(Txn {
            then: vec![first, Operation::Put(Put::new(SPACE, "k", "http"))],
            ..Txn::default()
        })
    };

    let fitting = Operation::Put(Put::new(SPACE, "k", "81"));
    assert!(report(&mut store, txn(fitting)).is_err());
    assert_eq!(stored(&store), ("80".into(), Some(Json)));

    let delete = Operation::Delete(Delete::new(SPACE, vec!["k".into()]));
    report(&mut store, txn(delete)).unwrap();
    assert_eq!(stored(&store), ("http".into(), None));
}

#[test]
fn a_retry_gets_the_losses_of_the_first_attempt() {
    let mut store = at_level(Since::RELEASE_7.level);
    let before = Lifetime::Ttl(ms(60_000));
    assert_eq!(losses(&mut store, reported_put("1", None, before)), []);
    assert_eq!(
        losses(&mut store, reported_put("2", None, Lifetime::Keep)),
        []
    );

    let request = Request {
        tag: Some(Tag::Once(1)),
        ..Request::new(0, work(Box::new(untyped_put("3"))))
    };
    let replies = store.run(&[request.clone(), request]);
    assert_eq!(replies[0], replies[1]);

    let report = WriteReport::try_from(replies[1].clone().unwrap()).unwrap();
    let after = Lifetime::Forever;
    let lost = (KeyName::new(SPACE, "k"), Loss::Lifetime { before, after });
    assert_eq!(report.losses, [lost]);
    assert_eq!(losses(&mut store, untyped_put("4")), []);

    let retention = retention_of(&**store.engine(), SPACE, report.reply.revision);
    assert_eq!(retention.unwrap(), Retention::Kept);
}
