//! Restoring backups, with every store of this build.

use raftnoded_state::state_machine::{Applier, Author, Policy, Proposal};

use super::*;

/// Returns a bump by exactly this number.
fn by(revisions: u64) -> Bump {
    Bump::at(std::time::Duration::ZERO, Some(revisions))
}

fn stores() -> Vec<Store> {
    vec![
        Store::Memory,
        #[cfg(feature = "rocksdb")]
        Store::Rocksdb,
    ]
}

/// Writes a backup of a state at a position, and returns the hash of the state.
fn backup(file: &Path, position: Option<Position>) -> u64 {
    let engine = Memory::new();
    let mut batch = Batch::new(&engine);
    state_machine::initialize(&mut batch).unwrap();
    engine.write(batch.into_writes()).unwrap();
    let open = common::types::OpenSession {
        ttl: std::time::Duration::from_secs(5),
    };
    let open = state_machine::encode(&open.into(), None, Policy::default(), Author::default());
    let mut applier = Applier::new(&engine).unwrap();
    applier
        .apply(1, Proposal::decode(&open).unwrap())
        .unwrap()
        .unwrap();
    applier.set_membership(b"the previous members");
    engine.write(applier.finish(position).writes).unwrap();
    let mut writer = SnapshotWriter::new(engine.snapshot(), 7).unwrap();
    let mut stream = Vec::new();
    while let Some(chunk) = writer.next_chunk().unwrap() {
        stream.extend(chunk);
    }
    fs::write(file, stream).unwrap();
    state_machine::hash(&engine).unwrap()
}

#[test]
fn a_restored_state_equals_the_saved_one_on_every_engine() {
    for kind in stores() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("a.snap");
        let saved = Position { term: 3, index: 20 };
        let hash = backup(&file, Some(saved));
        let data_dir = directory.path().join("data");
        let draft = Draft::begin(&data_dir, None).unwrap();
        let restored = restore(
            &Source::from(&*file),
            &draft,
            "n1",
            kind,
            u64::MAX,
            by(100),
            false,
        )
        .unwrap();
        draft.commit().unwrap();
        assert_eq!((restored.from, restored.saved), (7, Some(saved)));
        assert_eq!((restored.beyond, restored.may_fall), (120, true));

        let data = DataDirectory::open(&data_dir).unwrap();
        let identity = data.existing().unwrap().unwrap();
        assert_eq!((identity.name.as_str(), identity.store), ("n1", kind));
        let membership = identity.membership.unwrap();
        assert!(membership.alone && !membership.log_begun);
        assert_eq!(
            (membership.node_id, membership.cluster_id),
            (1, restored.cluster_id)
        );
        let engine = open::engine(
            &data_dir,
            kind,
            raftnoded_base::process::memory::available(),
        )
        .unwrap();
        if kind == Store::Memory {
            let files = SnapshotFiles::open(data_dir.join("snapshot")).unwrap();
            files.load(&*engine, restored.cluster_id).unwrap();
        }
        assert_eq!(state_machine::hash(&*engine).unwrap(), hash);
        assert_eq!(state_machine::membership(&*engine).unwrap(), None);
        assert_eq!(
            state_machine::applied(&*engine).unwrap(),
            Some(Position {
                term: 3,
                index: 120
            })
        );
    }
}

#[test]
fn a_bump_leaves_enough_revisions() {
    let saved = Some(Position { term: 1, index: 20 });
    for bump in [u64::MAX, u64::MAX - 20, u64::MAX / 2] {
        let rejected = Plan::new("n1", Store::Memory, 7, saved, by(bump))
            .err()
            .unwrap();
        assert_eq!(rejected.exit_code, 2);
    }
    let empty = Plan::new("n1", Store::Memory, 7, None, by(10)).unwrap();
    assert_eq!(
        empty.successor.header.applied,
        Some(Position { term: 1, index: 10 })
    );
}
