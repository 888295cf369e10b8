//! Files that are larger than the part that recovery holds in memory.

use super::damage::{assert_refused, assert_repaired};
use super::*;
use crate::wal::window::READ_AHEAD;

const LARGE: Options = Options {
    segment_bytes: 32 * READ_AHEAD as u32,
    fsync: true,
};

#[test]
fn opening_needs_the_memory_of_one_record() {
    let dir = tempfile::tempdir().expect("made");
    let (wal, _) = open(dir.path(), LARGE);
    let largest = 3 * READ_AHEAD;
    let lengths = [0, 1000, READ_AHEAD - HEADER, 7, largest, READ_AHEAD];
    let mut model = Vec::new();
    while wal.active_segment() < 3 {
        let batch = lengths.map(|length| Owned::sample(model.len() as u64, length));
        model.extend(append_placed(&wal, &batch));
    }
    drop(wal);

    let mut expected = model.iter();
    let mut compare = |position, record: RecordRef<'_>| {
        let (at, written) = expected.next().expect("written");
        assert!((position, record) == (*at, written.borrow()), "at {at}");
        ControlFlow::Continue(())
    };
    let memory = allocation_counter::measure(|| {
        Wal::open(dir.path(), LARGE, ignore_failure(), &mut compare).expect("opens");
    });
    assert!(expected.next().is_none());
    let bound = (largest + 2 * READ_AHEAD) as u64;
    assert!(memory.bytes_max < bound, "{memory:?}");
}

/// The header that proves the damage lies before, across and after the end of the first read.
#[test]
fn damage_is_proved_by_a_record_at_any_distance() {
    for length in (READ_AHEAD - 2 * HEADER..READ_AHEAD + 2 * HEADER).step_by(8) {
        let dir = tempfile::tempdir().expect("made");
        let (wal, _) = open(dir.path(), LARGE);
        let bad = append_placed(&wal, &[Owned::sample(1, length)])[0].0;
        let proof = append_placed(&wal, &[Owned::sample(2, 0)])[0].0;
        let mut killed = image(dir.path());
        let flip = |image: &mut Image, offset: usize| {
            image.get_mut(&name_of(1)).expect("there")[offset] ^= 1;
        };
        flip(&mut killed, bad.offset() as usize + HEADER);
        assert_refused(&killed, bad, &format!("{length} bytes"));
        flip(&mut killed, proof.offset() as usize);
        assert_repaired(&killed, &[], &format!("{length} bytes without proof"));
    }
}
