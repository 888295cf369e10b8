//! The type of a value: which writes set it, and what keeps it.

use ValueType::{Hash, Json, Text};
use common::protocol::{AddFloat, Diff, Reverted, TypedPut};

use super::{
    large_change::{SPACE, at_level, delete_prefix, revert, undo},
    *,
};

fn typed(key: &str, value: &str, value_type: ValueType) -> Command {
    Command::PutTyped(TypedPut {
        put: Put::new(SPACE, key.to_owned(), value.to_owned()),
        value_type: Some(value_type),
    })
}

fn edit(change: ValueChange) -> Command {
    let (namespace, key) = (SPACE.to_owned(), "k".into());
    Edit {
        namespace,
        key,
        change,
    }
    .into()
}

fn set_field() -> Command {
    let fields = vec![("a".into(), "b".into())];
    edit(ValueChange::SetFields {
        fields,
        only_new: false,
    })
}

fn all() -> List {
    List {
        namespace: SPACE.to_owned(),
        ..List::default()
    }
}

impl Store {
    fn types(&self) -> Vec<Option<ValueType>> {
        list_typed(&**self.engine(), &all(), usize::MAX, 0)
            .unwrap()
            .types
    }

    fn types_at(&self, revision: u64) -> Vec<Option<ValueType>> {
        let past = Past::new(&**self.engine(), SPACE, revision.into(), 0).unwrap();
        past.list(&all(), usize::MAX, 0).unwrap().types
    }
}

#[test]
#[rustfmt::skip]
fn a_write_keeps_or_replaces_the_type() {
    let (namespace, key) = (|| SPACE.to_owned(), || Bytes::from("k"));
    let append = |text: &'static str| edit(ValueChange::Append(text.into()));
    let float = AddFloat { namespace: namespace(), key: key(), field: None, by: "0.5".into() };
    let float = Command::Run(Run { steps: vec![Step::AddFloat(Box::new(float))], ..Run::default() });
    let lifetime = Lifetime::Ttl(ms(1000));
    for (value, before, command, after) in [
        ("5", Json, Touch { namespace: namespace(), key: key(), lifetime, ..Touch::default() }.into(), Some(Json)),
        ("5", Json, Rename { namespace: namespace(), from: key(), to: "other".into(), condition: None }.into(), Some(Json)),
        ("5", Json, Increment { namespace: namespace(), key: key(), by: 1, ..Increment::default() }.into(), Some(Json)),
        ("5", Json, float, Some(Json)),
        ("5", Json, Put::new(SPACE, "k", "6").into(), None),
        ("5", Json, append("x"), None),
        (r#"{"a":"b"}"#, Hash, append(" "), Some(Text)),
        ("{}", Text, set_field(), Some(Hash)),
    ] {
        let mut store = at_level(2);
        store.submit(typed("k", value, before)).unwrap();
        assert_eq!(store.types(), [Some(before)]);
        store.submit(command.clone()).unwrap();
        assert_eq!(store.types(), [after], "{command:?}");
    }
}

#[test]
fn a_step_of_an_old_log_still_changes_a_hash_as_a_string() {
    for (level, expected) in [(5, Text), (6, Hash)] {
        let mut store = at_level(level);
        store.submit(set_field()).unwrap();
        let append = Step::Edit(Edit {
            namespace: SPACE.to_owned(),
            key: "k".into(),
            change: ValueChange::Append(" ".into()),
        });
        let run = Run {
            steps: vec![append],
            ..Run::default()
        };
        store.submit(Command::Run(run)).unwrap();
        assert_eq!(store.types(), [Some(expected)], "level {level}");
    }
}

#[test]
fn an_earlier_level_stores_no_type() {
    let mut store = at_level(1);
    store.submit(set_field()).unwrap();
    assert_eq!(store.types(), [None]);
    store.submit(edit(ValueChange::Append(" ".into()))).unwrap();
    assert_eq!(store.types(), [None]);
}

#[test]
fn a_change_of_only_the_type_is_a_difference_and_is_undone() {
    let mut store = at_level(2);
    store.submit(typed("k", "false", Json)).unwrap();
    let moment = Moment::from(store.index);
    store.submit(typed("k", "false", Text)).unwrap();
    let query = Diff {
        namespace: SPACE.to_owned(),
        target: WatchTarget::Prefix(Bytes::new()).into(),
        from: moment,
        to: None,
        with_values: false,
        limit: 0,
        page: None,
    };
    let page = diff(&**store.engine(), &query, 0, 0, usize::MAX).unwrap();
    assert_eq!(page.differences.len(), 1);
    store
        .submit(Command::Revert(revert("", Reverted::After(moment))))
        .unwrap();
    assert_eq!(store.types(), [Some(Json)]);
}

/// A large undo moves the values out of the history, which then only refers to them.
#[test]
fn a_large_undo_and_a_snapshot_keep_the_types() {
    let mut store = at_level(2);
    store.max_small_keys = 1;
    let value = format!(r#"{{"a":"{}"}}"#, "b".repeat(200));
    for (key, value_type) in [("a", Text), ("b", Json), ("c", Hash)] {
        store.submit(typed(key, &value, value_type)).unwrap();
    }
    let (before, expected) = (store.index, [Text, Json, Hash].map(Some));
    let keys = ["a", "b", "c"].map(Bytes::from).into();
    store.submit(Delete::new(SPACE, keys)).unwrap();
    store.run_large(undo("", store.index));
    assert_eq!(store.types(), expected);
    assert_eq!(store.types_at(before), expected);

    store.run_large(delete_prefix(""));
    assert_eq!(store.types_at(before), expected);
    store.run_large(Command::Revert(revert("", Reverted::After(before.into()))));
    let snapshot = store.save();
    let mut restored = at_level(0);
    restored.restore(&snapshot).unwrap();
    assert_eq!(restored.types(), expected);
}
