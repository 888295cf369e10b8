//! The changed keys on the overview, and the `expire` entries in the log.

use common::types::Event;

use super::{rights::log_in, *};
use crate::tui::changes::{
    read::Expired,
    rounds::{ROUND, Rounds},
};

/// The commit index of [`statuses`].
const COMMIT: u64 = 1_284_913;

/// Returns a change that was made this many revisions and seconds ago.
fn change(kind: EventKind, key: &str, ago: u64) -> Event {
    Event {
        kind,
        key: key.to_owned().into(),
        revision: COMMIT - ago,
        at_ms: CLOCK - ago * 1000,
        value: "secret".into(),
        size: 212,
        version: 1 + ago % 2,
        create_revision: 1,
        previous: None,
    }
}

fn line(index: u64, operation: &str, namespace: Option<&str>) -> LogLine {
    LogLine {
        index,
        term: 7,
        operation: operation.to_owned(),
        namespace: namespace.map(str::to_owned),
        key: None,
        size: 40,
    }
}

impl Tester {
    /// Replies to the read of the next namespace.
    pub(super) fn latest(&mut self, result: Result<Vec<Event>, Error>) {
        self.reply(|it, id| {
            let changed = &mut it.overview.changed;
            changed.on_read(id, result.clone(), &mut it.shared);
        });
    }

    /// Lists the namespaces, and replies to the first round.
    pub(super) fn change_keys(&mut self) {
        self.dashboard.namespaces.on_list(Ok(namespaces()));
        self.wait(0);
        self.latest(Ok(vec![
            change(EventKind::Put, "user:1063", 0),
            change(EventKind::Delete, "user:1026", 1),
            change(EventKind::Put, "user:1063", 2),
            change(EventKind::Expire, "user:1889", 9),
        ]));
        let old = Event {
            at_ms: 0,
            ..change(EventKind::Put, "format", 9000)
        };
        self.latest(Ok(vec![change(EventKind::Change, "logins", 5), old]));
        self.latest(Ok(vec![change(EventKind::Put, "deploy/7f3a", 3)]));
    }

    /// Runs a round, and returns the namespaces that it reads.
    fn round(
        &mut self,
        rounds: &mut Rounds,
        listed: &[NamespaceInfo],
        result: &Result<(), Error>,
    ) -> Vec<String> {
        self.wait(5000);
        let Dashboard { shared, raft, .. } = &mut self.dashboard;
        let mut names = Vec::new();
        while let Some(source) = rounds.next(shared, listed, &raft.log) {
            names.push(source.info.name.clone());
            rounds.begin(1, source);
            assert!(rounds.next(shared, listed, &raft.log).is_none());
            rounds.finish(1, result.clone(), shared);
        }
        names
    }
}

#[test]
fn a_quiet_cluster_shows_its_keys_and_no_values() {
    test(|it| {
        it.poll(statuses(), &[]);
        it.shows("Reading the changes");
        it.change_keys();
        let frames = [(160, 48), (80, 24)].map(|size| it.text(size)).join("\n");
        assert!(!frames.contains("secret"));
        compare("overview_quiet", &frames);
        it.press("c");
        it.snapshot("changed_keys");
        it.press("jj<Enter>");
        it.shows("prefix \"deploy/7f3a\"");
        assert_eq!(it.dashboard.browser.namespace.as_deref(), Some("locks"));
        it.press("<Esc>");
        assert_eq!(it.dashboard.screen, Screen::ChangedKeys);
        it.press("<Esc>");
        assert_eq!(it.dashboard.screen, Screen::Overview);
    });
}

#[test]
fn keys_leave_with_their_namespace_their_grant_and_their_cluster() {
    test(|it| {
        it.work();
        it.change_keys();
        let mut listed = namespaces();
        listed[1].id = 9;
        it.dashboard.namespaces.on_list(Ok(listed.clone()));
        it.wait(0);
        assert!(!it.text(SIZES[0]).contains("deploy/7f3a"));

        let grants = ["monitor", "read:sessions/user:106"].map(|it| it.parse().unwrap());
        it.dashboard.on_sender(Ok(common::types::Sender {
            user: None,
            grants: grants.to_vec(),
        }));
        it.wait(0);
        it.shows("user:1063");
        assert!(!it.text(SIZES[0]).contains("user:1026"));

        let mut restored = statuses();
        for status in &mut restored {
            status.cluster_id = "ab".repeat(16);
        }
        it.poll(restored, &[]);
        it.wait(0);
        assert!(!it.text(SIZES[0]).contains("user:1063"));

        log_in(it, &["monitor"]);
        assert!(!it.text(SIZES[0]).contains("Changed keys"));
        it.press("c");
        it.shows("this needs the grant read:NS");
    });
}

#[test]
fn the_time_on_another_screen_does_not_delay_the_next_round() {
    test(|it| {
        it.work();
        it.change_keys();
        let mut listed = namespaces();
        for key in ["first", "second"] {
            listed[0].keys += 1;
            it.dashboard.namespaces.on_list(Ok(listed.clone()));
            it.wait(1000);
            it.press("2");
            it.latest(Ok(vec![change(EventKind::Put, key, 0)]));
            it.wait(60_000);
            it.press("1");
            it.shows(key);
        }
    });
}

#[test]
fn an_empty_panel_says_why() {
    test(|it| {
        it.work();
        it.dashboard.namespaces.on_list(Ok(Vec::new()));
        it.wait(0);
        assert!(it.text(SIZES[1]).contains("`raftctl put NS KEY VALUE`"));
        it.dashboard
            .namespaces
            .on_list(Ok(namespaces()[..1].into()));
        it.wait(1000);
        it.latest(Err(Error::ShuttingDown));
        it.shows("The changes could not be read.");
        it.wait(1000);
        it.latest(Ok(Vec::new()));
        it.shows("No key has changed recently.");
    });
}

#[test]
fn rounds_read_few_namespaces_and_only_those_that_change() {
    test(|it| {
        it.work();
        let namespace = |id: u32| NamespaceInfo {
            name: format!("t{id:04}"),
            id,
            create_revision: id.into(),
            ..namespaces().remove(0)
        };
        let mut listed: Vec<_> = (1..=5000).map(namespace).collect();
        let rounds = &mut Rounds::default();
        it.dashboard.raft.log = vec![line(COMMIT, "put", Some("t0007"))];
        let first = it.round(rounds, &listed, &Ok(()));
        assert_eq!(
            (first.len(), &*first[0], &*first[1]),
            (256, "t0007", "t5000")
        );
        it.dashboard.raft.log = vec![line(COMMIT + 1, "expire", None)];
        assert!(it.round(rounds, &listed, &Ok(())).is_empty());

        // A key has expired, and the first read of that fails.
        listed[41].keys -= 1;
        assert_eq!(
            it.round(rounds, &listed, &Err(Error::ShuttingDown)),
            ["t0042"]
        );
        assert_eq!(it.round(rounds, &listed, &Ok(())), ["t0042"]);
        assert!(rounds.overflow.is_none());

        listed.iter_mut().for_each(|it| it.bytes += 1);
        it.dashboard.raft.log = vec![line(COMMIT + 2, "put", Some("t0100"))];
        let busy = it.round(rounds, &listed, &Ok(()));
        assert_eq!((busy.len(), &*busy[0]), (ROUND, "t0100"));
        assert!(rounds.overflow.is_some());

        listed.iter_mut().for_each(|it| it.bytes += 1);
        it.wait(3000);
        let Dashboard { shared, raft, .. } = &it.dashboard;
        assert!(rounds.next(shared, &listed, &raft.log).is_none());
        log_in(
            it,
            &["monitor", "read:t0003/a", "read:t0003/ab", "write:t0003/c"],
        );
        assert_eq!(it.round(rounds, &listed, &Ok(())), ["t0003"]);
        assert_eq!(it.dashboard.shared.rights.prefixes("t0003"), ["a", "c"]);
    });
}

#[test]
fn the_log_folds_only_the_expire_entries_that_removed_no_key() {
    test(|it| {
        it.work();
        it.press("3");
        let entry = |ago: u64| match ago {
            12 => line(COMMIT - ago, "put", Some("audit-log")),
            _ => line(COMMIT - ago, "expire", None),
        };
        let log = (0..40).rev().map(entry).collect();
        it.dashboard.raft.on_log("n2", log);
        it.dashboard
            .namespaces
            .on_list(Ok(namespaces()[2..].into()));
        it.wait(0);
        it.reply(|it, id| {
            let expired = Expired {
                keys: vec![(COMMIT - 5, "user:1889".into())],
                unknown: Vec::from_iter(Some(0..COMMIT - 37)),
            };
            it.raft.expiries.on_read(id, Ok(expired), &mut it.shared);
        });
        compare("raft_folded", &it.text(SIZES[1]));
        it.press("j<Enter>");
        it.shows("prefix \"user:1889\"");
    });
}
