//! The feature level.

use common::protocol::BASE_LEVEL;

use super::*;

#[test]
fn the_level_never_falls_and_survives_a_snapshot_on_every_engine() {
    for (mut store, mut other) in Store::on_every_engine()
        .into_iter()
        .zip(Store::on_every_engine())
    {
        assert_eq!(level(&**store.engine()).unwrap(), 0);
        let replies = store.apply(&[raise(1), raise(0), raise(1)]);
        assert_eq!(replies, vec![Ok(Outcome::Level(1)); 3]);
        other.restore(&store.save()).unwrap();
        assert_eq!(level(&**other.engine()).unwrap(), 1);
    }
}

#[test]
fn an_entry_names_the_level_that_it_needs() {
    let entry = |command| encode(&command, None, Policy::default(), Author::default());
    assert_eq!(level_of(&entry(Put::new("n", "k", "v").into())), BASE_LEVEL);
    assert_eq!(level_of(&Upkeep::Expire { limit: 1 }.encode()), BASE_LEVEL);
    assert_eq!(level_of(&entry(Command::RaiseLevel(0))), BASE_LEVEL);
    for later in [SUPPORTED_LEVEL + 1, FeatureLevel::MAX] {
        let error = Proposal::decode(&entry(Command::RaiseLevel(later))).unwrap_err();
        assert!(error.to_string().contains("run the program that wrote it"));
    }
}

#[test]
fn a_snapshot_of_a_later_level_is_rejected_on_every_engine() {
    for store in Store::on_every_engine() {
        let mut batch = Batch::new(&**store.engine());
        batch.put(
            keys::Key::Level.encode(),
            record::encode(&(SUPPORTED_LEVEL + 1)),
        );
        store.engine().write(batch.into_writes()).unwrap();
        let error = verify(&store.save()[..]).unwrap_err();
        assert!(
            error.to_string().contains("run the newer program"),
            "{error}"
        );
    }
}

#[test]
fn the_room_of_an_entry_is_read_back() {
    let room = Some(7);
    let policy = Policy {
        room,
        ..Policy::default()
    };
    let entry = encode(
        &Put::new("n", "k", "v").into(),
        None,
        policy,
        Author::default(),
    );
    let decoded = Proposal::decode(&entry).unwrap().action;
    assert!(matches!(decoded, Action::Write { policy: found, .. } if found == policy));
}
