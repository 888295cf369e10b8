use super::*;

#[test]
fn entries_round_trip_whatever_their_length() {
    let lives = [Life::Forever, Life::Until(u64::MAX), Life::Lease(u64::MAX)];
    let typed = TYPE_BITS.map(|(_, it)| (None, Some(it)));
    let contents = [&[(None, None), (Some(u64::MAX), None)], &typed[..]].concat();
    for (life, &(sketch, value_type)) in lives
        .into_iter()
        .flat_map(|life| contents.iter().map(move |it| (life, it)))
    {
        for length in [0, 1, 50, 200, 255, 256, 257, 10_000] {
            let head = EntryHead {
                is_claimed: false,
                create_revision: u64::MAX,
                revision: u64::MAX,
                version: u64::MAX,
                life,
                sketch,
                value_type,
            };
            let value = vec![7; length];
            let stored = encode_entry(&head, &value);
            let place = Key::Entry(1, b"k");
            assert_eq!(decode_entry(place, &stored).unwrap(), (head, &value[..]));
        }
    }
}

#[test]
fn large_records_round_trip() {
    let record = DroppedRecord {
        reclaimed_to: Some(vec![7; 5000].into()),
    };
    let stored = encode(&record);
    let decoded: DroppedRecord = decode(Key::Dropped(1), &stored).unwrap();
    assert_eq!(decoded, record);
}

#[test]
fn damage_is_named() {
    let reason = |bytes: &[u8]| {
        let error = decode::<DroppedRecord>(Key::Dropped(7), bytes).unwrap_err();
        assert!(error.to_string().contains("dropped namespace 7"), "{error}");
        error.to_string()
    };
    assert!(reason(b"").contains("empty"));
    assert!(reason(b"\x02\x00").contains("form 2 is unknown"));
    assert!(reason(b"\x00\x00\x00").contains("1 bytes follow"));
    reason(b"\x00\x01\x05k");
    let place = Key::Entry(1, b"k");
    for bytes in [
        &b""[..],
        b"\x00\x01",
        b"\x01\x01\x01\x01\x03",
        b"\x02\x01\x01\x01",
    ] {
        decode_entry(place, bytes).unwrap_err();
    }
}
