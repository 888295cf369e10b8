//! Scripts run on the leader, and the log has only their effects.

use std::{collections::BTreeSet, ops::RangeInclusive};

use common::{
    Error,
    protocol::{End, Payload, Script, WatchedRun},
};

use super::{
    collections::{elements, push},
    *,
};

/// Pushes the number of its runs, which no member could repeat.
#[derive(Default)]
struct Counter {
    runs: u32,
    exceeds_limit: bool,
    has_changes: bool,
}

impl Interpreter for Counter {
    fn run(&mut self, _: &Script, stage: &mut Stage<'_, '_>) -> Result<Bytes, Error> {
        self.runs += 1;
        let number = Bytes::from(self.runs.to_string());
        stage
            .take(&[push(End::Back, vec![number.clone()])])
            .unwrap();
        if self.exceeds_limit {
            Err(Error::ShuttingDown)
        } else {
            Ok(number)
        }
    }

    fn admit(&mut self, effect: NetEffect) -> Result<(), Error> {
        let has_pushed = effect.growth > 0 || self.runs == 0;
        assert!(has_pushed && !effect.has_taken, "{effect:?}");
        Ok(())
    }

    fn has_changes(
        &self,
        _: RangeInclusive<u64>,
        _: &BTreeSet<crate::state_machine::Scope>,
    ) -> bool {
        self.has_changes
    }

    fn refuse(&mut self, _: &Error) -> Bytes {
        "refused".into()
    }
}

fn start() -> Store {
    let mut store = Store::new(TestEngine::memory());
    store.apply(&[raise(1), create("default")]);
    store
}

fn script() -> Step {
    Step::Script(Script {
        namespace: "default".to_owned(),
        request: Vec::new(),
        version: 2,
    })
}

fn rehearse(store: &Store, tag: u128, counter: &mut Counter) -> Vec<u8> {
    let run = Run {
        steps: vec![script()],
        ..Run::default()
    };
    rehearse_run(store, tag, run, counter, true)
}

/// `has_time` decides whether more than the first script runs.
fn rehearse_run(
    store: &Store,
    tag: u128,
    run: Run,
    counter: &mut Counter,
    has_time: bool,
) -> Vec<u8> {
    let command = Command::Run(run);
    let policy = Request::new(0, reclaim(0)).policy();
    let entry = encode(&command, Some(Tag::Once(tag)), policy, Author::default());
    let rehearsal = Rehearsal::new(&**store.engine()).unwrap();
    rehearsal
        .rehearse(&entry, counter, |_| has_time)
        .unwrap()
        .unwrap()
}

fn apply(store: &mut Store, entry: &[u8]) -> Reply {
    store.index += 1;
    let mut applier = Applier::new(&**store.engine()).unwrap();
    let reply = applier.apply(store.index, Proposal::decode(entry).unwrap());
    let position = Position {
        term: 1,
        index: store.index,
    };
    store
        .engine()
        .write(applier.finish(Some(position)).writes)
        .unwrap();
    reply.unwrap()
}

#[test]
fn a_retry_gets_the_first_reply_without_running_the_script() {
    let (mut store, mut counter) = (start(), Counter::default());
    let first = rehearse(&store, 1, &mut counter);
    assert_eq!(elements(&store, "list"), []);
    let reply = apply(&mut store, &first);
    let retry = rehearse(&store, 1, &mut counter);
    assert_eq!((apply(&mut store, &retry), counter.runs), (reply, 1));
    assert_eq!(elements(&store, "list"), [Element::Plain("1".into())]);
}

#[test]
fn effects_at_another_index_change_nothing_and_keep_the_tag_free() {
    let (mut store, mut counter) = (start(), Counter::default());
    let late = rehearse(&store, 1, &mut counter);
    store.apply(&[put("default", b"other", b"")]);
    assert_eq!(apply(&mut store, &late), Err(Refusal::Misplaced));
    let again = rehearse(&store, 1, &mut counter);
    apply(&mut store, &again).unwrap();
    assert_eq!(elements(&store, "list"), [Element::Plain("2".into())]);
}

#[test]
fn scripts_that_get_no_time_are_left_out_and_take_a_transaction_with_them() {
    for (all_or_none, pushed) in [(false, 1), (true, 0)] {
        let mut store = start();
        let run = Run {
            steps: vec![script(), script()],
            all_or_none,
            ..Run::default()
        };
        let entry = rehearse_run(&store, 1, run, &mut Counter::default(), false);
        let _ = apply(&mut store, &entry);
        assert_eq!(elements(&store, "list").len(), pushed);
    }
}

#[test]
fn a_script_over_a_limit_has_a_reply_and_no_effects() {
    let mut store = start();
    let entry = rehearse(
        &store,
        1,
        &mut Counter {
            exceeds_limit: true,
            ..Counter::default()
        },
    );
    let results = Some(vec![StepResult::Scripted("refused".into())]);
    let (reply, revision) = (apply(&mut store, &entry), store.index);
    assert_eq!(reply, Ok(Outcome::Ran(RunReply { revision, results })));
    assert_eq!(elements(&store, "list"), []);
}

#[test]
fn a_watched_run_fails_after_a_change_that_no_comparison_shows() {
    let write = |key: &'static str| Command::from(Put::new("default", key, "v"));
    let delete = |key: &'static str| Command::from(Delete::new("default", vec![key.into()]));
    let touch = |key: &'static str| {
        Command::from(Touch {
            namespace: "default".into(),
            key: key.into(),
            lifetime: Lifetime::Ttl(ms(1000)),
            ..Touch::default()
        })
    };
    let policy = Request::new(0, reclaim(0)).policy();
    let entry_of = |command: &Command| encode(command, None, policy, Author::default());

    // `batch` precedes the run in its batch. `has_changes` stands for the entries that are applied.
    for (batch, has_changes, runs) in [
        (
            vec![write("other"), touch("other"), delete("new")],
            false,
            true,
        ),
        (vec![write("new"), delete("new")], false, false),
        (vec![touch("old")], false, false),
        (vec![], true, false),
    ] {
        let mut store = start();
        store.apply(&[raise(SUPPORTED_LEVEL), work(write("old"))]);
        let since = store.index;
        let compare = [("old", since), ("new", 0)].map(|(key, revision)| Comparison {
            namespace: "default".into(),
            key: key.into(),
            target: Target::Revision(Operator::Equal, revision),
        });
        let run = Run {
            compare: compare.into(),
            steps: vec![script()],
            all_or_none: true,
        };

        let state = store.engine().snapshot();
        let mut rehearsal = Rehearsal::new(&*state).unwrap();
        for entry in batch.iter().map(entry_of) {
            rehearsal.pass(&entry).unwrap();
            apply(&mut store, &entry).unwrap();
        }
        let mut counter = Counter {
            has_changes,
            ..Counter::default()
        };
        let draft = entry_of(&WatchedRun { run, since }.into());
        let entry = rehearsal.rehearse(&draft, &mut counter, |_| true);

        let reply =
            <Run as Payload<Command>>::reply(apply(&mut store, &entry.unwrap().unwrap()).unwrap());
        assert_eq!(reply.unwrap().results.is_some(), runs, "{batch:?}");
    }
}
