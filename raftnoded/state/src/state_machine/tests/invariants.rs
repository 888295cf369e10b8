//! Checks the invariants of all records.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use raftnoded_base::engine::Reader;

use super::{
    super::{
        commands::collections::group::{self, GroupRecord},
        derived::{
            cache,
            history::{
                HistoryRecord,
                kept::{self, Kept},
                rebuilt,
            },
        },
        layout::{
            collection::{self, Record},
            entry::decode_filter,
            keys::{Due, Key},
            record::{
                self, DroppedRecord, EntryHead, GranteeRecord, LeaseRecord, Life, NamespaceRecord,
                SessionRecord, TokenRecord,
            },
            time::Times,
        },
    },
    *,
};

/// An entry, by namespace and key.
type EntryName = (u32, Vec<u8>);

/// All records by kind.
#[derive(Default)]
struct Walk {
    next_id: u32,
    clock: u64,
    swept: u64,
    times: Times,
    swept_dates: Option<u64>,
    namespaces: BTreeMap<String, NamespaceRecord>,
    dropped: BTreeMap<u32, DroppedRecord>,
    names: BTreeMap<u32, String>,
    entries: BTreeMap<EntryName, (EntryHead, Vec<u8>)>,
    /// By their end, with the length of the value.
    mortal: BTreeMap<(u64, EntryName), u64>,
    /// The same by their date.
    dated: BTreeMap<(u64, EntryName), u64>,
    due_leases: BTreeMap<u64, u64>,
    due_sessions: BTreeMap<u64, u64>,
    due_tokens: BTreeMap<u64, u64>,
    tokens: BTreeMap<u64, TokenRecord>,
    users: BTreeSet<String>,
    access: u64,
    leases: BTreeMap<u64, LeaseRecord>,
    leased: BTreeMap<(u64, EntryName), u64>,
    tenants: Vec<String>,
    /// The native id of each etcd lease.
    etcd_leases: BTreeMap<(u64, i64), u64>,
    sessions: BTreeMap<u64, SessionRecord>,
    replies: BTreeSet<(u64, u64)>,
    outcome_ends: BTreeMap<u128, u64>,
    outcomes: BTreeSet<u128>,
    outcome_bytes: u64,
    all_outcomes: retry::compat::Outcomes,
    next_filter: u64,
    dropped_parts: BTreeSet<u64>,
    /// The Bloom filters that have blocks.
    with_blocks: BTreeSet<u64>,
    /// The elements of each collection and section.
    elements: BTreeMap<(u64, u8), Vec<Element>>,
    /// The groups of each stream.
    groups: BTreeMap<u64, Vec<GroupRecord>>,
    /// The records in each index of a history.
    kept: BTreeMap<u64, Vec<Kept>>,
    /// The places of the other records of each group or cache, by section.
    rows: BTreeMap<(u64, u8), Vec<Vec<u8>>>,
    caches: Vec<String>,
    script_bytes: u64,
    scripts: Vec<u64>,
    histories: BTreeMap<u32, HistoryRecord>,
    /// The number and size of each record of the chunks of a history.
    chunks: BTreeMap<u32, Vec<(u64, u64)>>,
}

/// Checks all records, and panics if an invariant is broken.
pub(super) fn check(reader: &dyn Reader) {
    let walk = read(reader);
    let now = applied(reader).unwrap().map_or(0, |at| at.index);
    assert_eq!(clock(reader).unwrap(), walk.clock);
    assert!(
        walk.swept <= walk.times.ttl_time(walk.clock),
        "swept beyond the clock"
    );
    check_names(&walk);
    for (place, (head, _)) in &walk.entries {
        let live = walk.names.contains_key(&place.0);
        let dropped = walk.dropped.get(&place.0);
        assert!(live != dropped.is_some(), "{place:?} is of no namespace");
        if let Some(DroppedRecord {
            reclaimed_to: Some(last),
        }) = dropped
        {
            assert!(place.1[..] > last[..], "{place:?} was passed over");
        }
        assert!(head.create_revision <= head.revision, "{head:?}");
        assert!(head.revision <= now && head.version >= 1, "{head:?}");
    }
    check_lives(&walk);
    check_tenants(&walk);
    check_sessions(&walk);
    check_parts(&walk);
    check_caches(&walk, reader);
    check_histories(&walk);
    check_counts(&walk, reader);
}

/// Returns what a watcher knows of a value: a HyperLogLog changes without one.
pub(super) fn told(value: &Bytes) -> Bytes {
    match HyperLogLog::parse(value) {
        Some(_) => Bytes::new(),
        None => value.clone(),
    }
}

/// Returns all stored entries of all namespaces, without their TTLs. Some may have expired.
pub(super) fn contents(reader: &dyn Reader) -> BTreeMap<(String, Bytes), Entry> {
    let walk = read(reader);
    let entries = walk.entries.into_iter();
    let named = entries.filter_map(|((id, key), (head, value))| {
        let name = walk.names.get(&id)?.clone();
        let entry = Entry {
            key: key.into(),
            size: head.size(&value),
            value: match head.sketch {
                Some(_) => Bytes::new(),
                None => told(&value.into()),
            },
            create_revision: head.create_revision,
            revision: head.revision,
            version: head.version,
            ttl: None,
            lease: None,
            bloom: None,
        };
        Some(((name, entry.key.clone()), entry))
    });
    named.collect()
}

fn read(reader: &dyn Reader) -> Walk {
    let mut walk = Walk::default();
    for found in reader.scan(Bound::Unbounded, Bound::Unbounded, false) {
        let (place, value) = found.unwrap();
        let key = Key::decode(&place).unwrap();
        match key {
            Key::Applied | Key::Membership => {}
            Key::Layout => assert_eq!(number(key, &value), LAYOUT_VERSION),
            Key::NextNamespaceId => walk.next_id = number(key, &value),
            Key::Clock => walk.clock = record::decode(key, &value).unwrap(),
            Key::Swept => walk.swept = record::decode(key, &value).unwrap(),
            Key::Epoch => walk.times = record::decode(key, &value).unwrap(),
            Key::SweptDates => walk.swept_dates = record::find(reader, key).unwrap(),
            Key::Jumps
            | Key::LargeChanges
            | Key::LargeChangeOutcome(_)
            | Key::LargeChangePiece(..) => {}
            Key::LargeChangeStart(revision) => {
                let running = crate::state_machine::large_changes(reader).unwrap();
                assert!(running.iter().any(|it| it.revision == revision));
            }
            Key::Date(date, id, user_key) => {
                assert!(walk.swept_dates.unwrap() <= date, "swept beyond {key}");
                let length = record::decode(key, &value).unwrap();
                walk.dated.insert((date, (id, user_key.to_vec())), length);
            }
            Key::Namespace(name) => {
                let record = record::decode(key, &value).unwrap();
                walk.namespaces.insert(name.to_owned(), record);
            }
            Key::Dropped(id) => {
                walk.dropped
                    .insert(id, record::decode(key, &value).unwrap());
            }
            Key::Name(id) => {
                let name = String::from_utf8(value.to_vec()).unwrap();
                walk.names.insert(id, name);
            }
            Key::NextPartsId => walk.next_filter = record::decode(key, &value).unwrap(),
            Key::DroppedParts(id) => {
                assert!(
                    record::decode::<DroppedRecord>(key, &value).is_ok(),
                    "{key}"
                );
                walk.dropped_parts.insert(id);
            }
            Key::Block(id, _, _) => {
                assert_eq!(value.len(), BLOOM_BLOCK_BYTES);
                walk.with_blocks.insert(id);
            }
            Key::Element(id, group::GROUPS, _) => {
                let record = record::decode(key, &value).unwrap();
                walk.groups.entry(id).or_default().push(record);
            }
            Key::Element(id, kept::SECTION, _) => {
                let kept = Kept::decode(&place, &value).unwrap();
                walk.kept.entry(id).or_default().push(kept);
            }
            Key::Element(index, rebuilt::LATEST, _) => {
                let versions: rebuilt::Versions = record::decode(key, &value).unwrap();
                let kept = &walk.kept.get(&index).map_or(&[][..], Vec::as_slice);
                let is_kept =
                    |(revision, id)| kept.iter().any(|it| (it.revision, it.id) == (revision, id));
                let is_dropped = || {
                    reader
                        .get(&Key::DroppedParts(index).encode())
                        .unwrap()
                        .is_some()
                };
                assert!(
                    versions.iter().all(|it| is_kept(it.0)) || is_dropped(),
                    "{versions:?}"
                );
            }
            Key::Element(_, rebuilt::QUEUE, _) => {}
            Key::Element(id, section @ group::CONSUMERS.., _) => {
                walk.rows
                    .entry((id, section))
                    .or_default()
                    .push(place.to_vec());
            }
            Key::Cache(name) => walk.caches.push(name.to_owned()),
            Key::Element(id, section, _) => {
                let element = collection::decode(&place, &value).unwrap();
                walk.elements
                    .entry((id, section))
                    .or_default()
                    .push(element);
            }
            Key::ScriptBytes => walk.script_bytes = record::decode(key, &value).unwrap(),
            Key::Script(_) => walk.scripts.push(value.len() as u64),
            Key::LargeHashes(_) | Key::Notified(_) => {}
            Key::Etcd(name) => walk.tenants.push(name.to_owned()),
            Key::EtcdLease(namespace, id) => {
                let native = record::decode(key, &value).unwrap();
                walk.etcd_leases
                    .insert((namespace, id.cast_signed()), native);
            }
            Key::Entry(id, user_key) => {
                let (head, value) = record::decode_entry(key, &value).unwrap();
                let entry = (head, value.to_vec());
                walk.entries.insert((id, user_key.to_vec()), entry);
            }
            Key::Deadline(at, Due::Entry(id, user_key)) => {
                let length = record::decode(key, &value).unwrap();
                walk.mortal.insert((at, (id, user_key.to_vec())), length);
            }
            Key::Deadline(at, Due::Lease(id)) => {
                assert!(walk.due_leases.insert(id, at).is_none(), "{key} twice");
            }
            Key::Deadline(at, Due::Session(id)) => {
                assert!(walk.due_sessions.insert(id, at).is_none(), "{key} twice");
            }
            Key::Deadline(at, Due::Token(id)) => {
                assert!(walk.due_tokens.insert(id, at).is_none(), "{key} twice");
            }
            Key::Token(id) => {
                walk.tokens.insert(id, record::decode(key, &value).unwrap());
            }
            Key::Level => assert!(record::decode::<u8>(key, &value).unwrap() > 0),
            Key::Access => walk.access = record::decode(key, &value).unwrap(),
            Key::User(name) | Key::Role(name) => {
                let record: GranteeRecord = record::decode(key, &value).unwrap();
                assert!(
                    record.id <= walk.access,
                    "{key} is newer than the access revision"
                );
                if matches!(key, Key::User(_)) {
                    walk.users.insert(name.to_owned());
                }
            }
            Key::History(id) => {
                walk.histories
                    .insert(id, HistoryRecord::decode(key, &value).unwrap());
            }
            Key::Changes(id, chunk) | Key::Replaced(id, chunk) => {
                walk.chunks
                    .entry(id)
                    .or_default()
                    .push((chunk, value.len() as u64));
            }
            Key::Schedule(_)
            | Key::Settings
            | Key::KeptLog(_)
            | Key::Inventory(_)
            | Key::Recent(..)
            | Key::RecentReclaimed
            | Key::Erasure
            | Key::Erased(_)
            | Key::SessionBytes(_)
            | Key::LargeReply(..)
            | Key::ReplyPiece(..) => {}
            Key::OutcomeEnd(at, id) => {
                assert!(walk.outcome_ends.insert(id, at).is_none(), "{key} twice");
            }
            Key::OpenRun => {}
            Key::Outcomes => walk.all_outcomes = record::decode(key, &value).unwrap(),
            Key::Outcome(id) => {
                assert!(
                    record::decode::<(u64, StoredReply)>(key, &value).is_ok(),
                    "{key}"
                );
                walk.outcomes.insert(id);
                walk.outcome_bytes += retry::compat::size(&value);
            }
            Key::Lease(id) => {
                walk.leases.insert(id, record::decode(key, &value).unwrap());
            }
            Key::Queue(lock, token, lease) => {
                let place = record::find(reader, Key::Place(lease)).unwrap();
                assert_eq!(place, Some((lock, token)), "{key}");
            }
            Key::Place(lease) => {
                let (lock, token) = record::decode(key, &value).unwrap();
                record::require(reader, Key::Queue(lock, token, lease)).unwrap();
                assert!(walk.leases.contains_key(&lease), "{key}");
            }
            Key::Leased(lease, id, user_key) => {
                let length = record::decode(key, &value).unwrap();
                walk.leased.insert((lease, (id, user_key.to_vec())), length);
            }
            Key::Session(id) => {
                let (session, small) = retry::session::decode(id, &value).unwrap();
                for (seq, reply) in small.iter() {
                    assert!(
                        record::decode::<(u64, StoredReply)>(key, reply).is_ok(),
                        "{key}"
                    );
                    assert!(walk.replies.insert((id, seq)), "{key}");
                }
                walk.sessions.insert(id, session);
            }
            Key::Reply(id, seq) => {
                assert!(
                    record::decode::<(u64, StoredReply)>(key, &value).is_ok(),
                    "{key}"
                );
                assert!(walk.replies.insert((id, seq)), "{key}");
            }
        }
    }
    walk
}

fn number(key: Key<'_>, value: &[u8]) -> u32 {
    record::decode::<u32>(key, value).unwrap()
}

fn check_histories(walk: &Walk) {
    assert!(walk.chunks.keys().all(|id| walk.histories.contains_key(id)));
    for (id, history) in &walk.histories {
        assert!(walk.names.contains_key(id), "history {id} has no namespace");
        let chunks = walk.chunks.get(id).cloned().unwrap_or_default();
        let numbers = Vec::from_iter(chunks.iter().map(|it| it.0));
        let (changes, replaced) = numbers.split_at(numbers.len() / 2);
        assert_eq!(changes, replaced);
        let kept = walk.kept.get(&history.kept.index).into_iter().flatten();
        assert_eq!(kept.map(|it| it.bytes).sum::<u64>(), history.kept.bytes);
        let known = history.first..history.end;
        assert!(changes.iter().all(|it| known.contains(it)), "{history:?}");
        // Only a large change leaves a gap, and a wide one.
        assert!(changes.is_sorted_by(|a, b| b - a == 1 || b - a > 1 << 31));
        assert_eq!(
            chunks.iter().map(|it| it.1 + 128).sum::<u64>(),
            history.bytes
        );
        assert!(
            history.largest.is_sorted_by(|a, b| a.0 < b.0 && a.1 > b.1),
            "{history:?}"
        );
    }
}

fn check_names(walk: &Walk) {
    let by_id: BTreeMap<u32, String> = (walk.namespaces.iter())
        .map(|(name, record)| (record.id, name.clone()))
        .collect();
    assert_eq!(by_id, walk.names);
    let highest = by_id.keys().chain(walk.dropped.keys()).max();
    assert!(highest.is_none_or(|id| *id < walk.next_id));
}

/// Checks that the index of deadlines has exactly the entries that expire.
fn check_lives(walk: &Walk) {
    let mut mortal = BTreeMap::new();
    let mut dated = BTreeMap::new();
    let mut leased = BTreeMap::new();
    for (place, (head, value)) in &walk.entries {
        let length = head.size(value);
        match head.life {
            Life::Forever => {}
            Life::Until(end) => {
                mortal.insert((end, place.clone()), length);
            }
            Life::Date(date) => {
                dated.insert((date, place.clone()), length);
            }
            Life::Lease(id) | Life::EtcdLease { lease: id, .. } => {
                leased.insert((id, place.clone()), length);
            }
        }
    }
    assert_eq!(walk.mortal, mortal);
    assert_eq!(walk.dated, dated);
    assert_eq!(walk.leased, leased);
    let ends: BTreeMap<u64, u64> = (walk.leases.iter())
        .map(|(id, lease)| (*id, walk.times.ttl_time(lease.ends)))
        .collect();
    assert_eq!(walk.due_leases, ends);
    for (id, lease) in &walk.leases {
        let places = walk.leased.keys().filter(|(of, _)| of == id);
        assert_eq!(lease.keys, places.count() as u64, "lease {id}");
        if let Some((space, last)) = &lease.removed_to {
            assert!(
                lease.ends <= walk.clock,
                "lease {id} lives and is taken apart"
            );
            let first = walk.leased.keys().find(|(of, _)| of == id);
            let passed = (*id, (*space, last.to_vec()));
            assert!(first.is_none_or(|first| *first > passed), "lease {id}");
        }
    }
    let tokens = walk.tokens.iter();
    let ends = tokens.filter_map(|(id, token)| Some((*id, token.ends?)));
    assert_eq!(walk.due_tokens, ends.collect());
    let mut users = walk.tokens.values().filter_map(|token| token.user.as_ref());
    assert!(users.all(|user| walk.users.contains(user)));
    let orphan = walk
        .leased
        .keys()
        .find(|(id, _)| !walk.leases.contains_key(id));
    assert_eq!(orphan, None);
    let deadlines = walk.mortal.keys().map(|(at, _)| at);
    let deadlines = deadlines.chain(walk.due_leases.values());
    let deadlines = deadlines.chain(walk.due_tokens.values());
    let earliest = deadlines.chain(walk.due_sessions.values()).min();
    assert!(earliest.is_none_or(|at| *at >= walk.swept), "swept too far");
}

/// Checks the etcd namespaces and their leases.
fn check_tenants(walk: &Walk) {
    let ids = walk
        .leases
        .iter()
        .filter_map(|(native, lease)| lease.etcd.map(|it| ((it.namespace, it.id), *native)));
    assert_eq!(walk.etcd_leases, ids.collect());
    for space in walk.tenants.iter().map(|name| &walk.namespaces[name]) {
        assert!(walk.histories.contains_key(&space.id));
        for (place, (head, _)) in walk.entries.iter().filter(|it| it.0.0 == space.id) {
            assert_eq!(head.sketch, None, "{place:?}");
            match head.life {
                Life::EtcdLease { lease, id } => {
                    assert_eq!(walk.etcd_leases[&(space.create_revision, id)], lease)
                }
                life => assert_eq!(life, Life::Forever, "{place:?}"),
            }
        }
    }
}

/// Checks that each block and element has exactly one owner, or will be removed.
fn check_parts(walk: &Walk) {
    let entries = walk.entries.iter();
    let entries =
        entries.map(|((id, key), (head, value))| (Key::Entry(*id, key), *head, &value[..]));
    let kept = walk.kept.values().flatten().map(|kept| {
        let key = Key::Entry(0, &[]);
        let (head, value) = record::decode_entry(key, &kept.entry).unwrap();
        (key, head, value)
    });
    let with_parts = entries
        .chain(kept)
        .filter(|(_, head, _)| head.sketch.is_some());
    let owners = with_parts.map(|(key, head, value)| {
        if let Some(record) = Record::decode(key, value).unwrap() {
            check_collection(walk, &record);
            return record.id;
        }
        let record = decode_filter(key, value).unwrap();
        assert_eq!(head.sketch, Some(record.filter.size()));
        record.id
    });
    let groups = walk.groups.values().flatten().map(|it| it.id);
    let indexes = walk
        .namespaces
        .values()
        .filter_map(|it| Some(it.cache.as_ref()?.index));
    let of_histories = walk.histories.values().map(|it| it.kept.index);
    let indexes = indexes.chain(of_histories.filter(|id| *id != 0));
    let owners: Vec<u64> = owners.chain(groups).chain(indexes).collect();
    let live: BTreeSet<u64> = owners.iter().copied().collect();
    assert_eq!(live.len(), owners.len(), "two entries share their parts");
    assert!(live.is_disjoint(&walk.dropped_parts));
    let known: BTreeSet<u64> = live.union(&walk.dropped_parts).copied().collect();
    assert!(
        walk.with_blocks.is_subset(&known),
        "blocks of no Bloom filter"
    );
    assert!(walk.groups.keys().all(|id| known.contains(id)));
    assert!(walk.kept.keys().all(|id| known.contains(id)));
    let mut sections = walk.elements.keys().chain(walk.rows.keys());
    let orphan = sections.find(|(id, _)| !known.contains(id));
    assert_eq!(orphan, None, "elements of no collection");
    assert!(known.last().is_none_or(|last| *last < walk.next_filter));
    assert_eq!(walk.scripts.is_empty(), walk.script_bytes == 0);
    assert!(walk.scripts.iter().sum::<u64>() <= walk.script_bytes);
}

fn check_collection(walk: &Walk, record: &Record) {
    let section = |section| {
        walk.elements
            .get(&(record.id, section))
            .cloned()
            .unwrap_or_default()
    };
    let (mut named, mut ordered) = (section(collection::NAMED), section(collection::ORDERED));
    match record.kind {
        CollectionKind::List | CollectionKind::Stream => assert_eq!(named, []),
        CollectionKind::Bitmap => {
            let (start, last) = ordered.last().unwrap().block().unwrap();
            assert_eq!(start + last.len() as u64, record.counters.added);
        }
        CollectionKind::SortedSet => {
            // The keys order the members only by the start of their names.
            let rank = |member: &Element, length: usize| {
                let name = member.name();
                (
                    collection::sortable(member.score().unwrap()),
                    name.slice(..length.min(name.len())),
                )
            };
            assert!(ordered.is_sorted_by_key(|member| rank(member, collection::ORDERED_BYTES)));
            named.sort_by_key(|member| rank(member, usize::MAX));
            ordered.sort_by_key(|member| rank(member, usize::MAX));
            assert_eq!(named, ordered);
        }
        _ => assert_eq!(ordered, []),
    }
    assert_eq!(
        named.len().max(ordered.len()) as u64,
        record.length,
        "{record:?}"
    );
    assert!(record.length > 0 || record.kind == CollectionKind::Stream);
    let groups = walk.groups.get(&record.id).cloned().unwrap_or_default();
    assert_eq!(groups.len() as u64, record.groups.map_or(0, u64::from));
    for group in &groups {
        let count = |section| walk.rows.get(&(group.id, section)).map_or(0, Vec::len) as u64;
        assert_eq!(
            [count(group::CONSUMERS), count(group::PENDING)],
            [group.consumers, group.pending]
        );
    }
    if matches!(record.kind, CollectionKind::Stream | CollectionKind::Bitmap) {
        let sizes = ordered
            .iter()
            .map(Element::size)
            .chain(groups.iter().map(|it| it.bytes));
        assert_eq!(sizes.sum::<u64>(), record.bytes);
    }
}

/// Checks that the index of each cache has its keys.
fn check_caches(walk: &Walk, reader: &dyn Reader) {
    let caches = walk
        .namespaces
        .iter()
        .filter_map(|(name, it)| Some((name, it.id, it.cache.as_ref()?)));
    assert!(caches.clone().map(|it| it.0).eq(&walk.caches));
    for (_, id, cache) in caches {
        let sections = walk
            .rows
            .range((cache.index, cache::SECTION)..(cache.index + 1, 0));
        let mut stored = BTreeSet::from_iter(sections.flat_map(|(_, places)| places.clone()));
        let mut kept = (0, 0);
        for ((_, key), (head, value)) in walk.entries.iter().filter(|it| it.0.0 == id) {
            let Some(mut rank) = cache::rank(cache, head) else {
                if cache.unindexed.as_ref().is_none_or(|next| next > key) {
                    kept = (kept.0 + 1, kept.1 + key.len() as u64 + head.size(value));
                }
                continue;
            };
            if let Some(time) = cache::last_use(cache, reader, key).unwrap() {
                assert!(time > head.revision);
                stored.remove(&Key::Element(cache.index, cache::USES, key).encode()[..]);
                rank.1 = time;
            }
            match stored.remove(&cache::place(cache, rank, key)[..]) {
                true => assert!(cache.floors[rank.0] <= rank.1, "{key:?} is passed over"),
                false => assert!(
                    cache.unindexed.as_ref().is_some_and(|it| it <= key),
                    "{key:?} is never evicted"
                ),
            }
        }
        assert_eq!(stored, BTreeSet::new());
        let lru = cache.lru.unwrap_or_default();
        assert_eq!(kept, (lru.kept_keys, lru.kept_bytes));
    }
}

fn check_sessions(walk: &Walk) {
    let mut due = BTreeMap::new();
    let mut replies = BTreeSet::new();
    for (id, session) in &walk.sessions {
        let end = walk.times.ttl_time(time::after(session.used, session.ttl));
        assert!(session.due <= end && session.low >= 1, "session {id}");
        due.insert(*id, session.due);
        let window = (0..SESSION_WINDOW).filter(|ahead| session.saved >> ahead & 1 == 1);
        replies.extend(window.map(|ahead| (*id, session.low.wrapping_add(ahead))));
    }
    assert_eq!(walk.due_sessions, due);
    assert_eq!(walk.replies, replies);
    assert!(walk.outcome_ends.keys().eq(&walk.outcomes));
    assert_eq!(walk.outcome_bytes, walk.all_outcomes.bytes);
    let earliest = walk.outcome_ends.values().min();
    assert!(earliest.is_none_or(|at| *at >= walk.all_outcomes.from));
}

/// Checks that counts, descriptions and listings agree.
fn check_counts(walk: &Walk, reader: &dyn Reader) {
    for (name, record) in &walk.namespaces {
        let (mut stored, mut shown) = ((0, 0), (0, 0));
        for ((id, key), (head, value)) in &walk.entries {
            if *id != record.id {
                continue;
            }
            let size = key.len() as u64 + head.size(value);
            stored = (stored.0 + 1, stored.1 + size);
            let ended = match head.life {
                Life::Forever | Life::EtcdLease { .. } => false,
                Life::Until(end) => end <= walk.times.ttl_time(walk.clock),
                Life::Date(date) => date <= walk.times.epoch.date(walk.clock),
                Life::Lease(id) => walk.leases[&id].ends <= walk.clock,
            };
            if !ended {
                shown = (shown.0 + 1, shown.1 + size);
            }
        }
        assert_eq!((record.keys, record.bytes), stored, "stored in {name}");
        let info = describe(reader, name).unwrap();
        assert_eq!((info.keys, info.bytes), shown, "shown of {name}");
        assert!(namespaces(reader).unwrap().contains(&info));
        let all = List {
            namespace: name.clone(),
            ..List::default()
        };
        let page = list(reader, &all, usize::MAX, 0).unwrap();
        assert_eq!(page.entries.len() as u64, shown.0, "listed of {name}");
    }
    for (id, lease) in &walk.leases {
        let described = describe_lease(reader, Author::default(), *id, usize::MAX, 0);
        assert_eq!(described.is_ok(), walk.clock < lease.ends, "lease {id}");
        if let Ok(described) = described {
            let live =
                |place: &&(u64, EntryName)| place.0 == *id && walk.names.contains_key(&place.1.0);
            let keys = walk.leased.keys().filter(live).count();
            assert_eq!(described.keys.len(), keys);
        }
    }
}
