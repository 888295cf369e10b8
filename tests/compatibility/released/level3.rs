//! The recorded data of feature level 3 and later: bitmaps, and a cache with a policy and an order of use.

use common::{
    Client,
    protocol::{
        BitChange, BitField, Command, Configure, EvictionPolicy, Mutation, NoteReads, OnCollection,
        Overflow, Recipient, Run, Step,
    },
    types::{Change, CollectionKind, Consistency, MAX_TTL},
};

use super::content::{PARTS, TTL};

const CACHE: &str = "volatile";

const BITS: &str = "bits";

/// The keys of the bitmaps, and the byte in which each part sets a bit.
const BITMAPS: [(&str, u32); 2] = [("short", 4200), ("long", 1_100_000)];

async fn create_namespaces(client: &Client) {
    let mut cache = Configure {
        recipient: Recipient::New,
        evict_policy: Some(EvictionPolicy::Volatile),
        ..Configure::default()
    };
    CACHE.clone_into(&mut cache.limits.name);
    cache.limits.max_keys = Change::Set(3);
    let create = Command::Configure(Box::new(cache));
    client.apply(&create).await.expect("cache");
    client.namespace(CACHE).put("kept", "").await.expect("put");

    client.create_namespace(BITS).await.expect("namespace");
    let space = client.namespace(BITS);
    let limits = space.set_history(Change::Set(MAX_TTL), Change::Keep);
    limits.await.expect("history");
}

fn set_bit(key: &'static str, offset: u32) -> Step {
    Step::Mutate(Box::new(OnCollection {
        namespace: BITS.to_owned(),
        key: key.into(),
        kind: CollectionKind::Bitmap,
        operation: Mutation::SetBits(vec![BitField {
            offset,
            width: 1,
            is_signed: false,
            change: Some((BitChange::Set(1), Overflow::Wrap)),
        }]),
    }))
}

/// Writes each kind of data. The tail also changes that of the snapshot.
pub(super) async fn fill(client: &Client, part: &'static str) {
    let is_first = part == PARTS[0];
    if is_first {
        create_namespaces(client).await;
    }

    let cache = client.namespace(CACHE);
    cache.put(part, "").ttl(TTL).await.expect("put");
    let reads = Command::NoteReads(Box::new(NoteReads {
        namespace: CACHE.to_owned(),
        keys: vec![PARTS[0].into()],
        hits: 1,
        misses: 2,
    }));
    client.apply(&reads).await.expect("reads");

    let steps = BITMAPS.map(|(key, byte)| set_bit(key, 8 * byte + u32::from(!is_first)));
    let run = Run {
        steps: steps.into(),
        ..Run::default()
    };
    client.write(run).await.expect("bits");
}

async fn assert_last_byte(client: &Client, (key, byte): (&'static str, u32), last: u8) {
    let entry = client.namespace(BITS).get(key).await.expect("get");
    let mut expected = vec![0; byte as usize];
    expected.push(last);
    assert!(entry.expect("bitmap").value == expected, "{key}");
}

/// Checks what no listing shows: the blocks of bitmaps, and the counts and the order of the cache.
pub(super) async fn check(client: &Client) {
    for bitmap in BITMAPS {
        assert_last_byte(client, bitmap, 0b1100_0000).await;
    }

    let caches = client.describe_caches(Consistency::Linearizable).await;
    let info = caches.expect("caches")[CACHE];
    assert_eq!((info.hits, info.misses, info.kept_keys), (2, 4, 1));
    let cache = client.namespace(CACHE);
    cache.put("new", "").await.expect("put");
    for (key, stays) in [("kept", true), (PARTS[0], true), (PARTS[1], false)] {
        assert_eq!(cache.get(key).await.expect("get").is_some(), stays, "{key}");
    }
}

/// Checks that the history has the past of the short bitmap. Backups omit it.
pub(super) async fn undo_bit(client: &Client) {
    client.namespace(BITS).undo("short").await.expect("undo");
    assert_last_byte(client, BITMAPS[0], 0b1000_0000).await;
}
