//! Deletes and undos in pieces, and the rules of an undo that the model of [`random`] lacks.

use common::{
    Error,
    protocol::{End, PreviewDelete, PurgeHistory, Revert, Reverted, SetHistory, Undo},
};

use super::*;

pub(super) const SPACE: &str = "default";

/// A delete of this many keys is a large change.
const KEYS: u64 = 1200;

pub(super) fn delete_prefix(prefix: &'static str) -> Command {
    Command::DeletePrefix(DeletePrefix {
        namespace: SPACE.to_owned(),
        prefix: prefix.into(),
    })
}

pub(super) fn revert(prefix: &'static str, changes: Reverted) -> Revert {
    Revert {
        namespace: SPACE.to_owned(),
        target: WatchTarget::Prefix(prefix.into()).into(),
        changes,
        unchanged_since: None,
    }
}

pub(super) fn undo(prefix: &'static str, revision: u64) -> Command {
    Command::Revert(revert(prefix, Reverted::Revision(revision)))
}

fn undo_key(key: &'static str) -> Undo {
    Undo {
        namespace: SPACE.to_owned(),
        target: WatchTarget::Key(key.into()).into(),
        revision: None,
    }
}

fn pipeline(steps: impl IntoIterator<Item = Step>) -> Command {
    Command::Run(Run {
        steps: steps.into_iter().collect(),
        ..Run::default()
    })
}

impl Store {
    pub(super) fn submit(&mut self, command: impl Into<Command>) -> Result<Outcome, Error> {
        Ok(self.apply(&[work(command)]).remove(0)?)
    }

    /// Applies the step that a leader would propose. Returns the outcome after the last one.
    pub(super) fn step_large(
        &mut self,
        revision: u64,
        limit: u32,
    ) -> Option<Result<Outcome, Error>> {
        let view = self.engine().snapshot();
        let large = super::large_changes(&*view).unwrap().remove(0);
        let step = match large.unplanned() {
            None => Upkeep::Advance { revision, limit },
            Some(revert) => {
                let decision = Box::new(match plan_revert(&*view, revert, large.user, 0, limit) {
                    Ok(plan) => plan.accept(self.room != Some(0)),
                    Err(error) => Decision::Refuse(error.into()),
                });
                Upkeep::Decide { revision, decision }
            }
        };
        self.apply(&[Work::Upkeep(step)]);
        Some(
            large_change_outcome(&**self.engine(), revision, large.user)
                .unwrap()?
                .map_err(Error::from),
        )
    }

    fn start_large(&mut self, command: Command) -> u64 {
        assert_eq!(self.submit(command), Ok(Outcome::Started(self.index)));
        self.index
    }

    pub(super) fn finish_large(&mut self, revision: u64) -> Result<Outcome, Error> {
        loop {
            if let Some(outcome) = self.step_large(revision, 400) {
                invariants::check(&**self.engine());
                return outcome;
            }
        }
    }

    /// Returns the revision of the large change.
    pub(super) fn run_large(&mut self, command: Command) -> u64 {
        let revision = self.start_large(command);
        self.finish_large(revision).unwrap();
        revision
    }

    /// Stores keys below `a/0/` and `a/1/`.
    fn put_many(&mut self, lifetime: Lifetime) {
        let put = |n| Put {
            lifetime,
            ..Put::new(SPACE, format!("a/{}/{n}", n % 2), vec![n as u8; 2000])
        };
        self.submit(pipeline((0..KEYS).map(put).map(Step::Put)))
            .unwrap();
    }

    fn keys_with(&self, prefix: &'static str) -> Result<u64, Error> {
        let query = Count {
            namespace: SPACE.to_owned(),
            prefix: prefix.into(),
        };
        Ok(respecting_locks(&**self.engine(), |state| {
            count(state, &query)
        })?)
    }

    fn kept(&self) -> HistoryInfo {
        describe_histories(&**self.engine(), Some(SPACE))
            .unwrap()
            .remove(0)
    }

    fn relieve(&mut self, is_urgent: bool) {
        let shortage = Shortage::new(u64::MAX, is_urgent);
        for _ in 0..100 {
            let mut due = due_trims(&**self.engine(), self.now).unwrap();
            due.extend(plan_relief(&**self.engine(), shortage).unwrap());
            if due.is_empty() {
                return;
            }
            self.apply(&Vec::from_iter(due.into_iter().map(Work::Upkeep)));
        }
        panic!("the leader never stops trimming");
    }
}

pub(super) fn at_level(level: FeatureLevel) -> Store {
    let mut store = Store::new(TestEngine::memory());
    store.apply(&[raise(level)]);
    store
}

fn filled() -> Store {
    let mut store = at_level(2);
    store.put_many(Lifetime::Forever);
    store
}

#[test]
fn nothing_shows_half_of_a_large_change() {
    let mut store = filled();
    let revision = store.start_large(delete_prefix("a/"));
    store.step_large(revision, 100);
    let (locked, view) = (Some(Error::Locked { revision }), store.engine().snapshot());
    for prefix in ["", "a", "a/1/"] {
        assert_eq!(store.keys_with(prefix).err(), locked);
    }
    let deleted = get_live(&**store.engine(), &Get::new(SPACE, "a/0/0"), 0);
    assert_eq!(deleted.err().map(Error::from), locked);
    let watched = events(
        &*view,
        SPACE,
        KeyRange::ALL,
        Cursor::at(revision),
        None,
        0,
        1,
    );
    assert_eq!(watched.err().map(Error::from), locked);
    assert_eq!(describe(&*view, SPACE).unwrap().keys, KEYS);

    let namespace = || SPACE.to_owned();
    for command in [
        pipeline(["b", "a/new"].map(|key| Step::Put(Put::new(SPACE, key, "v")))),
        DeleteNamespace {
            name: namespace(),
            only_if_empty: false,
        }
        .into(),
        Command::PurgeHistory(PurgeHistory {
            namespace: namespace(),
            key: None,
        }),
        undo("a/", revision),
    ] {
        assert_eq!(store.submit(command).err(), locked);
    }
    assert_eq!(store.keys_with("b"), Ok(0));
}

#[test]
fn a_retry_finds_its_large_change_and_a_locked_write_runs_later() {
    let mut store = filled();
    let tagged = |id, work| Request {
        tag: Some(Tag::Once(id)),
        ..Request::new(0, work)
    };
    let both = [
        tagged(1, work(delete_prefix("a/"))),
        tagged(2, put(SPACE, b"a/new", b"v")),
    ];
    let revision = store.index + 1;
    let started = Ok(Outcome::Started(revision));
    for _ in 0..2 {
        assert_eq!(
            store.run(&both),
            [started.clone(), Err(Error::Locked { revision }.into())]
        );
    }
    store.finish_large(revision).unwrap();
    assert_eq!(store.run(&both)[0], started);
    // An earlier leader may have proposed one more step.
    store.apply(&[Work::Upkeep(Upkeep::Advance { revision, limit: 9 })]);
    assert_eq!(store.keys_with(""), Ok(1));
    let of_other_user = large_change_outcome(&**store.engine(), revision, 7).unwrap();
    assert!(of_other_user.unwrap().is_err());
}

#[test]
fn keys_expire_during_an_undo() {
    for with_lease in [false, true] {
        let mut store = at_level(2);
        store.submit(GrantLease { ttl: ms(50) }).unwrap();
        store.put_many(if with_lease {
            Lifetime::Lease(store.index)
        } else {
            Lifetime::Ttl(ms(50))
        });
        let deleted = store.run_large(delete_prefix("a/"));
        let revision = store.start_large(undo("a/", deleted));
        store.step_large(revision, 100);
        store.step_large(revision, 100);
        store.now = 60;
        store.apply(&[put(SPACE, b"b", b"v"), expire(5000)]);
        store.finish_large(revision).unwrap();
        assert_eq!(store.keys_with("a/"), Ok(0));

        store.apply(&[expire(5000)]);
        let engine = &**store.engine();
        let (told, _) = events(
            engine,
            SPACE,
            KeyRange::ALL,
            Cursor::at(revision),
            None,
            0,
            usize::MAX,
        )
        .unwrap();
        assert!(told.is_sorted_by_key(|(event, _)| event.revision));
        assert_eq!(told.len() as u64, 2 * KEYS + 1);
        assert!(
            told.iter()
                .all(|(it, _)| !it.lacks_value() && !it.lacks_previous())
        );
    }
}

#[test]
fn a_large_delete_outlives_the_limits_until_all_its_parts_are_back() {
    let mut store = filled();
    let limit = SetHistory {
        namespace: SPACE.to_owned(),
        max_age: Change::Keep,
        max_bytes: Change::Set(10_000),
    };
    store.submit(Command::SetHistory(limit)).unwrap();
    let deleted = store.run_large(delete_prefix("a/"));
    let with_values = store.kept().bytes;
    for part in ["a/0/", "a/1/"] {
        store.relieve(false);
        store.run_large(undo(part, deleted));
    }
    assert_eq!(store.keys_with(""), Ok(KEYS));
    assert!(
        store.kept().bytes < with_values / 10,
        "no value is stored twice"
    );
}

#[test]
fn a_large_change_is_spared_until_it_is_old_or_writes_are_about_to_fail() {
    for (now, is_urgent, is_kept) in [
        (0, false, true),
        (0, true, false),
        (3_700_000, false, false),
    ] {
        let mut store = filled();
        let deleted = store.run_large(delete_prefix("a/"));
        store.now = now;
        store.relieve(is_urgent);
        assert_eq!(store.kept().oldest < deleted, is_kept, "{now} {is_urgent}");
    }
}

#[test]
fn a_delete_stops_recording_when_space_runs_out() {
    let mut store = filled();
    let revision = store.start_large(delete_prefix("a/"));
    store.step_large(revision, 200);
    while store.kept().bytes <= 2 * raftnoded_base::limits::RESERVED_HISTORY_BYTES {
        assert!(store.step_large(revision, 200).is_none());
    }
    store.relieve(true);
    store.finish_large(revision).unwrap();
    assert_eq!((store.kept().oldest, store.kept().bytes), (revision, 0));
}

#[test]
fn an_undo_keeps_the_chunks_that_it_needs() {
    for room in [None, Some(0)] {
        let mut store = filled();
        let deleted = store.run_large(delete_prefix("a/"));
        store.room = room;
        let revision = store.start_large(undo("a/", deleted));
        store.relieve(true);
        while store.step_large(revision, 100).is_none() {
            store.apply(&[put(SPACE, b"b", b"v")]);
            store.relieve(true);
        }
        assert_eq!(store.keys_with("a/"), Ok(KEYS));
        invariants::check(&**store.engine());
    }
}

#[test]
fn a_preview_tells_whether_a_delete_is_recorded() {
    for (prefix, room) in [("a/", 1 << 20), ("a/", 0), ("a/0/10", 0)] {
        let mut store = filled();
        store.room = Some(room);
        let request = PreviewDelete::Prefix(DeletePrefix {
            namespace: SPACE.to_owned(),
            prefix: prefix.into(),
        });
        let preview = preview_delete(
            &**store.engine(),
            &request,
            room,
            Shortage::default(),
            |_| true,
        )
        .unwrap();
        if let Ok(Outcome::Started(revision)) = store.submit(delete_prefix(prefix)) {
            store.finish_large(revision).unwrap();
        }
        assert_eq!(store.keys_with(""), Ok(KEYS - preview.keys));
        let is_lost = store.kept().oldest > preview.revision;
        assert_eq!(is_lost, (prefix, room) == ("a/", 0));
        assert_eq!(
            preview.irreversible,
            is_lost.then_some(Irreversible::NoRoom)
        );
    }
}

#[test]
fn a_refused_large_change_changes_nothing() {
    let mut store = filled();
    let deleted = store.run_large(delete_prefix("a/"));
    let quota = SetNamespace {
        name: SPACE.to_owned(),
        max_keys: Change::Set(KEYS - 1),
        ..SetNamespace::default()
    };
    store.submit(quota).unwrap();
    let revision = store.start_large(undo("a/", deleted));
    assert!(matches!(
        store.finish_large(revision),
        Err(Error::Rejected(Rejection::QuotaExceeded { .. }))
    ));

    store.apply(&[put(SPACE, b"a/1/1", b"new")]);
    let revision = store.start_large(undo("a/", deleted));
    assert!(
        matches!(store.finish_large(revision), Err(Error::UndoConflict { key, .. }) if key == "a/1/1")
    );
    assert_eq!(store.keys_with(""), Ok(1));
}

#[test]
fn only_a_change_of_its_keys_outdates_a_preview() {
    let mut store = at_level(2);
    store.apply(&[
        put(SPACE, b"a/1", b"v"),
        put_for(SPACE, b"a/2", Lifetime::Ttl(ms(1))),
    ]);
    let request = Command::Revert(Revert {
        unchanged_since: Some(store.index),
        ..revert("a/", Reverted::After(1.into()))
    });
    store.now = 5;
    store.apply(&[put(SPACE, b"b", b"v"), expire(9)]);
    store.submit(request.clone()).unwrap();
    assert!(
        matches!(store.submit(request), Err(Error::PreviewOutdated { key, .. }) if key == "a/1")
    );
}

#[test]
fn an_undo_to_a_moment_neither_takes_nor_returns_a_lock() {
    let mut store = at_level(2);
    store.submit(GrantLease { ttl: ms(50) }).unwrap();
    let lease = store.index;
    let take = |name| {
        put_for(
            SPACE,
            format!("{name}/{lease:016x}").as_bytes(),
            Lifetime::Lease(lease),
        )
    };
    store.apply(&[
        take("released"),
        work(delete_prefix("released")),
        take("held"),
    ]);
    let request = revert("", Reverted::After((lease + 1).into()));
    let Ok(Outcome::Undone(reply)) = store.submit(Command::Revert(request)) else {
        panic!("refused");
    };
    assert_eq!(
        Vec::from_iter(reply.keys.iter().map(|it| it.1)),
        [UndoEffect::SkipLock; 2]
    );
}

#[test]
fn no_undo_frees_or_returns_a_key_with_a_lease() {
    let mut store = at_level(4);
    let [first, second] = [(); 2].map(|()| {
        store.submit(GrantLease { ttl: ms(50) }).unwrap();
        Lifetime::Lease(store.index)
    });
    store.apply(&[
        put_for(SPACE, b"leader", first),
        put_for(SPACE, b"left", first),
    ]);
    let moment = store.index;
    store.apply(&[
        work(delete_prefix("le")),
        put_for(SPACE, b"job", second),
        put_for(SPACE, b"leader", second),
    ]);
    for (command, skipped) in [
        (Command::Undo(undo_key("leader")), 1),
        (Command::Undo(undo_key("left")), 1),
        (
            Command::Revert(revert("", Reverted::After(moment.into()))),
            3,
        ),
    ] {
        let Ok(Outcome::Undone(reply)) = store.submit(command) else {
            panic!("refused");
        };
        let effects = Vec::from_iter(reply.keys.iter().map(|it| it.1));
        assert_eq!(effects, vec![UndoEffect::SkipLock; skipped]);
    }
}

#[test]
fn no_key_expires_while_an_undo_keeps_its_owner_away() {
    for (is_swept, is_refused) in [(false, false), (true, false), (false, true)] {
        let mut store = at_level(3);
        let ttl = |millis| Lifetime::Ttl(ms(millis));
        store.put_many(ttl(1000));
        store.apply(&[
            put_for(SPACE, b"a/expired", ttl(10)),
            put_for(SPACE, b"a/soon", ttl(5100)),
            put_for(SPACE, b"a/late", ttl(60_000)),
            put_for(SPACE, b"b", ttl(1000)),
            put_for(SPACE, b"a/wrong", ttl(1000)),
        ]);
        (store.now, store.max_small_keys) = (20, 0);
        let revision = store.start_large(undo("a/", store.index));
        store.now = 2000;
        store.apply(&[expire(if is_swept { 5000 } else { 0 })]);
        store.now = 5020;
        if is_refused {
            let decision = Box::new(Decision::Refuse(Error::ShuttingDown));
            store.apply(&[Work::Upkeep(Upkeep::Decide { revision, decision })]);
        }
        assert_eq!(store.finish_large(revision).is_err(), is_refused);

        let all = KEYS + 2 + u64::from(is_refused);
        for (now, keys) in [(10_019, all), (10_020, 1), (60_000, 0)] {
            store.now = now;
            store.apply(&[expire(5000)]);
            assert_eq!(store.keys_with(""), Ok(keys), "at {now}");
        }
    }
}

#[test]
fn the_undo_of_a_key_reverts_one_change_and_keeps_a_renamed_list() {
    let mut store = at_level(1);
    let colors = ["red", "green", "blue"].map(|it| Step::Put(Put::new(SPACE, "color", it)));
    store.submit(pipeline(colors)).unwrap();
    store
        .submit(pipeline([collections::push(End::Back, vec!["job".into()])]))
        .unwrap();
    let rename = Rename {
        namespace: SPACE.to_owned(),
        from: "list".into(),
        to: "new".into(),
        condition: None,
    };
    store.apply(&[work(rename), put(SPACE, b"plain", b"v")]);

    store.apply(&[raise(2)]);
    for key in ["color", "new"] {
        store.submit(Command::Undo(undo_key(key))).unwrap();
    }
    let color = get(&**store.engine(), &Get::new(SPACE, "color"), 0).unwrap();
    assert_eq!(color.unwrap().value, "green");
    assert_eq!(collections::elements(&store, "new").len(), 1);
}

/// Members of all releases must end a piece at the same key.
#[test]
fn a_piece_of_a_delete_ends_at_a_fixed_size() {
    let mut store = Store::new(TestEngine::memory());
    store.apply(&[raise(2)]);
    // Each record has 10 bytes of key and 1,004 of entry, and counts 1,046.
    let puts = (0..KEYS).map(|it| Step::Put(Put::new(SPACE, format!("k{it:04}"), vec![0; 1000])));
    store.submit(pipeline(puts)).unwrap();
    let revision = store.start_large(delete_prefix("k"));
    store.step_large(revision, 1000);
    let space = namespace::find(&**store.engine(), SPACE);
    assert_eq!(KEYS - space.unwrap().unwrap().keys, 502);
}

#[test]
fn a_recovery_at_any_step_keeps_the_large_change_and_the_history() {
    let recover = |store: &mut Store| {
        let mut new = successor(store.index + 1000, 0);
        new.survived = Some(store.index);
        restore_as(&store.save()[..], &**store.engine(), &new).unwrap();
        store.index = new.beyond();
    };
    for steps in 0..3 {
        let mut store = filled();
        let interrupted = |store: &mut Store, command| {
            let revision = store.start_large(command);
            for _ in 0..steps {
                assert_eq!(store.step_large(revision, 100), None);
            }
            let last = store.index;
            recover(store);
            store.finish_large(revision).unwrap();
            (revision, last)
        };
        let (deleted, last) = interrupted(&mut store, delete_prefix("a/"));
        assert_eq!(store.keys_with(""), Ok(0));
        let (_, later) = interrupted(&mut store, undo("a/", deleted));
        assert_eq!(store.keys_with(""), Ok(KEYS));

        // Clients of the old clusters may know changes that are lost.
        let engine = &**store.engine();
        let revisions = [deleted - 1, last, last + 1, last + 1000, later + 999];
        let can_read = revisions.map(|it| Past::new(engine, SPACE, it.into(), 0).is_ok());
        assert_eq!(can_read, [true, true, false, true, false]);
        let watch = |from| events(engine, SPACE, KeyRange::ALL, Cursor::at(from), None, 0, 1);
        let can_watch = [deleted, later + 1000, later + 1001].map(|it| watch(it).is_ok());
        assert_eq!(can_watch, [false, false, true]);
    }
}
