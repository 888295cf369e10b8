use proptest::prelude::*;

use super::*;

/// Numbers that are small, large, and share bytes.
fn any_number() -> impl Strategy<Value = u64> + Clone {
    prop_oneof![0..4u64, any::<u64>(), Just(u64::MAX)]
}

fn any_id() -> impl Strategy<Value = u32> + Clone {
    prop_oneof![0..4u32, any::<u32>(), Just(u32::MAX)]
}

/// A key of every kind, over names and user keys of few distinct bytes, so that prefixes of one
/// another and 0xff tails are common.
#[derive(Debug, Clone)]
struct Any {
    kind: u8,
    a: u64,
    b: u64,
    id: u32,
    name: String,
    key: Vec<u8>,
}

impl Any {
    fn key(&self) -> Key<'_> {
        let Self {
            kind,
            a,
            b,
            id,
            name,
            key,
        } = self;
        match kind {
            0 => Key::Applied,
            1 => Key::Membership,
            2 => Key::Layout,
            3 => Key::NextNamespaceId,
            4 => Key::Clock,
            5 => Key::Swept,
            6 => Key::Namespace(name),
            7 => Key::Dropped(*id),
            8 => Key::Name(*id),
            9 => Key::Entry(*id, key),
            10 => Key::Deadline(*a, Due::Entry(*id, key)),
            11 => Key::Deadline(*a, Due::Lease(*b)),
            12 => Key::Deadline(*a, Due::Session(*b)),
            13 => Key::Lease(*a),
            14 => Key::Leased(*a, *id, key),
            15 => Key::Session(*a),
            16 => Key::Reply(*a, *b),
            17 => Key::Outcomes,
            18 => Key::Outcome(u128::from(*a) << 64 | u128::from(*b)),
            19 => Key::OutcomeEnd(*a, u128::from(*b) << 7),
            20 => Key::Token(*a),
            21 => Key::Access,
            22 => Key::User(name),
            23 => Key::Role(name),
            24 => Key::Schedule(name),
            25 => Key::RecentReclaimed,
            26 => Key::Recent(*a, *b, Slot::Usage),
            27 => Key::Recent(*a, *b, Slot::Bucket(*id as u16)),
            28 => Key::Recent(*a, *b, Slot::Reply(u128::from(*id) << 60, *id)),
            29 => Key::SessionBytes(*a),
            30 => Key::LargeReply(*a, *b),
            31 => Key::ReplyPiece(*a, *b, *id),
            32 => Key::History(*id),
            33 => Key::Changes(*id, *a),
            34 => Key::Replaced(*id, *a),
            _ => Key::Deadline(*a, Due::Token(*b)),
        }
    }
}

fn any_key() -> impl Strategy<Value = Any> {
    let bytes = prop::collection::vec(prop::sample::select(vec![0u8, 1, 0x61, 0xfe, 0xff]), 0..5);
    let numbers = (any_number(), any_number(), any_id());
    (0..36u8, numbers, "[a-c._-]{0,3}", bytes).prop_map(|(kind, (a, b, id), name, key)| Any {
        kind,
        a,
        b,
        id,
        name,
        key,
    })
}

fn contains(range: &Range, key: &[u8]) -> bool {
    use std::ops::RangeBounds;
    let bounds: (Bound<&[u8]>, Bound<&[u8]>) = (
        range.0.as_ref().map(AsRef::as_ref),
        range.1.as_ref().map(AsRef::as_ref),
    );
    RangeBounds::<[u8]>::contains(&bounds, key)
}

proptest! {
    #[test]
    fn keys_round_trip(key in any_key()) {
        let bytes = key.key().encode();
        prop_assert_eq!(Key::decode(&bytes).unwrap(), key.key());
    }

    #[test]
    fn joining_is_the_same_at_every_length(
        parts in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..100), 0..6),
    ) {
        let parts: Vec<&[u8]> = parts.iter().map(Vec::as_slice).collect();
        prop_assert_eq!(&RawKey::join(&parts)[..], parts.concat());
    }

    #[test]
    fn bytes_keep_the_order_of_keys(a in any_key(), b in any_key()) {
        prop_assert_eq!(a.key().cmp(&b.key()), a.key().encode().cmp(&b.key().encode()));
    }

    #[test]
    fn decoding_never_panics_and_is_exact(key in any_key(), extra: u8) {
        // Random bytes are almost never a key, but parts of a key often are.
        let bytes = [&key.key().encode()[..], &[extra]].concat();
        for end in 0..=bytes.len() {
            if let Ok(key) = Key::decode(&bytes[..end]) {
                prop_assert_eq!(&*key.encode(), &bytes[..end]);
            }
        }
    }

    #[test]
    fn ranges_hold_what_they_name(
        key in any_key(),
        id in 0..4u32,
        number in any_number(),
        prefix in prop::collection::vec(prop::sample::select(vec![0x61u8, 0xfe, 0xff]), 0..3),
    ) {
        let bytes = key.key().encode();
        let is_entry = matches!(key.key(), Key::Entry(i, k) if i == id && k.starts_with(&prefix));
        prop_assert_eq!(contains(&entries(id, KeyRange::with_prefix(&prefix)), &bytes), is_entry);
        let is_namespace = matches!(key.key(), Key::Namespace(_));
        prop_assert_eq!(contains(&namespaces(), &bytes), is_namespace);
        let is_schedule = matches!(key.key(), Key::Schedule(_));
        prop_assert_eq!(contains(&all(SCHEDULE), &bytes), is_schedule);
        prop_assert_eq!(contains(&all(DROPPED), &bytes), matches!(key.key(), Key::Dropped(_)));
        let is_due = matches!(key.key(), Key::Deadline(at, _) if at >= number);
        prop_assert_eq!(contains(&since(DEADLINE, number), &bytes), is_due);
        prop_assert_eq!(contains(&leases(None), &bytes), matches!(key.key(), Key::Lease(_)));
        let is_above = matches!(key.key(), Key::Lease(id) if id > number);
        prop_assert_eq!(contains(&leases(Some(number)), &bytes), is_above);
        let is_leased = matches!(key.key(), Key::Leased(l, i, _) if l == number && i >= id);
        prop_assert_eq!(contains(&leased(number, id), &bytes), is_leased);
        let is_header = matches!(key.key(), Key::Applied | Key::Membership | Key::Layout);
        prop_assert_eq!(contains(&data(), &bytes), !is_header);
    }
}

/// The layout is a disk format: these bytes may never change.
#[test]
fn layout_is_fixed() {
    let cases: [(Key<'_>, &[u8]); 33] = [
        (Key::Applied, b"\x00\x00"),
        (Key::Membership, b"\x00\x01"),
        (Key::Layout, b"\x00\x02"),
        (Key::NextNamespaceId, b"\x00\x03"),
        (Key::Clock, b"\x00\x04"),
        (Key::Swept, b"\x00\x05"),
        (Key::Epoch, b"\x00\x10"),
        (Key::SweptDates, b"\x00\x11"),
        (Key::Jumps, b"\x00\x12"),
        (
            Key::Date(259, 258, b"k"),
            b"\x31\0\0\0\0\0\0\x01\x03\0\0\x01\x02k",
        ),
        (Key::Outcomes, b"\x00\x06"),
        (Key::NextPartsId, b"\x00\x07"),
        (Key::Access, b"\x00\x08"),
        (Key::Level, b"\x00\x09"),
        (Key::Settings, b"\x00\x0c"),
        (Key::User("ab"), b"\x70ab"),
        (Key::Role("ab"), b"\x71ab"),
        (Key::Namespace("ab"), b"\x10ab"),
        (Key::Dropped(258), b"\x11\0\0\x01\x02"),
        (Key::Name(258), b"\x12\0\0\x01\x02"),
        (Key::Entry(258, b"k"), b"\x20\0\0\x01\x02k"),
        (
            Key::Deadline(259, Due::Entry(258, b"k")),
            b"\x30\0\0\0\0\0\0\x01\x03\x01\0\0\x01\x02k",
        ),
        (
            Key::Deadline(259, Due::Lease(7)),
            b"\x30\0\0\0\0\0\0\x01\x03\x02\0\0\0\0\0\0\0\x07",
        ),
        (
            Key::Deadline(259, Due::Session(7)),
            b"\x30\0\0\0\0\0\0\x01\x03\x03\0\0\0\0\0\0\0\x07",
        ),
        (
            Key::Deadline(259, Due::Token(7)),
            b"\x30\0\0\0\0\0\0\x01\x03\x04\0\0\0\0\0\0\0\x07",
        ),
        (Key::Schedule("ab"), b"\x60ab"),
        (Key::Token(259), b"\x72\0\0\0\0\0\0\x01\x03"),
        (Key::Lease(259), b"\x40\0\0\0\0\0\0\x01\x03"),
        (
            Key::Leased(259, 258, b"k"),
            b"\x41\0\0\0\0\0\0\x01\x03\0\0\x01\x02k",
        ),
        (Key::Session(259), b"\x50\0\0\0\0\0\0\x01\x03"),
        (
            Key::Reply(259, 7),
            b"\x51\0\0\0\0\0\0\x01\x03\0\0\0\0\0\0\0\x07",
        ),
        (
            Key::Outcome(259),
            b"\x52\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\x03",
        ),
        (
            Key::OutcomeEnd(259, 7),
            b"\x53\0\0\0\0\0\0\x01\x03\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x07",
        ),
    ];
    for (key, bytes) in cases {
        assert_eq!(&*key.encode(), bytes, "{key:?}");
    }
}

/// These are all kinds that `layout_is_fixed` lacks.
#[test]
fn later_kinds_keep_their_bytes() {
    let (one, two) = ("0000000000000001", "0000000000000002");
    let recent = |slot| Key::Recent(1, 2, slot);
    for (key, bytes) in [
        (Key::RecentReclaimed, "000a".to_owned()),
        (Key::ScriptBytes, "000b".to_owned()),
        (Key::LargeChanges, "0018".to_owned()),
        (Key::Erasure, "0021".to_owned()),
        (Key::DroppedParts(1), format!("13{one}")),
        (Key::History(3), "1400000003".to_owned()),
        (Key::LargeHashes("a"), "1561".to_owned()),
        (Key::Etcd("a"), "1661".to_owned()),
        (Key::Cache("a"), "1761".to_owned()),
        (Key::Notified("a"), "1861".to_owned()),
        (Key::LargeChangeOutcome(1), format!("1a{one}")),
        (Key::LargeChangePiece(1, 3), format!("1b{one}00000003")),
        (Key::LargeChangeStart(1), format!("1c{one}")),
        (Key::Block(1, 2, 3), format!("21{one}0200000003")),
        (Key::Changes(3, 1), format!("2200000003{one}")),
        (Key::Replaced(3, 1), format!("2300000003{one}")),
        (Key::Element(1, 2, b"a"), format!("24{one}0261")),
        (Key::EtcdLease(1, 2), format!("42{one}{two}")),
        (Key::Queue(3, 1, 2), format!("43{:032x}{one}{two}", 3)),
        (Key::Place(1), format!("44{one}")),
        (recent(Slot::Usage), format!("54{one}{two}00")),
        (recent(Slot::Bucket(3)), format!("54{one}{two}010003")),
        (
            recent(Slot::Reply((1 << 64) + 2, 3)),
            format!("54{one}{two}02{one}{two}00000003"),
        ),
        (Key::SessionBytes(1), format!("55{one}")),
        (Key::LargeReply(1, 2), format!("56{one}{two}")),
        (Key::ReplyPiece(1, 2, 3), format!("57{one}{two}00000003")),
        (Key::Erased(1), format!("58{one}")),
        (Key::Script([7; 20]), format!("61{}", "07".repeat(20))),
        (Key::KeptLog("a"), "6261".to_owned()),
        (Key::Inventory("a"), "6361".to_owned()),
    ] {
        assert_eq!(hex(&key.encode()), bytes, "{key:?}");
        assert_eq!(Key::decode(&key.encode()).unwrap(), key);
    }
}

#[test]
fn the_last_of_its_kind_has_an_end() {
    let (_, end) = entries(u32::MAX, KeyRange::with_prefix(b"\xff"));
    assert_eq!(end, Bound::Excluded(RawKey::from([0x21])));
    let (_, end) = leased(u64::MAX, u32::MAX);
    assert_eq!(end, Bound::Excluded(RawKey::from([0x42])));
}

#[test]
fn every_kind_has_a_readable_name_of_its_own() {
    let mut names = std::collections::BTreeSet::new();
    for kind in 0..26 {
        let key = Any {
            kind,
            a: 1,
            b: 2,
            id: 3,
            name: "n".into(),
            key: b"k\xff".to_vec(),
        };
        assert!(names.insert(key.key().to_string()), "{}", key.key());
    }
    assert!(names.contains("deadline 1 of entry 3/k\\xff"), "{names:?}");
}
