//! Moves in a history, their undo, and the notes of a preview. [`random`] checks that no undo loses a moved key.

use common::{
    Error,
    protocol::{End, ListChanges, MoveKey, Newer, Revert, Reverted},
};

use super::{
    collections::together,
    kept::{delete, pop, push},
    large_change::{SPACE, at_level, revert},
    *,
};
use UndoEffect::{Delete as Deleted, Recreate, SkipMoved, SkipNewer, SkipNotKept};

pub(super) const OTHER: &str = "other";

/// Parses `key`, or `other:key`.
pub(super) fn name(text: &str) -> KeyName {
    let (namespace, key) = text.split_once(':').unwrap_or((SPACE, text));
    KeyName::new(namespace, key.to_owned())
}

pub(super) fn mv(from: &str, to: &str) -> Step {
    let (from, to) = (name(from), name(to));
    if from.namespace != to.namespace {
        return Step::Move(Box::new(MoveKey { from, to }));
    }
    Step::Rename(Rename {
        namespace: from.namespace,
        from: from.key,
        to: to.key,
        condition: None,
    })
}

pub(super) fn set(key: &str, value: &str) -> Step {
    let KeyName { namespace, key } = name(key);
    Step::Put(Put::new(namespace, key, value.to_owned()))
}

pub(super) fn touch(key: &str, ttl: u64) -> Step {
    let KeyName { namespace, key } = name(key);
    Step::Touch(Touch {
        namespace,
        key,
        lifetime: Lifetime::Ttl(ms(ttl)),
        when: TouchWhen::Always,
    })
}

pub(super) fn of_key(key: &str, changes: Reverted) -> Revert {
    let KeyName { namespace, key } = name(key);
    Revert {
        namespace,
        target: WatchTarget::Key(key).into(),
        changes,
        unchanged_since: None,
    }
}

impl Store {
    /// Applies each step as a log entry. Returns the revision of the last.
    pub(super) fn steps(&mut self, steps: impl IntoIterator<Item = Step>) -> u64 {
        self.apply(&Vec::from_iter(
            steps.into_iter().map(|step| together(vec![step])),
        ));
        self.index
    }

    pub(super) fn add_user(&mut self, grants: &[&str]) -> Author {
        let set = SetGrants {
            to: Grantee::User(format!("user-{}", self.index)),
            grants: grants.iter().map(|grant| grant.parse().unwrap()).collect(),
            mode: GrantMode::Create,
        };
        self.submit(Command::ChangeAccess(ChangeAccess::SetGrants(set)))
            .unwrap();
        Author {
            user: self.index,
            is_admin: false,
            access: access_revision(&**self.engine()).unwrap(),
        }
    }

    pub(super) fn preview(&self, undo: &Revert, author: Author) -> Result<UndoPreview, Error> {
        let plan = preview_undo(
            &**self.engine(),
            undo,
            author.user,
            self.now,
            Shortage::default(),
        );
        Ok(plan?.preview)
    }

    pub(super) fn submit_as(&mut self, author: Author, undo: &Revert) -> Result<Outcome, Error> {
        let request = Request {
            author,
            ..Request::new(self.now, work(Command::Revert(undo.clone())))
        };
        Ok(self.run(&[request]).remove(0)?)
    }

    /// Runs an undo to its end, checks that it does what its preview has shown, and returns that.
    fn undo_as(&mut self, author: Author, undo: &Revert) -> UndoPreview {
        let preview = self.preview(undo, author).unwrap();
        let outcome = match self.submit_as(author, undo).unwrap() {
            Outcome::Started(revision) => self.finish_large(revision).unwrap(),
            outcome => outcome,
        };

        let mut expected = preview.effects.clone();
        expected.revision += 1;
        assert_eq!(outcome, Outcome::Undone(Box::new(expected)));
        invariants::check(&**self.engine());
        preview
    }

    fn undo_all(&mut self, undo: &Revert) -> UndoPreview {
        self.undo_as(Author::default(), undo)
    }

    /// Returns all keys, as `a=1 other:b=2`. A collection has no value.
    fn shown(&self) -> String {
        let entries =
            invariants::contents(&**self.engine())
                .into_iter()
                .map(|((space, key), entry)| {
                    let space = if space == SPACE { "" } else { "other:" };
                    format!(
                        "{space}{}={}",
                        key.escape_ascii(),
                        entry.value.escape_ascii()
                    )
                });
        Vec::from_iter(entries).join(" ")
    }
}

/// Returns a store whose undos run in one log entry, and one whose undos run in pieces.
fn stores() -> [Store; 2] {
    [100, 0].map(|max_small_keys| Store {
        max_small_keys,
        ..at_level(5)
    })
}

fn effects(preview: &UndoPreview) -> Vec<UndoEffect> {
    preview
        .effects
        .keys
        .iter()
        .map(|(_, effect)| *effect)
        .collect()
}

fn obstacles(preview: &UndoPreview) -> Vec<(MoveObstacle, Moved)> {
    let found = preview.notes.iter().filter_map(|note| match note {
        UndoNote::CannotMoveBack {
            obstacle, moved, ..
        } => Some((*obstacle, moved.clone())),
        _ => None,
    });
    found.collect()
}

#[test]
fn the_undo_of_either_name_moves_the_key_back_and_restores_what_it_overwrote() {
    for new in ["b", "other:b"] {
        for undone in ["a", new] {
            for mut store in stores() {
                store.steps([set("a", "1"), set(new, "2"), mv("a", new)]);
                let preview = store.undo_all(&of_key(undone, Reverted::Latest));

                let (from, to) = (name(new), name("a"));
                assert_eq!(preview.notes, [UndoNote::MovesBack { from, to }]);
                assert_eq!(store.shown(), format!("a=1 {new}=2"), "{undone}");
            }
        }
    }
}

#[test]
fn a_second_undo_moves_the_key_forward_again() {
    for mut store in stores() {
        store.steps([push("a", End::Back, 0..100), mv("a", "other:b")]);
        for expected in ["a=", "other:b=", "a="] {
            store.undo_all(&of_key("a", Reverted::Latest));
            assert_eq!(store.shown(), expected);
        }
        assert_eq!(store.jobs("a"), Vec::from_iter(0..100));
    }
}

#[test]
fn a_key_that_was_renewed_after_its_move_comes_back_with_its_new_ttl() {
    for mut store in stores() {
        let moved = store.steps([set("a", "1"), touch("a", 10), mv("a", "b")]);
        store.steps([touch("b", 1_000_000)]);
        store.now = 20;
        store.apply(&[expire(10)]);

        let preview = store.undo_all(&revert("", Reverted::Revision(moved)));
        assert_eq!(effects(&preview), [Recreate, Deleted]);
        let entry = get_many(&**store.engine(), &[Get::new(SPACE, "a")], 0, 0)
            .unwrap()
            .remove(0);
        assert_eq!(entry.unwrap().ttl, Some(ms(1_000_000)));
    }
}

#[test]
fn an_undo_keeps_a_later_ttl_unless_its_change_has_set_one() {
    for (lifetime, left) in [
        (Lifetime::Keep, 1_000_000),
        (Lifetime::Ttl(ms(50_000)), 10_000),
    ] {
        for mut store in stores() {
            let change = Step::Put(Put {
                lifetime,
                ..Put::new(SPACE, "a", "2")
            });
            store.steps([
                set("a", "1"),
                touch("a", 10_000),
                change,
                touch("a", 1_000_000),
            ]);
            store.undo_all(&of_key("a", Reverted::Latest));

            let mut found = get_many(&**store.engine(), &[Get::new(SPACE, "a")], 0, 0).unwrap();
            let entry = found.remove(0).unwrap();
            assert_eq!((&entry.value[..], entry.ttl), (&b"1"[..], Some(ms(left))));
        }
    }
}

#[test]
fn a_rollback_follows_a_key_through_several_moves_and_a_swap() {
    for mut store in stores() {
        let before = store.steps([push("a", End::Back, 0..3), set("x", "1"), set("y", "2")]);
        store.steps([
            mv("a", "b"),
            mv("b", "c"),
            mv("x", "t"),
            mv("y", "x"),
            mv("t", "y"),
        ]);

        store.undo_all(&revert("", Reverted::After(before.into())));
        assert_eq!(store.shown(), "a= x=1 y=2");
    }
}

#[test]
fn a_key_whose_old_name_is_taken_stays_and_the_preview_says_why() {
    for mut store in stores() {
        let moved = store.steps([set("a", "1"), mv("a", "b")]);
        store.steps([set("a", "2")]);

        for undo in [
            of_key("b", Reverted::Latest),
            revert("", Reverted::RevisionBeside(moved, Newer::Keep)),
        ] {
            let preview = store.undo_all(&undo);
            assert_eq!(effects(&preview).last(), Some(&SkipMoved));
            assert_eq!(
                obstacles(&preview),
                [(MoveObstacle::Taken, Moved::From(Some(name("a"))))]
            );
            assert_eq!(store.shown(), "a=2 b=1");
        }
    }
}

#[test]
fn the_undo_of_the_old_name_leaves_a_new_name_alone_that_has_changed() {
    for mut store in stores() {
        store.steps([set("a", "1"), mv("a", "b"), delete("b"), set("b", "1")]);
        store.undo_all(&of_key("a", Reverted::Latest));
        assert_eq!(store.shown(), "a=1 b=1");

        store.steps([
            push("q", End::Back, 0..3),
            mv("q", "r"),
            pop("r", End::Front),
        ]);
        let preview = store.undo_all(&of_key("q", Reverted::Latest));
        assert_eq!(
            obstacles(&preview),
            [(MoveObstacle::Changed, Moved::To(Some(name("r"))))]
        );
    }
}

#[test]
fn a_rollback_restores_a_value_that_was_changed_in_another_namespace() {
    for mut store in stores() {
        let before = store.steps([set("a", "good")]);
        store.steps([
            mv("a", "other:a"),
            set("other:a", "bad"),
            mv("other:a", "b"),
        ]);

        store.undo_all(&revert("", Reverted::After(before.into())));
        assert_eq!(store.shown(), "a=good other:a=bad");
    }
}

#[test]
fn the_undo_of_an_overwriting_move_can_be_undone() {
    for mut store in stores() {
        let moved = store.steps([
            push("a", End::Back, 0..3),
            push("b", End::Back, 3..5),
            mv("a", "b"),
        ]);
        store.undo_all(&of_key("b", Reverted::Latest));
        store.undo_all(&of_key("b", Reverted::Revision(moved + 1)));

        assert_eq!(
            (store.shown(), store.jobs("b")),
            ("b=".to_owned(), vec![0, 1, 2])
        );
    }
}

#[test]
fn a_name_that_is_written_during_a_large_undo_is_not_overwritten() {
    let [_, mut store] = stores();
    let revision = store.steps([set("a", "1"), set("b", "2"), mv("a", "b")]) + 1;
    store
        .submit(Command::Revert(of_key("b", Reverted::Latest)))
        .unwrap();
    assert_eq!(store.step_large(revision, 10), None);
    store.steps([set("a", "3")]);

    let Ok(Outcome::Undone(reply)) = store.finish_large(revision) else {
        panic!("no undo");
    };
    assert_eq!(store.shown(), "a=3 b=1");
    assert_eq!(reply.keys, [("b".into(), SkipMoved)]);
}

#[test]
fn a_new_name_that_changes_during_a_large_undo_stays_and_the_old_one_gets_a_copy() {
    for (change, expected) in [(set("b", "2"), "a=1 b=2"), (delete("b"), "a=1")] {
        let [_, mut store] = stores();
        let revision = store.steps([set("a", "1"), mv("a", "b")]) + 1;
        store
            .submit(Command::Revert(of_key("a", Reverted::Latest)))
            .unwrap();
        assert_eq!(store.step_large(revision, 10), None);
        store.steps([change]);

        let Ok(Outcome::Undone(reply)) = store.finish_large(revision) else {
            panic!("no undo");
        };
        assert_eq!(store.shown(), expected);
        assert_eq!(
            (reply.deleted, reply.keys),
            (0, vec![("a".into(), Recreate)])
        );
    }
}

#[test]
fn a_merge_keeps_the_jobs_that_came_in_the_revision_of_the_delete() {
    for mut store in stores() {
        store.steps([push("q", End::Back, 0..2)]);
        store.apply(&[together(vec![delete("q"), push("q", End::Back, [2])])]);

        store.undo_all(&of_key(
            "q",
            Reverted::RevisionBeside(store.index, Newer::Merge),
        ));
        assert_eq!(store.jobs("q"), [0, 1, 2]);
    }
}

#[test]
fn a_preview_names_the_rename_of_a_queue_instead_of_an_earlier_delete() {
    let mut store = at_level(5);
    store.lose("q", 3);
    store.steps([
        push("q", End::Back, 3..5),
        mv("q", "r"),
        push("q", End::Back, [5]),
    ]);

    let preview = store
        .preview(&of_key("q", Reverted::Latest), Author::default())
        .unwrap();
    assert_eq!(
        obstacles(&preview),
        [(MoveObstacle::Changed, Moved::To(Some(name("r"))))]
    );
    assert_eq!(preview.notes.len(), 1);
}

#[test]
fn the_plan_for_many_moves_has_few_spans() {
    let [_, mut store] = stores();
    let keys = || (0..3000).map(|number| (format!("old/{number}"), format!("new/{number}")));
    let before = store.steps(keys().map(|(old, _)| set(&old, "v")));
    store.steps(keys().map(|(old, new)| mv(&old, &new)));

    let undo = revert("new/", Reverted::After(before.into()));
    let plan = plan_revert(&**store.engine(), &undo, 0, 0, 1000).unwrap();
    let Decision::Run { pieces, .. } = plan.accept(true) else {
        panic!("no plan");
    };
    assert!(record::size(&pieces) < 100, "{pieces:?}");

    store.undo_all(&undo);
    assert_eq!(store.shown().matches("old/").count(), 3000);
}

#[test]
fn a_user_neither_moves_nor_sees_a_name_beyond_the_grants() {
    for mut store in stores() {
        let tenant = store.add_user(&["write:default/t/"]);
        store.steps([
            set("t/a", "1"),
            set("b", "2"),
            mv("t/a", "a"),
            mv("b", "t/b"),
        ]);

        for (key, moved) in [("t/a", Moved::To(None)), ("t/b", Moved::From(None))] {
            let preview = store.undo_as(tenant, &of_key(key, Reverted::Latest));
            assert_eq!(obstacles(&preview), [(MoveObstacle::Forbidden, moved)]);
            assert_eq!(store.shown(), "a=1 t/b=2");
        }

        let list = ListChanges {
            namespace: SPACE.to_owned(),
            target: WatchTarget::Key("t/b".into()).into(),
            revision: None,
            only_deleted: false,
            with_values: false,
            limit: 1,
            page: None,
        };
        let moved = |user| {
            list_changes(&**store.engine(), &list, user, 1000)
                .unwrap()
                .changes
                .remove(0)
                .moved
        };
        assert_eq!(moved(tenant.user), Some(Moved::From(None)));
        assert_eq!(moved(0), Some(Moved::From(Some(name("b")))));
    }
}

#[test]
fn only_a_user_who_may_read_its_last_key_gets_a_collection_that_was_renamed_and_deleted() {
    let mut store = at_level(5);
    let tenant = store.add_user(&["write:default/t/"]);
    store.steps([push("t/a", End::Back, [1])]);
    store.apply(&[together(vec![
        mv("t/a", "b"),
        push("b", End::Back, [2]),
        delete("b"),
    ])]);

    let undo = of_key("t/a", Reverted::RevisionBeside(store.index, Newer::Keep));
    assert_eq!(effects(&store.undo_as(tenant, &undo)), [SkipNotKept]);
    assert_eq!(effects(&store.undo_all(&undo)), [Recreate]);
}

#[test]
fn a_preview_finds_the_delete_of_a_queue_behind_finished_jobs() {
    let mut store = at_level(5);
    let before = store.steps([push("q", End::Back, 0..5)]);
    let revision = store.steps([pop("q", End::Front), delete("q")]);
    for job in 5..100 {
        store.steps([push("q", End::Back, [job]), pop("q", End::Front)]);
    }

    let deleted = UndoNote::Deleted {
        key: "q".into(),
        revision,
        length: 4,
    };
    let after = Reverted::AfterBeside(before.into(), Newer::Merge);
    for undo in [of_key("q", Reverted::Latest), revert("", after)] {
        assert_eq!(
            store
                .preview(&undo, Author::default())
                .unwrap()
                .notes
                .last(),
            Some(&deleted)
        );
    }
}

#[test]
fn a_preview_names_all_skipped_keys_and_the_counters_that_have_fallen() {
    let mut store = at_level(5);
    let jobs = || (0..150).map(|number| format!("job/{number}"));
    let before = store.steps(
        jobs()
            .map(|job| set(&job, "old"))
            .chain([set("last", "150"), set("risen", "1")]),
    );
    store.steps(
        jobs()
            .map(|job| set(&job, "new"))
            .chain([set("last", "2"), set("risen", "5")]),
    );

    store.steps([set("job/new", "new")]);

    let undo = revert("", Reverted::AfterBeside(before.into(), Newer::Merge));
    let preview = store.preview(&undo, Author::default()).unwrap();
    let fallen = UndoNote::Fallen {
        key: "last".into(),
        was: 150,
        now: 2,
    };
    assert_eq!(effects(&preview), [SkipNewer; MAX_UNDO_KEYS]);
    assert_eq!(preview.notes[..2], [fallen, UndoNote::New { count: 1 }]);
    assert_eq!(preview.notes.len(), 2 + 152);
}

#[test]
fn the_revision_of_a_large_undo_that_moved_a_key_back_can_be_undone() {
    for undone in ["a", "b"] {
        let [_, mut store] = stores();
        let revision = store.steps([set("a", "1"), mv("a", "b")]) + 1;
        store.undo_all(&of_key(undone, Reverted::Latest));

        let mut undo = of_key("", Reverted::Revision(revision));
        undo.target = WatchTarget::Prefix(Bytes::new()).into();
        store.undo_all(&undo);
        assert_eq!(store.shown(), "b=1");
    }
}

#[test]
fn a_rollback_into_a_large_undo_keeps_a_key_that_has_moved_again() {
    let [_, mut store] = stores();
    let revision = store.steps([set("a", "1"), mv("a", "b")]) + 1;
    store.undo_all(&of_key("b", Reverted::Latest));
    store.steps([mv("a", "b"), set("c", "2")]);

    let mut undo = of_key("", Reverted::After(revision.into()));
    undo.target = WatchTarget::Prefix(Bytes::new()).into();
    store.undo_all(&undo);
    assert_eq!(store.shown(), "b=1");
}

#[test]
fn the_notes_follow_a_merge_that_is_reverted_and_restored() {
    let mut store = at_level(5);
    store.lose("q", 2);
    let deleted = store.index;
    store.steps([push("q", End::Back, [2])]);
    store.undo_all(&of_key(
        "q",
        Reverted::RevisionBeside(deleted, Newer::Merge),
    ));

    let removes = [UndoNote::RemovesRestored { key: "q".into() }];
    let latest = of_key("q", Reverted::Latest);
    assert_eq!(store.undo_all(&latest).notes, removes);
    store.undo_all(&latest);
    assert_eq!(store.jobs("q"), [0, 1, 2]);
    assert_eq!(store.undo_all(&latest).notes, removes);
}

#[test]
fn a_second_merge_does_not_repeat_the_newer_jobs_of_a_reverted_one() {
    for (end, other_end, expected) in [
        (End::Back, End::Front, [0, 1, 3, 4]),
        (End::Front, End::Back, [4, 3, 1, 0]),
    ] {
        let mut store = at_level(5);
        let merge = |revision| of_key("q", Reverted::RevisionBeside(revision, Newer::Merge));
        let deleted = store.steps([push("q", end, 0..2), delete("q")]);
        store.steps([push("q", end, 2..4)]);
        store.undo_all(&merge(deleted));
        store.undo_all(&of_key("q", Reverted::Latest));

        let reverted = store.index;
        store.steps([pop("q", other_end), push("q", end, [4])]);
        assert_eq!(store.undo_all(&merge(reverted)).notes, []);
        assert_eq!(store.jobs("q"), expected);
    }
}

#[test]
fn a_merge_restores_the_queues_that_the_revision_of_their_delete_has_changed() {
    for mut store in stores() {
        let before = store.steps([
            push("popped", End::Back, 0..3),
            push("drained", End::Back, [0]),
            push("twice", End::Back, [0]),
        ]);
        store.apply(&[together(vec![
            pop("popped", End::Front),
            push("born", End::Back, [1]),
            pop("drained", End::Front),
            push("drained", End::Back, [1]),
            delete("twice"),
            push("twice", End::Back, [1]),
            delete("popped"),
            delete("born"),
            delete("drained"),
            delete("twice"),
            push("born", End::Back, [2]),
        ])]);
        store.apply(&[together(vec![
            push("scratch", End::Back, [0]),
            delete("scratch"),
        ])]);

        let undo = revert("", Reverted::AfterBeside(before.into(), Newer::Merge));
        assert_eq!(store.undo_all(&undo).effects.restored, 4);
        assert_eq!(store.jobs("popped"), [1, 2]);
        assert_eq!(store.jobs("born"), [1, 2]);
        assert_eq!(store.jobs("drained"), [1]);
        assert_eq!(store.jobs("twice"), [0]);
    }
}
